# The manual's page kubernetes.md explains these values by task.

# Number of pods, from 1 to 9. Three survive one failure, and five survive two. 0 pauses the cluster.
replicas: 3
# Number of voters: odd, and at most `replicas`. The other pods are learners. Default: `replicas`.
voters: null

image:
  # The project publishes no image. Build one from docker/package.Dockerfile, and push it to your registry.
  repository: quorate
  # Default: the chart's appVersion.
  tag: ""
  # If set, it replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Values that all charts of a release share:
#   imageRegistry     replaces the registry in image.repository, or is put in front of it
#   imagePullSecrets  is added to image.pullSecrets: a name, a map with `name`, or a list of those
global: {}

# The pods follow changes to all of these Secrets without a restart.
auth:
  # A Secret with the password of the user `default`. If empty, the chart generates one, and keeps it across upgrades,
  # rollbacks and uninstalls. Hooks create the generated Secrets, so an installation with --no-hooks needs your own.
  existingSecret: ""
  # During a rotation, the key alternate-password (this name with the prefix) holds a second accepted password.
  passwordKey: password
  # The password, instead of a generated one. Every upgrade writes it to the Secret. Helm stores it with the release.
  password: ""
  # A Secret with a Redis ACL file. It is the complete list: users that it omits are deleted, except `default`.
  usersSecret: ""
  usersKey: users.acl
  # A Secret with the keys `peer-secret` and `admin-token`. If empty, the chart generates one.
  existingNodeSecret: ""

# Cluster settings, as for CONFIG SET, such as `maxmemory: 512mb` or `acknowledge: memory`. A change restarts no pod.
# Sizes may have Kubernetes' units, such as 512Mi. maxmemory may be a share of the memory limit, such as 60%.
settings: {}

# Node settings, as in quorate.toml, such as `log-format: json`. They override the chart's own.
# A change causes a rolling update.
config: {}

tls:
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it. It enables TLS for clients, on port 6380.
  # The certificate must be valid for these names, each followed by .NAMESPACE.svc.cluster.local:
  # NAME, NAME-seed and *.NAME-peers.
  existingSecret: ""
  # Keep the plaintext port 6379 open too.
  plaintextPort: false
  # Client certificates: "no", "optional" or "yes".
  authClients: "no"
  # Mutual TLS between the nodes: "yes", "both" or "no". To switch a running cluster, upgrade to "both" first.
  peers: "yes"

admin:
  # Serve the admin API and the web console through the Service, on port 8379, with TLS if it is enabled.
  # `kubectl exec` and `kubectl port-forward` reach them in any case.
  expose: false

service:
  type: ClusterIP
  annotations: {}
  # `port`, `nodePort` and `appProtocol` for the ports redis, redis-tls, admin and sentinel.
  # For example: {redis: {port: 7000, appProtocol: tcp}}
  ports: {}

# A port for Sentinel clients, 26379. It uses TLS if that is enabled.
sentinel:
  enabled: false
  masterName: mymaster

# [IPv6], [IPv4, IPv6] or [IPv6, IPv4], for the Services and the listeners. Default: IPv4 listeners.
ipFamilies: []

networkPolicy:
  enabled: true
  # Who may connect to the client and admin ports: a `from` list of a NetworkPolicy. Default: this namespace.
  clients:
    - podSelector: {}
  # Who may read the metrics. Default: all namespaces.
  monitoring:
    - namespaceSelector: {}
  # Limit outgoing connections to the other nodes, DNS and these rules. A backup to S3 needs a rule.
  egress:
    enabled: false
    rules: []

# Continuous backup.
backup:
  # s3://BUCKET/PREFIX, or a directory in `extraVolumeMounts` that all pods share. Empty disables the backup.
  url: ""
  # For a service other than Amazon S3.
  endpoint: ""
  region: ""
  # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. The pods read it when they start.
  existingSecret: ""
  # A Secret with the key ca.crt, if the endpoint's certificate is from a private CA.
  caSecret: ""
  # 0s keeps everything.
  retention: 168h

# Restore from the archive when all volumes are empty. It never changes a cluster that has data.
restore:
  enabled: false
  # The archive. It uses the endpoint and credentials of `backup`. Default: `backup.url`.
  from: ""
  # The moment to restore. Default: the latest.
  to: ""
  # The id of the cluster to restore, if the archive holds unrelated clusters.
  cluster: ""

# Recover from one volume after a majority of the volumes is lost. It runs once for each id, and only with `replicas: 0`.
recovery:
  # A name for this recovery, such as march-14. Empty disables it.
  id: ""
  # The ordinal of the pod whose volume has survived: 2 for NAME-2.
  ordinal: null

# Resources of the Prometheus Operator.
metrics:
  serviceMonitor:
    enabled: false
    interval: 10s
    labels: {}
  # The alert rules cover every cluster that a Prometheus scrapes, so enable them in one release only.
  prometheusRule:
    enabled: false
    labels: {}
    # The URL of your copy of the manual, for the alerts' links to the runbook.
    manualUrl: ""

# Kubernetes does not allow a change of the size or the class after the installation.
persistence:
  size: 8Gi
  # Default: the default storage class.
  storageClass: ""
  # What happens to a claim when its pod is scaled away, or when the release is deleted: Retain or Delete.
  # Before you choose Delete, check with `quorate verify` that an archive or a backup has the data.
  whenScaled: Retain
  whenDeleted: Retain

# The data can take 75% of the memory limit. Near that limit, keys are evicted or commands that add data get -OOM.
# A CPU limit throttles the consensus thread, and so adds latency.
resources:
  requests:
    cpu: 250m
    memory: 1Gi
  limits:
    memory: 1Gi

# How long a terminating pod keeps serving, so that the Service stops routing to it first.
shutdownDelaySeconds: 5

# The timing fields of the probes, such as periodSeconds. Any field in startupProbe adds that probe.
readinessProbe: {}
livenessProbe: {}
startupProbe: {}

# RollingUpdate, or OnDelete: a pod gets a changed template only when you delete it.
updateStrategy: RollingUpdate
# An upgrade stops if it can lose the quorum because a pod is down. To proceed anyway, set this to the Helm revision
# that the error names. It has no effect on any other revision.
# allowQuorumLossInRevision: 7

podDisruptionBudget:
  enabled: true

# A constraint without `labelSelector` selects the pods of this release. These are preferences, so that the chart works
# on a single host.
topologySpreadConstraints:
  - topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway

# These meet the Pod Security level `restricted`. On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 6379
  runAsGroup: 6379
  fsGroup: 6379
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# Never run two nodes on one host. It needs at least `replicas` hosts.
requireDistinctHosts: false

# An existing service account, for example for access to S3. The nodes do not use the Kubernetes API.
serviceAccountName: ""
# Create the account instead. Its name is serviceAccountName, or else that of the StatefulSet.
serviceAccount:
  create: false
  annotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
podAnnotations: {}
podLabels: {}
# Labels for all objects and pods, but not for the claims.
commonLabels: {}
initContainers: []
extraContainers: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Replaces "quorate" in the names and in the label app.kubernetes.io/name. Set it and fullnameOverride only when you
# install: a store with another name starts empty.
nameOverride: ""
# The name of the StatefulSet and of the client Service. Default: the release's name, plus "-quorate" if it lacks that.
fullnameOverride: ""
clusterDomain: cluster.local
