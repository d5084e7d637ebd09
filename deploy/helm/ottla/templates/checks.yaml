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
{{- $shared := not (hasPrefix "file:" (.url | default "")) }}
{{- range $mount := $.Values.brokers.volumeMounts }}
{{- $shared = or $shared (hasPrefix (print "file://" $mount.mountPath) $.Values.tieredStorage.url) }}
{{- end }}
{{- if not $shared }}
{{- fail "tieredStorage.url: a directory must be on a volume that all brokers share, in brokers.volumeMounts" }}
{{- end }}
{{- end }}

{{- if and .Values.tls.clientCertificates (not .Values.tls.secretName) }}
{{- fail "tls.clientCertificates needs tls.secretName" }}
{{- end }}

{{- range $key, $value := .Values.settings }}
{{- if hasSuffix "ssl.client.auth" $key }}
{{- fail (printf "settings: use tls.clientCertificates instead of %s" $key) }}
{{- else if and (regexMatch `(^|\.)ssl\.` $key) (not $.Values.tls.secretName) }}
{{- fail (printf "settings: %s has no effect without tls.secretName" $key) }}
{{- else if and (regexMatch `(^|\.)sasl\.` $key) (not $.Values.auth.secretName) }}
{{- fail (printf "settings: %s has no effect without auth.secretName" $key) }}
{{- else if and (eq $key "default.replication.factor") (gt (int $value) (int $.Values.brokers.replicas)) }}
{{- fail (printf "settings: %s asks for more replicas than there are brokers" $key) }}
{{- end }}
{{- end }}

{{- range .Values.topics }}
{{- if gt (int .replicas) (int $.Values.brokers.replicas) }}
{{- fail (printf "topics: %s has more replicas than there are brokers" .name) }}
{{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (print $prefix "broker") }}
{{- $voters := int (include "ottla.voterCount" $) }}
{{- range (first .spec.template.spec.containers).env }}
{{- if and (eq .name "KAFKA_CONTROLLER_QUORUM_VOTERS") (lt $voters (len (splitList "," .value))) (ne $voters (int $.Values.coordinators.shrunkTo)) }}
{{- fail (printf "the quorum would shrink to %d, and could lose its majority: first run `ottla cluster remove-voter` for those with the highest ids, then set coordinators.shrunkTo=%d" $voters $voters) }}
{{- end }}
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
