#!/bin/bash
# Runs every `kubectl exec` of docs/kubernetes.md in pods that have the chart's user, variables and mounts, with TLS.
# $@ are the image's variables.
# shellcheck disable=SC2154  # chart.rs sets the variables
set -euxo pipefail
umask 022

set=zkfast service=zkfast-members entry_point=$repository/packaging/container/docker-entrypoint.sh image_variables=("$@")
# shellcheck source=tests/operations/packages/pod-network.sh
. "${0%/*}/pod-network.sh"

ln zkServer.sh zkfast
printf '%s\n' "127.0.0.1 localhost" "10.0.0.10 zkfast $service" >> hosts
digest=$(printf %s super:secret | openssl dgst -sha1 -binary | base64)
secret=(ZKFAST_DIGEST=super:secret "SERVER_JVMFLAGS=-Dzookeeper.DigestAuthenticationProvider.superDigest=super:$digest")

# Creates pod $1 from the specification in the file $2. The pod's user can write only to the volumes.
create() {
    local root=$set-$1 path
    connect "$1"
    cp "$2" "$root.json"
    for path in /usr /bin /lib /lib64 /etc /dev /proc /sys; do
        if [ -e $path ]; then mkdir -p "$root$path" && mount --rbind $path "$root$path"; fi
    done
    mkdir "$root/programs"
    ln zkfast zkServer.sh "$root/programs"
    cp entry-point "$root/docker-entrypoint.sh"
    for path in $(jq -r '.containers[0].volumeMounts[].mountPath' "$2"); do install -d -g 1000 -m 775 "$root$path"; done
    if [ -d "$root/tls" ]; then
        install -g 1000 -m "$(printf %o "$(jq '.volumes[].secret.defaultMode // empty' "$2")")" tls/{server,ca,trusted}.pem "$root/tls"
    fi
}

# Runs a command in the pod named $1. Without a command, runs the container's own.
enter() {
    local variables words=("${@:2}")
    mapfile -t variables < <(jq -r '.containers[0].env[] | "\(.name)=\(.value)"' "$1.json")
    [ $# -gt 1 ] || eval "words=($(jq -r '.containers[0].command | @sh' "$1.json"))"
    # shellcheck disable=SC2016  # for the inner shell
    ip netns exec "$1" unshare --uts sh -c 'hostname "$0" && exec "$@"' "$1" \
        chroot --userspec "$(jq -r '.securityContext | "\(.runAsUser):\(.runAsGroup)"' "$1.json")" "$1" \
        /usr/bin/env -i -C "$(jq -r '.containers[0].workingDir // "/"' "$1.json")" PATH=/programs:/usr/bin:/bin \
        "${image_variables[@]}" "${secret[@]}" "${variables[@]}" "${words[@]}"
}

# Starts the servers $2... from the specification in the file $1.
serve() {
    local pod
    for pod in "${@:2}"; do
        create "$pod" "$1"
        enter "$set-$pod" &
        running[pod]=$!
    done
    for pod in "${@:2}"; do await "$pod" 8080/readyz; done
}

# Replaces the servers $2... one at a time, as the update job does. A new pod has lost the configuration that a reconfig wrote.
replace() {
    local pod
    for pod in "${@:2}"; do
        ip netns pids "$set-$pod" | xargs kill
        wait "${running[pod]}"
        rm "$set-$pod"/conf/*
        cp "$1" "$set-$pod.json"
        enter "$set-$pod" &
        running[pod]=$!
        await "$pod" 8080/readyz
    done
}

job=$set-9
kubectl() { enter "${2/job\/restore/$job}" "${@:4}"; }
grep -E 'kubectl exec|zkfast secure' "$repository/docs/kubernetes.md" > not-run
# Runs the page's command that contains $1.
documented() {
    local line
    line=$(grep -e "$1" not-run)
    sed -i "/$1/d" not-run
    eval "${line/FILE/${file:-}}"
}
client() { zkfast cli --server zkfast:2281 --ca tls/ca.pem --cert tls/client.pem "$@"; }

documented secure
serve three.json 0 1 2
documented setAcl
client create /app kept
documented 'backup -'
enter zkfast-0 zkfast verify - < local.backup
enter zkfast-0 zkfast restore - --data-dir /tmp/restored < local.backup

create 9 backup.json
enter $job
enter $job zkfast verify - < local.backup
client delete /app
file=$(documented ' ls ')
documented FILE
client get /app | grep kept

documented 'members add'
serve five.json 3 4
replace five.json 2 1 0
for pod in 0 1 2 3 4; do await $pod 8080/readyz; done
documented 'members promote'
retry enter zkfast-0 zkfast members list | grep '5 of 5 voters'
documented 'members remove'
retry enter zkfast-0 zkfast members list | grep '3 of 3 voters'
diff /dev/null not-run
