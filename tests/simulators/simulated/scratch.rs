//! A directory for what simulated servers store, in memory where there is such a file system, and gone with it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

/// One run's.
pub struct ScratchDirectory(PathBuf);

impl ScratchDirectory {
    /// An empty one; nothing is made before somebody writes there.
    pub fn new() -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let memory = Path::new("/dev/shm");
        let below = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        Self(below.join(format!("zkfast-simulated-{}-{count}", std::process::id())))
    }

    /// The place of one server.
    pub fn of(&self, server: usize) -> PathBuf {
        self.0.join(server.to_string())
    }

    /// Where all of them are.
    #[allow(dead_code, reason = "one of the simulators asks")]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
