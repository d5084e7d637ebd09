{{- if .Values.monitoring.enabled }}
{{- $labels := merge dict (.Values.monitoring.labels | default dict) (include "ottla.labels" . | fromYaml) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "ottla.prefix" . }}metrics
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "ottla.labels" . | nindent 6 }}
  # The alerts and the dashboard count on the job `ottla`, and on this interval.
  jobLabel: app.kubernetes.io/name
  endpoints:
    - port: http
      interval: 15s
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "ottla.prefix" . }}alerts
  labels: {{- toYaml $labels | nindent 4 }}
{{- $alerts := .Files.Get "alerts.yaml" | fromYaml }}
{{- with $manual := .Values.monitoring.manualUrl }}
{{- range $group := $alerts.groups }}
{{- range $rule := $group.rules }}
{{- with $rule.annotations }}
{{- $_ := print (trimSuffix "/" $manual) (trimPrefix "docs" .runbook) | set . "runbook_url" }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
{{- end }}
