//! `autopurge.*`: removes old snapshots and logs at the start and then every `autopurge.purgeInterval` (rows O27,
//! O123). `storage::purge` selects the files to delete.
//!
//! Without these keys Apache never deletes anything, and disks fill up. zkfast does the same in a directory
//! that it did not create. In a directory that it created, it purges by default: here at startup, and in the
//! pipeline after each snapshot.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::runtime::memory;
use zkfast_config::keys::purging::PurgeKeys;
use zkfast_storage::{
    data_dirs::DataDirs,
    origin,
    purge::{KEPT_MIN, PurgeMark, purge},
};

/// The thread that purges at intervals. Dropping it waits for a purge in progress, and stops the thread.
#[derive(Debug)]
pub struct PurgeThread {
    /// Dropping this sender stops the thread.
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// Decides and logs whether old files are purged although no key asks for it. Call it before anything is
/// written to the directories.
pub fn decide_default_purging(keys: &PurgeKeys, dirs: &DataDirs) -> bool {
    let answer = origin::note(dirs).and_then(|()| origin::purges_by_default(keys, dirs));
    if let Err(error) = &answer {
        log::warn!(
            "cannot tell whether zkfast created {}: {error}. Nothing is purged there unless autopurge.purgeInterval is set",
            dirs.snapshots.display()
        );
    }
    let has_default_purging = answer.unwrap_or(false);
    if has_default_purging {
        log::info!(
            "zkfast created {}, so it keeps the newest {KEPT_MIN} snapshots there and the logs after them, and deletes \
             older files once they exceed historyRetention. autopurge.purgeInterval=0 in zoo.cfg keeps everything",
            dirs.snapshots.display()
        );
    }
    has_default_purging
}

/// Starts the thread that purges at the configured interval. Without an interval, it purges once if
/// `has_default_purging` is true. Returns `None` if purging is off.
pub fn start(
    keys: &PurgeKeys,
    has_default_purging: bool,
    dirs: &DataDirs,
    mark: Arc<PurgeMark>,
) -> io::Result<Option<PurgeThread>> {
    let Some(interval) = keys.interval.or(has_default_purging.then_some(Duration::MAX)) else {
        return Ok(None);
    };
    let (dirs, kept) = (dirs.clone(), keys.retain_count as usize);
    run_periodically(interval, move || purge_once(&dirs, kept, &mark)).map(Some)
}

/// Runs and logs one purge. A failure costs disk space and nothing else, so the service goes on.
fn purge_once(dirs: &DataDirs, kept: usize, mark: &PurgeMark) {
    match purge(dirs, kept, mark) {
        Ok(purged) => {
            for removed in &purged.removed {
                log::info!("purge: removed {}", removed.display());
            }
            if !purged.removed.is_empty() {
                let count = purged.removed.len();
                log::info!("purge: {count} files removed, {kept} snapshots and their logs kept");
            }
        }
        Err(error) => log::error!("purge: {error}. It is tried again at the next interval."),
    }
}

/// Runs `task` at once and then every `interval`, on a thread of its own.
fn run_periodically(interval: Duration, mut task: impl FnMut() + Send + 'static) -> io::Result<PurgeThread> {
    let (stop, stopped) = mpsc::channel::<()>();
    let thread = thread::Builder::new().name("purge".to_owned()).spawn(move || {
        memory::stay_small();
        loop {
            task();
            if stopped.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    })?;
    Ok(PurgeThread { stop: Some(stop), thread: Some(thread) })
}

impl Drop for PurgeThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            log::error!("the purge thread panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use zkfast_config::{Config, JavaFlags};

    /// O27, O123.
    #[test]
    fn purge_runs_at_start_and_periodically_until_dropped() {
        let (acted, acts) = mpsc::channel();
        let alive = Arc::new(());
        let held = Arc::clone(&alive);
        let purging = run_periodically(Duration::from_millis(1), move || {
            let _ = (&held, acted.send(()));
        });
        for _ in 0..3 {
            acts.recv().expect("acts again");
        }
        drop(purging);
        assert_eq!(Arc::strong_count(&alive), 1, "the thread is gone");
    }

    /// ZOOKEEPER-3231: no file may be deleted while there are too few valid snapshots.
    #[test]
    fn an_interval_of_zero_is_off_and_an_empty_directory_stays_as_it_is() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let dirs = DataDirs::new(dir.path(), None);
        dirs.prepare(true).expect("directories");
        let parse = |line: &str| {
            let text = format!("dataDir={}\n{line}", dir.path().display());
            Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("good").purging
        };
        assert!(start(&parse(""), false, &dirs, Arc::default()).expect("no thread is needed").is_none());
        let stray = Path::new(&dirs.snapshots).join("snapshot.5");
        std::fs::write(&stray, "not a snapshot").expect("file");
        drop(start(&parse("autopurge.purgeInterval=1\n"), false, &dirs, Arc::default()).expect("thread"));
        assert!(stray.exists());
    }

    /// Danger: an operator who keeps everything, or counts on Apache's default, loses files.
    #[test]
    fn default_purge_skips_configured_or_foreign_directories() {
        let home = tempfile::tempdir().expect("temporary directory");
        let check = |name: &str, before: Option<&str>, line: &str, expected: bool| {
            let data = home.path().join(name);
            let dirs = DataDirs::new(&data, None);
            dirs.prepare(true).expect("directories");
            if let Some(file) = before {
                std::fs::write(dirs.snapshots.join(file), "").expect("file");
            }
            let text = format!("dataDir={}\n{line}", data.display());
            let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("good");
            assert_eq!(decide_default_purging(&cfg.purging, &dirs), expected, "{name}");
        };
        check("new", None, "", true);
        check("never", None, "autopurge.purgeInterval=0\n", false);
        check("count", None, "autopurge.snapRetainCount=5\n", false);
        check("old", Some("snapshot.5"), "", false);
        check("epoch", Some("currentEpoch"), "", false);
    }
}
