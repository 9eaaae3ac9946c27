//! A handshake takes one ClientHello, and the fastest group for which the client has sent a key share.

use super::Secured;
use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Stdio,
    thread::{self, JoinHandle},
    time::Instant,
};
use support::{
    DEADLINE, Kind, Piped, Server, Settings,
    authority::{Authority, SERVER},
    client, script,
};
use zkfast_config::{Config, JavaFlags};
use zkfast_tls::{Credentials, SharedStream};

/// Passes one connection on to a target, and counts the ClientHellos in both directions.
pub(super) struct HelloCounter {
    pub(super) address: SocketAddr,
    relay: JoinHandle<usize>,
}

impl HelloCounter {
    pub(super) fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address");
        let relay = thread::spawn(move || {
            let (near, far) = (listener.accept().expect("a caller").0, client::dial(target));
            thread::scope(|scope| {
                let back = scope.spawn(|| count_hellos(&relay(&far, &near)));
                count_hellos(&relay(&near, &far)) + back.join().expect("no panic")
            })
        });
        Self { address, relay }
    }

    /// Waits for the end of the connection.
    pub(super) fn count(self) -> usize {
        self.relay.join().expect("no panic")
    }
}

/// Copies until the end of `source`, and returns the bytes.
fn relay(mut source: &TcpStream, mut target: &TcpStream) -> Vec<u8> {
    let (mut all, mut buffer) = (Vec::new(), [0; 4096]);
    while let Ok(count @ 1..) = source.read(&mut buffer) {
        all.extend_from_slice(&buffer[..count]);
        // Either end may close before it has read the other's close_notify.
        let _ = target.write_all(&buffer[..count]);
    }
    let _ = target.shutdown(Shutdown::Write);
    all
}

/// The records that hold exactly one handshake message of type 1.
fn count_hellos(mut bytes: &[u8]) -> usize {
    let mut count = 0;
    while let [kind, _, _, high, low, rest @ ..] = bytes {
        let length = u16::from_be_bytes([*high, *low]);
        let [high, low] = length.saturating_sub(4).to_be_bytes();
        count += usize::from(*kind == 22 && rest.starts_with(&[1, 0, high, low]));
        bytes = rest.get(length.into()..).unwrap_or_default();
    }
    count
}

/// Danger: a client must start again, or gets a slow group; or a client with only one group is refused.
#[test]
#[ignore = "needs openssl"]
fn every_port_uses_the_key_share_of_its_client() {
    let secured = Secured::start(&[
        "ssl.clientAuth=none",
        "admin.enableServer=true",
        "admin.serverPort=0",
        "admin.forceHttps=true",
        "ssl.quorum.keyStore.location=HERE/server.pem",
        "ssl.quorum.trustStore.location=HERE/ca.pem",
    ]);
    // OpenSSL sends a share for its first group. With TLS 1.2, it needs the group of the server's key.
    for (options, hellos, group) in [
        ("-groups X25519:P-256:P-384:P-521", 1, "X25519"),
        ("-groups P-256:P-384:X25519", 1, "prime256v1"),
        ("-groups P-384", 1, "secp384r1"),
        ("-groups P-521:P-384", 1, "secp521r1"),
        ("-groups X448:P-384:X25519", 2, "X25519"),
        ("-groups P-384:P-256:X25519 -tls1_2", 1, "X25519"),
    ] {
        for port in [secured.address, secured.server.admin_address()] {
            let counter = HelloCounter::start(port);
            let mut command = support::tools::command("openssl");
            command.args(["s_client", "-connect", &counter.address.to_string()]).args(options.split(' '));
            let text = script::run_with_input(&mut command, "").ok();
            let key = text.lines().find(|line| line.contains("Temp Key")).unwrap_or_default();
            assert!(key.contains(group), "{options} on {port}: {text}");
            assert_eq!(counter.count(), hellos, "{options} on {port}");
        }
    }
}

/// Danger: a client's key share overrides the groups that the operator has allowed.
#[test]
#[ignore = "needs openssl"]
fn only_the_named_groups_are_used() {
    let home = support::directory();
    let authority = Authority::new(home.path());
    authority.issue("server", "/CN=localhost", SERVER);
    let port = super::free_port();
    let settings = Settings {
        java_flags: vec!["-Djdk.tls.namedGroups=secp384r1,ffdhe3072".to_owned()],
        ..Settings::with(&[
            &format!("secureClientPort={port}"),
            "secureClientPortAddress=127.0.0.1",
            &format!("ssl.keyStore.location={}", authority.path("server.pem").display()),
            "ssl.clientAuth=none",
        ])
    };
    let _server = Server::start(Kind::Zkfast, home.path(), &settings);
    for (groups, expected) in [("X25519:P-256:P-384", Some(true)), ("X25519:P-256", None)] {
        let mut command = support::tools::command("openssl");
        command.args(["s_client", "-connect", &format!("127.0.0.1:{port}"), "-groups", groups]);
        let output = command.stdin(Stdio::null()).output().expect("openssl");
        let text = String::from_utf8_lossy(&output.stdout);
        let key = text.lines().find(|line| line.contains("Temp Key"));
        assert_eq!(key.map(|key| key.contains("secp384r1")), expected, "{groups}: {text}");
    }
}

/// One end of a link. Like `Peer.java`, it sends a byte and reads one.
fn link_end(socket: TcpStream, credentials: &Credentials, dials: bool) {
    socket.set_nonblocking(true).expect("an option");
    let (stream, deadline) = (SharedStream::new(socket), Instant::now() + DEADLINE);
    let early = match dials {
        true => stream.call_tls(credentials, &["localhost".to_owned()], deadline),
        false => stream.accept_tls(credentials, deadline),
    };
    stream.write_by(&[1], deadline).expect("a byte");
    if early.expect("a handshake").is_empty() {
        assert_eq!(stream.read_by(&mut vec![0; SharedStream::READ_BYTES_MIN], deadline).expect("a byte"), 1);
    }
}

/// Danger: each connection of an election takes a further round trip.
#[test]
#[ignore = "needs java, openssl"]
fn link_between_servers_takes_one_client_hello() {
    let home = support::directory();
    let authority = Authority::new(home.path());
    authority.issue("server", "/CN=localhost", SERVER);
    let [keys, trust] = ["server.pem", "ca.pem"].map(|name| authority.path(name).display().to_string());
    let text = format!(
        "dataDir=/d\nclientPort=1\nserver.1=a:1:2\nserver.2=b:1:2\nsslQuorum=true\n\
         ssl.quorum.keyStore.location={keys}\nssl.quorum.trustStore.location={trust}"
    );
    let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("a configuration");
    let credentials = Credentials::load(&cfg.member.tls.outgoing).expect("the stores");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("its address");
    let own_end = |dials| link_end(listener.accept().expect("a caller").0, &credentials, dials);

    let counter = HelloCounter::start(address);
    thread::scope(|scope| {
        scope.spawn(|| link_end(client::dial(counter.address), &credentials, true));
        own_end(false);
    });
    assert_eq!(counter.count(), 1, "between two zkfast servers");

    // Apache's servers use Java's own sockets for their links.
    script::compile(&script::test_file("interop/tls/matrix/Peer.java"), home.path());
    let mut java = Piped::start(&mut script::java("Peer", home.path()));
    for role in ["client", "server"] {
        let counter = HelloCounter::start(address);
        java.send(&format!("{role}\tTLSv1.3\t{}\t{keys}\t\t{trust}\t", counter.address.port()));
        own_end(role == "server");
        assert_eq!(java.line().trim_end(), "ok");
        assert_eq!(counter.count(), 1, "with Java as the {role}");
    }
}
