#!/bin/bash
# Runs the image as Docker does, as root, with Bitnami's and Confluent's variables and volumes.
# $1 is "files" to check what the entry point writes and reports, "servers" to start single servers, or
# "ensemble" to start Confluent's three servers. The rules have their own tests in crates/config.
set -euxo pipefail

set=zoo service=compose
# shellcheck source=tests/operations/packages/imitated-pods.sh
. "${0%/*}/imitated-pods.sh"

echo zookeeper:x:1000:1000::: > passwd
echo zookeeper:x:1000: > group
mount --bind passwd /etc/passwd
mount --bind group /etc/group
jq -n '{securityContext: {runAsUser: 0}, containers: [{command: []}]}' > container.json
# Asserts that the command $3... fails with the exit code $1, and prints the text $2.
fails() {
    local output status=0
    output=$("${@:3}" 2>&1) || status=$?
    [[ $status = "$1" && $output = *"$2"* ]]
}
needs_login() { fails 1 'Session closed because client failed to authenticate' zkfast cli "$@"; }
# 7 is curl's exit code if it cannot connect.
is_closed() { fails 7 '' "$@"; }
has_formed() { zkfast members list --server zoo-1:32181 | grep '3 of 3 voters'; }

if [ "$1" = ensemble ]; then
    create_logins
    cp client.jaas image
    for id in 1 2 3; do
        create $id container.json
        mkdir -p zoo-$id/var/lib/zookeeper/{data,log}
        enter zoo-$id ZOOKEEPER_SERVER_ID=$id ZOOKEEPER_CLIENT_PORT=32181 'ZOOKEEPER_SERVERS=zoo-1:2888:3888;zoo-2:2888:3888;zoo-3:2888:3888' \
            ZOOKEEPER_AUTH_PROVIDER_SASL=org.apache.zookeeper.server.auth.SASLAuthenticationProvider \
            'KAFKA_OPTS=-Djava.security.auth.login.config=/client.jaas -Dzookeeper.sessionRequireClientSASLAuth=true' \
            /docker-entrypoint.sh /etc/confluent/docker/run &
    done
    CLIENT_JVMFLAGS=-Djava.security.auth.login.config=client.jaas retry has_formed
    retry compgen -G 'zoo-1/var/lib/zookeeper/log/version-2/log.*'
    needs_login --server zoo-1:32181 ls /
    is_closed passes 1 8080/livez
    exit
fi

if [ "$1" = servers ]; then
    create_logins
    cp client.jaas image
    # Starts container $1 with the variables $2...
    start_server() { enter "zoo-$1" "${@:2}" /docker-entrypoint.sh zkServer.sh start-foreground & }
    await_server() { enter "zoo-$1" cub zk-ready localhost:2181 60; }
    for id in 1 2 3 4 5 6 7; do create $id container.json; done

    flags='-Djava.security.auth.login.config=/client.jaas -Dzookeeper.sessionRequireClientSASLAuth=true
        -Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider'
    mixed=(ZOOKEEPER_CLIENT_PORT=2181 "KAFKA_OPTS=$flags" 'ZOO_SERVERS=server.1=zoo-1:2888:3888;2181')
    start_server 1 "${mixed[@]}"
    await_server 1
    CLIENT_JVMFLAGS=-Djava.security.auth.login.config=client.jaas zkfast cli --server zoo-1:2181 create /a
    needs_login --server zoo-1:2181 create /b
    enter zoo-1 "${mixed[@]}" zookeeper-shell localhost:2181 ls / | tail -n 1 | grep -xF '[a, zookeeper]'
    is_closed passes 1 8080/livez
    enter zoo-1 "${mixed[@]}" zkfast check | tee out
    grep 'sessionRequireClientSASLAuth  *true .* in KAFKA_OPTS' out
    grep 'clientPort  *2181 .* from ZOOKEEPER_CLIENT_PORT' out

    printf '%s\n' dataDir=/bitnami/zookeeper/data clientPort=2181 > zoo-2/conf/zoo.cfg
    start_server 2 ALLOW_ANONYMOUS_LOGIN=yes
    await_server 2
    is_closed passes 2 8080/livez
    fails 1 'connection refused' enter zoo-2 cub zk-ready localhost:2182 0

    # The name of server 1 has an old pod's address for longer than Apache's three attempts to bind it.
    echo '10.0.0.99 moved' >> hosts
    bitnami=(ALLOW_ANONYMOUS_LOGIN=yes 'ZOO_SERVERS=moved:2888:3888,zoo-4:2888:3888')
    start_server 3 "${bitnami[@]}" ZOO_SERVER_ID=1
    retry test -e zoo-3/data/version-2
    # No event marks the absence of an exit.
    sleep 5
    names=$(sed s/10.0.0.99/10.0.0.13/ hosts)
    echo "$names" > hosts
    start_server 4 "${bitnami[@]}" ZOO_SERVER_ID=2
    await_server 3
    is_closed enter zoo-3 curl --silent localhost:8080/livez

    script='export ZOO_PORT=2181 ZOO_SERVERS=server.7=zoo-5:2888:3888 ZOO_MY_ID=7
        /opt/bitnami/scripts/zookeeper/run.sh'
    enter zoo-5 /docker-entrypoint.sh bash -c "$script" &
    await_server 5
    grep -x 7 zoo-5/data/myid

    # The variables win over a leftover flag, for the server and for the tools.
    printf '%s { org.apache.zookeeper.server.auth.DigestLoginModule required %s; };\n' \
        Server 'user_retired="old"' Client 'username="retired" password="old"' | tee old.conf zoo-6/old.conf > zoo-7/conf/zoo_jaas.conf
    users=(ZOO_ENABLE_AUTH=yes ZOO_SERVER_USERS=app ZOO_SERVER_PASSWORDS=secret ZOO_CLIENT_USER=app ZOO_CLIENT_PASSWORD=secret)
    leftover=JVMFLAGS=-Djava.security.auth.login.config=old.conf
    start_server 6 "${users[@]}" "$leftover"
    # With the user's own files, the root is restricted to users who can log in, and the tools log in.
    echo 'export JVMFLAGS=-Xmx1g' > zoo-7/conf/java.env
    start_server 7 "${users[@]}"
    await_server 6
    enter zoo-6 "${users[@]}" "$leftover" zkCli.sh whoami | grep 'sasl: app'
    fails 1 'authentication failed' env "$leftover" zkfast cli --server zoo-6:2181 whoami
    await_server 7
    env "$leftover" zkfast cli --server zoo-7:2181 whoami | grep 'sasl: retired'
    retry fails 1 'Insufficient permission' zkfast cli --server zoo-7:2181 ls /
    enter zoo-7 "${users[@]}" zookeeper-shell localhost:2181 create /mine
    cmp old.conf zoo-7/conf/zoo_jaas.conf
    exit
fi

# In the place of the server, a script prints its user and its configuration.
cat > image/usr/local/bin/zkServer.sh <<'END'
#!/bin/sh
echo "user=$(id -u)" && cat /conf/* && echo "myid=$(cat "$ZOO_DATA_DIR/myid")"
END
create 0 container.json
restart() { enter zoo-0 "$@" /docker-entrypoint.sh zkServer.sh > out 2>&1 || echo "exit=$?" >> out; cat out >&2; }
run() { find zoo-0/{conf,data} -type f -delete && restart "$@"; }
has() { for line; do grep -qxF -- "$line" out; done; }
lacks() { fails 1 '' grep -E "$1" out; }
stops() { has exit=2; grep "^docker-entrypoint.sh: .*$1" out; }

run ALLOW_ANONYMOUS_LOGIN=yes ZOO_SERVER_ID=2 ZOO_SERVERS=a:2888:3888,0.0.0.0:2888:3888 ZOO_AUTOPURGE_INTERVAL=4 ZOO_CFG_a_b=c
has user=1000 myid=2 'server.2=0.0.0.0:2888:3888;2181' autopurge.purgeInterval=4 initLimit=10 a.b=c dataDir=/data
lacks 'localhost|warning|Interval=0'
run 'ZOO_SERVERS=[::1]:1:2::5 b:1:2:observer::7' ZOO_PORT_NUMBER=2182 ZOO_HEAP_SIZE=512
has 'server.5=[::1]:1:2;2182' 'server.7=b:1:2:observer;2182'
grep 'ZOO_HEAP_SIZE is ignored' out
tls=(ZOO_TLS_CLIENT_ENABLE=true ZOO_TLS_CLIENT_KEYSTORE_FILE=/k 'ZOO_TLS_CLIENT_KEYSTORE_PASSWORD=a b*')
restart "${tls[@]}"
stops 'ZOO_TLS.*zoo.cfg lacks'
run "${tls[@]}"
restart "${tls[@]}"
has secureClientPort=3181 clientPort=2181 ssl.keyStore.location=/k 'ssl.keyStore.password=a b*' admin.serverAddress=127.0.0.1
lacks warning
run ZOOKEEPER_SECURE_CLIENT_PORT=2182 ZOOKEEPER_SSL_CIPHER_SUITES=a ZOOKEEPER_SSL_OCPS=true ZOOKEEPER_TICK_TIME=9 'ZOOKEEPER_GROUPS=1:2;3'
has secureClientPort=2182 ssl.ciphersuites=a ssl.ocsp=true tickTime=9 group.2=3
lacks '2181|warning'

run ZOO_ENABLE_AUTH=yes ZOO_SERVER_USERS=a,b ZOO_SERVER_PASSWORDS=hidden
stops ZOO_SERVER_PASSWORDS
lacks hidden
run ZOO_MY_ID=1 ZOOKEEPER_SECURE_CLIENT_PORT=2182 ZOOKEEPER_REQUIRE_CLIENT_AUTH_SCHEME=sasl
has secureClientPort=2182
lacks 2181

install -D /dev/null zoo-0/var/lib/zookeeper/data/version-2/snapshot.0
run ZOOKEEPER_CLIENT_PORT=2181
stops 'log volume'
mkdir -p zoo-0/var/lib/zookeeper/log/version-2
run
has dataDir=/var/lib/zookeeper/data dataLogDir=/var/lib/zookeeper/log
run ZOO_MY_ID=1
has dataDir=/var/lib/zookeeper/data
run ZOO_DATA_DIR=/logs
stops 'would start empty'
rm -r zoo-0/var/lib/zookeeper/{log,data/*}
run
has dataLogDir=/var/lib/zookeeper/data/log

install -d -o 1234 zoo-0/bitnami/zookeeper/data/version-2
run
has user=1234 data{,Log}Dir=/bitnami/zookeeper/data
run ZOO_DATA_DIR=/bitnami/zookeeper/data
has dataLogDir=/bitnami/zookeeper/data
run ZOO_SERVER_ID=2 ZOO_SERVERS=a:1:2,b:1:2
stops 'another id'
rm zoo-0/conf/zoo.cfg -f
chown 1000 zoo-0/conf
install -D /dev/null zoo-0/data/version-2/snapshot.0
touch zoo-0/bitnami/zookeeper/data/version-2/snapshot.0
restart ALLOW_ANONYMOUS_LOGIN=yes
has dataDir=/data
grep 'using the data in /data' out
