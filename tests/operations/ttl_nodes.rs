//! TTL nodes in the data of a server that is started without `extendedTypesEnabled`.

use support::{Kind, Server, Settings};
use zkfast_client::{Client, ClientOptions, CreateMode};
use zkfast_wire::Acl;

/// T18. Danger: one start without the key deletes every TTL node.
#[test]
fn ttl_nodes_survive_starts_without_extended_types() {
    let home = support::directory();
    let enabled = Settings::with(&["extendedTypesEnabled=true"]);
    let connect = |server: &Server| {
        Client::connect(server.address.to_string().parse().unwrap(), ClientOptions::default()).unwrap()
    };
    let server = Server::start(Kind::Zkfast, home.path(), &enabled);
    let mode = CreateMode::Ttl(3_600_000);
    connect(&server).create("/lease", None, &[Acl::OPEN], mode).unwrap();
    server.kill();

    // The first start replays the log, and the second loads a snapshot.
    for _ in 0..2 {
        let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
        assert!(connect(&server).exists("/lease", false).unwrap().is_some());
        server.await_log(&["TTL nodes: 1 in all, such as /lease"]);
        assert!(server.stop().success());
    }
    let server = Server::start(Kind::Zkfast, home.path(), &enabled);
    let child = connect(&server).create("/lease/child", None, &[Acl::OPEN], CreateMode::Persistent);
    child.expect("a TTL node can have children, unlike an ephemeral");
}
