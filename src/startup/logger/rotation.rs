//! Rotates the log file of `zkfast start` by size. The file is standard error itself, so panics and the
//! output of libraries follow the rotation.

use std::{
    fs::{self, Metadata, OpenOptions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::PathBuf,
    time::{Duration, Instant},
};
use zkfast_host::launch::detached::OUTPUT_BYTES_MAX;
use zkfast_storage::private;

/// The open file, even if it was renamed or deleted.
pub(super) const STANDARD_ERROR: &str = "/proc/self/fd/2";

/// The pause after a failure. Without it, the warning would cause the next attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

pub(super) struct Rotation {
    path: PathBuf,
    failed_at: Option<Instant>,
}

impl Rotation {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, failed_at: None }
    }

    /// Call it before each write. It measures the file, because logrotate may have truncated it.
    pub(super) fn rotate_if_full(&mut self) {
        let Ok(open) = fs::metadata(STANDARD_ERROR) else { return };
        if open.len() <= OUTPUT_BYTES_MAX || self.failed_at.is_some_and(|at| at.elapsed() < RETRY_PAUSE) {
            return;
        }
        if let Err(error) = self.rotate(&open) {
            self.failed_at = Some(Instant::now());
            log::warn!(
                "cannot rotate {}: {error}. Still logging to the old file. Check the directory's free space \
                 and permissions",
                self.path.display()
            );
        }
    }

    fn rotate(&self, open: &Metadata) -> io::Result<()> {
        let older = self.path.with_added_extension("1");
        // If another program has already renamed the open file, perhaps to `older`, it must not be replaced.
        let is_in_place = fs::metadata(&self.path)
            .is_ok_and(|named| (named.dev(), named.ino()) == (open.dev(), open.ino()));
        if is_in_place {
            fs::rename(&self.path, &older)?;
        }
        let new =
            OpenOptions::new().create(true).append(true).mode(private::mode_like(open)).open(&self.path);
        let switched = new.and_then(|new| Ok(rustix::stdio::dup2_stderr(new)?));
        if switched.is_err() && is_in_place {
            // The disk is full, or no descriptor is free. The file in use keeps its usual name.
            let _ = fs::rename(&older, &self.path);
        }
        switched
    }
}
