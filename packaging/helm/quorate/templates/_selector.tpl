{{/* The label app.kubernetes.io/name of a new store. It tells the stores of one release apart. */}}
{{- define "quorate.newAppName" -}}
{{- /* .Chart.Name is the alias of a subchart. Only one store of a release can do without fullnameOverride. */ -}}
{{ .Values.nameOverride | default (ternary "quorate" .Chart.Name (empty .Values.fullnameOverride)) }}
{{- end }}

{{/* A running store keeps its label, because the selector of a StatefulSet is immutable. Its pods may outlive it. */}}
{{- define "quorate.appName" -}}
{{- include "quorate.lookup" . -}}
{{- $labels := dig "spec" "selector" "matchLabels" (dig "metadata" "labels" dict .running.configMap) .running.statefulSet -}}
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
{{- $store := dict "name" $name "path" (dir .Template.BasePath) "new" $new "running" .running }}

{{- /* All charts of a release share .Release. */}}
{{- range $claim := list (printf "the name %s" $name) (printf "the label app.kubernetes.io/name=%s" $label) }}
{{- $other := get $.Release (printf "quorate: %s" $claim) | default $store }}
{{- if ne $other.path $store.path }}
{{- $renamed := ternary $store $other (ne $label $new) }}
{{- if and (ne $other.name $name) (ne $renamed.new $label) $store.running.configMap $other.running.configMap }}
{{- $kubectl := printf "kubectl --namespace %s" $.Release.Namespace }}
{{- $objects := list (printf "configmap/%s" $renamed.name) }}
{{- range until ($renamed.running.replicas | default $renamed.running.voters) }}
{{- $objects = append $objects (printf "pod/%s-%d" $renamed.name .) }}
{{- end }}
{{- fail (printf "the stores %s and %s share a selector, so their Services mix clients. A selector is immutable. Run these commands, which restart no pod, and repeat the upgrade at once:\n  %s delete statefulset %s --cascade=orphan\n  %s label %s --overwrite app.kubernetes.io/name=%s" $other.name $name $kubectl $renamed.name $kubectl (join " " $objects) $renamed.new) }}
{{- end }}
{{- fail (printf "%s and %s both use %s: give each store its own nameOverride" $other.path $store.path $claim) }}
{{- end }}
{{- $_ := set $.Release (printf "quorate: %s" $claim) $store }}
{{- end }}
{{- end }}
