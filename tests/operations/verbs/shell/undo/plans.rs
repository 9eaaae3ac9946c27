//! The plan of `zkfast undo`, its exit code, and the facts in `zkfast history`.

use super::{Bench, bench, history, printed, relay::Relay, run, tool, typed};
use crate::verbs::shell::terminal::Terminal;
use support::{Client, client};
use zkfast_wire::{Acl, OpCode};

/// Runs `deleteall`, and returns the command that `history` prints for it.
fn delete_all(bench: &Bench, path: &str) -> String {
    bench.run(&format!("deleteall {path}")).ok();
    printed(&history(bench, path), "deleteall")
}

/// The lines of a plan after its author.
#[track_caller]
fn entries(output: &str) -> &str {
    let (author, rest) = output.split_once('\n').expect(output);
    assert!(author.starts_with("Reversing ") && author.contains(" by ip:127.0.0.1 from "), "{author}");
    rest
}

/// Creates `/q`, whose counter ends at `count`, and which keeps its last 2 jobs.
fn worn_queue(client: &mut Client, count: usize) {
    client.create("/q", b"", 0).unwrap();
    for first in (0..count).step_by(1000) {
        let jobs = first..count.min(first + 1000);
        let create = |_| (OpCode::Create, client::create("/q/", None, &[Acl::OPEN], 2));
        let delete = |job| (OpCode::Delete, client::path_version(&format!("/q/{job:010}"), -1));
        let parts = jobs.clone().map(create).chain(jobs.filter(|job| job + 2 < count).map(delete));
        client.call(OpCode::Multi, &client::multi(&Vec::from_iter(parts))).unwrap();
    }
}

/// Danger: the advice for one conflict revives finished jobs, and rewinds an offset.
#[test]
fn overwrite_changes_only_the_named_znode() {
    let bench = bench(&[]);
    bench.script("create /app old\ncreate /app/job\ncreate /app/offset 100").ok();
    let undo = delete_all(&bench, "/app");
    bench.run("create /app new").ok();
    for options in ["-n", ""] {
        let ran = run(&bench, &format!("{undo} {options}")).expect(3, &["add --overwrite ZNODE"]);
        assert_eq!(entries(&ran.out), "create  /app/job\ncreate  /app/offset\nconflict /app (data)\n");
        assert!(!ran.err.contains("force"), "{ran:?}");
    }
    bench.script("delete /app/job\nset /app/offset 103").ok();
    run(&bench, &format!("{undo} --overwrite /ap")).fails(1, "names /ap, which");
    let ran = run(&bench, &format!("{undo} --overwrite /app --diff")).expect(3, &["later change of /app."]);
    let conflicts = "conflict /app/job (deleted)\nconflict /app/offset (data)\n";
    assert_eq!(
        entries(&ran.out),
        format!("change  /app (data)\n    /app data: \"new\" -> \"old\"\n{conflicts}")
    );
    assert_eq!(bench.script("get /app\nget /app/offset\nls /app").ok(), "old\n103\n[offset]\n");
    let overwrites = "--overwrite /app --overwrite /app/job --overwrite /app/offset";
    let forced = run(&bench, &format!("{undo} {overwrites} -n --json")).json_lines();
    assert_eq!([&forced[0]["count"], &forced[3]["created"], &forced[3]["changed"]], [3, 1, 1]);
}

/// Danger: good values hide the last good one, or push another client's change out of the list; or a command
/// reverses a session that the operator has not chosen.
#[test]
fn history_lists_each_version_and_recommends_no_session() {
    let bench = bench(&[]);
    bench.script("create /app\ncreate /app/config\ncreate /app/other").ok();
    bench.run("delete /app/other").ok();
    let values = (1..=20).map(|number| format!("set /app/config good{number}\n"));
    bench.script(&(String::from_iter(values) + "set /app/config bad")).ok();
    for output in ["/app/config --diff", "/app --diff"].map(|words| history(&bench, words)) {
        assert_eq!(output.matches("set /app/config by ip:127.0.0.1").count(), 21, "{output}");
        assert_eq!(output.matches("zkfast undo").count(), output.matches("\n  undo: ").count());
        run(&bench, &printed(&output, "\"good20\" -> \"bad\"")).ok();
        assert_eq!(bench.run("get /app/config").ok(), "good20\n");
    }
    assert!(history(&bench, "/app --limit 10").contains("delete /app/other"));
    run(&bench, "zkfast undo").fails(2, "'zkfast history ZNODE' lists");
}

/// Danger: the undo of a part of a subtree restores nothing, and reports success.
#[test]
fn longer_path_brings_back_the_deleted_parents() {
    let bench = bench(&[]);
    bench.script("create /a top\ncreate -p /a/b/c x\ncreate /a/other").ok();
    let undo = delete_all(&bench, "/a");
    let part = undo.replace("undo /a ", "undo /a/b/c ");
    assert_eq!(
        entries(&run(&bench, &part).ok()),
        "create  /a\ncounter /a (2)\ncreate  /a/b\ncreate  /a/b/c\n"
    );
    assert_eq!(bench.script("get /a\nls /a\nget /a/b/c").ok(), "top\n[b]\nx\n");
    // The parent stays deleted if that was another client's decision.
    bench.run("deleteall /a").ok();
    let other = undo.replace("undo /a ", "undo /a/other ");
    run(&bench, &other).expect(3, &["conflict /a/other (no parent)", "zkfast history /a "]);
    run(&bench, &format!("{other} --overwrite /a")).ok();
    assert_eq!(bench.run("ls /a").ok(), "[other]\n");
}

/// Danger: one job under a recreated parent makes the producer's creates fail with NodeExists.
#[test]
fn job_under_a_recreated_parent_blocks_no_create() {
    for acl in ["cdrwa", "cdrw"] {
        let bench = bench(&[]);
        let mut app = bench.server.client(40_000);
        worn_queue(&mut app, 8);
        let undo = delete_all(&bench, "/q").replace("undo /q ", "undo /q/0000000006 ");
        bench.run(&format!("create /q new world:anyone:{acl}")).ok();
        run(&bench, &format!("{undo} -n --counter-max 3")).fails(3, "add -counter-max 8");
        let ran = run(&bench, &format!("{undo} --counter-max 3 -counter-max 8"));
        assert_eq!(ran.err.contains("Stop the clients"), acl == "cdrw", "{ran:?}");
        assert_eq!(entries(&ran.ok()), "counter /q (8)\ncreate  /q/0000000006\n");
        assert!(&*app.create("/q/", b"", 2).unwrap().0 >= "/q/0000000008");
    }
}

/// Danger: watchers get two events for each child that a parent ever had.
#[test]
fn events_and_transactions_are_proportional_to_the_plan() {
    let bench = bench(&[]);
    let mut watcher = bench.server.client(40_000);
    worn_queue(&mut watcher, 30_000);
    bench.run("export /q file").ok();
    tool(&bench, "backup saved --from data").ok();
    let undo = delete_all(&bench, "/q");
    // An addWatch has the form of a delete, and mode 1 is recursive.
    watcher.call(OpCode::AddWatch, &client::path_version("/q", 1)).unwrap();
    for command in [&undo, "zkfast cli restore /q saved", "zkfast cli import /q file"] {
        let before = watcher.set("/", b"", -1).unwrap().mzxid;
        watcher.events.clear();
        run(&bench, command).ok();
        let after = watcher.set("/", b"", -1).unwrap().mzxid;
        assert_eq!(watcher.events.len(), 3, "{command}");
        // The session's start and end, the probe, one multi, and the watcher's own set.
        assert_eq!(after.0 - before.0, 5, "{command}");
        assert_eq!(watcher.create("/q/", b"", 2).unwrap().0, "/q/0000030000");
        bench.run("deleteall /q").ok();
    }
}

/// Danger: the application replaces a znode by one of the same version just before the undo deletes it.
#[test]
fn znode_that_is_replaced_at_the_last_moment_stays() {
    let bench = bench(&[]);
    bench.run("create /junk bad").ok();
    let relay = Relay::to(bench.server.address, 1 << 16);
    let undo = printed(&history(&bench, &format!("/junk --server {}", relay.address())), "create");
    let delete = client::path_version("/junk", 0);
    let ran = relay.run(typed(bench.home.path(), &undo), |piece| {
        if piece.windows(delete.len()).any(|bytes| bytes == delete) {
            bench.script("delete /junk\ncreate /junk good").ok();
        }
    });
    ran.expect(3, &["conflict /junk (changed meanwhile)"]);
    assert_eq!(bench.run("get /junk").ok(), "good\n");
}

/// Danger: a full quota stops every run before the delete that would make room.
#[test]
fn second_run_completes_an_undo_under_a_hard_quota() {
    let bench = bench(&["zookeeper.enforceQuota=true"]);
    bench.script("create /a\nsetquota -N 4 /a\ncreate /a/q\ncreate -s /a/q/\ncreate -s /a/q/").ok();
    let mut culprit = bench.server.client(40_000);
    for path in ["/a/q/0000000000", "/a/q/0000000001", "/a/q"] {
        culprit.delete(path, -1).unwrap();
    }
    culprit.create("/a/wrong", b"", 0).unwrap();
    let undo = format!("zkfast undo /a data --by {} --since 1h", culprit.session);
    run(&bench, &undo).expect(1, &["(quota)", "Run the same command again", "memoryLimit"]);
    run(&bench, &undo).ok();
    assert_eq!(bench.script("ls /a\nls /a/q").ok(), "[q]\n[0000000000, 0000000001]\n");
}

/// Danger: the undo writes before the operator has agreed, or writes more than the plan on the screen.
#[test]
#[ignore = "needs tmux"]
fn terminal_gets_the_plan_before_any_write() {
    let bench = bench(&[]);
    bench.script("create /a\ncreate /a/x old\ncreate /a/y old\ncreate /a/z old").ok();
    let undo = delete_all(&bench, "/a").replacen("zkfast", support::program(), 1);
    let undo = format!("{undo} --server {}", bench.server.address);
    let terminal = Terminal(bench.home.path().join("tmux"));
    let script =
        format!("for errors in /dev/tty /dev/null; do {undo} 2> $errors; echo ended $?; read line; done");
    terminal.tmux(&["new-session", "-d", "-x", "200", "-y", "50", "sh", "-c", &script]);
    assert!(terminal.shows("to carry it out:").contains("4 to create, 0 to change, 0 to delete, 0 to leave"));
    terminal.keys(&["no", "Enter"]);
    terminal.shows("Nothing was changed.\nended 1");
    terminal.keys(&["Enter"]);
    terminal.shows("to carry it out:");
    bench.script("create /a\ncreate /a/x new\ncreate /a/z\ndelete /a/z").ok();
    terminal.keys(&["yes", "Enter"]);
    terminal.shows("ended 3");
    assert_eq!(bench.script("get /a/x\nget /a/y\nls /a").ok(), "new\nold\n[x, y]\n");
}

/// Danger: the undo revives a job that a script had finished just before the accident.
#[test]
fn command_for_a_deleteall_leaves_out_an_earlier_delete() {
    let bench = bench(&[]);
    bench.script("create /q\ncreate /q/done\ncreate /q/open").ok();
    bench.run("delete /q/done").ok();
    run(&bench, &delete_all(&bench, "/q")).ok();
    assert_eq!(bench.run("ls /q").ok(), "[open]\n");
}

#[test]
fn preview_reports_another_server_a_missing_login_and_temporary_access() {
    let (other, bench) = (bench(&[]), bench(&[]));
    bench.script("addauth digest u:p\ncreate /a x auth::cdrwa\ncreate /a/b\ndeleteall /a").ok();
    let undo = printed(&history(&bench, "/a"), "deleteall");
    run(&bench, &format!("{undo} -n")).fails(3, "the command would fail");
    let elsewhere = format!("export ZKFAST_LOGIN=o:o; {undo} -n --server {}", other.server.address);
    run(&bench, &elsewhere).expect(0, &["the right server", "gets access to /a while"]);
}

/// Danger: the undo creates the parent and then fails, so that a producer takes the old names.
#[test]
fn parent_stays_away_if_a_new_leader_cannot_raise_its_counter() {
    let bench = bench(&[]);
    worn_queue(&mut bench.server.client(40_000), 8);
    let relay = Relay::to(bench.server.address, 1 << 16);
    let undo = format!("{} --server {}", delete_all(&bench, "/q"), relay.address());
    let mut has_old_leader = false;
    let ran = relay.run(typed(bench.home.path(), &undo), |piece| {
        let find = |word: &[u8]| piece.windows(word.len()).position(|bytes| bytes == word);
        has_old_leader |= find(b"zkfast-counter").is_some();
        // The server refuses a misspelled extension as an older leader refuses the real one.
        if has_old_leader && let Some(offset) = find(b"zkfast-") {
            piece[offset] = b'x';
        }
    });
    ran.fails(1, "Stop the clients");
    assert_eq!(bench.run("ls /").ok(), "[zookeeper]\n");
}
