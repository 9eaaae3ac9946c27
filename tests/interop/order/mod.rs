//! Unchanged client libraries pipeline large requests and replies, and get every reply in order.

use std::process::Command;
use support::{Kind, Server, Settings, script};

/// Danger: a delete overtakes the get before it, so the consumer of a queue deletes items that it never
/// received (S18).
#[test]
#[ignore = "needs java"]
fn java_client_drains_a_queue_without_loss() {
    let classes = support::directory();
    script::compile(&script::test_file("interop/order/JavaDrain.java"), classes.path());
    let server = Server::under_test(&["maxSessionTimeout=30000"]);
    script::run(script::java("JavaDrain", classes.path()).arg(server.address.to_string()))
        .expect(0, &["1000 items of 100000 bytes: 1000 received, 1000 deleted"]);
}

/// Danger: kazoo reads nothing while a send blocks. It loses its connection to a server that stops receiving
/// while its replies are unread.
#[test]
#[ignore = "needs kazoo"]
fn kazoo_keeps_its_connection_while_it_pipelines_large_gets_and_sets() {
    let mut settings = Settings::with(&["maxSessionTimeout=30000"]);
    if Kind::under_test() == Kind::Apache {
        // Apache keeps its last 500 transactions in memory, which is more than the tests' usual heap.
        settings.launcher = ["env", "_JAVA_OPTIONS=-Xmx1g"].map(String::from).into();
    }
    let server = Server::fresh(Kind::under_test(), &settings);
    let mut command = Command::new(script::python());
    command.arg(script::test_file("interop/order/kazoo_pipeline.py")).arg(server.address.to_string());
    script::run(&mut command).expect(0, &["every reply in order"]);
}
