//! A real Prometheus scrapes three servers under load, with the alert rules and the queries of the dashboard.
//!
//! With `ZKFAST_SCRAPE_SECONDS=60` the load lasts that long and the rules wait as long as they say. Without it the load ends when
//! every number has moved, and a rule waits a second for a minute.

use super::{
    LINES,
    details::{repeat, while_writes_pause},
    monitoring::names,
};
use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};
use support::{
    DEADLINE, Kind, await_that, client,
    cluster::{Cluster, Shape},
    prometheus::{Prometheus, dashboard, file, panels, select},
    variable,
};
use zkfast_wire::OpCode;

/// A new session that reads, writes, and is sent each kind of event.
fn work(cluster: &Cluster, round: usize) {
    let mut client = cluster.server(round % 3).client(10_000);
    let path = format!("/round-{round}");
    assert_eq!(client.exists(&path, true).err(), Some(-101));
    client.children("/", true).expect("children");
    client.create(&path, b"", 0).expect("a node");
    client.get(&path, true).expect("the node");
    repeat(&mut client, OpCode::SetData, &client::set(&path, Some(&[0; 4000]), -1), 300, || ());
    client.get(&path, true).expect("the node");
    client.delete(&path, -1).expect("its end");
    client.create(&path, b"stays", 0).expect("a node");
    // Each round has a namespace of its own. This one's counters go on moving.
    client
        .get("/round-0", false)
        .and_then(|_| client.set("/round-0", b"", -1))
        .expect("the first round's node");
}

/// O105. Danger: a panel stays empty or flat, a rule does not load, or none fires when a server is gone.
#[test]
#[ignore = "needs prometheus"]
fn prometheus_sees_every_number_of_the_dashboard_move_and_a_server_stop() {
    let seconds = variable("ZKFAST_SCRAPE_SECONDS");
    let lines = LINES.iter().chain(&[
        "request.warningthresholdms=1",
        "fsync.warningthresholdms=0",
        "minSessionTimeout=60000",
        "maxSessionTimeout=60000",
    ]);
    let lines = lines.map(|line| (*line).to_owned()).collect();
    let mut cluster =
        Cluster::start(&[Kind::Zkfast; 3], Shape { lines, sync_limit_ticks: Some(100), ..Shape::default() });
    let targets = [0, 1, 2].map(|index| cluster.server(index).admin_address().to_string());
    let rules = fs::read_to_string(file("alerts.yml")).expect("rules");
    let rules = if seconds.is_some() { rules } else { rules.replace("for: 1m", "for: 1s") };
    let config = format!(
        "global: {{scrape_interval: 500ms, evaluation_interval: 500ms}}\nrule_files: [alerts.yml]\n\
         scrape_configs: [{{job_name: zookeeper, static_configs: [{{targets: {targets:?}}}]}}]\n"
    );
    let prometheus = Prometheus::start(&config, &rules);
    prometheus.await_one("sum(up) == 3 and max(synced_followers) == 2");

    // What moves only while somebody waits: the followers stand still.
    let (leader, follower) = (cluster.leader(), cluster.follower());
    while_writes_pause(&cluster, || {
        prometheus.await_one("max(outstanding_requests) > 0 and max(learner_transactions_behind) > 0");
        let (_, queries) =
            panels().into_iter().find(|(title, _)| title == "Why writes pause").expect("a panel");
        await_that("the panel shows the pause while it lasts", || {
            let series = prometheus.query(&select(&queries[0], ".*"));
            series.iter().any(|series| series["metric"]["key"] == "large_session_close")
        });
    });

    let queries = dashboard();
    // The first is always 1 and speaks by its labels; the others move when a server stops or is removed.
    let steady = ["server_info", "up", "synced_followers", "leader_changes", "looking_count", "quorum_size"];
    let moves = |name: &&str| !steady.contains(name);
    let changes = queries
        .iter()
        .flat_map(|query| names(query))
        .filter(moves)
        .map(|name| format!("changes({name}[10m]) > 0"));
    let panels = queries.iter().map(|query| format!("({}) >= 0", select(query, ".*")));
    let mut open: BTreeSet<String> = changes.chain(panels).collect();
    assert!(open.len() > 40);
    let end = Instant::now() + Duration::from_secs(seconds.unwrap_or(0));
    let mut round = 0;
    while !open.is_empty() || Instant::now() < end {
        assert!(Instant::now() < end + DEADLINE, "nothing is found by {open:#?}");
        work(&cluster, round);
        round += 1;
        open.retain(|query| !prometheus.finds(query));
        // Polled, at about the pace of the scrapes.
        std::thread::sleep(Duration::from_millis(200));
    }

    let loaded = prometheus.api("rules");
    let healthy =
        loaded["groups"][0]["rules"].as_array().expect("rules").iter().filter(|rule| rule["health"] == "ok");
    assert_eq!(healthy.count(), rules.matches("- alert:").count(), "{loaded}");
    let alert = format!(
        r#"ALERTS{{alertname="ZooKeeperServerDown",alertstate="firing",instance="{}"}}"#,
        targets[follower]
    );
    prometheus.await_one(&format!("absent({alert})"));
    cluster.stop(follower);
    prometheus.await_one("synced_followers == 1");
    // It sleeps, for this is how long the rule waits.
    std::thread::sleep(Duration::from_secs(seconds.map_or(0, |_| 60)));
    prometheus.await_one(&alert);

    cluster.join(follower);
    cluster.stop(leader);
    prometheus.await_one("changes(leader_changes[10m]) > 0");
}
