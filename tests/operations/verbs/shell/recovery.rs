//! `restore` and `import` with signals, pipes, and servers that lack a feature.

use super::{
    Bench,
    restore::{as_carol, bench, tool},
    scripts::bash,
};
use std::{
    io::{self, Read},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
    time::Instant,
};
use support::{DEADLINE, Kind, Piped, Settings, client};
use zkfast_wire::{Acl, OpCode};

/// Sends `signal` to `command` once it has created `path`.
fn interrupt(bench: &Bench, command: &str, path: &str, signal: &str) -> Piped {
    let mut shell = Piped::with_stderr(bench.command(&[]).env("ZKFAST_LOGIN", "carol:pw"));
    shell.send(command);
    let mut client = bench.server.client(40_000);
    let began = Instant::now();
    while client.exists(path, false).is_err() {
        assert!(began.elapsed() < DEADLINE, "{path} is missing");
    }
    shell.process.signal(signal);
    assert_eq!(shell.exit_code(), None);
    shell
}

/// Danger: the extra entry of an interrupted run equals a saved one, and stays for ever.
#[test]
fn duplicate_acl_entry_is_removed() {
    let bench = bench(Kind::Zkfast);
    as_carol(&bench, "create /a x auth::cdrwa\ncreate /a/b");
    let saved = as_carol(&bench, "getAcl /a").out;
    tool(&bench, "backup b --from data").ok();
    assert_ne!(as_carol(&bench, "setAcl /a auth::cdrwa,auth:again:cdrwa\ngetAcl /a").out, saved);
    assert_eq!(as_carol(&bench, "restore /a b\ngetAcl /a").out, saved);
}

/// Danger: a signal silently leaves a protected node with the temporary entry.
#[test]
#[ignore = "needs java"]
fn interrupted_import_removes_its_acl_entry() {
    let bench = bench(Kind::Apache);
    bench.script("create /a\ncreate /a/n2000000000\nsetAcl /a world:anyone:r\nexport /a file").ok();
    for signal in ["INT", "TERM"] {
        // Under Apache, raising this counter takes hours.
        let root = format!("/{signal}");
        let shell = interrupt(&bench, &format!("import -counter-max 2000000001 {root} file"), &root, signal);
        assert_eq!(bench.run(&format!("getAcl {root}")).ok(), bench.run("getAcl /a").ok());
        shell.expect("Stop the clients");
        shell.expect("The import stopped");
    }
}

/// Danger: the same for a restore, which needs the entry to continue.
#[test]
fn interrupted_restore_lists_the_open_nodes_and_can_be_completed() {
    let bench = bench(Kind::Zkfast);
    let create = |path, flags| (OpCode::Create, client::create(path, None, &[Acl::OPEN], flags));
    let children = (0..7000).map(|_| create("/a/n", 2));
    bench.server.client(40_000).call_all([create("/a", 0)].into_iter().chain(children));
    bench.run("setAcl /a world:anyone:r").ok();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let relay = listener.local_addr().expect("an address").to_string();
    let mut shell = Piped::with_stderr(
        bench
            .command(&["-server", &relay, "restore", "/b", "data", "-from", "/a"])
            .env("ZKFAST_LOGIN", "carol:pw"),
    );
    let (client, _) = listener.accept().expect("the shell");
    let server = TcpStream::connect(bench.server.address).expect("the server");
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &server, &mut &client));
        // The signal arrives within the first of several batches of children.
        let _ = io::copy(&mut (&client).take(30_000), &mut &server);
        shell.process.signal("TERM");
        let _ = io::copy(&mut &client, &mut &server);
        let _ = server.shutdown(Shutdown::Both);
    });
    assert_eq!(shell.exit_code(), None);
    shell.expect("this login");
    shell.expect("  /b");
    as_carol(&bench, "restore /b data -from /a");
    assert_eq!(bench.run("getAcl /b").ok(), bench.run("getAcl /a").ok());
}

#[test]
fn backup_is_restored_from_a_pipe() {
    let bench = bench(Kind::Zkfast);
    bench.run("create /a x").ok();
    tool(&bench, "backup b --from data").ok();
    for name in ["-", "/dev/stdin"] {
        assert_eq!(
            bash(&bench, &format!("cli delete /a; cat b | cli restore /a {name}; cli get /a")).ok(),
            "x\n"
        );
    }
    bench.script("restore /a -").fails(1, "Standard input carries the commands");
}

/// Danger: a restore stops halfway at the first TTL node.
#[test]
#[ignore = "needs java"]
fn missing_ttl_support_is_found_before_the_first_write() {
    let source = bench(Kind::Zkfast);
    source.run("create -p -t 3600000 /a/ttl").ok();
    for kind in [Kind::Zkfast, Kind::Apache] {
        let target = Bench::of(kind, &Settings { tick_ms: 2000, ..Settings::default() });
        let ran = target.run(&format!("restore /a {}/data", source.home.path().display()));
        assert_eq!(target.run("ls /").ok(), "[zookeeper]\n");
        ran.fails(1, "1 TTL node. Nothing was restored; set extendedTypesEnabled=true");
    }
}

#[test]
#[ignore = "needs java"]
fn backup_of_an_apache_client_port_suggests_its_files() {
    let apache = bench(Kind::Apache);
    tool(&apache, &format!("backup b --server {}", apache.server.address)).fails(1, "--from");
}
