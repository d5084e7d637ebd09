{{- if include "ottla.hasTables" . }}
{{- $own := .Values.tables }}
{{- $options := list }}
{{- range $key, $value := pick $own "catalog" "namespace" "to" "warehouse" }}
{{- with $value }}{{ $options = printf "--%s=%s" $key . | append $options }}{{ end }}
{{- end }}
{{- range $own.excludeTopics }}{{ $options = print "--exclude-topic=" . | append $options }}{{ end }}
{{- $volumes := list }}
{{- with $own.filesSecretName }}{{ $volumes = dict "name" "tables" "secret" (dict "secretName" .) | list }}{{ end }}
{{- $client := dict "component" "tables" "own" $own "command" (list "table" "sync") "arguments" $own.topics "options" $options }}
{{ include "ottla.client" (merge $client (dict "volumes" $volumes "envSecretName" $own.secretName) .) }}
{{- end }}
