{{- /*
Recovery from one volume, while the cluster is paused. The pod only reads the node's data directory, and writes a new
cluster of that single node into another directory beside it. The ConfigMap, which Helm creates only if the pod has
succeeded, then switches all pods to that directory name. The other nodes find it empty, and join.

As a hook, the ConfigMap outlives the value and any rollback.
*/ -}}
{{- $recovery := .Values.recovery | default dict }}
{{- $name := include "quorate.name" . }}
{{- $directory := printf "/var/lib/quorate/data-%s" ($recovery.id | default "") }}
{{- $current := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-recovery" $name) | default dict | dig "data" "QUORATE_DATA_DIR" "" }}
{{- if and $recovery.id (ne $current $directory) }}
{{- include "quorate.lookup" . }}
{{- $hasPods := false }}
{{- range until 9 }}
{{- $hasPods = or $hasPods (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .)) }}
{{- end }}
{{- if or $hasPods (and .running.statefulSet .Values.replicas) }}
{{- fail (printf "recovery %q needs a paused cluster. First upgrade with replicas=0 and without recovery.id. Set recovery.id when the pods are gone, and raise replicas in a third upgrade" $recovery.id) }}
{{- end }}
{{- if not .Values.replicas }}
{{- $voters := include "quorate.voters" . | int }}
{{- /* Empty voters would form a cluster without waiting for a learner. */}}
{{- if or (kindIs "invalid" $recovery.ordinal) (ge (int $recovery.ordinal) $voters) }}
{{- fail (printf "invalid recovery.ordinal: expected the ordinal of the voter whose volume has survived, from 0 to %d" (sub $voters 1)) }}
{{- end }}
{{- if get .Values.config "data-dir" }}
{{- fail "recovery needs the chart's own data directory: config.data-dir is set" }}
{{- end }}
{{- $ordinal := int $recovery.ordinal }}
{{- $claim := printf "data-%s-%d" $name $ordinal }}
{{- if and .running.statefulSet (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim)) }}
{{- fail (printf "invalid recovery.ordinal %d: the claim %s does not exist" $ordinal $claim) }}
{{- end }}
{{- $node := add1 $ordinal }}
{{- $peer := include "quorate.config" . | fromYaml | merge (deepCopy .Values.config) | dig "peer-pattern" "" | replace "{0}" (toString $ordinal) | replace "{1}" (toString $node) }}
{{- $restore := list "restore" "/tmp/recovered" (printf "--data-dir=%s" $directory) (printf "--node=%d" $node) (printf "--peers=%d=%s" $node $peer) }}
{{- with get .Values.config "log-engine" }}
{{- $restore = append $restore (printf "--log-engine=%s" .) }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-recovery
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: hook
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  {{- include "quorate.podSpec" . | nindent 2 }}
  restartPolicy: Never
  {{- range $field, $args := dict "initContainers" (list "recover" "$(QUORATE_DATA_DIR)" "/tmp/recovered") "containers" $restore }}
  {{ $field }}:
    - name: {{ first $args }}
      image: {{ include "quorate.image" $ | quote }}
      imagePullPolicy: {{ $.Values.image.pullPolicy }}
      args: {{ toJson $args }}
      securityContext: {{- toYaml $.Values.securityContext | nindent 8 }}
      resources: {{- toYaml $.Values.resources | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      envFrom: {{- include "quorate.dataDirSources" $ | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/quorate}
        - {name: tmp, mountPath: /tmp}
  {{- end }}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: {{ $claim }}}
    - name: tmp
      emptyDir: {}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-recovery
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "2"
data:
  QUORATE_DATA_DIR: {{ quote $directory }}
{{- end }}
{{- end }}
