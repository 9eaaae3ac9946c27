#!/bin/bash
# Runs the protocol and storage tests on aarch64 code, under emulation on other machines. Run packaging/release first.
# Emulation tests neither memory ordering nor io_uring.
set -euo pipefail

cd "$(dirname "$0")/../../.."
# shellcheck source=tests/operations/packages/harness.sh
. tests/operations/packages/harness.sh

tar -C "$work" --strip-components 1 -xf "$packages/zkfast-$version-linux-aarch64.tar.gz"
write_loader aarch64 "$work/loader"
write_loader aarch64 "$work/zkfast" "$work/bin/zkfast"
status=0
CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=$work/loader cross_cargo aarch64 test --no-fail-fast --lib -p zkfast-wire -p zkfast-storage || status=1
# The tests of unreadable blocks cannot run under emulation, and the summary lists them.
[ "$HOSTTYPE" = aarch64 ] || export ZKFAST_EMULATED=1 CI=false
ZKFAST_PROGRAM=$work/zkfast tests/run --no-install server::{protocol,storage}:: || status=1
exit $status
