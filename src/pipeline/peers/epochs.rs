//! Writes acceptedEpoch and currentEpoch, in the order of their effects.
//!
//! A helper thread writes, and the pipeline waits for it only briefly. Otherwise a hung `dataDir` would block
//! a candidate or its follower, and the other servers would wait for it until initLimit.

use super::Peers;
use crate::{
    peers::PeerLinks,
    pipeline::{
        context::TurnContext, disk::log_writer::PAUSE_MS_MIN, fatal::or_exit, options::LogDisk,
        owners::Owners, peers::committed_to_store,
    },
    runtime::background::BackgroundTasks,
};
use std::{
    collections::VecDeque,
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    time::Duration,
};
use zkfast_storage::{
    epochs::{self, EpochError},
    member_mark,
};
use zkfast_wire::Epoch;
use zkfast_zab::{EpochFile, Event};

/// How long the pipeline waits for a write. The end of a slower write is detected at a tick of `zab`.
const WAIT: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct EpochWriter {
    /// The unfinished writes. A role waits for each write, so there is at most one for each role since ended.
    queue: VecDeque<(EpochFile, Epoch)>,
    /// The result of the first queued write, and when that write began.
    running: Option<(Receiver<Result<(), EpochError>>, u64)>,
    pub(super) last_write_ms: u64,
}

impl EpochWriter {
    pub(super) fn is_busy(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn writing_since_ms(&self) -> Option<u64> {
        self.running.as_ref().map(|(_, begun_ms)| *begun_ms)
    }

    /// Returns the oldest write, if it is durable within `wait`. Ends the process if it fails.
    pub(super) fn take_written(
        &mut self,
        context: &TurnContext,
        tasks: BackgroundTasks,
        wait: Duration,
    ) -> Option<(EpochFile, Epoch)> {
        let next = *self.queue.front()?;
        let (result, begun_ms) = self.running.get_or_insert_with(|| start(context, tasks, next));
        match result.recv_timeout(wait) {
            Ok(written) => or_exit("an epoch cannot be stored", written),
            Err(RecvTimeoutError::Timeout) => return None,
            Err(RecvTimeoutError::Disconnected) => unreachable!("the thread sends its result"),
        }
        let elapsed_ms = context.clock.now_ms() - *begun_ms;
        if elapsed_ms >= PAUSE_MS_MIN {
            log::warn!(
                "storing the new epoch took {elapsed_ms} ms, and an election waits for 3 such writes. No data is \
                 affected. Check the disk of dataDir"
            );
        }
        (self.running, self.last_write_ms) = (None, elapsed_ms);
        self.queue.pop_front()
    }
}

/// Starts a write on a helper thread. Returns the channel for its result, and its start time.
fn start(
    context: &TurnContext,
    tasks: BackgroundTasks,
    (file, epoch): (EpochFile, Epoch),
) -> (Receiver<Result<(), EpochError>>, u64) {
    let file = match file {
        EpochFile::Accepted => epochs::EpochFile::Accepted,
        EpochFile::Current => epochs::EpochFile::Current,
    };
    let (directory, begun_ms) = (context.options.dirs.snapshots.clone(), context.clock.now_ms());
    let (sender, receiver) = channel();
    tasks.start_or_run("epoch", move || {
        let written = epochs::write(&directory, file, epoch);
        // The member acknowledges no write before it has stored currentEpoch.
        if written.is_ok() && file == epochs::EpochFile::Current {
            member_mark::write(&directory);
        }
        drop(sender.send(written));
    });
    (receiver, begun_ms)
}

impl<L: PeerLinks> Peers<L> {
    /// Carries out [`Effect::SaveEpoch`](zkfast_zab::Effect::SaveEpoch).
    pub(super) fn save_epoch<F: LogDisk>(&mut self, owners: &mut Owners<F>, file: EpochFile, epoch: Epoch) {
        let Owners { context, log, store, .. } = owners;
        let health = store.replication.node().data().health();
        if health.condition.is_recovering() {
            or_exit("this member's state cannot be stored", self.health.store(context, health));
        } else if self.health.is_recovering_on_disk() {
            // The member has recovered. The old committed zxid would make the next start suspect a loss
            // again.
            self.proof.store_now(
                &context.options.dirs.snapshots,
                committed_to_store(&store.replication, log.durable()),
            );
        }
        self.epochs.queue.push_back((file, epoch));
        self.report_epochs(owners, WAIT);
    }

    /// Queues an event for each write that ends within `wait`.
    pub(super) fn report_epochs<F: LogDisk>(&mut self, owners: &mut Owners<F>, wait: Duration) {
        let Owners { context, store, .. } = owners;
        while let Some((file, epoch)) = self.epochs.take_written(context, self.tasks, wait) {
            if !self.epochs.is_busy() {
                // If the old health stays on disk, the next start merely fetches another snapshot.
                let _ = self.health.store(context, store.replication.node().data().health());
            }
            store.replication.queue(Event::EpochSaved { file, epoch });
        }
    }
}
