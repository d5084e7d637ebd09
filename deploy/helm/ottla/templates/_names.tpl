{{/* Templates that differ by component take the root context with `component`: broker, coordinator, apply, mirror, tables or console. */}}

{{/* Those that are nodes. */}}
{{- define "ottla.components" -}}
broker{{ if .Values.coordinators.dedicated }} coordinator{{ end }}
{{- end }}

{{/* Reused values of an earlier release lack the key. */}}
{{- define "ottla.hasMirror" -}}
{{ if (.Values.mirror | default dict).enabled }}true{{ end }}
{{- end }}

{{- define "ottla.hasTables" -}}
{{ if (.Values.tables | default dict).enabled }}true{{ end }}
{{- end }}

{{- define "ottla.hasApply" -}}
{{ if (.Values.apply | default dict).enabled }}true{{ end }}
{{- end }}

{{- define "ottla.prefix" -}}
{{ if not .Values.plainNames }}{{ .Values.fullnameOverride | default .Release.Name }}-{{ end }}
{{- end }}

{{- define "ottla.name" -}}
{{ include "ottla.prefix" . }}{{ .component }}
{{- end }}

{{/* Also the selectors, which Kubernetes refuses to change. */}}
{{- define "ottla.labels" -}}
app.kubernetes.io/name: ottla
{{- if not .Values.plainNames }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}
{{- with .component }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{- define "ottla.image" -}}
{{- $image := .Values.image }}
{{- $own := eq .component "broker" | ternary $image (get $image .component | default dict) }}
{{- $tag := or (kindIs "string" $image.tag) (kindIs "invalid" $image.tag) | ternary $image.tag (toJson $image.tag) }}
{{- with $image.registry }}{{ trimSuffix "/" . }}/{{ end }}
{{- $own.repository | default (eq .component "apply" "mirror" "tables" | ternary "ottla" (print "ottla-" .component)) }}
{{- with $own.digest }}{{ with $tag }}:{{ . }}{{ end }}@{{ . }}{{ else }}:{{ $tag | default .Chart.AppVersion }}{{ end }}
{{- end }}
