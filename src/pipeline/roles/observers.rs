//! An observer master's state for its observers' clients (Q77, S12).
//!
//! The leader sees the master and all its observers on one link, so it cannot tell when a session moves among them:
//!
//! 1. A client sends a write through observer A, where it is delayed. It resumes its session on B, and writes something newer.
//! 2. The master relays A's write. It comes from the link that owns the session, and overwrites the newer
//!    value.
//!
//! So the master tracks each session's **home**: the server on which it was last resumed. It asks the leader
//! to refuse the writes from any other server. It also asks the leader to record these [`moves`], so that
//! observers can safely keep their connections during a leader change.

use super::{forwarded::Forwarded, learners::Owner, moves};
use crate::pipeline::{
    context::TurnContext,
    replication::Replication,
    sessions::requests::own_request,
    store::{ReplicatedStore, state::StateMachine},
};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use zkfast_wire::{
    OpCode, Packet, ServerId, SessionId,
    quorum::{ForwardedRequest, touches},
};
use zkfast_zab::{Event, LinkId};

/// The number of homes from which those of ended sessions are removed.
const SWEEP_HOMES_MIN: usize = 1024;

/// How long the home of a session that the tree lacks is kept. This server may lag behind its creator.
const UNKNOWN_KEPT_MS: u64 = 60_000;

/// The server that has a session's connection: this one, or one of its observers.
#[derive(Clone, Copy, Debug)]
struct Home {
    owner: Owner,
    /// False if that observer has merely touched the session, as an Apache observer does for each new one.
    is_resumed: bool,
    timeout_ms: i32,
    since_ms: u64,
}

/// The state for one link to the leader. It stays empty without `observerMasterPort`.
#[derive(Debug, Default)]
pub(super) struct ObserversClients {
    /// A session that was never resumed has at most one connection, so it needs no entry to be safe.
    homes: HashMap<SessionId, Home>,
    /// The number of homes after the last removal of ended sessions.
    swept: usize,
    /// The time of each observer's last touch report. An observer is removed after a tick of silence.
    reported_ms: BTreeMap<LinkId, u64>,
    /// Whether any observer has used this master. A disconnected observer may still have clients.
    has_served: bool,
}

impl ObserversClients {
    /// Makes `owner` the home of a session that is about to be revalidated.
    pub(super) fn set_owner(
        &mut self,
        context: &TurnContext,
        store: &ReplicatedStore,
        session: SessionId,
        owner: Owner,
        timeout_ms: i32,
    ) {
        if store.replication.node().learners().has_observer_masters() {
            let home = Home { owner, is_resumed: true, timeout_ms, since_ms: context.now_ms };
            self.insert(context, &store.state, session, home);
        }
    }

    pub(super) const fn note_served(&mut self) {
        self.has_served = true;
    }

    fn insert(&mut self, context: &TurnContext, state: &StateMachine, session: SessionId, home: Home) {
        let now_ms = context.now_ms;
        if self.homes.len() >= SWEEP_HOMES_MIN.max(2 * self.swept) {
            let sessions = state.tree().sessions();
            self.homes.retain(|session, home| {
                sessions.contains(*session) || now_ms < home.since_ms + UNKNOWN_KEPT_MS
            });
            self.swept = self.homes.len();
        }
        self.homes.insert(session, home);
    }

    /// Whether the session was last resumed on another server than `owner`.
    pub(super) fn has_left(&self, session: SessionId, owner: Owner) -> bool {
        self.homes.get(&session).is_some_and(|home| home.is_resumed && home.owner != owner)
    }

    /// The request to record a move to `server`, if the leader cannot see the move and supports such requests.
    pub(super) fn report_move(
        &self,
        replication: &Replication,
        session: SessionId,
        server: ServerId,
    ) -> Option<Event> {
        let is_wanted = self.has_served && replication.node().upstream().records_moves();
        is_wanted.then(|| Event::Forward { request: moved_request(session, moves::request_number(server)) })
    }

    /// Relays an observer's request, or asks the leader to refuse it if the session has left that observer.
    /// An Apache leader cannot be asked to. This then returns false, and the observer must be disconnected,
    /// because it would wait for a transaction for ever.
    #[must_use]
    pub(super) fn relay_request(
        &self,
        replication: &mut Replication,
        link: LinkId,
        mut request: Box<ForwardedRequest>,
    ) -> bool {
        let needs_no_owner = matches!(
            OpCode::from_i32(request.op),
            Some(OpCode::Sync | OpCode::CreateSession | OpCode::CloseSession)
        );
        if !needs_no_owner && self.has_left(request.session, Owner::Learner(link)) {
            if !replication.node().upstream().records_moves() {
                return false;
            }
            request = moved_request(request.session, request.cxid);
        }
        replication.queue(Event::Relay { link, packet: Packet::Request(request) });
        true
    }

    /// Adds an observer's touches to this server's own. A resumed session keeps the timeout of its home.
    pub(super) fn relay_touches(
        &mut self,
        context: &TurnContext,
        state: &StateMachine,
        forwarded: &mut Forwarded,
        link: LinkId,
        data: &[u8],
    ) {
        self.has_served = true;
        self.reported_ms.insert(link, context.now_ms);
        for (session, timeout_ms) in
            touches(data).filter(|(session, _)| state.tree().sessions().contains(*session))
        {
            if let Some(home) = self.homes.get(&session).filter(|home| home.is_resumed) {
                forwarded.touch(session, home.timeout_ms);
                continue;
            }
            let (owner, since_ms) = (Owner::Learner(link), context.now_ms);
            self.insert(context, state, session, Home { owner, is_resumed: false, timeout_ms, since_ms });
            forwarded.touch(session, timeout_ms);
        }
    }

    /// Touches the sessions of an observer once more when it has become silent. Their clients may believe for
    /// 2/3 of their timeouts that they are connected. A leader allows for that with its own learners
    /// (`grace_ms`), but does not see this observer.
    pub(super) fn spare_silent_observers(&mut self, context: &TurnContext, forwarded: &mut Forwarded) {
        let silent_since_ms = context.now_ms.saturating_sub(context.options.tick_ms.into());
        let Self { homes, reported_ms, .. } = self;
        for (link, _) in reported_ms.extract_if(.., |_, at_ms| *at_ms < silent_since_ms) {
            for (session, home) in homes.iter().filter(|(_, home)| home.owner == Owner::Learner(link)) {
                forwarded.touch(*session, home.timeout_ms);
            }
        }
    }
}

/// A request that the leader turns into a SESSION_MOVED error with this session and cxid.
fn moved_request(session: SessionId, cxid: i32) -> Box<ForwardedRequest> {
    Box::new(own_request(session, cxid, ForwardedRequest::MOVED, Bytes::new()))
}
