{{- /* Values that contradict each other, or the running release. */}}
{{- $prefix := include "ottla.prefix" . }}
{{- if not (regexMatch "^([a-z][-a-z0-9]{0,39}-)?$" $prefix) }}
{{- fail "the release's name, or fullnameOverride, must begin with a letter, and have at most 40 letters, digits and dashes, since the pods are named after it" }}
{{- else if and .Values.plainNames .Values.fullnameOverride }}
{{- fail "fullnameOverride contradicts plainNames" }}
{{- end }}

{{- with .Values.image }}
{{- if contains "://" (.registry | default "") }}
{{- fail "image.registry: leave out the scheme, as in registry.example.com/team" }}
{{- else if and (not (kindIs "string" .tag)) (contains "." (toJson .tag)) }}
{{- fail (printf "image.tag: put it in quotes, since YAML cannot tell %v from %v0" .tag .tag) }}
{{- else if and .registry (regexMatch `^[^/]*[.:][^/]*/` (.repository | default "")) }}
{{- fail "image.repository names a registry already: leave out image.registry" }}
{{- end }}
{{- range $key, $value := pick . "repository" "digest" }}
{{- if and $value $.Values.coordinators.dedicated (not (get ($.Values.image.coordinator | default dict) $key)) }}
{{- fail (printf "image.coordinator.%s is missing: image.%s is only for the brokers' image" $key $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- range $component := include "ottla.components" . | splitList " " }}
{{- $own := get $.Values (print $component "s") }}
{{- if not (include "ottla.quantity" $own.storage.size | float64) }}
{{- fail (printf "%ss.storage.size must be above 0" $component) }}
{{- end }}
{{- include "ottla.checkResources" (list (print $component "s") $own.resources) }}
{{- $names := list }}
{{- $paths := list "/var/lib/ottla" }}
{{- range include "ottla.volumes" (merge (dict "component" $component) $) | fromYamlArray }}
{{- $names = append $names .name }}
{{- $paths = append $paths (print "/etc/ottla/" .name) }}
{{- end }}
{{- range $own.volumes }}
{{- if has .name $names }}{{ fail (printf "%ss.volumes: the chart has a volume named %s already" $component .name) }}{{ end }}
{{- end }}
{{- range $own.volumeMounts }}
{{- if has .mountPath $paths }}{{ fail (printf "%ss.volumeMounts: the chart mounts a volume at %s already" $component .mountPath) }}{{ end }}
{{- end }}
{{- $containers := list $component }}
{{- range concat ($own.initContainers | default list) ($own.extraContainers | default list) }}
{{- if has .name $containers }}{{ fail (printf "%ss: the pod has a container named %s already" $component .name) }}{{ end }}
{{- $containers = append $containers .name }}
{{- end }}
{{- end }}

{{- with .Values.auth }}
{{- if and (or .users .superUsers) (not .secretName) }}
{{- fail "auth.secretName is missing: without the passwords, nobody would have to log in" }}
{{- else if and .secretName (not .superUsers) }}
{{- fail "auth.superUsers is empty: name at least one user, who can create ACLs for the others" }}
{{- end }}
{{- range include "ottla.nodeUsers" $ | splitList " " }}
{{- if concat $.Values.auth.users $.Values.auth.superUsers | has . }}
{{- fail (printf "auth: the user %s is only for the nodes" .) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and (include "ottla.hasMirror" .) (not (or .Values.mirror.from .Values.mirror.secretName)) }}
{{- fail "mirror.from is missing: name the source there, or in client.properties of mirror.secretName" }}
{{- end }}

{{- if include "ottla.hasTables" . }}
{{- with .Values.tables }}
{{- if not .topics }}
{{- fail "tables.topics is missing: list topic names or regular expressions" }}
{{- else if eq (empty .catalog) (empty .to) }}
{{- fail "set exactly one of tables.catalog and tables.to" }}
{{- else if and .catalog (not .namespace) }}
{{- fail "tables.catalog requires tables.namespace" }}
{{- else if and .to .warehouse }}
{{- fail "tables.warehouse requires tables.catalog" }}
{{- else if and .to (not (regexMatch "^(s3|gs|az)://." .to)) }}
{{- fail "tables.to must be a bucket (s3://, gs:// or az://), because the pod has no persistent volume" }}
{{- end }}
{{- end }}
{{- end }}

{{- if include "ottla.hasApply" . }}
{{- with .Values.apply }}
{{- $variables := include "ottla.env" (merge (dict "component" "broker" "own" $.Values.brokers) $) }}
{{- if and .acls (not (contains "AUTHORIZER_CLASS_NAME" $variables)) }}
{{- fail "apply.acls requires an authorizer: set auth.secretName, or authorizer.class.name in settings" }}
{{- else if and .users (not $.Values.auth.secretName) }}
{{- fail "apply.users requires auth.secretName: without it, no listener authenticates users" }}
{{- else if and .users (not (contains "SCRAM-SHA-" $variables)) }}
{{- fail "apply.users requires SCRAM-SHA-256 or SCRAM-SHA-512 in sasl.enabled.mechanisms" }}
{{- else if and .schemas (not $.Values.schemaRegistry.enabled) }}
{{- fail "apply.schemas requires schemaRegistry.enabled" }}
{{- end }}

{{- $env := dict }}
{{- range .env }}{{ $_ := set $env .name . }}{{ end }}
{{- range .users }}
{{- $variable := get $env (.passwordEnv | default "") }}
{{- if include "ottla.nodeUsers" $ | splitList " " | has .name }}
{{- fail (printf "apply.users: the user %s is only for the nodes" .name) }}
{{- else if and $variable (not (dig "valueFrom" "secretKeyRef" "" $variable)) }}
{{- fail (printf "apply.env: %s is a password, and must come from a Secret with valueFrom.secretKeyRef" .passwordEnv) }}
{{- else if and .passwordEnv (not (or $variable $.Values.apply.secretName)) }}
{{- fail (printf "apply.secretName is missing: it names the Secret with the key %s, the password of %s" .passwordEnv .name) }}
{{- end }}
{{- end }}

{{- range .schemas }}
{{- if and .file (not (hasKey ($.Values.apply.files | default dict) .file)) }}
{{- fail (printf "apply.schemas: the file %s of %s is not in apply.files" .file .subject) }}
{{- end }}
{{- end }}

{{- $names := list }}
{{- range .topics }}
{{- $names = append $names .name }}
{{- if gt (int .replicas) (int $.Values.brokers.replicas) }}
{{- fail (printf "apply.topics: %s has more replicas than there are brokers" .name) }}
{{- end }}
{{- end }}
{{- range $pattern := .prune }}
{{- range $.Values.topics }}
{{- if and (hasPrefix (trimSuffix "*" $pattern) .name) (not (has .name $names)) }}
{{- fail (printf "apply.prune: %s would delete %s, which is in topics: move it to apply.topics" $pattern .name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- range $client, $own := pick .Values "apply" "mirror" "tables" }}
{{- if and $own $own.enabled }}
{{- range $key, $value := pick $.Values.image "repository" "digest" }}
{{- if and $value (not (get (get $.Values.image $client | default dict) $key)) }}
{{- fail (printf "image.%s.%s is missing: image.%s is only for the brokers' image" $client $key $key) }}
{{- end }}
{{- end }}
{{- if and .user (not (concat $.Values.auth.superUsers $.Values.auth.users | has .user)) }}
{{- fail (printf "%s.user: %s is neither in auth.superUsers nor in auth.users" $client .user) }}
{{- end }}
{{- range .env }}
{{- if eq .name "POD_NAMESPACE" }}{{ fail (print $client ".env: leave out POD_NAMESPACE, which the chart sets") }}{{ end }}
{{- end }}
{{- include "ottla.checkResources" (list $client .resources) }}
{{- end }}
{{- end }}

{{- with .Values.external }}
{{- if and .enabled (eq .type "LoadBalancer") (not (contains "{id}" .host)) }}
{{- fail "external.host needs {id}, as in kafka-{id}.example.com: each broker has a load balancer of its own" }}
{{- else if and .sourceRanges (ne .type "LoadBalancer") }}
{{- fail "external.sourceRanges protects only the type LoadBalancer" }}
{{- else if and .enabled (list "0.0.0.0" "::" "[::]" | has .host) }}
{{- fail (printf "external.host: clients cannot connect to %s" .host) }}
{{- else if and (include "ottla.hasNodePorts" $) (gt (add .nodePort $.Values.brokers.replicas) 65535) }}
{{- fail "external.nodePort plus the number of brokers is above 65535" }}
{{- else if and .enabled (not (or $.Values.auth.secretName $.Values.tls.clientCertificates .allowAnonymous)) }}
{{- fail "external.enabled would give everybody who can connect full access: set auth.secretName or tls.clientCertificates, or accept that with external.allowAnonymous" }}
{{- end }}
{{- end }}

{{- with .Values.tieredStorage }}
{{- if and (or .region .endpoint .secretName) (not .url) }}
{{- fail "tieredStorage.url is missing" }}
{{- else if and .region (regexMatch "^(gs|az):" .url) }}
{{- fail "tieredStorage.region is only for s3://" }}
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

{{- if include "ottla.hasConsole" . }}{{ include "ottla.checkConsole" . }}{{ end }}
{{- include "ottla.checkScraper" . }}

{{- range $key, $value := .Values.settings }}
{{- if hasSuffix "ssl.client.auth" $key }}
{{- fail (printf "settings: use tls.clientCertificates instead of %s" $key) }}
{{- else if and (regexMatch `(^|\.)ssl\.` $key) (not (regexMatch `^ottla\.(http|console\.oidc)\.` $key)) (not $.Values.tls.secretName) }}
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

{{- if and .Release.IsUpgrade (not (lookup "apps/v1" "StatefulSet" .Release.Namespace (print $prefix "broker"))) }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $ours := eq (dig "labels" "app.kubernetes.io/name" "" .metadata) "ottla" }}
{{- $release := dig "annotations" "meta.helm.sh/release-name" "" .metadata }}
{{- if and $ours (eq $release $.Release.Name) (hasSuffix "broker" .metadata.name) }}
{{- fail (printf "fullnameOverride and plainNames cannot change: %sbroker would replace %s, with empty volumes" $prefix .metadata.name) }}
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
