{{- if include "ottla.hasMirror" . }}
{{- $own := .Values.mirror }}
{{- $arguments := list }}
{{- $volumes := list }}

{{- with $own.from }}{{ $arguments = print "--from=" . | append $arguments }}{{ end }}
{{- with $own.secretName }}
{{- $arguments = append $arguments "--from-command-config=/etc/ottla/source/client.properties" }}
{{- $volumes = dict "name" "source" "secret" (dict "secretName" .) | append $volumes }}
{{- end }}

{{- $options := list }}
{{- range $own.topics }}{{ $options = print "--topic=" . | append $options }}{{ end }}
{{- range $own.excludeTopics }}{{ $options = print "--exclude-topic=" . | append $options }}{{ end }}
{{- range $own.groups }}{{ $options = print "--group=" . | append $options }}{{ end }}
{{- if $own.syncAcls }}{{ $options = append $options "--sync-acls" }}{{ end }}
{{- /* Not a Job, which would rest after a promotion: a Job cannot be changed, and its successor would run while it still does. */}}
{{- $client := dict "component" "mirror" "own" $own "command" (list "migrate" "--follow") "arguments" $arguments "options" $options "volumes" $volumes }}
{{ include "ottla.client" (merge $client .) }}
{{- end }}
