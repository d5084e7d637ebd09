{{/* The value of ottla.create.topics. */}}
{{- define "ottla.topics" -}}
{{- $replicas := get (.Values.settings | default dict) "default.replication.factor" | default (min 3 .Values.brokers.replicas) }}
{{- range $index, $topic := .Values.topics }}
{{- $settings := list }}
{{- range $key, $value := .settings }}
{{- $text := include "ottla.settingText" (dict "key" $key "value" $value) | replace ", " "," }}
{{- if not ($.Files.Lines "topic-keys.txt" | has $key) }}
{{- fail (printf "topics: %s has %s, which is not a setting of topics" $topic.name $key) }}
{{- else if regexMatch `[\s;]` $text }}
{{- fail (printf "topics: %s has a space or a semicolon in %s" $topic.name $key) }}
{{- else if and (eq $key "cleanup.policy") $topic.cleanupPolicy }}
{{- fail (printf "topics: %s has both cleanupPolicy and cleanup.policy" $topic.name) }}
{{- else if and (eq $key "remote.storage.enable") (eq $text "true") (not (or $.Values.tieredStorage.url (get ($.Values.settings | default dict) "ottla.remote.storage"))) }}
{{- fail (printf "topics: %s needs tieredStorage.url for %s" $topic.name $key) }}
{{- else if and (eq $key "ottla.relay.enable") (eq $text "true") }}
{{- $given := $.Values.settings | default dict }}
{{- if not (or $.Values.zones.enabled (get $given "broker.rack")) }}
{{- fail (printf "topics: %s needs zones.enabled for %s" $topic.name $key) }}
{{- else if not (or $.Values.tieredStorage.url (get $given "ottla.remote.storage") (get $given "ottla.relay.storage")) }}
{{- fail (printf "topics: %s needs tieredStorage.url for %s" $topic.name $key) }}
{{- end }}
{{- end }}
{{- $settings = printf "%s=%s" $key $text | append $settings }}
{{- end }}
{{- if $index }};{{ end }}{{ .name }}:{{ int .partitions }}:{{ int (.replicas | default $replicas) }}
{{- if or .cleanupPolicy $settings }}:{{ .cleanupPolicy | default "" }}{{ end }}
{{- with $settings }}:{{ join " " . }}{{ end }}
{{- end }}
{{- end }}
