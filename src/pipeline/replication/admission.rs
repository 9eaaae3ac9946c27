//! A leader's admission control. It limits the bytes that are proposed but not applied, and pauses writes while a
//! follower's long send queue drains, or the voters' [credit](crate::pipeline::memory::quorum) is used up.
//!
//! Requests that are not admitted stay in their lanes, and the client cores stop reading their sockets.

use crate::{
    memory::brake::queued_bytes_max,
    peers::LinkQueue,
    pipeline::{
        memory::quorum::{VALID_MS, WriteSums},
        pause::Pause,
    },
};
use std::collections::VecDeque;
use zkfast_config::{MemoryBudget, limits};
use zkfast_tree::Tree;
use zkfast_wire::{OpCode, Request, SessionId, Zxid};
use zkfast_zab::LinkId;

/// The overhead charged for a request, or a znode that it changes: roughly its entries in queues and tables.
pub(in crate::pipeline) const ENTRY_BYTES: usize = 256;

/// A longer request ends the group of requests that are admitted together.
pub(in crate::pipeline) const GROUPED_BODY_BYTES_MAX: usize = 4096;

/// The close of a session with at least this many ephemerals is [prepared alone](Tree::prepare_large_close).
pub(in crate::pipeline) const LARGE_SESSION_EPHEMERALS: usize = 4096;

/// The longest time for which writes wait for slow links without a break. The allowance refills while they do
/// not wait, so they wait for at most 50 % of the time.
const LINK_WAIT_MS: u64 = 1000;

/// A link is stalled if it has sent nothing while the quorum was idle for so many milliseconds. A paused leader checks its links
/// at least every 50 ms, so writes wait for a dead link for at most 150 ms.
const LINK_STALL_MS: u64 = 100;

/// The cost of a request, in units of one small request. A turn does [`limits::SUBMITS_PER_TURN`] units.
pub(in crate::pipeline) const fn work_of(op: OpCode, body_bytes: usize) -> usize {
    /// A turn of large requests fills one flush.
    const BYTES_PER_UNIT: usize = limits::FLUSH_BYTES_MAX / limits::SUBMITS_PER_TURN;
    /// The usual size of one operation in a multi.
    const PART_BYTES: usize = 128;
    1 + body_bytes / if matches!(op, OpCode::Multi | OpCode::KEEPER) { PART_BYTES } else { BYTES_PER_UNIT }
}

/// The bytes charged for a transaction in addition to its record.
#[inline]
pub(in crate::pipeline) fn overhead_of(tree: &Tree, session: SessionId, request: &Request<'_>) -> usize {
    match request {
        Request::Multi(parts) => parts.len() * ENTRY_BYTES,
        Request::CloseSession => tree.ephemerals_count_of(session) * ENTRY_BYTES,
        // The new version has a copy of the data.
        Request::SetAcl(set) => tree.node(&set.path).map_or(0, |node| node.data_bytes()),
        _ => 0,
    }
}

/// The estimated memory of a list of a session's ephemerals.
pub(in crate::pipeline) fn list_bytes(tree: &Tree, session: SessionId) -> usize {
    tree.ephemerals_count_of(session) * ENTRY_BYTES / 4
}

#[derive(Debug)]
pub(in crate::pipeline) struct WriteAdmission {
    bytes_max: u64,
    /// A lower limit than `bytes_max`, while the tree is nearly full.
    room_bytes: u64,
    /// The limit for `admitted` that follows from the voters' reports, and the pause when it is reached.
    admitted_max: u64,
    pause_at_max: Pause,
    /// The most bytes that wait for admission or for their commit.
    queued_bytes_max: u64,
    /// On a learner: until when its leader's last notice of slowed writes holds.
    leader_brakes_until_ms: u64,
    /// The bytes that were admitted and applied since the start.
    admitted: u64,
    applied: u64,
    /// For each turn whose transactions are not all applied: the last of them, and `admitted` after it.
    turns: VecDeque<(Zxid, u64)>,
    /// Nothing may be prepared until everything is applied.
    is_draining: bool,
    links: LinkThrottle,
}

impl WriteAdmission {
    pub(in crate::pipeline) fn new(budget: MemoryBudget) -> Self {
        Self {
            bytes_max: budget.in_flight_bytes() as u64,
            room_bytes: u64::MAX,
            admitted_max: u64::MAX,
            pause_at_max: Pause::SlowSnapshot,
            queued_bytes_max: queued_bytes_max(budget),
            leader_brakes_until_ms: 0,
            admitted: 0,
            applied: 0,
            turns: VecDeque::new(),
            is_draining: false,
            links: LinkThrottle { pause_bytes: budget.link_pause_bytes(), ..LinkThrottle::default() },
        }
    }

    pub(in crate::pipeline) fn set_budget(&mut self, budget: MemoryBudget) {
        self.bytes_max = budget.in_flight_bytes() as u64;
        self.queued_bytes_max = queued_bytes_max(budget);
        self.links.pause_bytes = budget.link_pause_bytes();
    }

    pub(in crate::pipeline) const fn in_flight_bytes(&self) -> u64 {
        self.admitted - self.applied
    }

    pub(in crate::pipeline) const fn is_full(&self) -> bool {
        self.in_flight_bytes() >= self.bytes_max
    }

    /// Why no request may be admitted, even if the admission is not [full](Self::is_full).
    #[inline]
    pub(in crate::pipeline) const fn pause(&self) -> Option<Pause> {
        match () {
            () if self.is_draining => Some(Pause::LargeSessionClose),
            () if self.admitted >= self.admitted_max => Some(self.pause_at_max),
            () if self.links.pauses_writes => Some(Pause::SlowFollower),
            () if self.in_flight_bytes() >= self.room_bytes => Some(Pause::NearlyFullTree),
            () => None,
        }
    }

    /// Charges a prepared transaction, or a long answer that waits for the pending transactions.
    #[inline]
    pub(in crate::pipeline) fn admit(&mut self, bytes: usize) {
        assert!(
            !self.is_draining,
            "nothing is prepared after the end of a large session until that is applied"
        );
        self.admitted += (ENTRY_BYTES + bytes) as u64;
    }

    pub(in crate::pipeline) const fn sums(&self) -> WriteSums {
        WriteSums { admitted: self.admitted, applied: self.applied }
    }

    pub(in crate::pipeline) const fn set_room(&mut self, bytes: u64) {
        self.room_bytes = bytes;
    }

    /// Sets the limit for the admitted bytes. Its cause is a snapshot's credit, unless `awaits_voter` names
    /// one.
    pub(in crate::pipeline) fn set_admitted_max(&mut self, bytes: u64, awaits_voter: Option<Pause>) {
        (self.admitted_max, self.pause_at_max) = (bytes, awaits_voter.unwrap_or(Pause::SlowSnapshot));
    }

    /// Whether the queued writes could use up a credit, here or on this learner's leader.
    pub(in crate::pipeline) const fn is_braking(&self, now_ms: u64) -> bool {
        let credit_bytes = self.admitted_max.saturating_sub(self.admitted);
        credit_bytes < self.queued_bytes_max || now_ms < self.leader_brakes_until_ms
    }

    pub(in crate::pipeline) const fn note_leader_brakes(&mut self, now_ms: u64) {
        self.leader_brakes_until_ms = now_ms + VALID_MS;
    }

    /// Admits nothing more until everything is applied.
    pub(in crate::pipeline) const fn drain(&mut self) {
        self.is_draining = true;
    }

    /// Releases the budget of applied transactions. Called once a turn, before requests are taken.
    pub(in crate::pipeline) fn release(&mut self, last_ordered: Zxid, last_applied: Zxid) {
        if last_ordered == last_applied {
            self.turns.clear();
            (self.applied, self.is_draining) = (self.admitted, false);
            return;
        }
        if self.turns.back().map_or(self.applied, |(_, admitted)| *admitted) < self.admitted {
            self.turns.push_back((last_ordered, self.admitted));
        }
        while let Some((_, admitted)) = self.turns.pop_front_if(|(last, _)| *last <= last_applied) {
            self.applied = admitted;
        }
    }

    /// Checks the send queues that are longer than `link_resume_bytes`. Returns the links for which writes
    /// stop waiting now. Called once a turn, after [`release`](Self::release).
    pub(in crate::pipeline) fn watch_links(&mut self, queues: &[LinkQueue], now_ms: u64) -> Vec<LinkId> {
        self.links.watch(queues, self.admitted == self.applied, now_ms)
    }
}

/// Pauses writes for a follower that is slightly slower than the quorum, but not for a much slower one or a dead one.
///
/// The limit of writes in flight keeps the queues of the quorum's followers short. Any other follower drifts
/// behind, even on an equally fast link, until its queue overflows. So writes pause while a long queue
/// drains, until it has shrunk by that limit. While the quorum still has writes to commit, the pause costs
/// nothing. So only the time in which the quorum is idle is *charged* against [`LINK_WAIT_MS`].
///
/// The queue of a stalled link does not drain, so writes continue. That time is charged too. A follower that
/// resumes in time is waited for again, so a short stall during a burst does not disconnect it.
#[derive(Debug, Default)]
struct LinkThrottle {
    pause_bytes: usize,
    long_queues: Vec<LongQueue>,
    pauses_writes: bool,
    /// The used part of [`LINK_WAIT_MS`].
    charged_ms: u64,
    watched_ms: u64,
    /// These two describe the time since `watched_ms`.
    is_quorum_idle: bool,
    is_charged: bool,
}

/// A send queue that is longer than `link_resume_bytes`.
#[derive(Debug)]
struct LongQueue {
    link: LinkId,
    stage: Stage,
    sent_bytes: u64,
    /// The quorum's idle time since the link last sent anything. Other time does not count, because the links of a busy
    /// quorum may be just as slow.
    silent_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The queue has not reached `pause_bytes`.
    Growing,
    /// Writes pause, unless the link is stalled.
    Awaited,
    /// [`LINK_WAIT_MS`] was used up, so writes no longer wait for this queue.
    TooSlow,
}

impl LongQueue {
    fn update(&mut self, queue: &LinkQueue, idle_ms: u64, pause_bytes: usize) {
        self.silent_ms = if queue.sent_bytes == self.sent_bytes { self.silent_ms + idle_ms } else { 0 };
        self.sent_bytes = queue.sent_bytes;
        if self.stage == Stage::Growing && queue.queued_bytes >= pause_bytes {
            self.stage = Stage::Awaited;
        }
    }

    fn is_awaited(&self) -> bool {
        self.stage == Stage::Awaited
    }

    fn pauses_writes(&self) -> bool {
        self.is_awaited() && self.silent_ms < LINK_STALL_MS
    }
}

impl LinkThrottle {
    fn watch(&mut self, queues: &[LinkQueue], is_quorum_idle: bool, now_ms: u64) -> Vec<LinkId> {
        let elapsed_ms = now_ms.saturating_sub(self.watched_ms);
        self.charged_ms = match self.is_charged {
            true => (self.charged_ms + elapsed_ms).min(LINK_WAIT_MS),
            false => self.charged_ms.saturating_sub(elapsed_ms),
        };
        self.update_queues(queues, if self.is_quorum_idle { elapsed_ms } else { 0 });
        let mut timed_out = Vec::new();
        if self.charged_ms == LINK_WAIT_MS {
            for long in self.long_queues.iter_mut().filter(|long| long.is_awaited()) {
                long.stage = Stage::TooSlow;
                timed_out.push(long.link);
            }
        }
        self.pauses_writes = self.long_queues.iter().any(LongQueue::pauses_writes);
        self.is_charged = match self.pauses_writes {
            true => is_quorum_idle,
            false => self.long_queues.iter().any(LongQueue::is_awaited),
        };
        self.is_quorum_idle = is_quorum_idle;
        self.watched_ms = now_ms;
        timed_out
    }

    fn update_queues(&mut self, queues: &[LinkQueue], idle_ms: u64) {
        self.long_queues.retain(|long| queues.iter().any(|queue| queue.link == long.link));
        for queue in queues {
            match self.long_queues.iter_mut().find(|long| long.link == queue.link) {
                Some(long) => long.update(queue, idle_ms, self.pause_bytes),
                None => {
                    let mut long =
                        LongQueue { link: queue.link, stage: Stage::Growing, sent_bytes: 0, silent_ms: 0 };
                    long.update(queue, 0, self.pause_bytes);
                    self.long_queues.push(long);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: MemoryBudget = MemoryBudget::of(256 << 20);

    const RECORD_BYTES: usize = 100_000;

    /// Rates in bytes a millisecond. Busy clients offer a megabyte in each turn.
    const BUSY: usize = 1_000_000;
    const FAST: usize = 62_500;

    /// A socket takes data in steps.
    const STEP_BYTES: usize = 256 << 10;

    #[derive(Debug, Default)]
    struct Outcome {
        committed_bytes: usize,
        /// Of the second link.
        longest_queue_bytes: usize,
        is_too_slow: bool,
        /// The longest time for which no write was admitted, although the quorum was idle.
        longest_wait_ms: u64,
    }

    /// A leader with two links, for 10 s. The first link makes the quorum. The rate of the second one depends on the time.
    fn run(offered: usize, first: usize, second: impl Fn(u64) -> usize) -> Outcome {
        let (mut admission, mut outcome) = (WriteAdmission::new(BUDGET), Outcome::default());
        let (mut ordered, mut carried_bytes, mut wait_ms) = (0, 0, 0);
        for now_ms in 0..10_000 {
            let ordered_bytes = ordered * RECORD_BYTES;
            outcome.committed_bytes = (outcome.committed_bytes + first).min(ordered_bytes);
            carried_bytes = (carried_bytes + second(now_ms)).min(ordered_bytes);
            let sent_bytes = carried_bytes - carried_bytes % STEP_BYTES;
            let queued_bytes = ordered_bytes - sent_bytes;
            outcome.longest_queue_bytes = outcome.longest_queue_bytes.max(queued_bytes);

            admission.release(Zxid(ordered as i64), Zxid((outcome.committed_bytes / RECORD_BYTES) as i64));
            let queue = LinkQueue { link: LinkId(2), queued_bytes, sent_bytes: sent_bytes as u64 };
            let long = (queued_bytes > BUDGET.link_resume_bytes()).then_some(queue);
            outcome.is_too_slow |= !admission.watch_links(long.as_slice(), now_ms).is_empty();
            let pause = admission.pause();
            assert!(matches!(pause, None | Some(Pause::SlowFollower)), "{pause:?}");
            wait_ms = if pause.is_some() && admission.in_flight_bytes() == 0 { wait_ms + 1 } else { 0 };
            outcome.longest_wait_ms = outcome.longest_wait_ms.max(wait_ms);

            let due = (offered * now_ms as usize / RECORD_BYTES).min(ordered + BUSY / RECORD_BYTES);
            while ordered < due && !admission.is_full() && admission.pause().is_none() {
                admission.admit(RECORD_BYTES);
                ordered += 1;
            }
        }
        outcome
    }

    fn assert_stays_connected(outcome: &Outcome, spare_bytes: usize) {
        assert!(!outcome.is_too_slow, "{outcome:?}");
        let limit_bytes = BUDGET.link_queue_bytes(limits::FRAME_BYTES_DEFAULT) + spare_bytes;
        assert!(outcome.longest_queue_bytes < limit_bytes, "{outcome:?}");
    }

    /// Danger: the follower outside the quorum drifts behind until its link is closed. Or a very slow link
    /// counts as stalled between two socket writes.
    #[test]
    fn slightly_slower_follower_pauses_writes() {
        for (first, second) in
            [(FAST, 62_000), (FAST, 55_000), (FAST, 40_000), (5_000, 4_000), (2_000, 1_900)]
        {
            let outcome = run(BUSY, first, |_| second);
            assert_stays_connected(&outcome, 0);
            assert!(outcome.committed_bytes > second * 9_500, "{second}: {outcome:?}");
        }
    }

    /// Danger: after one short stall, a slightly slower follower is not waited for in the rest of the burst.
    #[test]
    fn follower_that_resumes_pauses_writes_again() {
        const STALL_MS: u64 = 250;
        for begin_ms in (2_000..3_000).step_by(50) {
            let stall = begin_ms..begin_ms + STALL_MS;
            let outcome = run(BUSY, FAST, |now_ms| if stall.contains(&now_ms) { 0 } else { 55_000 });
            // The writes during the stall may need spare memory.
            assert_stays_connected(&outcome, FAST * STALL_MS as usize);
        }
    }

    /// Danger: one follower with a bad link, or a stopped one, sets the pace of the whole ensemble.
    #[test]
    fn much_slower_follower_stops_pausing_writes() {
        for second in [0, 1_000, 12_500] {
            let outcome = run(BUSY, FAST, |_| second);
            assert!(outcome.is_too_slow, "{second}: {outcome:?}");
            assert!(outcome.committed_bytes > FAST * 8_000, "{second}: {outcome:?}");
        }
    }

    /// Danger: all writes stop for a queue that cannot shrink.
    #[test]
    fn dead_link_barely_pauses_writes() {
        let dies = |now_ms| if now_ms < 2_000 { 55_000 } else { 0 };
        // At 4 MiB/s the stall is evident before the queue is long.
        assert_eq!(run(4_194, FAST, dies).longest_wait_ms, 0);
        let outcome = run(BUSY, FAST, dies);
        assert!(outcome.longest_wait_ms <= LINK_STALL_MS, "{outcome:?}");
    }

    /// Danger: a write is prepared on top of a large closeSession, whose changes are not tracked as pending.
    #[test]
    fn draining_ends_when_everything_is_applied() {
        let mut admission = WriteAdmission::new(BUDGET);
        admission.admit(10);
        admission.admit(10);
        admission.drain();
        admission.release(Zxid(2), Zxid(1));
        assert_eq!(admission.pause(), Some(Pause::LargeSessionClose));
        admission.release(Zxid(2), Zxid(2));
        assert_eq!(admission.pause(), None);
    }

    /// Danger: an operator looks for a slow snapshot, and the tree is nearly full or a voter is missing.
    #[test]
    fn each_limit_has_its_own_pause() {
        for (room_bytes, admitted_max, awaits_voter, expected) in [
            (5000, 5000, None, None),
            (1000, 5000, None, Some(Pause::NearlyFullTree)),
            (5000, 1000, None, Some(Pause::SlowSnapshot)),
            (5000, 0, Some(Pause::AbsentVoter), Some(Pause::AbsentVoter)),
        ] {
            let mut admission = WriteAdmission::new(BUDGET);
            admission.admit(1000);
            admission.room_bytes = room_bytes;
            admission.set_admitted_max(admitted_max, awaits_voter);
            assert_eq!(admission.pause(), expected);
        }
    }
}
