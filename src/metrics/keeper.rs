//! The features of ClickHouse Keeper that this server offers at present, and Keeper's read-only four-letter commands.

use super::snapshot::StatusSnapshot;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use zkfast_config::Config;
use zkfast_wire::keeper::Features;

/// Keeper's API version, which stands for flags 0 and 1.
pub(crate) const API_VERSION: &str = "2";

/// Written by the pipeline when a role begins, and read by the client cores.
#[derive(Debug)]
pub(crate) struct KeeperOffer {
    /// `None` with `keeperExtensions=false`.
    with_any_leader: Option<Features>,
    has_writes: AtomicBool,
    /// `keeperAvailabilityZone`.
    pub(crate) availability_zone: Option<String>,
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

    pub(crate) const fn is_enabled(&self) -> bool {
        self.with_any_leader.is_some()
    }

    /// Records whether the leader of the new role knows Keeper's writes.
    pub(crate) fn set_writes(&self, has_writes: bool) {
        self.has_writes.store(has_writes, Relaxed);
    }

    /// Empty with `keeperExtensions=false`.
    pub(crate) fn features(&self) -> Features {
        let writes = if self.has_writes.load(Relaxed) { Features::WRITES } else { Features::NONE };
        self.with_any_leader.map_or(Features::NONE, |features| features.with(writes))
    }
}

pub(super) fn ftfl(status: &StatusSnapshot) -> String {
    let line = |(number, name)| {
        format!("{name}\t{}\n", u8::from(status.keeper_features.has(Features::of(&[number]))))
    };
    Features::NAMES.iter().enumerate().map(line).collect()
}

pub(super) fn apiv(status: &StatusSnapshot) -> String {
    if status.keeper_features == Features::NONE { "0" } else { API_VERSION }.to_owned()
}

/// A zxid stands for Raft's index, and its epoch for the term. Proposals that are not yet applied are not shown.
pub(super) fn lgif(status: &StatusSnapshot) -> String {
    let (index, term) = (status.last_zxid.0, status.last_zxid.epoch().0);
    format!("last_log_idx\t{index}\nlast_log_term\t{term}\nlast_committed_log_idx\t{index}\n")
}
