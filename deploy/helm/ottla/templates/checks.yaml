{{- /* Values that contradict each other, or the running release. */}}
{{- $prefix := include "ottla.prefix" . }}
{{- if not (regexMatch "^([a-z][-a-z0-9]{0,39}-)?$" $prefix) }}
{{- fail "the release's name must begin with a letter, and have at most 40 letters, digits and dashes, since the pods are named after it" }}
{{- end }}

{{- with .Values.auth }}
{{- if and (or .users .superUsers) (not .secretName) }}
{{- fail "auth.secretName is missing: without the passwords, nobody would have to log in" }}
{{- else if and .secretName (not .superUsers) }}
{{- fail "auth.superUsers is empty: name at least one user, who can create ACLs for the others" }}
{{- else if concat .users .superUsers | has "ottla-node" }}
{{- fail "auth: the user ottla-node is only for the nodes" }}
{{- end }}
{{- end }}

{{- with .Values.external }}
{{- if and .enabled (eq .type "LoadBalancer") (not (contains "{id}" .host)) }}
{{- fail "external.host needs {id}, as in kafka-{id}.example.com: each broker has a load balancer of its own" }}
{{- else if and .sourceRanges (ne .type "LoadBalancer") }}
{{- fail "external.sourceRanges protects only the type LoadBalancer" }}
{{- end }}
{{- end }}

{{- with .Values.tieredStorage }}
{{- if and (or .region .endpoint .secretName) (not .url) }}
{{- fail "tieredStorage.url is missing" }}
{{- end }}
{{- end }}

{{- range .Values.topics }}
{{- if gt (int .replicas) (int $.Values.brokers.replicas) }}
{{- fail (printf "topics: %s has more replicas than there are brokers" .name) }}
{{- end }}
{{- end }}

{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%sbroker-1" $prefix) }}
{{- $dedicated := false }}
{{- range list 101 102 103 104 105 }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%scoordinator-%d" $prefix .) }}{{ $dedicated = true }}{{ end }}
{{- end }}
{{- if ne $dedicated .Values.coordinators.dedicated }}
{{- fail (printf "coordinators.dedicated must stay %t for the volumes of this release: other coordinators would lack its metadata" $dedicated) }}
{{- end }}
{{- end }}
