//! What the load generator reports when one of three members stops.

use clap::Parser;
use loadgen::{
    args::Invocation,
    measure::timeline::Second,
    output::{compare, report::Report},
    run::{self, Watcher},
};
use std::sync::Arc;
use support::{
    Kind, Server,
    cluster::{Cluster, Shape},
};

/// Freezes a server after the first second of a load.
struct Freezer<'a>(Option<&'a Server>);

impl Watcher for Freezer<'_> {
    fn second(&mut self, _second: &Second) {
        if let Some(server) = self.0.take() {
            server.freeze(true);
        }
    }
}

/// Danger: the two other members answer quickly, and the run passes with their latencies.
#[test]
fn loadgen_counts_the_requests_to_a_frozen_follower() {
    let cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::with(&[]));
    let hosts = Vec::from_iter(cluster.addresses().iter().map(ToString::to_string)).join(",");
    let line = format!(
        "loadgen --hosts {hosts} --writes 300/s -c 6 --znodes 10 -d 5s --warmup 0s --drain 1s --keep"
    );
    let settings = Invocation::parse_from(line.split(' ')).run.settings().expect("settings");
    let follower = cluster.server(cluster.follower());
    let outcome = run::run(&settings, Arc::default(), &mut Freezer(Some(follower)));
    follower.freeze(false);

    let report = Report::new(&settings, &outcome.expect("a run"));
    let table = report.table();
    assert_eq!(report.total.succeeded + report.total.failed, 1_500, "rate x time: {table}");
    let budgets = [compare::budget("p99>1s").expect("a budget")];
    assert_eq!(compare::exceeded_by_run(&report, &budgets).expect("a latency").len(), 1, "{table}");
    let why = compare::why_failed(&report, &[]).expect("failed requests");
    assert!(why.contains("set not answered in time") && why.contains("--fail-if 'errors>N'"), "{why}");
}
