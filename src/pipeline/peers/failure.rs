//! Delays the next attempt of a learner that has failed for a local reason: its disk, its memory, or data
//! that it cannot load.
//!
//! The next attempt would fail too, and may cost the leader a snapshot of the whole tree. So the learner logs
//! the error, and `zab` pauses before it joins that leader again. A broken link or a leader change causes no
//! pause. If a snapshot did not fit, the pause ends when its disk has more space.

use super::Peers;
use crate::{
    peers::PeerLinks,
    pipeline::{context::TurnContext, replication::Replication, store::has_vote},
};
use std::{fmt, time::Duration};
use zkfast_zab::Hint;

/// The free space must grow by 1/8 and by this many bytes to end the pause.
const FREED_BYTES_MIN: u64 = 1 << 20;

/// The greatest age of the gauge of free space, which is updated every 2 s.
const GAUGE_AGE_MS_MAX: u64 = 2500;

/// A snapshot could not be written to `dataDir`, which had `free_bytes` without it.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpaceShortage {
    free_bytes: u64,
    /// From this time on, the gauge has a measurement from after the failure.
    measured_ms: u64,
}

impl SpaceShortage {
    pub(super) const fn new(free_bytes: u64, now_ms: u64) -> Self {
        Self { free_bytes, measured_ms: now_ms + GAUGE_AGE_MS_MAX }
    }
}

impl<L: PeerLinks> Peers<L> {
    /// Ends the pause if space was freed. Called at each tick of `zab`.
    pub(super) fn watch_shortage(&mut self, context: &TurnContext, replication: &mut Replication) {
        let has_ended = |shortage: &mut SpaceShortage| {
            let enough_bytes = shortage.free_bytes + shortage.free_bytes / 8 + FREED_BYTES_MIN;
            context.now_ms >= shortage.measured_ms && context.registry.data_free_bytes() >= Some(enough_bytes)
        };
        if self.space_shortage.take_if(has_ended).is_some() {
            log::info!(
                "dataDir has more free space, so this server tries again to replicate from the leader"
            );
            replication.hint(context, Hint::EndPause);
        }
    }
}

/// Logs `error` and begins the pause. `transfer` is the duration of the failed snapshot, if there was one.
#[cold]
pub(in crate::pipeline) fn back_off(
    context: &TurnContext,
    replication: &mut Replication,
    error: impl fmt::Display,
    transfer: Duration,
) {
    replication.hint(context, Hint::LocalFailure { transfer_ms: transfer.as_millis() as u64 });
    let pause_ms = replication.node().ensemble().rejoin_at_ms().saturating_sub(context.clock.now_ms());
    let exception = match has_vote(replication, context.options.server_id) {
        true => ", or as soon as the other servers have no quorum",
        false => "",
    };
    log::error!(
        "cannot replicate from the leader: {error}. No data is lost. This server serves no clients, and tries \
         again in {} s{exception}. To try at once, fix the cause and restart it",
        pause_ms.div_ceil(1000)
    );
}
