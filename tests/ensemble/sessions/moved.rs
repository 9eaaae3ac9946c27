//! Sessions that went to another server while their old connection stands.

use crate::{LONG_SESSION_MS, SHORT_SESSION_MS, UNREACHED_TICKS};
use std::time::{Duration, Instant};
use support::{
    Client, DEADLINE, Handshake, Incoming, Kind, Refusal, client,
    cluster::{Cluster, Shape, TICK_MS},
};
use zkfast_wire::{Acl, ErrorCode, EventKind, Id, OpCode, Perms, Xid, Zxid};

/// C28, E26, ZOOKEEPER-710. Danger: a client that is told that its session has moved asks the wrong server again and
/// again. It is told nothing, and the connection ends; the write does not happen.
#[test]
fn a_write_on_the_old_connection_of_a_session_ends_that_connection() {
    let cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..cluster.size()).filter(|index| *index != leader).collect();
    let ways = [(followers[0], followers[1]), (followers[0], leader), (leader, followers[0])];
    let mut reader = cluster.server(leader).client(LONG_SESSION_MS);
    reader.create("/there", b"", 0).expect("a node");
    reader.create("/there/child", b"", 0).expect("a node");
    let acl = [Acl::OPEN];
    let writes = [
        (OpCode::Create, client::create("/new", Some(b""), &acl, 0)),
        (OpCode::Create2, client::create("/new", Some(b""), &acl, 1)),
        (OpCode::SetData, client::set("/there", Some(b"new"), -1)),
        (OpCode::Multi, client::multi(&[(OpCode::SetData, client::set("/there", Some(b"new"), -1))])),
        (OpCode::Delete, client::path_version("/there/child", -1)),
    ];
    for (old, new) in ways {
        for (op, body) in &writes {
            let mut first = cluster.server(old).client(LONG_SESSION_MS);
            let mut second = cluster.resume(new, &first.ticket()).expect("the same session");
            second.call(OpCode::Sync, &client::path_alone("/")).expect("it speaks here now");
            first.submit(*op, body);
            first.flush().expect("an open connection");
            match first.next() {
                None => {}
                Some(Incoming::Reply { err, .. }) => panic!("{op:?} from {old} to {new}: answered {err}"),
                Some(event) => panic!("{event:?} without a watch"),
            }
            second.set("/there", b"still", -1).expect("the session lives on its new connection");
            second.close();
        }
    }
    reader.sync("/");
    assert_eq!(reader.exists("/new", false).map(|_| ()), Err(ErrorCode::NO_NODE.0));
    assert_eq!(reader.get("/there", false).expect("the node").0.as_deref(), Some(&b"still"[..]));
    reader.exists("/there/child", false).expect("nothing was deleted");
}

/// S12 (`PrepRequestProcessor`: whoever ends a session need not own it). Danger: a client that ends its session, and does
/// not know that it has moved, hears that its connection is lost, and opens it again.
#[test]
#[ignore = "needs java"]
fn the_end_of_a_session_on_its_old_connection_is_answered() {
    let zkfast = Kind::under_test();
    for kinds in [[zkfast; 3], [zkfast, zkfast, Kind::Apache], [zkfast, Kind::Apache, Kind::Apache]] {
        let cluster = Cluster::start(&kinds, Shape::default());
        let mut reader = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
        let pairs = (0..cluster.size()).flat_map(|old| (0..cluster.size()).map(move |new| (old, new)));
        for (old, new) in pairs.filter(|(old, new)| old != new) {
            let mut first = cluster.server(old).client(LONG_SESSION_MS);
            let path = format!("/ends-{old}-{new}");
            first.create(&path, b"", 1).expect("an ephemeral");
            let mut second = cluster.resume(new, &first.ticket()).expect("the same session");
            second.call(OpCode::Sync, &client::path_alone("/")).expect("it speaks here now");
            first.call(OpCode::CloseSession, &[]).unwrap_or_else(|code| panic!("{old} to {new}: {code}"));
            assert_eq!(first.next(), None, "{old} to {new}: the connection ends behind the answer");
            assert_eq!(
                second.next(),
                None,
                "{old} to {new}: the session is over on its new connection as well"
            );
            reader.sync("/");
            assert_eq!(reader.exists(&path, false).map(|_| ()), Err(ErrorCode::NO_NODE.0), "{old} to {new}");
        }
    }
}

/// C28, S12. Danger: a client whose session has moved goes on with its old connection to the leader as if nothing were, and
/// never comes to know.
#[test]
fn a_ping_to_the_leader_ends_the_old_connection() {
    let cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut first = cluster.server(leader).client(LONG_SESSION_MS);
    let mut second = cluster.resume(follower, &first.ticket()).expect("the same session");
    second.call(OpCode::Sync, &client::path_alone("/")).expect("it speaks here now");
    let deadline = Instant::now() + DEADLINE;
    loop {
        assert!(Instant::now() < deadline, "the old connection stands");
        first.submit_as(Xid::PING, OpCode::Ping.to_i32(), &[]);
        // Apache's leader answers none; here those are answered that come before the leader hears of the first.
        if first.flush().is_err() || first.next().is_none() {
            break;
        }
    }
    second.create("/still", b"", 1).expect("the session lives on its new connection");
    second.close();
}

/// S3, S4, S10. Danger: what one server heard of a client before it came back counts as news of it afterwards, and gives the
/// session the timeout that it had before: its ephemerals stay for minutes, or go while it lives. (Apache's servers do.)
#[test]
fn a_session_that_comes_back_with_another_timeout_expires_by_it() {
    const SESSIONS: usize = 8;
    let cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..cluster.size()).filter(|index| *index != leader).collect();
    let mut reader = cluster.server(leader).client(LONG_SESSION_MS);
    let ways = [
        (followers[0], followers[0]),
        (followers[0], followers[1]),
        (followers[0], leader),
        (leader, followers[0]),
    ];
    let mut expected = Vec::new();
    for (old, new) in ways {
        let names: Vec<String> = (0..SESSIONS).map(|index| format!("/{old}{new}-{index}")).collect();
        let mut clients: Vec<Client> =
            (0..SESSIONS).map(|_| cluster.server(old).client(LONG_SESSION_MS)).collect();
        for (name, client) in names.iter().zip(&mut clients) {
            client.create(name, b"", 1).expect("an ephemeral");
        }
        reader.set("/", b"", -1).expect("a write, behind which the ephemerals are seen");
        for name in &names {
            reader.exists(name, true).expect("the ephemeral");
        }
        // They are heard of at all times between what servers tell each other of them.
        for client in &mut clients {
            // Sleeps to spread the sessions over a tick.
            std::thread::sleep(Duration::from_millis(u64::from(TICK_MS) / SESSIONS as u64));
            client.ping();
            // It does not say what it has seen: the other server may be behind, and would send it away (C6).
            let short = Handshake { timeout_ms: SHORT_SESSION_MS, last_zxid: Zxid(0), ..client.ticket() };
            let mut back = cluster.resume(new, &short).expect("the same session");
            back.ping();
        }
        expected.extend(names);
    }
    let mut gone: Vec<String> = expected.iter().map(|_| reader.event().1).collect();
    gone.sort_unstable();
    expected.sort_unstable();
    assert_eq!(gone, expected);
}

/// S2, C10. Danger: whoever knows the number of a session, which every log and every `dump` tells, takes over the session
/// and its locks.
#[test]
fn a_session_moves_with_its_password_alone() {
    let cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
    cluster.leader();
    for (old, new) in (0..cluster.size()).flat_map(|old| (0..cluster.size()).map(move |new| (old, new))) {
        let mut owner = cluster.server(old).client(LONG_SESSION_MS);
        let path = format!("/owned-{old}-{new}");
        owner.create(&path, b"", 1).expect("an ephemeral");
        let ticket = owner.ticket();
        let mut wrong = ticket.clone();
        wrong.password[15] ^= 1;
        let mut none = ticket.clone();
        none.password = vec![0; 16];
        for claim in [&wrong, &none] {
            assert_eq!(cluster.resume(new, claim).err(), Some(Refusal::Expired), "from {old} to {new}");
        }
        owner.set(&path, b"still", -1).expect("its connection is as it was");
        let mut moved = cluster.resume(new, &ticket).expect("the session");
        moved.sync("/");
        if old == new {
            // C12.
            assert_eq!(owner.next(), None, "on {old}");
        } else {
            owner.call(OpCode::CloseSession, &[]).expect("the end of the session");
            assert_eq!(cluster.resume(new, &ticket).err(), Some(Refusal::Expired), "it is over");
            continue;
        }
        moved.close();
    }
}

/// W20, W22. Danger: the C client restores its watches before it authenticates. Its password overtakes the
/// setWatches, which then finds a change that the client may not read. Apache has that race since 3.9.6.
#[test]
fn moved_session_gets_the_missed_event_of_a_protected_znode() {
    let cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
    let mut writer = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    writer.auth("digest", b"ann:secret");
    let own = [Acl { perms: Perms::ALL, id: Id::new("auth", "") }];
    writer.call(OpCode::Create, &client::create("/own", None, &own, 0)).expect("a node");
    let mut lost = Vec::new();
    for (old, new) in (0..cluster.size()).flat_map(|old| (0..cluster.size()).map(move |new| (old, new))) {
        let mut first = cluster.server(old).client(LONG_SESSION_MS);
        first.sync("/");
        let changed = writer.set("/own", b"changed", -1).expect("a node");
        let ticket = Handshake { last_zxid: changed.mzxid, ..first.ticket() };
        let mut second = cluster.resume(new, &ticket).expect("the same session");
        let watches = client::set_watches(first.last_zxid, [&["/own".to_owned()], &[], &[]]);
        second.submit_as(Xid::SET_WATCHES, OpCode::SetWatches.to_i32(), &watches);
        second.submit_auth("digest", b"ann:secret");
        let read = second.submit(OpCode::GetData, &client::path_watch("/own", false));
        second.flush().expect("an open connection");
        let mut events = Vec::new();
        loop {
            match second.next().expect("an open connection") {
                Incoming::Reply { xid, .. } if xid == read => break,
                Incoming::Reply { .. } => {}
                Incoming::Event { kind, .. } => events.push(kind),
            }
        }
        if events != [EventKind::NodeDataChanged as i32] {
            lost.push((old, new, events));
        }
    }
    assert!(lost.is_empty(), "{} of 9 moves: {lost:?}", lost.len());
}

/// Sessions leave writes at the server `old` while `paused` is frozen, write at the leader, and come to `back`.
/// Asserts that their newer writes stay.
pub fn check_return(cluster: &Cluster, paused: usize, (old, back): (usize, usize)) {
    const ROUNDS: usize = 5;
    const SESSIONS: usize = 16;
    let leader = cluster.leader();
    let mut overwritten = 0;
    for round in 0..ROUNDS {
        let path = |number| format!("/return-{old}-{back}-{round}-{number}");
        // A master disconnects an observer whose writes come after the move.
        let open = |_| cluster.resume(old, &Handshake::new(LONG_SESSION_MS)).expect("a session");
        let mut firsts = Vec::from_iter((0..SESSIONS).map(open));
        for (number, first) in firsts.iter_mut().enumerate() {
            first.create(&path(number), b"", 0).expect("a node");
        }
        cluster.server(paused).freeze(true);
        let mut returns = Vec::new();
        for (number, first) in firsts.iter_mut().enumerate() {
            // A single write has the xid of the second newer one, as with kazoo.
            for _ in 0..[200, 1][number % 2] {
                first.submit(OpCode::SetData, &client::set(&path(number), Some(b"old"), -1));
            }
            first.flush().expect("an open connection");
            let mut second = cluster.resume(leader, &first.ticket()).expect("the same session");
            for _ in 0..2 {
                second.set(&path(number), b"new", -1).expect("a node");
            }
            let mut third = Client::over(client::dial(cluster.address(back)));
            third.submit_raw(&second.ticket().frame());
            third.flush().expect("an open connection");
            returns.push((third, second.ticket()));
        }
        cluster.server(paused).freeze(false);
        for (number, (third, ticket)) in returns.into_iter().enumerate() {
            let third = third.finish_handshake().or_else(|_| cluster.resume(back, &ticket));
            let mut third = third.expect("the same session");
            third.sync("/");
            let (value, _) = third.get(&path(number), false).expect("a node");
            overwritten += usize::from(value.as_deref() != Some(b"new"));
        }
    }
    assert_eq!(overwritten, 0, "of {} returns from {old} to {back}", ROUNDS * SESSIONS);
}

/// S12, S18. Danger: an Apache leader handles a revalidation ahead of the follower's earlier requests, and
/// then takes those for the session's newest.
#[test]
#[ignore = "needs java"]
fn old_write_stays_refused_when_its_session_returns_under_an_apache_leader() {
    let kinds = [Kind::under_test(), Kind::under_test(), Kind::Apache];
    let shape = Shape { sync_limit_ticks: Some(UNREACHED_TICKS), ..Shape::default() };
    let cluster = Cluster::start_led_by_last(&kinds, shape);
    check_return(&cluster, 0, (0, 0));
}
