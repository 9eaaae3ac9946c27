#!/bin/sh
# Writes zoo.cfg and myid from the container's variables, unless they exist, and runs the command.
# crates/host/src/container has the rules.

# The commands of Bitnami's and Confluent's images.
bitnami=/opt/bitnami/scripts/zookeeper/run.sh
confluent=/etc/confluent/docker/run
case ${1:-$0} in
    "$bitnami" | "$confluent") set -- zkServer.sh start-foreground ;;
    /run.sh) [ -e /run.sh ] || set -- zkServer.sh start-foreground ;;
esac

# A script that calls one of them may first set variables. Both are links to this file.
case "$*" in
    *"$bitnami"* | *"$confluent"*) exec "$@" ;;
esac

exec zkfast --entry-point "$@"
