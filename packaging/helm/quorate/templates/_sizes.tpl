{{/* A Kubernetes quantity, such as 1.5Gi, in bytes. */}}
{{- define "quorate.bytes" -}}
{{- $text := include "quorate.text" . }}
{{- $number := regexFind "^[0-9.]+(e[0-9]+)?" $text }}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := get $units (trimPrefix $number $text) }}
{{- if not (and $number $unit) }}
{{- fail (printf "invalid size %q: expected a value such as 512Mi" $text) }}
{{- end }}
{{- mulf $number $unit | int64 }}
{{- end }}

{{/* A setting's value as text, with Kubernetes' units converted. Redis reads whole numbers of k, M and G alike. */}}
{{- define "quorate.setting" -}}
{{- $text := include "quorate.text" . }}
{{- if regexMatch "^[0-9]+((\\.[0-9]+)?([KMGT]i|T)|\\.[0-9]+[kMG])$" $text }}
{{- include "quorate.bytes" $text }}
{{- else }}
{{- $text }}
{{- end }}
{{- end }}

{{/* The value of maxmemory, which may be a share of the memory limit. */}}
{{- define "quorate.maxmemory" -}}
{{- $text := include "quorate.setting" .Values.settings.maxmemory }}
{{- if hasSuffix "%" $text }}
{{- $limit := ((.Values.resources).limits).memory }}
{{- if not (and $limit (regexMatch "^([1-9][0-9]?|100)%$" $text)) }}
{{- fail (printf "invalid settings.maxmemory %q: expected 1%% to 100%%, and a value in resources.limits.memory" $text) }}
{{- end }}
{{- div (mul (include "quorate.bytes" $limit) (trimSuffix "%" $text)) 100 }}
{{- else }}
{{- $text }}
{{- end }}
{{- end }}
