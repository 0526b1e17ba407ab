{{/*
Reads the running release once, into `.running`. Without a cluster, as in `helm template`, its members are empty.

  statefulSet  the object
  configMap    the object
  replicas     the number in the StatefulSet, or 0
  voters       the number in the ConfigMap, or 0

A forbidden lookup fails the whole command, and a template cannot test its rights. So the chart only gets, by name,
objects that it creates. It lists nothing, and reads or creates no pod, except in a recovery, in `helm test`, and in an
upgrade that may lose the quorum.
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

{{/*
The pod .name of the release .root, as JSON. If Helm cannot read it, the command fails with the one-line message .error.

A template cannot catch the error of a lookup. But the error of `tpl` quotes its text, and Helm prints only the part
between the two markers, which `fail` uses too. A Helm without them would print the message within the whole error.
*/}}
{{- define "quorate.lookupPod" -}}
{{- $text := printf `{{/* HELM_ERR_START%sHELM_ERR_END */}}{{ lookup "v1" "Pod" .Release.Namespace %q | toJson }}` .error .name }}
{{- tpl $text .root }}
{{- end }}
