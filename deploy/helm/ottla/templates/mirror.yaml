{{- if include "ottla.hasMirror" . }}
{{- $own := .Values.mirror }}
{{- $context := merge (dict "component" "mirror" "own" $own) . }}
{{- $labels := include "ottla.labels" $context }}
{{- $arguments := list }}
{{- $volumes := list }}

{{- with $own.from }}{{ $arguments = print "--from=" . | append $arguments }}{{ end }}
{{- with $own.secretName }}
{{- $arguments = append $arguments "--from-command-config=/etc/ottla/source/client.properties" }}
{{- $volumes = dict "name" "source" "secret" (dict "secretName" .) | append $volumes }}
{{- end }}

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
{{- end }}

{{- range $own.topics }}{{ $arguments = print "--topic=" . | append $arguments }}{{ end }}
{{- range $own.excludeTopics }}{{ $arguments = print "--exclude-topic=" . | append $arguments }}{{ end }}
{{- range $own.groups }}{{ $arguments = print "--group=" . | append $arguments }}{{ end }}
{{- if $own.syncAcls }}{{ $arguments = append $arguments "--sync-acls" }}{{ end }}
{{- /* Not a Job, which would rest after a promotion: a Job cannot be changed, and its successor would run while it still does. */}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "ottla.name" $context }}
  labels: {{- nindent 4 $labels }}
spec:
  # Two mirrors would take the topics from each other.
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
      {{- include "ottla.podSettings" $context | nindent 6 }}
      {{- with $volumes }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: mirror
          image: {{ include "ottla.image" $context | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - migrate
            - --follow
            - --bootstrap={{ include "ottla.prefix" . }}broker.$(POD_NAMESPACE).svc:9092
            {{- range concat $arguments ($own.extraArgs | default list) }}
            - {{ replace "$" "$$" . | quote }}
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
