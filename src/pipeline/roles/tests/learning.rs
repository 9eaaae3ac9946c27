//! Tests of a learner: matching transactions to requests, and resending requests after a leader change.

use super::*;
use crate::{
    pipeline::{owners::Owners, tests::fixture::queued},
    runtime::delivery::CloseReason,
};
use zkfast_storage::LogDevice;
use zkfast_tree::{Answer, Applied, Changes};
use zkfast_wire::{Epoch, ErrorCode, TxnHeader, quorum::ForwardedRequest};
use zkfast_zab::{Event, Service};

const MOVED: Answer = Answer::Error(ErrorCode::SESSION_MOVED);

fn claim(role: &mut ServingRole, owners: &mut Owners<LogDevice>, applied: &Applied) -> Option<ReplyAddress> {
    let ServingRole::Learner(learner) = role else { panic!("{role:?} is no learner") };
    learner.forwarder(owners).claim(applied, true)
}

/// The next epoch's role is established, with all that is applied. Returns the events that this leads to, but the heartbeat.
fn resume(fixture: &mut Fixture, service: Service) -> Vec<Event> {
    let pipeline = &mut fixture.pipeline;
    pipeline.owners.store.replication =
        Replication::new(Node::alone(pipeline.state().last_applied()), Vec::new());
    pipeline.carry_out(Effect::Serve { service, epoch: Epoch(2) });
    queued(pipeline).into_iter().filter(|event| !matches!(event, Event::Heartbeat { .. })).collect()
}

/// S23. Danger: what was committed before a sync reaches the client's core behind the sync's answer, and the read
/// behind the sync does not see it.
#[test]
fn sync_is_answered_after_earlier_transactions() {
    let mut fixture = Fixture::new(3);
    fixture.append(1);
    fixture.follow();
    let sync = LaterAnswer::Synced { reply_to: reply_address(1), session: SessionId(1) };
    fixture.pipeline.role.answer_in_turn(&mut fixture.pipeline.owners, sync);
    let applied = fixture.apply_next();
    fixture.add_step(applied);
    fixture.pipeline.carry_out(Effect::SyncDone);
    let deliveries = fixture.take_deliveries();
    assert!(
        matches!(&deliveries[..], [Delivery::Batch(_), Delivery::Synced { reply_to: answered }] if *answered == reply_address(1)),
        "{deliveries:?}"
    );
}

/// S23. Danger: the leader's commits and its answer to a sync come in one turn, and the sync is answered before they are
/// applied: the read behind it does not see what others have seen.
#[test]
fn a_sync_waits_for_the_commits_of_its_turn() {
    let mut fixture = Fixture::new(3);
    fixture.append(2);
    let pipeline = &mut fixture.pipeline;
    pipeline.role = ServingRole::Learner(LearnerRole::default());
    // What it is told to commit is committed.
    pipeline.owners.store.replication = Replication::new(Node::alone(zxid(5)), Vec::new());
    forwarded(&mut pipeline.role)
        .sync(LaterAnswer::Synced { reply_to: reply_address(1), session: SessionId(1) });
    let commit = |counter| Effect::Commit { through: zxid(counter) };
    for effect in [commit(4), Effect::SyncDone, commit(5)] {
        pipeline.carry_out(effect);
    }
    assert_eq!(pipeline.state().last_applied(), zxid(4), "the rest may wait for more");
    pipeline.apply_committed();
    pipeline.owners.clients.fanout.push_batch(pipeline.owners.store.state.tree());
    let deliveries = fixture.take_deliveries();
    assert!(
        matches!(&deliveries[..], [Delivery::Batch(before), Delivery::Synced { .. }, Delivery::Batch(_)]
            if before.through() == zxid(4)),
        "{deliveries:?}"
    );
}

/// Danger: the end of a session is ordered ahead of the sync of the client that came back with it, and that is told that
/// it goes on.
#[test]
fn session_closed_during_resumption_is_refused() {
    let mut fixture = Fixture::new(1);
    let (session, connection) = (SessionId(5), reply_address(0).connection);
    fixture.make_session(session, 4000);
    let pipeline = &mut fixture.pipeline;
    pipeline.role = ServingRole::Learner(LearnerRole::default());
    forwarded(&mut pipeline.role).revalidate(session, connection, 4000);
    pipeline.role.revalidated(&mut pipeline.owners, session, true);
    assert!(matches!(&fixture.take_deliveries()[..], [Delivery::Revalidated { timeout_ms: 4000, .. }]));
    fixture.end_session(session);
    fixture.pipeline.carry_out(Effect::SyncDone);
    let deliveries = fixture.take_deliveries();
    assert!(
        !deliveries.iter().any(|delivery| matches!(delivery, Delivery::Resumed { .. })),
        "{deliveries:?}"
    );
}

/// What comes of request `cxid` of a session.
fn applied(session: SessionId, cxid: i32, answer: Answer) -> Applied {
    let kind = if matches!(answer, Answer::Error(_)) { OpCode::Error } else { OpCode::Delete };
    let header = TxnHeader { session, cxid, zxid: zxid(2), time_ms: 0, kind };
    Applied { header, answer, changes: Changes::new() }
}

/// A learner with two clients, each of which waits for the answer to its request 1: first the one of session 5, who is on
/// connection 7, then the other one.
fn two_clients() -> (Fixture, [(SessionId, ReplyAddress); 2]) {
    let mut fixture = Fixture::new(1);
    fixture.follow();
    let other =
        ReplyAddress { connection: ConnectionId { slot: 8, ..reply_address(1).connection }, xid: Xid(1) };
    let clients = [(SessionId(5), reply_address(1)), (SessionId(6), other)];
    for (session, reply_to) in clients {
        fixture.pipeline.owners.clients.sessions.attach(session, reply_to.connection);
        let (op, body) = (OpCode::Delete, bytes::Bytes::new());
        let write = Write { reply_to, session, op, body, identities: [].into(), draft: None };
        forwarded(&mut fixture.pipeline.role).push(PendingRequest::Write(write));
    }
    (fixture, clients)
}

/// S12, C28. Danger: a client comes here and counts its requests anew. What it asked through its last server is refused,
/// and that is taken for the answer here: it loses its connection, or somebody does whose request came before.
#[test]
fn refusal_for_another_server_is_not_claimed() {
    let (mut fixture, [(first, first_address), (second, second_address)]) = two_clients();
    let pipeline = &mut fixture.pipeline;
    for session in [second, first, second] {
        assert_eq!(claim(&mut pipeline.role, &mut pipeline.owners, &applied(session, 1, MOVED)), None);
    }
    let asked: Vec<Event> = queued(pipeline);
    assert!(
        matches!(&asked[..], [Event::Forward { request }] if request.op == ForwardedRequest::SYNC),
        "the leader is asked once: {asked:?}"
    );
    assert_eq!(
        claim(&mut pipeline.role, &mut pipeline.owners, &applied(first, 1, Answer::Empty)),
        Some(first_address)
    );
    assert_eq!(
        claim(&mut pipeline.role, &mut pipeline.owners, &applied(second, 1, Answer::Empty)),
        Some(second_address)
    );
    pipeline.carry_out(Effect::SyncDone);
    let deliveries = fixture.take_deliveries();
    assert!(deliveries.is_empty(), "{deliveries:?}");
    assert!(forwarded(&mut fixture.pipeline.role).is_empty());
}

/// The other way round. Danger: nothing else is asked, so nobody notices that a request will not be answered, and whoever
/// asked behind it waits for ever.
#[test]
fn moved_session_gets_session_moved() {
    let (mut fixture, [(first, first_address), (second, second_address)]) = two_clients();
    let pipeline = &mut fixture.pipeline;
    let (reply_to, code) = (ReplyAddress { xid: Xid(2), ..second_address }, ErrorCode::MARSHALLING_ERROR);
    pipeline.role.answer_in_turn(&mut pipeline.owners, LaterAnswer::Failed { reply_to, code });
    assert_eq!(claim(&mut pipeline.role, &mut pipeline.owners, &applied(first, 1, MOVED)), None);
    assert_eq!(
        claim(&mut pipeline.role, &mut pipeline.owners, &applied(second, 1, Answer::Empty)),
        Some(second_address)
    );
    assert!(fixture.take_deliveries().is_empty(), "it may have been another one's");
    fixture.pipeline.carry_out(Effect::SyncDone);
    let deliveries = fixture.take_deliveries();
    let is_closed = |delivery: &Delivery| matches!(delivery, Delivery::Close { connection, reason: CloseReason::PassedOver } if *connection == first_address.connection);
    assert!(
        matches!(&deliveries[..], [closed, Delivery::Failed { .. }] if is_closed(closed)),
        "{deliveries:?}"
    );

    let (mut fixture, [_, (second, second_address)]) = two_clients();
    let pipeline = &mut fixture.pipeline;
    let (reply_to, code) = (ReplyAddress { xid: Xid(2), ..first_address }, ErrorCode::MARSHALLING_ERROR);
    assert_eq!(
        claim(&mut pipeline.role, &mut pipeline.owners, &applied(first, 1, Answer::Empty)),
        Some(first_address)
    );
    pipeline.role.answer_in_turn(&mut pipeline.owners, LaterAnswer::Failed { reply_to, code });
    assert_eq!(claim(&mut pipeline.role, &mut pipeline.owners, &applied(second, 1, MOVED)), None);
    assert!(fixture.take_deliveries().is_empty(), "it may have been another one's");
    fixture.pipeline.carry_out(Effect::SyncDone);
    let deliveries = fixture.take_deliveries();
    assert!(
        matches!(&deliveries[..], [Delivery::Close { connection, .. }, Delivery::Failed { .. }] if *connection == second_address.connection),
        "{deliveries:?}"
    );
    assert!(forwarded(&mut fixture.pipeline.role).is_empty());
}

/// S12, C28. Danger: a client leaves its connection here open, goes on elsewhere and counts its requests anew. What it asks
/// there is taken for the answer here, and those who asked here before it lose their connections.
#[test]
fn transaction_of_another_server_skips_no_request() {
    let (mut fixture, [(first, first_address), (second, _)]) = two_clients();
    let pipeline = &mut fixture.pipeline;
    claim(&mut pipeline.role, &mut pipeline.owners, &applied(second, 1, Answer::Empty));
    let asked: Vec<Event> = queued(pipeline);
    assert!(matches!(&asked[..], [Event::Forward { .. }]), "one may wait for ever otherwise: {asked:?}");
    assert_eq!(
        claim(&mut pipeline.role, &mut pipeline.owners, &applied(first, 1, Answer::Empty)),
        Some(first_address)
    );
    assert_eq!(claim(&mut pipeline.role, &mut pipeline.owners, &applied(second, 1, MOVED)), None);
    pipeline.carry_out(Effect::SyncDone);
    let deliveries = fixture.take_deliveries();
    assert!(deliveries.is_empty(), "{deliveries:?}");
    assert!(forwarded(&mut fixture.pipeline.role).is_empty());
}

/// S12. Danger: a client writes on both its connections with one request number. The old one is told of the new one's success.
#[test]
fn abandoned_connection_gets_no_answer_of_its_successor() {
    let elsewhere = i32::MIN + 2;
    for is_oldest in [true, false] {
        let (mut fixture, mut clients) = two_clients();
        if !is_oldest {
            clients.reverse();
        }
        let [(moved, moved_address), (other, other_address)] = clients;
        let pipeline = &mut fixture.pipeline;
        let mut apply = |session, cxid, answer| {
            claim(&mut pipeline.role, &mut pipeline.owners, &applied(session, cxid, answer))
        };
        assert_eq!(apply(moved, elsewhere, MOVED), None);
        assert_eq!(apply(moved, 1, Answer::Empty), None, "it may be the other connection's");
        assert_eq!(apply(other, 1, Answer::Empty), Some(other_address));
        apply(moved, 1, MOVED);
        assert!(forwarded(&mut pipeline.role).is_empty());
        let deliveries = fixture.take_deliveries();
        assert!(
            matches!(&deliveries[..], [Delivery::Close { connection, .. }] if *connection == moved_address.connection),
            "{deliveries:?}"
        );
    }
}

/// Danger: the client has gone away, and the leader is asked for each of its requests.
#[test]
fn refusal_for_disconnected_client_needs_no_sync() {
    let (mut fixture, [(first, first_address), _]) = two_clients();
    let pipeline = &mut fixture.pipeline;
    pipeline.owners.clients.sessions.disconnect(first, first_address.connection);
    assert_eq!(
        claim(&mut pipeline.role, &mut pipeline.owners, &applied(first, 1, MOVED)),
        Some(first_address)
    );
    assert!(queued(pipeline).is_empty());
    assert_eq!(
        claim(&mut pipeline.role, &mut pipeline.owners, &applied(first, 1, MOVED)),
        None,
        "of another server"
    );
    assert!(queued(pipeline).is_empty());
}

/// S25. Danger: the next leader, who knows nothing of the move, is asked for what the last one refused, and does it: an older
/// write lands on newer ones.
#[test]
fn request_in_doubt_prevents_suspension() {
    let (mut fixture, [(first, _), _]) = two_clients();
    claim(&mut fixture.pipeline.role, &mut fixture.pipeline.owners, &applied(first, 1, MOVED));
    fixture.pipeline.carry_out(Effect::Suspend);
    assert!(matches!(fixture.pipeline.role, ServingRole::Idle));
}

/// Danger: the leader's disk is full and it makes no session, and whoever asked for one waits for ever.
#[test]
fn failed_create_session_closes_connection() {
    let mut fixture = Fixture::new(1);
    fixture.follow();
    let (session, connection) = (SessionId(5), reply_address(0).connection);
    forwarded(&mut fixture.pipeline.role).push(PendingRequest::Open {
        session,
        connection,
        timeout_ms: 4000,
    });
    let kind = OpCode::Error;
    let header = TxnHeader { session, cxid: 0, zxid: zxid(2), time_ms: 0, kind };
    let answer = Answer::Error(ErrorCode::SYSTEM_ERROR);
    let refused = Applied { header, answer, changes: Changes::new() };
    assert_eq!(claim(&mut fixture.pipeline.role, &mut fixture.pipeline.owners, &refused), None);
    let deliveries = fixture.take_deliveries();
    assert!(
        matches!(&deliveries[..], [Delivery::Close { reason: CloseReason::NoSpace, .. }]),
        "{deliveries:?}"
    );
}

/// S25. Danger: a client leaves with a write under way, comes back on another server and writes again. The next leader is asked
/// for the first write, and does it: it lands on the newer one.
#[test]
fn writes_of_disconnected_client_are_not_resent() {
    for service in [Service::Following, Service::Leading] {
        let (mut fixture, [(first, first_address), (second, _)]) = two_clients();
        fixture.pipeline.carry_out(Effect::Suspend);
        fixture.pipeline.owners.clients.sessions.disconnect(first, first_address.connection);
        let asked = resume(&mut fixture, service).into_iter().map(|event| match event {
            Event::Forward { request } => request.session,
            other => panic!("{other:?}"),
        });
        let held = fixture.pipeline.owners.clients.held.iter().map(|pending| match pending {
            PendingRequest::Write(write) => write.session,
            other => panic!("{other:?}"),
        });
        assert_eq!(asked.chain(held).collect::<Vec<_>>(), [second], "{service:?}");
    }
}

/// A suspended learner with a client that came back.
fn suspended() -> Fixture {
    let mut fixture = Fixture::new(3);
    fixture.follow();
    fixture.pipeline.carry_out(Effect::Suspend);
    forwarded(&mut fixture.pipeline.role).revalidate(SESSION, reply_address(0).connection, TIMEOUT_MS);
    fixture
}

/// Logs and replays one more transaction.
fn replay_one(fixture: &mut Fixture) {
    fixture.append(1);
    let (pipeline, through) = (&mut fixture.pipeline, zxid(4));
    pipeline.owners.store.replication = Replication::new(Node::alone(through), Vec::new());
    pipeline.carry_out(Effect::Replay { through });
}

/// S25, S10. Danger: a client that came back with its session at the end of an epoch is never answered, whichever server leads
/// the next one.
#[test]
fn resuming_client_is_answered_in_next_epoch() {
    let mut fixture = suspended();
    assert_eq!(resume(&mut fixture, Service::Leading), []);
    let held = fixture.pipeline.owners.clients.held.make_contiguous();
    assert!(
        matches!(held, [PendingRequest::Resume { session: SESSION, timeout_ms: TIMEOUT_MS, .. }]),
        "{held:?}"
    );
    let revalidate = Event::Revalidate { session: SESSION, timeout_ms: TIMEOUT_MS };
    assert_eq!(resume(&mut suspended(), Service::Following), [revalidate]);
}

/// So many answers become ready with the next transaction.
fn keep_answers(fixture: &mut Fixture, count: usize) {
    let answer = LaterAnswer::Failed { reply_to: reply_address(1), code: ErrorCode::MARSHALLING_ERROR };
    (0..count).for_each(|_| forwarded(&mut fixture.pipeline.role).answer_later(answer.clone()));
}

/// S25, S23. Danger: an answer overtakes what was applied before it, and the read after it does not see that.
#[test]
fn suspended_deliveries_keep_their_order() {
    let mut fixture = suspended();
    keep_answers(&mut fixture, 1);
    replay_one(&mut fixture);
    assert!(fixture.take_deliveries().is_empty(), "no client is served");
    resume(&mut fixture, Service::Following);
    let deliveries = fixture.take_deliveries();
    assert!(matches!(&deliveries[..], [Delivery::Batch(_), Delivery::Failed { .. }]), "{deliveries:?}");
}

/// S25. Danger: clients that wait for the next epoch are shown, and answered, what the next leader has truncated.
#[test]
fn truncating_applied_transactions_ends_suspension() {
    let mut fixture = suspended();
    replay_one(&mut fixture);
    fixture.pipeline.carry_out(Effect::Truncate { zxid: zxid(3) });
    assert!(matches!(fixture.pipeline.role, ServingRole::Idle));
    let deliveries = fixture.take_deliveries();
    assert!(matches!(deliveries.first(), Some(Delivery::StopServing)), "{deliveries:?}");
}

/// Danger: a follower has logged more than the next leader, and loses its clients though they were shown none of it.
#[test]
fn truncating_unapplied_transactions_keeps_suspension() {
    let mut fixture = suspended();
    fixture.append(1);
    fixture.pipeline.carry_out(Effect::Truncate { zxid: zxid(3) });
    assert!(matches!(fixture.pipeline.role, ServingRole::Suspended(_)));
}

/// S12. Danger: the record of a move is lost with the leader, and the client is welcomed without one. Its last server then keeps
/// the old connection.
#[test]
fn leader_change_closes_an_unconfirmed_resumption() {
    let mut fixture = Fixture::new(1);
    fixture.make_session(SESSION, TIMEOUT_MS);
    fixture.follow();
    let pipeline = &mut fixture.pipeline;
    forwarded(&mut pipeline.role).revalidate(SESSION, reply_address(0).connection, TIMEOUT_MS);
    pipeline.role.revalidated(&mut pipeline.owners, SESSION, true);
    pipeline.carry_out(Effect::Suspend);
    fixture.take_deliveries();
    assert_eq!(resume(&mut fixture, Service::Following), []);
    assert!(matches!(&fixture.take_deliveries()[..], [Delivery::Close { .. }]));
}

/// S12. Danger: a connection is closed for an earlier move of its session, or kept after a later one. Or it is kept after a write
/// through another server, under a leader that records no moves.
#[test]
fn last_move_decides_whether_connection_is_kept() {
    let (here, elsewhere) = ((i32::MIN + 1, MOVED), (i32::MIN + 2, MOVED));
    for (history, is_kept) in [
        (vec![elsewhere.clone(), here.clone()], true),
        (vec![here, elsewhere], false),
        (vec![(77, Answer::Empty)], false),
        (vec![(77, MOVED)], true),
    ] {
        let (mut fixture, [(first, _), _]) = two_clients();
        let pipeline = &mut fixture.pipeline;
        pipeline.carry_out(Effect::Suspend);
        let ServingRole::Suspended(suspension) = &mut pipeline.role else { panic!("it waits") };
        for (cxid, answer) in history.clone() {
            assert!(suspension.keep(&mut pipeline.owners, applied(first, cxid, answer)));
        }
        assert_eq!(pipeline.owners.clients.sessions.leave_moved().is_empty(), is_kept, "{history:?}");
    }
}

/// S11. Danger: a client pings during the election, the next leader never learns of it, and the lease vouches for it all the same.
#[test]
fn touches_during_a_suspension_reach_the_next_leader() {
    let (mut fixture, [(session, ReplyAddress { connection, .. }), _]) = two_clients();
    fixture.pipeline.carry_out(Effect::Suspend);
    let touch = Touched { connection, session, timeout_ms: TIMEOUT_MS, at_ms: 1, is_copy: false };
    fixture.pipeline.submit(0, Submission::Touch(vec![touch]));
    resume(&mut fixture, Service::Following);
    assert_eq!(Vec::from_iter(forwarded(&mut fixture.pipeline.role).take_touched()), [(session, TIMEOUT_MS)]);
}

/// Danger: a server that finds no leader keeps what is applied meanwhile without a bound.
#[test]
fn suspension_backlog_is_bounded() {
    for (used_mib, missed_mib, is_over) in
        [(156, 49, false), (156, 50, true), (250, 15, false), (250, 16, true)]
    {
        let mut fixture = Fixture::new(3);
        fixture.stop_time(1000);
        fixture.follow();
        fixture.pipeline.owners.context.budget = zkfast_config::MemoryBudget::of(256 << 20);
        fixture.pipeline.owners.context.memory.pipeline.process.set(used_mib << 20);
        fixture.pipeline.carry_out(Effect::Suspend);
        fixture.pipeline.owners.store.state.applied_bytes += missed_mib << 20;
        replay_one(&mut fixture);
        assert_eq!(matches!(&fixture.take_deliveries()[..], [Delivery::StopServing]), is_over);
    }
}

/// S12. Danger: under an Apache leader, a revalidation overtakes a write that another server's transaction seems
/// to have answered. Or the handshake of a session that has long been idle waits for the disks.
#[test]
fn revalidation_waits_only_for_a_write_that_no_sync_has_followed() {
    let mut fixture = Fixture::new(1);
    fixture.follow();
    let pipeline = &mut fixture.pipeline;
    let (reply_to, session) = (reply_address(1), SESSION);
    let write = || {
        // The path "/", no data, any version.
        let (op, body) = (OpCode::SetData, b"\0\0\0\x01/\0\0\0\0\xff\xff\xff\xff"[..].into());
        Submission::Write(Write { reply_to, session, op, body, identities: [].into(), draft: None })
    };
    let resume = || {
        let (connection, password) = (reply_to.connection, session::password(session));
        Submission::ResumeSession { connection, session, password, timeout_ms: TIMEOUT_MS }
    };
    for is_idle in [false, true] {
        pipeline.submit(0, write());
        claim(&mut pipeline.role, &mut pipeline.owners, &applied(session, 1, Answer::Empty));
        if is_idle {
            pipeline.tick();
            pipeline.carry_out(Effect::SyncDone);
        }
        pipeline.submit(0, resume());
        pipeline.carry_out(Effect::SyncDone);
        let released = queued(pipeline);
        assert_eq!(matches!(&released[..], [Event::Revalidate { .. }]), !is_idle, "{released:?}");
    }
}
