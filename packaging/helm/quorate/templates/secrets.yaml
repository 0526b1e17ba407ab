{{- /* Each key keeps the value that the cluster has, so upgrades keep both generated and edited values. */ -}}
{{- $secrets := dict }}
{{- if not .Values.auth.existingSecret }}
{{- $_ := set $secrets (include "quorate.passwordSecret" .) (list .Values.auth.passwordKey) }}
{{- end }}
{{- if not .Values.auth.existingNodeSecret }}
{{- $_ := set $secrets (include "quorate.nodeSecret" .) (list "peer-secret" "admin-token") }}
{{- end }}
{{- range $name, $keys := $secrets }}
{{- $running := lookup "v1" "Secret" $.Release.Namespace $name | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
type: Opaque
data:
  {{- range $keys }}
  {{ quote . }}: {{ dig "data" . "" $running | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
