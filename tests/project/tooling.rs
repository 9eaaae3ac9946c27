//! The scripts behind `tests/run` choose the right files and tools. Each test runs them in a copy.

use std::process::Command;
use support::script;

/// Runs shell commands in a directory that has only the scripts, and returns their output.
fn in_copy(commands: &str) -> String {
    let home = support::directory();
    let copy = r#"mkdir tests && cp -R "$0"/tests/{lint.sh,tools,interop} tests"#;
    let mut shell = Command::new("bash");
    shell.args(["-ec", &format!("{copy}\n{commands}")]).arg(support::repository());
    script::transcript(shell.current_dir(home.path()).env_remove("ZKFAST_SKIPPED"))
}

#[test]
#[ignore = "needs git"]
fn new_scripts_are_linted_without_being_listed() {
    let lists = in_copy(
        r#"git init --quiet
        mkdir benches
        touch 'benches/new one.py' tests/new.py benches/new.{sh,bash} benches/new-but-listed.py new.txt
        echo '#!/usr/bin/env python3' > benches/new-python
        echo '#!/bin/sh -e' > benches/new-shell
        echo 'mypy  benches/new-but-listed.py' >> tests/tools/unchecked.txt
        . tests/lint.sh
        for linter in shellcheck ruff mypy; do files_for $linter | grep new | paste -sd ,; done"#,
    );
    let expected = [
        "benches/new-shell,benches/new.bash,benches/new.sh",
        "benches/new one.py,benches/new-but-listed.py,benches/new-python,tests/new.py",
        "benches/new one.py,benches/new-python",
    ];
    assert_eq!(Vec::from_iter(lists.lines()), expected);
}

#[test]
#[ignore = "needs python"]
fn only_the_named_needs_are_downloaded() {
    let requests = in_copy(
        r#"mkdir stubs
        printf '#!/bin/sh\necho "$@" >> %s/requests' "$PWD" > stubs/apt-get
        chmod +x stubs/apt-get
        printf '%s\n' 'absent-1 one # first' 'absent-2 two # second' 'sh three # third' \
            'absent-4 Four-4 manual # second' > tests/tools/packages.txt
        PATH=$PWD/stubs:$PATH
        tests/tools/install root third
        tests/tools/install second secnd 2>&1 | grep -q 'unexpected argument secnd'
        [ ! -e requests ]
        # It fails, because the stub delivers nothing.
        tests/tools/install second | grep Downloading.the
        grep -o 'install .*' requests
        target/tools/bin/absent-4 2>&1 | grep -o 'installed: .*'"#,
    );
    let expected = "Downloading the Debian packages\ninstall --download-only two\n";
    assert_eq!(requests, format!("{expected}installed: install Four 4\n"));
}

/// Debian's zookeeper-bin installs its programs outside of `PATH`.
#[test]
#[ignore = "needs namespaces, python, root"]
fn installed_c_client_is_found() {
    if !support::skip::is_root_to("mount over /usr") {
        return;
    }
    let output = in_copy(
        r#"mkdir -p package/{etc,usr/lib/zookeeper/bin}
        printf '#!/bin/sh\necho installed' > package/usr/lib/zookeeper/bin/cli_mt
        chmod +x package/usr/lib/zookeeper/bin/cli_mt
        tests/tools/overlay "$PWD/package" sh -c 'tests/tools/install --offline; target/tools/bin/cli_mt'"#,
    );
    assert_eq!(output, "installed\n");
}
