#!/bin/sh
# Writes zoo.cfg and myid from the variables of the official ZooKeeper image, unless they exist, and runs the command.
# The Dockerfile has the defaults. Without pathname expansion: '*' is a value of the whitelist.
set -euf

stop() { echo "docker-entrypoint.sh: $*" >&2; exit 2; }

# The commands of Bitnami's and Confluent's images.
case ${1:-$0} in /run.sh | /opt/bitnami/scripts/zookeeper/run.sh | /etc/confluent/docker/run) set -- zkServer.sh start-foreground ;; esac

# Their variables and volumes. other-images.sh runs this script again, with further lines of zoo.cfg in ZKFAST_TRANSLATED.
official='(CONF|DATA|DATA_LOG|LOG)_DIR|MY_ID|TICK_TIME|(INIT|SYNC)_LIMIT|MAX_CLIENT_CNXNS|(STANDALONE|ADMINSERVER)_ENABLED|CFG_EXTRA'
official="^ZOO_($official|AUTOPURGE_(PURGEINTERVAL|SNAPRETAINCOUNT)|4LW_COMMANDS_WHITELIST|LOG4J_PROP|DATADIR_AUTOCREATE_DISABLE|SERVERS=.*)="
# Kubernetes sets these for a Service with a name such as zookeeper.
service_links='^[^=]*(_SERVICE_(HOST|PORT)|_PORT_[0-9]+_(TCP|UDP)|_PORT=(tcp|udp)://)'
others=$(env | grep -E '^(ZOO_|ZOOKEEPER_|ALLOW_ANONYMOUS_LOGIN|ALLOW_EMPTY_PASSWORD)[A-Za-z0-9_]*=.' |
    grep -vE "$official|$service_links" | cut -d = -f 1 | sort)
if [ -n "$others" ] || [ -d /bitnami/zookeeper ] || { [ -d /var/lib/zookeeper/data ] && [ ! -f "$ZOO_CONF_DIR/zoo.cfg" ]; }; then
    [ -n "${ZKFAST_TRANSLATED+set}" ] || exec "$(dirname "$(readlink -f "$0")")/other-images.sh" "$others" "$0" "$@"
fi
translated=${ZKFAST_TRANSLATED:-}
unset ZKFAST_TRANSLATED

# Volumes come with root as their owner; the server does not run as root.
case "$(id -u) ${1:-}" in
    "0 zkServer.sh" | "0 zkfast")
        chown -R zookeeper "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" "$ZOO_LOG_DIR"
        ZKFAST_TRANSLATED=$translated exec setpriv --reuid zookeeper --regid zookeeper --init-groups "$0" "$@"
        ;;
esac

# shellcheck disable=SC2086  # ZOO_SERVERS and ZOO_CFG_EXTRA are lists of words, a line each
configuration() {
    printf '%s=%s\n' \
        dataDir "$ZOO_DATA_DIR" \
        dataLogDir "$ZOO_DATA_LOG_DIR" \
        tickTime "$ZOO_TICK_TIME" \
        initLimit "$ZOO_INIT_LIMIT" \
        syncLimit "$ZOO_SYNC_LIMIT" \
        autopurge.snapRetainCount "$ZOO_AUTOPURGE_SNAPRETAINCOUNT" \
        autopurge.purgeInterval "$ZOO_AUTOPURGE_PURGEINTERVAL" \
        maxClientCnxns "$ZOO_MAX_CLIENT_CNXNS" \
        standaloneEnabled "$ZOO_STANDALONE_ENABLED" \
        admin.enableServer "$ZOO_ADMINSERVER_ENABLED"
    for line in ${ZOO_SERVERS:-server.1=localhost:2888:3888;2181} \
        ${ZOO_4LW_COMMANDS_WHITELIST:+"4lw.commands.whitelist=$ZOO_4LW_COMMANDS_WHITELIST"} ${translated:+"$translated"} ${ZOO_CFG_EXTRA:-}; do
        printf '%s\n' "$line"
    done
}

# Writes standard input to the file $1, whole or not at all: the next start would keep half a file.
write() {
    { cat > "$1.new" && sync "$1.new" && mv "$1.new" "$1"; } ||
        stop "cannot write $1 as user $(id -u). Mount a directory that this user may write, or mount the file."
}

[ -f "$ZOO_CONF_DIR/zoo.cfg" ] || configuration | write "$ZOO_CONF_DIR/zoo.cfg"
[ -f "$ZOO_DATA_DIR/myid" ] || printf '%s\n' "${ZOO_MY_ID:-1}" | write "$ZOO_DATA_DIR/myid"

# The value of the key $1 in zoo.cfg.
setting() { tr -d '\r' < "$ZOO_CONF_DIR/zoo.cfg" | sed -n "s/^ *$1 *[=:] *\(.*[^ ]\) *$/\1/p" | tail -n 1; }

# Whether the directory $1 is on a mount that the next container gets too. A tmpfs or an anonymous
# volume is not.
is_persistent() {
    existing=$1
    while [ ! -e "$existing" ]; do existing=$(dirname -- "$existing"); done
    findmnt --noheadings --raw --output TARGET,FSTYPE,FSROOT --target "$existing" | tail -n 1 |
        grep -qvE '^/ | tmpfs |/volumes/([^/]+/)?[0-9a-f]{64}(/_data)?$'
}

data=$(setting dataDir) logs=$(setting dataLogDir)
if [ -n "$data" ] && [ -n "$logs" ] && is_persistent "$data" && ! is_persistent "$logs"; then
    printf '%s %s\n' "docker-entrypoint.sh: warning: $data is on a mounted volume, but the transaction log in" \
        "$logs is not. If this container is killed and replaced, writes are lost. Mount a volume at $logs too." >&2
fi

# The AdminServer of the official image listens on all addresses. zkfast's default, loopback, is out of reach of a published port.
# Any other source of this setting overrides the variable; a line in zoo.cfg would do so with a warning.
if ! grep -q '^[^#]*admin\.serverAddress' "$ZOO_CONF_DIR/zoo.cfg"; then
    export ZKFAST_DEFAULT_FLAGS=-Dzookeeper.admin.serverAddress=0.0.0.0
fi

exec "$@"
