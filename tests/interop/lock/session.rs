//! The session of `zkfast lock`: tokens, logins, lost replies, deleted znodes and silent servers.

use super::{HOLD, STUBBORN, await_queue, is_running, lock, server, value};
use std::{
    fs,
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};
use support::{
    Kind, Piped, Server, Settings,
    authority::{Authority, CLIENT, SERVER},
    cluster::{Cluster, Shape},
    proxy::{Direction, Opening, Proxy, Way},
    script,
    server::free_port,
};

fn shell(server: &Server, line: &str) -> String {
    let mut command = support::zkfast(&["cli", "--server", &server.address.to_string()]);
    script::transcript(command.args(line.split(' ')))
}

fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").expect("a port")
}

#[test]
fn token_rises_after_the_parent_was_deleted() {
    let server = server();
    let token = || -> u64 {
        let text = script::transcript(&mut lock(server.address, &[], "echo $ZKFAST_LOCK_TOKEN"));
        text.trim().parse().expect("a decimal number")
    };
    let (first, second) = (token(), token());
    shell(&server, "deleteall /locks");
    assert!(first < second);
    assert!(second < token());
}

#[test]
fn deleted_znode_ends_a_holder_and_requeues_a_waiter() {
    let server = server();
    let mut holder = Piped::with_stderr(&mut lock(server.address, &[], STUBBORN));
    let grandchild = value(&holder, "held");
    let waiter = Piped::start(&mut lock(server.address, &[], HOLD));
    for node in await_queue(&server, 2).iter().rev() {
        shell(&server, &format!("delete {node}"));
    }
    holder.expect("was deleted");
    assert_eq!(holder.exit_code(), Some(123));
    assert!(!is_running(&grandchild));
    assert_eq!([value(&waiter, "held")], *await_queue(&server, 1));
}

/// Forwards one connection. If `cuts`, the first reply that names a lock's znode ends it instead.
fn relay(client: &TcpStream, server: SocketAddr, cuts: bool) -> io::Result<()> {
    let mut upstream = TcpStream::connect(server)?;
    let (mut from, mut to) = (client.try_clone()?, upstream.try_clone()?);
    thread::spawn(move || io::copy(&mut from, &mut to));
    let mut buffer = [0; 4096];
    loop {
        let count = upstream.read(&mut buffer)?;
        if count == 0 || cuts && script::text(&buffer[..count]).contains("-lock-") {
            return client.shutdown(Shutdown::Both);
        }
        (&*client).write_all(&buffer[..count])?;
    }
}

/// Danger: a second znode waits forever behind the first one of the same session.
#[test]
fn lost_reply_to_the_create_leaves_one_znode() {
    let server = server();
    let listener = listener();
    let (address, target) = (listener.local_addr().expect("an address"), server.address);
    let (connected, connections) = mpsc::channel();
    thread::spawn(move || {
        for (index, client) in listener.incoming().flatten().enumerate() {
            let _ = connected.send(());
            thread::spawn(move || relay(&client, target, index == 0));
        }
    });
    let holder = Piped::start(&mut lock(address, &[], HOLD));
    let node = value(&holder, "held");
    assert!(connections.try_iter().count() > 1);
    assert!(node.ends_with("-lock-0000000000"), "{node}");
    assert_eq!(await_queue(&server, 1), [node]);
}

/// The server grants less than the requested 30 s, and the deadline must follow the server.
#[test]
#[ignore = "slow"]
fn cut_off_holder_ends_before_its_session_and_cut_off_waiter_queues_again() {
    let server = Server::under_test(&["maxSessionTimeout=10000"]);
    let link = Direction::new();
    let proxy = Proxy::start(listener(), server.address.port(), &link, &link, Opening::Plain);
    let address = format!("127.0.0.1:{}", proxy.port);
    let mut holder = Piped::with_stderr(&mut lock(&address, &[], STUBBORN));
    let grandchild = value(&holder, "held");
    let waiter = Piped::start(&mut lock(&address, &[], HOLD));
    await_queue(&server, 2);
    link.set(Way::Hold);
    await_queue(&server, 0);
    assert!(!is_running(&grandchild));
    link.set(Way::Pass);
    holder.expect("terminated");
    holder.expect("not confirmed the session");
    assert_eq!(holder.exit_code(), Some(123));
    waiter.expect("held");
}

#[test]
#[ignore = "slow"]
fn command_outlasts_the_death_of_the_leader() {
    let mut cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
    let leader = cluster.leader();
    // The follower is unreachable at first, so the holder connects to the leader.
    let port = free_port();
    let servers = format!("{},127.0.0.1:{port}", cluster.address(leader));
    let mut holder = Piped::with_stderr(&mut lock(servers, &["--session-timeout", "15"], HOLD));
    holder.expect("held");
    let link = Direction::new();
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a port");
    let _proxy =
        Proxy::start(listener, cluster.address(cluster.follower()).port(), &link, &link, Opening::Plain);
    cluster.kill(leader);
    // Longer than the session timeout, so the new handshake alone is not enough.
    assert_eq!(holder.lines.recv_timeout(Duration::from_secs(18)), Err(RecvTimeoutError::Timeout));
    holder.send("");
    assert_eq!(holder.exit_code(), Some(0));
}

#[test]
#[ignore = "needs openssl"]
fn tls_sasl_and_digest_logins_work_under_a_chroot() {
    let files = support::directory();
    let authority = Authority::new(files.path());
    authority.issue("server", "/CN=server", SERVER);
    authority.issue("client", "/CN=client", &[SERVER, CLIENT].concat());
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let jaas = format!(
        r#"Server {{ {module} user_bob="pw"; }}; Client {{ {module} username="bob" password="pw"; }};"#
    );
    let tls_port = free_port();
    let lines = [
        "secureClientPortAddress=127.0.0.1",
        &format!("secureClientPort={tls_port}"),
        &format!("ssl.keyStore.location={}", authority.path("server.pem").display()),
        &format!("ssl.trustStore.location={}", authority.path("ca.pem").display()),
    ];
    let server = Server::fresh(Kind::Zkfast, &Settings::with_sasl(files.path(), jaas, &lines));
    fs::write(files.path().join("login"), "alice:pw\n").expect("a file");
    fs::write(files.path().join("sasl"), "java.security.auth.login.config=jaas.conf\n").expect("a file");
    let run = |port: u16, options: &[&str]| {
        let mut command = lock(format!("127.0.0.1:{port}/app"), options, "echo $ZKFAST_LOCK_NODE");
        script::run(command.current_dir(files.path()))
    };
    let port = server.address.port();
    run(port, &[]).fails(125, "the chroot /app does not exist");
    shell(&server, "create /app");
    shell(&server, "create /app/locks");
    shell(
        &server,
        "create /app/locks/job x sasl:bob:cr,x509:CN=client:cr,digest:alice:V55/p2T0OpjQ+low3NVAH4aLvm0=:cr",
    );
    run(port, &[]).fails(125, "READ and CREATE");
    for (port, options) in [
        (port, &["--digest-file", "login"][..]),
        (port, &["--client-configuration", "sasl"]),
        (tls_port, &["--ca", "ca.pem", "--cert", "client.pem"]),
    ] {
        assert!(run(port, options).ok().starts_with("/locks/job/zkfast-"), "{options:?}");
    }
}
