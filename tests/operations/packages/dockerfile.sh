#!/bin/bash
# Builds the whole Dockerfile, including its compile stage, and serves a client from the image. Needs root.
set -euo pipefail

cd "$(dirname "$0")/../../.."
# shellcheck source=tests/operations/packages/harness.sh
. tests/operations/packages/harness.sh

tests/tools/install --release
# The stand-in image below has no rustup, with which the build would add this tool.
llvm_tool llvm-profdata --version > /dev/null
toolchain=$(rustc --print sysroot)
certificates=/etc/ssl/certs/ca-certificates.crt
bootstrap_image debian:bookworm-slim
# This machine's toolchain stands in for that of the official Rust image.
bootstrap_image "$(sed -n 's/^FROM \(rust:[^ ]*\).*/\1/p' packaging/container/Dockerfile)" --include=ca-certificates,gcc,libc6-dev,openssl \
    --customize-hook="copy-in '$toolchain/bin' '$toolchain/lib' /usr/local" --customize-hook="upload $certificates $certificates"
build_dockerfile --tag zkfast:compiled | tee "$work/build.log"
grep -q '^training: ' "$work/build.log" || { echo "the image was built without profile-guided optimization" >&2; exit 1; }
test_image zkfast:compiled
