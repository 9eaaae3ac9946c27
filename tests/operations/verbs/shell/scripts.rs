//! The shell in scripts: binary values, errors, transactions, and input that Apache's zkCli.sh accepts.

use super::Bench;
use std::{fs, os::unix::fs::symlink, process::Command};
use support::Ran;

/// Runs a line of bash, in which `cli` and `zkCli` are the shell under its two names, connected to the server.
pub(super) fn bash(bench: &Bench, line: &str) -> Ran {
    let link = bench.home.path().join("zkCli.sh");
    if !link.exists() {
        symlink(support::program(), link).expect("a link");
    }
    let functions =
        r#"cli() { "$0" cli -server $ADDRESS "$@"; }; zkCli() { ./zkCli.sh -server $ADDRESS "$@"; }"#;
    let mut command = Command::new("bash");
    command.args(["-eo", "pipefail", "-c", &format!("{functions}; {line}"), support::program()]);
    Ran::of(command.env("ADDRESS", bench.server.address.to_string()).current_dir(bench.home.path()), "")
}

/// Danger: a value gains a line break, or loses bytes that are not UTF-8.
#[test]
fn any_bytes_survive_set_and_get_through_pipes() {
    let bench = Bench::new();
    assert_eq!(bench.script("create /v\nget -raw /v").ok(), "");
    for value in [Vec::new(), b"\xef\xbb\xbf a\r\n\n".to_vec(), (0..=255).cycle().take(200_000).collect()] {
        fs::write(bench.home.path().join("value"), &value).expect("a file");
        bash(&bench, "cat value | cli set /v -file -; cli get -raw /v | cmp - value").ok();
        assert!(bench.server.client(10_000).get("/v", false).expect("data").0 == Some(value));
    }
    bash(&bench, "cli create --file value /w world:anyone:r; cli get --raw /w | cmp - value").ok();
    bash(&bench, "base64 value | cli set -b /v -file -; cli get -raw /v | cmp - value").ok();
    bench.run("set /w x").fails(1, "Insufficient permission");
    bench.run("set /v -file missing").fails(1, "Cannot read missing");
    bench.run("set /v -file /dev/zero").fails(1, "exceeds 64 MiB");
    bench.run("set /v data -file value").fails(1, "Too many arguments");
    bench.run("get -raw -s /v").fails(1, "cannot be combined");
    bench.script("set /v -file -").fails(1, "Standard input carries the commands");
}

/// Danger: a script deletes the original after its copy has failed.
#[test]
fn script_stops_at_exit_or_at_the_first_error() {
    let bench = Bench::new();
    let script = "# it's a comment\ncreate /a #fff\n  # another\nget /missing\ndelete /a";
    Ran::of(&mut bench.command(&["-e"]), script).fails(1, "/missing\nStopped at line 4.");
    bench.script("export /a /no/directory/file\ndeleteall /a").fails(1, "line 1. With --keep-going");
    bash(&bench, r"printf 'get /missing\ndelete /a' | zkCli -e").fails(1, "Stopped at line 1.");
    for end in ["", "quit\ndelete /a", "exit 0", "quit now\ndelete /a"] {
        let ran = bench.keep_going(&format!("get /missing\n# comment\nget /a\n{end}"));
        assert_eq!((ran.code, ran.out.as_str()), (1, "#fff\n"), "{ran:?}");
    }
    assert!(bash(&bench, r"printf 'get /missing\nget /a' | zkCli").ok().contains("\n#fff\n"));
    assert_eq!(bench.script("exit 7\ndelete /a").code, 7);
    bench.script("exit now\ndelete /a").fails(1, "0 to 255");
    assert_eq!(bench.script("get /a\nexit").ok(), "#fff\n");
}

#[test]
fn create_p_creates_missing_parents() {
    let bench = Bench::new();
    bench.script("create /a\ncreate /a/b kept\nsetAcl /a world:anyone:r").ok();
    assert_eq!(bench.run("create -p -s -e /a/b/c/d/ x").err, "Created /a/b/c/d/0000000000\n");
    assert_eq!(bench.script("get /a/b\nget /a/b/c").ok(), "kept\nnull\n");
    bench.run("create -p /a/b other").fails(1, "/a/b");
    bench.run("create -p /a/x/y").fails(1, "Insufficient permission : /a/x\n");
}

/// Danger: a mistyped line or a truncated script applies a part of a transaction.
#[test]
fn transaction_applies_all_commands_or_none() {
    let bench = Bench::new();
    bench.script("create /a old\ncreate /b").ok();
    let begun = "multi\nset /a new\ncreate -s /a/n- x\ndelete /b\n";
    for wrong in
        ["check -v 5 /a", "delete /missing", "sett /a x", "set /a", "deleteall /a", "create -p /x/y", "multi"]
    {
        let script = format!("{begun}{wrong}\nset /a later\ncommit");
        bench.keep_going(&script).fails(1, "Nothing was changed");
        bench.script(&script).fails(if wrong == "sett /a x" { 127 } else { 1 }, "Stopped at line");
    }
    bench.script(begun).fails(1, "discarded without 'commit'");
    bench.run("commit").fails(1, "No transaction is open");
    assert_eq!(bench.script(&format!("{begun}abort\nget /a\nls /")).ok(), "old\n[a, b, zookeeper]\n");
    let ran = bench.script(&format!("{begun}check -v 1 /a\ncommit\nget /a\nls /"));
    assert_eq!(ran.err, "Created /a/n-0000000000\n");
    assert_eq!(ran.ok(), "new\n[a, zookeeper]\n");
}

#[test]
fn two_hyphens_before_the_command_are_skipped() {
    assert!(bash(&Bench::new(), "zkCli -- ls /").ok().ends_with("\n[zookeeper]\n"));
}

/// Danger: a health check fails because java.env names the server's private JAAS file.
#[test]
fn zk_cli_continues_without_an_unreadable_jaas_file() {
    // Not even root can read a directory as a file.
    let files =
        "mkdir -p conf/jaas; echo JVMFLAGS=-Djava.security.auth.login.config=conf/jaas >conf/java.env";
    let ran = bash(&Bench::new(), &format!("{files}; ZOOCFGDIR=conf zkCli ls /"));
    assert!(ran.err.contains("without SASL") && ran.err.contains("cannot read the JAAS file"), "{ran:?}");
    assert!(ran.ok().ends_with("\n[zookeeper]\n"));
}

/// Danger: one Latin-1 byte ends a script that Apache's shell runs to its end; or it is stored as another
/// character.
#[test]
fn input_that_is_not_utf_8_is_replaced_only_by_zk_cli() {
    let bench = Bench::new();
    bash(&bench, r"printf 'create /a caf\xe9\ncreate /b\n' | zkCli; zkCli set /b $'\xe9'").ok();
    assert_eq!(bench.script("get /a\nget /b").ok(), "caf\u{fffd}\n\u{fffd}\n");
    let ran = bash(&bench, r"printf '# caf\xe9\ncreate /c caf\xe9\nls /\n' | cli --keep-going");
    assert_eq!(ran.err.matches("must be UTF-8").count(), 1, "{ran:?}");
    assert_eq!((ran.code, ran.out.as_str()), (1, "[a, b, zookeeper]\n"));
}

/// Danger: the password for backups makes every shell the super user.
#[test]
fn only_the_login_variable_logs_the_shell_in() {
    let bench = Bench::new();
    assert!(!bash(&bench, "ZKFAST_DIGEST=carol:pw cli whoami").ok().contains("carol"));
    assert!(bash(&bench, "ZKFAST_LOGIN=carol:pw cli whoami").ok().contains("carol"));
}

#[test]
fn raw_overrides_json_output() {
    assert_eq!(bash(&Bench::new(), "cli create /x v; ZKFAST_OUTPUT=json cli get -raw /x").ok(), "v");
}
