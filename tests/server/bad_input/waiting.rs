//! Clients that wait at the port are let in, though nobody else comes behind them: by a client core that listens itself, and by
//! the thread that does so for several.

use super::descriptors::limit_files;
use crate::busy_machine::await_idle;
use support::{Client, Handshake, Kind, Server, Settings, client};

const EACH_WAY: [u32; 3] = [1, 2, 4];

fn with_cores(each: &[u32], lines: &[&str], scene: impl Fn(&Server)) {
    for &cores in each {
        let lines =
            lines.iter().chain(&["clientPortListenBacklog=512"]).map(|line| line.to_string()).collect();
        scene(&Server::fresh(Kind::Zkfast, &Settings { cores, lines, ..Settings::default() }));
    }
}

fn knock(server: &Server) -> Client {
    let mut client = Client::over(client::dial(server.address));
    client.submit_raw(&Handshake::new(10_000).frame());
    client.flush().expect("the kernel takes it");
    client
}

/// Danger: the kernel tells once of all who wait, a turn takes some of them, and the others wait for ever.
#[test]
fn connection_backlog_larger_than_one_turn_is_accepted() {
    with_cores(&EACH_WAY, &[], |server| {
        server.freeze(true);
        let crowd: Vec<Client> = (0..100).map(|_| knock(server)).collect();
        server.freeze(false);
        for client in crowd {
            client.finish_handshake().expect("a session");
        }
    });
}

/// R6. Danger: who came while there was no descriptor is forgotten, those inside wait with him, or accepting spins.
#[test]
fn connection_is_accepted_once_a_descriptor_is_free() {
    with_cores(&EACH_WAY, &[], |server| {
        let mut inside = server.client(10_000);
        limit_files(server, 3);
        let outside = knock(server);
        server.await_log(&["Accepting connections fails"]);
        await_idle(server);
        inside.ping();
        limit_files(server, 1000);
        outside.finish_handshake().expect("a session");
    });
}

/// R3. Danger: probes that have long given up count against the limit of their host, and its next client is refused.
#[test]
fn connection_closed_in_backlog_does_not_count_toward_limit() {
    with_cores(&[1, 2], &["maxClientCnxns=60"], |server| {
        server.freeze(true);
        (0..60).for_each(|_| drop(client::dial(server.address)));
        let client = knock(server);
        server.freeze(false);
        client.finish_handshake().expect("a session");
    });
}
