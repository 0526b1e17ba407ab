{{- $name := include "quorate.name" . -}}
{{- $domain := include "quorate.domain" . -}}
# Checks the declared files. Then logs in and writes through the Service, which needs a quorum.
# The key expires after one second.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "quorate.podSpec" . | nindent 2 }}
  restartPolicy: Never
  activeDeadlineSeconds: 240
  containers:
    - name: test
      image: {{ include "quorate.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      securityContext: {{- toYaml .Values.securityContext | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {cpu: 10m, memory: 64Mi}
        limits: {memory: 64Mi}
      command:
        - /bin/sh
        - -ec
        - |
          /bin/sh -c "$0"
          quorate bench --requests 1 --connections 1 --command 'SET quorate:helm-test ok PX 1000' \
          {{- if .Values.tls.existingSecret }}
            --tls --cacert /secrets/ca.crt --cert /secrets/tls.crt --key /secrets/tls.key \
          {{- end }}
            --password-file /secrets/password {{ $name }}.{{ $domain }}:{{ include "quorate.redisPort" . }}
        - {{ .Files.Get "files/check-files.sh" | quote }}
      env:
        - {name: QUORATE_DATA_DIR, value: /tmp/data}
        - {name: QUORATE_CLUSTER_SETTINGS_FILE, value: /cluster/settings.conf}
        {{- if .Values.auth.usersSecret }}
        - {name: QUORATE_USERS_FILE, value: /secrets/users.acl}
        {{- end }}
      volumeMounts:
        - {name: cluster, mountPath: /cluster, readOnly: true}
        - {name: secrets, mountPath: /secrets, readOnly: true}
  volumes:
    - name: cluster
      configMap: {name: {{ $name }}}
    - name: secrets
      projected:
        defaultMode: 288 # 0440
        sources:
          - secret:
              name: {{ include "quorate.passwordSecret" . | quote }}
              items: [{key: {{ quote .Values.auth.passwordKey }}, path: password}]
          {{- with .Values.auth.usersSecret }}
          - secret:
              name: {{ quote . }}
              items: [{key: {{ quote $.Values.auth.usersKey }}, path: users.acl}]
          {{- end }}
          {{- with .Values.tls.existingSecret }}
          - secret:
              name: {{ quote . }}
          {{- end }}
