//! A leader, its learners' clients, and the expiry of sessions.

use super::*;
use crate::{
    pipeline::{roles::learners::Owner, tests::fixture::queued},
    runtime::delivery::CloseReason,
};
use bytes::{Bytes, BytesMut};
use std::time::Duration;
use zkfast_config::MemoryBudget;
use zkfast_wire::quorum::{ForwardedRequest, put_touch};
use zkfast_zab::{EndReason, Event, LinkId};

const LINK: LinkId = LinkId(1);

fn request(link: LinkId, cxid: i32, body: &Bytes) -> Effect {
    let (op, body, identities) = (OpCode::SetData.to_i32(), body.clone(), Vec::new());
    Effect::Request {
        link,
        request: Box::new(ForwardedRequest { session: SessionId(1), cxid, op, body, identities }),
    }
}

/// S11. Danger: a session that is touched on a learner expires under its client; or one that has moved lives as long as its old
/// server says.
#[test]
fn learner_touches_keep_sessions_alive() {
    let mut fixture = Fixture::new(1);
    let (idle, unknown, closing, moved) = (SessionId(5), SessionId(6), SessionId(7), SessionId(8));
    for session in [idle, closing, moved] {
        fixture.make_session(session, TIMEOUT_MS);
    }
    fixture.pipeline.owners.clients.sessions.begin_close(closing);
    let mut data = BytesMut::new();
    for session in [unknown, idle, closing, moved] {
        put_touch(session, TIMEOUT_MS, &mut data);
    }
    let touched = Effect::Touched { link: LINK, data: data.freeze() };
    fixture.pipeline.carry_out(touched.clone());
    assert_eq!(
        fixture.pipeline.owners.clients.sessions.deadlines().count(),
        0,
        "a server that does not lead expires no session"
    );
    fixture.lead();
    leader(&mut fixture.pipeline.role).learners.set_owner(moved, Owner::Learner(LinkId(2)));
    fixture.pipeline.carry_out(touched);
    let expiring: Vec<_> =
        fixture.pipeline.owners.clients.sessions.deadlines().map(|(_, sessions)| sessions).collect();
    assert_eq!(expiring, [[idle]]);
}

/// S6, S10. Danger: a client comes back while the end of its session is on its way, is told that it has its session
/// still, and loses it with the next transaction.
#[test]
fn closing_session_cannot_be_resumed() {
    let mut fixture = Fixture::new(1);
    let (alive, closing, unknown) = (SessionId(5), SessionId(6), SessionId(7));
    for session in [alive, closing] {
        fixture.make_session(session, 4000);
    }
    fixture.pipeline.owners.clients.sessions.begin_close(closing);
    let link = LinkId(1);
    for (role, session, valid) in [
        (ServingRole::standalone(), alive, true),
        (ServingRole::standalone(), closing, false),
        (ServingRole::standalone(), unknown, false),
        (ServingRole::Idle, alive, false),
    ] {
        fixture.pipeline.role = role;
        fixture.pipeline.carry_out(Effect::RevalidateAsked { link, session, timeout_ms: 4000 });
        let answer = queued(&mut fixture.pipeline).pop();
        assert_eq!(answer, Some(Event::RevalidateAnswer { link, session, valid }));
    }
}

/// S12. Danger: a connection ends for what its client said before its session moved; or for the request that ends the
/// session, and the answer to that is lost.
#[test]
fn old_connection_closes_on_first_touch_after_move() {
    let mut fixture = Fixture::new(1);
    fixture.lead();
    let (session, connection) = (SessionId(5), reply_address(1).connection);
    fixture.make_session(session, 4000);
    let now_ms = fixture.pipeline.owners.context.clock.now_ms();
    fixture.pipeline.owners.clients.sessions.track(session, 4000, now_ms);
    fixture.pipeline.owners.clients.sessions.attach_resumed(session, connection, 4000);
    fixture.pipeline.carry_out(Effect::RevalidateAsked { link: LINK, session, timeout_ms: 4000 });
    let moved_ms = fixture.pipeline.owners.context.clock.now_ms();
    let touch = |at_ms| Touched { connection, session, timeout_ms: 4000, at_ms, is_copy: false };
    fixture.pipeline.submit(0, Submission::Touch(vec![touch(now_ms)]));
    assert!(fixture.take_deliveries().is_empty(), "heard before it moved");
    fixture.pipeline.submit(0, Submission::Touch(vec![touch(moved_ms + 1)]));
    let deliveries = fixture.take_deliveries();
    let is_closed = |delivery: &Delivery| matches!(delivery, Delivery::Close { connection: closed, reason: CloseReason::SessionMoved } if *closed == connection);
    assert!(deliveries.len() == 1 && is_closed(&deliveries[0]), "{deliveries:?}");
    fixture.pipeline.owners.clients.sessions.begin_close(session);
    fixture.pipeline.submit(0, Submission::Touch(vec![touch(moved_ms + 2)]));
    assert!(fixture.take_deliveries().is_empty(), "its end is on its way, and is to be answered");
}

/// S12. Danger: two servers speak for one session; or a leader's memory grows with each session that a straggler speaks
/// for.
#[test]
fn live_session_has_one_owner_and_closed_session_has_none() {
    let mut fixture = Fixture::new(1);
    fixture.lead();
    let (alive, over, starting) = (SessionId(5), SessionId(6), SessionId(7));
    fixture.make_session(alive, 4000);
    let (first, second) = (Owner::Learner(LinkId(1)), Owner::Learner(LinkId(2)));
    let (role, owners) = (leader(&mut fixture.pipeline.role), &mut fixture.pipeline.owners);
    assert!(role.orderer(owners).may_write(alive, first) && !role.orderer(owners).may_write(alive, second));
    assert!(!role.orderer(owners).may_write(alive, Owner::Here));
    assert!(
        role.orderer(owners).may_write(over, first) && role.orderer(owners).may_write(over, second),
        "it is told by the order"
    );
    assert_eq!(role.learners.owners(), 1);
    // Its creation is not applied yet.
    role.learners.set_owner(starting, first);
    assert!(
        role.orderer(owners).may_write(starting, first) && !role.orderer(owners).may_write(starting, second)
    );
    for session in [alive, starting] {
        role.learners.forget_session(session);
    }
    assert_eq!(role.learners.owners(), 0);
}

/// Danger: a learner that forwards long requests faster than they are ordered takes all of the leader's memory.
#[test]
fn queued_learner_requests_are_bounded_in_bytes() {
    let mut fixture = Fixture::new(1);
    fixture.lead();
    let budget = MemoryBudget::of(256 << 20);
    let (body, pipeline) = (Bytes::from(vec![0; 1 << 20]), &mut fixture.pipeline);
    pipeline.owners.context.budget = budget;
    (0..100).for_each(|cxid| pipeline.carry_out(request(LINK, cxid, &body)));
    assert_eq!(queued(pipeline), [], "long requests do not cost the link");
    let learners = &mut leader(&mut pipeline.role).learners;
    let kept = std::iter::from_fn(|| learners.requests.pop()).filter(|queued| !queued.is_shed).count();
    assert_eq!(kept * body.len(), budget.learner_request_bytes());

    let is_closed = |_: &usize| {
        pipeline.carry_out(request(LINK, 1, &Bytes::new()));
        queued(pipeline) == [Event::Down { link: LINK }]
    };
    assert!((0..1 << 20).find(is_closed).is_some(), "any number of short ones is kept");
}

/// Danger: what the clients of a lost learner asked happens after they were told that their connections are lost,
/// and maybe after they asked it again elsewhere.
#[test]
fn requests_of_disconnected_learner_are_dropped() {
    for is_closed_here in [false, true] {
        let mut fixture = Fixture::new(1);
        fixture.lead();
        let (pipeline, other) = (&mut fixture.pipeline, LinkId(2));
        for (link, cxid) in [(LINK, 1), (other, 2), (LINK, 3)] {
            pipeline.carry_out(request(link, cxid, &Bytes::from_static(b"body")));
        }
        match is_closed_here {
            true => pipeline.carry_out(Effect::Close { link: LINK, because: EndReason::Silent }),
            false => pipeline.step(Event::Down { link: LINK }),
        }
        let learners = &mut leader(&mut pipeline.role).learners;
        assert_eq!(
            learners.requests.pop().map(|forwarded| (forwarded.link, forwarded.request.cxid)),
            Some((other, 2))
        );
        assert_eq!(learners.requests.bytes, 0);
    }
}

/// S5, S11. Danger: a leader that gets little CPU finds its learners silent whenever it looks, because it has asked none of them, and
/// dead clients keep their locks.
#[test]
fn grace_period_ends_when_learner_reports() {
    const PAUSE_MS: u64 = 1900;
    let mut fixture = Fixture::new(0);
    fixture.make_session(SESSION, TIMEOUT_MS);
    let time = fixture.stop_time(400);
    let pipeline = fixture.alone();
    let clock = pipeline.owners.context.clock;
    pipeline.owners.clients.sessions.track(SESSION, TIMEOUT_MS, clock.now_ms());
    leader(&mut pipeline.role).learners.set_owner(SESSION, Owner::Learner(LINK));
    let mut spared = 0;
    while pipeline.owners.store.state.pending_count() == 0 {
        time.pass(Duration::from_millis(1));
        leader(&mut pipeline.role).learners.note_report(LINK, clock.now_ms());
        time.pass(Duration::from_millis(PAUSE_MS));
        assert!(clock.now_ms() < TIMEOUT_MS as u64 + 3 * PAUSE_MS, "it never expires");
        // The first call is a late tick, which is put off.
        (0..2).for_each(|_| pipeline.owners.clients.sessions.begin_expiry(clock.now_ms()));
        pipeline.expire_sessions();
        spared += u32::from(pipeline.owners.clients.sessions.grace_since_ms(SESSION).is_some());
    }
    assert_eq!(spared, 1, "its client may have believed that it was connected");
}

/// Danger: a learner answers a ping that is late, and loses power. Its client trusts that for two thirds of its timeout.
#[test]
fn session_outlives_lease_of_silent_learner() {
    let mut fixture = Fixture::new(0);
    fixture.stop_time(2000);
    let pipeline = fixture.alone();
    let role = leader(&mut pipeline.role);
    role.learners.set_owner(SESSION, Owner::Learner(LINK));
    role.learners.note_report(LINK, 25_000);
    assert!(
        role.grace_ms(&pipeline.owners.context, &pipeline.owners.clients.sessions, SESSION, 40_000, 52_600)
            .is_some()
    );
    assert_eq!(
        role.grace_ms(&pipeline.owners.context, &pipeline.owners.clients.sessions, SESSION, 40_000, 54_000),
        None
    );
}

/// Danger: an Apache follower touches every session in its DIFF, and the leader then ignores the pings of their clients.
#[test]
fn touch_by_one_learner_does_not_mask_other_servers() {
    let mut fixture = Fixture::new(1);
    fixture.make_session(SESSION, TIMEOUT_MS);
    fixture.lead();
    let pipeline = &mut fixture.pipeline;
    let mut data = BytesMut::new();
    put_touch(SESSION, TIMEOUT_MS, &mut data);
    for link in [LinkId(2), LINK] {
        pipeline.carry_out(Effect::Touched { link, data: data.clone().freeze() });
        assert_eq!(pipeline.owners.clients.sessions.deadlines().count(), 1, "{link:?}");
        pipeline.owners.clients.sessions.forget_deadlines();
    }
    assert!(
        leader(&mut pipeline.role).learners.owner_reported_ms(SESSION).is_some(),
        "needed if the learner falls silent"
    );
    let (connection, session, timeout_ms) = (reply_address(1).connection, SESSION, TIMEOUT_MS);
    pipeline.submit(
        0,
        Submission::Touch(vec![Touched { connection, session, timeout_ms, at_ms: 1, is_copy: false }]),
    );
    assert_eq!(pipeline.owners.clients.sessions.deadlines().count(), 1, "the leader's own client");
}

/// Danger: the record of a longer timeout is ordered after the session's end, and creates the session again.
#[test]
fn longer_timeout_is_not_logged_for_closing_session() {
    for is_closing in [false, true] {
        let mut fixture = Fixture::new(1);
        fixture.make_session(SESSION, TIMEOUT_MS);
        fixture.lead();
        let (role, owners) = (leader(&mut fixture.pipeline.role), &mut fixture.pipeline.owners);
        owners.store.replication =
            Replication::new(Node::alone(owners.store.state.last_applied()), Vec::new());
        assert!(role.orderer(owners).revalidate(LINK, SESSION, 2 * TIMEOUT_MS));
        if is_closing {
            owners.clients.sessions.begin_close(SESSION);
        }
        assert!(role.order_next_forwarded(owners).is_some());
        assert_eq!(owners.store.state.pending_count(), usize::from(!is_closing));
    }
}
