{{/*
Values that have no effect, or that work only on an unusual cluster, one on each line. Unlike those in checks.yaml they are not refused:
turning a switch off must not require removing what is under it. Templates cannot read values.yaml, so its defaults are repeated here.
*/}}
{{- define "ottla.warnings" -}}
{{- $external := .Values.external }}
{{- if not $external.enabled }}
{{- $defaults := dict "type" "NodePort" "nodePort" 30000 "port" 9092 "trafficPolicy" "Cluster" }}
{{- include "ottla.unused" (list "external" $external $defaults "external.enabled") }}
{{- else if eq $external.type "LoadBalancer" }}
{{- include "ottla.unused" (list "external" (pick $external "nodePort") (dict "nodePort" 30000) "external.type=NodePort") }}
{{- else if or (lt (int $external.nodePort) 30000) (gt (add $external.nodePort .Values.brokers.replicas) 32767) }}
external.nodePort leads to ports outside of 30000 to 32767, which most clusters refuse.
{{- end }}
{{- if not .Values.monitoring.enabled }}
{{- include "ottla.unused" (list "monitoring" (omit .Values.monitoring "dashboard" "user" "secretName") (dict "alerts" true) "monitoring.enabled") }}
{{- else if not .Values.monitoring.alerts }}
{{- include "ottla.unused" (list "monitoring" (pick .Values.monitoring "manualUrl") dict "monitoring.alerts") }}
{{- end }}
{{- if not (include "ottla.scraper" .) }}
{{- include "ottla.unused" (list "monitoring" (pick .Values.monitoring "user") dict "auth.secretName") }}
{{- include "ottla.unused" (list "monitoring" (pick .Values.monitoring "secretName") dict "monitoring.enabled") }}
{{- end }}
{{- $dashboard := .Values.monitoring.dashboard | default dict }}
{{- if not $dashboard.enabled }}
{{- include "ottla.unused" (list "monitoring.dashboard" $dashboard dict "monitoring.dashboard.enabled") }}
{{- end }}
{{- if not .Values.disruptionBudget.enabled }}
{{- include "ottla.unused" (list "disruptionBudget" .Values.disruptionBudget (dict "maxUnavailable" 1) "disruptionBudget.enabled") }}
{{- else if not (int .Values.disruptionBudget.maxUnavailable) }}
disruptionBudget.maxUnavailable is 0, so that no machine with one of these pods can be drained.
{{- end }}
{{- if not .Values.coordinators.dedicated }}
{{- $resources := dict "requests" (dict "cpu" "250m" "memory" "256Mi") "limits" (dict "memory" "1Gi") }}
{{- $defaults := dict "storage" (dict "size" "4Gi" "className" "") "resources" $resources "antiAffinity" "required" }}
{{- include "ottla.unused" (list "coordinators" (omit .Values.coordinators "replicas" "shrunkTo") $defaults "coordinators.dedicated") }}
{{- include "ottla.unused" (list "image.coordinator" .Values.image.coordinator dict "coordinators.dedicated") }}
{{- end }}
{{- range $client, $amounts := dict "apply" (list "100m" "512Mi") "mirror" (list "250m" "2Gi") "tables" (list "250m" "1Gi") }}
{{- $own := get $.Values $client | default dict }}
{{- if not $own.enabled }}
{{- $resources := dict "requests" (dict "cpu" (first $amounts) "memory" "256Mi") "limits" (dict "memory" (last $amounts)) }}
{{- include "ottla.unused" (list $client $own (dict "resources" $resources) (print $client ".enabled")) }}
{{- include "ottla.unused" (list (print "image." $client) (get $.Values.image $client | default dict) dict (print $client ".enabled")) }}
{{- end }}
{{- end }}
{{- if and .Values.tls.nodeSubjects (ne (include "ottla.protocol" .) "SSL") }}
tls.nodeSubjects has no effect, since nodes are identified by their certificates only with tls.secretName and without auth.secretName.
{{- end }}
{{- if not .Values.auth.secretName }}
{{- include "ottla.unused" (list "auth" (pick .Values.auth "nodeUsers") (dict "nodeUsers" (list "ottla-node")) "auth.secretName") }}
{{- end }}

{{- $console := include "ottla.console" . | fromJson }}
{{- if not $console.enabled }}
{{- include "ottla.unused" (list "console" (omit $console "oidc" "tls" "service" "ingress") dict "console.enabled") }}
{{- range list "oidc" "tls" "service" "ingress" }}
{{- include "ottla.unused" (list (print "console." .) (get $console .) dict "console.enabled") }}
{{- end }}
{{- else if not $console.ingress.enabled }}
{{- include "ottla.unused" (list "console.ingress" $console.ingress dict "console.ingress.enabled") }}
{{- end }}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if not $policy.enabled }}
{{- include "ottla.unused" (list "networkPolicy" $policy dict "networkPolicy.enabled") }}
{{- else }}
{{- if not $console.enabled }}
{{- include "ottla.unused" (list "networkPolicy" (pick $policy "console") dict "console.enabled") }}
{{- else if and $console.ingress.enabled (not $policy.console) }}
networkPolicy.console is empty, so that an Ingress controller in another namespace cannot reach the console.
{{- end }}
{{- if not $external.enabled }}
{{- include "ottla.unused" (list "networkPolicy" (pick $policy "external") dict "external.enabled") }}
{{- end }}
{{- if and .Values.monitoring.enabled (not $policy.metrics) }}
networkPolicy.metrics is empty, so that a Prometheus in another namespace cannot scrape the nodes.
{{- end }}
{{- end }}

{{- if and .Values.zones.enabled (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
zones.enabled needs the pod label topology.kubernetes.io/zone, which Kubernetes sets by default only from 1.35 on.
{{- end }}
{{- if gt (get (.Values.settings | default dict) "min.insync.replicas" | int) (int .Values.brokers.replicas) }}
settings: min.insync.replicas is above brokers.replicas, so that writes are acknowledged by fewer replicas than that.
{{- end }}
{{- $names := list }}
{{- range .Values.topics }}
{{- $name := replace "." "_" .name }}
{{- if has $name $names }}
topics: {{ .name }} collides with an earlier entry, and only that one is created.
{{- end }}
{{- $names = append $names $name }}
{{- end }}

{{- range $component := include "ottla.components" . | splitList " " }}
{{- $own := get $.Values (print $component "s") }}
{{- $context := merge (dict "component" $component) $ }}
{{- range $label, $_ := include "ottla.labels" $context | fromYaml }}
{{- if hasKey ($own.podLabels | default dict) $label }}
{{ $component }}s.podLabels: {{ $label }} has no effect, since the chart sets it.
{{- end }}
{{- end }}
{{- $volumes := list "data" }}
{{- range concat (include "ottla.volumes" $context | fromYamlArray) ($own.volumes | default list) }}{{ $volumes = append $volumes .name }}{{ end }}
{{- range $own.volumeMounts }}
{{- if not (has .name $volumes) }}
{{ $component }}s.volumeMounts: {{ .name }} is not in {{ $component }}s.volumes, so that no pod starts unless a webhook adds it.
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes a list: a path, the values there, their defaults that are not empty, and the switch that is off. */}}
{{- define "ottla.unused" -}}
{{- range $key, $value := index . 1 }}
{{- if and $value (ne (toJson $value) (get (index $ 2) $key | toJson)) }}
{{ first $ }}.{{ $key }} has no effect without {{ last $ }}.
{{- end }}
{{- end }}
{{- end }}
