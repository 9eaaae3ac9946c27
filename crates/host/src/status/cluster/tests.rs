//! Where members are asked, what their replies mean, and that no reply can hold up the probe.

use super::*;
use std::{
    io::{Read, Write},
    net::TcpListener,
};
use zkfast_config::JavaFlags;

/// Apache 3.8.0's reply, as a follower.
const APACHE: &str = "Zookeeper version: 3.8.0-${mvngit.commit.id}, built on 2024-12-29 17:54 UTC\n\
    Latency min/avg/max: 0/0.0/0\nReceived: 1\nSent: 0\nConnections: 4\nOutstanding: 2\nZxid: 0x10000002a\nMode: follower\nNode count: 5\n";

fn addresses(lines: &str, own: i64) -> String {
    let text = format!("dataDir=/d\ninitLimit=1\nsyncLimit=1\n{}", lines.replace(' ', "\n"));
    let mut cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect(lines);
    cfg.server_id = Some(ServerId(own));
    let shown = |target: Target| match target.address {
        Some(address) => format!("{address}{}", if target.is_tls { "/tls" } else { "" }),
        None => "?".to_owned(),
    };
    targets_of(&cfg, &cfg.ensemble).into_iter().map(shown).collect::<Vec<_>>().join(" ")
}

/// Danger: this server is asked in place of another one, and a dead member is shown as healthy.
#[test]
fn each_member_is_asked_at_its_own_port_or_not_at_all() {
    let check = |lines: &str, expected: &str| assert_eq!(addresses(lines, 1), expected, "{lines}");
    check("clientPort=9 server.1=a:1:2 server.2=b:1:2", "a:9 b:9");
    check("clientPort=9 server.1=0.0.0.0:1:2 server.2=[fd00::2]:1:2", "localhost:9 [fd00::2]:9");
    check("clientPort=9 clientPortAddress=10.0.0.1 server.1=a:1:2 server.2=b:1:2", "10.0.0.1:9 b:9");
    check("server.1=a:1:2;7 server.2=b:1:2;c:8", "a:7 c:8");
    check("server.1=a:1:2;127.0.0.1:7 server.2=b:1:2;127.0.0.1:7", "127.0.0.1:7 ?");
    check("server.1=localhost:1:2;127.0.0.1:7 server.2=localhost:3:4;127.0.0.1:8", "127.0.0.1:7 127.0.0.1:8");
    check("clientPort=9 server.1=a:1:2 server.2=a:3:4 server.3=b:1:2", "a:9 ? b:9");
    check("clientPort=9 server.1=127.0.0.1:1:2 server.2=127.0.0.2:1:2", "127.0.0.1:9 ?");
    check(
        "clientPort=9 clientPortAddress=127.0.0.1 server.1=127.0.0.1:1:2 server.2=127.0.0.2:1:2",
        "127.0.0.1:9 127.0.0.2:9",
    );
    let tls = "secureClientPort=8 ssl.keyStore.location=k ssl.clientAuth=none server.1=a:1:2 server.2=b:1:2";
    check(tls, "a:8/tls b:8/tls");
    check(&format!("{tls} clientPort=9 clientPortAddress=localhost"), "localhost:9 b:8/tls");
}

/// Danger: a trial observer, which listens on loopback, shows all members as unknown.
#[test]
fn observer_on_loopback_asks_the_members_at_its_port_number() {
    let own = "clientPort=9 clientPortAddress=127.0.0.1 server.2=b:1:2 server.3=c:1:2;7 server.1=a:1:2";
    assert_eq!(addresses(&format!("{own}:observer"), 1), "127.0.0.1:9 b:9 c:7");
    assert_eq!(addresses(own, 1), "127.0.0.1:9 ? c:7", "voters share their settings");
}

/// Danger: an observer behind a firewall reports that production has no quorum; or it hides a dead member.
#[test]
fn proven_quorum_doubts_only_a_majority_of_down_members() {
    for (down, expected) in [(1, ["down", "follower", "leader"]), (2, ["unknown", "unknown", "leader"])] {
        let mut found = cluster(&[("follower", 1), ("follower", 1), ("leader", 1)]);
        found.members[..down].iter_mut().for_each(|member| member.state = State::Down("refused".into()));
        let found = found.with_proven_quorum();
        assert_eq!(Vec::from_iter(found.members.iter().map(MemberStatus::role)), expected);
    }
}

#[test]
fn replies_are_read() {
    let version = "3.8.0-${mvngit.commit.id}".to_owned();
    let serving = Serving {
        mode: "follower".into(),
        version,
        zxid: 0x1_0000_002a,
        clients: 3,
        outstanding: 2,
        znodes: 5,
    };
    assert_eq!(parse(APACHE), State::Serving(serving));
    assert_eq!(parse("This ZooKeeper instance is not currently serving requests\n"), State::NotServing);
    assert_eq!(
        parse("HTTP/1.1\x1b[2J 400\r\n"),
        State::Unknown("its reply is not that of srvr: HTTP/1.1[2J 400".into())
    );
    assert!(matches!(parse(""), State::Unknown(_)) && matches!(parse(&APACHE[..120]), State::Unknown(_)));
}

fn lines(count: usize, more: &str) -> Ensemble {
    let servers: String = (1..=count).map(|id| format!("server.{id}=h{id}:1:2\n")).collect();
    Ensemble::parse(&(servers + &more.replace(' ', "\n"))).expect("an ensemble")
}

/// Danger: a rolling restart takes the quorum away, because servers were counted and not weighed.
#[test]
fn failure_tolerance_matches_brute_force() {
    for ensemble in [
        lines(1, ""),
        lines(4, ""),
        lines(5, "server.6=h6:1:2:observer"),
        lines(5, "group.1=1:2:3:4:5 weight.1=3 weight.2=0"),
        lines(6, "group.1=1:2:3 group.2=4:5:6"),
        lines(7, "group.1=1:2:3 group.2=4:5 group.3=6:7 weight.6=0 weight.7=0"),
        lines(7, "group.1=1:2:3 group.2=4:5:6 group.3=7 weight.1=2"),
    ] {
        let has = |set: u32, id: ServerId| set >> (id.0 - 1) & 1 == 1;
        let decides = |set: u32| {
            let mut groups = BTreeMap::<_, (u64, u64)>::new();
            for id in ensemble.voters().map(|voter| voter.id) {
                let weight = ensemble.weights.get(&id).copied().unwrap_or(1);
                let (up, total) = groups.entry(ensemble.groups.get(&id)).or_default();
                (*up, *total) = (*up + weight * u64::from(has(set, id)), *total + weight);
            }
            let won = groups.values().filter(|(up, total)| up * 2 > *total).count();
            won * 2 > groups.values().filter(|(_, total)| *total > 0).count()
        };
        let all = 0..1_u32 << ensemble.members.len();
        for up in all.clone() {
            let fatal = all.clone().filter(|failed| !decides(up & !failed)).map(u32::count_ones).min();
            let expected = (fatal.expect("all may fail") as usize).checked_sub(1);
            assert_eq!(failure_tolerance(&ensemble, |id| has(up, id)), expected, "{up:b} of\n{ensemble}");
        }
    }
}

fn target(id: i64, address: Option<HostPort>) -> Target {
    Target { id: ServerId(id), host: "h".into(), is_observer: false, address, is_tls: false }
}

fn cluster(replies: &[(&str, u64)]) -> Cluster {
    let member = |(id, (mode, zxid)): (i64, &(&str, u64))| {
        let reply = APACHE.replace("follower", mode).replace("10000002a", &format!("{zxid:x}"));
        MemberStatus {
            target: target(id, None),
            state: if mode.is_empty() { State::NotServing } else { parse(&reply) },
        }
    };
    Cluster {
        ensemble: lines(replies.len(), ""),
        members: (1..).zip(replies).map(member).collect(),
        reasons: Default::default(),
    }
}

/// Danger: after an election every follower of Apache's seems four billion transactions behind.
#[test]
fn lag_counts_within_the_leader_s_epoch() {
    let replies = [
        ("leader", 0x1_0000_0009),
        ("follower", 0x1_0000_0007),
        ("follower", 0x2_0000_0004),
        ("leader", 0x2_0000_0003),
        ("read-only", 1),
    ];
    let cluster = cluster(&replies);
    assert_eq!(cluster.leader().map(|leader| leader.target.id), Some(ServerId(4)));
    let lags: Vec<_> = cluster.members[1..].iter().map(|member| cluster.lag(member)).collect();
    assert_eq!(lags, [Some(3), Some(0), Some(0), None]);
}

#[test]
fn a_leader_that_serves_no_clients_is_known_by_its_followers() {
    let leader = |replies| cluster(replies).with_silent_leader().leader().map(|leader| leader.target.id.0);
    assert_eq!(leader(&[("follower", 1), ("", 0), ("follower", 1)]), Some(2));
    assert_eq!(leader(&[("follower", 1), ("", 0), ("", 0)]), None);
    assert_eq!(leader(&[("", 0)]), None);
}

/// Danger: one member that hangs, or a port that talks without end, hides all the others.
#[test]
fn members_that_hang_do_not_hold_up_the_others() {
    let listeners = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let targets = (1..).zip(&listeners).map(|(id, listener)| {
        target(
            id,
            Some(HostPort {
                host: "127.0.0.1".into(),
                port: listener.local_addr().expect("an address").port(),
            }),
        )
    });
    let targets: Vec<_> = targets.chain([target(5, None)]).collect();
    let [_silent, healthy, endless, closed] = listeners;
    drop(closed);
    let serve = |listener: TcpListener, reply: &str, times: usize| {
        let (mut socket, _) = listener.accept().expect("the probe");
        socket.read_exact(&mut [0; 4]).expect("srvr");
        let _ = (0..times).try_for_each(|_| socket.write_all(reply.as_bytes()));
    };
    let found = std::thread::scope(|scope| {
        scope.spawn(|| serve(healthy, APACHE, 1));
        scope.spawn(|| serve(endless, "noise\n", 100_000_000));
        survey_members(&lines(5, ""), targets, None, Duration::from_secs(5)).0
    });
    let roles: Vec<_> = found.members.iter().map(MemberStatus::role).collect();
    assert_eq!(roles, ["down", "follower", "unknown", "down", "unknown"]);
    assert_eq!(found.members[0].problem(), Some("no reply within 5 s"));
    assert_eq!(found.members[3].problem(), Some("connection refused"));
}
