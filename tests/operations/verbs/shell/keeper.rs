//! The shell's use of ClickHouse Keeper's operations on subtrees.

use super::{Bench, Ran};
use std::process::Command;
use support::{Kind, Settings};

const LEAVES: usize = 200;

/// A server with the extensions and one without, with the same tree below `/app`.
fn benches() -> [Bench; 2] {
    let leaves: String =
        (0..LEAVES).map(|index| format!("create /app/t/wide/{index} value{index}\n")).collect();
    ["true", "false"].map(|is_on| {
        let lines = vec![format!("keeperExtensions={is_on}")];
        let bench = Bench::of(Kind::Zkfast, &Settings { lines, ..Settings::default() });
        let branches = "create -p /app/t/wide\ncreate -p /app/t/b/c/d x\ncreate /app/t/a\ncreate -p /app/u/v/open\n\
                        create /app/u/v/secret x world:anyone:cdwa\ncreate -p /app/w/kept/x\ncreate /app/w/z\n\
                        setAcl /app/w/kept world:anyone:r\n";
        bench.script(&format!("{branches}{leaves}")).ok();
        bench
    })
}

fn packets_received(bench: &Bench) -> usize {
    bench.server.monitor("zk_packets_received").expect("a metric").parse().expect("a number")
}

/// Danger: a command's output or effect depends on the server; above all, a recursive remove deletes unreadable nodes.
#[test]
fn subtree_commands_give_the_same_results_with_fewer_requests() {
    let benches = benches();
    // Whether the command visits all leaves, and so shows the gain.
    for (command, code, is_wide) in [
        ("ls -R /app/t", 0, true),
        ("tree /app", 1, true),
        ("tree -d 2 /app/t", 0, true),
        ("du -d 2 /app", 1, true),
        ("find /app/t -data value19", 0, true),
        ("ls -R /app/u", 1, false),
        ("deleteall /app/u", 1, false),
        ("deleteall /app/w", 1, false),
        ("deleteall /app/missing", 1, false),
        ("deleteall /", 1, true),
        ("deleteall /app/t", 0, true),
        ("tree /app", 1, false),
    ] {
        let [(with, few), (without, many)] = benches.each_ref().map(|bench| {
            let before = packets_received(bench);
            (bench.run(command), packets_received(bench) - before)
        });
        assert_eq!((&with, with.code), (&without, code), "{command}");
        assert!(!is_wide || few + LEAVES * 9 / 10 < many, "{command}: {few} requests against {many}");
    }
}

/// Danger: a recursive remove ignores the chroot, or is not used.
#[test]
fn deleteall_removes_recursively_below_the_chroot() {
    let bench = Bench::of(Kind::Zkfast, &Settings::default());
    bench.script("create -p /t/a\ncreate -p /app/t/a/b/c/d/e/f/g/h/i/j/k/l").ok();
    let before = packets_received(&bench);
    let server = format!("{}/app", bench.server.address);
    Ran::of(Command::new(support::program()).args(["cli", "-server", &server, "deleteall", "/t"]), "").ok();
    let requests = packets_received(&bench) - before;
    assert!(requests < 10, "{requests} requests");
    assert_eq!(bench.script("ls /app\nls /t").ok(), "[]\n[a]\n");
}

/// Danger: a stored copy of Keeper's flags makes the shell send operations that close its connection.
#[test]
fn stored_feature_flags_are_ignored() {
    let lines = vec!["keeperExtensions=false".to_owned()];
    let bench = Bench::of(Kind::Zkfast, &Settings { lines, ..Settings::default() });
    let mut client = bench.server.client(10_000);
    for path in ["/keeper", "/keeper/feature_flags"] {
        client.create(path, &[0xff; 2], 0).expect("a node");
    }
    assert_eq!(
        bench.script("ls -R /keeper\ndeleteall /keeper\nls /").ok(),
        "/keeper\n/keeper/feature_flags\n[zookeeper]\n"
    );
}
