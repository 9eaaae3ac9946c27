#!/bin/bash
# Follows docs/kubernetes.md with pods that run the command $@: an administrator, the backup job, a handover and scaling.
# shellcheck disable=SC2154  # kubernetes.rs sets the variables, from the manifests
set -euxo pipefail

# shellcheck source=tests/operations/packages/pod-network.sh
. "${0%/*}/pod-network.sh"

members() { zkfast members "$@" --server zkfast-0:2181; }
line() { echo "$1=zkfast-$(($1 - 1)).$service:2888:3888:observer"; }
job() { (cd backups && KEEP=2 sh -ec "$backup"); }

digest=$(printf %s super:secret | openssl dgst -sha1 -binary | base64)
export SERVER_JVMFLAGS=-Dzookeeper.DigestAuthenticationProvider.superDigest=super:$digest
ZOO_CFG_EXTRA=${ZOO_CFG_EXTRA/snapshot.enabled=false/snapshot.enabled=true}
ZOO_CFG_EXTRA=${ZOO_CFG_EXTRA/reconfigEnabled=false/reconfigEnabled=true}
for pod in 0 1 2; do ZKFAST_DIGEST=super:secret start $pod "$@"; done
for pod in 0 1 2; do await $pod 8080/readyz; done
for pod in 0 1 2; do zkfast cli -server zkfast-$pod:2181 create /kept-$pod; done

# Without the password nothing is handed out, and a failed job deletes no backup.
mkdir backups
touch backups/zkfast-{1997,1998,1999}.backup
export ZKFAST_DIGEST=super:wrong
refused 'this needs a super user' job
refused 'this needs a super user' zkfast handover --server "$MEMBERS"
refused 'may not write /zookeeper/config' members add "$(line 4)"
test -e backups/zkfast-1997.backup

ZKFAST_DIGEST=super:secret
job
files=(backups/*.backup)
test "${#files[@]} ${files[0]}" = "2 backups/zkfast-1999.backup"
zkfast restore "${files[1]}" --data-dir restored
zkfast snapshot dump restored | grep /kept-0

members add "$(line 4)" "$(line 5)"
ZOO_SERVERS+=" server.$(line 4) server.$(line 5)"
for pod in 3 4; do start $pod "$@"; done
for pod in 3 4; do await $pod 8080/readyz; done
members promote 4 5
retry members list | grep '5 of 5 voters'
members remove 4 5
retry members list | grep '3 of 3 voters'
retry zkfast handover --server "$MEMBERS"
