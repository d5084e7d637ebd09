{{- if .Values.coordinators.dedicated }}
{{ include "ottla.workload" (merge (dict "component" "coordinator" "own" .Values.coordinators) .) }}
{{- end }}
