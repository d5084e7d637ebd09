{{/* The values of the console as JSON, with all their sections, which reused values of an earlier release lack. */}}
{{- define "ottla.console" -}}
{{- $own := deepCopy (.Values.console | default dict) }}
{{- range list "oidc" "tls" "service" "ingress" }}{{ $_ := get $own . | default dict | set $own . }}{{ end }}
{{- toJson $own }}
{{- end }}

{{- define "ottla.hasConsole" -}}
{{ if (.Values.console | default dict).enabled }}true{{ end }}
{{- end }}

{{/* The part of ottla.derived for a broker with the console. */}}
{{- define "ottla.consoleSettings" -}}
{{- $own := include "ottla.console" . | fromJson }}
ottla.console.listener: {{ eq (include "ottla.protocol" .) "PLAINTEXT" | ternary "PLAINTEXT" "CLIENTS" }}
{{- /* Nobody may bypass a proxy in the pod. */}}
ottla.console.http.listener: {{ if $own.tls.secretName }}https://{{ end }}{{ empty $own.proxyPort | ternary "0.0.0.0" "127.0.0.1" }}:8080
{{- if $own.tls.secretName }}
ottla.http.ssl.keystore.location: /etc/ottla/console-tls
{{- end }}
{{- $proxies := $own.trustedProxies | default list }}
{{- if $own.proxyPort }}{{ $proxies = append $proxies "127.0.0.1" | uniq }}{{ end }}
{{- $given := dict "url" $own.url "read.only" $own.readOnly "trusted.proxies" $proxies }}
{{- with $own.oidc }}
{{- $given = merge $given (dict "oidc.issuer.url" .issuerUrl "oidc.client.id" .clientId "oidc.scopes" .scopes "oidc.audience" .audience) }}
{{- end }}
{{- range $key, $value := $given }}
{{- if $value }}
ottla.console.{{ $key }}: {{ include "ottla.settingText" (dict "key" $key "value" $value) | quote }}
{{- end }}
{{- end }}
{{- if $own.oidc.secretName }}
ottla.console.oidc.client.secret: ${dir:/etc/ottla/oidc:client-secret}
{{- end }}
{{- if $own.oidc.caSecretName }}
ottla.console.oidc.ssl.truststore.location: /etc/ottla/oidc-ca/ca.crt
{{- end }}
{{- end }}

{{/* The part of ottla.defaults for a broker. It is empty without a console, so that an upgrade of the chart restarts no such broker. */}}
{{- define "ottla.consoleDefaults" -}}
{{- $own := include "ottla.console" . | fromJson }}
{{- $variables := list }}
{{- range .own.env }}{{ $variables = regexReplaceAll "^KAFKA_(CFG_)?" .name "" | append $variables }}{{ end }}
{{- $isOn := or $own.enabled (get (.Values.settings | default dict) "ottla.console.listener") (has "OTTLA_CONSOLE_LISTENER" $variables) }}
{{- if and $isOn .Values.tls.secretName (not (has "OTTLA_CONSOLE_SSL_TRUSTSTORE_LOCATION" $variables)) }}
ottla.console.ssl.truststore.location: /etc/ottla/tls/ca.crt
{{- end }}
{{- if $own.enabled }}
{{- /* Not the shorter NAME.NAMESPACE, which may be somebody's public domain. */}}
ottla.console.hosts: {{ include "ottla.prefix" . }}console.$(POD_NAMESPACE).svc
{{- if $own.oidc.caSecretName }}
{{- /* The listeners fetch the keys of the same provider. */}}
{{- range $listener := .Values.external.enabled | ternary (list "clients" "external") (list "clients") }}
listener.name.{{ $listener }}.oauthbearer.sasl.jaas.config: >-
  org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required ssl.truststore.location="/etc/ottla/oidc-ca/ca.crt";
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The part of ottla.volumes for a broker with the console. */}}
{{- define "ottla.consoleVolumes" -}}
{{- $own := include "ottla.console" . | fromJson }}
{{- with $own.tls.secretName }}
- name: console-tls
  secret:
    secretName: {{ quote . }}
    items: [{key: tls.key, path: tls.key}, {key: tls.crt, path: tls.crt}]
{{- end }}
{{- with $own.oidc.secretName }}
- name: oidc
  secret:
    secretName: {{ quote . }}
    items: [{key: client-secret, path: client-secret}]
{{- end }}
{{- with $own.oidc.caSecretName }}
- name: oidc-ca
  secret:
    secretName: {{ quote . }}
    items: [{key: ca.crt, path: ca.crt}]
{{- end }}
{{- end }}

{{/* The part of checks.yaml for the console. */}}
{{- define "ottla.checkConsole" -}}
{{- $own := include "ottla.console" . | fromJson }}
{{- $variables := include "ottla.env" (merge (dict "component" "broker" "own" .Values.brokers) .) }}
{{- $isPrivate := regexMatch `^(https://|http://(localhost|127\.0\.0\.1|\[::1\])([:/]|$))` ($own.url | default "") }}
{{- if .Values.tls.clientCertificates }}
{{- fail "console.enabled contradicts tls.clientCertificates, since the console has no certificates of its visitors: use `ottla console`" }}
{{- else if eq (get (.Values.settings | default dict) "ottla.console.enable" | toString) "false" }}
{{- fail "console.enabled contradicts ottla.console.enable in settings" }}
{{- end }}

{{- with $port := int $own.proxyPort }}
{{- if list 8080 8081 9092 9093 9094 9095 9096 | has $port }}
{{- fail (printf "console.proxyPort: %d is one of the broker's own ports" $port) }}
{{- else if not (or $.Values.brokers.extraContainers $.Values.brokers.initContainers) }}
{{- fail "console.proxyPort requires a proxy in brokers.extraContainers" }}
{{- else if $own.tls.secretName }}
{{- fail "console.tls.secretName contradicts console.proxyPort: visitors connect to the proxy, so configure TLS there" }}
{{- end }}
{{- end }}

{{- if values $own.oidc | compact }}
{{- range $name, $value := dict "console.oidc.issuerUrl" $own.oidc.issuerUrl "console.oidc.clientId" $own.oidc.clientId "console.url" $own.url "auth.secretName" $.Values.auth.secretName }}
{{- if not $value }}{{ fail (print $name " is missing: sign-on with console.oidc requires it") }}{{ end }}
{{- end }}
{{- if not $isPrivate }}
{{- fail "console.url must begin with https:// for sign-on" }}
{{- else if not (regexMatch `(?i)KAFKA_(CFG_)?(LISTENER_NAME_CLIENTS_)?SASL_ENABLED_MECHANISMS.*(OAUTHBEARER|valueFrom|\$\{)` $variables) }}
{{- fail "console.oidc requires OAUTHBEARER in sasl.enabled.mechanisms of settings" }}
{{- else if not (contains "SASL_OAUTHBEARER_JWKS_ENDPOINT_URL" $variables) }}
{{- fail "console.oidc requires sasl.oauthbearer.jwks.endpoint.url in settings, so that the brokers can verify the tokens" }}
{{- end }}
{{- end }}

{{- if $own.ingress.enabled }}
{{- if not $own.url }}
{{- fail "console.url is missing: the Ingress takes its host and path from it" }}
{{- else if regexMatch `^[0-9.]+$|:` (urlParse $own.url).hostname }}
{{- fail "console.url must have a host name for the Ingress, not an IP address" }}
{{- else if and .Values.auth.secretName (not $isPrivate) }}
{{- fail "console.url must begin with https://, since the console accepts no passwords over plain HTTP" }}
{{- else if not (or .Values.auth.secretName $own.proxyPort $own.ingress.allowAnonymous) }}
{{- fail "console.ingress would give everybody who reaches it access to all records: set auth.secretName, or console.ingress.allowAnonymous if the Ingress authenticates visitors" }}
{{- else if and .Values.auth.secretName (not (or $own.tls.secretName $own.proxyPort $own.ingress.allowUnencrypted)) }}
{{- fail "console.tls.secretName is missing: without it, the Ingress controller sends passwords and session cookies to the brokers unencrypted; set console.ingress.allowUnencrypted only if that network is encrypted by other means" }}
{{- else if and .Values.auth.secretName (not (or $own.oidc.issuerUrl $own.tls.secretName (contains "OTTLA_CONSOLE_TRUSTED_PROXIES" $variables))) }}
{{- fail "console.trustedProxies is missing: the console accepts passwords through the Ingress only from the controller's addresses" }}
{{- end }}
{{- end }}
{{- end }}
