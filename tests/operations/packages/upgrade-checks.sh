#!/bin/bash
# Renders the chart as an upgrade of running releases, mostly Bitnami's with the values of docs/bitnami.md.
# In a copy of the chart, `lookup` reads the values instead of a cluster.
# shellcheck disable=SC2154,SC2016  # mod.rs sets $repository; the other variables are Helm's
set -euxo pipefail

tools=$repository/target/tools
cp -R "$repository/packaging/helm/zkfast" chart
lookup='lookup \S+ (\S+) \$?\.Release.Namespace (\([^)]*\)|[^ )]+)'
sed -i -E "s/$lookup/"'dig \1 (\2 | default "all") (dict) (deepCopy $.Values.global)/' chart/templates/*
sed -n '/^bitnami:/,/^config:/p' "$repository/docs/bitnami.md" > documented.yaml
"$tools/python/bin/python" -c 'import json, sys, yaml; json.dump(yaml.safe_load(sys.stdin), sys.stdout)' \
    < "${0%/*}/bitnami-release.yaml" > release.json

# $1 is a jq filter that changes the running release, and $2 are further values as YAML.
upgrade() {
    jq 'def pod: .set.spec.template.spec; def server: pod.containers[0];
        def claim: .set.spec.volumeClaimTemplates[0];
        def variable($name; $value): server.env |= map(select(.name != $name)) + [{$name, $value}];
        '"$1"' | {name: "zk-zookeeper", annotations: {"meta.helm.sh/release-name": "zk"}} as $metadata
        | reduce ({apiVersion: "v1", $metadata} * .[]) as $object ({all: {items: []}} | {Pod: ., Service: .};
            .[$object.kind] |= (.[$object.metadata.name] = $object | .all.items += [$object]))
        | {global: .}' release.json > cluster.json
    echo "{${2:-}}" > values.yaml
    "$tools/conda/bin/helm" template zk chart -n zoo --is-upgrade \
        --api-versions v1/Secret,networking.k8s.io/v1/NetworkPolicy \
        -f cluster.json -f documented.yaml -f values.yaml &> out || { local status=$?; cat out; return $status; }
}
prints() { for text; do grep -F -- "$text" out; done; }
lacks() { if grep -F -- "$1" out; then exit 1; fi; }
# The upgrade with the filter $1 and the values $2 fails, and prints each further argument.
refuses() {
    local status=0
    upgrade "$1" "$2" || status=$?
    [ $status = 1 ]
    prints "${@:3}"
}
# The same refusal without the values $2, and none with them.
needs() {
    refuses "$1" '' "${@:3}"
    upgrade "$1" "$2"
}

upgrade .
refuses . 'bitnami: {enabled: false}' 'empty ensemble'
refuses . 'replicas: 5' 'from 3 to 5'
needs '{}' 'bitnami: {accept: [StatefulSet/zk-zookeeper]}' namespaceOverride
refuses 'del(.set)' '' 'cannot be compared'

# Services.
fields='type: "LoadBalancer", loadBalancerSourceRanges: ["10.1.0.0/16"], externalTrafficPolicy: "Local"'
needs ".service.spec += {$fields} | .service.spec.ports[0].nodePort = 30001" \
    "service: {$fields, nodePorts: {client: 30001}}" \
    'Set service.'{type,loadBalancerSourceRanges,externalTrafficPolicy,nodePorts} '["10.1.0.0/16"] -> (none)'
needs '(.service, .headless).spec.ports[0].port = 2182' 'service: {ports: {client: 2182}}' 'spec.ports[2182]'
needs '.[].metadata.annotations.a = "b" | .headless.metadata.annotations.c = "d"' \
    'commonAnnotations: {a: b}, service: {headless: {annotations: {c: d}}}' annotations.{a,c}
refuses '.service.spec.ports = []' '' tls.plainClients

# Policies.
peers='[{podSelector: {matchLabels: {app: "kafka"}}}]'
needs ".policy.spec.ingress[0].from = $peers" "networkPolicy: {allowExternal: false, clients: $peers}" \
    ingress.TCP-2181 '-> ["any address"]'
rule='{ports: [{port: 88}]}'
needs '.policy.spec |= (.egress = [{ports: [{port: 53, protocol: ("UDP", "TCP")}]},
        (.ingress[1] | {ports, to: .from})])'" | .policy.spec[\"ingress\", \"egress\"] += [$rule]" \
    "networkPolicy: {allowExternalEgress: false, extraEgress: [$rule], extraIngress: [$rule]}" \
    egress.any {in,e}gress.TCP-88
needs 'del(.policy)' 'bitnami: {accept: [NetworkPolicy/zk-zookeeper]}' created
upgrade 'del(.policy)' 'networkPolicy: {enabled: false}'
# Earlier releases asked for this entry.
upgrade 'del(.policy)' \
    'networkPolicy: {enabled: false}, bitnami: {accept: [StatefulSet/zk-zookeeper adminServer]}'
refuses . 'networkPolicy: {enabled: false}' NetworkPolicy/zk-zookeeper deleted

# Claims, and other changes that cannot be accepted.
fields='accessModes: ["ReadWriteOncePod"], selector: {matchLabels: {a: "b"}}'
needs "claim *= {metadata: {labels: {c: \"d\"}}, spec: {$fields, storageClassName: \"\"}}" \
    "storage: {$fields, labels: {c: d}, className: '-'}" spec.{accessModes,selector,storageClassName} labels.c
refuses 'variable("ZOO_DATA_LOG_DIR"; "/log") | server.volumeMounts += [{mountPath: "/conf/zoo.cfg"}]
    | .set.spec.podManagementPolicy = "OrderedReady"' \
    'storage: {size: 9Gi}, bitnami: {accept: [StatefulSet/zk-zookeeper], clusterDomain: other}' \
    dataLogDir zoo.cfg podManagementPolicy '8Gi -> 9Gi' config.server.1 'only the image' 'cannot be accepted'
log='variable("ZOO_DATA_LOG_DIR"; "/log") | server.volumeMounts += [{name: "data-log", mountPath: "/log"}]'
needs "$log"' | .set.spec.volumeClaimTemplates += [claim | .metadata.name = "data-log"]' \
    'logStorage: {enabled: true, size: 8Gi}' 'Set logStorage'
refuses "$log"' | pod.volumes += [{name: "data-log", persistentVolumeClaim: {claimName: "mine"}}]' \
    'bitnami: {accept: [StatefulSet/zk-zookeeper]}' 'pod.volumes[data-log]' 'only the image'

# Fields that the chart does not know. Accepting one accepts no other.
unknown='(.service.spec, .budget.spec, .policy.spec, pod, server).future = 1 | .service.spec.futures = 2'
refuses "$unknown" 'bitnami: {accept: [Service/zk-zookeeper spec.future, NetworkPolicy/zk-zookeeper]}' \
    'Budget/zk-zookeeper spec.future' {pod,server}.future spec.futures
[ "$(grep -c '^- ' out)" = 4 ]

# Objects that Helm would delete.
secret='.secret = {kind: "Secret", data: {login: "hidden"}}'
refuses "$secret" '' 'kubectl annotate Secret/zk-zookeeper helm.sh/resource-policy=keep'
lacks hidden
upgrade "$secret"'
    | .other = .secret * {metadata: {name: "other", annotations: {"meta.helm.sh/release-name": "b"}}}
    | .secret.metadata.annotations["helm.sh/resource-policy"] = "keep"'

# The servers' settings.
needs 'variable("ZOO_ENABLE_AUTH"; "yes") | variable("ZOO_ENABLE_QUORUM_AUTH"; "yes")' \
    'sasl: {secretName: logins, quorum: require}' sasl.{secretName,quorum}
# A line in zoo.cfg would override the flag that requires SASL.
lacks sessionRequireClientSASLAuth
refuses 'variable("ZOO_TLS_CLIENT_ENABLE"; "true") | variable("ZOO_TLS_QUORUM_ENABLE"; "true")
    | variable("ZOO_TICK_TIME"; "3000") | variable("JVMFLAGS"; "-Dhidden") | del(server.securityContext)' '' \
    tls.{secretName,quorum} 'tickTime to config' 'env[JVMFLAGS]' fixedUser
lacks hidden
refuses 'variable("ZOO_TLS_CLIENT_AUTH"; "none")' 'tls: {secretName: keys}' 'none -> need'
upgrade 'variable("JVMFLAGS"; "-Da")' 'env: [{name: JVMFLAGS, value: -Da}]'
refuses . 'env: [{name: ZOO_ENABLE_ADMIN_SERVER, value: "no"}]' 'Remove ZOO_ENABLE_ADMIN_SERVER from'
refuses . 'env: [{name: JVMFLAGS, value: -Dzookeeper.admin.serverAddress=127.0.0.1}]' 'probes need'
# After the takeover, values may change.
upgrade 'server.name = "zkfast"' 'service: {type: NodePort}'

# The Services select no pod of another chart, unless they would lose a member that an earlier chart started.
own='bitnami: {enabled: false}, fullnameOverride: zookeeper'
upgrade '[{name: "other-zookeeper-0"}, {name: "zookeeper-0", labels: {"zkfast-ensemble": "zookeeper"}}]
    | map({kind: "Pod", metadata: .})' "$own"
[ "$(grep -c 'selector: {app.kubernetes.io/name: zookeeper, zkfast-ensemble: zookeeper}' out)" = 2 ]
upgrade '[{kind: "Pod", metadata: {name: "zookeeper-1"}}]' "$own, strictSelectors: true"
[ "$(grep -c 'selector: {app.kubernetes.io/name: zookeeper}' out)" = 2 ]
