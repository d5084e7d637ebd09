{{ include "ottla.workload" (merge (dict "component" "broker" "own" .Values.brokers) .) }}
