{{- if include "ottla.hasApply" . }}
{{- $own := .Values.apply }}
{{- $context := merge (dict "component" "apply" "own" $own) . }}
{{- $name := include "ottla.name" $context }}
{{- $labels := include "ottla.labels" $context }}

{{- $files := deepCopy ($own.files | default dict) }}
{{- /* `ottla apply` refuses files without any list. */}}
{{- $lists := empty $files | ternary (dict "topics" list) dict }}
{{- range $key, $list := pick $own "topics" "users" "acls" "quotas" "schemas" }}
{{- if $list }}{{ $_ := set $lists $key $list }}{{ end }}
{{- end }}
{{- if $lists }}{{ $_ := set $files "helm-values.yaml" (toYaml $lists) }}{{ end }}

{{- $options := list "--yes" "--timeout=1m" }}
{{- range $own.prune }}{{ $options = print "--prune=" . | append $options }}{{ end }}
{{- if $own.allowDataLoss }}{{ $options = append $options "--allow-data-loss" }}{{ end }}
# Not a hook itself: Argo CD ignores hooks when it looks for changes. The annotation lets it notice changed options too.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- nindent 4 $labels }}
  annotations:
    ottla/options: {{ concat $options ($own.extraArgs | default list) | join " " | quote }}
data: {{- toYaml $files | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- nindent 4 $labels }}
  annotations:
    # Not after a rollback, which may be automatic: older values could prune newer topics, and cannot remove partitions.
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # Kubernetes would delete the pod with its log at an activeDeadlineSeconds, or after failures with restartPolicy OnFailure.
  backoffLimit: 3
  podFailurePolicy:
    rules:
      # A retry does not correct a mistake in the files.
      - {action: FailJob, onExitCodes: {containerName: apply, operator: In, values: [2]}}
  # `helm uninstall` does not delete hooks.
  ttlSecondsAfterFinished: 604800
  {{- $volumes := list (dict "name" "apply" "configMap" (dict "name" $name)) }}
  {{- $pod := dict "command" (list "apply" "/etc/ottla/apply") "arguments" list "options" $options "volumes" $volumes }}
  {{- $pod = merge $pod (dict "envSecretName" $own.secretName "restartPolicy" "Never") $context }}
  {{- /* Without --wait, the first topics would be placed on the brokers that start first. Later, a broker that is down must not block changes. */}}
  {{- if .Release.IsInstall }}{{ $_ := set $pod "awaitedBrokers" .Values.brokers.replicas }}{{ end }}
  template: {{- include "ottla.clientPod" $pod | nindent 4 }}
{{- end }}
