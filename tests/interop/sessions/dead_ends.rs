//! Unchanged clients get out of two of Apache's dead ends: a request above `jute.maxbuffer` (R1), and a
//! server that was rebuilt without the history that they have seen (C6).

use std::{
    path::Path,
    process::{Command, Stdio},
};
use support::{DEADLINE, Kind, Piped, Server, Settings, script, server::free_port, tools};

/// The Java client sends its watches in requests of 128 kB, which exceed this limit.
fn start(home: &Path, port: u16) -> Server {
    let lines = [
        "answerOversizedRequests=true",
        "jute.maxbuffer=50000",
        "maxSessionTimeout=40000",
        "expireClientsAhead=true",
    ];
    Server::start_at(Kind::Zkfast, home, port, &Settings::with(&lines))
}

#[test]
#[ignore = "needs kazoo"]
fn kazoo_survives_a_large_request_and_a_rebuilt_server() {
    let (old, new, port) = (support::directory(), support::directory(), free_port());
    let server = start(old.path(), port);
    let mut command = Command::new(script::python());
    command.arg(script::test_file("interop/sessions/kazoo_dead_ends.py")).arg(server.address.to_string());
    let client = Piped::start(&mut command);
    assert_eq!(client.line(), "BadArgumentsError missing");
    server.kill();
    let _rebuilt = start(new.path(), port);
    // kazoo doubles its pause after each attempt.
    assert_eq!(client.lines.recv_timeout(3 * DEADLINE).as_deref(), Ok("/again"));
}

/// Version 3.6 has no timeout of its own, so only the server can expire its session.
#[test]
#[ignore = "needs java"]
fn java_client_survives_large_requests_and_a_rebuilt_server() {
    let (old, new, port) = (support::directory(), support::directory(), free_port());
    script::compile(&script::test_file("interop/sessions/JavaDeadEnds.java"), old.path());
    let jars = tools::require("apache/3.6");
    let class_path = format!("{}/*:{}:{}", jars.display(), tools::class_path(), old.path().display());
    let server = start(old.path(), port);
    let mut command = tools::command("java");
    command.args(script::JVM_FLAGS).args(["-cp", &class_path, "JavaDeadEnds", &server.address.to_string()]);
    let client = Piped::start(command.stderr(Stdio::null()));
    assert_eq!(client.line(), "BADARGUMENTS missing");
    server.kill();
    let restarted = start(old.path(), port);
    assert_eq!(client.line(), "all watches fired");
    restarted.kill();
    let _rebuilt = start(new.path(), port);
    assert_eq!(client.line(), "expired");
}
