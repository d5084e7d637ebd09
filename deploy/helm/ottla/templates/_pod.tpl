{{- define "ottla.pod" -}}
{{- $labels := include "ottla.labels" . | fromYaml }}
{{- $broker := eq .component "broker" }}
{{- $annotations := deepCopy (.own.podAnnotations | default dict) }}
{{- if and $broker (include "ottla.hasNodePorts" .) }}
{{- /* Restarts the brokers when their ports in the ConfigMap change. */}}
{{- $_ := set $annotations "ottla/node-port" (toString .Values.external.nodePort) }}
{{- end -}}
metadata:
  labels: {{- merge dict $labels (.own.podLabels | default dict) | toYaml | nindent 4 }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # Leaderships are moved and the logs are closed before the process ends.
  terminationGracePeriodSeconds: {{ ternary 120 60 $broker }}
  {{- include "ottla.podSettings" . | nindent 2 }}
  {{- if ne .own.antiAffinity "none" }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) }}
  {{- if eq .own.antiAffinity "preferred" }}{{ $term = dict "weight" 100 "podAffinityTerm" $term }}{{ end }}
  affinity:
    podAntiAffinity:
      {{ .own.antiAffinity }}DuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 8 }}
  {{- end }}
  {{- if .Values.zones.enabled }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      labelSelector:
        matchLabels: {{- toYaml $labels | nindent 10 }}
  {{- end }}
  {{- $volumes := include "ottla.volumes" . | fromYamlArray }}
  {{- with concat $volumes (.own.volumes | default list) }}
  volumes: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .own.initContainers }}
  initContainers: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: {{ .component }}
      image: {{ include "ottla.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      {{- if and $broker .Values.tieredStorage.secretName }}
      envFrom:
        - secretRef: {name: {{ quote .Values.tieredStorage.secretName }}}
      {{- end }}
      env: {{- include "ottla.env" . | nindent 8 }}
      ports:
        {{- if $broker }}
        - {name: kafka, containerPort: 9092}
        {{- end }}
        {{- if not (and $broker .Values.coordinators.dedicated) }}
        - {name: controller, containerPort: 9093}
        {{- end }}
        {{- if and $broker (ne (include "ottla.protocol" .) "PLAINTEXT") }}
        - {name: brokers, containerPort: 9094}
        {{- end }}
        - {name: http, containerPort: 9095}
        {{- if and $broker .Values.external.enabled }}
        - {name: external, containerPort: 9096}
        {{- end }}
        {{- if and $broker .Values.schemaRegistry.enabled }}
        - {name: registry, containerPort: 8081}
        {{- end }}
        {{- if and $broker (include "ottla.hasConsole" .) }}
        - {name: console, containerPort: 8080}
        {{- end }}
      {{- $scheme := and $broker (include "ottla.hasHttps" .) | empty | ternary "" ", scheme: HTTPS" }}
      startupProbe:
        httpGet: {path: /healthz, port: http{{ $scheme }}}
        periodSeconds: 1
        failureThreshold: {{ ternary 600 120 $broker }}
      livenessProbe:
        httpGet: {path: /healthz, port: http{{ $scheme }}}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # Not /readyz: an update or a drain continues with the next pod when this one is ready.
      readinessProbe:
        httpGet: {path: /in-sync, port: http{{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 3
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{- toYaml .own.resources | nindent 8 }}
      securityContext: {{- include "ottla.containerSecurity" . | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/ottla}
        {{- range $volumes }}
        - {name: {{ .name }}, mountPath: /etc/ottla/{{ .name }}, readOnly: true}
        {{- end }}
        {{- with .own.volumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
    {{- with .own.extraContainers }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}

{{/* What the pods of nodes and of clients have in common. */}}
{{- define "ottla.podSettings" -}}
automountServiceAccountToken: false
# A service named `kafka` would add its own KAFKA_* variables to ours.
enableServiceLinks: false
{{- $security := .Values.podSecurityContext | default dict }}
{{- range list "runAsUser" "runAsGroup" "fsGroup" }}
{{- if and $.Values.openshift (eq (get $security . | int) 65532) }}{{ $security = omit $security . }}{{ end }}
{{- end }}
securityContext: {{- toYaml $security | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .own "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- if $value }}{{ dict $key $value | toYaml | nindent 0 }}{{ end }}
{{- end }}
{{- end }}

{{- define "ottla.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{/* A variable can refer only to those before it. */}}
{{- define "ottla.env" -}}
- {name: KAFKA_NODE_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
{{- if eq .component "broker" }}
{{- if include "ottla.hasNodePorts" . }}
- {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
{{- end }}
{{- with .Values.tieredStorage.region }}
- {name: AWS_REGION, value: {{ quote . }}}
{{- end }}
{{- with .Values.tieredStorage.endpoint }}
{{- $name := get (dict "gs" "GOOGLE_BASE_URL" "az" "AZURE_STORAGE_ENDPOINT") ($.Values.tieredStorage.url | default "" | trunc 2) }}
- {name: {{ $name | default "AWS_ENDPOINT_URL" }}, value: {{ quote . }}}
{{- end }}
{{- end }}
{{- $variables := include "ottla.variables" . }}
{{- $variables }}
{{- range .own.env }}
{{- if or (contains (printf "{name: %s," .name) $variables) (regexMatch (include "ottla.reserved" .) .name) }}
{{- fail (printf "%ss.env: leave out %s, which the chart sets" $.component .name) }}
{{- end }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Each is mounted at /etc/ottla/NAME. With `items`, Kubernetes names a key that a Secret lacks. */}}
{{- define "ottla.volumes" -}}
{{- $broker := eq .component "broker" }}
{{- if and $broker (include "ottla.hasNodeMap" .) }}
- name: nodes
  configMap: {name: {{ include "ottla.prefix" . }}nodes}
{{- end }}
{{- if and $broker .Values.zones.enabled }}
- name: pod
  downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}
{{- end }}
{{- with .Values.tls.secretName }}
- name: tls
  secret:
    secretName: {{ quote . }}
    items: [{key: tls.key, path: tls.key}, {key: tls.crt, path: tls.crt}, {key: ca.crt, path: ca.crt}]
{{- end }}
{{- with .Values.auth.secretName }}
- name: users
  secret:
    secretName: {{ quote . }}
    items:
      {{- range include "ottla.nodeUsers" $ | splitList " " | concat (ternary (include "ottla.clientUsers" $ | splitList " ") list $broker) | uniq }}
      - {key: {{ quote . }}, path: {{ quote . }}}
      {{- end }}
{{- end }}
{{- if and $broker (include "ottla.hasConsole" .) }}{{ include "ottla.consoleVolumes" . }}{{ end }}
{{- end }}
