//! Changing the members as operators and their tools do it: `zkfast members`, the files, the client port, Pravega's operator.

mod curator;
mod fleet;
mod recover;
mod restore;
mod split_brain;
mod tls_lines;
mod tools;

use crate::setup::site::{OPERATOR, STOCK, Site};
use fleet::{Fleet, RECONFIG};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
};
use support::{Kind, await_that, script, server};

/// One server grows to three, one that has died is replaced, and the leader is removed.
fn grow_replace_and_shrink(kinds: [Kind; 4]) {
    let mut fleet = Fleet::serving(&kinds[..1], RECONFIG);
    fleet.client(1).create("/kept", b"here", 0).expect("a znode");
    fleet.add_observer(1, 2, kinds[1]);
    // The new quorum needs the observer.
    fleet.members(1, &["promote", "2"]).expect(0, &["Voters: 1 now, 2 afterwards", "Done."]);
    assert_ne!(fleet.mode(2).as_deref(), Some("observer"));

    // A server that runs before it is added gets its vote at once.
    fleet.configure(3, &format!("{RECONFIG}{}", fleet.lines(&[1, 2, 3])));
    fleet.start(3, kinds[2]);
    fleet.await_mode(3, &["follower"]);
    fleet.members(2, &["add", &fleet.line(3, "")]).expect(0, &["Failure tolerance: 0 now, 1 afterwards.\n"]);
    fleet.members(3, &["list"]).expect(0, &[&fleet.line(3, ":participant"), "3 of 3 voters serve"]);

    let dead = if fleet.leader() == 3 { 2 } else { 3 };
    let other = 5 - dead;
    fleet.kill(dead);
    fleet
        .members(1, &["remove", &other.to_string()])
        .expect(1, &["would be no quorum", "Nothing was changed"]);
    fleet.add_observer(1, 4, kinds[3]);
    fleet
        .members(1, &["promote", "4"])
        .expect(0, &["0 now, 0 afterwards (1 once all voters are up)", "counts as down"]);
    fleet.members(4, &["remove", &dead.to_string()]).expect(0, &["0 now, 1 afterwards"]);

    // Asked at a follower, Apache's ensemble closes the connection in place of a reply.
    let leader = fleet.leader();
    let rest: Vec<u8> = [1, other, 4].into_iter().filter(|id| *id != leader).collect();
    fleet
        .members(rest[0], &["remove", &leader.to_string()])
        .expect(0, &["will hand over", "until you stop it", "Done."]);
    fleet.kill(leader);
    let list = fleet.members(rest[1], &["list", "--json"]).expect(0, &[]).json();
    let ids: Vec<_> =
        list["members"].as_array().expect("members").iter().map(|member| member["id"].clone()).collect();
    assert_eq!(ids, rest);
    assert_eq!(fleet.client(rest[1]).get("/kept", false).expect("a znode").0.as_deref(), Some(&b"here"[..]));

    // The files of a server that was down are old, and still lead to the present members.
    let status = fleet.on_config(dead, &["status", "--cluster", "--json"]).json();
    assert_eq!(status["configurationVersion"], list["configurationVersion"]);
    assert_eq!(status["healthy"], true);
}

/// OP19. Danger: a runbook ends halfway, or loses data.
#[test]
fn an_ensemble_is_grown_repaired_and_shrunk() {
    grow_replace_and_shrink([Kind::under_test(); 4]);
}

/// OP19. Danger: the verbs rely on something that only zkfast's servers do.
#[test]
#[ignore = "needs java"]
fn member_commands_work_with_apache_servers() {
    grow_replace_and_shrink([Kind::Apache, Kind::Zkfast, Kind::Apache, Kind::Zkfast]);
}

/// Danger: a slip costs the ensemble its failure tolerance, or ends with a number in place of advice.
#[test]
fn a_refusal_says_what_to_do_and_changes_nothing() {
    let fleet = Fleet::serving(&[Kind::under_test(); 2], &RECONFIG.replace("standaloneEnabled=false\n", ""));
    let version = || fleet.members(1, &["list", "--json"]).json()["configurationVersion"].clone();
    let (before, server) = (version(), fleet.address(1).to_string());
    let (open, voter) = (fleet.line(3, ""), fleet.line(3, ":participant"));
    let refused = |words: &[&str], advice: &str| {
        drop(fleet.members(1, words).expect(1, &[advice, "Nothing was changed"]))
    };
    refused(&["add", &voter], "server 3 has not caught up: it is down");
    refused(&["add", open.split(';').next().expect("its start")], "in quotes");
    refused(&["add", &fleet.line(2, "").replace("server.2", "3")], "server 2 already uses port");
    refused(&["add", &voter, &fleet.line(4, ""), "--force"], "would be no quorum");
    refused(&["promote", "3"], "not a member");
    refused(&["remove", "2"], "standaloneEnabled=false");
    refused(&["remove", "1,2"], "no voter");
    fleet
        .zkfast_as("", &["members", "add", &open, "--server", &server])
        .expect(1, &["superDigest", "ZKFAST_DIGEST"]);
    fleet
        .members(1, &["add", &open, "--dry-run"])
        .expect(0, &[&format!("+ {}", fleet.line(3, ":observer")), "Dry run"]);
    fleet.members(1, &["remove", "9"]).expect(0, &["Nothing to change"]);
    fleet.members(1, &["promote", "2"]).expect(0, &["Nothing to change"]);
    fleet.members(5, &["list"]).expect(1, &["cannot connect", "--server"]);
    assert_eq!(version(), before);

    fleet.members(1, &["add", &open]).expect(0, &["zkfast members promote 3"]);
    refused(&["promote", "3"], "--force");
    fleet.members(1, &["promote", "3", "--force"]).expect(0, &["Server 3 counts as down", "Done."]);
    fleet.members(1, &["list"]).expect(1, &[&voter]);
    let bare = fleet.line(4, ":observer").split(';').next().expect("its start").to_owned();
    fleet.members(1, &["add", &bare, "--force"]).expect(0, &["  clientPort="]);
    fleet.members(1, &["list"]).expect(1, &[&voter, &format!("{bare}\n")]);

    let fixed = Fleet::serving(&[Kind::under_test(); 2], "");
    fixed.members(1, &["add", &fixed.line(3, "")]).expect(1, &["reconfigEnabled=true"]);
}

/// Danger: a reconfig gives a server one port twice, and its next start blames another process; or one number
/// on two addresses is refused.
#[test]
fn one_port_twice_is_refused_by_the_leader_and_named_at_the_start() {
    let mut fleet = Fleet::serving(&[Kind::Zkfast], RECONFIG);
    let [_, quorum, election] = fleet.ports[&2];
    let line = |host: &str| format!("server.2=127.0.0.1:{quorum}:{election}:observer;{host}:{quorum}");
    let cause = format!("uses port {quorum} twice, as its quorum port and its client port");
    let server = fleet.address(1).to_string();
    let script = format!("addauth digest {}\nreconfig -add {}\n", fleet::SUPER, line("127.0.0.1"));
    script::run_with_input(&mut support::zkfast(&["cli", "-server", &server, "-e"]), &script)
        .expect(1, &["Arguments are not valid"]);
    await_that("the leader's reason", || fleet.read(1, "log").contains(&format!("server 2 {cause}")));
    fleet.members(1, &["add", &line("127.0.0.1")]).expect(1, &[&cause, "Nothing was changed"]);

    let configure = |host: &str, more: &str| {
        fleet.configure(2, &format!("{RECONFIG}{more}{}{}\n", fleet.lines(&[1]), line(host)));
    };
    for (host, more) in [("127.0.0.1", ""), ("127.0.0.2", "quorumListenOnAllIPs=true\n")] {
        configure(host, more);
        let refusal = fleet.on_config(2, &[]).expect(14, &[&cause]).text();
        assert!(!refusal.contains("ss -ltnp"), "{refusal}");
    }

    fleet.members(1, &["add", &line("127.0.0.2")]).expect(0, &["Done."]);
    configure("127.0.0.2", "");
    fleet.start(2, Kind::Zkfast);
    await_that("the observer serves", || {
        server::mode(([127, 0, 0, 2], quorum).into(), server::MODE_POLL_LIMIT).as_deref() == Some("observer")
    });
}

/// Danger: the leader's own line, with the wildcard that is usual in Docker, becomes everybody's, and nobody reaches that server.
#[test]
fn a_wildcard_in_each_servers_own_line_is_not_committed() {
    let mut fleet = Fleet::new();
    for id in 1..=3 {
        let lines = fleet.lines(&[1, 2, 3]).replace(&format!("{id}=127.0.0.1"), &format!("{id}=0.0.0.0"));
        fleet.configure(id, &format!("{RECONFIG}{lines}"));
        fleet.start(id, Kind::Zkfast);
    }
    (1..=3).for_each(|id| fleet.await_mode(id, &["leader", "follower"]));
    let follower = fleet.leader() % 3 + 1;
    fleet.members(follower, &["add", &fleet.line(4, "")]).expect(0, &["Done."]);
    let (text, _) = fleet.client(follower).get("/zookeeper/config", false).expect("the members");
    assert!(script::text(&text.expect("a text")).starts_with(&fleet.lines(&[1, 2, 3])));
    for id in 1..=3 {
        fleet.stop(id);
        fleet.start(id, Kind::Zkfast);
        fleet.await_mode(id, &["leader", "follower"]);
    }
}

/// Danger: voters that cannot follow a change stop voting, and the ensemble has less failure tolerance than the command has printed.
#[test]
fn voters_are_not_changed_while_one_of_them_lacks_the_key() {
    let mut fleet = Fleet::serving(&[Kind::Zkfast; 3], RECONFIG);
    let leader = fleet.leader();
    let (behind, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    fleet.stop(behind);
    fleet.configure(behind, &fleet.lines(&[1, 2, 3]));
    fleet.start(behind, Kind::Zkfast);
    fleet.await_mode(behind, &["follower"]);
    fleet.members(leader, &["remove", &other.to_string()]).expect(1, &["Upgrade", "Nothing was changed"]);
    await_that("the log names it", || {
        fleet.read(leader, "log").contains(&format!("server {behind} would stop voting"))
    });
    fleet.members(leader, &["remove", &behind.to_string()]).expect(0, &["Done."]);
}

/// Danger: a mistake in a line ends its server, which then never receives the correction.
#[test]
fn a_server_outlives_a_quorum_port_that_is_taken() {
    let mut fleet = Fleet::serving(&[Kind::Zkfast; 3], &format!("{RECONFIG}electionPortBindRetry=1\n"));
    let (leader, taken) = (fleet.leader(), TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port"));
    let follower = leader % 3 + 1;
    for port in [taken.local_addr().expect("its address").port(), server::free_port()] {
        fleet.ports.get_mut(&follower).expect("its ports")[1] = port;
        fleet.members(leader, &["add", &fleet.line(follower, "")]).expect(0, &["Done."]);
        await_that("a warning", || fleet.read(follower, "log").contains("correct this server's line"));
    }
    // The other two are a quorum only with it.
    fleet.kill(leader);
    fleet.client(fleet.leader()).create("/after", b"", 0).expect("a znode");
}

/// Danger: an old zoo.cfg makes a second leader because it is not recognised; or a new address in zoo.cfg is taken for an old one.
#[test]
fn lines_without_a_version_may_move_a_server_and_change_no_votes() {
    let mut fleet = Fleet::serving(&[Kind::Zkfast], RECONFIG);
    for id in [2, 3] {
        fleet.add_observer(1, id, Kind::Zkfast);
        fleet.members(1, &["promote", &id.to_string()]).expect(0, &[]);
    }
    fleet.stop(1);
    let alone = fleet.lines(&[1]);
    for (lines, refusal) in [
        (format!("{RECONFIG}{}", alone.replace("=127.0.0.1", "=localhost")), "could elect a second leader"),
        (format!("standaloneEnabled=false\n{alone}"), "could elect a second leader"),
        (
            format!("clientPort={}\nclientPortAddress=127.0.0.1\n", fleet.ports[&1][0]),
            "configured as standalone",
        ),
    ] {
        fleet.configure(1, &lines);
        fleet.on_config(1, &["check"]).expect(1, &[refusal, "server.3="]);
        fleet.on_config(1, &["start-foreground"]).expect(2, &[refusal, "server.3="]);
    }

    let old = TcpListener::bind((Ipv4Addr::LOCALHOST, fleet.ports[&1][1])).expect("its old port");
    fleet.ports.get_mut(&1).expect("its ports")[1] = server::free_port();
    fleet.await_mode(2, &["leader", "follower"]);
    fleet.members(2, &["add", &fleet.line(1, "")]).expect(0, &[]);
    fleet.configure(1, &format!("{RECONFIG}{}", fleet.lines(&[1, 2])));
    fleet.start(1, Kind::Zkfast);
    fleet.await_mode(1, &["follower"]);
    drop(old);

    // A server that was removed comes back with its data.
    fleet.members(2, &["remove", "1"]).expect(0, &[]);
    await_that("it knows", || !fleet.read(1, "data/version-2/memberLines").contains("server.1="));
    fleet.stop(1);
    fleet.add_observer(2, 1, Kind::Zkfast);
}

/// Danger: while one operator's command waits for a server, another changes the members, and the first acts on the old ones.
#[test]
fn concurrent_change_is_not_overwritten() {
    let fleet = Fleet::serving(&[Kind::under_test(); 2], RECONFIG);
    fleet.members(1, &["add", &fleet.line(3, "")]).expect(0, &[]);
    let [port, ..] = fleet.ports[&3];
    // It stands for server 3, and replies to the command's first probes only when the other change is made.
    let stand_in = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port");
    let reply = server::four_letter(fleet.address(1), "srvr").expect("a reply");
    let reply =
        reply.replace("Zxid: 0x", "Zxid: 0x7").replace("leader", "observer").replace("follower", "observer");
    std::thread::scope(|scope| {
        let first = scope.spawn(|| fleet.members(1, &["promote", "3"]));
        let (mut probe, _) = stand_in.accept().expect("a probe");
        let input =
            format!("addauth digest {}\nreconfig -add {}\n", fleet::SUPER, fleet.line(4, ":observer"));
        let mut shell = support::zkfast(&["cli", "-server", &fleet.address(2).to_string()]);
        assert!(script::run_with_input(&mut shell, &input).code == 0);
        stand_in.set_nonblocking(true).expect("an option");
        await_that("the command ends", || {
            let _ = probe.read(&mut [0; 4]).and_then(|_| probe.write_all(reply.as_bytes()));
            let _ = probe.shutdown(Shutdown::Both);
            if let Ok((next, _)) = stand_in.accept() {
                probe = next;
            }
            first.is_finished()
        });
        first
            .join()
            .expect("the command")
            .expect(1, &["another client has changed the members", "Nothing was changed"]);
    });
    drop(stand_in);
    fleet.members(2, &["list"]).expect(1, &[&fleet.line(3, ":observer"), &fleet.line(4, ":observer")]);
}

/// Q69. Danger: the listener stays behind, takes its sessions with it, or is lost because the new port is taken.
#[test]
fn the_client_port_follows_the_line() {
    // With one client core that core would own the listener.
    server::ask_for_cores(2);
    let mut fleet = Fleet::serving(&[Kind::Zkfast; 2], RECONFIG);
    let (old, mut client) = (fleet.address(2), fleet.client(2));
    client.create("/mine", b"", 1).expect("an ephemeral");
    fleet.ports.get_mut(&2).expect("ports")[0] = server::free_port();
    fleet.members(1, &["add", &fleet.line(2, "")]).expect(0, &["Done."]);
    assert!(TcpStream::connect(old).is_err(), "the old port is closed");
    client.set("/mine", b"still", -1).expect("the old connection");
    let conf = server::four_letter(fleet.address(2), "conf").expect("a reply");
    assert!(conf.starts_with(&format!("clientPort={}\n", fleet.address(2).port())), "{conf}");
    assert!(conf.contains(&fleet.line(2, ":participant")), "{conf}");

    // The same port at another address: the two listeners may exclude each other.
    let port = fleet.address(2).port();
    let at = |fleet: &Fleet, host: &str| fleet.line(2, "").replace(";127.0.0.1", &format!(";{host}"));
    let taken = TcpListener::bind(("127.0.0.2", port)).expect("a free address");
    fleet
        .members(1, &["add", &at(&fleet, "127.0.0.2"), "--timeout", "1"])
        .expect(1, &["the change is committed, but server 2"]);
    await_that("an error", || fleet.read(2, "log").contains("Cannot move the client port"));
    fleet.client(2).exists("/mine", false).expect("the old listener");
    drop(taken);
    fleet.members(1, &["add", &at(&fleet, "127.0.0.3")]).expect(0, &[]);
    await_that("the new address", || server::four_letter(([127, 0, 0, 3], port).into(), "srvr").is_some());
    fleet.members(1, &["add", &fleet.line(2, "")]).expect(0, &["Done."]);
    client.set("/mine", b"and still", -1).expect("the old connection");

    // The verbs find the new port, and the server stops and starts with its rewritten files.
    await_that("status", || fleet.on_config(2, &["status"]).code == 0);
    fleet.stop(2);
    fleet.start(2, Kind::Zkfast);
    fleet.await_mode(2, &["leader", "follower"]);

    // The same with the first zoo.cfg, which names the first port.
    fleet.stop(2);
    std::fs::copy(fleet.file(2, "zoo.cfg.bak"), fleet.file(2, "zoo.cfg")).expect("the original");
    std::fs::create_dir(fleet.file(2, "zoo.cfg.tmp")).expect("an obstacle to each rewrite");
    fleet.start(2, Kind::Zkfast);
    fleet.await_mode(2, &["leader", "follower"]);
    fleet.on_config(2, &["status"]).expect(0, &[&format!("Client port found: {port}")]);
}

/// Danger: where clients must use TLS no member can be asked, so that every change needs `--force`.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn a_certificate_is_enough_where_only_tls_is_spoken() {
    let Some(site) = Site::new() else { return };
    let tls = site.root().join("tls").display().to_string();
    for host in 1..=2 {
        let stores = format!(
            "ssl.keyStore.location={tls}/server-{host}.pem\nssl.trustStore.location={tls}/trusted.pem\n"
        );
        let stock = STOCK
            .replace("clientPort=2181", "secureClientPort=2281")
            .replace("server.3=zoo3:2888:3888\n", "");
        site.configure(
            host,
            &format!("{stock}{RECONFIG}{stores}X509AuthenticationProvider.superUser=CN=client\n"),
        );
        site.ok(
            host,
            &format!("zkfast secure --out {tls} zoo.cfg; zkfast start --overprovisioned --cores 2 zoo.cfg"),
        );
    }
    let stores = format!(
        "zookeeper.ssl.keyStore.location={tls}/client.pem zookeeper.ssl.trustStore.location={tls}/ca.pem"
    );
    site.ok(OPERATOR, &format!("printf '%s\\n' zookeeper.client.secure=true {stores} > client.properties"));
    let members = |words: &str| {
        site.ok(OPERATOR, &format!("{words} --server zoo1:2281 --client-configuration client.properties"))
    };
    members("await zkfast members list");
    members("zkfast members add 2=zoo2:2888:3888:observer")
        .expect(0, &["Voters: 2 now, 1 afterwards", "Done."]);
    members("zkfast members promote 2").expect(0, &["Done."]);
    members("zkfast members add 3=zoo3:2888:3888").expect(0, &["  secureClientPort=2281\n"]);
}
