{{- range .Values.extraObjects }}
---
{{- /* Only text is a template, so that an object can contain the braces of an alert. */}}
{{ if kindIs "string" . }}{{ tpl . $ }}{{ else }}{{ toYaml . }}{{ end }}
{{- end }}
