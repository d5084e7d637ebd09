{{/* Templates that differ by component take the root context with `component`: broker or coordinator. */}}

{{- define "ottla.prefix" -}}
{{ if not .Values.plainNames }}{{ .Release.Name }}-{{ end }}
{{- end }}

{{- define "ottla.name" -}}
{{ include "ottla.prefix" . }}{{ .component }}
{{- end }}

{{/* Also the selectors, which Kubernetes refuses to change. */}}
{{- define "ottla.labels" -}}
app.kubernetes.io/name: ottla
{{- if not .Values.plainNames }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}
{{- with .component }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{- define "ottla.image" -}}
{{ with .Values.image.registry }}{{ trimSuffix "/" . }}/{{ end }}ottla-{{ .component }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}
