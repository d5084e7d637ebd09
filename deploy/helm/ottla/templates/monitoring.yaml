{{- if .Values.monitoring.enabled }}
{{- $labels := merge dict (.Values.monitoring.labels | default dict) (include "ottla.labels" . | fromYaml) }}
{{- $prefix := include "ottla.prefix" . }}
{{- $scraper := include "ottla.scraper" . }}
{{- with $scraper }}
{{- /* A ServiceMonitor takes the user's name only from a Secret. */}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $prefix }}metrics-user
  labels: {{- include "ottla.labels" $ | nindent 4 }}
data:
  username: {{ b64enc . | quote }}
---
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $prefix }}metrics
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "ottla.labels" . | nindent 6 }}
  # The alerts and the dashboard count on the job `ottla`, and on this interval.
  jobLabel: app.kubernetes.io/name
  endpoints:
    {{- range $component := include "ottla.components" . | splitList " " }}
    - port: http
      interval: 15s
      relabelings:
        - {action: keep, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component], regex: {{ $component }}}
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
      {{- /* The metrics of coordinators have no names. */}}
      {{- if and $scraper (eq $component "broker") }}
      basicAuth:
        username: {name: {{ $prefix }}metrics-user, key: username}
        password: {name: {{ $.Values.monitoring.secretName | default $.Values.auth.secretName | quote }}, key: {{ quote $scraper }}}
      {{- if include "ottla.hasHttps" $ }}
      {{- /* All HTTP ports of a broker have the same certificate, which is the console's if that has one. */}}
      {{- $secret := and (include "ottla.hasConsole" $) (include "ottla.console" $ | fromJson).tls.secretName | default $.Values.tls.secretName }}
      scheme: https
      tlsConfig:
        ca: {secret: {name: {{ quote $secret }}, key: ca.crt}}
        serverName: {{ $prefix }}{{ eq $secret $.Values.tls.secretName | ternary "broker" "console" }}.{{ $.Release.Namespace }}.svc
      {{- end }}
      {{- end }}
    {{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $prefix }}alerts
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
