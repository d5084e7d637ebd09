{{/* A quantity of Kubernetes, such as 250m or 4Gi, as a number. Empty if it is none. */}}
{{- define "ottla.quantity" -}}
{{- $text := toString . | trim }}
{{- $number := regexFind `^\+?[0-9.]+([eE][-+]?[0-9]+)?` $text }}
{{- $decimal := dict "n" 1e-9 "u" 1e-6 "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 }}
{{- $binary := dict "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- with and $number (trimPrefix $number $text | get (merge $decimal $binary)) }}{{ mulf $number . }}{{ end }}
{{- end }}

{{/* Takes a list: a path, and the resources there. */}}
{{- define "ottla.checkResources" -}}
{{- $path := first . }}
{{- $resources := last . }}
{{- range $kind, $amounts := $resources }}
{{- range $name, $amount := $amounts }}
{{- $number := include "ottla.quantity" ($amount | default 0) }}
{{- $limit := get ($resources.limits | default dict) $name }}
{{- if not $number }}
{{- fail (printf "%s.resources.%s.%s: %v is not a quantity such as 500m or 4Gi" $path $kind $name $amount) }}
{{- else if and $limit (gt (float64 $number) (include "ottla.quantity" $limit | float64)) }}
{{- fail (printf "%s.resources.requests.%s is above limits.%s, which is %v" $path $name $name $limit) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
