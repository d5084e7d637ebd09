{{- $own := .Values.monitoring.dashboard | default dict }}
{{- if $own.enabled }}
{{- /* Outside of the release's namespace, the name must differ from those of releases in other namespaces. */}}
{{- $elsewhere := and $own.namespace (ne $own.namespace .Release.Namespace) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ if $elsewhere }}{{ .Release.Namespace }}-{{ end }}{{ include "ottla.prefix" . }}dashboard
  {{- if $elsewhere }}
  namespace: {{ quote $own.namespace }}
  {{- end }}
  labels: {{- merge dict ($own.labels | default dict) (dict "grafana_dashboard" "1") (include "ottla.labels" . | fromYaml) | toYaml | nindent 4 }}
  {{- with $own.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  ottla.json: {{ .Files.Get "dashboard.yaml" | fromYaml | toRawJson | quote }}
{{- end }}
