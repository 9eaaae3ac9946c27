//! The data served to `zkfast backup`: a snapshot of a committed state, and the committed log records after a
//! zxid.
//!
//! Both need the permissions of the command `snapshot`. The pipeline provides only a snapshot handle or the
//! zxid range of the committed log. This module reads the data, so a server without backups does no work for
//! them. Nothing is kept between two requests.
//!
//! | request | answer |
//! |---|---|
//! | `GET /backup/snapshot[?confirms=true]` | the bytes of a snapshot file, made from memory |
//! | `GET /backup/log?stored=true` | nothing; the caller confirms that it has stored its backup |
//! | `GET /backup/log?after=ZXID[&checksum=N][&offset=N]` | log records; 410 if the logs do not continue `after`; 409 if its checksum is another here |
//!
//! Both downloads begin with a `sync`, so that a member that lags omits no write that was acknowledged before
//! the request.
//!
//! Numbers in the query are decimal. A server that has no committed state to show, or cannot sync, answers
//! 503. A snapshot that is cancelled lacks its final checksum, and an HTTP trailer gives the reason.

use super::{
    Service, TIMEOUT,
    backup::{Job, PIECES, sync},
    commands,
    content::{Answer, BodyReader, Content, HandlerResult, body_holding, json, json_error, stream},
    guard::HttpCall,
    query::Query,
    rate_limit::RateLimit,
    reply::success,
};
use crate::runtime::{
    audit::{AuditResult, Audited},
    memory,
    read_handle::{ReadHandle, ReadHandleKind},
};
use http_body_util::Full;
use hyper::{
    HeaderMap, StatusCode,
    body::Frame,
    header::{HeaderName, HeaderValue, TRAILER},
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::{Semaphore, mpsc},
    task::spawn_blocking,
};
use zkfast_config::calendar;
use zkfast_host::admin::routes::{ERROR_TRAILER, OFFSET_HEADER, SNAPSHOT_PATH, TIME_HEADER, ZXID_HEADER};
use zkfast_storage::{
    DataDirs,
    history::{HistoryError, LogReader},
    segment::push_record,
    snapshot::SnapshotStream,
};
use zkfast_wire::Zxid;

/// A batch of log records ends after the record that makes it this long.
const BATCH_BYTES: usize = 1 << 20;

/// The most batches that are in memory at once.
const BATCHES_MAX: usize = 8;

/// Snapshots that are sent at once. Each keeps the versions of znodes that it has yet to send.
const STREAMS_MAX: usize = 2;

/// The interval at which a request looks whether the log has caught up with the tree.
const LOG_POLL: Duration = Duration::from_millis(5);

/// The bounds on backups.
#[derive(Debug)]
pub(crate) struct FeedLimits {
    streams: Arc<Semaphore>,
    batches: Arc<Semaphore>,
    /// A continuous backup polls several times a second. Its first request is audited, and then one a minute.
    audit_lines: RateLimit,
}

impl Default for FeedLimits {
    fn default() -> Self {
        Self {
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            batches: Arc::new(Semaphore::new(BATCHES_MAX)),
            audit_lines: RateLimit::new(Duration::from_secs(60)),
        }
    }
}

/// A refusal that is normal for a backup, and is therefore not logged.
fn decline(status: StatusCode, error: impl Into<String>) -> Box<Answer> {
    Box::new(json_error("backup", (status, error)))
}

fn unavailable(error: impl Into<String>) -> Box<Answer> {
    decline(StatusCode::SERVICE_UNAVAILABLE, error)
}

/// A download, with the zxid and the time up to which it is current.
fn download(content: Content, zxid: Zxid, time_ms: i64) -> Answer {
    let mut answer = stream(content);
    answer.headers_mut().insert(ZXID_HEADER, HeaderValue::from_str(&zxid.to_string()).expect("hexadecimal"));
    answer.headers_mut().insert(TIME_HEADER, time_ms.into());
    answer
}

/// Answers a request for [`SNAPSHOT_PATH`] or `LOG_PATH`.
pub(crate) async fn answer(call: HttpCall<'_>, path: &str) -> HandlerResult {
    let HttpCall { service, query, .. } = call;
    if !service.setup.registry.is_serving() {
        return Err(unavailable(commands::NOT_SERVING));
    }
    let job = match Job::admit(call, Audited::Snapshot, None).await {
        // `admit` refuses with 200, as Apache does, if the server has just stopped serving.
        Err(refusal) if refusal.status() == StatusCode::OK => return Err(unavailable(commands::NOT_SERVING)),
        admitted => admitted?,
    };
    if !service.cfg.admin.may_snapshot {
        return Err(job.fail(StatusCode::NOT_IMPLEMENTED, "admin.snapshot.enabled is false"));
    }
    if path == SNAPSHOT_PATH {
        feed_snapshot(service, job, query.get("confirms") == Some("true")).await
    } else if query.get("stored") == Some("true") {
        service.setup.registry.note_backup();
        Ok(json(StatusCode::OK, &success("backup")))
    } else {
        feed_log(service, job, query).await
    }
}

/// Waits until the log has all acknowledged writes, because a follower can apply a transaction before its own
/// disk has it. Returns the floor, below which the log is not reliable, and the last committed zxid.
async fn synced_log(service: &Service) -> Result<(Option<Zxid>, Zxid), String> {
    let (synced, begun) = (sync(service).await?, Instant::now());
    while begun.elapsed() < TIMEOUT {
        let ReadHandle::CommittedLog { floor, through } =
            service.read_handle(ReadHandleKind::CommittedLog).await?
        else {
            unreachable!("the log was asked for")
        };
        // Counter 0 is the start of an epoch, not a transaction.
        if through >= synced || synced.counter() == 0 {
            return Ok((floor, through));
        }
        tokio::time::sleep(LOG_POLL).await;
    }
    Err(format!("its disk has not stored {synced} within {} s", TIMEOUT.as_secs()))
}

async fn feed_snapshot(service: &Service, job: Job, caller_confirms: bool) -> HandlerResult {
    let Ok(permit) = Arc::clone(&service.feed_limits.streams).try_acquire_owned() else {
        let error = format!("{STREAMS_MAX} other backups are downloading a snapshot");
        return Err(decline(StatusCode::TOO_MANY_REQUESTS, error));
    };
    sync(service).await.map_err(unavailable)?;
    let handle = service.read_handle(ReadHandleKind::CommittedSnapshot).await.map_err(unavailable)?;
    let ReadHandle::Snapshot(snapshot) = handle else { unreachable!("a snapshot was asked for") };
    let zxid = snapshot.zxid();
    log::info!("Sending a snapshot of {zxid} to a backup of {}.", job.caller());
    job.audit(AuditResult::Success);
    let (chunks, frames) = mpsc::channel(PIECES);
    snapshot.make_optional();
    let mut snapshot = SnapshotStream::new(snapshot);
    let mut reader = BodyReader::new(move |buffer| snapshot.fill(buffer));
    let registry = Arc::clone(&service.setup.registry);
    tokio::spawn(async move {
        let _permit = permit;
        while let Some(piece) = reader.next().await {
            let has_failed = piece.is_err();
            let frame = piece.unwrap_or_else(|error| {
                log::warn!("The backup of {} has failed: {error}.", job.caller());
                let reason = HeaderValue::from_str(&error.to_string()).ok();
                let trailer = reason.map(|reason| (HeaderName::from_static(ERROR_TRAILER), reason));
                Frame::trailers(HeaderMap::from_iter(trailer))
            });
            if chunks.send(Ok(frame)).await.is_err() || has_failed {
                return;
            }
        }
        // A caller such as curl sends no confirmation, so its complete download counts as a backup.
        if !caller_confirms {
            registry.note_backup();
        }
    });
    let mut answer = download(Content::Streamed { frames, unsent_bytes: None }, zxid, calendar::wall_ms());
    answer.headers_mut().insert(TRAILER, HeaderValue::from_static(ERROR_TRAILER));
    Ok(answer)
}

async fn feed_log(service: &Service, job: Job, query: &Query) -> HandlerResult {
    let Some(after) = query.get("after").and_then(|text| text.parse().ok()).map(Zxid) else {
        return Err(decline(StatusCode::BAD_REQUEST, "after must be a zxid, in decimal"));
    };
    let checksum = query.get("checksum").and_then(|text| text.parse::<u32>().ok());
    let offset = query.get("offset").and_then(|text| text.parse().ok());
    let now_ms = calendar::wall_ms();
    let (floor, through) = synced_log(service).await.map_err(unavailable)?;
    if through <= after {
        if through == after {
            service.setup.registry.note_backup();
        }
        return Ok(download(Content::Whole(Full::default()), through, now_ms));
    }
    let gone = || decline(StatusCode::GONE, format!("its logs do not have what follows {after}"));
    // Below the floor, the files may hold proposals that were never committed. Apache leaves them when it
    // installs a leader's snapshot.
    if floor.is_some_and(|floor| after < floor) {
        return Err(gone());
    }
    let Ok(permit) = Arc::clone(&service.feed_limits.batches).try_acquire_owned() else {
        let error = format!("{BATCHES_MAX} other backups are downloading transactions");
        return Err(decline(StatusCode::TOO_MANY_REQUESTS, error));
    };
    let dirs = service.setup.dirs.clone();
    let read = move || read_batch(&dirs, after, through, offset).map(|batch| (batch, permit));
    let (batch, permit) = match spawn_blocking(read).await {
        Ok(Ok(read)) => read,
        Ok(Err(HistoryError::Gone { .. })) => return Err(gone()),
        Ok(Err(HistoryError::Io(error))) if error.kind() == std::io::ErrorKind::InvalidData => {
            log::warn!("{error}. A backup continues from another server or a new snapshot. Check the disk");
            return Err(gone());
        }
        Ok(Err(error)) => return Err(decline(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())),
        Err(error) => return Err(decline(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())),
    };
    if checksum.zip(batch.checksum_of_after).is_some_and(|(theirs, own)| theirs != own) {
        let error = format!(
            "its transaction {after} is not the backup's: this is another ensemble, or one that lost its data"
        );
        return Err(job.fail(StatusCode::CONFLICT, error));
    }
    if service.feed_limits.audit_lines.allows(Instant::now()) || offset.is_none() {
        job.audit(AuditResult::Success);
    }
    // A caller has an offset only after it has stored the previous batch. A short batch means that it has
    // nearly caught up, so its backup counts as current.
    if offset.is_some() && batch.records.len() < BATCH_BYTES {
        service.setup.registry.note_backup();
    }
    let mut answer = download(body_holding(batch.records, permit), through, now_ms);
    answer.headers_mut().insert(OFFSET_HEADER, batch.last_offset.into());
    Ok(answer)
}

struct Batch {
    records: Vec<u8>,
    last_offset: u64,
    /// The checksum of the record `after`. `None` if the logs begin right after that record.
    checksum_of_after: Option<u32>,
}

/// Reads at least one record after `after`. All records up to `through` are committed and durable.
fn read_batch(
    dirs: &DataDirs,
    after: Zxid,
    through: Zxid,
    offset: Option<u64>,
) -> Result<Batch, HistoryError> {
    let (mut reader, checksum_of_after) = match LogReader::resume(dirs, after, through, offset)? {
        Some((reader, checksum)) => (reader, Some(checksum)),
        None => {
            // Logs that span `after` without containing it have another history, unless a snapshot has that
            // zxid.
            let is_spanned = dirs.logs()?.first().is_some_and(|oldest| oldest.zxid <= after);
            if is_spanned && dirs.snapshots()?.iter().all(|snapshot| snapshot.zxid != after) {
                return Err(HistoryError::Gone { after, found: None });
            }
            (LogReader::new(dirs, after, through)?, None)
        }
    };
    let mut records = Vec::new();
    while records.len() < BATCH_BYTES {
        match reader.next_record() {
            Ok(Some((_, transaction))) => push_record(&mut records, transaction),
            Err(error) if records.is_empty() => return Err(error),
            // Send the records so far. The next request gets the error.
            Ok(None) | Err(_) => break,
        }
    }
    memory::note_handed_over(records.len());
    Ok(Batch { records, last_offset: reader.last_offset(), checksum_of_after })
}
