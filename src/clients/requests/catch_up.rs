//! Lets a client core serve other connections while it fires the events of a large transaction.
//!
//! Such a transaction is set aside in the backlog, and the view moves on. The connections that it concerns
//! are *behind* until the backlog is empty. One rule keeps the order: **a connection that is behind gets its
//! events and answers only from the backlog, and none of its requests begins.** So it receives them in the
//! order of the lane, each with its own zxid. The backlog fires no watch of the other connections, which may
//! have set theirs after the change.
//!
//! If the view must not pass an entry, or the backlog is full, the lane and all requests wait.

use crate::{
    clients::{
        core::Core,
        flow::bounds,
        lanes::{
            backlog::{BacklogChanges, BacklogEntry, EventBacklog, Round},
            downlink::BatchRest,
        },
        watches::audience::{EventAudience, Recipients},
    },
    runtime::{
        delivery::{CloseReason, CommitBatch, Delivery},
        reply_address::ConnectionId,
    },
};
use std::sync::Arc;

/// A transaction is large if it is unfinished after this much work, counted in watches, in one turn.
fn large_work() -> usize {
    bounds::watches_per_turn() / 2
}

/// The work on the backlog in one turn. The write of a connection that is not behind waits for up to 3 such
/// turns.
fn backlog_work() -> usize {
    bounds::watches_per_turn() / 2
}

/// The most large transactions in one backlog. Each keeps its batch in memory.
const ROUNDS_MAX: Round = 16;

/// Watchers are flushed once in this many turns. A send to each in every turn would cost as much as the
/// events.
const TURNS_PER_FLUSH: usize = 16;

impl Core {
    /// Leaves the rest of a batch to the next turn. If its unfinished transaction is large by the `work` that
    /// it has taken in this turn, that transaction moves to the backlog.
    #[cold]
    pub(super) fn interrupt(&mut self, mut rest: BatchRest, work: usize) {
        let has_room = self.watches.audience.round < ROUNDS_MAX && !self.downlink.backlog.blocks_lane;
        if work >= large_work() && has_room {
            self.set_aside(&rest);
            rest.is_set_aside = true;
        }
        self.downlink.rest = Some(rest);
    }

    fn set_aside(&mut self, rest: &BatchRest) {
        let step = &rest.batch.steps[rest.step];
        self.watches.audience.begin_round();
        self.downlink.backlog.entries.push_back(BacklogEntry::Events {
            zxid: step.zxid,
            changes: BacklogChanges::Shared { batch: Arc::clone(&rest.batch), step: rest.step },
            next: rest.change,
            round: self.watches.audience.round,
        });
        // The writer waits for its events. Otherwise it could cause them faster than they are fired.
        if let Some((reply_to, _)) = &step.answer
            && self.needs_views(reply_to.connection) == Some(false)
        {
            self.watches.audience.keep_behind(reply_to.connection.slot);
        }
    }

    /// Records the watched paths that a transaction in the backlog triggers, as far as this turn allows.
    #[cold]
    pub(super) fn note_set_aside(&mut self, rest: &mut BatchRest) {
        let changes = &rest.batch.steps[rest.step].changes;
        rest.change += self.fanout(Recipients::Current).note_changes(&changes[rest.change..]);
        rest.is_set_aside = rest.change < changes.len();
    }

    /// Whether the view must stop at each of the connection's writes, for the replies in its queue. `None`
    /// unless it is an open connection of this core.
    fn needs_views(&mut self, id: ConnectionId) -> Option<bool> {
        if id.core != self.index() {
            return None;
        }
        let connection = self.connections.get(id).filter(|connection| !connection.is_ending())?;
        Some(connection.outstanding.needs_views())
    }

    /// Whether an answer for this connection belongs in the backlog. If so, the caller must add it.
    fn must_defer_for(&mut self, id: ConnectionId) -> bool {
        if id.core != self.index() || !self.watches.is_behind(id) {
            return false;
        }
        let Some(needs_views) = self.needs_views(id) else { return false };
        self.watches.audience.keep_behind(id.slot);
        if needs_views {
            self.downlink.backlog.blocks_lane = true;
        }
        true
    }

    /// Answers a transaction while there is a backlog, or adds its answer to the backlog.
    #[cold]
    pub(super) fn finish_or_defer(&mut self, batch: &Arc<CommitBatch>, index: usize) {
        let step = &batch.steps[index];
        if step.answer.as_ref().is_some_and(|(reply_to, _)| self.must_defer_for(reply_to.connection)) {
            let answer = BacklogEntry::Answer { batch: Arc::clone(batch), step: index };
            self.downlink.backlog.entries.push_back(answer);
        } else {
            self.finish_step(step);
        }
    }

    /// Whether a delivery belongs in the backlog, which is not empty. If so, the caller must add it.
    #[cold]
    pub(super) fn must_defer(&mut self, delivery: &Delivery) -> bool {
        match delivery {
            Delivery::Synced { reply_to }
            | Delivery::Ephemerals { reply_to, .. }
            | Delivery::Failed { reply_to, .. }
            | Delivery::LocalClosed { reply_to, .. } => self.must_defer_for(reply_to.connection),
            // The earlier replies are sent first. The other reasons discard the output.
            Delivery::Close { connection, reason } => {
                *reason == CloseReason::PassedOver && self.must_defer_for(*connection)
            }
            // These concern all connections.
            Delivery::Serve(_)
            | Delivery::ServeReadOnly(_)
            | Delivery::StopServing
            | Delivery::View(_)
            | Delivery::Tree(_)
            | Delivery::StartOver
            | Delivery::Stop => {
                self.downlink.backlog.blocks_lane = true;
                true
            }
            // A batch is deferred step by step. The others are for connections without a session.
            Delivery::Batch(_)
            | Delivery::LocalOpened { .. }
            | Delivery::Revalidated { .. }
            | Delivery::Resumed { .. }
            | Delivery::Refused { .. }
            | Delivery::NotReadOnly { .. }
            | Delivery::Gather(_)
            | Delivery::Gathered(_) => false,
        }
    }

    /// Delivers one turn's worth of the backlog.
    #[cold]
    pub(crate) fn catch_up(&mut self) {
        // All requests wait for `note_set_aside`, so it has priority.
        if self.downlink.rest.as_ref().is_some_and(|rest| rest.is_set_aside) {
            return;
        }
        self.context.clock.refresh();
        self.watches.set_work_left(backlog_work());
        while self.watches.work_left() > 0
            && let Some(entry) = self.downlink.backlog.entries.pop_front()
        {
            self.deliver_entry(entry);
        }
        self.downlink.backlog.turns += 1;
        if self.downlink.backlog.is_empty() {
            self.end_backlog();
        } else if !self.downlink.backlog.turns.is_multiple_of(TURNS_PER_FLUSH) {
            return;
        }
        for connection in self.connections.iter().filter(|connection| connection.output.has_unsent_event) {
            self.replies.mark_dirty_lazily(connection);
        }
    }

    fn deliver_entry(&mut self, entry: BacklogEntry) {
        match entry {
            BacklogEntry::Events { zxid, changes, mut next, round } => {
                let unfired = &changes.as_slice()[next..];
                next += self.fanout(Recipients::Behind(round)).fire_changes(unfired, zxid);
                if next < changes.as_slice().len() {
                    let rest = BacklogEntry::Events { zxid, changes, next, round };
                    self.downlink.backlog.entries.push_front(rest);
                }
            }
            BacklogEntry::Answer { batch, step } => {
                self.end_backlog_at_view();
                self.finish_step(&batch.steps[step]);
            }
            BacklogEntry::Delivery { view, delivery } => {
                self.end_backlog_at_view();
                self.deliver(delivery, view);
            }
        }
    }

    /// If the view has stopped at the entry that was just taken, ends the backlog before that entry is
    /// delivered. The reads that wait for the entry are then answered before the view moves on (S18).
    fn end_backlog_at_view(&mut self) {
        if self.downlink.backlog.is_empty() && self.downlink.backlog.blocks_lane {
            self.end_backlog();
        }
    }

    /// From now on no connection is behind.
    pub(super) fn end_backlog(&mut self) {
        self.downlink.backlog = EventBacklog::default();
        self.watches.audience = EventAudience::default();
    }
}
