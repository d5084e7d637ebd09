{{/*
The nodes' settings. From three brokers on, none depends on their number, or adding one would restart all. What differs between brokers by
more than their id comes from the ConfigMap in nodes.yaml.
*/}}

{{- define "ottla.voterCount" -}}
{{- $brokers := int .Values.brokers.replicas }}
{{- $odd := sub (add $brokers (mod $brokers 2)) 1 }}
{{- .Values.coordinators.dedicated | ternary .Values.coordinators.replicas (min .Values.coordinators.replicas $odd) }}
{{- end }}

{{- define "ottla.voters" -}}
{{- $dedicated := .Values.coordinators.dedicated }}
{{- $name := print (include "ottla.prefix" .) (ternary "coordinator" "broker" $dedicated) }}
{{- /* Clusters from the plain manifests have stored the short names, which no wildcard in a certificate can cover. */}}
{{- $domain := and .Values.plainNames (not .Values.tls.secretName) | ternary "" ".$(POD_NAMESPACE).svc" }}
{{- range $index := until (int (include "ottla.voterCount" .)) }}
{{- $id := add $index (ternary 101 1 $dedicated) }}
{{- if $index }},{{ end }}{{ $id }}@{{ $name }}-{{ $id }}.{{ $name }}{{ $domain }}:9093
{{- end }}
{{- end }}

{{- define "ottla.protocol" -}}
{{ if .Values.auth.secretName }}SASL_{{ end }}{{ if .Values.tls.secretName }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- define "ottla.hasNodePorts" -}}
{{ if and .Values.external.enabled (eq .Values.external.type "NodePort") }}true{{ end }}
{{- end }}

{{- define "ottla.hasNodeMap" -}}
{{ if or (not .Values.coordinators.dedicated) (include "ottla.hasNodePorts" .) }}true{{ end }}
{{- end }}

{{/* The placeholder for a broker's own entry in that ConfigMap. */}}
{{- define "ottla.ofNode" -}}
${dir:/etc/ottla/nodes:{{ . }}-$(KAFKA_NODE_ID)}
{{- end }}

{{/* What `settings` may override. */}}
{{- define "ottla.defaults" -}}
default.replication.factor: {{ min 3 .Values.brokers.replicas }}
min.insync.replicas: {{ ge (int .Values.brokers.replicas) 3 | ternary 2 1 }}
ottla.log.format: json
{{- if and .Values.auth.secretName (eq .component "broker") }}
sasl.enabled.mechanisms: PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
{{- end }}
{{- if and .Values.zones.enabled (eq .component "broker") }}
replica.selector.class: org.apache.kafka.common.replica.RackAwareReplicaSelector
{{- end }}
{{- if and (include "ottla.scraper" .) (eq .component "broker") }}
ottla.metrics.principals: User:{{ include "ottla.scraper" . }}
{{- end }}
{{- if eq .component "broker" }}{{ include "ottla.consoleDefaults" . }}{{ end }}
{{- end }}

{{- define "ottla.brokerSettings" -}}
{{- $host := printf "$(POD_NAME).%s.$(POD_NAMESPACE).svc" (include "ottla.name" .) }}
{{- $secure := ne (include "ottla.protocol" .) "PLAINTEXT" }}
{{- $clients := ternary "CLIENTS" "PLAINTEXT" $secure }}
{{- $listeners := printf "%s://0.0.0.0:9092" $clients }}
{{- $advertised := printf "%s://%s:9092" $clients $host }}
{{- if $secure }}
{{- $listeners = print $listeners ",BROKERS://0.0.0.0:9094" }}
{{- $advertised = printf "%s,BROKERS://%s:9094" $advertised $host }}
{{- end }}
{{- if .Values.external.enabled }}
{{- /* An IPv6 address needs the brackets, and an IPv4 address may have them. */}}
{{- $host := .Values.external.host | default "[$(HOST_IP)]" | replace "{id}" "$(KAFKA_NODE_ID)" }}
{{- if contains ":" $host }}{{ $host = trimAll "[]" $host | printf "[%s]" }}{{ end }}
{{- $port := empty (include "ottla.hasNodePorts" .) | ternary .Values.external.port (include "ottla.ofNode" "port") }}
{{- $listeners = print $listeners ",EXTERNAL://0.0.0.0:9096" }}
{{- $advertised = printf "%s,EXTERNAL://%s:%v" $advertised $host $port }}
{{- end }}
{{- if .Values.coordinators.dedicated }}
process.roles: broker
listeners: {{ $listeners }}
{{- else }}
process.roles: {{ include "ottla.ofNode" "roles" }}
listeners: {{ $listeners }}{{ include "ottla.ofNode" "more-listeners" }}
{{- end }}
advertised.listeners: {{ $advertised }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: {{ ternary "BROKERS" $clients $secure }}
{{- if .Values.zones.enabled }}
{{- /* Unlike a variable, this stops the start if the pod lacks the label. */}}
broker.rack: ${file:/etc/ottla/pod/labels:topology.kubernetes.io/zone}
{{- end }}
{{- if include "ottla.hasHttps" . }}
ottla.http.listener: https://0.0.0.0:9095
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
ottla.registry.listener: 0.0.0.0:8081
ottla.registry.security.listener: {{ $clients }}
{{- end }}
{{- if include "ottla.hasConsole" . }}{{ include "ottla.consoleSettings" . }}{{ end }}
{{- with .Values.tieredStorage.url }}
remote.log.storage.system.enable: true
ottla.remote.storage: {{ replace "$" "$$" . | quote }}
{{- end }}
{{- with include "ottla.topics" . }}
ottla.create.topics: {{ . | quote }}
{{- end }}
{{- end }}

{{/* Separated by spaces. Reused values of an earlier release lack the key. */}}
{{- define "ottla.nodeUsers" -}}
{{ .Values.auth.nodeUsers | default (list "ottla-node") | join " " }}
{{- end }}

{{/* Nodes recognize each other by their password if there are logins, and otherwise by their common certificate. */}}
{{- define "ottla.securitySettings" -}}
{{- $broker := eq .component "broker" }}
{{- $protocol := include "ottla.protocol" . }}
{{- if ne $protocol "PLAINTEXT" }}
listener.security.protocol.map: {{ replace "*" $protocol "CLIENTS:*,EXTERNAL:*,BROKERS:*,CONTROLLER:*" }}
{{- else if and $broker .Values.external.enabled }}
listener.security.protocol.map: PLAINTEXT:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
{{- end }}
{{- if .Values.tls.secretName }}
ssl.keystore.location: /etc/ottla/tls
ssl.truststore.location: /etc/ottla/tls/ca.crt
{{- end }}
{{- if and $broker .Values.tls.clientCertificates }}
listener.name.clients.ssl.client.auth: required
{{- if .Values.external.enabled }}
listener.name.external.ssl.client.auth: required
{{- end }}
{{- end }}
{{- if and $broker (eq $protocol "SSL") }}
listener.name.brokers.ssl.client.auth: required
{{- end }}
{{- if and (eq $protocol "SSL") .Values.tls.nodeSubjects }}
ottla.node.principals: {{ join ";User:" .Values.tls.nodeSubjects | print "User:" | replace "$" "$$" | quote }}
{{- end }}
{{- if .Values.auth.secretName }}
{{- $module := "org.apache.kafka.common.security.plain.PlainLoginModule required" }}
{{- $nodeUsers := include "ottla.nodeUsers" . | splitList " " }}
{{- $node := printf "%s username=\"%s\" password=\"${dir:/etc/ottla/users:%[2]s}\"" $module (first $nodeUsers) }}
{{- $node = printf "%s%s;" $node (include "ottla.passwords" $nodeUsers) }}
{{- if rest $nodeUsers }}
ottla.node.principals: User:{{ join ";User:" $nodeUsers }}
{{- end }}
sasl.mechanism.controller.protocol: PLAIN
listener.name.controller.sasl.enabled.mechanisms: PLAIN
listener.name.controller.plain.sasl.jaas.config: {{ quote $node }}
{{- if $broker }}
{{- $users := concat .Values.auth.superUsers .Values.auth.users | uniq | include "ottla.passwords" | print $module }}
sasl.mechanism.inter.broker.protocol: PLAIN
listener.name.brokers.sasl.enabled.mechanisms: PLAIN
listener.name.brokers.plain.sasl.jaas.config: {{ quote $node }}
listener.name.clients.plain.sasl.jaas.config: {{ print $module (include "ottla.clientUsers" . | splitList " " | include "ottla.passwords") ";" | quote }}
{{- if .Values.external.enabled }}
listener.name.external.plain.sasl.jaas.config: {{ print $users ";" | quote }}
{{- end }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: User:{{ concat $nodeUsers .Values.auth.superUsers | join ";User:" }}
{{- end }}
{{- end }}
{{- end }}

{{/* The options of PlainLoginModule that accept a list of users. */}}
{{- define "ottla.passwords" -}}
{{ range . }} user_{{ . }}="${dir:/etc/ottla/users:{{ . }}}"{{ end }}
{{- end }}

{{/* What follows from other values, so that `settings` may not override it. */}}
{{- define "ottla.derived" -}}
controller.quorum.voters: {{ include "ottla.voters" . }}
{{- $text := include "ottla.securitySettings" . }}
{{- if eq .component "broker" }}{{ $text = print $text (include "ottla.brokerSettings" .) }}{{ end }}
{{- $text }}
{{- if contains "${" (print $text .Values.settings) }}
config.providers: file,dir,env
config.providers.file.class: org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.dir.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.env.class: org.apache.kafka.common.config.provider.EnvVarConfigProvider
{{- end }}
{{- end }}

{{/* Settings on which the pods' ids, volumes and probes rely, as keys or variables. */}}
{{- define "ottla.reserved" -}}
(?i)^(KAFKA_(CFG_)?)?((node|broker).id|(metadata.)?log.dirs?|ottla.http.listener)$
{{- end }}

{{/* The `value` of the setting `key`, as a variable has it. */}}
{{- define "ottla.settingText" -}}
{{- $text := .value }}
{{- if not (kindIs "slice" .value) }}
{{- /* toJson writes large numbers without an exponent. */}}
{{- $text = kindIs "string" .value | ternary .value (toJson .value) }}
{{- else if list "super.users" "ottla.node.principals" "ottla.metrics.principals" "ottla.first.users" "ottla.create.topics" | has .key }}
{{- /* YAML splits [User:CN=anna,OU=shop] at the comma. */}}
{{- $text = regexReplaceAll `;([\w.]+=)` (join ";" .value) ",${1}" }}
{{- else if regexMatch `(^|\.)(sasl\.jaas\.config|ssl\.keystore\.(key|certificate\.chain)|ssl\.truststore\.certificates)$` .key }}
{{- $text = join "\n" .value }}
{{- else }}
{{- $text = join "," .value }}
{{- end }}
{{- /* Kubernetes would expand $(NAME), and halve $$. */}}
{{- replace "$" "$$" $text }}
{{- end }}

{{/* All settings as variables, which `check` and `health` in the container see, too. */}}
{{- define "ottla.variables" -}}
{{- $derived := include "ottla.derived" . | fromYaml }}
{{- with $derived.Error }}{{ fail . }}{{ end }}
{{- $all := merge (include "ottla.defaults" . | fromYaml) $derived }}
{{- range $key, $value := .Values.settings }}
{{- if or (hasKey $derived $key) (regexMatch (include "ottla.reserved" .) $key) }}
{{- fail (printf "settings: leave out %s, which the chart sets" $key) }}
{{- end }}
{{- $_ := include "ottla.settingText" (dict "key" $key "value" $value) | set $all $key }}
{{- end }}
{{- range $key, $value := $all }}
- {name: KAFKA_{{ $key | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}, value: {{ quote $value }}}
{{- end }}
{{- end }}
