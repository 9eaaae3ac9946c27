#!/bin/bash
# The shell of Confluent's image, which many health checks call: zkCli.sh with the server as its first argument.

if [ $# = 0 ]; then
    echo "USAGE: $0 zookeeper_host:port[/path] [-zk-tls-config-file file] [args...]"
    exit 1
fi
# Kafka has no JLine, so its shell prints no prompts.
export ZKFAST_JLINE=false
export CLIENT_JVMFLAGS="${CLIENT_JVMFLAGS:-} ${KAFKA_OPTS:-}"

# The option may stand anywhere, even after the command.
words=()
while [[ $# != 0 && $1 != -zk-tls-config-file ]]; do
    words+=("$1")
    shift
done
[ $# != 0 ] || exec zkCli.sh -server "${words[@]}"
if [ $# = 1 ]; then
    echo "-zk-tls-config-file needs the name of a file." >&2
    exit 1
fi

# Kafka has its own names for the properties of ZooKeeper's client. It verifies host names only for "HTTPS".
properties=$(sed -E '/^\s*zookeeper\.ssl\./ {
    s/^\s*zookeeper\.ssl\.client\.enable/zookeeper.client.secure/
    s/^\s*(zookeeper\.ssl\.(key|trust))store/\1Store/
    s/^\s*(zookeeper\.ssl\.)enabled\.protocols/\1enabledProtocols/
    s/^\s*(zookeeper\.ssl\.)cipher\.suites/\1ciphersuites/
    s/^\s*(zookeeper\.ssl\.(crl|ocsp))\.enable/\1/
    s/^\s*(zookeeper\.ssl\.)endpoint\.identification\.algorithm[ =:]*https\s*$/\1hostnameVerification=true/I
    s/^\s*(zookeeper\.ssl\.)endpoint\.identification\.algorithm.*/\1hostnameVerification=false/
}' -- "$2") || exit 1
exec zkCli.sh -client-configuration /dev/fd/3 -server "${words[@]}" "${@:3}" 3<<< "$properties"
