//! A session with writes under way loses its connection and comes back to the same server.
//!
//! The kernel gives the new connection to any client core. What the old core still holds was asked before all that the
//! client asks now: it may come before that, or never.

use super::rounds;
use crate::LONG_SESSION_MS;
use std::{
    net::{Shutdown, SocketAddr},
    time::Duration,
};
use support::{
    Client, Kind, Server, Settings, client,
    cluster::{Cluster, Shape},
    server,
};
use zkfast_wire::OpCode;

/// Of one session, not waited for.
const WRITES: usize = 3_000;

/// What becomes of the old connection.
#[derive(Clone, Copy, Debug)]
enum Old {
    /// The client forgot it, or its network did.
    Open,
    /// The client says no more, and still listens.
    HalfClosed,
    /// Both ways.
    Closed,
}

const WAYS: [Old; 3] = [Old::Open, Old::HalfClosed, Old::Closed];

/// One client of the server at `address`; false if an older write came behind the one that was acknowledged.
struct Resumed {
    path: String,
    /// Both connections, where they are open: nothing ends early.
    _clients: Vec<Client>,
}

impl Resumed {
    fn play(address: SocketAddr, path: String, way: Old, answered: usize) -> Self {
        let mut old = Client::connect(address, LONG_SESSION_MS);
        old.create(&path, b"", 0).expect("a node");
        for number in 0..WRITES {
            let body = client::set(&path, Some(number.to_string().as_bytes()), -1);
            old.submit(OpCode::SetData, &body);
        }
        old.flush().expect("an open connection");
        // So the core has read them, or some: what waits in a socket ends with its connection.
        for _ in 0..answered {
            old.next().expect("an answer");
        }
        let ticket = old.ticket();
        let mut clients = Vec::new();
        match way {
            Old::Open => clients.push(old),
            Old::HalfClosed => {
                old.stream().shutdown(Shutdown::Write).expect("an open connection");
                clients.push(old);
            }
            Old::Closed => drop(old),
        }
        let mut new = Client::handshake(address, &ticket).expect("the session lives");
        new.set(&path, b"final", -1).expect("the session lives");
        clients.push(new);
        Self { path, _clients: clients }
    }
}

/// Every way on a server, several times. What was overwritten, in words.
fn play(address: SocketAddr, story: &str) -> Vec<String> {
    let count = rounds(4);
    let mut failures = Vec::new();
    for way in WAYS {
        let name = |round| format!("/{story}-{way:?}-{round}").replace(' ', "-");
        let all: Vec<Resumed> =
            (0..count).map(|round| Resumed::play(address, name(round), way, round % 4 * 100)).collect();
        // A sleep, since nothing must happen: an older write that is still on its way comes within this time.
        std::thread::sleep(Duration::from_millis(200));
        let mut reader = Client::connect(address, LONG_SESSION_MS);
        let value = |resumed: &Resumed| reader.get(&resumed.path, false).expect("the node").0.expect("data");
        let wrong: Vec<String> = all
            .iter()
            .map(value)
            .filter(|value| value != b"final")
            .map(|value| String::from_utf8_lossy(&value).into_owned())
            .collect();
        if !wrong.is_empty() {
            failures.push(format!(
                "{story}, old connection {way:?}: {} of {count} nodes hold an older write ({}) in place of the last \
                 acknowledged one",
                wrong.len(),
                wrong.join(", ")
            ));
        }
    }
    failures
}

/// S18, C12. Danger: a client library reconnects and writes, is told that it was done, and an older write of its own comes
/// behind it.
#[test]
fn older_write_is_never_applied_after_an_acknowledged_one() {
    let mut failures = Vec::new();
    for cores in [3, 4, 7] {
        let settings = Settings { cores, ..Settings::default() };
        let server = Server::fresh(Kind::under_test(), &settings);
        failures.extend(play(server.address, &format!("{cores} cores")));
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// The same where the writes go through a leader.
#[test]
fn older_write_is_never_applied_late_in_an_ensemble() {
    let mut failures = Vec::new();
    for cores in [3, 4, 7] {
        server::ask_for_cores(cores);
        let cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
        for (role, index) in [("leader", cluster.leader()), ("follower", cluster.follower())] {
            failures.extend(play(cluster.address(index), &format!("{cores} cores, {role}")));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}
