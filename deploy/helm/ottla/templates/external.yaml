{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- $labels := include "ottla.labels" (merge (dict "component" "broker") .) }}
{{- /* Number 0 is the Service to bootstrap. */}}
{{- range $number := until (int (add1 .Values.brokers.replicas)) }}
{{- $id := $number | default "bootstrap" | toString }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.prefix" $ }}external-{{ $id }}
  labels: {{- nindent 4 $labels }}
  {{- with $external.annotations }}
  annotations: {{ toJson . | replace "{id}" $id }}
  {{- end }}
spec:
  type: {{ $external.type }}
  {{- with $external.trafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- nindent 4 $labels }}
  {{- if $number }}
    apps.kubernetes.io/pod-index: {{ quote $id }}
  {{- end }}
  # Ready means in sync. All brokers may be catching up at once, and serve meanwhile.
  publishNotReadyAddresses: true
  ports:
    - name: external
      port: {{ $external.port }}
      targetPort: external
      {{- if include "ottla.hasNodePorts" $ }}
      nodePort: {{ add $external.nodePort $number }}
      {{- end }}
{{- end }}
{{- end }}
