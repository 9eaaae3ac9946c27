//! The requests that a learner has forwarded to the leader and not yet answered (rows Q45, S10, S11, S23).
//!
//! A transaction does not name the server that forwarded it. So the learner **claims** an applied transaction
//! for a request with the same session and xid, usually the oldest. If the match is ambiguous, the requests
//! are **in doubt** until a sync with the leader completes.

use crate::{
    pipeline::{
        replication::admission::ENTRY_BYTES,
        sessions::requests::{LaterAnswer, PendingRequest},
    },
    runtime::reply_address::ConnectionId,
};
use std::collections::{BTreeMap, VecDeque};
use zkfast_config::limits;
use zkfast_wire::{OpCode, SessionId, TxnHeader, quorum::ForwardedRequest};

/// A queued answer, and the number of forwarded requests that precede it.
#[derive(Debug)]
struct Queued {
    after: u64,
    answer: LaterAnswer,
}

/// A learner's requests in flight. A queue position is the number of requests forwarded earlier.
#[derive(Debug, Default)]
pub(super) struct Forwarded {
    /// Requests that become transactions, in the leader's order. Each is kept until it is applied, because a new
    /// leader may need it again (S25). `None` marks a request answered [out of order](Self::claim_later), and is never
    /// first.
    requests: VecDeque<Option<PendingRequest>>,
    request_bytes: usize,
    forwarded_count: u64,
    answered_count: u64,
    /// Requests before this position are in doubt: the leader may have refused or dropped some.
    doubt_end: u64,
    /// Answers that wait for earlier requests.
    later: VecDeque<Queued>,
    /// Answers that also wait for a sync with the leader.
    syncs: VecDeque<Queued>,
    pub(super) syncs_sent: u64,
    /// The connections that wait to resume each session, with their timeouts. This map and the next are
    /// sorted, so that a simulator seed replays in the same order.
    revalidations: BTreeMap<SessionId, VecDeque<(ConnectionId, i32)>>,
    /// The touches for the next PING, with their timeouts in milliseconds.
    touched: BTreeMap<SessionId, i32>,
}

impl Forwarded {
    /// Records a request that the caller sends to the leader.
    #[inline]
    pub(super) fn push(&mut self, pending: PendingRequest) {
        self.request_bytes += pending.body_bytes();
        self.forwarded_count += 1;
        self.requests.push_back(Some(pending));
    }

    /// Whether the requests in flight have reached their limit, in number or in bytes.
    pub(super) fn is_full(&self, bytes_max: usize) -> bool {
        let count = self.len();
        count >= limits::FORWARDED_REQUESTS || self.request_bytes + count * ENTRY_BYTES >= bytes_max
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len() + self.syncs.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.syncs.is_empty()
    }

    #[inline]
    pub(super) fn is_oldest(&self, header: &TxnHeader) -> bool {
        matches!(self.requests.front(), Some(Some(oldest)) if oldest.matches(header))
    }

    /// Takes the oldest request, if the transaction matches it. The leader keeps the order of a learner's
    /// requests, and each becomes one transaction (Q45).
    pub(super) fn claim(&mut self, header: &TxnHeader) -> Option<PendingRequest> {
        self.claim_oldest(|oldest| oldest.matches(header))
    }

    /// Like [`Self::claim`], for a refusal that may belong to another server. Takes only a request whose client has
    /// left its connection, so a wrong match is harmless. `current` is the session's connection here.
    pub(super) fn claim_refused(
        &mut self,
        header: &TxnHeader,
        current: Option<ConnectionId>,
    ) -> Option<PendingRequest> {
        let is_current = |pending: &PendingRequest| {
            pending.reply_to().is_some_and(|reply_to| Some(reply_to.connection) == current)
        };
        self.claim_oldest(|oldest| oldest.matches(header) && !is_current(oldest))
    }

    fn claim_oldest(&mut self, is_match: impl Fn(&PendingRequest) -> bool) -> Option<PendingRequest> {
        let claimed = self.requests.pop_front_if(|oldest| oldest.as_ref().is_some_and(is_match))??;
        self.request_bytes -= claimed.body_bytes();
        self.answered_count += 1;
        self.skip_answered();
        Some(claimed)
    }

    /// Takes any request that the transaction matches, and leaves the older requests queued.
    ///
    /// A request is not taken if its connection has an older one: the replies would be out of order.
    pub(super) fn claim_later(&mut self, header: &TxnHeader) -> Option<PendingRequest> {
        let index = self.index_of(header)?;
        let connection = |entry: &Option<PendingRequest>| Some(entry.as_ref()?.reply_to()?.connection);
        let own = connection(&self.requests[index]);
        if self.requests.iter().take(index).any(|earlier| own.is_some() && connection(earlier) == own) {
            return None;
        }
        let claimed = self.requests[index].take()?;
        self.request_bytes -= claimed.body_bytes();
        self.skip_answered();
        Some(claimed)
    }

    /// Whether the transaction looks like the answer to one of the requests.
    pub(super) fn has_match(&self, header: &TxnHeader) -> bool {
        self.index_of(header).is_some()
    }

    fn index_of(&self, header: &TxnHeader) -> Option<usize> {
        self.requests.iter().position(|entry| entry.as_ref().is_some_and(|pending| pending.matches(header)))
    }

    fn skip_answered(&mut self) {
        while self.requests.pop_front_if(|oldest| oldest.is_none()).is_some() {
            self.answered_count += 1;
        }
    }

    /// Takes the `count` oldest requests, which the leader has skipped.
    fn take_skipped(&mut self, count: usize) -> Vec<PendingRequest> {
        let skipped: Vec<_> = self.requests.drain(..count).flatten().collect();
        self.request_bytes -= skipped.iter().map(PendingRequest::body_bytes).sum::<usize>();
        self.answered_count += count as u64;
        self.skip_answered();
        skipped
    }

    /// Notes that the leader may have refused or skipped a request. Returns whether a sync is needed to find out: once
    /// the sync completes, each earlier request has become a transaction or never will.
    pub(super) fn doubt(&mut self, header: &TxnHeader) -> bool {
        if self.doubt_end == self.forwarded_count {
            return false;
        }
        let position = self.index_of(header).map(|index| self.answered_count + index as u64);
        let is_new = position >= Some(self.doubt_end);
        if is_new {
            self.doubt_end = self.forwarded_count;
        }
        is_new
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.answered_count < self.doubt_end
    }

    /// Queues an answer after all forwarded requests.
    pub(super) fn answer_later(&mut self, answer: LaterAnswer) {
        self.later.push_back(Queued { after: self.forwarded_count, answer });
    }

    /// Takes the next queued answer whose earlier requests are all answered.
    pub(super) fn take_ready(&mut self) -> Option<LaterAnswer> {
        let answered = self.answered_count;
        self.later.pop_front_if(|queued| queued.after <= answered).map(|queued| queued.answer)
    }

    #[cfg(test)]
    fn has_ready(&self) -> bool {
        self.later.front().is_some_and(|queued| queued.after <= self.answered_count)
    }

    /// Queues an answer that waits for a sync. Returns the sync request for the leader.
    pub(super) fn sync(&mut self, answer: LaterAnswer) -> Box<ForwardedRequest> {
        let request = answer.to_sync();
        self.syncs.push_back(Queued { after: self.forwarded_count, answer });
        self.syncs_sent += 1;
        request
    }

    pub(super) fn syncs_completed(&self) -> u64 {
        self.syncs_sent - self.syncs.len() as u64
    }

    /// Completes the oldest sync (Q36). Also returns the earlier requests that have no transaction: the leader has
    /// skipped them.
    pub(super) fn synced(&mut self) -> Option<(Vec<PendingRequest>, LaterAnswer)> {
        let Queued { after, answer } = self.syncs.pop_front()?;
        let skipped = self.take_skipped(after.saturating_sub(self.answered_count) as usize);
        Some((skipped, answer))
    }

    /// Takes the oldest sync that precedes the oldest request, if `header` is that request's transaction. The leader's
    /// answer to the sync was lost (S25).
    pub(super) fn synced_before(&mut self, header: &TxnHeader) -> Option<LaterAnswer> {
        let is_match = self.is_oldest(header);
        let answered = self.answered_count;
        self.syncs.pop_front_if(|queued| is_match && queued.after <= answered).map(|queued| queued.answer)
    }

    /// Drops the writes and touches of closed connections, except closeSession, so that they are not resent. `current`
    /// returns a session's connection here.
    pub(super) fn forget_gone(&mut self, current: impl Fn(SessionId) -> Option<ConnectionId>) {
        for entry in &mut self.requests {
            let is_gone = |pending: &mut PendingRequest| match pending {
                PendingRequest::Write(write) if write.op != OpCode::CloseSession => {
                    current(write.session) != Some(write.reply_to.connection)
                }
                _ => false,
            };
            if let Some(forgotten) = entry.take_if(is_gone) {
                self.request_bytes -= forgotten.body_bytes();
            }
        }
        self.skip_answered();
        // A touch would make the next leader assume that the session is still connected here.
        self.touched.retain(|session, _| current(*session).is_some());
    }

    /// Takes the unconfirmed resumptions of the wanted sessions out of the syncs. The last leader has
    /// revalidated these sessions, but has not completed their syncs.
    pub(super) fn take_resumptions(
        &mut self,
        is_wanted: impl Fn(SessionId) -> bool,
    ) -> Vec<(SessionId, ConnectionId)> {
        let mut taken = Vec::new();
        self.syncs.retain(|queued| match queued.answer {
            LaterAnswer::Resumed { connection, session, .. } if is_wanted(session) => {
                taken.push((session, connection));
                false
            }
            _ => true,
        });
        taken
    }

    pub(super) fn has_keeper_write(&self) -> bool {
        self.requests
            .iter()
            .flatten()
            .any(|pending| matches!(pending, PendingRequest::Write(write) if write.op == OpCode::KEEPER))
    }

    /// The requests and syncs to resend to a new leader, in order (S25).
    #[allow(clippy::vec_box, reason = "each becomes an event as it is")]
    pub(super) fn to_resend(&self) -> Vec<Box<ForwardedRequest>> {
        let mut syncs = self.syncs.iter().peekable();
        let mut requests = Vec::with_capacity(self.requests.len() + self.syncs.len());
        for (entry, number) in self.requests.iter().zip(self.answered_count..) {
            while let Some(sync) = syncs.next_if(|sync| sync.after <= number) {
                requests.push(sync.answer.to_sync());
            }
            requests.extend(entry.as_ref().map(PendingRequest::to_request));
        }
        requests.extend(syncs.map(|sync| sync.answer.to_sync()));
        requests
    }

    /// Takes all requests and queued answers in order, when this server has become the leader.
    pub(super) fn take_unanswered(&mut self) -> Vec<PendingRequest> {
        let mut unanswered = Vec::with_capacity(self.requests.len() + self.syncs.len() + self.later.len());
        for number in self.answered_count.. {
            for queue in [&mut self.syncs, &mut self.later] {
                while let Some(queued) = queue.pop_front_if(|queued| queued.after <= number) {
                    unanswered.push(PendingRequest::Later(queued.answer));
                }
            }
            let Some(entry) = self.requests.pop_front() else { break };
            unanswered.extend(entry);
        }
        self.request_bytes = 0;
        self.answered_count = self.forwarded_count;
        unanswered
    }

    pub(super) fn awaited_revalidations(&self) -> Vec<(SessionId, i32)> {
        let all = self.revalidations.iter();
        all.flat_map(|(session, waiting)| waiting.iter().map(|(_, timeout_ms)| (*session, *timeout_ms)))
            .collect()
    }

    /// Takes the pending revalidations, when this server has become the leader.
    pub(super) fn take_revalidations(&mut self) -> Vec<PendingRequest> {
        let all = std::mem::take(&mut self.revalidations).into_iter();
        all.flat_map(|(session, waiting)| {
            waiting.into_iter().map(move |(connection, timeout_ms)| PendingRequest::Resume {
                session,
                connection,
                timeout_ms,
            })
        })
        .collect()
    }

    /// Registers a revalidation. Drops the session's pending touch, which would restore the old timeout on the leader.
    pub(super) fn revalidate(&mut self, session: SessionId, connection: ConnectionId, timeout_ms: i32) {
        self.touched.remove(&session);
        self.revalidations.entry(session).or_default().push_back((connection, timeout_ms));
    }

    /// Drops the pending touch of a session that is resumed on an observer of this server.
    pub(super) fn forget_touch(&mut self, session: SessionId) {
        self.touched.remove(&session);
    }

    /// Takes the session's oldest revalidation: its connection and requested timeout.
    pub(super) fn revalidated(&mut self, session: SessionId) -> Option<(ConnectionId, i32)> {
        let waiting = self.revalidations.get_mut(&session)?;
        let first = waiting.pop_front();
        if waiting.is_empty() {
            self.revalidations.remove(&session);
        }
        first
    }

    /// Records a touch, unless the session is being revalidated and its timeout is undecided.
    pub(super) fn touch(&mut self, session: SessionId, timeout_ms: i32) {
        if !self.revalidations.contains_key(&session) {
            self.touched.insert(session, timeout_ms);
        }
    }

    /// Records a touch with the timeout of a revalidation that cannot be sent yet.
    pub(super) fn touch_resuming(&mut self, session: SessionId, timeout_ms: i32) {
        self.touched.insert(session, timeout_ms);
    }

    /// The sessions that were touched since the last call, with their timeouts in milliseconds.
    pub(super) fn take_touched(&mut self) -> impl Iterator<Item = (SessionId, i32)> + use<> {
        std::mem::take(&mut self.touched).into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{reply_address::ReplyAddress, submission::Write};
    use zkfast_wire::{OpCode, Xid, Zxid};

    fn reply_address(slot: u32, xid: i32) -> ReplyAddress {
        ReplyAddress { connection: ConnectionId { core: 0, slot, generation: 0 }, xid: Xid(xid) }
    }

    fn header(session: i64, cxid: i32) -> TxnHeader {
        TxnHeader { session: SessionId(session), cxid, zxid: Zxid(9), time_ms: 0, kind: OpCode::Create }
    }

    fn write(session: i64, xid: i32, bytes: usize) -> PendingRequest {
        PendingRequest::Write(Write {
            reply_to: reply_address(session as u32, xid),
            session: SessionId(session),
            op: OpCode::Create,
            body: bytes::Bytes::from(vec![0; bytes]),
            identities: [].into(),
            draft: None,
        })
    }

    fn later(slot: u32, xid: i32) -> LaterAnswer {
        LaterAnswer::LocalClosed { reply_to: reply_address(slot, xid), session: SessionId(slot.into()) }
    }

    fn reply_addresses(requests: &[PendingRequest]) -> Vec<ReplyAddress> {
        requests.iter().filter_map(PendingRequest::reply_to).collect()
    }

    /// Danger: a client gets the reply to another client's transaction, or none to its own (Q45).
    #[test]
    fn claim_matches_only_oldest_request() {
        let mut forwarded = Forwarded::default();
        forwarded.push(write(1, 7, 10));
        forwarded.push(write(2, 7, 20));
        forwarded.answer_later(later(2, 8));
        let mut claim =
            |session, cxid| forwarded.claim(&header(session, cxid)).and_then(|claimed| claimed.reply_to());
        assert_eq!(claim(2, 7), None, "not the oldest");
        assert_eq!(claim(1, 6), None, "another request of the session, through another server");
        assert_eq!(claim(1, 7), Some(reply_address(1, 7)));
        assert!(!forwarded.has_ready());
        assert_eq!(
            forwarded.claim(&header(2, 7)).and_then(|claimed| claimed.reply_to()),
            Some(reply_address(2, 7))
        );
        assert!(forwarded.is_empty() && forwarded.request_bytes == 0);
        assert_eq!(forwarded.take_ready(), Some(later(2, 8)));
    }

    /// Danger: the leader drops a request, and all later requests wait forever.
    #[test]
    fn request_skipped_by_leader_fails() {
        let mut forwarded = Forwarded::default();
        for (session, xid) in [(1, 7), (2, 7), (3, 7), (4, 7)] {
            forwarded.push(write(session, xid, 10));
        }
        forwarded.answer_later(later(1, 8));
        assert!(forwarded.claim_later(&header(9, 7)).is_none(), "of another server");
        assert_eq!((forwarded.requests.len(), forwarded.request_bytes), (4, 40));
        assert!(forwarded.doubt(&header(3, 7)) && !forwarded.doubt(&header(3, 7)), "one sync is enough");
        forwarded.sync(LaterAnswer::Doubt { session: SessionId(3) });
        let claimed = forwarded.claim_later(&header(3, 7)).expect("a matching request");
        assert_eq!(claimed.reply_to(), Some(reply_address(3, 7)));
        forwarded.push(write(5, 7, 10));
        assert_eq!(
            (forwarded.answered_count, forwarded.request_bytes),
            (0, 40),
            "the first may be answered yet"
        );
        assert!(forwarded.claim(&header(1, 7)).is_some());
        assert!(forwarded.is_in_doubt() && !forwarded.has_ready());
        let (skipped, _) = forwarded.synced().expect("a sync was sent");
        assert_eq!(reply_addresses(&skipped), [reply_address(2, 7), reply_address(4, 7)]);
        assert!(!forwarded.is_in_doubt() && forwarded.has_ready());
        assert!(forwarded.claim(&header(5, 7)).is_some(), "it was sent after the sync");
        assert!(forwarded.is_empty() && forwarded.request_bytes == 0);
        assert_eq!(forwarded.answered_count, forwarded.forwarded_count);

        // A client gets its answers in the order of its requests.
        forwarded.push(write(2, 8, 10));
        forwarded.push(write(1, 7, 10));
        forwarded.push(write(1, 8, 10));
        assert!(forwarded.claim_later(&header(1, 8)).is_none());
        assert!(forwarded.claim_later(&header(1, 7)).is_some());
        assert!(forwarded.claim_later(&header(1, 8)).is_some());
        assert!(forwarded.claim(&header(2, 8)).is_some());
        assert!(forwarded.is_empty());
        assert_eq!(forwarded.answered_count, forwarded.forwarded_count);

        // A closeSession does not answer a request to open that session.
        let connection = reply_address(5, 0).connection;
        forwarded.push(PendingRequest::Open { session: SessionId(5), connection, timeout_ms: 1 });
        let end = TxnHeader { kind: OpCode::CloseSession, ..header(5, 0) };
        assert!(forwarded.claim(&end).is_none() && forwarded.claim_later(&end).is_none());
        let created = TxnHeader { kind: OpCode::CreateSession, ..header(5, 0) };
        assert!(forwarded.claim(&created).is_some());
    }

    /// Danger (S25): at the end of an epoch a request is sent twice, omitted, or overtaken by a later one.
    #[test]
    fn unanswered_requests_are_resent_in_order() {
        let mut forwarded = Forwarded::default();
        forwarded.push(write(1, 1, 10));
        let client = |xid| LaterAnswer::Synced { reply_to: reply_address(1, xid), session: SessionId(1) };
        forwarded.sync(client(2));
        forwarded.push(write(1, 3, 10));
        forwarded.push(PendingRequest::Upgrade { session: SessionId(4), timeout_ms: 5 });
        forwarded.sync(client(4));
        forwarded.answer_later(later(1, 5));
        let open = PendingRequest::Open {
            session: SessionId(5),
            connection: reply_address(9, 0).connection,
            timeout_ms: 7,
        };
        forwarded.push(open);
        assert_eq!(forwarded.synced_before(&header(1, 1)), None);
        assert!(forwarded.claim(&header(1, 1)).is_some());
        assert_eq!(forwarded.synced_before(&header(2, 3)), None, "another session's transaction");
        let create = OpCode::CreateSession.to_i32();
        let expected = [
            (1, 2, ForwardedRequest::SYNC),
            (1, 3, OpCode::Create.to_i32()),
            (4, 0, create),
            (1, 4, ForwardedRequest::SYNC),
            (5, 0, create),
        ];
        let again: Vec<_> = forwarded
            .to_resend()
            .iter()
            .map(|request| (request.session.0, request.cxid, request.op))
            .collect();
        assert_eq!(again, expected);
        assert_eq!((forwarded.requests.len(), forwarded.syncs.len()), (3, 2), "resent, and not answered yet");
        let kinds: String = forwarded
            .take_unanswered()
            .iter()
            .map(|pending| match pending {
                PendingRequest::Later(LaterAnswer::Synced { .. }) => 'S',
                PendingRequest::Later(_) => 'L',
                PendingRequest::Resume { .. } => 'R',
                PendingRequest::Write(_) => 'W',
                PendingRequest::Upgrade { .. } => 'U',
                PendingRequest::Open { .. } => 'O',
            })
            .collect();
        assert_eq!(kinds, "SWUSLO");
        assert!(forwarded.is_empty() && forwarded.request_bytes == 0);
        forwarded.answer_later(later(1, 9));
        assert!(forwarded.has_ready(), "nothing is ahead of it");
        forwarded.sync(client(10));
        forwarded.push(write(1, 11, 1));
        assert_eq!(forwarded.synced_before(&header(1, 11)), Some(client(10)));
        assert_eq!(forwarded.synced_before(&header(1, 11)), None);
    }

    /// S3, S11. Danger: a client reconnects with a short timeout, and an earlier touch restores the long one.
    #[test]
    fn revalidation_drops_earlier_touches() {
        let mut forwarded = Forwarded::default();
        forwarded.touch(SessionId(1), 40_000);
        forwarded.touch(SessionId(2), 40_000);
        forwarded.revalidate(SessionId(1), reply_address(1, 0).connection, 1_000);
        forwarded.touch(SessionId(1), 40_000);
        assert_eq!(Vec::from_iter(forwarded.take_touched()), [(SessionId(2), 40_000)]);
        assert_eq!(forwarded.revalidated(SessionId(1)), Some((reply_address(1, 0).connection, 1_000)));
        forwarded.touch(SessionId(1), 1_000);
        assert_eq!(Vec::from_iter(forwarded.take_touched()), [(SessionId(1), 1_000)]);
    }
}
