{{/* The name of a StatefulSet has at most 52 characters, because its revision label appends a hash. */}}
{{- define "quorate.name" -}}
{{- $name := ternary .Release.Name (printf "%s-quorate" .Release.Name) (contains "quorate" .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) -}}
{{- fail (printf "invalid name %q: a Service needs a name that starts with a letter and has no dots; set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "quorate.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "quorate.releaseLabels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the nodes. Selectors and claim templates are immutable, so this has no version. */}}
{{- define "quorate.selector" -}}
{{ include "quorate.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.releaseLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "quorate.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end }}

{{- define "quorate.voters" -}}
{{ .Values.voters | default .Values.replicas | int }}
{{- end }}

{{- define "quorate.passwordSecret" -}}
{{ .Values.auth.existingSecret | default (include "quorate.name" .) }}
{{- end }}

{{- define "quorate.nodeSecret" -}}
{{ .Values.auth.existingNodeSecret | default (printf "%s-nodes" (include "quorate.name" .)) }}
{{- end }}

{{/* The ports of the client Service, as a map from name to number. */}}
{{- define "quorate.clientPorts" -}}
{{- if or (not .Values.tls.existingSecret) .Values.tls.plaintextPort }}
redis: 6379
{{- end }}
{{- if .Values.tls.existingSecret }}
redis-tls: 6380
{{- end }}
{{- if .Values.admin.expose }}
admin: 8379
{{- end }}
{{- end }}

{{/* A setting's value as text. YAML reads `yes` as a boolean, and Helm would print a large number as 1e+06. */}}
{{- define "quorate.text" -}}
{{- if kindIs "bool" . -}}
{{ ternary "yes" "no" . }}
{{- else if kindIs "float64" . -}}
{{ toJson . }}
{{- else -}}
{{ . }}
{{- end -}}
{{- end }}

{{/* The pod fields that the nodes and the test pod share. */}}
{{- define "quorate.podSpec" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ toYaml (dict $field $value) }}
{{- end }}
{{- end }}
{{- end }}
