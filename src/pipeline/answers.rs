//! What the client cores are told: batches of committed transactions, and the answers that stand between them.

use super::{
    Duty, LogDisk, Pipeline,
    questions::{LaterAnswer, Queued},
};
use crate::{
    cores::messages::{CloseReason, CommitBatch, ConnectionId, Delivery, Step},
    lapse::Lapse,
};
use std::sync::{
    Arc,
    atomic::{Ordering, fence},
};

/// Sent batches whose memory waits for being used again. A core that lags by more than this many batches costs some
/// allocations.
const BATCHES_KEPT: usize = 16;

impl<F: LogDisk> Pipeline<F> {
    /// Answers behind everything that was asked of this server before.
    pub(super) fn answer_in_turn(&mut self, answer: LaterAnswer) {
        match self.duty {
            Duty::Orders => {
                let behind = self.pending.back().map_or_else(|| self.tree.last_applied(), |last| last.zxid);
                self.waiting.push_back(Queued { behind, answer });
            }
            Duty::Forwards => self.answer_behind_forwarded(answer),
            Duty::ReadsAlone | Duty::Idle => self.answer_now(answer),
        }
    }

    /// Answers from the tree as it is now.
    pub(super) fn answer_now(&mut self, answer: LaterAnswer) {
        let connection = answer.asker().connection;
        if let Some(delivery) = self.delivery(answer) {
            self.tell(connection, delivery);
        }
    }

    /// Tells a connection's core something that somebody waits for.
    pub(super) fn tell(&mut self, connection: ConnectionId, delivery: Delivery) {
        self.cores[usize::from(connection.core)].push_and_kick(delivery);
    }

    /// What the client core is told, if anybody waits for it.
    pub(super) fn delivery(&self, answer: LaterAnswer) -> Option<Delivery> {
        Some(match answer {
            LaterAnswer::Synced { asker, .. } => Delivery::Synced { asker },
            // Its end was ordered ahead of this.
            LaterAnswer::Resumed { connection, session, .. } if !self.is_known(session) => {
                Delivery::Refused { connection }
            }
            LaterAnswer::Resumed { connection, session, timeout_ms } => {
                Delivery::Resumed { connection, session, timeout_ms }
            }
            LaterAnswer::Ended { connection, session }
                if self.is_known(session) && !Lapse::EndToldEarly.is_on() =>
            {
                Delivery::Close { connection, reason: CloseReason::Undecided }
            }
            LaterAnswer::Ended { connection, .. } => Delivery::Refused { connection },
            // OP25.
            LaterAnswer::Ephemerals { asker, session, prefix } => {
                let paths = self.tree.ephemerals_of(session).filter(|path| path.starts_with(&*prefix));
                Delivery::Ephemerals { asker, paths: paths.map(Box::from).collect() }
            }
            LaterAnswer::LocalClosed { asker, session } => Delivery::LocalClosed { asker, session },
            LaterAnswer::Failed { asker, code } => Delivery::Failed { asker, code },
            LaterAnswer::Doubt { .. } => return None,
        })
    }

    /// Answers what waited for everything ahead of it to be applied. Called when the batch with all that has been
    /// pushed and nothing later has, so that the answer stands in the lane just where it stands in the order.
    pub(super) fn answer_waiting(&mut self) {
        let applied = self.tree.last_applied();
        while let Some(queued) = self.waiting.pop_front_if(|queued| queued.behind <= applied) {
            self.answer_now(queued.answer);
        }
    }

    /// Gives every core what this turn made, then wakes those whom it concerns.
    pub(super) fn send_batch(&mut self) {
        self.push_batch();
        self.answer_waiting();
        for core in &mut self.cores {
            if std::mem::take(&mut core.kick) {
                core.lanes.deliveries.ring();
            }
        }
    }

    /// Pushes the steps made so far to every core as one batch, and notes whom it concerns.
    pub(super) fn push_batch(&mut self) {
        if self.steps.is_empty() {
            return;
        }
        let batch = Arc::new(CommitBatch { steps: std::mem::take(&mut self.steps) });
        self.steps = self.recycled_steps();
        self.sent.push_back(Arc::clone(&batch));
        // This thread may lose its CPU between two lanes, while the first core's clients are answered.
        self.cores.iter().skip(1).for_each(|core| core.lanes.deliveries.owe());
        for core in &mut self.cores {
            core.push(Delivery::Batch(Arc::clone(&batch)));
        }
        // Push to every lane, fence, read the masks, ring: a core that set its mask too late to be rung finds the batch
        // in its lane before it reads.
        fence(Ordering::SeqCst);
        let bit = |index: usize| 1_u64 << index.min(63);
        let kicked = self.cores.iter().enumerate().filter(|(_, core)| core.kick);
        let kicked = kicked.fold(0, |kicked, (index, _)| kicked | bit(index));
        let changes = batch.steps.iter().flat_map(|step| &step.changes);
        let interested = self.tree.interested_cores(changes, kicked);
        for (index, core) in self.cores.iter_mut().enumerate() {
            core.kick |= interested & bit(index) != 0 || core.lanes.deliveries.is_quarter_full();
        }
    }

    /// Memory of a batch that every core is through with. To make a new one for each batch, freed by another core, had
    /// the pipeline fault in fresh pages all the time: a seventh of its time under load.
    fn recycled_steps(&mut self) -> Vec<Step> {
        while self.sent.len() > BATCHES_KEPT {
            self.sent.pop_front();
        }
        match self.sent.front_mut().map(Arc::get_mut) {
            Some(Some(batch)) => {
                let mut steps = std::mem::take(&mut batch.steps);
                self.sent.pop_front();
                steps.clear();
                steps
            }
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cores::lanes::{lane, mute_doorbell},
        pipeline::{
            CoreLanes,
            fixture::{Fixture, zxid},
            ports::CorePort,
        },
    };

    /// Danger: the first core has answered from a batch, and the last one, which it has not reached yet, takes a read.
    #[test]
    fn a_batch_that_one_lane_has_is_in_the_others_or_owed() {
        const BATCHES: usize = 2000;
        let mut fixture = Fixture::new(1);
        let (pipeline, (bell, _)) = (&mut fixture.pipeline, mute_doorbell());
        let port = |_| {
            let (deliveries, end) = lane(BATCHES, bell.clone());
            let (touches, submissions) = (lane(1, bell.clone()).1, lane(1, bell.clone()).1);
            (CorePort::new(CoreLanes { touches, submissions, deliveries }), end)
        };
        let ends: Vec<_>;
        (pipeline.cores, ends) = (0..64).map(port).unzip();
        let cores = std::thread::spawn(move || {
            let (mut first, mut last) = (0, 0);
            while last < BATCHES {
                first += std::iter::from_fn(|| ends[0].pop()).count();
                let is_whole = ends[63].is_whole();
                last += std::iter::from_fn(|| ends[63].pop()).count();
                assert!(last >= first || !is_whole, "{last} of {first}");
            }
        });
        for _ in 0..BATCHES {
            let changes = zkfast_tree::Changes::default();
            pipeline.steps.push(Step {
                zxid: zxid(1),
                changes,
                answer: None,
                opened_session: None,
                closed_session: None,
            });
            pipeline.push_batch();
        }
        cores.join().expect("no lane lacks a batch unsaid");
    }
}
