{{- /*
The generated Secrets. A rollback applies a revision's manifest again, so they are hooks, and never in the manifest.
Helm replaces a hook's object, so a hook is rendered only if it must change, and with all that it holds.

The revisions of chart 0.7.0 and earlier do have them in the manifest, with the type Opaque. A Secret's type is
immutable, so an upgrade replaces such a Secret with one of another type. Kubernetes then rejects what a rollback to
those revisions writes, and still accepts `kubectl patch`.
*/ -}}
{{- $name := include "quorate.name" . }}
{{- $wanted := dict $name dict (printf "%s-nodes" $name) dict }}
{{- if not .Values.auth.existingSecret }}
{{- $_ := set $wanted $name (dict .Values.auth.passwordKey (.Values.auth.password | default "")) }}
{{- end }}
{{- if not .Values.auth.existingNodeSecret }}
{{- $_ := set $wanted (printf "%s-nodes" $name) (dict "peer-secret" "" "admin-token" "") }}
{{- end }}
{{- $hasHistory := gt .Release.Revision 1 }}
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
{{- $unprotected := list }}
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
{{- /* Helm deletes a Secret that leaves the manifest without the policy. A hook that added it could be skipped. */}}
{{- $isGenerated := and $isOwn (regexMatch (printf "^%s-[0-9]" $.Chart.Name) (get $labels "helm.sh/chart")) }}
{{- if and $isGenerated (not (hasKey $annotations "helm.sh/resource-policy")) }}
{{- $unprotected = append $unprotected $secret }}
{{- end }}

{{- $data := deepCopy ($running.data | default dict) }}
{{- range $key, $value := $keys }}
{{- $_ := set $data $key (b64enc $value | default (get $data $key) | default (randAlphaNum 32 | b64enc)) }}
{{- end }}
{{- $isInOldManifest := and $hasHistory (not (hasKey $annotations "helm.sh/hook")) }}
{{- if and $keys (or $isInOldManifest (not (deepEqual $data $running.data))) }}
{{- $own := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/resource-policy" "keep" "meta.helm.sh/release-name" $.Release.Name "meta.helm.sh/release-namespace" $.Release.Namespace }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "quorate.labels" $ | fromYaml) $labels | toYaml | nindent 4 }}
  annotations: {{- merge $own $annotations | toYaml | nindent 4 }}
type: {{ ternary "quorate/credentials" "Opaque" $hasHistory }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
{{- with $unprotected }}
{{- fail (printf "this upgrade could delete a Secret that an earlier chart has generated. Run this command, and repeat the upgrade:\n  kubectl -n %s annotate secret %s helm.sh/resource-policy=keep" $.Release.Namespace (join " " .)) }}
{{- end }}
