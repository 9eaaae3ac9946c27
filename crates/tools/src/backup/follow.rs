//! Takes a backup from running servers: a snapshot, then with `--follow` the committed transactions.
//!
//! The servers keep no state about a backup and retain no logs for it. Each request names the backup's last transaction, so the
//! backup can switch servers at any time. If all servers have purged the logs that it needs, it continues from a new snapshot.

use crate::{
    admin::remote::{Remote, RemoteError},
    error::ToolError,
    files::output::Printer,
};
use signal_hook::consts::{SIGINT, SIGTERM};
use std::{
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use zkfast_storage::{
    backup_file::{BackupBase, BackupWriter},
    records,
    segment::checksum,
};
use zkfast_wire::Zxid;

/// The poll interval of an up-to-date backup, and the delay between two rounds over failing servers.
const POLL: Duration = Duration::from_millis(200);

/// How long servers may be unavailable before the first snapshot fails, a warning is printed, or transactions
/// that only they might have count as purged. It is longer than an election.
const GRACE: Duration = Duration::from_secs(5);

/// The interval between warnings that the backup is not up to date.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Where a backup ends.
pub(crate) struct Position {
    pub(crate) last: Zxid,
    /// The checksum of that transaction, if the backup has it. It detects a server with a different transaction at the same zxid.
    pub(crate) checksum: Option<u32>,
    /// The offset of that transaction in the current server's log.
    pub(crate) offset: Option<u64>,
}

/// The outer error is fatal; after the inner error another server can be tried.
type Attempt<T> = Result<Result<T, RemoteError>, ToolError>;

/// Writes and commits the snapshot with which a new backup begins.
pub(crate) fn first_snapshot(
    remote: &mut Remote,
    writer: &mut BackupWriter,
    printer: &Printer,
) -> Result<Position, ToolError> {
    printer.stage("downloading", None);
    let begun = Instant::now();
    loop {
        let mut errors = Vec::new();
        for _ in 0..remote.server_count() {
            match append_snapshot(remote, writer, None)? {
                Ok(position) => return Ok(position),
                Err(error) => errors.push(error),
            }
            remote.next_server();
        }
        if begun.elapsed() >= GRACE || !errors.iter().any(|error| matches!(error, RemoteError::NotReady(_))) {
            return Err(ToolError::Failed(format!("no backup was written: {}", join_errors(&errors))));
        }
        std::thread::sleep(POLL);
    }
}

fn join_errors(errors: &[RemoteError]) -> String {
    crate::admin::remote::with_advice(&Vec::from_iter(errors.iter().map(ToString::to_string)), "; ")
}

/// Appends a snapshot of the current server, which must be newer than `after`.
fn append_snapshot(remote: &mut Remote, writer: &mut BackupWriter, after: Option<Zxid>) -> Attempt<Position> {
    let server = remote.url().to_string();
    let mut download = match remote.snapshot() {
        Ok(download) if Some(download.zxid) <= after => return Ok(Err(behind(&server, download.zxid))),
        Ok(download) => download,
        Err(error) => return Ok(Err(error)),
    };
    let (zxid, time_ms) = (download.zxid, download.time_ms);
    match writer.put_snapshot(&mut download)? {
        Ok(facts) => {
            writer.put_base(BackupBase { zxid, exact_from: zxid, time_ms, znodes: facts.znodes })?;
            writer.commit(Some(time_ms))?;
            Ok(Ok(Position { last: zxid, checksum: None, offset: None }))
        }
        Err(reason) => {
            writer.roll_back()?;
            Ok(Err(RemoteError::Failed(format!("{server} sent no whole snapshot: {reason}"))))
        }
    }
}

fn behind(server: &str, zxid: Zxid) -> RemoteError {
    RemoteError::NotReady(format!("{server} is at {zxid}, behind the backup"))
}

/// Appends committed transactions after `position`. Returns whether the backup is now up to date.
fn append_log(remote: &mut Remote, writer: &mut BackupWriter, position: &mut Position) -> Attempt<bool> {
    let server = remote.url().to_string();
    let mut download = match remote.log(position.last, position.checksum, position.offset) {
        Ok(download) if download.zxid < position.last => return Ok(Err(behind(&server, download.zxid))),
        Ok(download) => download,
        Err(error) => return Ok(Err(error)),
    };
    let mut bytes = Vec::new();
    if let Err(error) = download.read_to_end(&mut bytes) {
        return Ok(Err(RemoteError::Failed(format!("{server}: {error}"))));
    }
    let (mut at, mut last) = (0, (position.last, position.checksum));
    while at < bytes.len() {
        let Some(record) = records::read(&bytes, at).ok().filter(|record| record.zxid > last.0) else {
            writer.roll_back()?;
            return Ok(Err(RemoteError::Failed(format!(
                "{server} sent a damaged transaction after {}",
                last.0
            ))));
        };
        writer.put_transaction(record.transaction)?;
        (at, last) = (record.end, (record.zxid, Some(checksum(record.transaction))));
    }
    let is_current = last.0 >= download.zxid;
    writer.commit(is_current.then_some(download.time_ms))?;
    *position = Position { last: last.0, checksum: last.1, offset: download.offset.or(position.offset) };
    Ok(Ok(is_current))
}

/// Keeps a backup current until SIGTERM or SIGINT. Returns whether it had to leave a gap.
pub(crate) fn follow(
    remote: &mut Remote,
    writer: &mut BackupWriter,
    position: &mut Position,
    printer: &Printer,
) -> Result<bool, ToolError> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGINT] {
        // A second signal ends the process at once, which leaves a whole backup too.
        signal_hook::flag::register_conditional_default(signal, Arc::clone(&stop))
            .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&stop)))
            .map_err(|error| ToolError::Failed(format!("cannot wait for signals: {error}")))?;
    }
    let (mut last_success, mut next_warning) = (Instant::now(), GRACE);
    // The server that the last "following" message has named.
    let mut announced = None;
    let (mut errors, mut has_gap) = (Vec::new(), false);
    // Set when the signal arrives. Transactions committed by then are still fetched.
    let mut stopping: Option<Instant> = None;
    loop {
        stopping = stopping.or_else(|| stop.load(Ordering::Relaxed).then(Instant::now));
        let error = match append_log(remote, writer, position)? {
            Ok(is_current) => {
                if announced.as_ref() != Some(remote.url()) {
                    printer.note(format_args!("following {} at {}", remote.url(), position.last));
                    announced = Some(remote.url().clone());
                }
                (last_success, next_warning) = (Instant::now(), GRACE);
                errors.clear();
                match stopping {
                    Some(_) if is_current => return Ok(has_gap),
                    Some(since) if since.elapsed() >= GRACE => {
                        return Err(stale(position, "it was still catching up"));
                    }
                    None if is_current => std::thread::sleep(POLL),
                    _ => {}
                }
                continue;
            }
            Err(error @ RemoteError::OtherHistory(_)) => {
                return Err(stale(position, &error.to_string()));
            }
            Err(error) => error,
        };
        errors.push(error);
        remote.next_server();
        position.offset = None;
        if errors.len() < remote.server_count() {
            continue;
        }

        // Each server has failed once, in this order, and the first is the current one again.
        let errors = std::mem::take(&mut errors);
        let is_purged = |error: &RemoteError| matches!(error, RemoteError::Purged(_));
        if stopping.is_some() || errors.iter().all(|error| matches!(error, RemoteError::Refused(_))) {
            return Err(stale(position, &join_errors(&errors)));
        }
        // Continue from a new snapshot if all servers have purged the logs, or the others stay unavailable.
        if let Some(index) = errors.iter().position(is_purged)
            && (errors.iter().all(is_purged) || last_success.elapsed() >= GRACE)
        {
            (0..index).for_each(|_| remote.next_server());
            match append_snapshot(remote, writer, Some(position.last))? {
                Ok(new) => {
                    printer.note(format_args!(
                        "warning: no server has the transactions after {} any more. The backup goes on from a snapshot of {}; the \
                         states in between cannot be restored",
                        position.last, new.last
                    ));
                    (*position, last_success, has_gap) = (new, Instant::now(), true);
                    continue;
                }
                Err(error) => {
                    printer.note(format_args!(
                        "warning: the backup needs a new snapshot, and tries again: {error}"
                    ));
                    remote.next_server();
                    std::thread::sleep(GRACE);
                }
            }
        }
        if last_success.elapsed() >= next_warning {
            printer.note(format_args!(
                "warning: the backup stays at {}, and tries again: {}",
                position.last,
                join_errors(&errors)
            ));
            (next_warning, announced) = (last_success.elapsed() + WARN_EVERY, None);
        }
        std::thread::sleep(POLL);
    }
}

/// The error for a backup that is valid, but may lack the newest transactions.
fn stale(position: &Position, why: &str) -> ToolError {
    ToolError::Failed(format!("the backup is whole through {}, but may not be current: {why}", position.last))
}
