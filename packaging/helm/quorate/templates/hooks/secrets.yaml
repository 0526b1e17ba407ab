{{- /*
The generated Secrets are hooks, so that they are in no revision's manifest: a rollback would write that revision's
values back. Helm replaces a hook's object, so a Secret is rendered only if it must change, and with all that it holds.
*/ -}}
{{- $name := include "quorate.name" . }}
{{- $wanted := dict $name dict (printf "%s-nodes" $name) dict }}
{{- if not .Values.auth.existingSecret }}
{{- $_ := set $wanted $name (dict .Values.auth.passwordKey (.Values.auth.password | default "")) }}
{{- end }}
{{- if not .Values.auth.existingNodeSecret }}
{{- $_ := set $wanted (printf "%s-nodes" $name) (dict "peer-secret" "" "admin-token" "") }}
{{- end }}
{{- range $secret, $keys := $wanted }}
{{- $running := lookup "v1" "Secret" $.Release.Namespace $secret | default dict }}
{{- $labels := dig "metadata" "labels" dict $running }}
{{- $annotations := dig "metadata" "annotations" dict $running }}
{{- $isOwn := eq (get $annotations "meta.helm.sh/release-name") $.Release.Name }}
{{- if and $keys $running (not $isOwn) }}
{{- fail (printf "the Secret %s exists and does not belong to this release: name it in auth.existingSecret or auth.existingNodeSecret, or set fullnameOverride" $secret) }}
{{- end }}

{{- $data := deepCopy ($running.data | default dict) }}
{{- range $key, $value := $keys }}
{{- $_ := set $data $key (b64enc $value | default (get $data $key) | default (randAlphaNum 32 | b64enc)) }}
{{- end }}
{{- /* Chart 0.3.0 has the Secrets in its manifest. Without the policy, Helm would now delete them. */}}
{{- $isGenerated := and $isOwn (or $keys (regexMatch (printf "^%s-[0-9]" $.Chart.Name) (get $labels "helm.sh/chart"))) }}
{{- $lacksPolicy := and $isGenerated (not (hasKey $annotations "helm.sh/resource-policy")) }}
{{- if or $lacksPolicy (not (deepEqual $data ($running.data | default dict))) }}
{{- $own := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/resource-policy" "keep" "meta.helm.sh/release-name" $.Release.Name "meta.helm.sh/release-namespace" $.Release.Namespace }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "quorate.labels" $ | fromYaml) $labels | toYaml | nindent 4 }}
  annotations: {{- merge $own $annotations | toYaml | nindent 4 }}
type: Opaque
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
