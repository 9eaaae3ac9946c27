//! A leader's state for its learners' clients: their queued requests, and the server that owns each session (S12).

use super::learner_queues::{LearnerQueues, LearnerRequest, ResumeRecord};
use crate::pipeline::replication::admission::ENTRY_BYTES;
use bytes::Bytes;
use hashbrown::HashMap;
use zkfast_config::limits;
use zkfast_wire::{OpCode, SessionId, quorum::BatchedRequest};
use zkfast_zab::LinkId;

/// The server through which a session writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Owner {
    /// This server.
    Here,
    Learner(LinkId),
}

/// A session's owner, and how it was determined.
#[derive(Clone, Copy, Debug)]
struct Ownership {
    owner: Owner,
    /// The session was created or resumed on the owner in this epoch. If false, the owner was merely the
    /// first server to forward one of its writes.
    is_granted: bool,
}

/// The timeouts of a session's resumptions in this epoch, milliseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Timeouts {
    last_ms: i32,
    longest_ms: i32,
}

/// How long the time of a learner's last report is kept, once the table is large.
const REPORT_KEPT_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
pub(super) struct LearnersClients {
    pub(super) requests: LearnerQueues,
    owners: HashMap<SessionId, Ownership>,
    /// For sessions without an owner: the learner that touched each last, and so probably has its connection.
    touched_by: HashMap<SessionId, LinkId>,
    timeouts: HashMap<SessionId, Timeouts>,
    /// The time of each learner's last touch report. Entries outlive their links.
    reports: HashMap<LinkId, u64>,
}

/// A request that can only become an error transaction.
pub(super) fn empty_request(session: SessionId) -> BatchedRequest {
    BatchedRequest { session, cxid: 0, op: OpCode::Ping as i32, body: Bytes::new(), identities: [].into() }
}

impl LearnersClients {
    /// Queues a request. Once the queues hold `bytes_max`, a long request is *shed*: it loses its body, and
    /// will be refused. Apache's learners bound only the number of their requests, and the link cannot be
    /// paused, because it also carries the acknowledgements.
    #[inline]
    pub(super) fn push(&mut self, link: LinkId, mut request: BatchedRequest, bytes_max: usize) {
        let is_over = self.requests.bytes >= bytes_max;
        let is_shed = is_over && request.body.len() > ENTRY_BYTES;
        if is_over {
            // A short body is copied, or it would keep the link's whole read buffer allocated.
            request.body = if is_shed { Bytes::new() } else { Bytes::copy_from_slice(&request.body) };
        }
        self.requests.push(LearnerRequest { link, request, has_moved: false, is_shed, record: None });
    }

    /// Queues a record for a resumed session, ahead of the learner's later requests.
    pub(super) fn push_record(&mut self, link: LinkId, session: SessionId, record: ResumeRecord) {
        let (request, record) = (empty_request(session), Some(record));
        self.requests.push(LearnerRequest { link, request, has_moved: false, is_shed: false, record });
    }

    /// Assigns the session to `owner`, where it was created or revalidated.
    ///
    /// Its queued requests from other servers are refused, even if it returns there. Otherwise: 1. A client's writes
    /// through F are queued here. 2. It moves to G and completes a write. 3. It returns to F, and the older writes
    /// overwrite the newer one.
    pub(super) fn set_owner(&mut self, session: SessionId, owner: Owner) {
        let before = self.owners.insert(session, Ownership { owner, is_granted: true });
        if before.is_some_and(|before| before.owner != owner) {
            for forwarded in self.requests.iter_mut().filter(|forwarded| forwarded.request.session == session)
            {
                forwarded.has_moved = true;
            }
        }
    }

    /// Whether the session would move if it were resumed at `owner`, as far as this leader knows.
    pub(super) fn would_move(&self, session: SessionId, owner: Owner) -> bool {
        !self.owners.get(&session).is_some_and(|known| known.is_granted && known.owner == owner)
    }

    /// Records the timeout with which the session was resumed.
    pub(super) fn note_timeout(&mut self, session: SessionId, timeout_ms: i32) {
        let timeouts = self.timeouts.entry(session).or_default();
        *timeouts = Timeouts { last_ms: timeout_ms, longest_ms: timeouts.longest_ms.max(timeout_ms) };
    }

    /// The timeout of the session's last resumption in this epoch.
    pub(super) fn timeout_ms(&self, session: SessionId) -> Option<i32> {
        self.timeouts.get(&session).map(|timeouts| timeouts.last_ms)
    }

    /// The longest timeout of the session's resumptions in this epoch.
    pub(super) fn longest_timeout_ms(&self, session: SessionId) -> Option<i32> {
        self.timeouts.get(&session).map(|timeouts| timeouts.longest_ms)
    }

    pub(super) fn note_report(&mut self, link: LinkId, now_ms: u64) {
        if self.reports.len() > limits::QUORUM_LINKS_MAX {
            // Drop the links that have been closed for longer than sessions last.
            self.reports.retain(|_, reported_ms| now_ms - *reported_ms < REPORT_KEPT_MS);
        }
        self.reports.insert(link, now_ms);
    }

    /// The server that probably had the session's last connection.
    pub(super) fn last_server(&self, session: SessionId) -> Option<Owner> {
        let owner = self.owners.get(&session).map(|known| known.owner);
        owner.or_else(|| self.touched_by.get(&session).copied().map(Owner::Learner))
    }

    /// The time of the last touch report from the session's learner.
    pub(super) fn owner_reported_ms(&self, session: SessionId) -> Option<u64> {
        let Owner::Learner(link) = self.last_server(session)? else { return None };
        self.reports.get(&link).copied()
    }

    /// A learner has touched the session. That does not make it the owner: an Apache learner touches every session whose
    /// createSession it applies, also from a DIFF (`LearnerSessionTracker.commitSession`).
    pub(super) fn note_touch(&mut self, session: SessionId, link: LinkId) {
        if !self.owners.contains_key(&session) {
            self.touched_by.insert(session, link);
        }
    }

    /// Whether the session was last created or resumed, in this epoch, on another server than `owner`.
    pub(super) fn is_granted_elsewhere(&self, session: SessionId, owner: Owner) -> bool {
        self.owners.get(&session).is_some_and(|known| known.is_granted && known.owner != owner)
    }

    /// Whether `owner` may write for the session. A session without an owner in this epoch goes to the first server
    /// that writes (`SessionTrackerImpl.checkSession`).
    pub(super) fn check_owner(&mut self, session: SessionId, owner: Owner) -> bool {
        self.owners.entry(session).or_insert(Ownership { owner, is_granted: false }).owner == owner
    }

    #[inline]
    pub(super) fn is_at(&self, session: SessionId, owner: Owner) -> bool {
        self.owners.get(&session).is_some_and(|known| known.owner == owner)
    }

    pub(super) fn is_elsewhere(&self, session: SessionId, owner: Owner) -> bool {
        self.owners.get(&session).is_some_and(|known| known.owner != owner)
    }

    pub(super) fn forget_session(&mut self, session: SessionId) {
        self.owners.remove(&session);
        self.touched_by.remove(&session);
        self.timeouts.remove(&session);
    }

    /// The number of sessions that have an owner.
    #[cfg(test)]
    pub(super) fn owners(&self) -> usize {
        self.owners.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// S12: the server that a session has left must not write for it.
    #[test]
    fn session_writes_through_one_server() {
        let mut clients = LearnersClients::default();
        let (a, b) = (Owner::Learner(LinkId(1)), Owner::Learner(LinkId(2)));
        assert!(clients.check_owner(SessionId(1), a), "the first writer becomes the owner");
        assert!(!clients.check_owner(SessionId(1), b));
        clients.set_owner(SessionId(1), b);
        assert!(clients.check_owner(SessionId(1), b) && !clients.check_owner(SessionId(1), Owner::Here));
        assert!(clients.is_elsewhere(SessionId(1), a) && !clients.is_elsewhere(SessionId(1), b));
        assert!(!clients.is_elsewhere(SessionId(2), a), "it has no owner");
        clients.forget_session(SessionId(1));
        assert!(clients.check_owner(SessionId(1), Owner::Here));
    }
}
