//! Clients that wait at the port are let in, though nobody else comes behind them: by a client core that listens itself, and by
//! the thread that does so for several.

use super::{
    descriptors::limit_files,
    peers::{self, Client, Handshake, Kind, Server, Settings, client},
};
use std::path::Path;

fn each_way(scene: impl Fn(&Server)) {
    if Kind::under_test() != Kind::Zkfast {
        return;
    }
    let start = |home: &Path, cores| {
        let lines = vec!["clientPortListenBacklog=512".into()];
        Server::start(Kind::Zkfast, home, &Settings { cores, lines, ..Settings::default() })
    };
    for cores in [1, 2, 4] {
        let home = peers::directory();
        scene(&start(home.path(), cores));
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
fn more_than_a_turn_takes_are_let_in() {
    each_way(|server| {
        server.freeze(true);
        let crowd: Vec<Client> = (0..100).map(|_| knock(server)).collect();
        server.freeze(false);
        for client in crowd {
            client.finish_handshake().expect("a session");
        }
    });
}

/// R6. Danger: who came while there was no descriptor is forgotten, or those inside wait with him.
#[test]
fn who_finds_no_descriptor_is_let_in_later() {
    each_way(|server| {
        let mut inside = server.client(10_000);
        limit_files(server, 3);
        let outside = knock(server);
        server.await_log(&["Accepting connections fails"]);
        inside.ping();
        limit_files(server, 1000);
        outside.finish_handshake().expect("a session");
    });
}
