//! The signals that this process has inherited as ignored, such as SIGHUP under `nohup`. Callers install no
//! handler for them, so that they stay ignored.

use std::io;
use zkfast_procfs::Fields;

/// A bit mask, in which bit 0 is signal 1.
#[derive(Clone, Copy, Default)]
pub(crate) struct IgnoredSignals(u64);

impl IgnoredSignals {
    pub(crate) fn read() -> io::Result<Self> {
        let status = Fields::read("/proc/self/status")?;
        Ok(Self(status.text("SigIgn").and_then(|mask| u64::from_str_radix(mask, 16).ok()).unwrap_or(0)))
    }

    pub(crate) fn contains(self, signal: i32) -> bool {
        self.0 & (1 << (signal - 1)) != 0
    }
}
