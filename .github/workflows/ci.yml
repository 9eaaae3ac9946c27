# Calls the same commands as a contributor. This workflow passes actionlint, but has never run on GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  # New advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  # Each job builds once, and runs no debugger.
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "0"

jobs:
  all-tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tools come from Debian 12. The tests mount disk images, and create namespaces and cgroups.
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns host --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/compilers
      - run: git config --global --add safe.directory '*'
      - run: rustup component add clippy rustfmt
      - run: echo madvise > /sys/kernel/mm/transparent_hugepage/enabled
      - run: .ci/run

  lints-and-cargo-doc:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100 --component clippy,rustfmt && rustup default 1.100
      - uses: ./.github/actions/compilers
      - run: tests/run --lint

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100 && rustup default 1.100
      - uses: ./.github/actions/compilers
      - run: tests/run --advisories

  # Arm reorders memory accesses that x86-64 and its emulators keep in order.
  aarch64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100 && rustup default 1.100
      - uses: ./.github/actions/compilers
      - run: cargo test --locked --workspace
      - run: tests/run overlap::soak
      - run: tests/run --unsafe
