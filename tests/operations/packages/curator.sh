#!/bin/bash
# Replaces all pods under Curator clients in another namespace.
# $1 is "fresh", with a TLS client, a certificate renewal and an assigned user, or "reconfigured", for an ensemble with
# reconfigEnabled from whose server lines an operator removes the client ports.
set -euxo pipefail

set=zkfast service=zkfast-members
# shellcheck source=tests/operations/packages/imitated-pods.sh
. "${0%/*}/imitated-pods.sh"

# Writes a Secret as cert-manager does, whose keys are not in PKCS8.
issue() {
    mkdir -p secrets/keys
    openssl pkey -traditional -in tls/server.pem > secrets/keys/tls.key
    openssl x509 -in tls/server.pem > secrets/keys/tls.crt
    cat tls/trusted.pem > secrets/keys/ca.crt
}
is_renewed() { { openssl s_client -connect zkfast-0:2281 < /dev/null || true; } | openssl x509 | cmp - secrets/keys/tls.crt; }

if [ "$1" = fresh ]; then
    start_clients zkfast.zoo:2181 zkfast.zoo:2281
    echo dataDir=/data > tls.cfg
    zkfast secure tls.cfg --name zkfast.zoo
    issue
    render pod --set tls.secretName=keys,tls.quorum=require,fixedUser=false,logStorage.enabled=true
    serve pod.json 0 1 2
    rm tls/server.pem
    zkfast secure tls.cfg --name zkfast.zoo
    issue
    check_clients
    retry is_renewed
    ls claims/data-log-zkfast-0/version-2/log.*
else
    start_clients zkfast.zoo:2181
    create_administrator
    render pod --set admin.enabled=true
    sed 's/:3888/&;2181/g; s/clientPort=2181 //' pod.json > ports.json
    serve ports.json 0 1 2
    replace pod.json 2 1 0
    remove_ports() {
        local lines
        mapfile -t lines < <(enter zkfast-0 zkfast cli -waitforconnection config | sed -n 's/;.*//p')
        [ ${#lines[@]} = 0 ] || enter zkfast-0 zkfast members add --force "${lines[@]}"
        enter zkfast-0 zkfast cli config | grep 'participant$'
    }
    retry remove_ports
    # A container that restarts keeps the zoo.cfg that the reconfig wrote.
    stop_container 1
    start_container 1
    await_ready 1
fi

check_clients
for pod in 2 1 0; do
    replace pod.json $pod
    check_clients
done
