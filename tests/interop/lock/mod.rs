//! `zkfast lock`: its processes, its session, and its exclusion of other clients.

mod command;
mod contention;
mod jobs;
mod recipes;
mod session;
mod turns;

use std::{fmt::Display, path::Path, process::Command};
use support::{Piped, Server, await_ok, cluster::LONG_SESSION_MS};

/// Holds the lock until it reads a line.
const HOLD: &str = "echo held $ZKFAST_LOCK_NODE; read -r line";
/// Ignores SIGTERM, and prints the PID of a grandchild that has left its session and lost its parent.
const STUBBORN: &str = "trap '' TERM; (setsid sleep 120 & echo held $!); trap 'echo terminated' TERM; \
                        echo guard $PPID; read -r line; read -r line";
/// The text before the number in the name of a contender's second znode, which is for kazoo.
const SECOND_MARKER: &str = "-__lock__";

fn server() -> Server {
    Server::under_test(&[&format!("maxSessionTimeout={LONG_SESSION_MS}")])
}

/// Runs a shell script under the lock `/locks/job`.
fn lock(servers: impl Display, options: &[&str], script: &str) -> Command {
    let mut command = support::zkfast(&["--server", &servers.to_string(), "lock", "/locks/job"]);
    command.args(options).args(["--", "sh", "-c", script]);
    command
}

/// Waits for a line with `label`, and returns its last word.
fn value(output: &Piped, label: &str) -> String {
    output.expect(label).rsplit(' ').next().expect("a word").to_owned()
}

fn is_running(pid: &str) -> bool {
    Path::new("/proc").join(pid).exists()
}

/// Waits until the lock has `count` contenders, and returns the path of the first znode of each, in
/// the order of the queue.
fn await_queue(server: &Server, count: usize) -> Vec<String> {
    let mut client = server.client(LONG_SESSION_MS);
    let mut names = await_ok("the queue has its length", || {
        let (mut names, _) = client.children("/locks/job", false).map_err(|error| format!("{error:?}"))?;
        names.retain(|name| !name.contains(SECOND_MARKER));
        if names.len() == count { Ok(names) } else { Err(names.join(" ")) }
    });
    names.sort_by_key(|name| name[name.len() - 10..].to_owned());
    names.iter().map(|name| format!("/locks/job/{name}")).collect()
}
