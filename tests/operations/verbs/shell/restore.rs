//! The shell's `restore`, and sequence counters after it and after `import`.

use super::Bench;
use serde_json::{Value, json};
use std::{
    io::{self, Read},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};
use support::{DEADLINE, Kind, Piped, Ran, Settings, client, variable};
use zkfast_wire::{Acl, Id, OpCode, Perms};

const LOGIN: &str = "addauth digest carol:pw\n";

pub(super) fn bench(kind: Kind) -> Bench {
    let java_flags = vec!["-Dzookeeper.extendedTypesEnabled=true".to_owned()];
    Bench::of(kind, &Settings { tick_ms: 2000, java_flags, ..Settings::default() })
}

pub(super) fn tool(bench: &Bench, words: &str) -> Ran {
    Ran::of(Command::new(support::program()).args(words.split(' ')).current_dir(bench.home.path()), "")
}

/// Runs commands that must all succeed, after a login.
pub(super) fn as_carol(bench: &Bench, lines: &str) -> Ran {
    let ran = Ran::of(&mut bench.command(&["-e"]), &format!("{LOGIN}{lines}"));
    assert_eq!(ran.code, 0, "{ran:?}");
    ran
}

/// The lines of an export without the sequence counters, which a restore may raise further.
pub(super) fn without_counters(export: &str) -> Vec<Value> {
    let mut lines =
        Vec::from_iter(export.lines().map(|line| serde_json::from_str::<Value>(line).expect(line)));
    lines.iter_mut().for_each(|line| line["counter"] = Value::Null);
    lines
}

/// Commands that leave items 2 to 4 in `/app/queue`.
fn queue() -> String {
    let items = "create -s /app/queue/item- x\n".repeat(5);
    format!(
        "create /app\ncreate /app/queue\n{items}delete /app/queue/item-0000000000\ndelete /app/queue/item-0000000001\n"
    )
}

/// Writes `NAME.backup`, and returns the nodes of `/app` in it, with the fields that clients cannot see.
fn back_up(bench: &Bench, name: &str) -> Vec<String> {
    tool(bench, &format!("backup {name}.backup --from data")).ok();
    tool(bench, &format!("restore {name}.backup --data-dir {name}")).ok();
    let nodes = tool(bench, &format!("snapshot dump {name} --path /app --data --output json")).json_lines();
    let lasting = |mut node: Value| {
        for field in ["czxid", "mzxid", "pzxid", "ctime", "mtime", "version", "aversion"] {
            node[field].take();
        }
        node.to_string()
    };
    let mut nodes: Vec<_> = nodes.into_iter().map(lasting).collect();
    nodes.sort();
    nodes
}

/// Runs `command` through a relay that forwards only the first `bytes` of its requests, and then kills the shell.
fn kill_after(bench: &Bench, command: &str, bytes: u64) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (server, (forwarded, is_forwarded)) = (bench.server.address, mpsc::channel());
    let relay = thread::spawn(move || {
        let (shell, _) = listener.accept().expect("the shell");
        let server = TcpStream::connect(server).expect("the server");
        thread::scope(|scope| {
            scope.spawn(|| {
                io::copy(&mut &server, &mut &shell).or_else(|_| io::copy(&mut &server, &mut io::sink()))
            });
            let _ = forwarded.send(io::copy(&mut (&shell).take(bytes), &mut &server).ok());
            let _ = io::copy(&mut &shell, &mut io::sink());
            let _ = server.shutdown(std::net::Shutdown::Write);
        });
    });
    let mut shell = Command::new(support::program());
    let mut shell =
        Piped::with_stderr(shell.args(["cli", "-e", "-server", &address]).current_dir(bench.home.path()));
    shell.send(&format!("{LOGIN}{command}\nquit"));
    assert_eq!(is_forwarded.recv_timeout(DEADLINE * 4), Ok(Some(bytes)));
    drop(shell);
    relay.join().expect("the relay");
}

/// Danger: a restore loses ACLs, node types or other clients' writes, or cannot be completed after a kill.
#[test]
fn deleted_subtree_is_restored_under_load_also_after_a_kill() {
    let count: u64 = variable("ZKFAST_RESTORED_ZNODES").unwrap_or(3000);
    let bench = bench(Kind::Zkfast);
    let special = "create -t 3600000 /app/ttl x\ncreate -c /app/box\ncreate -t 7200000 /app/box/ttl ''\n\
                   setAcl /app/queue auth::cdr\nsetAcl /app auth::cdr\ncreate /elsewhere";
    as_carol(&bench, &(queue() + special));
    let mut owner = bench.server.client_as("carol:pw", 40_000);
    let acl = [Acl { perms: Perms::CREATE.or(Perms::DELETE), id: Id::new("auth", "") }, Acl::READ_ONLY];
    for group in 0..count / 200 {
        let children = (1..200).map(|index| format!("/app/g{group}/n{index}"));
        let paths = [format!("/app/g{group}")].into_iter().chain(children);
        let create = |path: String| (OpCode::Create, client::create(&path, Some(path.as_bytes()), &acl, 0));
        owner.call(OpCode::Multi, &client::multi(&paths.map(create).collect::<Vec<_>>())).expect("a reply");
    }
    owner.close();
    let expected = back_up(&bench, "before");
    assert_eq!(expected.len() as u64, count + 8);

    let mut writes = 0;
    for (name, is_killed, mode) in
        [("whole", false, ""), ("resumed", true, ""), ("missing", true, " -missing")]
    {
        let restore = format!("restore{mode} /app before.backup");
        let (mut other, (stop, stopped)) = (bench.server.client(40_000), mpsc::channel::<()>());
        let load = thread::spawn(move || {
            let mut writes = 0;
            while writes == 0
                || stopped.recv_timeout(Duration::from_millis(2)) == Err(RecvTimeoutError::Timeout)
            {
                other.create("/elsewhere/n", b"", 2).expect("a write");
                writes += 1;
            }
            other.close();
            writes
        });
        as_carol(&bench, "deleteall /app");
        if is_killed {
            // A create has about 130 bytes.
            kill_after(&bench, &restore, count * 70);
            let restored = as_carol(&bench, "sync /\ngetAllChildrenNumber /app").out;
            let restored: u64 = restored.lines().last().expect("a line").parse().expect("a number");
            assert!((1..count).contains(&restored), "{restored}");
        }
        as_carol(&bench, &restore);
        drop(stop);
        writes += load.join().expect("the load");
        let found = back_up(&bench, name);
        assert_eq!(found.iter().zip(&expected).find(|(found, expected)| found != expected), None);
        assert_eq!(found.len(), expected.len());
        assert_eq!(bench.run("getAllChildrenNumber /elsewhere").ok(), format!("{writes}\n"));
    }
    assert_eq!(as_carol(&bench, "create -s /app/queue/item-").err, "Created /app/queue/item-0000000005\n");
}

/// Danger: the preview writes, or differs from the restore; the restore takes the wrong state, or deletes a lock.
#[test]
fn data_directory_is_previewed_and_restored_as_of_a_zxid_or_time() {
    let bench = bench(Kind::Zkfast);
    as_carol(
        &bench,
        "create -p /app/a old\ncreate -c /app/box\ncreate /app/1772366400\ncreate -e /app/owner\ncreate /mark\nquit",
    );
    let mut client = bench.server.client(40_000);
    let mark = client.exists("/mark", false).expect("a node");
    assert!((0..10_000).any(|_| client.set("/mark", b"", -1).expect("a write").mtime_ms > mark.mtime_ms));
    let mistake = client.set("/app/a", b"wrong", -1).expect("a write").mzxid;
    as_carol(
        &bench,
        "setAcl /app/a world:anyone:rwa\ndelete /app/box\ncreate -p /app/new/x\ncreate /app/locks",
    );
    client.create("/app/locks/held", b"", 1).expect("an ephemeral");

    let changes = "change  /app/a (data, acl)\ncreate  /app/box (container)\n";
    let preview = bench.run(&format!("restore -n /app data -before {mistake}"));
    assert_eq!(preview.err.lines().count(), 2, "{preview:?}");
    assert!(preview.err.starts_with("Warning: /app/a is newer than the source"), "{preview:?}");
    assert_eq!(preview.ok(), format!("{changes}keep    /app/locks\nkeep    /app/new\n"));
    let lines = bench.run(&format!("--output json restore -n /app data --until {}", mark.czxid)).json_lines();
    let summary = lines.last().expect("a summary");
    assert_eq!([&summary["created"], &summary["changed"], &summary["ephemerals"]], [&json!(1); 3]);
    assert_eq!(bench.run("get /app/a").ok(), "wrong\n");

    let source = format!("data -until {}", summary["time"].as_str().expect("a time"));
    bench.run(&format!("restore /app {source}")).ok();
    assert_eq!(bench.script("get /app/a\nls /app").ok(), "old\n[1772366400, a, box, locks, new]\n");
    let deletions = "delete  /app/new/x\ndelete  /app/new\nkeep    /app/locks/held\nkeep    /app/locks\n";
    assert_eq!(bench.run(&format!("restore -n -delete /app {source}")).ok(), deletions);
    bench.run(&format!("restore -delete / {source}")).ok();
    assert_eq!(bench.script("ls /app\nls /app/locks").ok(), "[1772366400, a, box, locks]\n[held]\n");

    bench.run("delete /app/a").ok();
    bench.run("restore /app/a data").fails(1, "Choose another point");
    tool(&bench, &format!("cli -server {}/app restore /a {source}", bench.server.address)).ok();
    assert_eq!(bench.script("get /app/a\ndelete /app/a").ok(), "old\n");
    client.create("/app/a", b"", 1).expect("an ephemeral");
    bench.run(&format!("restore /app {source}")).fails(1, "/app/a is now an ephemeral node");
    bench.run("restore /app data -until 0xffffff").fails(1, "data: this backup does not have the state");
    bench.run("restore /no/parent data -from /app").fails(1, "create the parent first");
    bench.run("restore /zookeeper/quota data").fails(1, "cannot be restored");
}

/// Danger: a restore overwrites what the application has written since the delete.
#[test]
fn restore_of_missing_nodes_keeps_a_recreated_queue() {
    let bench = Bench::new();
    bench.script(&(queue() + "create -p /app/owner/child")).ok();
    tool(&bench, "backup saved.backup --from data").ok();
    bench
        .script(&format!(
            "deleteall /app\ncreate /app\ncreate /app/queue\n{}",
            "create -s /app/queue/item- new\n".repeat(3)
        ))
        .ok();
    let mut owner = bench.server.client(40_000);
    owner.create("/app/owner", b"", 1).expect("an ephemeral");

    bench.run("restore -missing -delete /app saved.backup").fails(1, "either -missing or -delete");
    let conflicts = "conflict /app/owner (ephemeral)\nconflict /app/queue/item-0000000002 (data)\n";
    assert_eq!(bench.run("restore -missing /app saved.backup").expect(3, &[]).out, conflicts);
    let gets: Vec<_> = (0..5).map(|item| format!("get /app/queue/item-{item:010}")).collect();
    assert_eq!(bench.script(&gets.join("\n")).ok(), "new\nnew\nnew\nx\nx\n");
}

/// Danger: the number of a deleted child, which an application uses as an id, is issued again.
#[test]
fn numbers_of_deleted_children_are_not_issued_again() {
    let bench = Bench::new();
    let ids =
        "create /app/ids\ncreate -s /app/ids/n\ndelete /app/ids/n0000000000\nsetAcl /app/ids world:anyone:cr";
    bench.script(&format!("{}delete /app/queue/item-0000000004\n{ids}", queue())).ok();
    as_carol(&bench, "restore /copy data -from /app");
    assert_eq!(bench.run("create -s /copy/queue/item-").err, "Created /copy/queue/item-0000000005\n");
    assert_eq!(bench.run("create -s /copy/ids/n").err, "Created /copy/ids/n0000000001\n");
    assert_eq!(bench.run("getAcl /copy/ids").ok(), bench.run("getAcl /app/ids").ok());

    Ran::of(&mut bench.command(&["-e"]), &format!("{LOGIN}restore -counter-max 4 /small data -from /app"))
        .fails(3, "/small/queue is not raised to 5");
    assert_eq!(bench.run("create -s /small/queue/item-").err, "Created /small/queue/item-0000000004\n");
}

/// Danger: a restore depends on zkfast's server, or reports success for nodes that it could not compare.
#[test]
#[ignore = "needs java"]
fn protected_queue_is_restored_into_apache_with_another_login() {
    let (source, apache) = (bench(Kind::Zkfast), bench(Kind::Apache));
    as_carol(&source, &(queue() + "create -t 3600000 /app/ttl\nsetAcl /app/queue auth::cra"));
    let restore = format!("restore /app {}/data", source.home.path().display());
    apache.run(&restore).fails(1, "Nothing was changed. Log in as digest:carol");
    apache.script(&format!("addauth digest dave:pw\n{restore}")).ok();
    assert_eq!(as_carol(&apache, "export /app").out, as_carol(&source, "export /app").out);
    assert_eq!(as_carol(&apache, "create -s /app/queue/item-").err, "Created /app/queue/item-0000000005\n");
    apache.run(&restore).fails(1, "permission to compare 1 existing node, such as /app/queue");
}

/// Danger: every sequential create in an imported queue fails with NodeExists; a name with a Unix time causes a billion writes.
#[test]
fn sequential_creates_follow_imported_children() {
    let bench = Bench::new();
    let more = "setAcl /app/queue world:anyone:cr\ncreate /app/n0000002000\ncreate /app/1772366400\nexport /app app.jsonl";
    bench.script(&(queue() + more)).ok();
    let imported = as_carol(&bench, "import /copy app.jsonl");
    let [copy, original] = ["/copy", "/app"].map(|root| bench.run(&format!("export {root}")).ok());
    assert_eq!(without_counters(&copy.replace("/copy", "/app")), without_counters(&original));
    assert_eq!(bench.run("create -s /copy/queue/item-").err, "Created /copy/queue/item-0000000005\n");
    assert_eq!(bench.run("create -s /copy/n").err, "Created /copy/n0000002001\n");
    assert_eq!(imported.err, "Imported 7 nodes into /copy.\n");
    let limited = bench.script(&format!("{LOGIN}import -counter-max 4 /small app.jsonl"));
    limited.fails(3, "/small/queue is not raised to 5");
}
