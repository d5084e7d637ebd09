{{- if .Values.schemaRegistry.enabled }}
{{- $labels := include "ottla.labels" (merge (dict "component" "broker") .) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.prefix" . }}registry
  labels: {{- nindent 4 $labels }}
spec:
  selector: {{- nindent 4 $labels }}
  # Ready means in sync. All brokers may be catching up at once, and serve meanwhile.
  publishNotReadyAddresses: true
  ports:
    - {name: registry, port: 8081, targetPort: registry}
{{- end }}
