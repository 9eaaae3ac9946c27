//! Passes a reloaded configuration to the threads that have their own copies of settings.

use crate::metrics::mutex::locked;
use std::{
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use zkfast_config::Config;

/// One thread's handle. Clones share the configuration, and each sees every change once.
#[derive(Clone, Debug, Default)]
pub struct Reloads {
    newest: Arc<NewestConfig>,
    seen_version: u64,
}

#[derive(Debug, Default)]
struct NewestConfig {
    version: AtomicU64,
    cfg: Mutex<Option<Arc<Config>>>,
    /// The version that the pipeline has applied.
    confirmed: Mutex<u64>,
    confirmation: Condvar,
}

impl Reloads {
    /// Makes `cfg` the newest configuration.
    pub fn publish(&self, cfg: Config) {
        *locked(&self.newest.cfg) = Some(Arc::new(cfg));
        self.newest.version.fetch_add(1, Ordering::Release);
    }

    /// Waits up to `timeout` until the pipeline has applied the newest configuration. A turn that began
    /// earlier would otherwise judge a later request by the old limits.
    pub fn await_pipeline(&self, timeout: Duration) {
        let NewestConfig { version, confirmed, confirmation, .. } = &*self.newest;
        let version = version.load(Ordering::Acquire);
        drop(confirmation.wait_timeout_while(locked(confirmed), timeout, |confirmed| *confirmed < version));
    }

    /// Called by the pipeline when it has applied the configuration from its last `take`.
    pub fn confirm(&self) {
        *locked(&self.newest.confirmed) = self.seen_version;
        self.newest.confirmation.notify_all();
    }

    /// The configuration, if it was reloaded since the last call. Use only the settings that need no restart.
    #[inline]
    pub fn take(&mut self) -> Option<Arc<Config>> {
        let version = self.newest.version.load(Ordering::Acquire);
        if std::mem::replace(&mut self.seen_version, version) == version {
            return None;
        }
        self.last()
    }

    /// The configuration of the last reload, if there was one.
    pub fn last(&self) -> Option<Arc<Config>> {
        locked(&self.newest.cfg).clone()
    }
}
