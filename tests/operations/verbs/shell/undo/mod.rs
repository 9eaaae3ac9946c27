//! `zkfast history`, `zkfast undo` and `restore --undo`: an undo reverses the named changes and nothing else.

mod advice;
mod beside_application;
mod cost;
mod coverage;
mod exposure;
mod listing;
mod plans;
mod relay;
mod reversal;
mod rounds;
mod source_server;

use super::{
    Bench,
    restore::{as_carol, tool, without_counters},
};
use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read},
    net::{Shutdown, TcpListener, TcpStream},
    path::Path,
    process::Command,
    thread,
};
use support::{Client, Kind, Piped, Ran, Settings, await_that, client, dice::Dice, process, tree, variable};
use zkfast_wire::{Acl, ErrorCode, Id, OpCode, Perms};

fn bench(flags: &[&str]) -> Bench {
    let java_flags = flags.iter().map(|flag| format!("-D{flag}")).collect();
    Bench::of(Kind::Zkfast, &Settings { tick_ms: 2000, snap_count: 300, java_flags, ..Settings::default() })
}

fn carol(bench: &Bench) -> Client {
    bench.server.client_as("carol:pw", 40_000)
}

/// Runs the shell's undo after a login. Its exit code is 3 exactly if it reports a conflict.
fn undo_as_carol(bench: &Bench, line: &str) -> Ran {
    let ran = bench.script(&format!("addauth digest carol:pw\n{line}"));
    let code = if ran.out.contains("conflict ") { 3 } else { 0 };
    ran.expect(code, &[])
}

/// The output of `history`, once the server has recorded all clients.
fn history(bench: &Bench, words: &str) -> String {
    let mut output = String::new();
    await_that("the clients' names", || {
        output = tool(bench, &format!("history {words} data")).ok();
        !output.contains("For the clients of")
    });
    output
}

/// The command that `history` prints after the first line that has `words`.
#[track_caller]
fn printed(output: &str, words: &str) -> String {
    let mut lines = output.lines().skip_while(|line| !line.contains(words));
    lines.find_map(|line| line.strip_prefix("  undo: ")).expect(output).to_owned()
}

/// The same as a command of the shell, in the form that earlier releases print.
#[track_caller]
fn undo_of(output: &str, words: &str) -> String {
    printed(output, words).replace("zkfast undo", "restore").replace("--zxid", "--undo")
}

/// A line as an operator types it in `directory`.
fn typed(directory: &Path, line: &str) -> Command {
    let mut command = Command::new("bash");
    let script = format!("zkfast() {{ exec \"$0\" \"$@\"; }}; {line}");
    command.args(["-c", &script, support::program()]).current_dir(directory);
    command
}

fn run(bench: &Bench, line: &str) -> Ran {
    Ran::of(typed(bench.home.path(), line).env("ZKFAST_SERVER", bench.server.address.to_string()), "")
}

/// Runs shell commands through a connection that breaks after `bytes` of requests.
fn cut_after(bench: &Bench, lines: &str, bytes: usize) -> Ran {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let relay = listener.local_addr().unwrap().to_string();
    let server = TcpStream::connect(bench.server.address).unwrap();
    let mut command = bench.command(&["-e", "-server", &relay]);
    thread::scope(|scope| {
        let ran = scope.spawn(|| Ran::of(&mut command, lines));
        let (shell, _) = listener.accept().unwrap();
        drop(listener);
        thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &server, &mut &shell));
            let _ = io::copy(&mut (&shell).take(bytes as u64), &mut &server);
            let _ = server.shutdown(Shutdown::Write);
        });
        drop(shell);
        ran.join().unwrap()
    })
}

/// Danger: an undo revives the jobs that the application has finished, before or after an earlier undo.
#[test]
fn only_the_wrongly_deleted_jobs_return() {
    let bench = bench(&[]);
    let each = |verb: &str, jobs: std::ops::Range<u32>| {
        bench.script(&Vec::from_iter(jobs.map(|job| format!("{verb} /jobs/{job}"))).join("\n")).ok()
    };
    bench.run("create /jobs").ok();
    each("create", 0..100);
    each("delete", 0..20);
    each("delete", 20..70);
    let undo = undo_of(&history(&bench, "/jobs"), "(20 znodes)");
    assert_eq!(bench.run(&format!("{undo} -n")).ok().matches("create  /jobs/").count(), 20);
    // The form that earlier releases print.
    bench.run(&undo.replace("--only delete", "--missing --whole-log")).fails(0, "20 created");
    each("delete", 3..4);
    assert_eq!(bench.run(&undo).expect(3, &[]).out, "conflict /jobs/3 (deleted)\n");
    assert_eq!(bench.run("getAllChildrenNumber /jobs").ok(), "49\n");
    for (options, error) in [
        ("--undo 0xfffff", "does not have transaction 0xfffff"),
        ("--undo 0x1", "has no such change"),
        ("--undo 0x9..0x8", "Invalid range"),
        ("--undo 0x8 --only rm", "takes one of"),
        ("--only set", "need -undo"),
        ("--undo 0x8 --delete", "-delete has no effect with -undo"),
        ("--undo 0x8 --from /other --only set", "-only has no effect with -undo and -from"),
    ] {
        bench.run(&format!("restore /jobs data {options}")).fails(1, error);
    }
}

/// Danger: the undo of a set rewinds the children, or that of a setAcl rewinds data.
#[test]
fn set_and_set_acl_are_undone_separately() {
    let bench = bench(&[]);
    bench.script("create /app first\ncreate /app/offset 1\ncreate /app/gone\ncreate /app/own").ok();
    for command in ["set /app good", "set /app bad", "setAcl -R /app world:anyone:rwda"] {
        bench.run(command).ok();
    }
    bench.script("set -b /app/offset /w==\ndelete /app/gone\nsetAcl /app/own world:anyone:r").ok();
    let output = history(&bench, "/app --diff --since 1h");
    assert!(output.contains("/app/offset data: \"1\" -> base64:/w=="), "{output}");
    tool(&bench, "backup saved --from data --history").ok();
    let undo = undo_of(&tool(&bench, "history /app saved --diff").ok(), "/app data: \"good\" -> \"bad\"");
    bench.run(&undo).fails(0, "lacks transactions after");
    let conflicts = bench.run(&undo_of(&output, "/app acl: world:anyone:cdrwa -> world:anyone:drwa"));
    assert_eq!(conflicts.expect(3, &[]).out, "conflict /app/gone (deleted)\nconflict /app/own (acl)\n");
    assert_eq!(bench.script("get /app\nget -b /app/offset\nls /app").ok(), "good\n/w==\n[offset, own]\n");
    assert_eq!(bench.run("getAcl /app/offset").ok(), bench.run("getAcl /").ok());
    assert!(history(&bench, "/app --until 1h").starts_with("No change"));
    // Only the server has the second bad value.
    bench.run("set /app bad").ok();
    assert_eq!(bench.run(&undo).expect(3, &[]).out, "conflict /app (data)\n");
}

/// Danger: a shell loop takes more commands than `history` prints, or its command includes other clients' deletes.
#[test]
fn script_with_a_session_for_each_step_has_one_command() {
    let bench = bench(&[]);
    let mut app = bench.server.client(40_000);
    app.create("/jobs", b"", 0).unwrap();
    for job in 0..270 {
        app.create(&format!("/jobs/{job}"), b"", 0).unwrap();
    }
    let mut last = String::new();
    for job in 0..270 {
        let mut step = if job % 27 == 1 { carol(&bench) } else { bench.server.client(40_000) };
        if job % 27 == 2 { &mut app } else { &mut step }.delete(&format!("/jobs/{job}"), -1).unwrap();
        last = step.session.to_string();
        step.close();
    }
    await_that("the last client's name", || {
        fs::read_to_string(bench.home.path().join("data/zkfast_sessions.log")).unwrap().contains(&last)
    });
    bench.run(&undo_of(&history(&bench, "/jobs"), "delete /jobs/* (250 znodes)")).ok();
    let jobs = bench.server.client(40_000).children("/jobs", false).unwrap().0;
    assert_eq!(jobs.len(), 250);
    fs::remove_file(bench.home.path().join("data/zkfast_sessions.log")).unwrap();
    assert!(tool(&bench, "history /jobs data").ok().contains("may belong to different users"));
    assert!(jobs.iter().all(|job| ![1, 2].contains(&(job.parse::<u32>().unwrap() % 27))));
}

/// Danger: the undo of a script's bad run also reverses the good run just before it.
#[test]
fn second_run_of_a_script_has_its_own_command() {
    let bench = bench(&[]);
    let paths = Vec::from_iter((0..20).map(|index| format!("/a/{index}")));
    bench.script(&format!("create -p {}", paths.join("\ncreate -p "))).ok();
    for value in ["good", "bad"] {
        for path in &paths {
            let mut step = bench.server.client(40_000);
            step.set(path, value.as_bytes(), -1).unwrap();
            step.close();
        }
    }
    bench.run(&undo_of(&history(&bench, "/a --diff"), "-> \"bad\"")).fails(0, "20 changed");
    assert_eq!(bench.run("get /a/19").ok(), "good\n");
}

/// Danger: no command reverses a script that changes a znode twice, or an accident that precedes another undo.
#[test]
fn stacked_changes_are_undone_at_once_or_by_force() {
    let bench = bench(&[]);
    as_carol(&bench, "create /a\ncreate /a/x good\ncreate /a/y good\ncreate /a/lock good");
    let mut sessions = Vec::new();
    for (path, value) in [("/a/x", "1"), ("/a/x", "2"), ("/a/y", "1"), ("/a/y", "2")] {
        let mut step = bench.server.client(40_000);
        step.set(path, value.as_bytes(), -1).unwrap();
        sessions.push(step.session.to_string());
        step.close();
    }
    run(&bench, &format!("zkfast undo /a data --by {}", sessions.join(","))).ok();
    assert_eq!(bench.script("get /a/x\nget /a/y").ok(), "good\ngood\n");

    bench.run("deleteall /a").ok();
    let undo = undo_of(&history(&bench, "/a"), "deleteall");
    bench.script("create /a\ncreate /a/x\ndelete /a/x\ncreate /a/y bad\ncreate /a/new").ok();
    let mut holder = bench.server.client(40_000);
    holder.create("/a/lock", b"held", 1).unwrap();
    bench.run(&undo).fails(3, "add --overwrite ZNODE");
    bench.run(&format!("{undo} -n --overwrite /a/y")).fails(3, "0 created, 1 changed");
    assert_eq!(bench.run(&format!("{undo} --force")).expect(3, &[]).out, "conflict /a/lock (data)\n");
    assert_eq!(
        bench.script("get /a/x\nget /a/y\nget /a/lock\nls /a").ok(),
        "good\ngood\nheld\n[lock, new, x, y]\n"
    );
}

/// Danger: the undo of a set puts a secret back into a znode that has been opened since.
#[test]
fn protected_data_returns_only_after_its_acl() {
    let bench = bench(&[]);
    as_carol(&bench, "create /a secret auth::cdrwa\nset /a harmless\nsetAcl /a world:anyone:cdrwa");
    let output = history(&bench, "/a");
    let [data, acl] = [" set /a", " setAcl /a"].map(|words| undo_of(&output, words));
    undo_as_carol(&bench, &format!("{data} --force")).expect(3, &["restore its ACL first"]);
    assert_eq!(bench.run("get /a").ok(), "harmless\n");
    assert_eq!(as_carol(&bench, &format!("{acl}\n{data}\nget /a")).out, "secret\n");
}

/// Danger: an undo depends on zkfast's server or on its files.
#[test]
#[ignore = "needs java"]
fn accident_on_apache_is_undone() {
    let bench = super::restore::bench(Kind::Apache);
    let saved = as_carol(&bench, "create /a old\ncreate /a/b x auth::cdrwa\ncreate /a/b/c\nexport /a").out;
    as_carol(&bench, "set /a bad\ndeleteall /a/b\ncreate /a/new");
    let history = tool(&bench, "history /a data --json").json();
    let session = history["changes"].as_array().unwrap().last().unwrap()["session"].as_str().unwrap();
    run(&bench, &format!("ZKFAST_LOGIN=dave:pw zkfast undo /a data --by {session}")).ok();
    assert_eq!(without_counters(&as_carol(&bench, "export /a").out), without_counters(&saved));
}

/// Danger: children cannot return, because the server has removed their container; or an undo deletes a lock.
#[test]
fn container_returns_with_its_child_and_locks_stay() {
    let bench = bench(&["znode.container.checkIntervalMs=20"]);
    bench.script("create /a\ncreate -c /a/box label\ncreate /a/box/item").ok();
    let mut culprit = bench.server.client(40_000);
    culprit.create("/a/new", b"", 0).unwrap();
    culprit.create("/a/new/lock", b"", 1).unwrap();
    culprit.delete("/a/box/item", -1).unwrap();
    await_that("the container's removal", || culprit.exists("/a/box", false).err() == Some(-101));
    let undo = format!("zkfast undo /a data --by {}", culprit.session);
    let plan = "create  /a/box (container)\ncreate  /a/box/item\nconflict /a/new (children)\n";
    run(&bench, &undo).expect(3, &[plan]);
    assert_eq!(bench.script("get /a/box\nls /a/box\nls /a/new").ok(), "label\n[item]\n[lock]\n");
}

/// Danger: an undo stops halfway for lack of a login, or demands one that the server does not need.
#[test]
fn lockout_is_undone_with_the_named_login_or_skip_acl() {
    for flags in [&[][..], &["zookeeper.skipACL=yes"]] {
        let bench = bench(flags);
        bench.run("create /a").ok();
        as_carol(&bench, "setAcl /a auth::cdrwa,world:anyone:r");
        let undo = undo_of(&history(&bench, "/a"), "setAcl");
        if flags.is_empty() {
            bench.run(&undo).fails(1, "Nothing was changed. Log in as digest:carol");
            as_carol(&bench, &undo);
        } else {
            bench.run(&undo).ok();
        }
        assert_eq!(bench.run("getAcl /a").ok(), bench.run("getAcl /").ok());
    }
}

/// Danger: a tool opens a protected znode to other clients for a moment, or writes its data before its ACL.
#[test]
fn client_without_a_login_never_gets_at_a_protected_znode() {
    let bench = bench(&[]);
    let children = "create -s /vault/key secret auth::cdrwa\n".repeat(100);
    as_carol(&bench, &format!("create /vault secret auth::cdrwa\n{children}export /vault file"));
    tool(&bench, "backup saved --from data").ok();
    let (saved, mut stranger) = (as_carol(&bench, "export /vault").out, bench.server.client(40_000));
    let dave = "addauth digest dave:pw";
    let refusals = [ErrorCode::NO_AUTH.0, ErrorCode::NO_NODE.0].map(Some);
    let work = move || {
        for command in [None, Some("restore /vault saved"), Some("import /vault file")] {
            as_carol(&bench, "deleteall /vault");
            let line =
                command.map_or_else(|| undo_of(&history(&bench, "/vault"), "deleteall"), str::to_owned);
            bench.run(&line).fails(1, "Nothing was changed. Log in as digest:carol or a super user");
            assert_eq!(bench.run("ls /").ok(), "[zookeeper]\n");
            if command.is_none() {
                bench.run(&format!("{line} -n")).fails(3, "the command would fail");
                cut_after(&bench, &format!("{dave}\n{line}"), 9000).fails(1, "temporary ACL entry");
            }
            // Of two logins, only one gets the entry.
            let ran = bench.script(&format!("addauth digest shared:pw\n{dave}\n{line}"));
            // The second undo cannot read the children that the first has created.
            ran.expect(if command.is_none() { 3 } else { 0 }, &[]);
            assert_eq!(without_counters(&as_carol(&bench, "export /vault").out), without_counters(&saved));
        }
        bench
    };
    let work = thread::spawn(work);
    while !work.is_finished() {
        for (op, body) in [
            (OpCode::GetData, client::path_watch("/vault", true)),
            (OpCode::SetAcl, client::set_acl("/vault", &[Acl::OPEN], -1)),
            (OpCode::Create, client::create("/vault/planted", None, &[Acl::OPEN], 0)),
        ] {
            assert!(refusals.contains(&stranger.call(op, &body).err()), "{op:?}");
        }
    }
    // The log also has the moments that the client has missed.
    let bench = work.join().unwrap();
    let dump = || tool(&bench, "log dump data --path /vault").ok();
    let log = dump();
    assert!(
        log.contains("digest:dave") && !log.contains("world:") && !log.contains("digest:shared"),
        "{log}"
    );
    for command in ["restore /vault saved", "import -f /vault file"] {
        as_carol(&bench, "set /vault public\nsetAcl /vault world:anyone:cdrwa");
        as_carol(&bench, command);
        let log = dump();
        assert!(log.rfind("setACL /vault ").unwrap() < log.rfind("setData /vault ").unwrap());
    }
}

type Contents = BTreeMap<String, (Option<Vec<u8>>, Vec<Acl<'static>>)>;

fn contents(client: &mut Client, root: &str) -> Contents {
    tree::read(client, root).into_iter().map(|(path, node)| (path, (node.data, node.acl))).collect()
}

/// A write with a new value and a new ACL, which lets carol do everything.
fn random_write(dice: &mut Dice, op: OpCode, path: &str) -> (Vec<u8>, Vec<u8>, Vec<Acl<'static>>) {
    let data = dice.next().to_string().into_bytes();
    let owner = zkfast_config::digest::digest_identity(b"carol:pw", Default::default());
    let entries = [(Perms::ALL, owner), (Perms::READ, format!("reader:{}", dice.next()))];
    let acl = Vec::from(entries.map(|(perms, id)| Acl { perms, id: Id::new("digest", &id).into_owned() }));
    let body = match op {
        OpCode::Create => client::create(path, Some(&data), &acl, 0),
        OpCode::SetData => client::set(path, Some(&data), -1),
        OpCode::SetAcl => client::set_acl(path, &acl, -1),
        _ => client::path_version(path, -1),
    };
    (body, data, acl)
}

/// A client, and the znodes as they would be if nobody else had written.
struct Application {
    client: Client,
    dice: Dice,
    expected: Contents,
}

impl Application {
    fn write(&mut self, ops: &[OpCode], paths: &[String]) {
        let (op, path) = (ops[self.dice.below(ops.len())], &paths[self.dice.below(paths.len())]);
        let (body, data, acl) = random_write(&mut self.dice, op, path);
        match (self.client.call(op, &body).map(|_| op), self.expected.get_mut(path)) {
            (Err(_), _) => {}
            (Ok(OpCode::Delete), _) => drop(self.expected.remove(path)),
            (Ok(OpCode::SetData), Some(node)) => node.0 = Some(data),
            (Ok(OpCode::SetAcl), Some(node)) => node.1 = acl,
            // A write also makes a znode that the accident has created the application's own.
            _ => self.expected.extend(contents(&mut self.client, path).pop_first()),
        }
    }

    /// A znode may differ only because it has lost its parent, or holds the application's children.
    fn check(&mut self, root: &str, story: &str) {
        let found = contents(&mut self.client, root);
        for path in found.keys().chain(self.expected.keys()) {
            match (found.get(path), self.expected.get(path)) {
                (None, _) if !found.contains_key(path.rsplit_once('/').unwrap().0) => {}
                (_, None) if found.keys().any(|other| other.starts_with(&format!("{path}/"))) => {}
                (found, expected) => assert_eq!(found, expected, "{path} after {story}"),
            }
        }
    }
}

/// Danger: some order of writes makes an undo lose a write of the application, or keep one of the accident.
#[test]
#[ignore = "slow"]
fn random_accident_is_undone_beside_a_random_application() {
    const OPS: [OpCode; 5] =
        [OpCode::Create, OpCode::SetData, OpCode::SetAcl, OpCode::Delete, OpCode::Delete];
    let bench = bench(&[]);
    for round in 0..8 {
        let mut dice = Dice::new(Dice::seed().wrapping_mul(8).wrapping_add(round));
        let root = format!("/seed{}-{round}", Dice::seed());
        let below = |parents: &[String], names: &[&str]| {
            Vec::from_iter(
                parents.iter().flat_map(|parent| names.iter().map(move |name| format!("{parent}/{name}"))),
            )
        };
        let tops = below(std::slice::from_ref(&root), &["a", "a-b", "a b", "c", "d"]);
        let middles = below(&tops, &["x", "y"]);
        let leaves = below(&middles, &["1", "2"]);
        let all = [&tops[..], &middles, &leaves].concat();
        let [own, hit] =
            [2, 4].map(|odds| Vec::from_iter(all.iter().filter(|_| !dice.one_in(odds)).cloned()));
        let mut app =
            Application { client: carol(&bench), dice: Dice::new(dice.next()), expected: Contents::new() };
        for path in [&root].into_iter().chain(all.iter().filter(|_| !dice.one_in(5))) {
            app.write(&[OpCode::Create], std::slice::from_ref(path));
        }
        let mut culprit = carol(&bench);
        let first = culprit.set("/", b"", -1).unwrap().mzxid;
        for _ in 0..120 {
            let count = 1 + dice.below(2);
            let parts = Vec::from_iter((0..count).map(|_| {
                let (op, path) = (OPS[dice.below(OPS.len())], &hit[dice.below(hit.len())]);
                (op, random_write(&mut dice, op, path).0)
            }));
            let _ = match count == 1 || parts.iter().any(|(op, _)| *op == OpCode::SetAcl) {
                true => culprit.call(parts[0].0, &parts[0].1),
                false => culprit.call(OpCode::Multi, &client::multi(&parts)),
            };
            if dice.one_in(2) {
                app.write(&OPS, &own);
            }
        }
        let last = culprit.set("/", b"", -1).unwrap().mzxid;
        let undo = format!("restore {root} data --undo {first}..{last}");
        let is_interrupted = round % 2 == 1;
        let ran = thread::scope(|scope| {
            let (stop, stopped) = std::sync::mpsc::channel::<()>();
            let (app, busy) = (&mut app, &leaves[..5]);
            scope.spawn(move || {
                while stopped.recv_timeout(std::time::Duration::from_millis(5))
                    == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
                {
                    app.write(&OPS[..2], busy);
                }
            });
            if is_interrupted {
                cut_after(&bench, &format!("addauth digest carol:pw\n{undo}"), 1000 + dice.below(2000));
            }
            let ran = undo_as_carol(&bench, &undo);
            drop(stop);
            ran
        });
        // An ACL waits for the next run if the server has refused the data.
        if ran.out.contains("changed meanwhile") {
            undo_as_carol(&bench, &undo);
        }
        app.check(&root, "the undo");
        let undone = tree::read(&mut app.client, &root);
        undo_as_carol(&bench, &undo);
        tree::assert_equal(&undone, &tree::read(&mut app.client, &root), "a second undo");
        (0..30).for_each(|_| app.write(&OPS, &all));
        undo_as_carol(&bench, &undo);
        app.check(&root, "a late undo");
    }
}

/// Danger: an undo loads a second tree or maps a whole log, and the server's pod runs out of memory.
#[test]
fn undo_in_a_large_tree_takes_little_memory() {
    let count: usize = variable("ZKFAST_UNDO_ZNODES").unwrap_or(100_000);
    let bench =
        Bench::of(Kind::Zkfast, &Settings { tick_ms: 2000, snap_count: 100_000, ..Settings::default() });
    let (mut client, data) = (bench.server.client(40_000), vec![7; (80 << 20) / count]);
    for group in 0..count / 500 {
        let paths =
            [format!("/g{group}")].into_iter().chain((1..500).map(|index| format!("/g{group}/{index}")));
        let create = |path: String| (OpCode::Create, client::create(&path, Some(&data), &[Acl::OPEN], 0));
        client.call(OpCode::Multi, &client::multi(&Vec::from_iter(paths.map(create)))).unwrap();
    }
    let undo_ten = |bench: &Bench, parent: &str| {
        bench
            .script(&Vec::from_iter((1..=10).map(|index| format!("delete {parent}/{index}"))).join("\n"))
            .ok();
        let undo = undo_of(&history(bench, parent), " delete ");
        let mut shell = Piped::with_stderr(&mut bench.command(&[]));
        shell.send(&undo);
        shell.expect("reading the history of 12 nodes");
        shell.expect("10 created");
        let peak = process::status_kib(shell.process.id(), "VmHWM:").expect("the shell runs");
        println!("peak KiB: {peak}");
        assert!(peak < 64 << 10);
    };
    undo_ten(&bench, "/g0");
    // The same from a snapshot.
    let Bench { server, home } = bench;
    server.stop();
    let settings = Settings { tick_ms: 2000, snap_count: 40, ..Settings::default() };
    let bench = Bench { server: support::Server::start(Kind::Zkfast, home.path(), &settings), home };
    let mut client = bench.server.client(40_000);
    let dirs = zkfast_storage::DataDirs::new(&bench.home.path().join("data"), None);
    await_that("a snapshot", || client.set("/", b"", -1).is_ok() && dirs.snapshots().unwrap().len() > 1);
    undo_ten(&bench, "/g1");
}
