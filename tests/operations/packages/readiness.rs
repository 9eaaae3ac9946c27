//! What a server reports to systemd.

use std::{
    net::TcpStream,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
};
use support::{
    DEADLINE, Kind, Server, Settings,
    cluster::{Cluster, Shape},
    http,
    server::free_port,
};

/// The socket of a service manager, and the words that start a server under it.
fn manager() -> (UnixDatagram, Vec<String>) {
    let name = format!("zkfast-test-{}-{}", std::process::id(), free_port());
    let socket =
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).expect("a name")).expect("a socket");
    socket.set_read_timeout(Some(DEADLINE)).expect("a time limit");
    (socket, vec!["env".to_owned(), format!("NOTIFY_SOCKET=@{name}")])
}

fn next(socket: &UnixDatagram) -> String {
    let mut bytes = [0; 256];
    let count = support::uninterrupted(|| socket.recv(&mut bytes)).expect("a notification");
    support::script::text(&bytes[..count])
}

/// Danger: `systemctl start` of the first member waits for a quorum that the operator can only make afterwards.
#[test]
fn a_member_is_ready_without_a_quorum_and_reports_its_role() {
    let (socket, launcher) = manager();
    let mut cluster =
        Cluster::new(&[Kind::Zkfast; 3], Shape { launchers: vec![launcher], ..Shape::default() });
    cluster.launch(0);
    assert_eq!(next(&socket), "READY=1\nSTATUS=No quorum: looking for a leader");
    TcpStream::connect(cluster.address(0)).expect("ready means that the port is open");
    cluster.launch(1);
    assert_eq!(next(&socket), "STATUS=Mode: follower");
    cluster.stop(0);
    assert!((0..10).any(|_| next(&socket).starts_with("STOPPING=1\n")));
}

/// Danger: a restore restarts the server in its process; systemd, told that it stops, kills it a while later.
#[test]
fn a_restore_is_no_stop() {
    let (home, (socket, launcher), port) = (support::directory(), manager(), free_port());
    let lines = vec!["admin.enableServer=true".to_owned(), format!("admin.serverPort={port}")];
    let _server =
        Server::start(Kind::Zkfast, home.path(), &Settings { lines, launcher, ..Settings::default() });
    assert_eq!(next(&socket), "READY=1\nSTATUS=Mode: standalone");
    let exchange = |request: &str, body: &[u8]| {
        let login = http::local_login(([127, 0, 0, 1], port).into());
        let head = format!("{request} HTTP/1.0\r\n{login}Content-Length: {}\r\n\r\n", body.len());
        http::exchange(([127, 0, 0, 1], port).into(), &head, body).body
    };
    exchange("POST /commands/restore", &exchange("GET /commands/snapshot", b""));
    assert_eq!(next(&socket), "STATUS=Restarting with the restored state");
    assert_eq!(next(&socket), "READY=1\nSTATUS=Mode: standalone");
}
