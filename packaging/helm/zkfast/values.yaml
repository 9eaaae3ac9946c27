# docs/kubernetes.md describes the procedures that these values belong to.

# The name of the StatefulSet and of the clients' Service. Default: the name of the release.
fullnameOverride: ""

image:
  repository: zkfast
  # Default: the chart's appVersion.
  tag: ""
  # A list such as [{name: registry-login}].
  pullSecrets: []

# The number of servers. To change it later, follow docs/kubernetes.md, "Scale".
replicas: 3
# How many of the servers are observers. They are the pods with the highest numbers.
observers: 0
# An upgrade that changes the number of voters is refused unless this is the new number.
reconfiguredVoters: 0

# Each server's volume. Kubernetes refuses to change these values after the installation.
storage:
  size: 20Gi
  # Default: the cluster's default class.
  className: ""

resources:
  requests: {cpu: "2", memory: 2Gi}
  limits: {cpu: "2", memory: 2Gi}

# Further lines of zoo.cfg, without spaces, such as [snapCount=500000].
config: []
# Further variables of the servers, such as [{name: ZOO_MAX_CLIENT_CNXNS, value: "200"}].
env: []
# Annotations of the servers' pods. A change restarts the servers.
podAnnotations: {}

# Two members on one node can take the quorum with it. Set this to false only for a trial.
onePodPerNode: true
# ScheduleAnyway prefers an even spread over zones. DoNotSchedule requires it, and needs a zone label on the nodes.
zoneSpread: ScheduleAnyway
# These two apply to the jobs too.
nodeSelector: {}
tolerations: []

disruptionBudget:
  # How many pods node drains may stop at once. Above 1, it must be less than half of the voters.
  maxUnavailable: 1

networkPolicy:
  enabled: true
  # The namespace that may read the metrics.
  monitoringNamespace: monitoring

tls:
  # A Secret with PEM files. Setting it opens port 2281 for clients with TLS.
  secretName: ""
  # The Secret's entry that holds the servers' key and certificate.
  keyStore: server.pem
  # Its entries with the authorities that are trusted for clients, and for members. Do not let the latter sign for clients.
  clientTrustStore: trusted.pem
  quorumTrustStore: ca.pem
  # Whether clients present a certificate: need, want or none.
  clientAuth: need
  # With false, the Service and the NetworkPolicy offer clients only port 2281.
  plainClients: true
  # TLS between the servers: none, accept, use or require. On a running ensemble, move one step in each upgrade.
  quorum: none

admin:
  # Allows backups and membership changes. First follow docs/kubernetes.md, "Create an administrator".
  enabled: false
  # Default: NAME-admin.
  secretName: ""

backup:
  enabled: false
  schedule: "17 * * * *"
  # The number of backups to keep.
  keep: 24
  storage:
    size: 50Gi
    className: ""
  resources:
    requests: {cpu: 200m, memory: 256Mi}
    limits: {memory: 1Gi}

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}

# The job that replaces the pods after `helm upgrade` and `helm rollback`.
update:
  # Without the job, run update.sh after each change.
  enabled: true
  # How long to wait for each pod. The default is as long as the startup probe.
  podTimeoutSeconds: 1800
  # An image with sh, awk, curl and jq. Default: the servers' image.
  image: ""
