//! The probes of the quorum ports, which warn of a member that could not lead; and the dials of a stopped member behind a proxy.

use crate::beside_apache::secured::{PASSWORDS, ROUNDS, prepared};
use std::{
    io::Read,
    net::{Ipv4Addr, TcpListener},
    time::{Duration, Instant},
};
use support::{
    Kind,
    authority::{Authority, CLIENT, SERVER},
    await_ok, await_that,
    cluster::{Cluster, Shape},
    http,
    network::{self, Network},
    script::{self, Ran},
    server::free_port,
};

const WARNING: &str = "erver 3 could not lead if it were elected: connections to its quorum port fail: ";

/// A probe every 3 s.
fn quick(mut shape: Shape) -> Shape {
    shape.lines.extend(["tickTime=100", "initLimit=100"].map(String::from));
    Shape { lists_client_ports: true, sync_limit_ticks: shape.sync_limit_ticks.or(Some(100)), ..shape }
}

/// What the server at `index` has found of the quorum port of the server at `target`.
fn finding(cluster: &Cluster, index: usize, target: usize) -> Option<String> {
    cluster.server(index).monitor(&format!("zk_{}_quorum_port_cannot_lead", target + 1))
}

fn await_finding(cluster: &Cluster, reporters: &[usize], target: usize, value: Option<&str>) {
    await_that(&format!("{reporters:?} report {value:?} of {target}"), || {
        reporters.iter().all(|index| finding(cluster, *index, target).as_deref() == value)
    });
}

fn await_all_reachable(cluster: &Cluster) {
    (0..3)
        .for_each(|target| await_finding(cluster, &[(target + 1) % 3, (target + 2) % 3], target, Some("0")));
}

fn status(cluster: &Cluster, options: &[&str]) -> Ran {
    script::run(support::zkfast(&["status", "--cluster"]).args(options).arg(cluster.zoo_cfg(0)))
}

/// Danger: all members serve, and nothing shows that one of them would win an election and then be unreachable. Or the warning
/// changes the exit code, outlasts its cause, or is raised for a member that is stopped.
#[test]
fn wrong_quorum_port_in_its_own_line_is_reported_until_it_is_corrected() {
    let shape = quick(Shape::with(&[&http::admin_lines(0)]));
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], shape.clone());
    cluster.join_all([0, 1]);
    let port = cluster.quorum_port(2);
    let wrong_line = cluster.server_line(2, 2).replace(&format!(":{port}:"), &format!(":{}:", free_port()));
    cluster.set_lines([&shape.lines[..], &[wrong_line]].concat());
    cluster.launch_knowing(2, &[0, 1]);
    cluster.await_all();

    await_finding(&cluster, &[0, 1], 2, Some("1"));
    let warning = format!("{WARNING}127.0.0.1:{port}: Connection refused");
    cluster.server(0).await_log(&["WARN", &warning]);
    let expected = [&warning, "Reported by servers 1, 2.\nFailure tolerance: 1. 3 of 3 voters serve.\n"];
    assert_eq!(status(&cluster, &[]).expect(0, &expected).out.matches("could not lead").count(), 1);
    let by_address = ["status", "--cluster", "--server", &cluster.address(0).to_string()];
    script::run(&mut support::zkfast(&by_address)).expect(0, &expected);
    let json = status(&cluster, &["--json"]).json();
    assert!(json["healthy"] == true && json["members"][2]["cannotLead"][0].to_string().contains(&warning));
    let console = cluster.server(2).admin_address();
    await_that("the member's own console warns", || {
        http::get(console, "localhost", "/console/status").text().contains(&warning)
    });

    cluster.stop(2);
    await_finding(&cluster, &[0, 1], 2, None);
    cluster.set_lines(shape.lines);
    cluster.join(2);
    await_all_reachable(&cluster);
    assert!(!status(&cluster, &[]).ok().contains("could not lead"));
}

/// Danger: the probe ends before TLS, so it misses a certificate that is valid only for outgoing connections.
#[test]
#[ignore = "needs openssl"]
fn certificate_without_server_auth_is_reported() {
    let home = support::directory();
    let authority = Authority::new(home.path());
    authority.issue("sound", "/CN=server", SERVER);
    authority.issue("client", "/CN=server", &format!("{SERVER}{CLIENT}"));
    let shape = |name: &str| {
        let stores = [("keyStore", name), ("trustStore", "ca.pem")]
            .map(|(store, name)| format!("ssl.quorum.{store}.location={}", authority.path(name).display()));
        quick(Shape::with(&["sslQuorum=true", &stores[0], &stores[1]]))
    };
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], shape("sound.pem"));
    cluster.join_all([0, 1]);
    cluster.set_lines(shape("client.pem").lines);
    cluster.join(2);
    await_finding(&cluster, &[0, 1], 2, Some("1"));
    status(&cluster, &[]).expect(0, &[WARNING, "certificate"]);
    await_finding(&cluster, &[1, 2], 0, Some("0"));
}

/// Danger: a firewall that rejects or drops new connections goes unnoticed; or a host that has lost its power, whose idle election
/// connections stay open, is reported as well.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn firewall_is_reported_and_a_dead_host_is_not() {
    let network = match Network::new() {
        Ok(network) => network,
        Err(why) => {
            return support::skip::because(format!(
                "this machine does not let the test make networks: {why}"
            ));
        }
    };
    let run = || {
        network.hub.enter();
        let hosts = (0..3).map(network::address).collect();
        let launchers = network.hosts.iter().map(|host| host.launcher()).collect();
        // Keepalive would close the election connections of the dead host after 30 s.
        let shape = Shape::with(&["tcpKeepAlive=false"]);
        let shape = quick(Shape { hosts, launchers, sync_limit_ticks: Some(25), ..shape });
        let mut cluster = Cluster::new(&[Kind::Zkfast; 3], shape);
        let ports = format!("{}, {}", cluster.quorum_port(2), cluster.election_port(2));
        let set_firewall = |verdict: &str| network.filter(2, &format!("tcp dport {{ {ports} }} {verdict};"));
        set_firewall("reject");
        cluster.join_all([0, 1]);
        cluster.join(2);
        await_finding(&cluster, &[0, 1], 2, Some("1"));

        set_firewall("accept");
        cluster.server(0).await_log(&["the quorum port of server 3 is reachable again"]);
        await_finding(&cluster, &[0, 1], 2, Some("0"));

        set_firewall("drop");
        await_finding(&cluster, &[0, 1], 2, Some("1"));
        status(&cluster, &[]).expect(0, &[WARNING, "nothing answered"]);

        network.link(2, false);
        await_finding(&cluster, &[0, 1], 2, None);
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

/// The lines of a server's log about a connection that never named a server, or about a failed probe.
fn complaints(cluster: &Cluster, index: usize) -> Vec<String> {
    let words = ["with a server at", "closing the link to a", "on the port for learners", "could not lead"];
    let log = cluster.log_text(index);
    log.lines().filter(|line| words.iter().any(|word| line.contains(word))).map(str::to_owned).collect()
}

/// Danger: the probes of a healthy ensemble fill the logs of the leader or the followers.
#[test]
#[ignore = "needs openssl"]
fn healthy_ensemble_logs_nothing_about_probes() {
    let home = support::directory();
    let prepared = prepared(home.path(), PASSWORDS);
    for lines in ["", ROUNDS[0].0, ROUNDS[2].0] {
        let mut shape = quick(prepared.clone());
        shape.lines.push(lines.to_owned());
        let cluster = Cluster::start_led_by_last(&[Kind::Zkfast; 3], shape);
        await_all_reachable(&cluster);
        assert!(!status(&cluster, &[]).ok().contains("could not lead"));
        (0..3).for_each(|index| assert_eq!(complaints(&cluster, index), [""; 0], "{lines}"));
    }
}

/// Danger: the probed server logs a login once a minute.
#[test]
#[ignore = "needs openssl"]
fn login_of_a_probe_is_not_logged() {
    let home = support::directory();
    let mut shape = quick(Shape { proxied: true, ..prepared(home.path(), PASSWORDS) });
    shape.lines.push(ROUNDS[2].0.replace("sslQuorum=true", ""));
    let cluster = Cluster::start_led_by_last(&[Kind::Zkfast; 3], shape);
    await_all_reachable(&cluster);
    let logins = || cluster.log_text(0).matches("Successfully authenticated").count();
    let before = logins();
    assert!(before > 0, "election connections log in too");
    // Two followers exchange nothing but probes. A login has two messages, so this sees at least two probes.
    for _ in 0..4 {
        let carried = cluster.carried_bytes(1, 0);
        await_that("a probe", || cluster.carried_bytes(1, 0) > carried);
    }
    assert_eq!(logins(), before);
}

/// Danger: Apache's leader logs an error for each probe, or Apache cannot read a vote that announces probes.
#[test]
#[ignore = "needs java"]
fn apache_is_not_probed() {
    let cluster = Cluster::start_led_by_last(&[Kind::Zkfast, Kind::Zkfast, Kind::Apache], Shape::default());
    await_finding(&cluster, &[0], 1, Some("0"));
    await_finding(&cluster, &[1], 0, Some("0"));
    assert_eq!([0, 1].map(|index| finding(&cluster, index, 2)), [None, None]);
}

/// Danger: a TCP proxy accepts the connections for a stopped member, so the others dial it 10 times a second and log it as up.
#[test]
fn stopped_member_behind_a_proxy_is_dialled_with_backoff() {
    let mut cluster = Cluster::start_led_by_last(&[Kind::Zkfast; 3], Shape::default());
    let ups =
        |cluster: &Cluster| cluster.log_text(2).matches("the election connection with server 1 at").count();
    await_that("the connection is logged", || ups(&cluster) > 0);
    cluster.stop(0);
    let before = ups(&cluster);
    let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, cluster.election_port(0))).expect("a free port");
    proxy.set_nonblocking(true).expect("a socket");
    let mut dials = Vec::<Instant>::new();
    while !matches!(dials[..], [.., earlier, last] if last - earlier > Duration::from_millis(1500)) {
        assert!(dials.len() < 20, "the pauses do not grow");
        let (mut stream, _) = await_ok("a dial", || proxy.accept());
        let mut greeting = [0; 16];
        stream.read_exact(&mut greeting).expect("a greeting");
        dials.extend((greeting[15] == 3).then(Instant::now));
    }
    cluster.server(2).await_log(&["server 1 cannot be reached", "ended before the server sent anything"]);
    assert_eq!(ups(&cluster), before);

    drop(proxy);
    cluster.join(0);
    await_that("the restarted member is logged as up", || ups(&cluster) > before);
}
