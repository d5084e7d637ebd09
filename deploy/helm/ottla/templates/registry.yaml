{{- if .Values.schemaRegistry.enabled }}
{{- $labels := include "ottla.labels" (merge (dict "component" "broker") .) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.prefix" . }}registry
  labels: {{- nindent 4 $labels }}
spec:
  selector: {{- nindent 4 $labels }}
  ports:
    - {name: registry, port: 8081, targetPort: registry}
{{- end }}
