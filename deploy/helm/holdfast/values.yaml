# See docs/cluster/helm.md. Changes to replicas, cluster and apply restart no pod.
# The values replicaCount, volumes and volumeMounts of other charts are replicas, extraVolumes and
# extraVolumeMounts here. The probes and the client port are fixed.

# The number of members: 1, 3, 5 or 7. Remove the last members before you reduce it.
replicas: 3

# These values name the objects and the volumes, so they cannot change after the installation.
nameOverride: ""
fullnameOverride: ""
# Added to all objects and pods, but not to selectors or volumes.
commonLabels: {}
commonAnnotations: {}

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
    # at: "2026-12-22T14:30:00Z" # default: the newest state
    code-file: /etc/holdfast/recovery/code # the key code of the Secret STATEFULSET-recovery
  start-empty: ""
  force:
    survivor: ""
    generation: ""

# The file of `holdfast apply`: CAs, subjects, grants and the backup schedule.
apply: {}

# The other sections of the configuration file (docs/reference/configuration.md). The Services and
# the NetworkPolicy follow the ports in listen.
config:
  # These names of Consul's API and DNS are fixed when the cluster is created.
  # datacenter: dc1
  # domain: consul
  seal:
    kek: file:/etc/holdfast/keys/kek
  compaction:
    retention: 1h

# To change the size, see "Enlarge the volumes" in docs/cluster/helm-operations.md.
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
affinity: {} # in addition to antiAffinity
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""

# config.limits.cache-bytes defaults to half of the memory request, and at most a quarter of the limit.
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
# Each key replaces that key of the containers' restricted security context.
securityContext: {}
podAnnotations: {}
podLabels: {}

# For web identity, set create and the annotations of your cloud provider.
serviceAccount:
  create: false
  name: "" # default: the name of the StatefulSet if create is set, otherwise the namespace's default
  annotations: {}
  automount: false # members do not call the Kubernetes API

# Additions for S3 credentials, a backup directory or a key provider, in the syntax of a pod.
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
initContainers: []

# Admits these sources to the ports for clients and metrics. Without config.listen.gossip, only
# members reach the peer port.
networkPolicy:
  enabled: false
  from:
    - podSelector: {} # every pod of this namespace

# A PodMonitor and a PrometheusRule for the Prometheus Operator (docs/cluster/helm-operations.md).
podMonitor:
  enabled: false
  labels: {}
  interval: 15s
  tlsSecret: "" # with ca.pem, cert.pem and key.pem; default: STATEFULSET-prometheus
alerts:
  enabled: false
  labels: {}

# A ConfigMap for the dashboard sidecar of Grafana.
dashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}
