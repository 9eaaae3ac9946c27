//! A leader's queues of forwarded requests. Learners are served round-robin, with equal amounts of work.

use crate::pipeline::replication::admission::{ENTRY_BYTES, work_of};
use std::collections::VecDeque;
use zkfast_wire::{OpCode, ServerId, quorum::BatchedRequest};
use zkfast_zab::LinkId;

/// The work after which the next learner has its turn ([`work_of`]).
const WORK_PER_TURN: usize = 32;

/// An emptied queue with space for more requests is freed.
const SPARE_CAPACITY_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct LearnerRequest {
    pub(super) link: LinkId,
    pub(super) request: BatchedRequest,
    /// The session has since moved to another server. This request must not be applied after the requests sent there.
    pub(super) has_moved: bool,
    /// The body was dropped for lack of memory, so the request will be refused.
    pub(super) is_shed: bool,
    /// Set if this entry is not a client's request, but a record that the leader adds.
    pub(super) record: Option<ResumeRecord>,
}

/// A transaction that the leader logs before a session is resumed on a learner.
#[derive(Clone, Copy, Debug)]
pub(super) enum ResumeRecord {
    /// The session [moves](super::moves) to this server.
    Move(ServerId),
    /// The session has a longer timeout than the log has.
    Timeout,
}

/// One queue for each learner that has requests. Reordering between learners is safe, because the network
/// could cause any such order too.
#[derive(Debug, Default)]
pub(super) struct LearnerQueues {
    /// No queue is empty. The first one is served now.
    queues: VecDeque<VecDeque<LearnerRequest>>,
    /// The work taken from the first queue in its current turn.
    work: usize,
    /// The memory of all queued requests.
    pub(super) bytes: usize,
    /// Emptied queues. Under load each queue empties many times a second, and growing a new one copies it.
    spares: Vec<VecDeque<LearnerRequest>>,
}

pub(super) fn work_of_forwarded(request: &BatchedRequest) -> usize {
    work_of(OpCode::from_i32(request.op).unwrap_or(OpCode::Error), request.body.len())
}

fn bytes_of(queued: &LearnerRequest) -> usize {
    ENTRY_BYTES + queued.request.body.len()
}

impl LearnerQueues {
    #[inline]
    pub(super) fn push(&mut self, queued: LearnerRequest) {
        self.bytes += bytes_of(&queued);
        match self.queues.iter_mut().find(|queue| queue[0].link == queued.link) {
            Some(queue) => queue.push_back(queued),
            None => {
                let mut queue = self.spares.pop().unwrap_or_default();
                queue.push_back(queued);
                self.queues.push_back(queue);
            }
        }
    }

    /// The requests of the learner whose turn it is.
    #[inline]
    pub(super) fn current(&self) -> Option<&VecDeque<LearnerRequest>> {
        self.queues.front()
    }

    #[inline(always)]
    pub(super) fn pop(&mut self) -> Option<LearnerRequest> {
        let queue = self.queues.front_mut()?;
        let queued = queue.pop_front().expect("no queue is empty");
        self.bytes -= bytes_of(&queued);
        self.work += work_of_forwarded(&queued.request);
        if queue.is_empty() {
            self.recycle_current();
            self.work = 0;
        } else if self.work >= WORK_PER_TURN {
            self.queues.rotate_left(1);
            self.work = 0;
        }
        Some(queued)
    }

    fn recycle_current(&mut self) {
        let emptied = self.queues.pop_front();
        self.spares.extend(emptied.filter(|queue| queue.capacity() <= SPARE_CAPACITY_MAX));
    }

    /// Whether the next request is the first of a learner's turn.
    #[inline]
    pub(super) const fn is_new_turn(&self) -> bool {
        self.work == 0
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        self.queues.retain(|queue| queue[0].link != link);
        self.bytes = self.queues.iter().flatten().map(bytes_of).sum();
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut LearnerRequest> {
        self.queues.iter_mut().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::SessionId;

    /// Danger: the clients of one learner wait for all the large writes that another one has forwarded.
    #[test]
    fn learners_take_turns_and_each_keeps_its_order() {
        let mut queues = LearnerQueues::default();
        for (link, cxids, body_bytes) in [(1, 0..3, 1 << 20), (2, 3..43, 100)] {
            for cxid in cxids {
                let (op, body) = (OpCode::SetData.to_i32(), vec![0; body_bytes].into());
                let request = BatchedRequest { session: SessionId(1), cxid, op, body, identities: [].into() };
                let link = LinkId(link);
                queues.push(LearnerRequest { link, request, has_moved: false, is_shed: false, record: None });
            }
        }
        let order: Vec<i32> = std::iter::from_fn(|| queues.pop()).map(|queued| queued.request.cxid).collect();
        let expected: Vec<i32> = [0..1, 3..35, 1..2, 35..43, 2..3].into_iter().flatten().collect();
        assert_eq!((order, queues.bytes), (expected, 0));
    }
}
