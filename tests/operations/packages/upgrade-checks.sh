#!/bin/bash
# Renders the chart as an upgrade of a running Bitnami release. In a copy of the chart, `lookup` reads the values instead of a cluster.
# shellcheck disable=SC2154,SC2016  # mod.rs sets $repository; the other variables are Helm's
set -euxo pipefail

cp -R "$repository/packaging/helm/zkfast" chart
sed -i -E 's/lookup "[^"]*" ("[A-Za-z]*") \$?\.Release.Namespace (\$name|"")/dig \1 (\2 | default "all") (dict) $.Values.global/' \
    chart/templates/checks.yaml

# $1 is a jq filter that changes the running release, and $2 are further values.
upgrade() {
    jq -n '{
        env: {ZOO_PORT_NUMBER: "2181", ZOO_SERVERS: "zk-zookeeper-0.zk-zookeeper-headless.zoo.svc.cluster.local:2888:3888::1"},
        service: {type: "ClusterIP", ports: [{name: "tcp-client", port: 2181}]},
        podManagementPolicy: "Parallel",
        selector: {matchLabels: {component: "zookeeper", instance: "zk", name: "zookeeper"} | with_entries(.key |= "app.kubernetes.io/" + .)},
        volumeClaimTemplates: [{metadata: {name: "data"}, spec: {resources: {requests: {storage: "20Gi"}}}}]
    } | '"$1"' | .template.spec.containers = [{name: "zookeeper", volumeMounts, env: (.env | to_entries | map({name: .key, value}))}]
    | {spec: ., metadata: {name: "zk-zookeeper", annotations: {"meta.helm.sh/release-name": "zk"}}}
    | {global: {StatefulSet: {"zk-zookeeper": ., all: {items: [.]}}, Service: {"zk-zookeeper": {spec: .spec.service}}}}' > cluster.json
    "$repository/target/tools/conda/bin/helm" template zk chart -n zoo --is-upgrade -f cluster.json \
        --set "bitnami.enabled=true,replicas=1,${2:-}" > out 2>&1
}
refuses() { if upgrade "${@:2}"; then exit 1; fi; grep -F "$1" out; }

upgrade .
refuses 'empty ensemble' . bitnami.enabled=false
refuses 'from 1 to 3' . replicas=3
refuses 'existing claims' . storage.size=8Gi
refuses sasl.secretName '.env.ZOO_ENABLE_AUTH = "yes"'
refuses service.type=NodePort '.service.type = "NodePort"'
refuses 'port 2181' '.service.ports[0].port = 2182'
refuses tls.plainClients '.service.ports = []'
refuses tls.clientAuth=none '.env += {ZOO_TLS_CLIENT_ENABLE: "true", ZOO_TLS_CLIENT_AUTH: "none"}' tls.secretName=keys,tls.port=3181
for change in '.env.ZOO_DATA_LOG_DIR = "/log"' '.volumeMounts = [{mountPath: "/conf/zoo.cfg"}]' '.podManagementPolicy = "OrderedReady"'; do
    refuses 'only the image' "$change"
done
refuses 'JVMFLAGS in env' '.env.JVMFLAGS = "-Da"'
upgrade '.env.JVMFLAGS = "-Da"' 'env[0].name=JVMFLAGS,env[0].value=-Da,sasl.secretName=logins'
# A line in zoo.cfg would override the flag that requires SASL.
if grep sessionRequireClientSASLAuth out; then exit 1; fi
