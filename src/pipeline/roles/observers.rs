//! An observer master's state for its observers' clients (Q77, S12).
//!
//! The leader sees the master and all its observers on one link, so it cannot tell when a session moves among them:
//!
//! 1. A client sends a write through observer A, where it is delayed. It resumes its session on B, and writes something newer.
//! 2. The master relays A's write. It comes from the link that owns the session, and lands on the newer one.
//!
//! So the master keeps where each session was resumed last, and has the leader refuse the writes that come from elsewhere. It also has
//! the leader record these [`moves`], which makes it safe for observers to keep their connections over a leader change.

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

/// Sessions that are kept before those that have ended are looked for.
const SWEEP_FROM: usize = 1024;

/// For how long a session is kept that the tree lacks, milliseconds: this server may be behind the one that created it.
const UNKNOWN_KEPT_MS: u64 = 60_000;

/// Where a session lives.
#[derive(Clone, Copy, Debug)]
struct Home {
    owner: Owner,
    /// It was resumed there. Otherwise that observer has merely touched it, as Apache's does with each new session.
    is_resumed: bool,
    timeout_ms: i32,
    since_ms: u64,
}

/// The state for one link to the leader. It stays empty without `observerMasterPort`.
#[derive(Debug, Default)]
pub(super) struct ObserversClients {
    /// A session that was not resumed here or on an observer has a connection with one of them at most.
    homes: HashMap<SessionId, Home>,
    /// How many were left after the last sweep.
    swept: usize,
    /// When each observer last reported its touches, until it has been silent for a tick; milliseconds.
    reported_ms: BTreeMap<LinkId, u64>,
    /// Whether an observer has reported at all. One that has gone may still hold connections.
    pub(super) has_served: bool,
}

impl ObserversClients {
    /// A session is about to be revalidated for `owner`.
    pub(super) fn own(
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

    fn insert(&mut self, context: &TurnContext, state: &StateMachine, session: SessionId, home: Home) {
        let now_ms = context.now_ms;
        if self.homes.len() >= SWEEP_FROM.max(2 * self.swept) {
            let sessions = state.tree().sessions();
            self.homes.retain(|session, home| {
                sessions.contains(*session) || now_ms < home.since_ms + UNKNOWN_KEPT_MS
            });
            self.swept = self.homes.len();
        }
        self.homes.insert(session, home);
    }

    /// Whether the session was resumed elsewhere than at `owner` last.
    pub(super) fn has_left(&self, session: SessionId, owner: Owner) -> bool {
        self.homes.get(&session).is_some_and(|home| home.is_resumed && home.owner != owner)
    }

    /// The request to record a move to `server`, if the leader cannot see the move and supports such requests.
    pub(super) fn record(
        &self,
        replication: &Replication,
        session: SessionId,
        server: ServerId,
    ) -> Option<Event> {
        let is_wanted = self.has_served && replication.node().upstream().records_moves();
        is_wanted.then(|| Event::Forward { request: moved(session, moves::request_number(server)) })
    }

    /// Relays an observer's request. False if the observer must be disconnected: it waits for a transaction, and the leader knows no way
    /// to refuse this one.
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
            request = moved(request.session, request.cxid);
        }
        replication.queue(Event::Relay { link, packet: Packet::Request(request) });
        true
    }

    /// An observer's touches go to the leader with this server's own. A session that has left it lives on by its present timeout.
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

    /// Touches the sessions of an observer once more when it has fallen silent. Their clients may believe for two thirds of their timeouts
    /// that they are connected. A leader allows for that with its own learners (`grace_ms`), and does not see this one.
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

/// Has the leader order SESSION_MOVED with this session and request number.
fn moved(session: SessionId, cxid: i32) -> Box<ForwardedRequest> {
    Box::new(own_request(session, cxid, ForwardedRequest::MOVED, Bytes::new()))
}
