name: Compilers
description: Installs the compilers that README.md requires for the tests, apart from Rust.
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    - uses: actions/setup-go@v6
      with:
        go-version-file: tests/interop/go.mod
        cache: false
    - uses: actions/setup-node@v6
      with:
        node-version: "26"
    - uses: mamba-org/setup-micromamba@v2
      with:
        environment-name: gcc
        create-args: gcc=16
        init-shell: none
    - name: Put GCC and Maven on PATH
      shell: bash
      env:
        MAVEN: 3.10.3
      run: |
        cd "$RUNNER_TEMP"
        curl --fail --silent --show-error \
          "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$MAVEN/apache-maven-$MAVEN-bin.tar.gz" | tar -xz
        mkdir gcc
        # With the system's headers and libraries, instead of conda-forge's.
        printf '#!/bin/sh\nexec "%s" --sysroot=/ "$@"\n' "$MAMBA_ROOT_PREFIX/envs/gcc/bin/gcc" > gcc/cc
        chmod +x gcc/cc
        printf '%s\n' "$PWD/gcc" "$PWD/apache-maven-$MAVEN/bin" >> "$GITHUB_PATH"
