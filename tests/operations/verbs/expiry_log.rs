//! The logs answer "why did my session expire?".

use support::{
    Client, Kind, Server, Settings, await_that,
    cluster::{Cluster, Shape},
};

const CLIENT_LINE: &str = "The client of the expired session";
const ENDED: &str = "The client or the network ended the connection";

/// A client with a short timeout, and the start of its line.
fn client(server: &Server, credentials: &str, user: &str) -> (Client, String) {
    let mut client = server.client(2000);
    assert_eq!(client.auth("digest", credentials.as_bytes()), 0);
    let address = client.stream().local_addr().expect("an address");
    let line = format!(
        "{CLIENT_LINE} {} was {address}, user {user}, timeout {} ms.",
        client.session, client.timeout_ms
    );
    (client, line)
}

/// Lets sessions on `server` end in each way, and checks its log.
fn check_lines(server: &Server) {
    let (polite, polite_line) = client(server, "carol:hidden", "digest:carol");
    let ticket = polite.ticket();
    drop(polite);
    Client::handshake(server.address, &ticket).expect("the session").close();
    let (_silent, silent_line) = client(server, "bob\n:hidden", "digest:bob_");
    let (_, killed_line) = client(server, "alice:hidden", "digest:alice");
    // Without a colon, the user name is the whole secret.
    let (_, secret_line) = client(server, "hidden", "ip:127.0.0.1");
    server.await_log(&[&killed_line, ENDED, "(client_closed)"]);
    server.await_log(&[&secret_line]);
    server.await_log(&[&silent_line, " open"]);
    let log = server.log_text();
    assert!(!log.contains("hidden") && !log.contains(&polite_line), "{log}");
    assert_eq!(log.matches(CLIENT_LINE).count(), 3, "{log}");
}

#[test]
fn standalone_server_names_the_client_of_an_expired_session() {
    check_lines(&Server::fresh(Kind::Zkfast, &Settings::default()));
}

#[test]
fn follower_names_the_client_and_the_leader_names_the_follower() {
    let cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    let (leader, follower) = (cluster.leader(), cluster.follower());
    check_lines(cluster.server(follower));
    cluster.server(leader).await_log(&["expired: no packet", &format!("last on server {}", follower + 1)]);
    assert!(!cluster.log_text(leader).contains(CLIENT_LINE));
}

#[test]
fn client_of_an_expired_local_session_is_named() {
    let cluster = Cluster::start(&[Kind::Zkfast; 2], Shape::with(&["localSessionsEnabled=true"]));
    check_lines(cluster.server(cluster.follower()));
}

/// Danger: the server that has closed the connection misses the expiry, and nobody logs the cause.
#[test]
fn member_that_was_cut_off_names_the_client_when_it_returns() {
    let cluster = Cluster::start(&[Kind::Zkfast; 3], Shape { proxied: true, ..Shape::default() });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (client, line) = client(cluster.server(follower), "alice:hidden", "digest:alice");
    cluster.isolate(follower);
    cluster.server(leader).await_log(&[&format!("session {} expired", client.session)]);
    cluster.heal();
    cluster.server(follower).await_log(&[&line]);
}

#[test]
#[ignore = "needs java"]
fn expiry_is_explained_beside_apache() {
    let cluster = Cluster::start_led_by_last(&[Kind::Zkfast, Kind::Zkfast, Kind::Apache], Shape::default());
    check_lines(cluster.server(0));
    drop(cluster);
    let cluster = Cluster::start_led_by_last(&[Kind::Apache, Kind::Zkfast, Kind::Zkfast], Shape::default());
    let session = cluster.server(0).client(2000).session;
    cluster
        .server(2)
        .await_log(&[&format!("session {session} expired"), "ms. Its client was last on server 1"]);
}

/// Danger: a mass expiry stalls the server, or floods its log.
#[test]
fn mass_expiry_spares_a_live_session() {
    let server = Server::fresh(Kind::Zkfast, &Settings::with(&["forceSync=no"]));
    let mut live = server.client(30_000);
    for _ in 0..5000 {
        server.client(4000);
        live.ping();
    }
    await_that("all have expired", || {
        live.set("/", b"", -1).expect("a live session");
        server.monitor("zk_stale_sessions_expired").as_deref() == Some("5000")
    });
    server.await_log(&["Omitted ", CLIENT_LINE]);
}
