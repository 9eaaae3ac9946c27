#!/bin/bash
# Runs the command $@ as three pods, each with its host name, network and volumes, and asks their probes as a kubelet would.
# shellcheck disable=SC2154  # container.rs sets the variables, from the manifest
set -euo pipefail

chmod 755 .
cp "$program" zkServer.sh
cp "$entry_point" entry-point
PATH=$PWD:$PATH
mount -t tmpfs none /run
touch hosts
mount --bind hosts /etc/hosts
ip link add bridge0 type bridge
ip address add 10.0.0.254/24 dev bridge0
ip link set bridge0 up

# Starts pod $1 with the command that follows. Its name resolves only from now on.
start() {
    local pod=$set-$1
    ip netns add "$pod"
    ip link add "veth$1" type veth peer name eth0 netns "$pod"
    ip link set "veth$1" master bridge0 up
    ip -n "$pod" address add "10.0.0.1$1/24" dev eth0
    ip -n "$pod" link set eth0 up
    ip -n "$pod" link set lo up
    echo "10.0.0.1$1 $pod.$service $pod" >> hosts
    cp -R volumes "$pod"
    chown -R 1000:1000 "$pod"
    # shellcheck disable=SC2016  # for the inner shell
    ip netns exec "$pod" unshare --uts sh -c 'hostname "$0" && mount --bind "$0" volumes && exec "$@"' "$pod" \
        setpriv --reuid 1000 --regid 1000 --clear-groups "${@:2}" &
}

passes() { curl --silent --fail --noproxy '*' --max-time 5 --output /dev/null "http://10.0.0.1$1:$2"; }
# Polled, as probes are.
await() { for _ in $(seq 600); do if passes "$@"; then return; fi; sleep 0.05; done; echo "pod $1 fails $2" >&2; false; }

start 0 "$@"
await 0 "$startupProbe"
passes 0 "$livenessProbe"
if passes 0 "$readinessProbe"; then echo "ready without a quorum" >&2; exit 1; fi
start 1 "$@"
start 2 "$@"
for pod in 0 1 2; do
    await $pod "$readinessProbe"
    test "$(cat "$set-$pod/data/myid")" = $((pod + 1))
done
"$program" cli -server 10.0.0.10:2181 create /shared value
"$program" cli -server 10.0.0.12:2181 sync /shared
"$program" cli -server 10.0.0.12:2181 get /shared | grep value
passes 1 7000/metrics
