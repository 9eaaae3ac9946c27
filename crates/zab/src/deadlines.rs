//! Protocol timeouts. They affect liveness only; safety never depends on them.

use crate::config::Config;

/// The limits of a member, all in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadlines {
    /// The interval of timeout checks and PINGs: half a tick (`Leader.lead`).
    pub(crate) half_tick: u64,
    /// Reaching a leader: connectToLearnerMasterLimit ticks (`Learner.connectToLeader`).
    pub(crate) connect: u64,
    /// Each phase of a synchronisation: initLimit ticks.
    pub(crate) init: u64,
    /// Silence or lag of a synchronised learner: syncLimit ticks.
    pub(crate) sync: u64,
}

impl Deadlines {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            half_tick: (config.keys.tick_ms / 2).max(1),
            connect: config.keys.tick_ms * config.keys.connect_limit_ticks,
            init: config.keys.tick_ms * config.keys.init_limit_ticks,
            sync: config.keys.tick_ms * config.keys.sync_limit_ticks,
        }
    }
}

/// Whether `limit_ms` have passed since `since_ms`. If the clock went backwards, the elapsed time counts as 0.
pub(crate) const fn overdue(now_ms: u64, since_ms: u64, limit_ms: u64) -> bool {
    now_ms.saturating_sub(since_ms) >= limit_ms
}
