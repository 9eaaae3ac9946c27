//! Setups that pass every test of zkfast's files alone, and break at the switch or at the rollback.

use super::Host;
use std::fs;
use support::{Kind, Process, Server, client, script, server::free_port, tools};
use zkfast_wire::{Acl, Id, OpCode, Perms};

const SESSION_MS: i32 = 10_000;

/// Danger: a cleaner has deleted the log, `check` reports valid files, and the switch leaves an empty tree.
#[test]
#[ignore = "needs java"]
fn deleted_log_of_a_running_apache_is_reported_and_restored() {
    let host = Host::new();
    let apache = host.start(Kind::Apache);
    let mut client = apache.client(SESSION_MS);
    client.create("/early", b"", 0).expect("a znode");
    host.check().expect(0, &["the files reach the zxid that Apache serves, 0x2"]);

    fs::remove_file(host.path("data/version-2/log.1")).expect("the log");
    let report = host.check().expect(1, &["log.1, which has been deleted"]);
    assert!(!report.out.contains("valid checksum"), "{report:?}");
    let mut rescue = Process::spawn(&mut host.fix_of("has been deleted"));
    let children = format!("/proc/{0}/task/{0}/children", rescue.id());
    support::await_that("the command holds the log", || {
        let children = fs::read_to_string(&children).unwrap_or_default();
        let inputs = children.split_whitespace().flat_map(|pid| fs::read_link(format!("/proc/{pid}/fd/0")));
        inputs.into_iter().any(|file| file.to_string_lossy().contains("log.1"))
    });
    client.create("/late", b"", 0).expect("a znode");
    apache.stop();
    assert!(rescue.ended().success());

    let zkfast = host.start(Kind::Zkfast);
    let (names, _) = zkfast.client(SESSION_MS).children("/", false).expect("the root");
    assert_eq!(names, ["early", "late", "zookeeper"]);
}

/// Danger: Apache has no deleted file open, but the directory holds an older state, or none.
#[test]
#[ignore = "needs java"]
fn files_that_end_before_apache_s_zxid_are_an_error() {
    let host = Host::new();
    let apache = host.start(Kind::Apache);
    apache.client(SESSION_MS).create("/a", b"", 0).expect("a znode");
    for moved in ["data/version-2/log.1", "data/version-2"] {
        fs::rename(host.path(moved), host.path(&moved.replace('/', "-"))).expect("the files");
        host.check().expect(1, &["Apache serves zxid 0x2, but its files end at 0x0"]);
    }
}

/// Danger: the files reach Apache's zxid, but a cleaner has taken a log from their middle.
#[test]
#[ignore = "needs java"]
fn files_that_skip_writes_are_an_error() {
    let host = Host::new();
    host.append("apache/zoo.cfg", "snapCount=10");
    let apache = host.start(Kind::Apache);
    let mut client = apache.client(SESSION_MS);
    (0..25).for_each(|_| drop(client.create("/a", b"", 2).expect("a znode")));
    host.check().ok();
    for file in fs::read_dir(host.path("data/version-2")).expect("the data").flatten() {
        let name = file.file_name().to_string_lossy().into_owned();
        if name == "log.1" || name.starts_with("snapshot.") && name != "snapshot.0" {
            fs::remove_file(file.path()).expect("a file");
        }
    }
    host.check().expect(1, &["would lose writes"]);
    apache.kill();
    assert!(host.check().out.contains("no running Apache was found"));
}

/// Danger: a client whose password has an umlaut is locked out after the switch, without a warning.
#[test]
#[ignore = "needs java"]
fn other_charset_is_reported_for_digest_acls() {
    for (charset, is_reported) in [("US-ASCII", true), ("UTF-8", false)] {
        let mut host = Host::new();
        host.apache.java_flags.push(format!("-Dfile.encoding={charset}"));
        let apache = host.start(Kind::Apache);
        let acl = [Acl { perms: Perms::ALL, id: Id::new("auth", "") }];
        let login = |server: &Server| server.client_as("app:pässwort", SESSION_MS);
        login(&apache).call(OpCode::Create, &client::create("/own", None, &acl, 0)).expect("a znode");
        assert_eq!(host.check().ok().contains("a password outside ASCII"), is_reported);
        apache.stop();
        assert_eq!(login(&host.start(Kind::Zkfast)).get("/own", false).is_err(), is_reported);
    }
}

/// Danger: the error about Debian's `environment` outlasts its fix, and the log moves without a word.
#[test]
#[ignore = "needs java"]
fn fixes_for_debian_s_environment_hold_after_the_switch() {
    let mut host = Host::new();
    let logs = host.path("logs");
    fs::create_dir(&logs).expect("a directory");
    let flags = "-Dzookeeper.extendedTypesEnabled=true -Dzookeeper.jute.maxbuffer=4194304";
    host.append("apache/environment", &format!("JAVA_OPTS=\"{flags}\"\nZOO_LOG_DIR={}", logs.display()));
    host.apache.java_flags = flags.split(' ').map(str::to_owned).collect();
    host.apache.java_flags.push(format!("-Dzookeeper.log.dir={}", logs.display()));
    let apache = host.start(Kind::Apache);

    let report = host.check().expect(1, &["\n1 error,", &format!("Apache logs to {}", logs.display())]);
    assert!(!report.out.contains("4194304"), "{report:?}");
    for words in ["extendedTypesEnabled", "Apache logs to"] {
        script::transcript(&mut host.fix_of(words));
    }
    assert!(!host.check().ok().contains("Apache logs to"));
    apache.stop();

    let _zkfast = host.start(Kind::Zkfast);
    host.check().ok();
    let command = script::transcript(support::zkfast(&["print-cmd"]).arg(&host.config));
    assert!(command.contains(&format!("> \"{}/zookeeper-", logs.display())), "{command}");
}

/// Danger: a warning makes the operator turn off the AdminServer, and the backup before a rollback fails.
#[test]
#[ignore = "needs java"]
fn local_admin_server_needs_no_change_for_backups() {
    let host = Host::new();
    let lines = fs::read_to_string(&host.config).expect("zoo.cfg").replace("admin.enableServer=false\n", "");
    fs::write(&host.config, format!("{lines}admin.serverPort={}\n", free_port())).expect("zoo.cfg");
    let apache = host.start(Kind::Apache);
    assert!(!host.findings().iter().any(|found| found.message.contains("open its AdminServer")));
    apache.stop();

    let zkfast = host.start(Kind::Zkfast);
    let mut backup = support::zkfast(&["backup", "--admin-server", &zkfast.admin_url()]);
    script::transcript(backup.arg(host.path("backup")));
}

/// Danger: a line that was added for zkfast keeps Apache from starting on the day of the rollback.
#[test]
#[ignore = "needs java"]
fn line_that_blocks_the_rollback_is_an_error() {
    let host = Host::new().with_release("3.9");
    let _apache = host.start(Kind::Apache);
    let original = fs::read_to_string(&host.config).expect("zoo.cfg");
    for (line, code, words) in [
        ("jute.maxbuffer=4194304", 1, "Apache may not start again"),
        ("jute.maxbuffer.extrasize=1024", 1, "cannot load the largest records"),
        ("autopurge.purgeInterval=30m", 1, "Apache cannot start again with autopurge.purgeInterval"),
        ("maxClientCnxns=60 # default", 1, "Apache cannot start again with maxClientCnxns"),
        (
            "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\nmetricsProvider.httpPort=0",
            1,
            "class path lacks",
        ),
        ("maxSessionTimeout=7000", 0, "Apache has maxSessionTimeout=10000 (since its start)"),
        ("autopurge.purgeInterval=1\nhistoryRetention=24h", 0, "has changed since its start"),
    ] {
        fs::write(&host.config, format!("{original}{line}\n")).expect("zoo.cfg");
        host.check().expect(code, &[words]);
    }
}

/// Danger: `check` passes as root, and the service is down because its sandbox hides the data.
#[test]
#[ignore = "needs namespaces, root"]
fn directories_that_the_service_cannot_use_are_errors() {
    if !support::skip::is_root_to("mount over /etc and /home") {
        return;
    }
    let home = support::directory();
    let mut command = tools::command("unshare");
    support::skip::uses("namespaces");
    command.args(["--mount", "bash"]).arg(script::test_file("interop/switch/service.sh"));
    script::transcript(command.arg(support::program()).arg(support::repository()).current_dir(home.path()));
}
