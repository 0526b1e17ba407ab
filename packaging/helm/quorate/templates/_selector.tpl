{{/* The label app.kubernetes.io/name of a new store. It tells the stores of one release apart. */}}
{{- define "quorate.newAppName" -}}
{{- /* .Chart.Name is the alias of a subchart. Only one store of a release can do without fullnameOverride. */ -}}
{{ .Values.nameOverride | default (ternary "quorate" .Chart.Name (empty .Values.fullnameOverride)) }}
{{- end }}

{{/* A running store keeps its label, because the selector of a StatefulSet is immutable. */}}
{{- define "quorate.appName" -}}
{{- include "quorate.lookup" . -}}
{{- $labels := dig "spec" "selector" "matchLabels" (dig "0" "metadata" "labels" dict .running.pods) .running.statefulSet -}}
{{ get $labels "app.kubernetes.io/name" | default (include "quorate.newAppName" .) }}
{{- end }}

{{- define "quorate.releaseLabels" -}}
app.kubernetes.io/name: {{ include "quorate.appName" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the nodes. Selectors and claim templates are immutable, so this has no version. */}}
{{- define "quorate.selector" -}}
{{ include "quorate.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Fails if another store has this one's name or selector. */}}
{{- define "quorate.validateSelector" -}}
{{- $name := include "quorate.name" . }}
{{- $label := include "quorate.appName" . }}
{{- $new := include "quorate.newAppName" . }}
{{- $selector := include "quorate.selector" . | fromYaml }}
{{- $kubectl := printf "kubectl --namespace %s" .Release.Namespace }}
{{- if ne $label $new }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "" | default dict).items }}
{{- if and (ne .metadata.name $name) (deepEqual .spec.selector.matchLabels $selector) }}
{{- $pods := list }}
{{- range $.running.pods }}
{{- $pods = append $pods .metadata.name }}
{{- end }}
{{- fail (printf "the stores %s and %s share a selector, so their Services mix clients. A selector is immutable. Run these commands, which restart no pod, and repeat the upgrade at once:\n  %s delete statefulset %s --cascade=orphan\n  %s label pods %s --overwrite app.kubernetes.io/name=%s" $name .metadata.name $kubectl $name $kubectl (join " " $pods) $new) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* All charts of a release share .Release. */}}
{{- range $claim := list (printf "the name %s" $name) (printf "the label app.kubernetes.io/name=%s" $label) }}
{{- $owner := get $.Release (printf "quorate: %s" $claim) }}
{{- if and $owner (ne $owner $.Template.BasePath) }}
{{- fail (printf "%s and %s both use %s: give each store its own nameOverride" (dir $owner) (dir $.Template.BasePath) $claim) }}
{{- end }}
{{- $_ := set $.Release (printf "quorate: %s" $claim) $.Template.BasePath }}
{{- end }}
{{- end }}
