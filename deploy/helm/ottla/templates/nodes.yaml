{{- if include "ottla.hasNodeMap" . }}
# Each broker reads its own entries when it starts, so that new ones restart nobody.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.prefix" . }}nodes
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  {{- range $id := untilStep 1 (int (add1 .Values.brokers.replicas)) 1 }}
  {{- if not $.Values.coordinators.dedicated }}
  {{- $votes := le $id (int (include "ottla.voterCount" $)) }}
  roles-{{ $id }}: broker{{ if $votes }},controller{{ end }}
  more-listeners-{{ $id }}: "{{ if $votes }},CONTROLLER://0.0.0.0:9093{{ end }}"
  {{- end }}
  {{- if include "ottla.hasNodePorts" $ }}
  port-{{ $id }}: {{ add $.Values.external.nodePort $id | quote }}
  {{- end }}
  {{- end }}
{{- end }}
