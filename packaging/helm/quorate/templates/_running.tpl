{{/*
Reads the running release once, into `.running`. Without a cluster, as in `helm template`, its members are empty.

  statefulSet  the object
  configMap    the object
  replicas     the number in the StatefulSet, or 0
  voters       the number in the ConfigMap, or 0

A forbidden lookup fails the whole command, and a template cannot test its rights. So the chart only gets, by name,
objects that it creates. It lists nothing, and reads or creates no pod, except in a recovery and in `helm test`.
*/}}
{{- define "quorate.lookup" -}}
{{- if not (hasKey . "running") }}
{{- $name := include "quorate.name" . }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict }}
{{- $configMap := lookup "v1" "ConfigMap" .Release.Namespace $name | default dict }}
{{- $replicas := dig "spec" "replicas" 0 $statefulSet | int }}
{{- $voters := dig "data" "voters" "0" $configMap | trim | int }}
{{- $_ := set . "running" (dict "statefulSet" $statefulSet "configMap" $configMap "replicas" $replicas "voters" $voters) }}
{{- end }}
{{- end }}

{{/* The number of pods before the last increase, as long as some pod is not ready. Otherwise the running number. */}}
{{- define "quorate.scaledFrom" -}}
{{- include "quorate.lookup" . }}
{{- $set := .running.statefulSet }}
{{- if lt (dig "status" "readyReplicas" 0 $set | int) .running.replicas }}
{{- dig "metadata" "annotations" "quorate/scaled-from" .running.replicas $set | int | min .running.replicas }}
{{- else }}
{{- .running.replicas }}
{{- end }}
{{- end }}

{{/*
The ordinals that count as ready, as a JSON list of strings. The status has only their number, so the unready pods are
taken to be, in this order:

  1. the pod at which a rolling update waits
  2. the pods that the last increase added
  3. the lowest voters, which is the worst case; but only a minority, because a ready pod has a quorum
  4. the remaining pods, from the highest down
*/}}
{{- define "quorate.readyOrdinals" -}}
{{- include "quorate.lookup" . }}
{{- $set := .running.statefulSet }}
{{- $all := until .running.replicas }}
{{- $suspects := list }}
{{- $isUpdating := ne (dig "status" "currentRevision" "" $set) (dig "status" "updateRevision" "" $set) }}
{{- if and $isUpdating (ne (dig "spec" "updateStrategy" "type" "" $set) "OnDelete") }}
{{- $suspects = list (dig "status" "currentReplicas" 0 $set | min (sub (len $all) 1) | int) }}
{{- end }}
{{- $added := slice $all (include "quorate.scaledFrom" . | int) | default list }}
{{- $minority := until (div (min .running.voters (len $all)) 2 | int) }}
{{- $suspects = concat $suspects (reverse $added) $minority (reverse $all) | uniq }}
{{- $ready := dig "status" "readyReplicas" 0 $set | min (len $all) | int }}
{{- slice (reverse $suspects) 0 $ready | default list | toStrings | toJson }}
{{- end }}
