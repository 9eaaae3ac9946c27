//! The signals that this process was started to ignore, as under `nohup`. A handler would end that.

use std::{fs, io};

#[derive(Clone, Copy, Default)]
pub(crate) struct IgnoredSignals(u64);

impl IgnoredSignals {
    pub(crate) fn read() -> io::Result<Self> {
        let status = fs::read("/proc/self/status")?;
        let status = String::from_utf8_lossy(&status);
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        Ok(Self(mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)))
    }

    pub(crate) fn contains(self, signal: i32) -> bool {
        self.0 & (1 << (signal - 1)) != 0
    }
}
