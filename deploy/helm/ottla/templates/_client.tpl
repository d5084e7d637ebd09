{{/*
The template of a pod that runs the `ottla` command against this cluster. Besides `component` and its values in
`own`, the context has `command`, the `arguments` before and the `options` after those for the connection,
`volumes`, which are mounted at /etc/ottla/NAME, and optionally `envSecretName`, `restartPolicy`, and `awaitedBrokers`:
how many brokers must respond before the command starts.
*/}}
{{- define "ottla.clientPod" -}}
{{- $own := .own }}
{{- $connection := list }}
{{- $volumes := .volumes }}
{{- with .Values.tls.secretName }}
{{- $items := list (dict "key" "ca.crt" "path" "ca.crt") }}
{{- $connection = append $connection "--ca=/etc/ottla/tls/ca.crt" }}
{{- if $.Values.tls.clientCertificates }}
{{- range list "tls.crt" "tls.key" }}{{ $items = dict "key" . "path" . | append $items }}{{ end }}
{{- $connection = list "--certificate=/etc/ottla/tls/tls.crt" "--key-file=/etc/ottla/tls/tls.key" | concat $connection }}
{{- end }}
{{- $volumes = dict "name" "tls" "secret" (dict "secretName" . "items" $items) | append $volumes }}
{{- end }}
{{- if and .Values.auth.secretName .Values.auth.superUsers }}
{{- $user := $own.user | default (first .Values.auth.superUsers) }}
{{- $connection = list (print "--user=" $user) "--mechanism=plain" (print "--password-file=/etc/ottla/users/" $user) | concat $connection }}
{{- $items := list (dict "key" $user "path" $user) }}
{{- $volumes = dict "name" "users" "secret" (dict "secretName" .Values.auth.secretName "items" $items) | append $volumes }}
{{- end }}
{{- $service := print (include "ottla.prefix" .) "broker" -}}
metadata:
  labels: {{- merge dict (include "ottla.labels" . | fromYaml) ($own.podLabels | default dict) | toYaml | nindent 4 }}
  {{- with $own.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .restartPolicy }}
  restartPolicy: {{ . }}
  {{- end }}
  {{- include "ottla.podSettings" . | nindent 2 }}
  {{- with $volumes }}
  volumes: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .awaitedBrokers }}
  initContainers:
    {{- range $id := untilStep 1 (int (add1 .)) 1 }}
    {{- $wait := dict "name" (print "await-broker-" $id) "host" (printf "%s-%d.%s" $service $id $service) "words" (list "cluster") }}
    {{- $_ := set $wait "rest" (append $connection "--timeout=4m") }}
    {{- include "ottla.clientContainer" (list $ $wait $volumes) | nindent 4 }}
    {{- end }}
  {{- end }}
  containers:
    {{- $rest := concat .arguments $connection .options ($own.extraArgs | default list) }}
    {{- $main := dict "name" .component "host" $service "words" .command "rest" $rest }}
    {{- include "ottla.clientContainer" (list . $main $volumes) | nindent 4 }}
{{- end }}

{{/* Takes a list: the pod's context, the container's `name` with the `words`, `host` and `rest` of its command, and the volumes. */}}
{{- define "ottla.clientContainer" -}}
{{- $pod := first . }}
{{- $container := index . 1 -}}
- name: {{ $container.name }}
  image: {{ include "ottla.image" $pod | quote }}
  imagePullPolicy: {{ $pod.Values.image.pullPolicy }}
  args:
    {{- toYaml $container.words | nindent 4 }}
    - --bootstrap={{ $container.host }}.$(POD_NAMESPACE).svc:9092
    {{- range $container.rest }}
    - {{ replace "$" "$$" . | quote }}
    {{- end }}
  {{- with $pod.envSecretName }}
  envFrom:
    - secretRef: {name: {{ quote . }}}
  {{- end }}
  env:
    - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    {{- range $pod.own.env }}
    - {{ toJson . }}
    {{- end }}
  terminationMessagePolicy: FallbackToLogsOnError
  resources: {{- toYaml ($pod.own.resources | default dict) | nindent 4 }}
  securityContext: {{- include "ottla.containerSecurity" $pod | nindent 4 }}
  {{- with last . }}
  volumeMounts:
    {{- range . }}
    - {name: {{ .name }}, mountPath: /etc/ottla/{{ .name }}, readOnly: true}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The Deployment of one such pod. */}}
{{- define "ottla.client" -}}
{{- $labels := include "ottla.labels" . -}}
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
  template: {{- include "ottla.clientPod" . | nindent 4 }}
{{- end }}
