{{/* `helm upgrade --reuse-values` omits values that the previous chart lacked, so templates supply their defaults. */}}

{{/* The name of a StatefulSet has at most 52 characters, because its revision label appends a hash. */}}
{{- define "quorate.name" -}}
{{- $app := .Values.nameOverride | default "quorate" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $app) (contains $app .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) -}}
{{- fail (printf "invalid name %q: a Service needs a name that starts with a letter and has no dots; set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "quorate.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* They never replace a label that the chart sets. */}}
{{- define "quorate.commonLabels" -}}
{{- with omit (.Values.commonLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" "app.kubernetes.io/version" "app.kubernetes.io/managed-by" "helm.sh/chart" }}
{{- toYaml . }}
{{- end }}
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.releaseLabels" . }}
{{- with include "quorate.commonLabels" . }}
{{ . }}
{{- end }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "quorate.image" -}}
{{- $repository := .Values.image.repository -}}
{{- $registry := (.Values.global).imageRegistry -}}
{{- with and (kindIs "string" $registry) $registry -}}
{{- /* The first part of a name is a registry if it has a dot or a port, or is localhost. */ -}}
{{- $repository = printf "%s/%s" (trimSuffix "/" .) (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" (trimPrefix (printf "%s/" (trimSuffix "/" .)) $repository) "") -}}
{{- end -}}
{{- with .Values.image -}}
{{ $repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end }}

{{/* A paused cluster keeps its voters. */}}
{{- define "quorate.voters" -}}
{{- if .Values.replicas -}}
{{ .Values.voters | default .Values.replicas | int }}
{{- else -}}
{{- include "quorate.lookup" . -}}
{{ .running.voters | default .Values.voters | default 3 | int }}
{{- end -}}
{{- end }}

{{- define "quorate.serviceAccount" -}}
{{ .Values.serviceAccountName | default (ternary (include "quorate.name" .) "" (not (empty (.Values.serviceAccount).create))) }}
{{- end }}

{{/* The fields of a Service that select IPv4 and IPv6. */}}
{{- define "quorate.ipFamilies" -}}
{{- with .Values.ipFamilies }}
ipFamilies: {{ toJson . }}
ipFamilyPolicy: {{ ternary "SingleStack" "RequireDualStack" (eq (len .) 1) }}
{{- end }}
{{- end }}

{{/* The port at which the Service offers the client port .port of the release .root. */}}
{{- define "quorate.servicePort" -}}
{{ dig "ports" .port "port" (include "quorate.clientPorts" .root | fromYaml | dig .port 0) .root.Values.service | int }}
{{- end }}

{{/* The Service's port for Redis clients: the one with TLS, if there is one. */}}
{{- define "quorate.redisPort" -}}
{{ include "quorate.servicePort" (dict "root" . "port" (ternary "redis" "redis-tls" (empty .Values.tls.existingSecret))) }}
{{- end }}

{{- define "quorate.updateStrategy" -}}
{{ .Values.updateStrategy | default "RollingUpdate" }}
{{- end }}

{{- define "quorate.passwordSecret" -}}
{{ .Values.auth.existingSecret | default (include "quorate.name" .) }}
{{- end }}

{{- define "quorate.nodeSecret" -}}
{{ .Values.auth.existingNodeSecret | default (printf "%s-nodes" (include "quorate.name" .)) }}
{{- end }}

{{/* The ports of a pod that the client Service offers, as a map from name to number. */}}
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
{{- if (.Values.sentinel).enabled }}
sentinel: 26379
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

{{/*
The names of the pull secrets, as a JSON list. Other charts share `global`, so its value may have any form. A name, a map
with `name` and a list of those count, and the rest is ignored.
*/}}
{{- define "quorate.pullSecrets" -}}
{{- $global := (.Values.global).imagePullSecrets }}
{{- $names := list }}
{{- range concat (.Values.image.pullSecrets | default list) (ternary $global (list $global) (kindIs "slice" $global)) }}
{{- $name := . }}
{{- if kindIs "map" . }}
{{- $name = .name }}
{{- end }}
{{- if and $name (has (kindOf $name) (list "string" "int64" "float64")) }}
{{- $names = append $names (include "quorate.text" $name) }}
{{- end }}
{{- end }}
{{- uniq $names | toJson }}
{{- end }}

{{/* The pod fields that the nodes, the hooks and the test pod share. */}}
{{- define "quorate.podSpec" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with include "quorate.pullSecrets" . | fromJsonArray }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- /* A hook can run before the chart has created the account. */}}
{{- if and .Values.serviceAccountName (not (.Values.serviceAccount).create) }}
serviceAccountName: {{ quote .Values.serviceAccountName }}
{{- end }}
{{- range $field, $value := pick .Values "priorityClassName" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ toYaml (dict $field $value) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The sources of QUORATE_DATA_DIR. The second exists after a recovery, and overrides the first. */}}
{{- define "quorate.dataDirSources" -}}
- configMapRef: {name: {{ include "quorate.name" . }}-env}
- configMapRef: {name: {{ include "quorate.name" . }}-recovery, optional: true}
{{- end }}
