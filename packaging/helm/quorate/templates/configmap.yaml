{{- /* The pods follow these files, so the StatefulSet has no checksum of them. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  voters: {{ include "quorate.voters" . | quote }}
  settings.conf: |
    # Cluster settings, from the chart's value `settings`.
    {{- range $setting, $value := .Values.settings }}
    {{- if not (kindIs "invalid" $value) }}
    {{ $setting }} {{ if eq $setting "maxmemory" }}{{ include "quorate.maxmemory" $ | quote }}{{ else }}{{ include "quorate.setting" $value | quote }}{{ end }}
    {{- end }}
    {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.name" . }}-env
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  # The node creates this subdirectory with a private mode. The volume's root has the mode that fsGroup gives it.
  QUORATE_DATA_DIR: /var/lib/quorate/data
