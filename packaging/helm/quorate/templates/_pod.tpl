{{/* The pod template of the nodes. */}}
{{- define "quorate.pod" -}}
{{- $name := include "quorate.name" . -}}
{{- $nodes := dict "labelSelector" (dict "matchLabels" (include "quorate.selector" . | fromYaml)) -}}
metadata:
  labels: {{- merge (include "quorate.selector" . | fromYaml) (.Values.podLabels | default dict) (include "quorate.commonLabels" . | fromYaml) | toYaml | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "quorate.podSpec" . | nindent 2 }}
  {{- if (.Values.serviceAccount).create }}
  serviceAccountName: {{ include "quorate.serviceAccount" . | quote }}
  {{- end }}
  terminationGracePeriodSeconds: {{ add .Values.shutdownDelaySeconds 30 }}
  {{- $affinity := deepCopy (.Values.affinity | default dict) }}
  {{- if .Values.requireDistinctHosts }}
  {{- $field := "requiredDuringSchedulingIgnoredDuringExecution" }}
  {{- $terms := append (dig "podAntiAffinity" $field list $affinity) (merge (dict "topologyKey" "kubernetes.io/hostname") $nodes) }}
  {{- $affinity = mergeOverwrite $affinity (dict "podAntiAffinity" (dict $field $terms)) }}
  {{- end }}
  {{- with $affinity }}
  affinity: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints:
    {{- range . }}
    - {{ ternary . (merge (dict) . $nodes) (hasKey . "labelSelector") | toYaml | nindent 6 | trim }}
    {{- end }}
  {{- end }}
  {{- with .Values.initContainers }}
  initContainers: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: quorate
      image: {{ include "quorate.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [serve]
      securityContext: {{- toYaml .Values.securityContext | nindent 8 }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      # A node that cannot start shows the reason in `kubectl describe pod`.
      terminationMessagePolicy: FallbackToLogsOnError
      ports:
        {{- range $port, $number := include "quorate.clientPorts" . | fromYaml }}
        - {name: {{ $port }}, containerPort: {{ $number }}}
        {{- end }}
        - {name: peer, containerPort: 16379}
        - {name: metrics, containerPort: 9379}
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        {{- $config := include "quorate.config" . | fromYaml }}
        {{- range $setting, $value := .Values.config }}
        {{- if not (kindIs "invalid" $value) }}
        {{- $_ := set $config $setting $value }}
        {{- end }}
        {{- end }}
        {{- range $setting, $value := $config }}
        - {name: QUORATE_{{ $setting | upper | replace "-" "_" }}, value: {{ include "quorate.setting" $value | quote }}}
        {{- end }}
        # For `kubectl exec POD -- quorate cluster status`.
        - {name: QUORATE_TOKEN_FILE, value: /etc/quorate/secrets/admin-token}
        {{- if and .Values.tls.existingSecret .Values.admin.expose }}
        - {name: QUORATE_URL, value: "https://$(POD_NAME).{{ $name }}-peers.{{ include "quorate.domain" . }}:8379"}
        - {name: QUORATE_CACERT, value: /etc/quorate/secrets/ca.crt}
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      envFrom:
        {{- include "quorate.dataDirSources" . | nindent 8 }}
        {{- with .Values.backup.existingSecret }}
        - secretRef: {name: {{ quote . }}}
        {{- end }}
      readinessProbe:
        httpGet: {path: /readyz, port: metrics}
        {{- mergeOverwrite (dict "periodSeconds" 1 "timeoutSeconds" 3) (.Values.readinessProbe | default dict) | toYaml | nindent 8 }}
      # A node is alive while it loads or restores data, so no startup probe is needed.
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        {{- mergeOverwrite (dict "periodSeconds" 10 "timeoutSeconds" 5 "failureThreshold" 6) (.Values.livenessProbe | default dict) | toYaml | nindent 8 }}
      {{- with .Values.startupProbe }}
      startupProbe:
        httpGet: {path: /livez, port: metrics}
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/quorate}
        - {name: cluster, mountPath: /etc/quorate/cluster, readOnly: true}
        - {name: secrets, mountPath: /etc/quorate/secrets, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .Values.extraContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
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
          - secret:
              name: {{ include "quorate.passwordSecret" . | quote }}
              optional: true
              items: [{key: {{ printf "alternate-%s" .Values.auth.passwordKey | quote }}, path: alternate-password}]
          - secret:
              name: {{ include "quorate.nodeSecret" . | quote }}
              items: [{key: peer-secret, path: peer-secret}, {key: admin-token, path: admin-token}]
          {{- with .Values.auth.usersSecret }}
          - secret:
              name: {{ quote . }}
              items: [{key: {{ quote $.Values.auth.usersKey }}, path: users.acl}]
          {{- end }}
          {{- with .Values.tls.existingSecret }}
          - secret:
              name: {{ quote . }}
              items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}, {key: ca.crt, path: ca.crt}]
          {{- end }}
          {{- with .Values.backup.caSecret }}
          - secret:
              name: {{ quote . }}
              items: [{key: ca.crt, path: archive-ca.crt}]
          {{- end }}
    - name: tmp
      emptyDir: {}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
