#!/bin/bash
# Starts the services in compose.json through the image's entry point, and runs their health checks.
set -euo pipefail

set=container service=compose
# shellcheck source=tests/operations/packages/pod-network.sh
. "${0%/*}/pod-network.sh"

# Sets $words to the lines that the filter $2 prints for service $1.
query() { mapfile -t words < <(jq -r ".services.zoo$1 | $2" compose.json); }

for id in 1 2 3; do
    echo "10.0.0.1$id zoo$id" >> hosts
    query $id '.environment | to_entries[] | "\(.key)=\(.value)"'
    start $id env "${words[@]}" ./entry-point zkServer.sh start-foreground
done
for id in 1 2 3; do
    await $id 8080/readyz
    query $id '.healthcheck.test[1:][]'
    retry ip netns exec "$set-$id" "${words[@]}"
done
retry "$program" members list --server zoo1:2181 | grep '3 of 3 voters'
# Curator would connect to these client addresses, which the host cannot resolve.
members=$(retry "$program" cli --server zoo1:2181 config)
[[ $members = *zoo3* && $members != *';'* ]]
