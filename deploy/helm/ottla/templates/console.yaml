{{- if include "ottla.hasConsole" . }}
{{- $own := include "ottla.console" . | fromJson }}
{{- $context := merge (dict "component" "console") . }}
{{- $name := include "ottla.name" $context }}
{{- $labels := include "ottla.labels" $context }}
{{- $forService := dict }}
{{- $forIngress := dict }}

{{- /* A session exists on one broker only. Ingress controllers bypass the Service's own affinity, and each has its annotations for a cookie. */}}
{{- if $own.ingress.enabled }}
{{- /* Consoles under different paths of one host must not share the cookie. */}}
{{- $cookie := sha256sum $own.url | trunc 8 | print "ottla-route-" }}
{{- $secure := hasPrefix "https:" $own.url | toString }}
{{- /* Lax, so that the return from the identity provider has the cookie too. */}}
{{- $nginx := dict "affinity" "cookie" "affinity-mode" "persistent" "session-cookie-name" $cookie "session-cookie-samesite" "Lax" "session-cookie-secure" $secure }}
{{- $traefik := dict "sticky.cookie" "true" "sticky.cookie.name" $cookie "sticky.cookie.samesite" "lax" "sticky.cookie.secure" $secure "sticky.cookie.httponly" "true" }}
{{- $haproxy := dict "cookie-persistence" $cookie }}
{{- $haproxyIngress := dict "affinity" "cookie" "session-cookie-name" $cookie }}
{{- if $own.tls.secretName }}
{{- $_ := set $nginx "backend-protocol" "HTTPS" }}
{{- $_ = set $traefik "serversscheme" "https" }}
{{- $_ = set $haproxy "server-ssl" "true" }}
{{- $_ = set $haproxyIngress "backend-protocol" "h1-ssl" }}
{{- end }}
{{- range $prefix, $keys := dict "nginx.ingress.kubernetes.io/" $nginx "haproxy.org/" $haproxy "haproxy-ingress.github.io/" $haproxyIngress }}
{{- range $key, $value := $keys }}{{ $_ := set $forIngress (print $prefix $key) $value }}{{ end }}
{{- end }}
{{- range $key, $value := $traefik }}{{ $_ := set $forService (print "traefik.ingress.kubernetes.io/service." $key) $value }}{{ end }}
{{- end }}

{{- /* An empty value removes one of these. */}}
{{- range $pair := list (list $forService $own.service.annotations) (list $forIngress $own.ingress.annotations) }}
{{- range $key, $value := last $pair }}
{{- if $value }}{{ $_ := set (first $pair) $key $value }}{{ else }}{{ $_ := unset (first $pair) $key }}{{ end }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- nindent 4 $labels }}
  {{- with $forService }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # Only ready brokers, unlike the other Services: a browser does not try another one.
  selector: {{- include "ottla.labels" (merge (dict "component" "broker") .) | nindent 4 }}
  sessionAffinity: ClientIP
  ports:
    # Not named http, which the ServiceMonitor would scrape.
    - {name: console, port: 8080, targetPort: {{ $own.proxyPort | default "console" }}}
{{- if $own.ingress.enabled }}
{{- $url := urlParse $own.url }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels: {{- nindent 4 $labels }}
  annotations: {{- toYaml $forIngress | nindent 4 }}
spec:
  {{- with $own.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $own.ingress.tlsSecretName }}
  tls:
    - hosts: [{{ lower $url.hostname | quote }}]
      secretName: {{ quote . }}
  {{- end }}
  rules:
    - host: {{ lower $url.hostname | quote }}
      http:
        paths:
          - path: {{ trimSuffix "/" $url.path | default "/" | quote }}
            pathType: Prefix
            backend:
              service:
                name: {{ $name }}
                port: {name: console}
{{- end }}
{{- end }}
