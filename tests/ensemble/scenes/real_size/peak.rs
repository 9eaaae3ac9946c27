//! Samples the size of servers.

use crate::scenes::probe::anonymous_bytes;
use std::{
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use support::Server;

/// The largest size of some servers, sampled every 2 ms for as long as this exists.
#[derive(Default)]
pub struct Peak {
    pids: Mutex<[u32; 3]>,
    bytes: [AtomicU64; 3],
    /// The largest of the first two since it was last reset. Only they have clients.
    pub recent_bytes: AtomicU64,
}

impl Peak {
    pub fn start() -> Arc<Self> {
        let this = Arc::<Self>::default();
        let weak: Weak<Self> = Arc::downgrade(&this);
        std::thread::spawn(move || {
            while let Some(peak) = weak.upgrade() {
                let pids = *peak.pids.lock().expect("no panic");
                for (index, pid) in pids.into_iter().enumerate().filter(|(_, pid)| *pid > 0) {
                    let bytes = anonymous_bytes(pid);
                    peak.bytes[index].fetch_max(bytes, Relaxed);
                    peak.recent_bytes.fetch_max(if index < 2 { bytes } else { 0 }, Relaxed);
                }
                // Polled: the peak that the kernel records includes mapped files.
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        this
    }

    pub fn follow(&self, index: usize, server: &Server) {
        self.pids.lock().expect("no panic")[index] = server.pid();
    }

    pub fn are_all_running(&self) -> bool {
        self.pids.lock().expect("no panic").iter().all(|pid| *pid == 0 || anonymous_bytes(*pid) > 0)
    }

    pub fn kib(&self) -> [u64; 3] {
        self.bytes.each_ref().map(|bytes| bytes.load(Relaxed) >> 10)
    }

    #[track_caller]
    pub fn assert_below(&self, limit_mib: u64, what: &str) {
        let kib = self.kib();
        assert!(kib.iter().all(|kib| *kib < limit_mib << 10), "{what}: {kib:?} KiB, of {limit_mib} MiB");
    }
}
