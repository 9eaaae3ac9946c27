//! What `status`, `status --cluster` and `start` say of members that are up, down, alone or without their ports.

use super::site::{OPERATOR, STOCK, ServerTable, Site};
use serde_json::json;
use support::{Kind, Server, Settings, script};

/// Danger: a trial observer shows Apache's members as unknown or down, or tells the operator to open its
/// client port.
#[test]
#[ignore = "needs iproute2, java, namespaces, nftables"]
fn trial_observer_shows_the_members_and_keeps_its_port_closed() {
    let Some(site) = Site::new() else { return };
    // Server 3 is down, and the observer uses the operator's machine.
    let java =
        script::java_words(&["org.apache.zookeeper.server.quorum.QuorumPeerMain", "zoo.cfg"]).join("' '");
    for host in [1, 2] {
        site.configure(host, &format!("{STOCK}admin.enableServer=false\n"));
        site.ok(host, &format!("'{java}' > apache.log 2>&1 &"));
    }
    let start_observer = |port: u16| {
        let lines = STOCK.replace("clientPort=2181\n", "");
        site.configure(
            OPERATOR,
            &format!("{lines}server.100=10.99.0.254:2888:3888:observer;127.0.0.1:{port}\n"),
        );
        site.ok(OPERATOR, "echo 100 > data/myid; zkfast start zoo.cfg; await zkfast status zoo.cfg")
    };
    let console_states = || {
        let ask = || {
            site.network.hub.enter();
            support::http::get(([127, 0, 0, 1], 8080).into(), "localhost", "/console/status").text()
        };
        let text = std::thread::scope(|scope| scope.spawn(ask).join().expect("a reply"));
        let status: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let servers = status["servers"].as_array().expect("servers").iter();
        Vec::from_iter(servers.map(|server| server["state"].as_str().expect("a state").to_owned()))
    };

    let started = start_observer(2181).text();
    let log = site.run(OPERATOR, "cat data/*.out; zkfast check zoo.cfg").text();
    for advice in ["opens it", "Remove the loopback"] {
        assert!(!started.contains(advice) && !log.contains(advice), "{started}{log}");
    }
    let expected = ["follower", "leader", "down", "observer"];
    support::await_ok("status shows the members", || {
        let status = site.run(OPERATOR, "zkfast status --cluster zoo.cfg");
        if status.roles() == expected { Ok(()) } else { Err(status) }
    });
    support::await_that("the console shows the members", || console_states() == expected);

    // No member has this port, as behind a firewall.
    site.ok(OPERATOR, "zkfast stop zoo.cfg");
    start_observer(2182);
    let status = site.run(OPERATOR, "zkfast status --cluster zoo.cfg").expect(1, &["tolerance: unknown"]);
    assert_eq!(status.roles(), ["unknown", "unknown", "unknown", "observer"]);
    assert_eq!(console_states(), ["unknown", "leader", "unknown", "observer"]);
}

/// Danger: a member that waits for a quorum is taken for dead and restarted; or a dead one goes unnoticed on its peers.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn any_member_tells_how_the_ensemble_is() {
    let Some(site) = Site::new() else { return };
    (0..=3).for_each(|host| site.configure(host, STOCK));
    let started = site.ok(1, "zkfast start zoo.cfg");
    assert_eq!(started.out, "Starting zookeeper ... STARTED\n");
    let log = started.err.lines().find_map(|line| line.strip_prefix("Logging to ")).expect("where it logs");
    site.ok(1, &format!("grep 'looking for a leader' '{log}'"));

    let alone = site
        .run(1, "zkfast status zoo.cfg")
        .expect(1, &["\nError contacting service. It is running, but has no quorum"]);
    assert!(!alone.out.contains("Mode") && !alone.out.contains("not running"), "{}", alone.out);
    let alone = site
        .run(1, "zkfast status --cluster zoo.cfg")
        .expect(1, &["Server 2: connection refused", "No quorum: 0 of 3"]);
    assert_eq!(alone.roles(), ["not serving", "down", "down"]);

    site.ok(2, "zkfast start zoo.cfg; await zkfast status zoo.cfg");
    site.run(1, "await zkfast status zoo.cfg; zkfast status --cluster zoo.cfg")
        .expect(1, &["Failure tolerance: 0. 2 of 3"]);
    site.ok(3, "zkfast start zoo.cfg; await zkfast status zoo.cfg");
    // The operator's machine is no member.
    let all = site
        .run(OPERATOR, "rm -r data; zkfast status --cluster zoo.cfg")
        .expect(0, &["Failure tolerance: 1. 3 of 3"]);
    let leader = all.leader();

    std::thread::scope(|scope| {
        scope.spawn(|| {
            site.network.hub.enter();
            let mut client = support::Client::connect((support::network::address(2), 2181).into(), 30_000);
            let (_, stat) = client.create("/seen", b"", 0).expect("a znode");
            let report = site.ok(1, "zkfast status --cluster --json zoo.cfg").json();
            assert_eq!(
                (&report["healthy"], &report["failureTolerance"], &report["leader"]),
                (&json!(true), &json!(1), &json!(leader))
            );
            let third = &report["members"][2];
            let expected = json!(["zoo3:2181", format!("{:#x}", stat.czxid.0), 0, 1]);
            assert_eq!(json!([third["address"], third["zxid"], third["lag"], third["clients"]]), expected);
            assert!(third["version"].as_str().is_some_and(|version| version.contains("-zkfast-")), "{third}");
        });
    });

    // A frozen server accepts connections, and never replies.
    site.ok(3, "kill -STOP $(cat data/zookeeper_server.pid)");
    site.run(1, "zkfast status --cluster zoo.cfg")
        .expect(1, &["Server 3: no reply within 3 s", "Failure tolerance: 0."]);
}

/// Danger: an ensemble that is secured, or whose leader serves no clients, looks dead.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn members_with_tls_only_and_a_silent_leader_are_seen() {
    let Some(site) = Site::new() else { return };
    site.configure(OPERATOR, STOCK);
    site.ok(OPERATOR, "zkfast secure --out ../tls zoo.cfg");
    for host in 1..=3 {
        let tls = format!(
            "secureClientPort=2281\nssl.keyStore.location=../tls/server-{host}.pem\nssl.trustStore.location=../tls/trusted.pem\nleaderServes=no"
        );
        site.configure(host, &STOCK.replace("clientPort=2181", &tls));
        site.ok(host, "zkfast start --cores 1 zoo.cfg");
    }
    let ask = "zkfast status --cluster zoo.cfg";
    site.run(1, &format!("await {ask}; {ask}")).expect(0, &["zoo2:2281", "Failure tolerance: 1."]).leader();
    let stranger = "zkfast secure --out strangers zoo.cfg > /dev/null; CLIENT_JVMFLAGS=-Dzookeeper.ssl.keyStore.location=strangers/client.pem";
    let refused = site.run(1, &format!("{stranger} {ask}")).expect(1, &["Failure tolerance: unknown."]);
    assert_eq!(refused.roles(), ["unknown"; 3]);
}

/// Danger: the replies of Apache's servers, as during a migration, are not understood.
#[test]
#[ignore = "needs java"]
fn a_server_of_apache_s_is_understood() {
    let home = support::directory();
    let server = Server::start(Kind::Apache, home.path(), &Settings::default());
    let _client = server.client(30_000);
    let config = home.path().join("ask.cfg");
    let lines = format!("dataDir=none\nclientPort={}\n", server.address.port());
    std::fs::write(&config, lines).expect("a configuration");
    let out = script::transcript(support::zkfast(&["status", "--cluster", "--json"]).arg(config));
    let member = &serde_json::from_str::<serde_json::Value>(&out).expect("JSON")["members"][0];
    assert_eq!(
        json!([member["role"], member["zxid"], member["znodes"]]),
        json!(["standalone", "0x1", 5]),
        "{out}"
    );
    assert!(
        member["version"]
            .as_str()
            .is_some_and(|version| version.starts_with("3.") && !version.contains("built")),
        "{out}"
    );
}

/// Danger: `start` says STARTED of a member that no other can reach, or never returns.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn start_waits_for_the_ports_of_a_member_but_not_for_ever() {
    let Some(site) = Site::new() else { return };
    site.configure(1, &STOCK.replace("zoo1", "late"));
    let waiting = site
        .run(1, "zkfast start zoo.cfg")
        .expect(3, &["has yet to open its ports", "Warning: cannot listen on late"]);
    assert_eq!(waiting.out, "Starting zookeeper ... STILL STARTING\n");
    let script = "zkfast stop zoo.cfg; rm data/*.out; zkfast start zoo.cfg & await grep -q looking data/zookeeper-$USER-server-$(uname -n).out
                  echo 10.99.0.1 late >> /etc/hosts; wait $!; ss -ltn";
    site.run(1, script).expect(0, &["... STARTED\n", "10.99.0.1:2888", "10.99.0.1:3888"]);
}
