{{/* Rejects the values that the schema cannot: those that depend on each other or on the running release. */}}
{{- define "quorate.validate" -}}
{{- $replicas := int .Values.replicas }}
{{- $voters := include "quorate.voters" . | int }}
{{- if eq (mod $voters 2) 0 }}
{{- fail (printf "invalid replicas %d: expected an odd number, or an odd number in the value voters" $replicas) }}
{{- end }}
{{- if gt $voters $replicas }}
{{- fail (printf "invalid voters %d: expected at most replicas, which is %d" $voters $replicas) }}
{{- end }}

{{- /* Kubernetes deletes the pods before the others read the new number of voters. */}}
{{- $running := lookup "v1" "ConfigMap" .Release.Namespace (include "quorate.name" .) | default dict }}
{{- $current := dig "data" "voters" "0" $running | trim | int }}
{{- if le (mul 2 $replicas) $current }}
{{- fail (printf "invalid replicas %d: the cluster has %d voters and would lose its quorum. First upgrade with voters=%d and replicas unchanged. Lower replicas when `quorate cluster status` shows the other nodes as learners" $replicas $current $voters) }}
{{- end }}

{{- if and .Values.restore.enabled (not (or .Values.restore.from .Values.backup.url)) }}
{{- fail "restore.enabled needs an archive: set backup.url or restore.from" }}
{{- end }}
{{- if hasKey .Values.settings "requirepass" }}
{{- fail "invalid settings.requirepass: settings are stored in a ConfigMap; put the password into a Secret and set auth.existingSecret" }}
{{- end }}
{{- end }}
