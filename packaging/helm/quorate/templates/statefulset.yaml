{{- include "quorate.validate" . -}}
{{- $name := include "quorate.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    # Tells the next upgrade whether it replaces the pods.
    checksum/pod-template: {{ include "quorate.pod" . | sha256sum | quote }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No pod is ready before a quorum runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- $strategy := include "quorate.updateStrategy" . }}
    type: {{ $strategy }}
    # Without an explicit partition, a deleted pod would return with the previous template.
    rollingUpdate: {{ ternary "null" "{partition: 0}" (eq $strategy "OnDelete") }}
  persistentVolumeClaimRetentionPolicy:
    whenScaled: {{ .Values.persistence.whenScaled }}
    whenDeleted: {{ .Values.persistence.whenDeleted }}
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template: {{- include "quorate.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels: {{- include "quorate.selector" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.persistence.size }}
