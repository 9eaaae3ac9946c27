//! `export` and `import`, checked with the tests' own client.

use super::{Bench, terminal::Terminal};
use std::{fs, io::Write, os::unix::fs::PermissionsExt, process::Command};
use support::{Client, Kind, Piped, Ran, Settings, client, script};
use zkfast_wire::{Acl, Decoder, Id, OpCode, Perms, restoring::counter_entry};

const LOGIN: &str = "addauth digest carol:pw\n";
const HEADER: &str = r#"{"format":"zkfast-export","version":1}"#;

fn carol(bench: &Bench) -> Client {
    bench.server.client_as("carol:pw", 10_000)
}

/// Path below `root`, data and ACL of every node.
fn contents(client: &mut Client, root: &str) -> Vec<(String, Option<Vec<u8>>, Vec<Acl<'static>>)> {
    let (mut nodes, mut unread) = (Vec::new(), vec![String::new()]);
    while let Some(below) = unread.pop() {
        let path = format!("{root}{below}");
        let body = client.call(OpCode::GetAcl, &client::path_alone(&path)).expect("an ACL");
        let acl = Acl::decode_list(&mut Decoder::new(&body)).expect("a list").unwrap_or_default();
        unread.extend(
            client.children(&path, false).expect("children").0.iter().map(|name| format!("{below}/{name}")),
        );
        nodes.push((
            below,
            client.get(&path, false).expect("data").0,
            acl.into_iter().map(Acl::into_owned).collect(),
        ));
    }
    nodes.sort();
    nodes
}

/// Danger: a copy silently has other bytes, null for empty, a wider ACL, or lacks what lies below a read-only node.
#[test]
#[ignore = "needs java"]
fn a_round_trip_to_apache_and_back_keeps_data_acls_and_names() {
    let (source, apache) = (Bench::new(), Bench::of(Kind::Apache, &Settings::default()));
    let mut owner = carol(&source);
    let mine = [Acl { perms: Perms::ALL, id: Id::new("auth", "") }];
    let mixed =
        [Acl::READ_ONLY, Acl { perms: Perms::WRITE.or(Perms::DELETE), id: Id::new("ip", "10.0.0.0/8") }];
    let (all_bytes, large): (Vec<u8>, _) = ((0..=255).collect(), vec![1; 1_000_000]);
    type Node<'a> = (&'a str, Option<&'a [u8]>, &'a [Acl<'a>]);
    let nodes: [Node<'_>; 12] = [
        ("/app", Some(b"root"), &[Acl::OPEN]),
        ("/app/null", None, &[Acl::OPEN]),
        ("/app/empty", Some(b""), &[Acl::OPEN]),
        ("/app/bytes", Some(&all_bytes), &mixed),
        ("/app/large", Some(&large), &[Acl::OPEN]),
        ("/app/a b\"c'\\,}%\u{2028}größe", Some("line\r\nbreak \0 😀".as_bytes()), &[Acl::OPEN]),
        ("/app/zookeeper", Some(b"null"), &[Acl::OPEN]),
        ("/app/mine", Some(b"secret"), &mine),
        ("/app/mine/...", None, &mine),
        ("/app/frozen", None, &[Acl::OPEN]),
        ("/app/frozen/-x", None, &[Acl::OPEN]),
        ("/app/frozen/-x/deep", None, &mixed),
    ];
    for (path, data, acl) in nodes {
        owner.call(OpCode::Create, &client::create(path, data, acl, 0)).expect(path);
    }
    for path in ["/app/frozen/-x", "/app/frozen"] {
        owner.call(OpCode::SetAcl, &client::set_acl(path, &[Acl::READ_ONLY], -1)).expect(path);
    }
    let expected = contents(&mut owner, "/app");
    for path in ["/app/lock", "/app/mine/lock"] {
        owner.create(path, b"", 1).expect("an ephemeral");
    }

    let file = source.home.path().join("app.jsonl");
    let exported = source.script(&format!("{LOGIN}export /app app.jsonl"));
    assert_eq!(exported.err, "Exported 12 nodes of /app; left out 2 ephemeral nodes.\n");
    assert_eq!(fs::metadata(&file).expect("the export").permissions().mode() & 0o777, 0o600);
    // With a login that the ACLs do not name: restrictive ACLs must not stand in the way of the children.
    let imported = apache.script(&format!("addauth digest dave:pw\nimport /moved {}", file.display()));
    imported.expect(0, &["such as that of /moved/mine", "Imported 12 nodes into /moved.\n"]);
    assert!(contents(&mut carol(&apache), "/moved") == expected);

    let everything = apache.script(&format!("{LOGIN}export /")).ok();
    assert!(!everything.contains("\"/zookeeper"), "the ensemble's own nodes are left out");
    fs::write(&file, everything.replace('\n', "\r\n")).expect("a file");
    source.script(&format!("{LOGIN}import / app.jsonl")).ok();
    assert!(contents(&mut owner, "/moved") == expected);
}

/// Danger: half an export is taken for a whole one; an import overwrites unasked; an export holds digests that nobody can match.
#[test]
fn what_would_lose_data_is_refused_before_the_first_write() {
    let bench = Bench::new();
    bench.script("create /a 1\ncreate /a/b 2\ncreate /a/b/c 3\nexport /a a.jsonl").ok();
    let whole = fs::read_to_string(bench.home.path().join("a.jsonl")).expect("the export");
    let lines: Vec<&str> = whole.lines().collect();
    let import = |text: &str| Ran::of(&mut bench.command(&["import", "/new", "-"]), text);
    import(&lines[..4].join("\n")).fails(1, "the file ends before");
    import(&whole[..whole.len() - 40]).fails(1, "line 4: this is not a whole line");
    import(&[&lines[..3], &lines[4..]].concat().join("\n")).fails(1, "the file has 2");
    import(&[&lines[..2], &lines[3..]].concat().join("\n")).fails(1, "/b/c is not among");
    import(&whole.replace("/b/c", "/b/../../x")).fails(1, "relative paths not allowed");
    import(&whole.repeat(2)).fails(1, "follows the end");
    import("dataDir=/x\n").fails(1, "was not written by 'export'");
    import("").fails(1, "is empty");
    for (bytes, cause) in [(b"\x1f\x8b\x08\0", "gzip"), (b"\xff\xfe{\0", "UTF-16")] {
        fs::write(bench.home.path().join("other"), bytes).expect("a file");
        bench.run("import /new other").fails(1, cause);
    }
    assert_eq!(bench.run("ls /").ok(), "[a, zookeeper]\n");

    bench.script("set /a/b changed\ndelete /a/b/c\ncreate /a/extra").ok();
    bench.run("import /a a.jsonl").fails(1, "Nothing was imported");
    bench.run("export /a a.jsonl").fails(1, "a.jsonl exists");
    bench.run("import /no/parent a.jsonl").fails(1, "/no\nNothing was imported; create the parent");
    bench.run("create /closed x world:anyone:r").ok();
    bench.run("import /closed/new a.jsonl").fails(1, "stopped after 0 nodes of 3");
    assert_eq!(bench.script("import -f /a a.jsonl\nget /a/b\nget /a/b/c\nls /a").ok(), "2\n3\n[b, extra]\n");

    bench.script(&format!("{LOGIN}setAcl /a/b auth::cdrwa,world:anyone:r")).ok();
    bench.run("export -f /a a.jsonl").fails(1, "hides the password digests in the ACL of /a/b");
    bench.script(&format!("{LOGIN}setAcl /a/b auth::cdrwa")).ok();
    bench.run("export -f /a a.jsonl").fails(1, "Insufficient permission : /a/b");
    assert_eq!(fs::read_to_string(bench.home.path().join("a.jsonl")).expect("the old export"), whole);
}

/// Danger: each export that is killed leaves a hidden file with data and password digests.
#[test]
fn a_killed_export_leaves_no_file() {
    let (bench, out) = (Bench::new(), support::directory());
    // SIGXFSZ ends it at its first write.
    let mut command = Command::new("prlimit");
    command.args([
        "--fsize=1",
        "--core=0",
        support::program(),
        "cli",
        "-server",
        &bench.server.address.to_string(),
    ]);
    let ended = script::run(command.args(["export", "/", "all.jsonl"]).current_dir(out.path()));
    assert_eq!(ended.code, -rustix::process::Signal::XFSZ.as_raw(), "{ended:?}");
    assert_eq!(fs::read_dir(out.path()).expect("a directory").count(), 0);
}

/// Creates `path`, and raises its sequence counter to `counter`.
fn worn_parent(client: &mut Client, path: &str, counter: u32) {
    client.create(path, b"kept", 0).expect("the parent");
    let (child, acl) = (format!("{path}/n"), [Acl::OPEN, counter_entry(counter)]);
    client.call(OpCode::Create, &client::create(&child, None, &acl, 0)).expect("a child");
    client.delete(&child, -1).expect("a delete");
}

/// Danger: the copy of a parent issues the numbers of its deleted and ephemeral children again.
#[test]
fn import_continues_the_exported_sequence_counters() {
    let bench = Bench::new();
    let mut client = carol(&bench);
    client.create("/app", b"", 0).expect("the root");
    worn_parent(&mut client, "/app/ids", 7);
    worn_parent(&mut client, "/app/busy", 50_000_000);
    client.create("/app/locks", b"", 0).expect("a parent");
    client.create("/app/locks/n", b"", 3).expect("a lock");
    bench.script("export /app file\nimport /copy file").ok();
    for (parent, next) in [("ids", 7), ("busy", 50_000_000), ("locks", 1)] {
        let prefix = format!("/copy/{parent}/n");
        assert_eq!(client.create(&prefix, b"", 2).expect("a child").0, format!("{prefix}{next:010}"));
    }
    bench.run("import -counter-max 7 /low file").fails(3, "/low/busy is not raised to 50000000");

    // A file of zkfast 0.7.0 has no counters, so a large number in a name may be a sequence number.
    let old = bench.script("create -p /old/1772366400\nexport /old").ok();
    Ran::of(&mut bench.command(&["import", "/new", "-"]), &old).ok();
    let old = old.replace("\"counter\":1,", "");
    Ran::of(&mut bench.command(&["import", "/guessed", "-"]), &old).fails(3, "add -counter-max 1772366401");
}

/// Danger: the command in the log line about a used-up counter imports that counter again.
#[test]
fn logged_command_resets_a_used_up_counter() {
    let bench = Bench::new();
    let mut client = carol(&bench);
    worn_parent(&mut client, "/q", i32::MAX.cast_unsigned());
    client.create("/q/n", b"", 2).expect_err("a used-up counter");
    bench.server.await_log(&["its sequence counter is used up"]);
    let log = bench.server.log_text();
    let command = log.lines().find_map(|line| line.split_once("PORT, and run: ")).expect("a command").1;
    bench.on_host(&format!("cd {}; {command}", bench.home.path().display())).ok();
    assert_eq!(client.create("/q/n", b"", 2).expect("a child").0, "/q/n0000000000");
    assert_eq!(bench.run("get /q").ok(), "kept\n");
    bench.run("import /again used-up-parent.jsonl").fails(3, "is not raised to 2147483647");
}

/// Danger: a wrong file is copied to its end, which a pipe may never reach, before it is refused.
#[test]
fn wrong_pipe_is_refused_at_its_first_bytes() {
    let bench = Bench::new();
    for (text, refusal) in [
        ("dataDir=/x", "was not written by 'export'"),
        ("{\"format\":\"other\"}", "was not written by 'export'"),
        (&format!("{HEADER}\n{{\"path\":7}}"), "line 2: a field is"),
    ] {
        let mut shell = Piped::with_stderr(&mut bench.command(&["import", "/new", "-"]));
        shell.send(text);
        shell.expect(refusal);
        assert_eq!(shell.exit_code(), Some(1));
    }
}

/// Danger: a long line aborts the shell where its address space is limited.
#[test]
fn long_line_is_refused_under_a_memory_limit() {
    let bench = Bench::new();
    for (bytes, refusal) in [(300_000_000, "longer than 256 MiB"), (200_000_000, "not enough memory")] {
        let mut file = fs::File::create(bench.home.path().join("long")).expect("a file");
        writeln!(file, "{HEADER}").and_then(|()| file.set_len(bytes)).expect("a sparse line");
        let shell = bench.command(&["import", "/new", "long"]);
        let mut command = Command::new("prlimit");
        command.args(["--as=400000000", "--core=0"]).arg(shell.get_program()).args(shell.get_args());
        script::run(command.current_dir(bench.home.path())).fails(1, refusal);
    }
}

/// Danger: an import that takes minutes shows nothing.
#[test]
#[ignore = "needs tmux"]
fn import_shows_its_progress_at_a_terminal() {
    let bench = Bench::new();
    let terminal = Terminal(bench.home.path().join("tmux"));
    let node = |path: &str| format!(r#"{{"path":"{path}","data":null,"acl":[]}}"#);
    fs::write(bench.home.path().join("start"), format!("{HEADER}\n{}\n", node("/"))).expect("a file");
    let feed = format!("cat start; for n in $(seq 600); do echo '{}'; sleep 0.1; done", node("/n"));
    let line =
        format!("({feed}) | {} cli -server {} import /new -", support::program(), bench.server.address);
    let home = bench.home.path().display().to_string();
    terminal.tmux(&["new-session", "-d", "-c", &home, "sh", "-c", &line]);
    terminal.shows("nodes read");
}
