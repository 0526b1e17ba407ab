{{- if .Values.metrics.prometheusRule.enabled -}}
{{- $rules := .Files.Get "files/quorate.rules.yml" }}
{{- with .Values.metrics.prometheusRule.manualUrl }}
{{- $rules = replace "file:///usr/share/doc/quorate" (trimSuffix "/" .) $rules }}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "quorate.labels" . | fromYaml) .Values.metrics.prometheusRule.labels | toYaml | nindent 4 }}
spec: {{- $rules | nindent 2 }}
{{- end }}
