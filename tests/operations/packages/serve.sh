#!/bin/bash
# Starts a server with the command $@, uses it with the zkfast and loadgen on PATH and with the command $PROBE, and stops it.
set -euf -o pipefail

"$@" &
# Polled: the server may run in a container or under an emulator.
until zkfast cli create /released hello 2> /dev/null; do kill -0 $!; sleep 0.2; done
test "$(zkfast cli get /released)" = hello
loadgen --writes 500/s --warmup 0s --duration 1s --verify --fail-if 'errors>0' --quiet
${PROBE:-}
kill $!
wait $!
