//! The features of ClickHouse Keeper that this server offers at present.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use zkfast_config::Config;
use zkfast_wire::keeper::Features;

/// The API version that Keeper's clients read. Version 2 implies the feature flags 0 and 1.
pub const API_VERSION: &str = "2";

/// Written by the pipeline when a role begins, and read by the client cores.
#[derive(Debug)]
pub struct KeeperOffer {
    /// The features that do not depend on the leader. `None` with `keeperExtensions=false`.
    with_any_leader: Option<Features>,
    /// Whether the current leader supports Keeper's write operations.
    has_writes: AtomicBool,
    /// `keeperAvailabilityZone`.
    pub availability_zone: Option<String>,
}

impl KeeperOffer {
    pub(super) fn new(cfg: &Config) -> Self {
        let ttl = if cfg.tree.extended_types { Features::CREATE_TTL } else { Features::NONE };
        Self {
            with_any_leader: cfg.keeper.is_enabled.then_some(Features::WITH_ANY_LEADER.with(ttl)),
            availability_zone: cfg.keeper.availability_zone.clone(),
            has_writes: AtomicBool::new(!cfg.is_distributed()),
        }
    }

    #[inline]
    pub const fn is_enabled(&self) -> bool {
        self.with_any_leader.is_some()
    }

    pub fn set_writes(&self, has_writes: bool) {
        self.has_writes.store(has_writes, Relaxed);
    }

    /// Empty with `keeperExtensions=false`.
    #[inline]
    pub fn features(&self) -> Features {
        let writes = if self.has_writes.load(Relaxed) { Features::WRITES } else { Features::NONE };
        self.with_any_leader.map_or(Features::NONE, |features| features.with(writes))
    }
}
