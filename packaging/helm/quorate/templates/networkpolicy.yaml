{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress{{ if (.Values.networkPolicy.egress).enabled }}, Egress{{ end }}]
  {{- if (.Values.networkPolicy.egress).enabled }}
  egress:
    - ports: [{port: 16379}]
      to:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    {{- with .Values.networkPolicy.egress.rules }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
  # An empty `from` would admit everyone. So the last two rules always list this release, which `helm test` needs too.
  ingress:
    - ports: [{port: 16379}]
      from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
    {{- $release := dict "podSelector" (dict "matchLabels" (include "quorate.releaseLabels" . | fromYaml)) }}
    - ports:
        {{- range include "quorate.clientPorts" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
      from: {{- append (.Values.networkPolicy.clients | default list) $release | toYaml | nindent 8 }}
    - ports: [{port: 9379}]
      from: {{- append (.Values.networkPolicy.monitoring | default list) $release | toYaml | nindent 8 }}
{{- end }}
