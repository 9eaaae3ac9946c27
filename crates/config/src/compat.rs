//! Public names of earlier releases that have moved or were renamed. New code uses none of them.

use crate::{
    ConfigError, Environment, JavaFlags, LiveConfig, MemoryBudget, ZooCfg,
    effective::{self, EffectiveValue},
};
use std::{path::Path, time::Duration};

impl LiveConfig {
    /// Reads the file of `cfg` again, for released functions that get only a `ZooCfg`. `flags` are those that it was read with.
    pub(crate) fn reread(cfg: &ZooCfg, flags: &JavaFlags) -> Result<Self, ConfigError> {
        let read = match &cfg.file {
            Some(file) => Self::read(file, flags, Some(&cfg.data_dir))?,
            None => Self::standalone(&cfg.data_dir, 0, flags)?,
        };
        let mut live = read.clone().with_role().unwrap_or(read);
        live.cfg = cfg.clone();
        Ok(live)
    }

    /// Reads the file of `cfg` again. After an error the result has a warning, keeps history of any age, and fails every comparison.
    pub fn of(cfg: ZooCfg, flags: &JavaFlags) -> Self {
        Self::reread(&cfg, flags).unwrap_or_else(|error| {
            let mut unread = Self::new(cfg, Default::default(), Default::default());
            unread.history = Duration::from_millis(u64::MAX);
            unread.cfg.warnings.push(error.to_string());
            unread.report.refusal = Some(error);
            unread
        })
    }
}

/// [`effective::values`] for the file of `cfg`; none if it can no longer be read.
pub fn effective_values(cfg: &ZooCfg, flags: &JavaFlags, _data_dir: Option<&Path>) -> Vec<EffectiveValue> {
    LiveConfig::reread(cfg, flags).map(|live| effective::values(&live)).unwrap_or_default()
}

#[doc(hidden)]
impl JavaFlags {
    #[deprecated = "use `JavaFlags::of(&Environment::of_process())`"]
    pub fn from_environment() -> Self {
        Self::of(&Environment::of_process())
    }
}

#[doc(hidden)]
#[allow(deprecated)]
impl MemoryBudget {
    #[deprecated = "clients share all free memory"]
    pub const fn watch_bytes(self) -> usize {
        self.client_bytes_beside(u64::MAX)
    }

    #[deprecated = "clients share all free memory"]
    pub const fn socket_bytes(self) -> usize {
        self.client_bytes_beside(u64::MAX)
    }

    #[deprecated = "clients share all free memory"]
    pub const fn client_bytes_beside(self, tree_bytes: u64) -> usize {
        let Some(limit) = self.limit_bytes() else { return usize::MAX };
        (limit / 20 + self.tree_bytes().saturating_sub(tree_bytes)) as usize
    }

    #[deprecated = "readers are limited by the size of the process"]
    pub const fn pinned_bytes_beside(self, tree_bytes: u64) -> u64 {
        self.pinned_grace_bytes() + self.tree_bytes().saturating_sub(tree_bytes) / 3
    }

    #[deprecated = "readers are limited by the size of the process"]
    pub const fn pinned_grace_bytes(self) -> u64 {
        let least = self.old_version_bytes() as u64;
        let share = match self.limit_bytes() {
            Some(limit) => limit / 32,
            None => u64::MAX / 32,
        };
        if share > least { share } else { least }
    }
}
