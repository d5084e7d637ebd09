{{/* A quantity of Kubernetes, such as 250m or 4Gi, as a number. Empty if it is none. */}}
{{- define "ottla.quantity" -}}
{{- $text := toString . | trim }}
{{- $number := regexFind `^\+?[0-9.]+([eE][-+]?[0-9]+)?` $text }}
{{- $decimal := dict "n" 1e-9 "u" 1e-6 "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 }}
{{- $binary := dict "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- with and $number (trimPrefix $number $text | get (merge $decimal $binary)) }}{{ mulf $number . }}{{ end }}
{{- end }}
