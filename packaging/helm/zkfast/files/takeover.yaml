# The rules of the takeover from Bitnami's chart (templates/_takeover.tpl).
# Each pattern is searched in a line of the form "KIND/NAME PATH: LIVE -> NEW", or "KIND/NAME: deleted".

# The differences that do not stop the upgrade.
mayDiffer:
  # Kubernetes fills these in again.
  - '^Service/\S+ spec\.(clusterIP: [\da-f.:]+|(clusterIPs|ipFamilies|healthCheckNodePort): \S+) -> \(none\)$'
  - '^Service/\S+ spec\.(type: ClusterIP|\w+TrafficPolicy: Cluster) -> \(none\)$'
  - '\.(sessionAffinity: None|clientIP\.timeoutSeconds: 10800|ipFamilyPolicy: SingleStack) -> \(none\)$'
  - '\.(allocateLoadBalancerNodePorts: true|protocol: TCP|revisionHistoryLimit: 10) -> \(none\)$'
  - '\.(when(Deleted|Scaled): Retain|dnsPolicy: ClusterFirst|schedulerName: default-scheduler) -> \(none\)$'
  - ' pod\.(restartPolicy: Always|terminationGracePeriodSeconds: 30) -> \(none\)$'
  - '\.(terminationMessage\w+: (File|/dev/termination-log)|imagePullPolicy: IfNotPresent) -> \(none\)$'
  - '\.(defaultMode: 420|fieldRef\.apiVersion: v1|privileged: false|httpGet\.scheme: HTTP) -> \(none\)$'
  - 'Probe\.((timeoutSeconds|successThreshold): 1|periodSeconds: 10|failureThreshold: 3) -> \(none\)$'
  - '^ServiceAccount/\S+ secrets\['
  # The tools' own records.
  - '^\S+ (metadata|pod)\.labels\.(helm\.sh/chart:|role: zookeeper )'
  - '^\S+ (metadata|pod)\.labels\.app\.kubernetes\.io/(managed-by|version):'
  - '^\S+ (metadata|pod)\.annotations\.(meta\.helm\.sh|kubectl\.kubernetes\.io|checksum)/'
  # Additions that replace nothing, and change no Service or NetworkPolicy.
  - '^\S+ (metadata\.labels|pod|server|config)\.\S+: \(none\) ->'
  - '^(ServiceAccount|Role|RoleBinding|Job|CronJob|PersistentVolumeClaim)/\S+: created$'
  - '^(PodDisruptionBudget|ServiceMonitor)/\S+: created$'
  # The ports that the members and the chart's jobs use.
  - '^Service/\S+ spec\.ports\[[23]888\]'
  - '^Service/\S+-headless spec\.ports\[(2181|7000)\]: \(none\) ->'
  - '^Service/\S+ spec\.ports\[\d+\]\.name: tcp-client(-tls)? -> client'
  - '^NetworkPolicy/\S+ spec\.\w+\.TCP-(2181|8080)\.(members|jobs): \(none\) ->'
  - '^NetworkPolicy/\S+ spec\.podSelector\.matchLabels\.app\.kubernetes\.io/component: \(none\) ->'
  # How each chart starts, probes and updates its server.
  - '^\S+ spec\.(updateStrategy\.|(minReadySeconds|unhealthyPodEvictionPolicy): \(none\) ->)'
  - '^\S+ server\.(name:|image:|command: \["/scripts/setup\.sh"\]|\w+Probe\.)'
  - '^\S+ server\.(ports\[(follower|election|http-admin)\]:|resources\.\w+\.ephemeral-storage: (50Mi|2Gi) )'
  - '^\S+ server\.env\[(BITNAMI_DEBUG|POD_NAME|ALLOW_ANONYMOUS_LOGIN|ZOO_HEAP_SIZE)\]'
  - '^\S+ server\.env\[ZOO_LOG_LEVEL\]: \S*"(ERROR|INFO)"'
  - '^\S+ server\.env\[ZOO_(LISTEN_ALLIPS_ENABLED|ENABLE_PROMETHEUS_METRICS|PROMETHEUS_METRICS_PORT_NUMBER)\]'
  - '^\S+ server\.volumeMounts\[/tmp\]\.(name: empty-dir|subPath: tmp-dir) '
  - '^\S+ server\.volumeMounts\S+: \S*("/bitnami/zookeeper","name":"data"|"name":"data-log")} '
  - '^\S+ (server\.volumeMounts\S+: \S*"name":"|pod\.volumes\[)(empty-dir|scripts)[]"]'
  - '^\S+ pod\.(enableServiceLinks|securityContext\.fsGroupChangePolicy):'
  - '^\S+ pod\.initContainers\[volume-permissions\]:'
  - '^ConfigMap/\S+-scripts: deleted$'
  # Logins and keys move to sasl.secretName and tls.secretName.
  - '^\S+ config\.(authProvider\.sasl: \w+ -> org\.|ssl\.keyStore\.location: \w+ -> /tls/)'
  - '^\S+ server\.env\[ZOO_(CLIENT|SERVER|QUORUM_LEARNER|QUORUM_SERVER)_(USER|PASSWORD)S?(_FILE)?\]'
  - '^\S+ (server\.env\[ZOO_TLS_(CLIENT|QUORUM)_(KEY|TRUST)STORE_|pod\.initContainers\[init-certs\])'
  - '^\S+ \w+\.volume\S+: \S*"name":"(zookeeper-secrets|(client|quorum)-(certificates|shared-certs))"'

# These cannot be accepted. Kubernetes would refuse the change halfway through the upgrade, or the new servers
# would not find the data or the old servers.
mustMatch:
  - '^StatefulSet/\S+ spec\.(selector|serviceName|podManagementPolicy|volumeClaimTemplates)'
  - '^StatefulSet/\S+ config\.(server\.\d+|dataLogDir|sslQuorum)$'
  - '^StatefulSet/\S+ pod\.volumes\[data(-log)?\]'
  - '^StatefulSet/\S+ server\.volumeMounts\[(\S+/zoo\.cfg\]|/bitnami/zookeeper/data[]/])'

# Entries of the values env and config, as JSON, with which the probes would fail.
closesAdminServer:
  - '(?i:(ZOO_ENABLE_ADMIN_SERVER|admin.enableServer)(","value":"|=)(no|false|0))'
  - '(?i:(ZOO_ADMIN_SERVER_ADDRESS|admin.serverAddress)(","value":"|=)(127\.|localhost|::1))'

# The refusal does not print these values, which may contain passwords.
confidential: '\.env\[|"env":|\.env:|(?i:password|digest)'

# The advice for a difference. The first match applies.
hints:
  - ['^ServiceAccount/| pod\.serviceAccount', 'Set serviceAccount.']
  - ['^NetworkPolicy/\S+: created', 'Accept it, or set networkPolicy.enabled=false.']
  - [' server\.env\[\w*ADMIN_SERVER',
    'The probes need the AdminServer. Accept it, or replace only the image.']
  - ['^Service/\S+-metrics: deleted|\b9141\b', 'The metrics move to port 7000. Accept this change.']
  - [' spec\.ingress\.TCP-(2181: .* -> \(none\)$|(3181|2281): \(none\))',
    'The policy opens the ports that the value tls enables. If tls is right, accept this change.']
  - ['^Service/\S+: created| spec\.(serviceName|podManagementPolicy)|/zoo\.cfg\]', 'Replace only the image.']
  - ['^(\S+): deleted', 'To keep it, run: kubectl annotate $1 helm.sh/resource-policy=keep']
  - ['^Service/\S+-headless metadata\.annotations', 'Set service.headless.annotations or commonAnnotations.']
  - ['^Service/\S+ metadata\.annotations', 'Set service.annotations or commonAnnotations.']
  - [' metadata\.annotations', 'Set commonAnnotations.']
  - [' metadata\.labels', 'Set commonLabels, or the labels of service or serviceMonitor.']
  - ['\.nodePort:', 'Set service.nodePorts.']
  - [' (spec|server)\.ports\[(\d|client)',
    'Set service.ports, service.extraPorts, tls.port or tls.plainClients.']
  - ['^Service/\S+ spec\.((type|cluster|external|internal|ip|load|session)\w*)', 'Set service.$1.']
  - [' spec\.(egress|policyTypes)', 'Set networkPolicy.allowExternalEgress and extraEgress.']
  - [' spec\.ingress\.TCP-7000', 'Set networkPolicy.monitoringNamespace, to "" for none.']
  - [' spec\.ingress', 'Set networkPolicy.allowExternal, clients or extraIngress.']
  - ['^PodDisruptionBudget/', 'This chart has only disruptionBudget.maxUnavailable.']
  - ['^ServiceMonitor/', 'Set serviceMonitor.']
  - ['Templates\[data\]: \(none\)|\.volumes\[data(-log)?\]| config\.dataLogDir', 'Replace only the image.']
  - ['Templates\[data\]', 'Set storage.']
  - ['Templates\[data-log\]', 'Set logStorage.']
  - [' config\.server\.| spec\.replicas', 'Set replicas or bitnami.clusterDomain, or replace only the image.']
  - [' config\.(clientPort|admin\.serverPort)', 'To keep this port, replace only the image.']
  - [' config\.authProvider\.sasl', 'Set sasl.secretName and sasl.clients.']
  - [' config\.quorum\.auth', 'Set sasl.quorum.']
  - [' config\.(sslQuorum|portUnification)', 'Set tls.quorum.']
  - [' config\.(secureClientPort|ssl\.(keyStore|clientAuth))',
    'Set tls.secretName, tls.port and tls.clientAuth.']
  - [' config\.(\S+):', 'Add a line for $1 to config.']
  - [' server\.env', 'Add the variables to env.']
  - [' server\.volumeMounts| pod\.volumes', 'Set extraVolumes and extraVolumeMounts.']
  - [' \w+\.securityContext', 'Set fixedUser, podSecurityContext or containerSecurityContext.']
  - [' \w+\.imagePull(\w+)', 'Set image.pull$1.']
  - [' pod\.affinity', 'Set onePodPerNode or affinity.']
  - [' pod\.containers', 'Set sidecars.']
  - [' pod\.(labels|annotations)', 'Set podLabels or podAnnotations.']
  - [' \w+\.(resources|nodeSelector|tolerations|priorityClassName|initContainers|topology\w+)', 'Set $1.']

# The key of zoo.cfg that each variable sets or enables.
keys:
  ZOO_4LW_COMMANDS_WHITELIST: 4lw.commands.whitelist
  ZOO_ADMIN_SERVER_PORT_NUMBER: admin.serverPort
  ZOO_AUTOPURGE_INTERVAL: autopurge.purgeInterval
  ZOO_AUTOPURGE_PURGEINTERVAL: autopurge.purgeInterval
  ZOO_AUTOPURGE_RETAIN_COUNT: autopurge.snapRetainCount
  ZOO_AUTOPURGE_SNAPRETAINCOUNT: autopurge.snapRetainCount
  ZOO_ENABLE_AUTH: authProvider.sasl
  ZOO_ENABLE_QUORUM_AUTH: quorum.auth.serverRequireSasl
  ZOO_INIT_LIMIT: initLimit
  ZOO_MAX_CLIENT_CNXNS: maxClientCnxns
  ZOO_MAX_SESSION_TIMEOUT: maxSessionTimeout
  ZOO_PORT_NUMBER: clientPort
  ZOO_PRE_ALLOC_SIZE: preAllocSize
  ZOO_SNAPCOUNT: snapCount
  ZOO_SYNC_LIMIT: syncLimit
  ZOO_TICK_TIME: tickTime
  ZOO_TLS_CLIENT_AUTH: ssl.clientAuth
  ZOO_TLS_CLIENT_ENABLE: ssl.keyStore.location
  ZOO_TLS_PORT_NUMBER: secureClientPort
  ZOO_TLS_QUORUM_CLIENT_AUTH: ssl.quorum.clientAuth
  ZOO_TLS_QUORUM_ENABLE: sslQuorum

# ZooKeeper's values for keys that are not set.
defaults:
  admin.serverPort: "8080"
  authProvider.sasl: "false"
  autopurge.snapRetainCount: "3"
  maxClientCnxns: "60"
  portUnification: "false"
  preAllocSize: "65536"
  quorum.auth.serverRequireSasl: "false"
  snapCount: "100000"
  ssl.quorum.clientAuth: need
  sslQuorum: "false"
  tickTime: "2000"
