#!/bin/bash
# Runs every `kubectl exec` of docs/kubernetes.md and docs/reference/packages.md, and the steps that restore the ensemble. The pods
# have the chart's user, variables and mounts, with TLS and SASL.
# shellcheck disable=SC2154  # mod.rs sets $repository
set -euxo pipefail

set=zkfast service=zkfast-members
# shellcheck source=tests/operations/packages/imitated-pods.sh
. "${0%/*}/imitated-pods.sh"
# shellcheck source=tests/operations/packages/imitated-kubectl.sh
. "${0%/*}/imitated-kubectl.sh"

create_administrator
create_logins
values=admin.enabled=true,backup.enabled=true,tls.secretName=keys,tls.quorum=require
values+=,sasl.secretName=logins,sasl.clients=require,sasl.quorum=require
render three --set $values
render five --set $values,replicas=5,observers=2

pages=("$repository"/docs/{kubernetes,reference/packages}.md)
grep -hE 'kubectl exec|zkfast secure' "${pages[@]}" > not-run
# Runs the commands $1, with $file in the place of FILE.
run_printed() {
    test -n "$1"
    grep -vxF "$1" not-run > still-not-run || [ $? = 1 ]
    mv still-not-run not-run
    eval "${1/FILE/${file:-}}"
}
# Runs the pages' command that contains $1.
documented() { run_printed "$(grep -F -e "$1" not-run)"; }
# Runs the pages' block that contains $1.
documented_block() { run_printed "$(awk -v text="$1" -f "$repository/tests/kubernetes/block.awk" "${pages[@]}")"; }
anonymous() { zkfast cli --server zkfast:2281 --ca tls/ca.pem --cert tls/client.pem "$@"; }
client() { CLIENT_JVMFLAGS=-Djava.security.auth.login.config=client.jaas anonymous "$@"; }

# Runs the shell in the pod $1, against its own server.
member() { enter "zkfast-$1" zkfast cli "${@:2}"; }

# Runs the step that restores each of the $1 pods. All must print the same zxid, and none may run a server.
restore_pods() {
    local number
    documented_block 'for pod in' > restored
    grep '^Its zxid' restored | uniq -c | grep "^ *$1 "
    for ((number = 0; number < $1; number++)); do
        refused 'curl: (7)' curl --silent --show-error --noproxy '*' --max-time 5 "http://10.0.0.1$number:8080/livez"
    done
}

# Checks that the ensemble has $1 members, and that each has the state in which /app was "kept" and accepts a write.
check_restored() {
    local number
    for ((number = 0; number < $1; number++)); do
        await $number 8080/readyz
        test "$(< "claims/data-zkfast-$number/data/myid")" = $((number + 1))
        test "$(member $number get /app)" = kept
        test "$(member $number ls /)" = '[app, zookeeper]'
        test "$(member $number config | grep -c '^server')" = "$1"
        member $number create "/app/written-$1-$number"
    done
}

documented secure
cp -R tls secrets/keys
serve three.json 0 1 2
documented 'zkfast status' > printed-status
grep 'http://127.0.0.1:8080/#login=' printed-status
client create /app kept
refused 'failed to authenticate' anonymous get /app
documented '> local.backup'
enter zkfast-0 zkfast verify - < local.backup
enter zkfast-0 zkfast restore - --data-dir /tmp/restored < local.backup

create 9 three-backup.json
enter zkfast-9
enter zkfast-9 zkfast verify - < local.backup
client delete /app
file=$(documented ' ls ' | tail -n 1)
documented '/app FILE'
client get /app | grep kept

documented 'members add'
serve five.json 3 4
replace five.json 2 1 0
for pod in 0 1 2 3 4; do await $pod 8080/readyz; done

enter zkfast-9
file=$(enter zkfast-9 ls | tail -n 1)

# The 5 servers return to a point in their own history.
apply five.json 5
client set /app later
zxid=$(client stat /app | sed -n 's/^mZxid = //p')
client create /later
member 0 sync /
documented_block 'pods='
retry test -e zkfast-0.volumes/conf/zoo.cfg
documented_block --history
options="--before $zxid"
restore_pods 5
documented_block '"delete"'
check_restored 5

documented 'members promote'
retry enter zkfast-0 zkfast members list | grep '5 of 5 voters'
documented 'members remove'
retry enter zkfast-0 zkfast members list | grep '3 of 3 voters'

# The 3 servers return to the job's backup of 5 members, after their volumes are lost.
apply three.json 3
for pod in 3 4; do stop_container $pod; done
client set /app later
client create /later
documented_block 'cat FILE'
documented_block 'pods='
documented_block 'delete pvc/'
kubectl delete pvc/data-zkfast-2 pod/zkfast-2
# Only the remaining volume has a record of the first restore's epoch.
documented_block 'for pod in' > restored 2>&1 || true
grep 'nothing was restored. Restore every server with --epoch 4000' restored
# Without that volume, only the values list the current members.
kubectl delete pvc/data-zkfast-0 pod/zkfast-0
# shellcheck disable=SC2034  # for the page's commands
options='--epoch 4000'
restore_pods 3
documented_block '"delete"'
check_restored 3
diff /dev/null not-run
