# See docs/cluster/helm.md. Changes to replicas, cluster and apply restart no pod.

# The number of members: 1, 3, 5 or 7. Remove the last members before you reduce it.
replicas: 3

# The image that `make package` builds.
image:
  repository: holdfast
  tag: "" # TAG or TAG@DIGEST; default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The existing Secret with the keys join-secret and kek. It needs no kek if config.seal.kek names a
# key provider. Default: the name of the StatefulSet.
existingSecret: ""

# The cluster section of the configuration file. The chart adds the member list.
cluster:
  # `holdfast init` writes these values.
  backup:
    public-key: ""
    to: ""
  # Waiting members log the following values. Each takes effect once, and can stay in place.
  restore:
    history: ""
    code-file: /etc/holdfast/recovery/code # the key code of the Secret STATEFULSET-recovery
  start-empty: ""
  force:
    survivor: ""
    generation: ""

# The file of `holdfast apply`: CAs, subjects, grants and the backup schedule.
apply: {}

# The other sections of the configuration file (docs/reference/configuration.md).
config:
  seal:
    kek: file:/etc/holdfast/keys/kek
  compaction:
    retention: 1h

# Kubernetes does not allow changing these values after the installation.
persistence:
  size: 10Gi
  storageClass: "" # default: the default class

# The Service for clients. List its external names in config.advertise.names.
service:
  type: ClusterIP
  headless: false
  annotations: {}
clusterDomain: cluster.local

# With required, each member needs its own node. With preferred, members can share a node.
antiAffinity: required
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""

resources:
  requests: {cpu: 500m, memory: 256Mi}
applyResources:
  requests: {cpu: 10m, memory: 32Mi}

# Set the three IDs to null on a platform that assigns them.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
podAnnotations: {}
podLabels: {}
serviceAccountName: ""

# Additions for S3 credentials, a backup directory or a key provider, in the syntax of a pod.
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []

# Admits only members to the peer port, and these sources to the client, public and metrics ports.
networkPolicy:
  enabled: false
  from:
    - podSelector: {} # every pod of this namespace

# A PrometheusRule for the Prometheus Operator. Scrape the pods' port "metrics" with a client
# certificate (docs/cluster/alerts.md).
alerts:
  enabled: false
  labels: {}

# A ConfigMap for the dashboard sidecar of Grafana.
dashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}
