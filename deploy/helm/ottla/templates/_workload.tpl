{{/* The Service, disruption budget and StatefulSet of a component, whose values are `own`. */}}
{{- define "ottla.workload" -}}
{{- $name := include "ottla.name" . }}
{{- $labels := include "ottla.labels" . }}
{{- $broker := eq .component "broker" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- nindent 4 $labels }}
spec:
  clusterIP: None
  # Nodes have to find each other before they are ready, and a broker that catches up may lead partitions.
  publishNotReadyAddresses: true
  selector: {{- nindent 4 $labels }}
  ports:
    {{- if $broker }}
    - {name: kafka, port: 9092, targetPort: kafka}
    {{- else }}
    - {name: controller, port: 9093, targetPort: controller}
    {{- end }}
    - {name: http, port: 9095, targetPort: http}
{{- if .Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- nindent 4 $labels }}
spec:
  maxUnavailable: {{ .Values.disruptionBudget.maxUnavailable }}
  selector:
    matchLabels: {{- nindent 6 $labels }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- nindent 4 $labels }}
  {{- with and $broker (include "ottla.warnings" . | trim) }}
  {{- /* For tools that only render the chart, and show no notes. */}}
  annotations: {{- dict "ottla/warnings" . | toYaml | nindent 4 }}
  {{- end }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .own.replicas }}
  ordinals: {start: {{ ternary 1 101 $broker }}}
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- nindent 6 $labels }}
  template: {{- include "ottla.pod" . | nindent 4 }}
  volumeClaimTemplates:
    # The API server adds apiVersion and kind if they are missing, which Argo CD then reports as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .own.storage.size }}}
{{- end }}
