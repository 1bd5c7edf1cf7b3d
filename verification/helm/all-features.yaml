# The values of the release that the test runs.
buckets: [photos, backups]
commonLabels: { example.org/owner: storage, app.kubernetes.io/component: store }
corsOrigins: ["https://app.example.org"]
zoneSource: topology
cluster:
  zoneRedundancy: 3
  partitions: 32
persistence:
  size: 1Gi
  storageClass: fast
  accessMode: ReadWriteOncePod
env:
  TRELLIS_S3_REGION: garden
  TRELLIS_S3_XML_MAX_BYTES: 2000000
  TRELLIS_S3_SHUTDOWN_DELAY_MS: 0
extraEnv:
  - { name: TRELLIS_LOG_FORMAT, value: json }
extraConfig: |
  # Neither Kubernetes nor the shell may expand $(POD_NAME), $HOME or `id`.
  [s3]
  access_log = "json"
k2v: { enabled: true }
website: { enabled: true, domain: web.example.org }
service:
  type: LoadBalancer
  annotations: { example.org/pool: internal }
ingress:
  enabled: true
  className: nginx
  annotations: { nginx.ingress.kubernetes.io/proxy-body-size: "0" }
  hosts: { s3: s3.example.org, console: console.example.org, k2v: k2v.example.org }
  virtualHostedStyle: true
  tlsSecret: trellis-tls
serviceMonitor:
  enabled: true
  labels: { release: prometheus }
image:
  pullSecrets: [{ name: registry }]
podLabels: { team: storage }
podAnnotations: { example.org/backup: "false" }
nodeSelector: { kubernetes.io/os: linux }
tolerations: [{ key: storage, operator: Exists }]
extraVolumes: [{ name: scratch, emptyDir: {} }]
extraVolumeMounts: [{ name: scratch, mountPath: /run/scratch }]
backup:
  enabled: true
  existingSecret: trellis-backup
  repository: offsite/backups
  timeZone: Europe/Zurich
  suspend: true
  extraArgs: [--rate-limit, 1Gbit/s]
