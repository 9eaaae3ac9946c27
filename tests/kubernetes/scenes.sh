# shellcheck shell=bash disable=SC2154  # tests/kubernetes/run sources this file, and sets $here, $repository and $tools
# The procedures of docs/kubernetes.md and the compose file, under Curator clients that must keep their sessions and writes.

# shellcheck disable=SC2034  # for tests/kubernetes/run
scenes=(upgrade operations restore compose)
# The process of each running client, by its name.
declare -A writers

# Starts the client $1 for the servers $3. It resolves names as a pod in the namespace $2 does. Options of Java may follow.
start_writer() {
    LOCALDOMAIN="$2.svc.cluster.local svc.cluster.local cluster.local" java -XX:TieredStopAtLevel=1 -XX:-UsePerfData \
        -Dorg.slf4j.simpleLogger.{showDateTime=true,dateTimeFormat=HH:mm:ss} -cp ".:$tools/apache/lib/*" "${@:4}" Writer "$1" "$3" \
        > "logs/$1.out" 2> "logs/$1" &
    writers[$1]=$!
}

has_checked_or_ended() { [ ! -e "$1.check" ] || ! kill -0 "${writers[$1]}"; }

check_writers() {
    local name
    for name in "${!writers[@]}"; do
        touch "$name.check"
        await has_checked_or_ended "$name"
        tail -n 1 "logs/$name.out"
        [ ! -e "$name.check" ] || stop "the client $name has failed"
    done
}

stop_writers() {
    kill "${writers[@]}"
    writers=()
}

# Runs the command in docs/kubernetes.md that contains the text $1.
documented() {
    local command
    command=$(grep -m 1 "^kubectl .*$1" "$repository/docs/kubernetes.md")
    bash -ec "$command"
}

# Creates the namespace $1 with the Secrets for TLS and the administrator, and makes it the current one.
enter_namespace() {
    local login=super:secret digest
    namespace=$1 values=()
    start_kubernetes
    kubectl create namespace "$namespace"
    kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted
    kubectl config set-context --current --namespace "$namespace"
    documented 'create secret generic zkfast-tls'
    digest=$(printf %s "$login" | openssl dgst -sha1 -binary | base64)
    kubectl create secret generic zkfast-admin --from-literal "ZKFAST_DIGEST=$login" \
        --from-literal "SERVER_JVMFLAGS=-Dzookeeper.DigestAuthenticationProvider.superDigest=super:$digest"
}

leave_namespace() {
    stop_writers
    helm uninstall zkfast
    kubectl delete namespace "$namespace" --timeout 15m
}

# Installs or upgrades to the chart and image $1, which is old or new. Each further NAME=VALUE also holds for later calls.
deploy() {
    local tree=$repository value
    [ "$1" = new ] || tree=released
    for value in "${@:2}"; do values+=(--set "$value"); done
    helm upgrade --install zkfast "$tree/packaging/helm/zkfast" -f "$here/values.yaml" --set "image.tag=$1" "${values[@]}" \
        --timeout 30m >> logs/helm
}

# Starts a plain client in another namespace, and a TLS client in that of the servers. Their names begin with $1.
start_writers() {
    start_writer "$1-plain" applications "zkfast.$namespace:2181"
    start_writer "$1-tls" "$namespace" zkfast:2281 \
        -Dzookeeper.{client.secure=true,ssl.keyStore.location=tls/client.pem} \
        -Dzookeeper.{ssl.trustStore.location=tls/ca.pem,clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty}
}

# Prints the names of the pods that have the role $1.
pods_with_role() {
    local pod address
    kubectl get pods -l statefulset.kubernetes.io/pod-name --no-headers -o custom-columns=:metadata.name,:status.podIP |
        while read -r pod address; do
            [[ $(zkfast status --server "$address:2181" 2>&1) != *"Mode: $1"* ]] || echo "$pod"
        done
}

has_voters() {
    [ "$(kubectl get statefulset zkfast -o 'jsonpath={.status.replicas} {.status.updatedReplicas} {.status.availableReplicas}')" = "$1 $1 $1" ] &&
        [ "$(pods_with_role follower | wc -l)" = $(($1 - 1)) ] &&
        [ "$(cli get /zookeeper/config | grep -c :participant)" = "$1" ]
}

# Waits for $1 up-to-date voters. No container may have restarted, and no client may have lost anything.
check() {
    await has_voters "$1"
    [[ $(kubectl get pods -o 'jsonpath={..restartCount}') != *[1-9]* ]] || stop "a container has restarted"
    check_writers
}

delete_leader() {
    say "the leader's pod is deleted"
    kubectl delete pod "$(pods_with_role leader)"
    check 3
}

delete_volume() {
    local pod volume
    say "the leader's volume is deleted"
    pod=$(pods_with_role leader)
    volume=$(kubectl get pvc "data-$pod" -o 'jsonpath={.spec.volumeName}')
    kubectl delete "pvc/data-$pod" "pod/$pod"
    check 3
    [ "$(kubectl get pvc "data-$pod" -o 'jsonpath={.spec.volumeName}')" != "$volume" ] || stop "$pod still has its volume"
    kubectl exec "$pod" -- zkfast cli stat "/$namespace-plain/1" > /dev/null
}

cli() { zkfast cli --server "zkfast.$namespace.svc.cluster.local:2181" "$@"; }

scale() {
    say "3 servers grow to 5"
    documented 'members add'
    deploy new replicas=5 observers=2
    documented 'members promote'
    deploy new observers=0 reconfiguredVoters=5
    check 5
    say "5 servers shrink to 3"
    documented 'members remove'
    deploy new replicas=3 reconfiguredVoters=3
    documented 'delete pvc data-zkfast-3'
    check 3
}

install_chart() {
    say "the $1 chart is installed"
    deploy "$@"
}

scene_operations() {
    enter_namespace operations
    install_chart new admin.enabled=true
    start_writers operations
    check 3
    delete_leader
    delete_volume
    scale
    leave_namespace
}

scene_upgrade() {
    enter_namespace upgrade
    on_node ctr --namespace k8s.io images import /archives/old.tar > /dev/null
    install_chart old admin.enabled=true
    start_writers upgrade
    check 3
    say "helm upgrade"
    deploy new
    check 3
    say "a rolling restart after the upgrade"
    deploy new podAnnotations.restarted=once
    check 3
    [[ $(kubectl get service zkfast -o 'jsonpath={.spec.selector}') = *zkfast-ensemble* ]] ||
        stop "the Service still selects by name only"
    leave_namespace
}

compose() { ZKFAST_IMAGE=zkfast:new DOCKER_HOST=unix://$PWD/docker.sock docker-compose -f "$repository/packaging/container/compose.yaml" "$@"; }

# This scene comes last, because Docker's firewall rules can cut off the pods.
scene_compose() {
    local service
    say "docker compose up"
    on_node 'systemctl start docker && docker load --quiet --input /archives/new.tar'
    # The client sees the published ports, and not the containers' names, as on Docker's host.
    on_node -f -N -o ExitOnForwardFailure=yes -L "$PWD/docker.sock:/run/docker.sock" -L{2181:127.0.0.1:2181,2182:127.0.0.1:2182,2183:127.0.0.1:2183} &> logs/ssh
    compose up --wait
    start_writer compose none 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183
    check_writers
    for service in zoo1 zoo2 zoo3; do
        say "the container $service is replaced"
        compose up --wait --force-recreate "$service"
        check_writers
    done
    stop_writers
    say "the data survives docker compose down"
    compose down
    compose up --wait
    zkfast cli --server 127.0.0.1:2181 stat /compose/1 > /dev/null
    compose down --volumes
}
