#!/bin/bash
# Translates the variables and directories of Bitnami's and Confluent's ZooKeeper images for docker-entrypoint.sh.
#
#   other-images.sh NAMES ENTRY_POINT COMMAND...
#
# NAMES lists the variables that are set and that the official image lacks. No message contains a password.
set -euf -o pipefail

warn() { echo "docker-entrypoint.sh: $*" >&2; }
stop() { warn "$@"; exit 2; }

# Bitnami's variables after ZOO_, with their keys. Those of TLS are in translate_tls.
bitnami_keys=(PORT_NUMBER=clientPort PEER_TYPE=peerType MAX_CNXNS=maxCnxns MAX_SESSION_TIMEOUT=maxSessionTimeout SNAPCOUNT=snapCount
    PRE_ALLOC_SIZE=preAllocSize AUTOPURGE_INTERVAL=autopurge.purgeInterval AUTOPURGE_RETAIN_COUNT=autopurge.snapRetainCount
    ADMIN_SERVER_ADDRESS=admin.serverAddress ADMIN_SERVER_PORT_NUMBER=admin.serverPort)
bitnami_switches=(ENABLE_ADMIN_SERVER=admin.enableServer RECONFIG_ENABLED=reconfigEnabled LISTEN_ALLIPS_ENABLED=quorumListenOnAllIPs
    FIPS_MODE=fips-mode)
# Confluent's variable for a key is ZOOKEEPER_ and the key's words in capitals.
confluent_keys=({client,secureClient}Port{,Address} tickTime {init,sync,globalOutstanding}Limit preAllocSize snapCount maxClientCnxns
    {min,max}SessionTimeout fsync.warningthresholdms autopurge.{snapRetainCount,purgeInterval} syncEnabled electionAlg leaderServes
    cnxTimeout forceSync jute.maxbuffer skipACL quorumListenOnAllIPs clientCnxnSocket serverCnxnFactory 4lw.commands.whitelist
    X509AuthenticationProvider.superUser authProvider.{x509,sasl,1} client.portUnification sslQuorum ssl.authProvider
    admin.{enableServer,serverAddress,serverPort,idleTimeout,commandURL} ssl{,.quorum}.{key,trust}Store.{location,password,type}
    ssl{,.quorum}.{clientAuth,protocol,enabledProtocols,ciphersuites,context.supplier.class,hostnameVerification,crl,ocsp}
    ssl{,.quorum}.handshakeDetectionTimeoutMillis)
# The keys that the entry point writes itself.
declare -A official=([tickTime]=ZOO_TICK_TIME [initLimit]=ZOO_INIT_LIMIT [syncLimit]=ZOO_SYNC_LIMIT [maxClientCnxns]=ZOO_MAX_CLIENT_CNXNS
    [autopurge.purgeInterval]=ZOO_AUTOPURGE_PURGEINTERVAL [autopurge.snapRetainCount]=ZOO_AUTOPURGE_SNAPRETAINCOUNT
    [admin.enableServer]=ZOO_ADMINSERVER_ENABLED [standaloneEnabled]=ZOO_STANDALONE_ENABLED
    [4lw.commands.whitelist]=ZOO_4LW_COMMANDS_WHITELIST [dataDir]=ZOO_DATA_DIR [dataLogDir]=ZOO_DATA_LOG_DIR)
restricting='AUTH|SASL|JAAS|KERBEROS|SSL|TLS|SECURE|ACL|(PORT|SERVER)_?ADDRESS|ALLOW|ENFORCE|WHITELIST'

# The variables that no rule has used yet, the lines of zoo.cfg, and the variable that each line comes from.
declare -A unused=() settings=() origins=()
for name in $1; do unused[$name]=1; done
names=$1
shift
is_server=
[[ ! ${2:-} =~ (^|/)(zkServer.sh|zkfast)$ ]] || is_server=1
# is_foreign is set once a rule has used a variable. $volume is the other image's data directory, if the server uses it.
is_foreign='' volume='' jaas='' root_acl='' login=()

# Sets $value to the variable $1, or to the content of the file that $1_FILE names. Fails if the result is empty.
take() {
    local file=$1_FILE
    [ -z "${unused[$1]:-}${unused[$file]:-}" ] || is_foreign=1
    unset "unused[$1]" "unused[$file]"
    value=${!1:-}
    [ -z "${!file:-}" ] || value=$(cat "${!file}") || stop "cannot read the file in $file as user $EUID."
    [ -n "$value" ]
}

is_on() {
    take "$1" || return
    case ${value,,} in
        yes | true | 1) ;;
        no | false | 0) false ;;
        *) stop "$1 must be yes or no." ;;
    esac
}

# Adds the lines $2... on behalf of the variable $1.
put() {
    local line
    for line in "${@:2}"; do settings[${line%%=*}]=${line#*=} origins[${line%%=*}]=$1; done
}

# Sets the key $2 to the variable $1, or else to the default $3 if there is one.
copy() { if take "$1" || [ $# = 3 ]; then put "$1" "$2=${value:-$3}"; fi; }

# Marks the variables of a feature that is off as used.
skip() { for name; do unset "unused[$name]" "unused[${name}_FILE]"; done; }

has_data() { [ -n "$(find "$1/version-2" -name "${2:-*}.*" -print -quit 2> /dev/null)" ]; }

# Uses the other image's directories $1 and $2, unless the server was given a directory or already has data there.
use_directories() {
    if [[ $ZOO_DATA_DIR = "$1" && $ZOO_DATA_LOG_DIR = /datalog && ! -d /datalog/version-2 ]]; then
        : # The variable only repeats the other image's default.
    elif [ "$ZOO_DATA_DIR" != /data ] || has_data /data; then
        [ "$ZOO_DATA_DIR" = "$1" ] || warn "using the data in $ZOO_DATA_DIR. To use $1, set ZOO_DATA_DIR=$1 and ZOO_DATA_LOG_DIR=$2."
        return
    fi
    volume=$1 ZOO_DATA_DIR=$1 ZOO_DATA_LOG_DIR=$2
    if has_data "$1" snapshot && [ ! -d "$2/version-2" ]; then
        stop "$1 has snapshots, but the transaction log is not in $2, so recent writes would be lost. Mount the old log volume too."
    elif has_data "$1" snapshot && ! has_data "$2" log; then
        warn "$2 has no transaction log. If the old server had a separate log volume, stop this one and mount it."
    fi
}

# Converts the list of HOST:PORT:PORT[:ROLE][::ID] in the variable $1. $2 is the variable with the server's id, and $3 ends each line.
translate_servers() {
    local entry id=0 lines=()
    if take "$2"; then export ZOO_MY_ID=$value; fi
    take "$1" && [[ "$1 $value" != "ZOO_SERVERS "*=* ]] || return 0
    for entry in ${value//[,;]/ }; do
        [[ $entry =~ ^([^=]+:[0-9]+:[0-9]+(:observer|:participant)?)(::([0-9]+))?$ ]] || stop "$1: '$entry' is not HOST:PORT:PORT."
        id=${BASH_REMATCH[4]:-$((id + 1))}
        lines+=("server.$id=${BASH_REMATCH[1]}$3")
    done
    # The entry point writes no line for a space, and its default for an empty value.
    export ZOO_SERVERS=' '
    [ ${#lines[@]} -gt 1 ] || return 0
    put "$1" "${lines[@]}"
    [ -n "${ZOO_MY_ID:-}" ] || [ "$2" = ZOO_SERVER_ID ] || stop "$1 needs $2."
    if [ -n "${ZOO_MY_ID:-}" ] && [ -f "$ZOO_DATA_DIR/myid" ] && [ "$(< "$ZOO_DATA_DIR/myid")" != "$ZOO_MY_ID" ]; then
        stop "$2 is $ZOO_MY_ID, but $ZOO_DATA_DIR/myid has another id. Mount this server's own volume, or correct $2."
    fi
}

# Prints the JAAS section $1, whose options follow as NAME=VALUE.
section() {
    local option valid='^[A-Za-z0-9_.$-]+=([^"\\]|\\.)*$'
    for option in "${@:2}"; do
        [[ $option =~ $valid && $option != *\$\{* ]] ||
            stop "the JAAS section $1 cannot hold ${option%%=*}. A name has letters, digits and _.-; a password needs \\ before \" and \\, and has no \${."
    done
    printf '%s { org.apache.zookeeper.server.auth.DigestLoginModule required' "$1"
    # Backslashes keep their meaning as escapes, as in Bitnami's image.
    for option in "${@:2}"; do printf ' %s="%s"' "${option%%=*}" "${option#*=}"; done
    printf '; };'
}

# Adds the JAAS section $1 for the lists $2_USERS and $2_PASSWORDS, and the section $3 for $4_USER and $4_PASSWORD.
translate_logins() {
    local index user options=()
    take "$2_USERS" || true
    read -ra users <<< "${value//[,;]/ }"
    take "$2_PASSWORDS" || true
    read -ra passwords <<< "${value//[,;]/ }"
    [ ${#users[@]} = ${#passwords[@]} ] || stop "$2_PASSWORDS needs one password for each name in $2_USERS."
    for index in "${!users[@]}"; do options+=("user_${users[index]}=${passwords[index]}"); done
    jaas+=$(section "$1" "${options[@]}")$'\n'
    if take "$4_USER" && user=$value && take "$4_PASSWORD"; then jaas+=$(section "$3" "username=$user" "password=$value")$'\n'; fi
}

# Translates the stores in the variables $1_..., to keys with the prefix $2.
translate_tls() {
    local store
    for store in key trust; do
        copy "$1_${store^^}STORE_FILE" "$2.${store}Store.location"
        copy "$1_${store^^}STORE_PASSWORD" "$2.${store}Store.password"
        copy "$1_${store^^}STORE_TYPE" "$2.${store}Store.type"
    done
}

translate_bitnami() {
    local row key users passwords
    for row in "${bitnami_keys[@]}"; do copy "ZOO_${row%=*}" "${row#*=}"; done
    for row in "${bitnami_switches[@]}"; do
        name=ZOO_${row%=*}
        if is_on "$name"; then put "$name" "${row#*=}=true"; elif [ -n "$value" ]; then put "$name" "${row#*=}=false"; fi
    done
    if take ZOO_LOG_LEVEL; then export ZKFAST_LOG=${ZKFAST_LOG:-${value,,}}; fi
    if is_on ZOO_ENABLE_PROMETHEUS_METRICS; then
        put ZOO_ENABLE_PROMETHEUS_METRICS metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
        copy ZOO_PROMETHEUS_METRICS_PORT_NUMBER metricsProvider.httpPort
    fi
    if is_on ZOO_TLS_CLIENT_ENABLE; then
        copy ZOO_TLS_PORT_NUMBER secureClientPort 3181
        copy ZOO_TLS_CLIENT_AUTH ssl.clientAuth
        translate_tls ZOO_TLS_CLIENT ssl
    fi
    if is_on ZOO_TLS_QUORUM_ENABLE; then
        put ZOO_TLS_QUORUM_ENABLE sslQuorum=true
        copy ZOO_TLS_QUORUM_CLIENT_AUTH ssl.quorum.clientAuth
        translate_tls ZOO_TLS_QUORUM ssl.quorum
    fi
    skip ZOO_HC_TIMEOUT ZOO_{PROMETHEUS_METRICS,TLS}_PORT_NUMBER ZOO_TLS_{,QUORUM_}CLIENT_AUTH \
        ZOO_TLS_{CLIENT,QUORUM}_{KEY,TRUST}STORE_{FILE,PASSWORD,TYPE}
    if is_on ZOO_ENABLE_AUTH; then
        put ZOO_ENABLE_AUTH authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
        translate_logins Server ZOO_SERVER Client ZOO_CLIENT
        for name in "${users[@]}"; do root_acl+=${root_acl:+,}sasl:$name:cdrwa; done
        login=("username=${users[0]:-}" "password=${passwords[0]:-}")
    fi
    for name in ALLOW_ANONYMOUS_LOGIN ALLOW_EMPTY_PASSWORD; do
        is_on $name || [ -z "$value" ] || [ -n "$jaas" ] || stop "$name=$value needs ZOO_ENABLE_AUTH=yes."
    done
    if is_on ZOO_ENABLE_QUORUM_AUTH; then
        put ZOO_ENABLE_QUORUM_AUTH quorum.auth.{enable,learnerRequire,serverRequire}Sasl=true
        translate_logins QuorumServer ZOO_QUORUM_SERVER QuorumLearner ZOO_QUORUM_LEARNER
    fi
    for name in $names; do
        key=${name#ZOO_CFG_}
        [ "$key" = "$name" ] || copy "$name" "${key//_/.}"
    done
    # The image has no /bitnami, so it is a mount. Without a log directory, Bitnami's log is in the data directory.
    if [ -d /bitnami ]; then
        row=$ZOO_DATA_LOG_DIR
        [ "$row" != /datalog ] || has_data /datalog || row=
        use_directories /bitnami/zookeeper/data "${row:-/bitnami/zookeeper/data}"
    fi
    ZOO_DATA_LOG_DIR=${ZOO_DATA_LOG_DIR:-$ZOO_DATA_DIR}
    translate_servers ZOO_SERVERS ZOO_SERVER_ID ";${settings[clientPort]:-2181}"
}

translate_confluent() {
    local key letters entry index log=/var/lib/zookeeper/log
    local -A keys=()
    for key in "${confluent_keys[@]}"; do
        letters=${key//./}
        keys[ZOOKEEPER${letters^^}]=$key
    done
    for name in $names; do
        letters=${name//_/}
        # Confluent misspells OCSP.
        key=${keys[${letters/%OCPS/OCSP}]:-}
        [ -z "$key" ] || copy "$name" "$key"
    done
    for key in group weight; do
        index=0
        take "ZOOKEEPER_${key^^}S" || continue
        for entry in ${value//;/ }; do put "ZOOKEEPER_${key^^}S" "$key.$((++index))=$entry"; done
    done
    if take ZOOKEEPER_LOG4J_ROOT_LOGLEVEL; then export ZKFAST_LOG=${ZKFAST_LOG:-${value,,}}; fi
    export SERVER_JVMFLAGS="${KAFKA_OPTS:-} ${EXTRA_ARGS:-} ${SERVER_JVMFLAGS:-}"
    if [ -d /var/lib/zookeeper ]; then
        # If only the data directory is mounted, a new log goes there, so that it outlives the container.
        [ -d $log ] || mountpoint -q /var/lib/zookeeper || log=${ZOO_DATA_LOG_DIR/#\/datalog//var/lib/zookeeper/data/log}
        use_directories /var/lib/zookeeper/data "$log"
    fi
    translate_servers ZOOKEEPER_SERVERS ZOOKEEPER_SERVER_ID ''
}

# Reports that the variable $1 has no effect, for the reason $2.
not_applied() {
    local content=${!1:-}
    if [[ ( -n $is_foreign || ( -n $is_server && -z $is_official ) ) && ${1^^} =~ $restricting &&
        ( $1 = *ALLOW* || ! ${content,,} =~ ^(false|no)$ ) ]]; then
        stop "$1 may restrict access, but $2. The server does not start without that protection. Unset $1 if you do not need it."
    fi
    warn "$1 is ignored: $2."
}

# A new Bitnami ensemble with users admits only those users to these znodes. The marker survives an interrupted first start.
restrict_root() {
    local path reply
    local -x CLIENT_JVMFLAGS=-Djava.security.auth.login.config=$ZOO_CONF_DIR/first_login.conf JVMFLAGS=
    (umask 077 && section Client "${login[@]}" > "$ZOO_CONF_DIR/first_login.conf")
    for path in / /zookeeper /zookeeper/quota; do
        # Version 0: a server that has lost its volume must not overwrite an ACL that was set later.
        until reply=$(zkfast cli --server "localhost:${settings[clientPort]:-2181}" setAcl -v 0 $path "$root_acl" 2>&1); do
            [[ ! ${reply,,} =~ version|permission ]] || break
            [ $SECONDS -lt 30 ] || { warn "$path is still open to all clients; retrying: $reply"; SECONDS=0; }
            sleep 0.2
        done
    done
    rm "$ZOO_DATA_DIR/restrict-root" "$ZOO_CONF_DIR/first_login.conf"
}

# A container that is configured for the official image keeps that image's defaults.
is_official=${ZOO_MY_ID:-}
[[ ${ZOO_SERVERS:-} != *=* ]] || is_official=1
# Many Compose files mix the variables of several images, so the list of servers, security settings and data take precedence.
is_confluent() {
    [ -z "${ZOO_SERVERS:-}" ] || return
    [ -z "${ZOOKEEPER_SERVERS:-}${unused[ZOOKEEPER_SECURE_CLIENT_PORT]:-}${unused[ZOOKEEPER_CLIENT_PORT]:+${KAFKA_OPTS:-}}" ] || return 0
    if has_data /var/lib/zookeeper/data && ! has_data /data && [ ! -d /bitnami/zookeeper/data ]; then return 0; fi
    [[ ! -d /bitnami && -z $is_official && $names != *ZOO_SERVER* ]] || return
    [ -d /var/lib/zookeeper/data ] || grep -qxE 'ZOOKEEPER_((SECURE_)?CLIENT_PORT|SERVER_ID)' <<< "$names"
}
if is_confluent; then
    is_official=
    translate_confluent
    is_on ALLOW_ANONYMOUS_LOGIN || [ -z "$value" ] || unused[ALLOW_ANONYMOUS_LOGIN]=1
    owner=1000:1000 plain_port=2181
    [ -z "${settings[secureClientPort]:-}" ] || plain_port=
else
    translate_bitnami
    owner=1001:0 plain_port=2181
    [[ -z $is_foreign || -n $is_official ]] || export ZOO_4LW_COMMANDS_WHITELIST=${ZOO_4LW_COMMANDS_WHITELIST:-srvr,mntr}
fi
for name in ZOO_HEAP_SIZE ZOOKEEPER_{REQUIRE_CLIENT_AUTH_SCHEME,JAAS_LOGIN_RENEW}; do
    [ -z "${unused[$name]:-}" ] || warn "$name is ignored: it is no setting of ZooKeeper."
    skip "$name"
done
if [[ ! -f $ZOO_CONF_DIR/zoo.cfg && "${ZOO_CFG_EXTRA:-}" != *dataDir=* ]] && ! has_data "${settings[dataDir]:-$ZOO_DATA_DIR}"; then
    for old in /bitnami/zookeeper/data /var/lib/zookeeper/data "${ZOOKEEPER_DATA_DIR:-}"; do
        ! has_data "$old" || stop "the server would start empty, although $old has data. Set ZOO_DATA_DIR and ZOO_DATA_LOG_DIR."
    done
fi
for name in $names; do
    [ -z "${unused[$name]:-}" ] || not_applied "$name" "this image does not support it here (put keys of zoo.cfg into ZOO_CFG_EXTRA)"
done
if [ -f "$ZOO_CONF_DIR/zoo.cfg" ]; then
    for key in "${!settings[@]}"; do
        # The name after authProvider is arbitrary, and a reconfig moves the server lines to another file.
        pattern=${key/#authProvider.*/authProvider.*}
        [[ ! $key =~ ^(server\.|clientPort) ]] || pattern+='|dynamicConfigFile'
        grep -qE "^ *($pattern) *=" "$ZOO_CONF_DIR/zoo.cfg" || not_applied "${origins[$key]}" "the existing $ZOO_CONF_DIR/zoo.cfg lacks $key"
    done
fi

if [[ -n $is_foreign && -z $is_official ]]; then
    [ "$ZOO_INIT_LIMIT $ZOO_SYNC_LIMIT" != "5 2" ] || ZOO_INIT_LIMIT=10 ZOO_SYNC_LIMIT=5
    [ "$ZOO_STANDALONE_ENABLED" != true ] || export ZOO_SERVERS=' '
    # The AdminServer would bypass a restriction of the client ports.
    if [[ "${!settings[*]} ${SERVER_JVMFLAGS:-}" =~ auth|secureClientPort|clientPortAddress && ${settings[admin.enableServer]:-} != true ]]; then
        : "${settings[admin.serverAddress]:=127.0.0.1}"
    fi
fi
# The entry point's default server line would open port 2181.
if [[ ${ZOO_SERVERS:-} = ' ' || ( -z ${ZOO_SERVERS:-} && ${!settings[*]} = *lientPort* ) ]]; then
    export ZOO_SERVERS=' '
    [ -z "$plain_port" ] || : "${settings[clientPort]:=$plain_port}"
fi
lines=()
for key in "${!settings[@]}"; do
    if [ -n "${official[$key]:-}" ]; then export "${official[$key]}=${settings[$key]}"; else lines+=("$key=${settings[$key]}"); fi
done
ZKFAST_TRANSLATED=$(printf '%s\n' "${lines[@]}" | sort)
export ZKFAST_TRANSLATED

# The server runs as the owner of the other image's files, so that the other image can use them again.
if [ -z "$volume" ]; then
    owner=1000:1000
elif [ -d "$volume/version-2" ] && [ "$(stat -c %u "$volume/version-2")" != 0 ]; then
    owner=$(stat -c %u:%g "$volume/version-2")
fi
[ -z "$volume" ] || mkdir -p "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" || stop "user $EUID cannot write to the volume. Change its owner."
if [ -n "$jaas" ]; then
    file=$ZOO_CONF_DIR/zoo_jaas.conf
    # A mounted file stays. Otherwise a changed password takes effect at the next start.
    if ! mountpoint -q "$file"; then
        (umask 077 && rm -f "$file" && printf %s "$jaas" > "$file") || stop "cannot write $file as user $EUID."
        [ $EUID != 0 ] || chown "$owner" "$file"
    fi
    export SERVER_JVMFLAGS="-Djava.security.auth.login.config=$file ${SERVER_JVMFLAGS:-}"
    # For the tools that are run in the container later.
    [ -e "$ZOO_CONF_DIR/java.env" ] || echo "CLIENT_JVMFLAGS=\"-Djava.security.auth.login.config=$file \$CLIENT_JVMFLAGS\"" > "$ZOO_CONF_DIR/java.env"
fi
if [ -n "$root_acl" ] && [ "${ZOO_MY_ID:-1}" = 1 ]; then
    has_data "$ZOO_DATA_DIR" || touch "$ZOO_DATA_DIR/restrict-root"
    if [ -e "$ZOO_DATA_DIR/restrict-root" ] && [[ ${*:2} =~ zkServer.sh|zkfast ]]; then restrict_root & fi
fi
if [[ -n $volume && $EUID = 0 && -n $is_server ]]; then
    chown -R "$owner" "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" "$ZOO_LOG_DIR"
    [ -f "$ZOO_CONF_DIR/zoo.cfg" ] || chown "$owner" "$ZOO_CONF_DIR"
    exec setpriv --reuid "${owner%:*}" --regid "${owner#*:}" --clear-groups "$@"
fi
exec "$@"
