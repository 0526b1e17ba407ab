{{- $name := include "quorate.name" . -}}
# Clients. Every ready node accepts reads and writes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- include "quorate.ipFamilies" . | nindent 2 }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    {{- range $port, $number := include "quorate.clientPorts" . | fromYaml }}
    - {{ mergeOverwrite (dict "name" $port "port" $number "targetPort" $port) (dig "ports" $port dict $.Values.service) | toJson }}
    {{- end }}
---
# A DNS name for each pod. The nodes need each other to become ready, so it includes unready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- include "quorate.ipFamilies" . | nindent 2 }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 16379, targetPort: peer}
    - {name: metrics, port: 9379, targetPort: metrics}
---
# A fixed address of any node. New pods exchange their IP addresses through it, without waiting for DNS caches.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-seed
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  {{- include "quorate.ipFamilies" . | nindent 2 }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 16379, targetPort: peer}
