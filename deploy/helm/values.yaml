# docs/deploy/kubernetes.md explains installation, scaling and recovery.

image:
  # The chart of a release names the released image here. Otherwise, build deploy/container/Containerfile, and push the
  # image to a registry that your cluster can reach.
  repository: trellis
  # The default is the chart's appVersion.
  tag: ""
  # Such as sha256:0123…, which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Replaces "trellis" in resource names and in the label app.kubernetes.io/name. It cannot change after the installation.
nameOverride: ""
# The prefix of all resource names. The default is the release name, followed by "-trellis" unless it contains that.
fullnameOverride: ""
# Labels for all resources and pods.
commonLabels: {}

# The number of pods. Pods that are added later need a role, and pods must lose their role before they are removed.
replicas: 3

# A Secret with TRELLIS_CLUSTER_SECRET (64 hexadecimal digits) and, optionally, TRELLIS_ACCESS_KEY_ID and
# TRELLIS_SECRET_ACCESS_KEY. If this is empty, the chart generates one. Argo CD and `helm template` require it.
existingSecret: ""

# Buckets that are created, together with the access key, when the cluster first starts.
buckets: []
# More such buckets, which everyone can read.
publicBuckets: []
# The origins whose web pages can use all these buckets, such as https://app.example.org or "*".
corsOrigins: []

# The settings of a new cluster. Use `trellis layout` to change an existing one.
cluster:
  # Whether the pods form a new cluster if all of their volumes are empty. Set it to false after the installation.
  bootstrap: true
  replicationFactor: 3
  # The minimum number of zones that hold each partition, or "maximum".
  zoneRedundancy: maximum
  # A power of two, which cannot be changed later. Allow 10 for each pod that the cluster may ever have.
  partitions: 256

# Which pods can fail together. Trellis spreads the replicas of each object over zones.
#   pod       each pod is a zone
#   node      the pods on one Kubernetes node are a zone
#   topology  the zone is the node's topology.kubernetes.io/zone label (requires Kubernetes 1.35)
zoneSource: pod

# Whether pods run on different Kubernetes nodes: "required", "preferred" or "none". With fewer nodes than pods, choose
# "preferred" and the zoneSource "node".
podAntiAffinity: required

# Kubernetes does not allow changes to these values after the installation.
persistence:
  size: 10Gi
  # The default is the cluster's default class. The volumes must be block devices or local disks, not NFS.
  storageClass: ""
  # ReadWriteOncePod is safer, if the storage driver supports it.
  accessMode: ReadWriteOnce

# Configuration keys as variables: [s3] region is TRELLIS_S3_REGION. These override the chart's own variables.
# TRELLIS_ADMIN_LISTEN can be "off", which also removes its Service. TRELLIS_METRICS_LISTEN: "0.0.0.0:3903" enables the
# metrics without a ServiceMonitor.
env: {}
# More variables in Kubernetes syntax, for example with valueFrom.
extraEnv: []
# Configuration in TOML, for example [[webhook]] tables.
extraConfig: ""

k2v:
  enabled: false

website:
  enabled: false
  # Serves the bucket "blog" at blog.DOMAIN.
  domain: ""

# The Service for S3 and, if they are enabled, K2V and websites.
service:
  type: ClusterIP
  annotations: {}

console:
  # The index of the pod that serves the console. It is a single pod because staged layout changes are local to a node.
  pod: 0

ingress:
  enabled: false
  className: ""
  # The controller must not buffer or limit request bodies.
  annotations: {}
  # An endpoint is published only if it has a host. Websites are published at *.DOMAIN of website.domain.
  hosts:
    s3: ""
    console: ""
    k2v: ""
  # Whether to also serve each bucket at BUCKET.HOST.
  virtualHostedStyle: false
  # A TLS Secret that covers all hosts. Without one, the Ingress serves plain HTTP.
  tlsSecret: ""

# Enables the metrics, which have no authentication. Requires the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

podDisruptionBudget:
  enabled: true
  # At most (cluster.replicationFactor - 1) / 2 is used, so that no eviction costs a quorum. That is 0 for one or two
  # replicas. If you change the factor with `trellis layout`, change it in these values too.
  maxUnavailable: 1

resources:
  requests:
    cpu: 100m
    memory: 512Mi

# A node may have to replay its log after a crash, so it gets an hour to start.
startupProbe:
  httpGet: { path: /health/live, port: s3 }
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 1800
livenessProbe:
  httpGet: { path: /health/live, port: s3 }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
# A pod stays in the Service while it can serve some requests.
readinessProbe:
  httpGet: { path: /health/serving, port: s3 }
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: 2

# The time that a restarted pod gets to catch up before a rolling update continues.
minReadySeconds: 10
terminationGracePeriodSeconds: 60

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 390
  runAsGroup: 390
  fsGroup: 390
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

clusterDomain: cluster.local
# Use "[::]" in an IPv6 cluster.
listenAddress: 0.0.0.0

podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
# Further rules, which are merged with those of podAntiAffinity. A list here replaces the generated list of the same name.
affinity: {}
# Replaces the constraint that spreads pods evenly over the zones of zoneSource.
topologySpreadConstraints: []
extraVolumes: []
extraVolumeMounts: []

# A CronJob that backs up all buckets to another store. docs/operate/backup-schedule.md explains the setup.
backup:
  enabled: false
  # A Secret whose key `config` defines the profiles `cluster` and `offsite`. Its keys are files in /run/trellis.
  existingSecret: ""
  # The repository for snapshots, such as offsite/trellis-backup. The Secret's key `key` is its key file. If this is empty,
  # the job runs `trellis mirror --backup` instead.
  repository: ""
  # The options of `trellis backup prune`. An empty list keeps all snapshots.
  pruneArgs: [--keep-daily=30, --keep-monthly=12]
  schedule: "0 2 * * *"
  # Such as Europe/Zurich. The default is the time zone of the Kubernetes controller.
  timeZone: ""
  # Set this to true while you restore a backup.
  suspend: false
  # More options of `trellis backup create` or `trellis mirror`, such as [--rate-limit, 5Mbit/s].
  extraArgs: []
  # The admin port that records the runs. The default is that of any pod, without TLS.
  adminUrl: ""
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
