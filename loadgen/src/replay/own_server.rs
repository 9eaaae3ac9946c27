//! Finds out whether a server writes the log that is being replayed, or is in an ensemble with its writer.
//!
//! `conf` is not in Apache's default whitelist, and paths differ across symbolic links, mounts and hosts. So
//! a session deletes a znode that does not exist. Both servers log that failed write, also for a local
//! session, and it changes nothing. The source belongs to the server if the session then appears in its log.

use crate::{
    connection::{client::Client, hosts::Host},
    run::Settings,
    workload::operation::{literal, put_delete},
};
use anyhow::{Context, ensure};
use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};
use zkfast_storage::{
    DataDirs,
    data_dirs::first_log_after,
    log_scan::{self, LogEvent, ScanOptions},
};
use zkfast_wire::{OpCode, SessionId, TxnHeader, Zxid};

/// How long the source may lag behind the server, which can be another member of its ensemble.
const LAG_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fails if one of the servers writes to `dirs`. The logs there are known to reach the zxid `known`. `path`
/// is the source as the user named it.
pub(super) fn refuse(settings: &Settings, path: &Path, dirs: &DataDirs, known: Zxid) -> anyhow::Result<()> {
    // A server that cannot be reached is reported by the run.
    let markers = Vec::from_iter(settings.hosts.list.iter().filter_map(|host| Marker::write(host, settings)));
    let (deadline, mut last) = (Instant::now() + LAG_MAX, known);
    loop {
        let mut found = None;
        last = scan(dirs, last, |session| {
            found = found.or(markers.iter().find(|marker| marker.session == session))
        })
        .with_context(|| format!("cannot read {}", dirs.logs.display()))?;
        ensure!(
            found.is_none(),
            "{} is the data directory of the server at {}, or of a member of its ensemble. No write was replayed. \
             Name a test server with --hosts host:port",
            path.display(),
            found.map_or("", |marker| &marker.host.name)
        );
        if markers.iter().all(|marker| marker.zxid <= last) || Instant::now() >= deadline {
            return Ok(());
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// A transaction that loadgen has just made a server log.
struct Marker<'a> {
    host: &'a Host,
    session: SessionId,
    /// The transaction's zxid, or a later one.
    zxid: Zxid,
}

impl<'a> Marker<'a> {
    fn write(host: &'a Host, settings: &Settings) -> Option<Self> {
        let mut client = Client::connect(host, settings.timeout_ms).ok()?;
        let path = format!("{}/absent-{:x}", settings.plan.root, fastrand::u128(..));
        // If this fails, the log still has the start of the session.
        let _ = client.call(OpCode::Delete, |out| put_delete(out, literal(&path)));
        let marker = Self { host, session: client.session_id, zxid: client.last_zxid() };
        client.close();
        Some(marker)
    }
}

/// Visits the sessions of the transactions after `after`, and returns the last zxid.
fn scan(dirs: &DataDirs, after: Zxid, mut visit: impl FnMut(SessionId)) -> anyhow::Result<Zxid> {
    let (logs, mut last) = (dirs.logs()?, after);
    let newer = &logs[first_log_after(&logs, after)..];
    log_scan::scan::<anyhow::Error>(newer, ScanOptions::after(after), &|_| {}, |event| {
        if let LogEvent::Record(record, _) = event
            && record.zxid > after
            && let Some(header) = TxnHeader::leading(record.transaction)
        {
            visit(header.session);
            last = last.max(record.zxid);
        }
        Ok(())
    })?;
    Ok(last)
}
