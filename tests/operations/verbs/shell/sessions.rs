//! The shell's session: idle, across a restart, expired, under a chroot, and with servers that are none.

use super::Bench;
use std::{io::Write, net::TcpListener, process::Command, thread};
use support::{Kind, Piped, Ran, Server, Settings, server::free_port};

fn cli(words: &[&str]) -> Command {
    let mut command = Command::new(support::program());
    command.arg("cli").args(words);
    command
}

/// Danger: after a server's restart the shell has lost its session, its login or its watches.
#[test]
fn a_session_survives_a_restart_with_its_identity_and_watches() {
    let (home, port, settings) =
        (support::directory(), free_port(), Settings { tick_ms: 2000, ..Settings::default() });
    let servers = format!("127.0.0.1:{},127.0.0.1:{port}", free_port());
    let mut shell =
        Piped::with_stderr(&mut cli(&["-server", &servers, "-waitforconnection", "--keep-going"]));
    let server = Server::start_at(Kind::Zkfast, home.path(), port, &settings);
    shell.send(
        "addauth digest a:b\ncreate -e /mine secret auth::cdrwa\ncreate /w\naddWatch /w\nstat -w /later",
    );
    shell.expect("Node does not exist: /later");
    server.kill();
    shell.expect("state:Disconnected");
    let server = Server::start_at(Kind::Zkfast, home.path(), port, &settings);
    shell.expect("state:SyncConnected type:None");
    shell.send("get /mine");
    shell.expect("secret");
    for path in ["/later", "/w/x"] {
        server.client(5000).create(path, b"", 0).expect("a node");
        shell.expect(&format!("type:NodeCreated path:{path} "));
    }
    shell.send("quit");
    assert_eq!(shell.exit_code(), Some(1), "the stat has failed");
    assert_eq!(server.client(5000).exists("/mine", false), Err(-101), "quit ends the session");
}

/// Danger: a shell that waits for input loses its session; one whose session has expired goes on as if it had not.
#[test]
fn an_idle_session_lives_and_a_stopped_one_expires() {
    let bench = Bench::new();
    let mut shell = Piped::with_stderr(&mut bench.command(&["-timeout", "2000", "--keep-going"]));
    shell.send("create -e /idle");
    shell.expect("Created /idle");
    // The clock of this test: a single command leaves its ephemeral node to expire, as zkCli does.
    bench.run("-timeout 3500 create -e /left").ok();
    shell.send("stat -w /left");
    shell.expect("type:NodeDeleted path:/left");
    let mut other = bench.server.client(10_000);
    other.exists("/idle", true).expect("the session lives");

    shell.process.signal("STOP");
    assert_eq!(other.event(), (2, "/idle".to_owned()));
    shell.process.signal("CONT");
    shell.expect("state:Expired");
    shell.send("ls /");
    shell.expect("Not connected");
    shell.send("connect\nls /");
    shell.expect("[zookeeper]");
}

#[test]
fn a_chroot_applies_to_requests_replies_and_events() {
    let bench = Bench::new();
    bench.run("create /app").ok();
    let script = "create -s / x\ncreate -e /e\nls -w /\ncreate /zookeeper\ngetEphemerals\nfind\nexport /\nconfig\nquit";
    let ran = Ran::of(&mut cli(&["-server", &format!("{}/app", bench.server.address)]), script);
    assert!(
        ran.err.starts_with("Created /0000000000\nCreated /e\n") && ran.err.contains("Exported 3 nodes"),
        "{ran:?}"
    );
    assert!(
        ran.out.contains("Changed path:/ zxid") && ran.out.contains("[/e]\n/\n/0000000000\n/e\n"),
        "{ran:?}"
    );
    assert_eq!(bench.run("ls /app").ok(), "[0000000000, zookeeper]\n");
}

/// Danger: the shell hangs, or says no more than ConnectionLoss.
#[test]
fn a_failure_to_connect_names_its_cause() {
    let ls = |address: &str| Ran::of(&mut cli(&["-server", address, "-timeout", "1000", "ls", "/"]), "");
    let nobody = format!("127.0.0.1:{}", free_port());
    ls(&nobody)
        .fails(1, &format!("ConnectionLoss for /\nzkfast: cannot connect to {nobody}: Connection refused"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("its address").to_string();
    let web = thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("the shell");
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").expect("it reads");
        (listener, stream)
    });
    ls(&address).fails(1, "not a ZooKeeper reply");
    let _silent = web.join().expect("the listener");
    ls(&address).fails(1, "no reply within 1.0 s");

    let bench = Bench::new();
    let ran = bench.keep_going(&format!("create /huge {}\nls /", "x".repeat(2 << 20)));
    assert!(ran.err.contains("jute.maxbuffer") && ran.out.ends_with("[zookeeper]\n"), "{ran:?}");
}
