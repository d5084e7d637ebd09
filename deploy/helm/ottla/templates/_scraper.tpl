{{/* The user as whom Prometheus scrapes the brokers. Empty if it does not authenticate. */}}
{{- define "ottla.scraper" -}}
{{- with .Values.monitoring }}
{{- if or .secretName $.Values.auth.secretName }}{{ .user | default (empty .enabled | ternary "" "prometheus") }}{{ end }}
{{- end }}
{{- end }}

{{/* The users whose PLAIN passwords the listener CLIENTS takes from the Secret of auth, separated by spaces. */}}
{{- define "ottla.clientUsers" -}}
{{- $scraper := empty .Values.monitoring.secretName | ternary (include "ottla.scraper" .) "" }}
{{- concat .Values.auth.superUsers .Values.auth.users (list $scraper) | compact | uniq | join " " }}
{{- end }}

{{/* Whether port 9095 of the brokers uses TLS, because a password is sent to it. */}}
{{- define "ottla.hasHttps" -}}
{{ if and (include "ottla.scraper" .) .Values.tls.secretName }}true{{ end }}
{{- end }}

{{/* The part of checks.yaml for the scraper. */}}
{{- define "ottla.checkScraper" -}}
{{- $scraper := include "ottla.scraper" . }}
{{- $variables := include "ottla.env" (merge (dict "component" "broker" "own" .Values.brokers) .) }}
{{- if not $scraper }}
{{- if and (or .Values.monitoring.enabled .Values.monitoring.user) (contains "AUTHORIZER_CLASS_NAME" $variables) }}
{{- fail "monitoring.secretName is missing: with an authorizer, Prometheus must authenticate to get the metrics of topics and groups" }}
{{- end }}
{{- else if include "ottla.nodeUsers" . | splitList " " | has $scraper }}
{{- fail (printf "monitoring.user: the user %s is only for the nodes" $scraper) }}
{{- else }}
{{- $secret := .Values.monitoring.secretName | default .Values.auth.secretName }}
{{- with lookup "v1" "Secret" .Release.Namespace $secret }}
{{- if not (hasKey (.data | default dict) $scraper) }}
{{- fail (printf "the Secret %s needs the key %s, with the password by which Prometheus authenticates" $secret $scraper) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
