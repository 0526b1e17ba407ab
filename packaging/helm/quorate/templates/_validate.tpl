{{/* Rejects the values that the schema cannot: those that depend on each other or on the running release. */}}
{{- define "quorate.validate" -}}
{{- $replicas := int .Values.replicas }}
{{- $voters := include "quorate.voters" . | int }}
{{- if eq (mod $voters 2) 0 }}
{{- fail (printf "invalid replicas %d: expected an odd number, or an odd number in the value voters" $replicas) }}
{{- end }}
{{- if and (eq $replicas 0) (eq .Values.persistence.whenScaled "Delete") }}
{{- fail "invalid replicas 0: with persistence.whenScaled=Delete it would delete all data; set that to Retain" }}
{{- end }}
{{- if and $replicas (gt $voters $replicas) }}
{{- fail (printf "invalid voters %d: expected at most replicas, which is %d" $voters $replicas) }}
{{- end }}

{{- include "quorate.validateSelector" . }}
{{- include "quorate.validateQuorum" . }}

{{- if and .Values.auth.password .Values.auth.existingSecret }}
{{- fail "auth.password and auth.existingSecret exclude each other: unset one" }}
{{- end }}
{{- if and .Values.restore.enabled (not (or .Values.restore.from .Values.backup.url)) }}
{{- fail "restore.enabled needs an archive: set backup.url or restore.from" }}
{{- end }}
{{- if hasKey .Values.settings "requirepass" }}
{{- fail "invalid settings.requirepass: settings are stored in a ConfigMap; put the password into a Secret and set auth.existingSecret" }}
{{- end }}
{{- end }}
