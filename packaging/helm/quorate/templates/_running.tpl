{{/*
Reads the running release once, into `.running`. Without a cluster, as in `helm template`, its members are empty.

  statefulSet  the object
  pods         the pods, by ordinal as text
  voters       the number in the ConfigMap, or 0
*/}}
{{- define "quorate.lookup" -}}
{{- if not (hasKey . "running") }}
{{- $name := include "quorate.name" . }}
{{- $pods := dict }}
{{- range until 9 }}
{{- $ordinal := toString . }}
{{- with lookup "v1" "Pod" $.Release.Namespace (printf "%s-%s" $name $ordinal) }}
{{- $_ := set $pods $ordinal . }}
{{- end }}
{{- end }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict }}
{{- $voters := lookup "v1" "ConfigMap" .Release.Namespace $name | default dict | dig "data" "voters" "0" | trim | int }}
{{- $_ := set . "running" (dict "statefulSet" $statefulSet "pods" $pods "voters" $voters) }}
{{- end }}
{{- end }}
