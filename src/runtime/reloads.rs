//! Passes a reloaded configuration to the threads that have their own copies of settings.

use crate::metrics::mutex::locked;
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU64, Ordering},
};
use zkfast_config::LiveConfig;

/// One thread's handle. Clones share the configuration, and each sees every change once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reloads {
    newest: Arc<NewestConfig>,
    seen: u64,
}

#[derive(Debug, Default)]
struct NewestConfig {
    version: AtomicU64,
    cfg: Mutex<Option<Arc<LiveConfig>>>,
}

impl Reloads {
    pub(crate) fn publish(&self, cfg: LiveConfig) {
        *locked(&self.newest.cfg) = Some(Arc::new(cfg));
        self.newest.version.fetch_add(1, Ordering::Release);
    }

    /// The configuration, if it was reloaded since the last call. Use only the settings that need no restart.
    #[inline]
    pub(crate) fn take(&mut self) -> Option<Arc<LiveConfig>> {
        let version = self.newest.version.load(Ordering::Acquire);
        if std::mem::replace(&mut self.seen, version) == version {
            return None;
        }
        locked(&self.newest.cfg).clone()
    }
}
