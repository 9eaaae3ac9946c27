//! What a leader knows of its learners' clients: their requests that are not ordered yet, and through whom each session speaks
//! (S12).

use crate::config::limits;
use std::collections::{HashMap, VecDeque};
use zkfast_wire::{SessionId, quorum::ForwardedRequest};
use zkfast_zab::LinkId;

/// Through whom a session speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Owner {
    /// A connection of this server's own.
    Here,
    /// A learner.
    Learner(LinkId),
}

/// What a learner's client asked.
#[derive(Debug)]
pub(super) struct LearnerRequest {
    pub(super) link: LinkId,
    pub(super) request: Box<ForwardedRequest>,
    /// The session has spoken through another server since: it must not land behind what was asked there.
    pub(super) is_left: bool,
}

/// How long it is remembered when a learner was heard, milliseconds, if there are very many.
const HEARD_MS_KEPT: u64 = 3_600_000;

/// What a leader knows of its learners' clients.
#[derive(Debug, Default)]
pub(super) struct LearnersClients {
    /// Not ordered yet, oldest first.
    requests: VecDeque<LearnerRequest>,
    request_bytes: usize,
    owners: HashMap<SessionId, Owner>,
    /// With which sessions came back last, milliseconds.
    timeouts: HashMap<SessionId, i32>,
    /// When each learner last said of which sessions it had heard, milliseconds of the server's clock; also of those whose
    /// links are gone, for a while.
    heard: HashMap<LinkId, u64>,
}

impl LearnersClients {
    pub(super) fn push(&mut self, link: LinkId, request: Box<ForwardedRequest>) {
        self.request_bytes += request.body.len();
        self.requests.push_back(LearnerRequest { link, request, is_left: false });
    }

    pub(super) fn pop(&mut self) -> Option<LearnerRequest> {
        let forwarded = self.requests.pop_front()?;
        self.request_bytes -= forwarded.request.body.len();
        Some(forwarded)
    }

    /// The number of queued requests, and the bytes of their bodies.
    pub(super) fn queued(&self) -> (usize, usize) {
        (self.requests.len(), self.request_bytes)
    }

    /// What a lost learner's clients asked and what was not ordered yet is dropped: they were told of the loss.
    pub(super) fn forget(&mut self, link: LinkId) {
        self.requests.retain(|forwarded| forwarded.link != link);
        self.request_bytes = self.requests.iter().map(|forwarded| forwarded.request.body.len()).sum();
    }

    /// From now on the session speaks through `owner`: it was made or revalidated there.
    ///
    /// What it asked through others and is not ordered yet never will be, not even if it comes back to them. The worked
    /// failure: 1. A client writes through F, and its requests wait here. 2. It goes to G, writes there and is answered.
    /// 3. It comes back to F, and the older requests, which are F's, land on the newer one.
    pub(super) fn own(&mut self, session: SessionId, owner: Owner) {
        let before = self.owners.insert(session, owner);
        if before.is_some_and(|before| before != owner) {
            for forwarded in self.requests.iter_mut().filter(|forwarded| forwarded.request.session == session)
            {
                forwarded.is_left = true;
            }
        }
    }

    /// The session has come back to its owner with this timeout, milliseconds.
    pub(super) fn note_timeout(&mut self, session: SessionId, timeout_ms: i32) {
        self.timeouts.insert(session, timeout_ms);
    }

    /// The last of these in this epoch.
    pub(super) fn timeout_ms(&self, session: SessionId) -> Option<i32> {
        self.timeouts.get(&session).copied()
    }

    /// A learner has said of which sessions it had heard.
    pub(super) fn heard(&mut self, link: LinkId, now_ms: u64) {
        if self.heard.len() > limits::QUORUM_LINKS_MAX {
            // Of links that are gone for longer than sessions last.
            self.heard.retain(|_, heard_ms| now_ms - *heard_ms < HEARD_MS_KEPT);
        }
        self.heard.insert(link, now_ms);
    }

    /// When the learner through which the session speaks last said so.
    pub(super) fn owner_heard_ms(&self, session: SessionId) -> Option<u64> {
        match self.owners.get(&session)? {
            Owner::Here => None,
            Owner::Learner(link) => self.heard.get(link).copied(),
        }
    }

    /// Whether `owner` may speak for the session; who speaks first, of a session that nobody spoke for in this epoch,
    /// owns it (`SessionTrackerImpl.checkSession`).
    pub(super) fn may_speak(&mut self, session: SessionId, owner: Owner) -> bool {
        *self.owners.entry(session).or_insert(owner) == owner
    }

    /// Whether another one than `owner` is known to speak for the session.
    pub(super) fn is_elsewhere(&self, session: SessionId, owner: Owner) -> bool {
        self.owners.get(&session).is_some_and(|known| *known != owner)
    }

    pub(super) fn closed(&mut self, session: SessionId) {
        self.owners.remove(&session);
        self.timeouts.remove(&session);
    }

    /// Sessions of which an owner is known.
    #[cfg(test)]
    pub(super) fn owners(&self) -> usize {
        self.owners.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// S12: a session that moved must not be spoken for through the server that it left.
    #[test]
    fn a_session_speaks_through_one_server() {
        let mut clients = LearnersClients::default();
        let (a, b) = (Owner::Learner(LinkId(1)), Owner::Learner(LinkId(2)));
        assert!(clients.may_speak(SessionId(1), a), "nobody spoke before");
        assert!(!clients.may_speak(SessionId(1), b));
        clients.own(SessionId(1), b);
        assert!(clients.may_speak(SessionId(1), b) && !clients.may_speak(SessionId(1), Owner::Here));
        assert!(clients.is_elsewhere(SessionId(1), a) && !clients.is_elsewhere(SessionId(1), b));
        assert!(!clients.is_elsewhere(SessionId(2), a), "nobody knows");
        clients.closed(SessionId(1));
        assert!(clients.may_speak(SessionId(1), Owner::Here));
    }
}
