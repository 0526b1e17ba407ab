{{- /*
The cluster follows the ConfigMap with a delay, so it may still have more voters than are declared. If such a number
would make this upgrade unsafe, this pod queries the nodes first. A node that has ever voted has a claim, unless claims
are deleted with their pods.
*/ -}}
{{- $upgrade := include "quorate.upgrade" . | fromJson }}
{{- $name := include "quorate.name" . }}
{{- $isInDoubt := false }}
{{- if and $upgrade.disrupts $upgrade.ready }}
{{- $deletesClaims := eq (dig "spec" "persistentVolumeClaimRetentionPolicy" "whenScaled" "" .running.statefulSet) "Delete" }}
{{- range $voters := list 3 5 7 9 }}
{{- $last := sub $voters 1 | toString }}
{{- if not (has (toString $voters) $upgrade.safeVoters) }}
{{- if or $deletesClaims (hasKey $.running.pods $last) (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%s" $name $last)) }}
{{- $isInDoubt = true }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if $isInDoubt }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-voters
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: hook
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "quorate.podSpec" . | nindent 2 }}
  restartPolicy: Never
  activeDeadlineSeconds: 240
  containers:
    - name: voters
      {{- include "quorate.toolContainer" . | nindent 6 }}
      command:
        - /bin/sh
        - -c
        - {{ .Files.Get "files/check-voters.sh" | quote }}
        - check-voters
        - {{ join " " $upgrade.safeVoters | quote }}
        {{- range $upgrade.ready }}
        {{- $ip := dig . "status" "podIP" "" $.running.pods }}
        - {{ printf (ternary "[%s]:9379" "%s:9379" (contains ":" $ip)) $ip | quote }}
        {{- end }}
{{- end }}
