//! Checks of the data directories: permissions, the kind of file system, free space, and how long a write takes to be durable.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
    time::{Duration, Instant},
};

use indicatif::HumanBytes;
use rustix::fs::{Access, access};

use super::diagnosis::Diagnosis;
use crate::{launch::prerequisites, text::shell_word};
use zkfast_config::Config;
use zkfast_storage::{DataDirs, OnlyCopies};

/// A longer median fsync causes a warning. Every write waits for at least one fsync, and a spinning disk
/// takes about this long.
const FSYNC_SLOW: Duration = Duration::from_millis(10);

/// The measurement ends after this many writes, or after [`MEASURE_TIME`] and three writes.
const MEASURE_WRITES: usize = 31;
const MEASURE_TIME: Duration = Duration::from_millis(300);

/// The space that should be free in addition to that for two snapshots: four log files of the largest default
/// size.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// `f_type` of statfs(2) for tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// The directories with their keys, once if they are the same.
pub(super) fn directories(cfg: &Config) -> Vec<(&'static str, &Path)> {
    let mut all = vec![("dataDir", cfg.data_dir.as_path()), ("dataLogDir", &cfg.data_log_dir)];
    all.dedup_by_key(|(_, dir)| *dir);
    all
}

/// `dir` if it exists, or else its nearest existing ancestor.
fn existing_part(dir: &Path) -> &Path {
    dir.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("."))
}

/// Checks that this user can write the directories and read their files. It makes a test write, unless Apache
/// is running on them (`are_occupied`).
pub(super) fn permissions(cfg: &Config, are_occupied: bool) -> Vec<Diagnosis> {
    let examine = |(key, dir): (&str, &Path)| {
        let (shown, word) = (dir.display(), shell_word(&dir.display().to_string()));
        let user = rustix::process::geteuid().as_raw();
        if cfg.storage.create_data_dir
            && fs::metadata(dir).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        {
            let Err(error) = access(existing_part(dir), Access::WRITE_OK | Access::EXEC_OK) else {
                return Diagnosis::ok("directories", format!("{key} {shown} will be created"));
            };
            return Diagnosis::error(
                "directories",
                format!("{key} {shown} does not exist, and cannot be created: {}", io::Error::from(error)),
                format!(
                    "If the server runs as this user, run as root: mkdir -p {word} && chown {user} {word}"
                ),
            );
        }
        let files =
            fs::read_dir(dir.join("version-2")).into_iter().flatten().flatten().map(|file| file.path());
        let mut unreadable =
            files.filter(|file| access(file, Access::READ_OK) == Err(rustix::io::Errno::ACCESS));
        let writable = match are_occupied {
            true => prerequisites::data_dir_is_writable(key, dir),
            false => prerequisites::data_dir_works(key, dir, false).map(drop),
        };
        match (writable, unreadable.next()) {
            (Err(error), _) => Diagnosis::refusal("directories", error),
            (Ok(()), Some(file)) => Diagnosis::error(
                "directories",
                format!("{} cannot be read by this user", file.display()),
                format!("If the server runs as this user, run as root: chown -R {user} {word}"),
            ),
            (Ok(()), None) => Diagnosis::ok("directories", format!("{key} {shown} is writable")),
        }
    };
    directories(cfg).into_iter().map(examine).collect()
}

/// A warning if `zkfast start` could not write its log file or its PID file. A server in the foreground needs
/// neither.
pub(super) fn daemon_files(daemon: &super::DaemonFacts) -> Option<Diagnosis> {
    let is_denied = |path: &Path| access(existing_part(path), Access::WRITE_OK).is_err();
    // A start replaces a PID file that it cannot write to.
    let (file, variable) = if is_denied(&daemon.output) {
        (&daemon.output, "ZOO_LOG_DIR")
    } else if daemon.pid_file.ancestors().take(2).all(is_denied) {
        (&daemon.pid_file, "ZOOPIDFILE")
    } else {
        return None;
    };
    Some(Diagnosis::warning(
        "directories",
        format!("zkfast start would fail, because this user cannot write {}", file.display()),
        format!("Make it writable, or set {variable}. A server in the foreground does not need this file."),
    ))
}

/// The size of the newest snapshot; 0 without one.
pub(super) fn snapshot_bytes(cfg: &Config) -> u64 {
    let snapshots = DataDirs::new(&cfg.data_dir, None).snapshots().unwrap_or_default();
    snapshots.last().and_then(|file| fs::metadata(&file.path).ok()).map_or(0, |file| file.len())
}

pub(super) fn is_in_memory(dir: &Path) -> bool {
    rustix::fs::statfs(existing_part(dir)).is_ok_and(|found| IN_MEMORY.contains(&(found.f_type as u32)))
}

/// Free space and durability, and the latency of fsync if `measures`.
pub(super) fn examine(cfg: &Config, measures: bool) -> Vec<Diagnosis> {
    let mut findings = Vec::new();
    for (key, dir) in directories(cfg) {
        let snapshots = if key == "dataDir" { 2 * snapshot_bytes(cfg) } else { 0 };
        findings.extend(free_space(key, dir, FREE_BYTES_MIN + snapshots));
        if is_in_memory(dir) {
            findings.push(Diagnosis::warning(
                "durability",
                format!("{key} {} is in memory (tmpfs), so a reboot loses the data", dir.display()),
                format!("Set {key} to a directory on a disk, and move the files there while the server is stopped."),
            ));
        }
    }
    if !cfg.storage.force_sync {
        let what = "forceSync=no: writes are acknowledged before they are on the disk, so a power failure loses some";
        findings.push(Diagnosis::warning("durability", what, "Remove forceSync=no."));
    } else if measures {
        findings.extend(measure_fsync(&cfg.data_log_dir));
    }
    findings
}

fn free_space(key: &str, dir: &Path, wanted: u64) -> Option<Diagnosis> {
    let disk = rustix::fs::statvfs(existing_part(dir)).ok().filter(|disk| disk.f_blocks > 0)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let what = format!("{} free for {key} {}", HumanBytes(free), dir.display());
    if free >= wanted {
        return Some(Diagnosis::ok("free space", what));
    }
    Some(Diagnosis::warning(
        "free space",
        format!(
            "only {what}; the next logs and snapshots may need {}, and a full disk refuses writes",
            HumanBytes(wanted)
        ),
        format!(
            "Enlarge the disk or free space on it. zkfast cleanup -n 3 removes old snapshots and logs.{}",
            OnlyCopies::of(&DataDirs::new(dir, None))
        ),
    ))
}

/// Whether a start should measure a disk on which one write took this long. Above 1 s, that would delay the
/// start too much, and the server reports such flushes itself (`fsync.warningthresholdms`).
pub(super) fn is_worth_measuring(first_sync: Duration) -> bool {
    (FSYNC_SLOW..Duration::from_secs(1)).contains(&first_sync)
}

/// Measures the latency of fsync. `None` if no file can be created in the directory, which [`permissions`]
/// reports.
fn measure_fsync(log_dir: &Path) -> Option<Diagnosis> {
    let inner = log_dir.join("version-2");
    let path = prerequisites::test_file(existing_part(&inner));
    let mut file = File::create(&path).ok()?;
    // Nothing stays behind if this process is killed.
    let _ = fs::remove_file(&path);
    let (begun, mut times) = (Instant::now(), Vec::new());
    while times.len() < 3 || times.len() < MEASURE_WRITES && begun.elapsed() < MEASURE_TIME {
        let before = Instant::now();
        file.write_all(&[0; 4096]).and_then(|()| file.sync_data()).ok()?;
        times.push(before.elapsed());
    }
    times.sort_unstable();
    let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
    let [median_ms, longest_ms] = [median, longest].map(|time| time.as_secs_f64() * 1000.0);
    let what = format!(
        "fsync takes {median_ms:.1} ms in {} (median of {} writes, longest {longest_ms:.1} ms)",
        log_dir.display(),
        times.len()
    );
    Some(match median > FSYNC_SLOW {
        false => Diagnosis::ok("fsync", what),
        true => Diagnosis::warning(
            "fsync",
            format!("{what}, and every write waits that long"),
            "Set dataLogDir to a directory on an SSD that nothing else keeps busy, and move the log files there while the server is stopped.",
        ),
    })
}
