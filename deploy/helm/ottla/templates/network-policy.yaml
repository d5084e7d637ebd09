{{- $own := .Values.networkPolicy | default dict }}
{{- if $own.enabled }}
{{- $labels := include "ottla.labels" . }}
{{- $namespace := list (dict "podSelector" dict) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ottla.prefix" . }}nodes
  labels: {{- nindent 4 $labels }}
spec:
  podSelector:
    matchLabels: {{- nindent 6 $labels }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [broker, coordinator]}
  policyTypes: [Ingress]
  ingress:
    # The nodes, their consoles, the hook, the mirror and the table writer.
    - from:
        - podSelector:
            matchLabels: {{- nindent 14 $labels }}
    - ports:
        - port: 9092
        {{- if .Values.schemaRegistry.enabled }}
        - port: 8081
        {{- end }}
      from: {{ $own.clients | default $namespace | toJson }}
    - ports:
        - port: 9095
      from: {{ $own.metrics | default $namespace | toJson }}
    {{- if include "ottla.hasConsole" . }}
    - ports:
        - port: {{ .Values.console.proxyPort | default 8080 }}
      from: {{ $own.console | default $namespace | toJson }}
    {{- end }}
    {{- if .Values.external.enabled }}
    - ports:
        - port: 9096
      {{- with $own.external }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
{{- end }}
