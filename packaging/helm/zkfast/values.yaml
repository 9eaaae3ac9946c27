# docs/kubernetes.md describes the procedures that these values belong to.

# The name of the StatefulSet and of the clients' Service. Default: the name of the release.
fullnameOverride: ""
# Makes the default name RELEASE-NAMEOVERRIDE. Set it in a subchart, whose parent may use the release's name itself.
# Changing the name of an installation starts an empty ensemble.
nameOverride: ""
# Labels of all resources and pods.
commonLabels: {}
# Annotations of all resources except the update job.
commonAnnotations: {}
# For `helm template` and Argo CD: selects only this ensemble's pods. See docs/reference/packages.md, "Selectors".
strictSelectors: false

# Uses the names, labels, user and directories of Bitnami's chart. See docs/bitnami.md.
bitnami:
  enabled: false
  clusterDomain: cluster.local
  # Changes that the takeover may make, by the names in its refusal, such as [Service/zk-zookeeper-metrics].
  accept: []
  # The kinds that the takeover lists, to find objects that Helm would delete. Add those of your extraDeploy.
  # Set one to false if you lack the permission to list it. Kinds that the cluster lacks are skipped.
  kinds:
    v1/ConfigMap: true
    v1/PersistentVolumeClaim: true
    v1/Pod: true
    v1/Secret: true
    v1/Service: true
    v1/ServiceAccount: true
    apps/v1/DaemonSet: true
    apps/v1/Deployment: true
    apps/v1/StatefulSet: true
    batch/v1/CronJob: true
    batch/v1/Job: true
    networking.k8s.io/v1/Ingress: true
    networking.k8s.io/v1/NetworkPolicy: true
    policy/v1/PodDisruptionBudget: true
    rbac.authorization.k8s.io/v1/Role: true
    rbac.authorization.k8s.io/v1/RoleBinding: true
    cert-manager.io/v1/Certificate: true
    cilium.io/v2/CiliumNetworkPolicy: true
    monitoring.coreos.com/v1/PodMonitor: true
    monitoring.coreos.com/v1/PrometheusRule: true
    monitoring.coreos.com/v1/ServiceMonitor: true
    security.istio.io/v1beta1/AuthorizationPolicy: true
    security.istio.io/v1beta1/PeerAuthentication: true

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
  # These four are also available in logStorage and backup.storage.
  accessModes: [ReadWriteOnce]
  selector: {}
  labels: {}
  annotations: {}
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
  labels: {}
  # The Service's own ports. Default: 2181 and tls.port.
  ports: {client: "", tls: ""}
  # Default: assigned by Kubernetes.
  nodePorts: {client: "", tls: ""}
  # Further ports, such as [{name: exporter, port: 9000}].
  extraPorts: []
  # The members' headless Service.
  headless:
    annotations: {}
  # The rest are fields of a Service's specification.
  clusterIP: ""
  externalIPs: []
  externalTrafficPolicy: ""
  internalTrafficPolicy: ""
  ipFamilies: []
  ipFamilyPolicy: ""
  loadBalancerClass: ""
  loadBalancerIP: ""
  loadBalancerSourceRanges: []
  sessionAffinity: ""
  sessionAffinityConfig: {}

# Two members on one node can take the quorum with it. With false, separate nodes are only preferred.
onePodPerNode: true
# The servers' affinity. A podAntiAffinity here replaces onePodPerNode.
affinity: {}
# ScheduleAnyway prefers an even spread over zones. DoNotSchedule requires it, and needs a zone label on the nodes.
zoneSpread: ScheduleAnyway
# Constraints that replace zoneSpread.
topologySpreadConstraints: []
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
  # Otherwise, the peers that may connect as clients, such as [{podSelector: {matchLabels: {app: kafka}}}].
  # Default: all pods of this namespace, and of namespaces with the label zkfast-client=true.
  clients: []
  # The namespace that may read the metrics, or "" for none.
  monitoringNamespace: monitoring
  # With true, the servers may connect to any address. With false, only to DNS, each other and extraEgress.
  # With null and no extraEgress, the policy has no rules for egress.
  allowExternalEgress: null
  # Further rules, as in a NetworkPolicy.
  extraIngress: []
  extraEgress: []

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
  # With false, the Service and the NetworkPolicy offer clients only the TLS port. It needs networkPolicy.enabled.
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
