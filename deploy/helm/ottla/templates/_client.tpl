{{/*
The Deployment of one pod that runs the `ottla` command against this cluster. Besides `component` and its values in
`own`, the context has `command`, the `arguments` before and the `options` after those for the connection,
`volumes`, which are mounted at /etc/ottla/NAME, and optionally `envSecretName`.
*/}}
{{- define "ottla.client" -}}
{{- $own := .own }}
{{- $labels := include "ottla.labels" . }}
{{- $arguments := .arguments }}
{{- $volumes := .volumes }}
{{- with .Values.tls.secretName }}
{{- $items := list (dict "key" "ca.crt" "path" "ca.crt") }}
{{- $arguments = append $arguments "--ca=/etc/ottla/tls/ca.crt" }}
{{- if $.Values.tls.clientCertificates }}
{{- range list "tls.crt" "tls.key" }}{{ $items = dict "key" . "path" . | append $items }}{{ end }}
{{- $arguments = list "--certificate=/etc/ottla/tls/tls.crt" "--key-file=/etc/ottla/tls/tls.key" | concat $arguments }}
{{- end }}
{{- $volumes = dict "name" "tls" "secret" (dict "secretName" . "items" $items) | append $volumes }}
{{- end }}
{{- if and .Values.auth.secretName .Values.auth.superUsers }}
{{- $user := $own.user | default (first .Values.auth.superUsers) }}
{{- $arguments = list (print "--user=" $user) "--mechanism=plain" (print "--password-file=/etc/ottla/users/" $user) | concat $arguments }}
{{- $items := list (dict "key" $user "path" $user) }}
{{- $volumes = dict "name" "users" "secret" (dict "secretName" .Values.auth.secretName "items" $items) | append $volumes }}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- nindent 4 $labels }}
spec:
  # Two mirrors would take the topics from each other, and two table writers would repeat each other's work.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- nindent 6 $labels }}
  template:
    metadata:
      labels: {{- merge dict (fromYaml $labels) ($own.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with $own.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "ottla.podSettings" . | nindent 6 }}
      {{- with $volumes }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: {{ .component }}
          image: {{ include "ottla.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            {{- toYaml .command | nindent 12 }}
            - --bootstrap={{ include "ottla.prefix" . }}broker.$(POD_NAMESPACE).svc:9092
            {{- range concat $arguments .options ($own.extraArgs | default list) }}
            - {{ replace "$" "$$" . | quote }}
            {{- end }}
          {{- with .envSecretName }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            {{- range $own.env }}
            - {{ toJson . }}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml ($own.resources | default dict) | nindent 12 }}
          securityContext: {{- include "ottla.containerSecurity" . | nindent 12 }}
          {{- with $volumes }}
          volumeMounts:
            {{- range . }}
            - {name: {{ .name }}, mountPath: /etc/ottla/{{ .name }}, readOnly: true}
            {{- end }}
          {{- end }}
{{- end }}
