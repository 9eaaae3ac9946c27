//! Client libraries over leader changes: kazoo, the Java client, Curator's `LeaderLatch`, and the Go client.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdout, Command, Stdio},
};
use support::{
    Kind,
    cluster::{Cluster, Shape},
    script,
};

/// A program that writes all the time. For each line of input it waits for further writes, then prints how many troubles it has
/// seen, and the longest pause of a write since the last line in milliseconds.
struct Writer {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Writer {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a client");
        Self { output: BufReader::new(child.stdout.take().expect("a pipe")), child }
    }

    fn report(&mut self) -> (u64, u64) {
        writeln!(self.child.stdin.as_ref().expect("a pipe")).expect("the client runs");
        let mut line = String::new();
        self.output.read_line(&mut line).expect("text");
        let (troubles, pause_ms) = line.trim().split_once(' ').expect("the client writes on");
        (troubles.parse().expect("a number"), pause_ms.parse().expect("a number"))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The clients' server is the first one: a follower without weight, which is never elected.
fn start_cluster() -> Cluster {
    let lines = ["group.1=1:2:3:4", "weight.1=0"].map(String::from).to_vec();
    Cluster::start(&[Kind::under_test(); 4], Shape { lines, ..Shape::default() }.with_shipped_timeouts())
}

/// Q59. Danger: a leader change on another server makes a library report a disconnect or an error, or give up its leadership.
/// With `ZKFAST_UNDER_TEST=apache` it only measures.
#[test]
fn libraries_notice_no_leader_change() {
    let rounds = std::env::var("ZKFAST_ENSEMBLE_ROUNDS").map_or(1, |text| text.parse().expect("a number"));
    let classes = support::directory();
    script::compile(&script::test_file("interop/leader_changes/LatchHolder.java"), classes.path());
    let mut cluster = start_cluster();
    let address = cluster.address(0).to_string();
    let kazoo = script::test_file("interop/leader_changes/kazoo_writer.py");
    let mut writers = [
        ("Java", Writer::start(script::java("LatchHolder", classes.path()).arg(&address))),
        ("kazoo", Writer::start(Command::new(script::python()).arg(kazoo).arg(&address))),
    ];
    for (how, end) in [("stop", Cluster::stop as fn(&mut Cluster, usize)), ("kill -9", Cluster::kill)] {
        let mut pauses_ms = [Vec::new(), Vec::new()];
        for _ in 0..rounds {
            writers.iter_mut().for_each(|(_, writer)| _ = writer.report());
            let leader = cluster.leader();
            end(&mut cluster, leader);
            for ((name, writer), pauses_ms) in writers.iter_mut().zip(&mut pauses_ms) {
                let (troubles, pause_ms) = writer.report();
                assert!(troubles == 0 || Kind::under_test() == Kind::Apache, "{name} has noticed a {how}");
                pauses_ms.push(pause_ms);
            }
            cluster.launch(leader);
            cluster.await_all();
        }
        for ((name, _), mut pauses_ms) in writers.iter().zip(pauses_ms) {
            pauses_ms.sort_unstable();
            let (median, longest) = (pauses_ms[rounds / 2], pauses_ms[rounds - 1]);
            println!(
                "{how} of the leader, {rounds} times: {name} pauses {median} ms (median), {longest} ms at most"
            );
        }
    }
}

/// Danger: a leader change disconnects the Go client, or loses or repeats one of its writes.
#[test]
fn go_client_notices_no_leader_change() {
    let program = support::tools::require("go-writer");
    let mut cluster = start_cluster();
    let mut writer = Writer::start(Command::new(program).arg(cluster.address(0).to_string()));
    for end in [Cluster::stop, Cluster::kill, Cluster::stop, Cluster::kill] {
        writer.report();
        let leader = cluster.leader();
        end(&mut cluster, leader);
        let (errors, pause_ms) = writer.report();
        assert_eq!(errors, 0, "the Go client has noticed a leader change");
        println!("the Go client paused for {pause_ms} ms");
        cluster.launch(leader);
        cluster.await_all();
    }
}
