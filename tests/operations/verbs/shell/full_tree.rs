//! The runbook for a full tree, in the container of a server whose tree a queue has filled.

use super::past::{PastLog, ZKFAST_FUNCTION, runbook_steps};
use std::process::Command;
use support::{Container, Kind, Ran, Server, Settings, await_that, client};
use zkfast_wire::{Acl, ErrorCode, OpCode};

const SESSION_MS: i32 = 1_800_000;
const QUEUE: &str = "/app/queue";
const SEQUENTIAL: i32 = 2;

/// `old` items with names of `name_bytes` have leaked, and new ones fill the rest of the tree.
fn follow_runbook(limit_mib: u64, name_bytes: usize, old: usize) {
    let (home, container) = (support::directory(), Container::require_cgroup(limit_mib));
    let prefix = format!("{QUEUE}/{}", "x".repeat(name_bytes - 10));
    let parents = ["/app", "/app/config", QUEUE].map(String::from);
    let items = (0..old).map(|number| format!("{prefix}{number:010}"));
    let mut log = PastLog::default();
    parents.into_iter().chain(items).for_each(|path| log.create(&path, None));
    log.write(home.path());
    let lines = format!("maxSessionTimeout={SESSION_MS}\nforceSync=no\nsnapshot.trust.empty=true");
    let settings = Settings { launcher: container.launcher(), cores: 2, ..Settings::with(&[&lines]) };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);

    let mut app = server.client(SESSION_MS);
    let create = (OpCode::Create, client::create(&prefix, None, &[Acl::OPEN], SEQUENTIAL));
    let batch = client::multi(&vec![create; 100]);
    let is_accepted = |reply: Result<Vec<u8>, i32>| reply.is_ok_and(|body| body.len() > 100 * name_bytes);
    let new = 100 * (0..10_000).take_while(|_| is_accepted(app.call(OpCode::Multi, &batch))).count();
    assert!(new < old / 4, "{new} new items");
    assert_eq!(app.create(&prefix, &[7; 500_000], SEQUENTIAL).err(), Some(ErrorCode::QUOTA_EXCEEDED.0));
    // This is the condition of the alert.
    let await_alert =
        |value| await_that("the alert", || server.monitor("zk_memory_low").as_deref() == Some(value));
    await_alert("1");

    let in_container = |commands: &str| {
        let launcher = container.launcher();
        let script = format!("{ZKFAST_FUNCTION}\n{commands}");
        let mut command = Command::new(&launcher[0]);
        command.args(&launcher[1..]).args([
            "bash",
            "-e",
            "-o",
            "pipefail",
            "-c",
            &script,
            support::program(),
        ]);
        let ran = Ran::of(command.env("ZKFAST_SERVER", server.address.to_string()), "");
        assert_eq!(container.kill_count(), 0, "{commands}");
        ran.ok()
    };
    let list_bytes = (old + new) * (name_bytes + 2) + 1;
    assert_eq!(in_container("zkfast cli ls /app/queue | wc -c"), format!("{list_bytes}\n"));
    let [sizes, preview, deleted] = runbook_steps().map(|step| in_container(&step));
    assert!(sizes.contains(&format!("0\t{}\t{QUEUE}\n", 1 + old + new)), "{sizes}");
    let expected = (0..old).map(|number| format!("{prefix}{number:010}"));
    assert!(preview.lines().eq(expected.clone().take(20).chain([old.to_string()])), "{preview}");
    assert!(deleted.lines().eq(expected), "{} lines", deleted.lines().count());

    await_alert("0");
    assert_eq!(app.children(QUEUE, false).expect("the queue").0.len(), new);
    app.create(&prefix, &[7; 500_000], SEQUENTIAL).expect("room for writes");
}

/// Danger: the list of the leaked znodes is refused, or the tools get the server killed, so that there is no
/// way out of a full tree.
#[test]
#[ignore = "needs root"]
fn runbook_frees_a_full_tree_from_inside_its_container() {
    if support::is_full_size() {
        follow_runbook(128, 200, 200_000);
        follow_runbook(256, 15, 1_000_000);
    } else {
        follow_runbook(80, 4000, 7000);
    }
}
