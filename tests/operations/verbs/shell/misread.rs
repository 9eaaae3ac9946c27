//! Input of which Apache's shell ignores a part. `zkfast cli` refuses it, and `zkCli.sh` does as Apache's.

use super::{Bench, scripts::bash};

/// Danger: `deleteall /app /old` deletes /app, or a value is cut at its first space.
#[test]
fn ignored_words_are_refused_and_change_nothing() {
    let bench = Bench::new();
    bench.script("create /app old\ncreate /old").ok();
    let state = || bench.script("ls -R /\nget -s /app\ngetAcl /app").ok();
    let before = state();
    let surplus = "deleteall /app /old;delete /app /old;delete -v 0 /app 0;delete /app 0 0;set /app {\"a\": 1};\
                   create /new data world:anyone:r more;setAcl /app world:anyone:r, ip:127.0.0.1:a;\
                   addauth digest carol:two words;ls /app /old;get /app /old;stat /app /old;getAcl /app /old;\
                   sync /app /old;setquota -n 1 /app /old;delquota /app /old;listquota /app /old;\
                   getAllChildrenNumber /app /old;getEphemerals /app /old;export /app one two;import /new one two;\
                   watch /app /old;removewatches /app /old;reconfig -remove 2 3;config now;close now;whoami now;\
                   check /app 7;quit now;exit 0 0";
    for line in surplus.split(';') {
        bench.script(line).fails(1, "Too many arguments");
    }
    for (line, cause) in [
        ("set /app new 0", "To require a version, use -v"),
        ("create /new {\"a\": 1}", "Put quotes around"),
        ("set /app \"open", "A quote is not closed"),
        ("create /new 'it's'", "A quote is not closed"),
        ("set -v 0 -v 7 /app new", "-v is given more than once"),
        ("find /app -maxdepth 1 -maxdepth 0", "-maxdepth is given more than once"),
        ("get -b -x /app", "-b and -x cannot be combined"),
        ("ls -R -s /app", "-s and -R cannot be combined"),
        ("removewatches -c -d /app", "-c and -d cannot be combined"),
        ("setAcl /app world:anyone:", "grants nothing"),
        ("printwatches yes", "printwatches on|off"),
        ("redo", "redo cmdno"),
    ] {
        bench.script(line).fails(1, cause);
    }
    assert_eq!(state(), before);
    assert_eq!(bench.script("set /app '{\"a\": 1}'\ndelete /old 0\nget /app true").ok(), "{\"a\": 1}\n");
}

/// Danger: a script for Apache's shell stops working.
#[test]
fn zk_cli_ignores_extra_words() {
    let bench = Bench::new();
    bench.script("create /app\ncreate /old\ncreate /value\ncreate /quote").ok();
    let ran = bash(
        &bench,
        r#"zkCli set /value two words; echo 'set /quote "open' | zkCli; zkCli deleteall /app /old"#,
    );
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
    assert_eq!(
        bench.script("get /value\nget /quote\nls /").ok(),
        "two\nopen\n[old, quote, value, zookeeper]\n"
    );
}

/// Danger: `read` grants delete and admin, and `RW` locks everyone out.
#[test]
fn invalid_acl_is_refused_under_both_names() {
    let bench = Bench::new();
    bench.run("create /x").ok();
    for (acl, cause) in [
        ("world:anyone:read", "Unknown perm type: e"),
        ("world:anyone:RW", "Unknown perm type: R"),
        ("digest:bob:Zm9vYmFy", "Unknown perm type: Z"),
        ("world:anyone:r,ip:10.0.0.1", "ip:10.0.0.1 does not have the form"),
        ("world:anyone:r,,ip:10.0.0.1:a", " does not have the form"),
    ] {
        for command in ["cli setAcl /x", "zkCli setAcl /x", "zkCli setAcl -R /x", "zkCli create /x/y data"] {
            bash(&bench, &format!("{command} {acl}")).fails(1, cause);
        }
    }
    assert_eq!(bench.script("getAcl /x\nls /x").ok(), "'world,'anyone\n: cdrwa\n[]\n");
}

/// Danger: a script with CR line ends loses all but its first command.
#[test]
fn every_kind_of_line_break_ends_a_command() {
    let ran = Bench::new().script("create /a 1\rcreate /b 2\r\nget /a\rget /b\r\nget /missing");
    assert_eq!(ran.out, "1\n2\n");
    ran.fails(1, "Stopped at line 5.");
}

/// Danger: the usual ways to pick a result from a piped zkCli.sh or zookeeper-shell fail; or a log gets a
/// password.
#[test]
fn piped_zk_cli_ends_with_a_prompt_unless_it_lacks_jline() {
    let bench = Bench::new();
    assert_eq!(bash(&bench, "echo 'ls /' | zkCli | tail -n2 | sed -n 1p").ok(), "[zookeeper]\n");
    let kafka = support::repository().join("packaging/container/zookeeper-shell.sh");
    let line = format!("echo 'ls /' | PATH=.:$PATH bash '{}' $ADDRESS | tail -n1", kafka.display());
    assert_eq!(bash(&bench, &line).ok(), "[zookeeper]\n");
    let out = bash(&bench, r"printf 'addauth digest carol:secret\nwhoami\n' | zkCli").ok();
    assert!(out.contains("1] whoami\n") && out.contains("digest: carol") && !out.contains("secret"), "{out}");
}
