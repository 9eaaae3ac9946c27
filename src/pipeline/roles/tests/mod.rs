//! Tests of submissions in each role, and of role changes.

mod leading;
mod learning;

use super::{ServingRole, forwarded::Forwarded, leader::LeaderRole, learner::LearnerRole};
use crate::{
    pipeline::{
        replication::Replication,
        sessions::{
            local_sessions::LocalSessions,
            requests::{LaterAnswer, PendingRequest},
        },
        tests::fixture::{Fixture, reply_address, zxid},
    },
    runtime::{
        delivery::Delivery,
        reply_address::{ConnectionId, ReplyAddress},
        submission::{Submission, Touched, Write},
    },
};
use zkfast_tree::session;
use zkfast_wire::{OpCode, Request, SessionId, Xid, request::CreateRequest};
use zkfast_zab::{Effect, Node};

const SESSION: SessionId = SessionId(5);
const TIMEOUT_MS: i32 = 4000;

fn leader(role: &mut ServingRole) -> &mut LeaderRole {
    let ServingRole::Leader(leader) = role else { panic!("{role:?} is no leader") };
    leader
}

fn forwarded(role: &mut ServingRole) -> &mut Forwarded {
    match role {
        ServingRole::Learner(learner) => &mut learner.forwarded,
        ServingRole::Suspended(suspension) => &mut suspension.learner.forwarded,
        other => panic!("{other:?} forwards nothing"),
    }
}

/// Leader, learner, read-only, idle.
fn roles() -> [ServingRole; 4] {
    [
        ServingRole::standalone(),
        ServingRole::Learner(LearnerRole::default()),
        ServingRole::ReadOnly,
        ServingRole::Idle,
    ]
}

/// What came of a submission: where it is now, what the core is sent, and what is known of the session.
fn outcome(role: ServingRole, submission: Submission) -> String {
    let mut fixture = Fixture::new(1);
    fixture.make_session(SESSION, TIMEOUT_MS);
    let pipeline = &mut fixture.pipeline;
    pipeline.owners.store.replication =
        Replication::new(Node::alone(pipeline.state().last_applied()), Vec::new());
    pipeline.role = role;
    pipeline.owners.clients.sessions.attach(SESSION, reply_address(1).connection);
    pipeline.submit(0, submission);
    let mut seen = Vec::new();
    let mut see = |is_so: bool, what: &str| seen.extend(is_so.then(|| what.to_owned()));
    see(pipeline.owners.store.state.pending_count() > 0, "ordered");
    see(pipeline.role.is_leader() && pipeline.role.has_waiting(), "in turn");
    if let ServingRole::Learner(LearnerRole { forwarded, .. }) = &mut pipeline.role {
        see(!forwarded.is_empty(), "to the leader");
        see(!forwarded.awaited_revalidations().is_empty(), "the leader is asked");
        see(forwarded.take_touched().count() > 0, "the leader is told");
    }
    see(pipeline.owners.clients.sessions.deadlines().count() > 0, "lives on");
    see(pipeline.owners.clients.sessions.connection(SESSION).is_none(), "forgotten");
    for delivery in fixture.take_deliveries() {
        let text = format!("{delivery:?}");
        seen.push(text.split([' ', '(']).next().unwrap_or_default().to_owned());
    }
    seen.join(", ")
}

/// Danger: a server does for its clients what another role would have to, or forgets one of them.
#[test]
fn submissions_are_dispatched_by_role() {
    let reply_to = reply_address(1);
    let (connection, session, timeout_ms) = (reply_to.connection, SESSION, TIMEOUT_MS);
    let touched = || Touched { connection, session, timeout_ms, at_ms: 1, is_copy: false };
    // The path "/", no data, any version.
    const SET: &[u8] = b"\0\0\0\x01/\0\0\0\0\xff\xff\xff\xff";
    let write = |body| {
        let (op, body) = (OpCode::SetData, bytes::Bytes::from_static(body));
        Submission::Write(Write { reply_to, session, op, body, identities: [].into(), draft: None })
    };
    let resume = || {
        let password = session::password(session);
        Submission::ResumeSession { connection, session, password, timeout_ms }
    };
    let ephemerals = || Submission::GetEphemerals { reply_to, session, prefix: Box::default() };
    let gone = || Submission::Gone { connection, session, heard: Some(touched()) };
    let rows: [(&dyn Fn() -> Submission, [&str; 4]); 8] = [
        // What a core sends, and what comes of it: leader, learner, read-only, idle.
        (&|| write(SET), ["ordered", "to the leader", "Failed", ""]),
        // The learner's leader may be Apache, which never answers a truncated write.
        (&|| write(&SET[..5]), ["ordered", "Failed", "Failed", ""]),
        (
            &|| Submission::OpenSession { connection, timeout_ms },
            ["ordered, lives on", "to the leader", "NotReadOnly", ""],
        ),
        (&resume, ["in turn, lives on, Revalidated", "the leader is asked", "Close", ""]),
        (&|| Submission::Sync { reply_to, session }, ["in turn", "to the leader", "", ""]),
        (&ephemerals, ["in turn", "Ephemerals", "Ephemerals", ""]),
        (&|| Submission::Touch(vec![touched()]), ["lives on", "the leader is told", "", ""]),
        (&gone, ["lives on, forgotten", "the leader is told, forgotten", "forgotten", ""]),
    ];
    for (submission, expected) in rows {
        for (role, expected) in roles().into_iter().zip(expected) {
            let case = format!("{role:?}: {:?}", submission());
            assert_eq!(outcome(role, submission()), expected, "{case}");
        }
    }
}

/// S2. Danger: whoever knows the number of a session takes it over on a server that does not lead.
#[test]
fn resumption_with_wrong_password_is_refused() {
    let mut fixture = Fixture::new(1);
    let (session, connection) = (SessionId(0x100_0000_0000), reply_address(0).connection);
    let right = session::password(session);
    let resume = |password| Submission::ResumeSession { connection, session, password, timeout_ms: 4000 };
    for place in 0..right.len() {
        let mut wrong = right;
        wrong[place] ^= 1;
        for role in roles().into_iter().take(3) {
            fixture.pipeline.role = role;
            fixture.pipeline.submit(0, resume(wrong));
            let deliveries = fixture.take_deliveries();
            assert!(matches!(&deliveries[..], [Delivery::Refused { .. }]), "{deliveries:?}");
        }
    }
    fixture.follow();
    fixture.pipeline.submit(0, resume(right));
    assert_eq!(forwarded(&mut fixture.pipeline.role).awaited_revalidations(), [(session, 4000)]);
}

/// Danger: what clients asked in one role is answered, or done, in the next one, after they were told that their
/// connections are lost.
#[test]
fn pending_requests_are_dropped_when_role_ends() {
    let mut fixture = Fixture::new(1);
    fixture.make_session(SESSION, TIMEOUT_MS);
    let pipeline = fixture.alone();
    let (op, body) = (OpCode::SetData, bytes::Bytes::new());
    pipeline.submit(
        0,
        Submission::Write(Write {
            reply_to: reply_address(1),
            session: SESSION,
            op,
            body,
            identities: [].into(),
            draft: None,
        }),
    );
    pipeline.submit(0, Submission::Sync { reply_to: reply_address(2), session: SESSION });
    let connection = reply_address(3).connection;
    pipeline.owners.clients.held.push_back(PendingRequest::Open {
        session: SessionId(7),
        connection,
        timeout_ms: TIMEOUT_MS,
    });
    pipeline.owners.clients.sessions.attach(SessionId(8), connection);
    pipeline.carry_out(Effect::StopServing);
    assert!(matches!(pipeline.role, ServingRole::Idle) && pipeline.owners.clients.held.is_empty());
    let applied = pipeline.owners.store.state.apply_next().header.zxid;
    assert_eq!(
        pipeline.owners.store.state.take_reply_address(applied),
        None,
        "no client waits for the write"
    );
    assert!(pipeline.owners.clients.sessions.connection(SessionId(8)).is_none());
    assert!(pipeline.owners.clients.fanout.awaits_stop_ack(0), "the core may not have heard of it yet");
    let deliveries = fixture.take_deliveries();
    assert!(matches!(&deliveries[..], [Delivery::StopServing]), "{deliveries:?}");
}

/// Danger: a core starts over while transactions of this turn are applied and not sent: its new reader has them, then they
/// come again, and its view goes back, which ends the process.
#[test]
fn reinstated_core_gets_no_duplicate_transactions() {
    let mut fixture = Fixture::new(1);
    fixture.append(3);
    fixture.follow();
    let (pipeline, connection) = (&mut fixture.pipeline, reply_address(1).connection);
    let owners = &mut pipeline.owners;
    owners.store.replication = Replication::new(Node::alone(zxid(4)), Vec::new());
    owners.clients.sessions.attach(SESSION, connection);
    owners.clients.fanout.send(connection, Delivery::View(zxid(1)));
    for now_ms in (0..5000).step_by(10) {
        owners.clients.fanout.watch_cores(owners.store.state.tree(), 1 << 30, now_ms);
    }
    assert!(owners.clients.fanout.is_evicted(0));
    pipeline.role.commit(owners, zxid(4));
    pipeline.submit(0, Submission::StartedOver);
    pipeline.role.send_batch(&mut pipeline.owners);
    assert!(pipeline.owners.clients.sessions.connection(SESSION).is_none(), "it has closed all connections");
    let deliveries = fixture.take_deliveries();
    let [Delivery::StartOver, Delivery::Serve(reader)] = &deliveries[..] else { panic!("{deliveries:?}") };
    assert_eq!(reader.view(), zxid(4));
}

/// C12. Danger: a client comes back on another core and writes, and what its old core had in its lane lands on that.
#[test]
fn requests_on_abandoned_connection_are_dropped() {
    let mut fixture = Fixture::new(1);
    let (session, old) = (SessionId(5), reply_address(1));
    fixture.make_session(session, 4000);
    let pipeline = fixture.alone();
    let write = |reply_to| {
        let body = bytes::Bytes::new();
        Submission::Write(Write {
            reply_to,
            session,
            op: OpCode::SetData,
            body,
            identities: [].into(),
            draft: None,
        })
    };
    let resume = |connection| {
        let password = session::password(session);
        Submission::ResumeSession { connection, session, password, timeout_ms: 4000 }
    };
    pipeline.submit(0, resume(old.connection));
    pipeline.submit(0, write(old));
    assert_eq!(pipeline.owners.store.state.pending_count(), 1);
    let new = ConnectionId { slot: 8, ..old.connection };
    pipeline.submit(0, resume(new));
    for submission in [write(old), Submission::Sync { reply_to: old, session }] {
        pipeline.submit(0, submission);
    }
    assert_eq!(pipeline.owners.store.state.pending_count(), 1, "it is too late for these");
    pipeline.role.send_batch(&mut pipeline.owners);
    pipeline.submit(0, write(ReplyAddress { connection: new, ..old }));
    assert_eq!(pipeline.owners.store.state.pending_count(), 2);
    pipeline.submit(0, Submission::Closed { connection: old.connection });
    assert!(!pipeline.owners.clients.sessions.has_left(old.connection), "nobody is remembered for ever");
    assert!(pipeline.role.has_waiting(), "it is told when the write before it is applied");
    let deliveries = fixture.take_deliveries();
    let [
        Delivery::Revalidated { timeout_ms: 4000, .. },
        Delivery::Close { connection, .. },
        Delivery::Revalidated { timeout_ms: 4000, .. },
        Delivery::Resumed { connection: first, timeout_ms: 4000, .. },
    ] = &deliveries[..]
    else {
        panic!("{deliveries:?}");
    };
    assert_eq!((*connection, *first), (old.connection, old.connection));
    while fixture.pipeline.owners.store.state.pending_count() > 0 {
        fixture.apply_next();
    }
    fixture.pipeline.role.send_batch(&mut fixture.pipeline.owners);
    assert!(
        matches!(&fixture.take_deliveries()[..], [Delivery::Resumed { .. }]),
        "the sync is never answered"
    );
}

/// Danger: a client comes back with a long timeout, and an older touch of another core expires its session by the short one.
#[test]
fn stale_touch_does_not_shorten_local_session() {
    let mut fixture = Fixture::new(0);
    let connection = ConnectionId { core: 0, slot: 0, generation: 0 };
    let old = Touched { connection, session: SESSION, timeout_ms: 300, at_ms: 1200, is_copy: false };
    let pipeline = fixture.alone();
    pipeline.owners.clients.local.insert(LocalSessions::new(true, 100)).track(SESSION, 4000, 1300);
    pipeline.owners.clients.sessions.attach(SESSION, reply_address(1).connection);
    pipeline.submit(0, Submission::Touch(vec![old]));
    pipeline.submit(0, Submission::Gone { connection, session: SESSION, heard: Some(old) });
    let local = pipeline.owners.clients.local.as_mut().expect("set above");
    assert_eq!((0..9000).step_by(100).find(|now_ms| !local.expired(*now_ms).is_empty()), Some(5400));
}

/// S15. Danger: the request that makes a local session global takes two zxids, and there is one left: the leader ends.
#[test]
fn an_upgrade_may_take_the_last_zxid_of_an_epoch() {
    let mut fixture = Fixture::new(1);
    let pipeline = &mut fixture.pipeline;
    pipeline.role = ServingRole::standalone();
    pipeline.owners.store.replication = Replication::new(Node::alone(zxid(u32::MAX - 1)), Vec::new());
    let mut local = LocalSessions::new(true, 100);
    local.track(SessionId(5), 4000, 1);
    pipeline.owners.clients.local = Some(local);
    let create = CreateRequest { path: "/e".into(), data: None, acl: None, flags: 1, ttl_ms: None };
    let mut body = Vec::new();
    Request::Create(OpCode::Create, create).write(Xid(1), &mut body);
    // Without length, xid and type.
    let body = bytes::Bytes::from(body.split_off(12));
    let write = Write {
        reply_to: reply_address(1),
        session: SessionId(5),
        op: OpCode::Create,
        body,
        identities: [].into(),
        draft: None,
    };
    pipeline.submit(0, Submission::Write(write));
    assert_eq!(pipeline.owners.store.replication.node().next_zxid(), None, "the session has it");
    let held = pipeline.owners.clients.held.make_contiguous();
    assert!(matches!(held, [PendingRequest::Write(_)]), "{held:?}");
}
