//! An observer whose memory limit is too small for the tree.
//!
//! Only the voters' limits refuse writes, so the tree can outgrow an observer. The observer warns when the tree has its full share.
//! Before the kernel would kill it, it leaves the leader and closes its clients' connections. From then on it fetches a snapshot
//! at intervals, and serves again from the first one that fits.

use super::Peers;
use crate::{
    peers::PeerLinks,
    pipeline::{
        context::TurnContext, options::LogDisk, owners::Owners, replication::Replication, store::votes,
    },
};
use std::time::Duration;
use zkfast_wire::ServerId;

/// The least pause between two snapshots, ticks.
const PAUSE_TICKS: u64 = 5;

/// The pause is at least so many times as long as the last transfer, so the leader spends 10 % of its time on them at most.
const PAUSE_FACTOR: u64 = 9;

/// The server that a learner connects to.
#[derive(Clone, Copy)]
pub(super) enum Upstream {
    Leader(ServerId),
    Master(ServerId),
}

/// Times are milliseconds of the server's clock.
#[derive(Default)]
pub(super) struct Capacity {
    is_warned: bool,
    is_stopped: bool,
    paused_until_ms: u64,
    /// The connection that waits for the end of the pause.
    deferred: Option<Upstream>,
}

impl Capacity {
    /// Pauses after a transfer of this duration.
    pub(super) fn pause(&mut self, context: &TurnContext, transfer: Duration) {
        let pause_ms = (PAUSE_TICKS * u64::from(context.options.tick_ms))
            .max(PAUSE_FACTOR * transfer.as_millis() as u64);
        self.paused_until_ms = context.now_ms + pause_ms;
    }
}

/// The largest tree that this server installs from a snapshot, bytes. It leaves an observer some room before it stops again.
pub(super) fn installed_bytes_max(context: &TurnContext, replication: &Replication) -> u64 {
    if votes(replication, context.options.server_id) {
        return u64::MAX;
    }
    context.budget.tree_bytes().midpoint(context.budget.observed_tree_bytes())
}

impl<L: PeerLinks> Peers<L> {
    /// Connects now, or after the pause.
    pub(super) fn dial(&mut self, context: &TurnContext, source: Upstream) {
        self.capacity.deferred = None;
        match source {
            _ if context.now_ms < self.capacity.paused_until_ms => self.capacity.deferred = Some(source),
            Upstream::Leader(leader) => self.links.dial(leader),
            Upstream::Master(master) => self.links.dial_master(master),
        }
    }

    /// Called once a turn. Returns whether this server must leave its leader now.
    #[inline]
    pub(in crate::pipeline) fn must_stop<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        is_serving: bool,
    ) -> bool {
        let Owners { context, store, .. } = owners;
        if let Some(source) = self.capacity.deferred {
            self.dial(context, source);
        }
        let (bytes, share) = (context.counters.memory.tree_bytes.get(), context.budget.tree_bytes());
        let is_process_full = store.state.gauge().is_exhausted();
        if bytes < share - share / 32 && !is_process_full
            || votes(&store.replication, context.options.server_id)
        {
            (self.capacity.is_warned, self.capacity.is_stopped) = (false, false);
            return false;
        }
        let (capacity, most) = (&mut self.capacity, context.budget.observed_tree_bytes());
        if bytes >= share && !std::mem::replace(&mut capacity.is_warned, true) {
            log::warn!(
                "the tree takes {} MiB, all that this observer's memory limit leaves for it. Writes go on, and at {} MiB this \
                 observer stops serving. Raise its limit (memoryLimit, or that of the container), or delete znodes",
                bytes >> 20,
                most >> 20
            );
        }
        let was_stopped = std::mem::replace(&mut capacity.is_stopped, bytes >= most || is_process_full);
        let must_stop = capacity.is_stopped && (is_serving || !was_stopped);
        if must_stop {
            log::error!(
                "this observer stops serving: the tree takes {} MiB, more than its memory limit allows. No data is lost, and the \
                 other servers go on. It serves again when the tree has shrunk, or after a restart with a higher limit",
                bytes >> 20
            );
            capacity.pause(context, Duration::ZERO);
        }
        must_stop
    }
}
