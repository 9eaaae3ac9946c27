//! The lanes to and from the client cores. Every core gets each batch of committed transactions, and its own answers
//! in between.
//!
//! A batch has one **step** for each transaction: its changes, and the answer to its client. Each core
//! receives its deliveries in order. Deliveries that do not fit into a lane wait in that core's **overflow**.
//! [`port`] handles stalled cores.

mod port;
#[cfg(test)]
mod tests;

use crate::{
    pipeline::{memory::readers::CHECKS_PER_BUDGET, options::PipelineLanes, pause::Pause},
    runtime::{
        delivery::{CloseReason, CommitBatch, Delivery, Step},
        gather::{Gather, Inquirer, Rows},
        reply_address::{ConnectionId, ReplyAddress},
        submission::{Submission, Touched},
    },
};
use port::CorePort;
use std::{collections::VecDeque, sync::Arc};
use zkfast_config::MemoryBudget;
use zkfast_mutation::Mutation;
use zkfast_tree::{Answer, Changes, Tree, prefetch_next_write};
use zkfast_wire::Zxid;

/// Memory that is kept for a core that lags or is stalled, without a memory limit; bytes.
pub(in crate::pipeline) const KEPT_BYTES: u64 = MemoryBudget::UNLIMITED.old_version_bytes() as u64;

/// The number of sent batches whose memory is kept for reuse. If a core lags by more, new ones are allocated.
const BATCHES_KEPT: usize = 16;

/// The interval between checks of the cores' progress.
const CHECK_MS: u64 = 100;

/// The most time that one check counts as a stall. The pipeline sleeps for at most 50 ms, so a longer gap may be a
/// pause of the whole process.
const CHECK_MS_MAX: u64 = CHECK_MS + 50;

/// Owns the pipeline's ends of all lanes, and the batch that is being built.
#[derive(Default)]
pub(in crate::pipeline) struct Fanout {
    cores: Vec<CorePort>,
    steps: Vec<Step>,
    /// The sent batches, oldest first. Their memory is reused when all cores have dropped them.
    sent: VecDeque<Arc<CommitBatch>>,
    /// The last check of whether all cores run: milliseconds of the server's clock, and applied bytes.
    checked_at: (u64, u64),
    /// Memory that is kept for a core that lags or is stalled, bytes.
    pub(in crate::pipeline) kept_bytes_max: u64,
    /// A core lags by `kept_bytes_max`, so no more transactions are taken.
    pub(in crate::pipeline) is_lagging: bool,
    /// The pipeline waits for a stalled core, which may be reading old versions.
    pub(in crate::pipeline) awaits_core: bool,
    /// The last view sent to the cores while no client was served.
    idle_view: Zxid,
}

impl Fanout {
    /// For cores whose readers are at `view`.
    pub(in crate::pipeline) fn new(lanes: Vec<PipelineLanes>, view: Zxid) -> Self {
        let cores = lanes.into_iter().map(CorePort::new).collect();
        Self { cores, kept_bytes_max: KEPT_BYTES, idle_view: view, ..Self::default() }
    }

    pub(in crate::pipeline) fn core_count(&self) -> usize {
        self.cores.len()
    }

    // From the cores

    pub(in crate::pipeline) fn next_submission(&self, core: usize) -> Option<Submission> {
        self.cores[core].lanes.submissions.pop()
    }

    pub(in crate::pipeline) fn has_submissions(&self) -> bool {
        (0..self.cores.len()).any(|core| self.has_submissions_of(core))
    }

    pub(in crate::pipeline) fn has_submissions_of(&self, core: usize) -> bool {
        !self.cores[core].lanes.submissions.is_empty()
    }

    /// The next session touches of a core. `now_ms` is only called if there are some.
    pub(in crate::pipeline) fn next_touches(
        &mut self,
        core: usize,
        now_ms: impl FnOnce() -> u64,
    ) -> Option<Vec<Touched>> {
        let core = &mut self.cores[core];
        let touches = core.lanes.touches.pop()?;
        core.touched_ms = now_ms();
        Some(touches)
    }

    /// Whether a core's lane holds all of its touches. A core keeps those that do not fit.
    pub(in crate::pipeline) fn has_all_touches(&self, core: usize) -> bool {
        self.cores[core].lanes.touches.is_complete()
    }

    /// Wakes a core whose touches did not fit, unless it has sent none for `limit_ms`. Returns whether it
    /// did.
    pub(in crate::pipeline) fn request_touches(&mut self, core: usize, now_ms: u64, limit_ms: u64) -> bool {
        let core = &mut self.cores[core];
        let is_in_time = now_ms < core.touched_ms + limit_ms;
        core.must_wake |= is_in_time;
        is_in_time
    }

    /// Whether the core has yet to confirm the end of the previous role. Its requests are dropped until then.
    pub(in crate::pipeline) fn awaits_stop_ack(&self, core: usize) -> bool {
        self.cores[core].awaits_stop_ack
    }

    /// Records that a core has closed its connections. A core that was evicted meanwhile must confirm again.
    pub(in crate::pipeline) fn note_stop_ack(&mut self, core: usize) {
        self.cores[core].awaits_stop_ack = self.cores[core].is_evicted();
    }

    // To one core

    /// Sends a delivery to a connection's core, and wakes that core.
    pub(in crate::pipeline) fn send(&mut self, connection: ConnectionId, delivery: Delivery) {
        self.send_to_core(connection.core.into(), delivery);
    }

    pub(in crate::pipeline) fn send_to_core(&mut self, core: usize, delivery: Delivery) {
        self.cores[core].push_and_wake(delivery);
    }

    pub(in crate::pipeline) fn close(&mut self, connection: ConnectionId, reason: CloseReason) {
        self.send(connection, Delivery::Close { connection, reason });
    }

    // To all cores

    pub(in crate::pipeline) fn send_to_each(&mut self, mut delivery: impl FnMut(u16) -> Delivery) {
        for (core, index) in self.cores.iter_mut().zip(0..) {
            core.push_and_wake(delivery(index));
        }
    }

    /// Tells every core to close its connections. Until a core has confirmed that, its requests are dropped.
    pub(in crate::pipeline) fn stop_serving(&mut self) {
        for core in &mut self.cores {
            core.awaits_stop_ack = !Mutation::FormerRoleObeyed.is_on();
            core.push_and_wake(Delivery::StopServing);
        }
    }

    /// Records the view of the cores' current or next readers.
    pub(in crate::pipeline) const fn note_view(&mut self, view: Zxid) {
        self.idle_view = view;
    }

    /// While no client is served, moves the cores' views along with the tree, so that old versions can be freed.
    pub(in crate::pipeline) fn advance_view(&mut self, view: Zxid) {
        if self.idle_view >= view {
            return;
        }
        self.idle_view = view;
        for core in &mut self.cores {
            core.push(Delivery::View(view));
            core.must_wake |= core.lanes.deliveries.is_quarter_full();
        }
    }

    /// Requests every core's rows of a four-letter command.
    pub(in crate::pipeline) fn gather(&mut self, gather: Arc<Gather>) {
        for core in &mut self.cores {
            // A stalled core is left out. The last rows to be added complete the answer.
            if !core.is_stalled() {
                core.push_and_wake(Delivery::Gather(gather.clone()));
            } else if gather.add(Rows::default()) {
                return self.return_gathered(gather);
            }
        }
    }

    /// Returns the complete rows of a command to the connection or thread that has requested them.
    pub(in crate::pipeline) fn return_gathered(&mut self, gather: Arc<Gather>) {
        match gather.inquirer() {
            Inquirer::Connection(connection) => self.send(*connection, Delivery::Gathered(gather)),
            Inquirer::Thread(wake) => wake(),
        }
    }

    // Batches

    #[inline]
    pub(in crate::pipeline) fn add_step(&mut self, step: Step) {
        if let Some((reply_to, _)) = &step.answer {
            self.cores[usize::from(reply_to.connection.core)].must_wake = true;
        }
        if step.closed_session.is_some() {
            // Any core may hold its connection, and must close it now.
            self.cores.iter_mut().for_each(|core| core.must_wake = true);
        }
        self.steps.push(step);
    }

    /// Adds the step of a transaction that opens and closes no session, to be filled in place.
    #[inline(always)]
    pub(in crate::pipeline) fn add_blank_step(
        &mut self,
        zxid: Zxid,
        reply_to: Option<ReplyAddress>,
    ) -> &mut Step {
        if let Some(reply_to) = reply_to {
            self.cores[usize::from(reply_to.connection.core)].must_wake = true;
        }
        // Unlike `push`, this builds the step in place.
        self.steps.resize_with(self.steps.len() + 1, || Step {
            zxid,
            changes: Changes::new(),
            answer: reply_to.map(|reply_to| (reply_to, Answer::Empty)),
            opened_session: None,
            closed_session: None,
        });
        let step = self.steps.last_mut().expect("just added");
        prefetch_next_write(step);
        step
    }

    pub(in crate::pipeline) fn step_count(&self) -> usize {
        self.steps.len()
    }

    /// Pushes the steps collected so far to every core as one batch, and notes which cores it concerns.
    pub(in crate::pipeline) fn push_batch(&mut self, tree: &Tree) {
        if self.steps.is_empty() {
            return;
        }
        let batch = Arc::new(CommitBatch { steps: std::mem::take(&mut self.steps) });
        self.steps = self.recycled_steps();
        self.sent.push_back(Arc::clone(&batch));
        // Mark the other lanes as incomplete first, so that their cores take no requests. This thread may be
        // preempted between two pushes, while the first core's clients already see the batch.
        self.cores.iter().skip(1).for_each(|core| core.lanes.deliveries.mark_incomplete());
        for core in &mut self.cores {
            core.push(Delivery::Batch(Arc::clone(&batch)));
        }
        // The cores' watch masks are read after the pushes. A core that sets its mask too late to be woken
        // finds the batch in its lane before it sleeps.
        let bit = |index: usize| 1_u64 << index.min(63);
        let woken = self.cores.iter().enumerate().filter(|(_, core)| core.must_wake);
        let woken = woken.fold(0, |woken, (index, _)| woken | bit(index));
        let changes = batch.steps.iter().flat_map(|step| &step.changes);
        let interested = tree.interested_cores(changes, woken);
        for (index, core) in self.cores.iter_mut().enumerate() {
            core.must_wake |= interested & bit(index) != 0 || core.lanes.deliveries.is_quarter_full();
        }
    }

    /// Reuses the memory of a batch that all cores have dropped. New batches, freed by other cores, would
    /// cause constant page faults: 1/7 of the pipeline's time under load.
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

    #[cfg(test)]
    pub(in crate::pipeline) fn sent_step_count(&self) -> usize {
        self.sent.iter().map(|batch| batch.steps.len()).sum()
    }

    /// Wakes the cores that this turn's deliveries concern.
    pub(in crate::pipeline) fn wake(&mut self) {
        for core in &mut self.cores {
            if std::mem::take(&mut core.must_wake) {
                core.lanes.deliveries.ring();
            }
        }
    }

    /// Wakes all cores, so that they move to the latest view.
    pub(in crate::pipeline) fn wake_all(&mut self) {
        self.cores.iter_mut().for_each(|core| core.lanes.deliveries.ring());
    }

    // Cores that lag or stall

    pub(in crate::pipeline) fn overflow_count(&self) -> usize {
        self.cores.iter().map(CorePort::overflow_count).sum()
    }

    /// Whether a core's overflow is so long that no submission should be taken.
    pub(in crate::pipeline) fn has_overflow(&self) -> bool {
        self.cores.iter().any(CorePort::is_full)
    }

    /// The pause for a core that lags, in bytes or in deliveries.
    #[inline]
    pub(in crate::pipeline) fn pause(&self) -> Option<Pause> {
        let is_behind = self.is_lagging || self.has_overflow() && !Mutation::OverflowUnbounded.is_on();
        is_behind.then_some(Pause::SlowClientCore)
    }

    /// Whether some overflow would fit into its lane now.
    pub(in crate::pipeline) fn can_push_overflow(&self) -> bool {
        self.cores.iter().any(|core| core.overflow_count() > 0 && core.lanes.deliveries.room() > 0)
    }

    /// Moves overflow into the lanes, and evicts stalled cores, once a turn. Returns whether any delivery
    /// moved.
    pub(in crate::pipeline) fn watch_cores(&mut self, tree: &Tree, applied_bytes: u64, now_ms: u64) -> bool {
        let (checked_ms, checked_bytes) = self.checked_at;
        let elapsed_ms = now_ms - checked_ms;
        let is_check_due = elapsed_ms >= CHECK_MS
            || applied_bytes - checked_bytes >= self.kept_bytes_max / CHECKS_PER_BUDGET;
        if is_check_due {
            self.checked_at = (now_ms, applied_bytes);
            // Free the steps of finished batches, whose records and changes can be large.
            self.sent.iter_mut().filter_map(Arc::get_mut).for_each(|batch| batch.steps.clear());
        }
        if is_check_due || self.is_lagging {
            let lags = self.cores.iter_mut().map(|core| core.lag_bytes(applied_bytes, self.kept_bytes_max));
            self.is_lagging = lags.max() >= Some(self.kept_bytes_max);
        }
        let mut has_moved = false;
        for index in 0..self.cores.len() as u16 {
            let core = &mut self.cores[usize::from(index)];
            has_moved |= core.push_overflow();
            if is_check_due && !core.is_evicted() {
                core.watch_progress(index, elapsed_ms.min(CHECK_MS_MAX));
            }
            if core.is_evicted() {
                if let Some(is_awaited) = core.watch_evicted(index, tree, applied_bytes, self.kept_bytes_max)
                {
                    self.set_awaited(index, is_awaited);
                }
            } else if is_check_due && core.must_evict(applied_bytes, self.kept_bytes_max) {
                for delivery in core.evict(index, tree, applied_bytes) {
                    if let Delivery::Gather(gather) = delivery
                        && gather.add(Rows::default())
                    {
                        self.return_gathered(gather);
                    }
                }
            }
        }
        has_moved
    }

    fn set_awaited(&mut self, index: u16, is_awaited: bool) {
        if !std::mem::replace(&mut self.awaits_core, is_awaited) && is_awaited {
            log::error!(
                "client core {index} still does not run, and {} MiB are kept for it: this server waits for it, and takes no \
                 requests until then",
                self.kept_bytes_max >> 20
            );
        }
    }

    pub(in crate::pipeline) fn is_evicted(&self, core: usize) -> bool {
        self.cores[core].is_evicted()
    }

    /// Reinstates an evicted core that runs again. Returns false after a duplicate notice.
    pub(in crate::pipeline) fn reinstate(&mut self, core: usize, applied_bytes: u64) -> bool {
        let was_evicted = self.is_evicted(core);
        if was_evicted {
            self.cores[core].reinstate(applied_bytes);
            log::info!(
                "client core {core} runs again after a stall; its clients are disconnected and can reconnect"
            );
            self.awaits_core = false;
        }
        was_evicted
    }

    /// Sends the cores a stop message. Returns whether it has reached every lane.
    pub(in crate::pipeline) fn stop_cores(&mut self) -> bool {
        self.cores.retain_mut(|core| {
            let is_notified = core.lanes.deliveries.push(Delivery::Stop).is_ok();
            core.lanes.deliveries.ring();
            !is_notified
        });
        self.cores.is_empty()
    }

    pub(in crate::pipeline) fn check(&self) {
        self.cores.iter().for_each(CorePort::check);
        assert!(self.sent.len() <= BATCHES_KEPT + 1);
        assert!(!self.awaits_core || self.cores.iter().any(CorePort::is_evicted));
    }
}
