//! Finds a server that uses a data directory without zkfast's lock, as Apache does.
//!
//! The worked failure: 1. Apache writes `log.1`. 2. zkfast starts beside it, and writes one transaction to
//! `log.b`. 3. Apache acknowledges 10 more in `log.1`. 4. At its restart, it reads `log.b` instead of those.
//!
//! Only positive evidence counts: a live JVM that was started on the directory, or a process that has one of
//! its logs open for writing. A PID file may be stale, so it is no evidence.

use super::{
    has_writer_lock,
    holder::{is_held_by, last_holder},
    open_files::{find_writer, is_for_writing},
};
use crate::{
    data_dirs::{identity, log_zxid, logs_in},
    device::map,
};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};
use zkfast_config::{JvmProcess, properties};

/// How long an occupant gets to exit. Apache's `zkServer.sh stop` does not wait for that.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const EXIT_POLL: Duration = Duration::from_millis(100);

/// A server other than zkfast that uses a directory. Its message says why the start is refused, and how to
/// stop that server.
#[derive(Debug, thiserror::Error)]
#[error("{}, and a second writer would destroy acknowledged writes: {}", self.describe(), self.advice())]
pub struct Occupant {
    directory: PathBuf,
    evidence: Evidence,
}

#[derive(Debug)]
enum Evidence {
    /// The PID of a JVM that was started on the directory.
    Apache(i32),
    /// A log is open for writing. The PID is unknown if the writer is another user's or container's.
    Writer { log: PathBuf, process: Option<i32> },
}

impl Occupant {
    /// The occupant of one of these `version-2` directories at this moment. Changes nothing.
    pub fn find(directories: &[&Path]) -> Option<Self> {
        let apaches: Vec<_> =
            JvmProcess::pids().filter_map(|pid| Some((pid, directories_of(pid)?))).collect();
        directories.iter().find_map(|directory| {
            let apache = apaches.iter().find(|(_, used)| used.iter().any(|own| is_same(own, directory)));
            let evidence = apache.map(|(pid, _)| Evidence::Apache(*pid)).or_else(|| log_writer(directory))?;
            Some(Self { directory: directory.to_path_buf(), evidence })
        })
    }

    /// Which directory is in use, and by whom.
    pub fn describe(&self) -> String {
        let name = |log: &Path| log.file_name().unwrap_or_default().display().to_string();
        let user = match &self.evidence {
            Evidence::Apache(process) => format!("Apache ZooKeeper, process {process}"),
            Evidence::Writer { log, process: Some(process) } => {
                format!("process {process}, which writes to {}", name(log))
            }
            Evidence::Writer { log, process: None } => {
                format!("a process of another user or container, which writes to {}", name(log))
            }
        };
        format!("{} is in use by {user}", self.directory.display())
    }

    fn advice(&self) -> String {
        let how = match self.evidence {
            Evidence::Apache(process) | Evidence::Writer { process: Some(process), .. } => {
                format!(", through its service or with `kill {process}`")
            }
            Evidence::Writer { process: None, .. } => String::new(),
        };
        format!("stop that server first{how}, or use a copy of the directory")
    }
}

/// Waits up to 10 s until these `version-2` directories have no [`Occupant`]. Call it before the first write
/// to them or to their parents. A running zkfast server is no occupant.
pub fn await_vacancy<'a>(directories: impl IntoIterator<Item = &'a Path>) -> Result<(), Occupant> {
    let (directories, deadline) = (Vec::from_iter(directories), Instant::now() + EXIT_TIMEOUT);
    let Some(first) = Occupant::find(&directories) else { return Ok(()) };
    log::info!("{}: waiting up to {} s for it to exit", first.describe(), EXIT_TIMEOUT.as_secs());
    loop {
        thread::sleep(EXIT_POLL);
        match Occupant::find(&directories) {
            None => return Ok(()),
            Some(occupant) if Instant::now() >= deadline => return Err(occupant),
            Some(_) => {}
        }
    }
}

/// The `version-2` directories of a JVM that runs Apache's server.
fn directories_of(pid: i32) -> Option<Vec<PathBuf>> {
    let jvm = JvmProcess::read(pid).ok()?;
    let named = match jvm.command().ok()?.server_arguments()? {
        [] => return None,
        [config] => {
            let lines = properties::parse(&fs::read(jvm.locate(config)).ok()?).ok()?;
            let values =
                ["dataDir", "dataLogDir"].into_iter().filter_map(|key| properties::value_of(&lines, key));
            // Apache's versions disagree on spaces at the end of a line.
            values.flat_map(|value| [value.to_owned(), value.trim().to_owned()]).collect()
        }
        [_port, data_dir, ..] => vec![data_dir.clone()],
    };
    let directories = Vec::from_iter(named.iter().map(|named| jvm.locate(named).join("version-2")));
    // If it writes a log elsewhere, its zoo.cfg was edited after its start, and no longer names its
    // directories.
    let writes_elsewhere = |descriptor: PathBuf| {
        let log = fs::read_link(&descriptor).ok().filter(|_| is_for_writing(&descriptor))?;
        log_zxid(log.file_name()?.to_str()?)?;
        let used = jvm.locate(log.parent()?);
        Some(!directories.iter().any(|directory| is_same(directory, &used)))
    };
    (!zkfast_procfs::descriptors(pid).ok()?.filter_map(writes_elsewhere).any(|is_elsewhere| is_elsewhere))
        .then_some(directories)
}

/// Whether two paths lead to one `version-2`, which may not exist yet.
fn is_same(one: &Path, other: &Path) -> bool {
    let identify = |path: &Path| match identity(path) {
        Some(found) => Some((true, found)),
        None => Some((false, identity(path.parent()?)?)),
    };
    identify(one).is_some_and(|found| identify(other) == Some(found))
}

/// A process other than zkfast that has a log in `directory` open for writing.
fn log_writer(directory: &Path) -> Option<Evidence> {
    let logs = logs_in(directory).ok()?;
    // The logs that may have a writer, each with whether the kernel has confirmed that. Only the writer's PID
    // needs the slow search in `/proc`.
    let suspects = Vec::from_iter(logs.iter().filter_map(|log| {
        let file = File::open(&log.path).ok()?;
        let is_written = map::is_open_for_writing(&file);
        (is_written != Some(false) && has_writer_lock(&file) != Some(true))
            .then_some((&*log.path, is_written.is_some()))
    }));
    // Without `flock`, zkfast's own logs are not locked either.
    if suspects.is_empty() || last_holder(directory).is_some_and(|process| is_held_by(directory, process)) {
        return None;
    }
    let (process, log) = match find_writer(&Vec::from_iter(suspects.iter().map(|(log, _)| *log))) {
        Some((process, log)) => (Some(process), log),
        None => (None, suspects.iter().find(|(_, is_certain)| *is_certain)?.0),
    };
    Some(Evidence::Writer { log: log.to_owned(), process })
}
