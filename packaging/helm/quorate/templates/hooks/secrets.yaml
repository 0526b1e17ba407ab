{{- /*
The generated Secrets. A rollback writes the values in a revision's manifest back, so auth.secretsAsHooks installs them
as hooks instead. Helm replaces a hook's object, so a hook is rendered only if it must change, and with all that it holds.

A running Secret stays what it is: Helm 3 cannot roll back across such a change.
*/ -}}
{{- $name := include "quorate.name" . }}
{{- $wanted := dict $name dict (printf "%s-nodes" $name) dict }}
{{- if not .Values.auth.existingSecret }}
{{- $_ := set $wanted $name (dict .Values.auth.passwordKey (.Values.auth.password | default "")) }}
{{- end }}
{{- if not .Values.auth.existingNodeSecret }}
{{- $_ := set $wanted (printf "%s-nodes" $name) (dict "peer-secret" "" "admin-token" "") }}
{{- end }}
{{- /* A release with its own Secrets needs no right to read them, unless chart 0.3.0 may have generated them. */}}
{{- include "quorate.lookup" . }}
{{- $set := .running.statefulSet }}
{{- $mayBeOld := and .Release.IsUpgrade (not (dig "metadata" "annotations" "checksum/pod-template" "" $set)) }}
{{- $mounted := list }}
{{- range dig "spec" "template" "spec" "volumes" list $set }}
{{- range dig "projected" "sources" list . }}
{{- $mounted = append $mounted (dig "secret" "name" "" .) }}
{{- end }}
{{- end }}
{{- range $secret, $keys := $wanted }}
{{- $running := dict }}
{{- if or $keys (and $mayBeOld (or (not $set) (has $secret $mounted))) }}
{{- $running = lookup "v1" "Secret" $.Release.Namespace $secret | default dict }}
{{- end }}
{{- $labels := dig "metadata" "labels" dict $running }}
{{- $annotations := dig "metadata" "annotations" dict $running }}
{{- $isOwn := eq (get $annotations "meta.helm.sh/release-name") $.Release.Name }}
{{- if and $keys $running (not $isOwn) }}
{{- fail (printf "the Secret %s exists and does not belong to this release: name it in auth.existingSecret or auth.existingNodeSecret, or set fullnameOverride" $secret) }}
{{- end }}
{{- /* Chart 0.3.0 has the Secrets in its manifest, without the policy. Helm deletes one that leaves the manifest. */}}
{{- $isGenerated := and $isOwn (regexMatch (printf "^%s-[0-9]" $.Chart.Name) (get $labels "helm.sh/chart")) }}
{{- if and (not $keys) $isGenerated (not (hasKey $annotations "helm.sh/resource-policy")) }}
{{- fail (printf "this upgrade would delete the Secret %s, which an earlier chart has generated. Run this command, and repeat the upgrade:\n  kubectl -n %s annotate secret %s helm.sh/resource-policy=keep" $secret $.Release.Namespace $secret) }}
{{- end }}

{{- $data := deepCopy ($running.data | default dict) }}
{{- range $key, $value := $keys }}
{{- $_ := set $data $key (b64enc $value | default (get $data $key) | default (randAlphaNum 32 | b64enc)) }}
{{- end }}
{{- $isInManifest := and $keys (not (ternary $.Values.auth.secretsAsHooks (hasKey $annotations "helm.sh/hook") (empty $running))) }}
{{- if or $isInManifest (not (deepEqual $data ($running.data | default dict))) }}
{{- $own := dict "helm.sh/resource-policy" "keep" }}
{{- if $isInManifest }}
{{- $labels = dict }}
{{- else }}
{{- $own = merge $own (dict "helm.sh/hook" "pre-install,pre-upgrade" "meta.helm.sh/release-name" $.Release.Name "meta.helm.sh/release-namespace" $.Release.Namespace) $annotations }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "quorate.labels" $ | fromYaml) $labels | toYaml | nindent 4 }}
  annotations: {{- $own | toYaml | nindent 4 }}
type: Opaque
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
