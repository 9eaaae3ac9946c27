# docs/kubernetes.md describes the procedures that these values belong to.

# The name of the StatefulSet and of the clients' Service. Default: the name of the release.
fullnameOverride: ""
# Makes the default name RELEASE-NAMEOVERRIDE. Set it in a subchart, whose parent may use the release's name itself.
# Changing the name of an installation starts an empty ensemble.
nameOverride: ""
# Labels of all resources and pods.
commonLabels: {}

# Uses the names, labels, user and directories of Bitnami's chart. See docs/bitnami.md.
bitnami:
  enabled: false
  clusterDomain: cluster.local

image:
  # Used unless the repository names a registry. global.imageRegistry takes precedence.
  registry: ""
  repository: zkfast
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: ""
  # A list such as [{name: registry-login}]. global.imagePullSecrets are added.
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
  # Default: global.storageClass, or else the cluster's default class. With null, global.storageClass does not apply.
  className: ""
# A second volume for each server's transaction log. It cannot be added or removed later.
logStorage:
  enabled: false
  size: 20Gi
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
podLabels: {}
# Additions to the servers' pods, as in a pod's specification.
extraVolumes: []
extraVolumeMounts: []
initContainers: []
sidecars: []
# Fields that replace those of the servers' probes, such as {periodSeconds: 5}. {enabled: false} removes one of the first two.
startupProbe: {}
livenessProbe: {}
readinessProbe: {}

# With false, the cluster must assign the user and the fsGroup, as OpenShift does.
fixedUser: true
# Fields that replace those of the chart's security contexts, such as {runAsUser: 2000}.
podSecurityContext: {}
containerSecurityContext: {}

# The account of the servers and the backup job. Its token is not mounted.
serviceAccount:
  create: false
  name: ""
  annotations: {}

# The clients' Service. Clients outside the cluster also need networkPolicy.allowExternal.
service:
  # ClusterIP (the default), NodePort or LoadBalancer.
  type: ""
  annotations: {}
  loadBalancerSourceRanges: []

# Two members on one node can take the quorum with it. Set this to false only for a trial.
onePodPerNode: true
# The servers' affinity. A podAntiAffinity here replaces onePodPerNode.
affinity: {}
# ScheduleAnyway prefers an even spread over zones. DoNotSchedule requires it, and needs a zone label on the nodes.
zoneSpread: ScheduleAnyway
# These three apply to the jobs too.
nodeSelector: {}
tolerations: []
priorityClassName: ""

disruptionBudget:
  # How many pods node drains may stop at once. Above 1, it must be less than half of the voters.
  maxUnavailable: 1

networkPolicy:
  enabled: true
  # Admits clients from any address.
  allowExternal: false
  # The namespace that may read the metrics.
  monitoringNamespace: monitoring

tls:
  # A Secret with the three entries below, or with tls.key, tls.crt and ca.crt. Setting it opens the port for clients with TLS.
  secretName: ""
  port: 2281
  # The Secret's entry that holds the servers' key and certificate.
  keyStore: server.pem
  # Its entries with the authorities that are trusted for clients, and for members. Do not let the latter sign for clients.
  clientTrustStore: trusted.pem
  quorumTrustStore: ca.pem
  # Whether clients present a certificate: need, want or none.
  clientAuth: need
  # With false, the Service and the NetworkPolicy offer clients only the TLS port.
  plainClients: true
  # TLS between the servers: none, accept, use or require. On a running ensemble, move one step in each upgrade.
  quorum: none

sasl:
  # A Secret with the entry jaas.conf, and any keytabs. It is mounted at /sasl.
  secretName: ""
  # Logins of clients: none, accept or require.
  clients: accept
  # Logins between the servers: none, accept, use or require. On a running ensemble, move one step in each upgrade.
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
