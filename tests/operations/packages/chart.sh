#!/bin/bash
# Runs every `kubectl exec` of docs/kubernetes.md in pods that have the chart's user, variables and mounts, with TLS and SASL.
# shellcheck disable=SC2154  # mod.rs sets $repository
set -euxo pipefail

set=zkfast service=zkfast-members
# shellcheck source=tests/operations/packages/imitated-pods.sh
. "${0%/*}/imitated-pods.sh"

create_administrator
create_logins
values=admin.enabled=true,backup.enabled=true,tls.secretName=keys,tls.quorum=require
values+=,sasl.secretName=logins,sasl.clients=require,sasl.quorum=require
render three --set $values
render five --set $values,replicas=5,observers=2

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
anonymous() { zkfast cli --server zkfast:2281 --ca tls/ca.pem --cert tls/client.pem "$@"; }
client() { CLIENT_JVMFLAGS=-Djava.security.auth.login.config=client.jaas anonymous "$@"; }

documented secure
cp -R tls secrets/keys
serve three.json 0 1 2
documented setAcl
client create /app kept
if anonymous get /app; then exit 1; fi
documented 'backup -'
enter zkfast-0 zkfast verify - < local.backup
enter zkfast-0 zkfast restore - --data-dir /tmp/restored < local.backup

create 9 three-backup.json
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
