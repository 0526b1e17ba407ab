{{/*
The node settings, as a map. All pods have the same ones, and none depends on the number of replicas or voters, so
scaling restarts no pod.
*/}}
{{- define "quorate.config" -}}
{{- $name := include "quorate.name" . }}
{{- $domain := include "quorate.domain" . }}
{{- /* A socket on [::] accepts IPv4 too, except on the Redis ports. */}}
{{- $isIpv6 := has "IPv6" (.Values.ipFamilies | default list) }}
{{- $any := ternary "[::]" "0.0.0.0" $isIpv6 }}
{{- if $isIpv6 }}
peer-bind: "[::]:16379"
{{- if hasKey (include "quorate.clientPorts" . | fromYaml) "redis" }}
resp-bind: "0.0.0.0:6379 [::]:6379"
{{- end }}
{{- end }}
peer-pattern: "{{ $name }}-{0}.{{ $name }}-peers.{{ $domain }}:16379"
peer-seed: "{{ $name }}-seed.{{ $domain }}:16379"
announce-peer-ip: $(POD_IP)
voters-file: /etc/quorate/cluster/voters
cluster-settings-file: /etc/quorate/cluster/settings.conf
secret-file: /etc/quorate/secrets/peer-secret
admin-token-file: /etc/quorate/secrets/admin-token
default-password-file: /etc/quorate/secrets/password
alternate-password-file: /etc/quorate/secrets/alternate-password
{{- if .Values.auth.usersSecret }}
users-file: /etc/quorate/secrets/users.acl
{{- end }}
probe-bind: "{{ $any }}:9379"
shutdown-delay: {{ int .Values.shutdownDelaySeconds }}s
{{- if .Values.admin.expose }}
admin-bind: "{{ $any }}:8379"
{{- end }}

{{- if .Values.tls.existingSecret }}
tls-port: "0.0.0.0:6380{{ if $isIpv6 }} [::]:6380{{ end }}"
tls-cert-file: /etc/quorate/secrets/tls.crt
tls-key-file: /etc/quorate/secrets/tls.key
tls-ca-cert-file: /etc/quorate/secrets/ca.crt
tls-auth-clients: {{ toJson .Values.tls.authClients }}
peer-tls: {{ toJson .Values.tls.peers }}
admin-tls: {{ .Values.admin.expose }}
{{- if not .Values.tls.plaintextPort }}
resp-bind: ""
{{- end }}
{{- end }}

{{- if (.Values.sentinel).enabled }}
{{ ternary "sentinel-bind" "sentinel-tls-port" (empty .Values.tls.existingSecret) }}: "{{ $any }}:26379"
sentinel-names: {{ .Values.sentinel.masterName | default "mymaster" | quote }}
# Otherwise the followers would report role:slave to the clients of the Service.
roles: any
{{- end }}

{{- with .Values.backup }}
{{- if .url }}
archive: {{ quote .url }}
archive-retention: {{ quote .retention }}
{{- end }}
{{- if .endpoint }}
archive-endpoint: {{ quote .endpoint }}
{{- end }}
{{- if .region }}
archive-region: {{ quote .region }}
{{- end }}
{{- if .caSecret }}
archive-ca-cert-file: /etc/quorate/secrets/archive-ca.crt
{{- end }}
{{- end }}

{{- with .Values.restore }}
{{- if .enabled }}
restore-from: {{ .from | default $.Values.backup.url | quote }}
{{- if .to }}
restore-to: {{ quote .to }}
{{- end }}
{{- if .cluster }}
restore-cluster: {{ quote .cluster }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
