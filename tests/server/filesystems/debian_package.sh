#!/bin/bash
# Moves data out of the reach of Debian's zookeeper package with the command that `zkfast check` prints. Runs
# in a mount namespace and an empty working directory. Arguments: the program, and a free port.
set -euxo pipefail
zkfast=$1 port=$2
mount -t tmpfs none /var/lib
mkdir -p /var/lib/dpkg/info
trap '"$zkfast" stop zoo.cfg' EXIT

# Arguments: the number of directories to move, and their lines in zoo.cfg.
move_and_purge() {
    local count=$1 report
    shift
    rm -rf /var/lib/zookeeper* /var/lib/dpkg/info/*
    install -d -m 750 /var/lib/zookeeper
    echo 7 > package-myid
    ln -s "$PWD/package-myid" /var/lib/zookeeper/myid
    printf '%s\n' "clientPort=$port" clientPortAddress=127.0.0.1 admin.enableServer=false "$@" | tee zoo.cfg > apache.cfg
    "$zkfast" start zoo.cfg
    "$zkfast" cli --server "127.0.0.1:$port" create /kept value
    "$zkfast" stop zoo.cfg
    # Without the package, these are ordinary directories.
    "$zkfast" check zoo.cfg

    echo 'rm -rf /var/lib/zookeeper' > /var/lib/dpkg/info/zookeeper.postrm
    if report=$("$zkfast" check zoo.cfg); then exit 1; fi
    [ "$(grep -c 'error .*dpkg --purge zookeeper would delete the data' <<< "$report")" = "$count" ]
    sed -n 's/.*as root, run: //p' <<< "$report" | sh -e
    "$zkfast" check zoo.cfg
    # A copy of the old zoo.cfg still leads to the data.
    [[ $("$zkfast" verify apache.cfg) = *'start: succeeds'* && -e /var/lib/zookeeper/version-2/snapshot.0 ]]

    sh /var/lib/dpkg/info/zookeeper.postrm
    rm package-myid
    [ "$(stat -c %a /var/lib/zookeeper-data) $(< /var/lib/zookeeper-data/myid)" = '750 7' ]
    "$zkfast" start zoo.cfg
    [ "$("$zkfast" cli --server "127.0.0.1:$port" get /kept)" = value ]
    "$zkfast" stop zoo.cfg
}

move_and_purge 1 dataDir=/var/lib/zookeeper
move_and_purge 1 'dataDir = /var/lib/zookeeper/' dataLogDir=/var/lib/zookeeper
move_and_purge 2 dataDir=/var/lib/zookeeper dataLogDir=/var/lib/zookeeper/log

# Follows the advice in the log of a first start, which is written before there is any data.
follow_log() {
    printf '%s\n' "clientPort=$port" clientPortAddress=127.0.0.1 admin.enableServer=false dataDir=/var/lib/zookeeper > zoo.cfg
    ZOO_LOG_DIR=$PWD/$1 "$zkfast" start zoo.cfg
    "$zkfast" cli --server "127.0.0.1:$port" create /kept value
    "$zkfast" stop zoo.cfg
    sed -n 's/.*as root, run: //p' "$1"/* | sh -e
    sh /var/lib/dpkg/info/zookeeper.postrm
    "$zkfast" start zoo.cfg
    [ "$("$zkfast" cli --server "127.0.0.1:$port" get /kept)" = value ]
    "$zkfast" stop zoo.cfg
}

rm -rf /var/lib/zookeeper*
follow_log plain
# The data stays on the volume to which a link leads.
rm -rf /var/lib/zookeeper*
mkdir 'a & b'
ln -s "$PWD/a & b" /var/lib/zookeeper
follow_log linked
[ ! -e /var/lib/zookeeper-data ]
