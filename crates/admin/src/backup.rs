//! The commands `snapshot` and `restore` (O102, O103), with Apache's order of refusals and its status codes.
//!
//! [`Job`] checks the caller and writes the audit lines, also for the other administrative commands.
//!
//! hyper drops a request's future when its client disconnects, so an admitted command runs to its end in a
//! task of its own. A restore that was dropped after it had written the new snapshot would leave the server
//! running on the old state, and the next start would lose every write since.

use super::{
    Service, commands,
    content::{Answer, BodyReader, Content, HandlerResult, json, json_error, stream},
    guard::HttpCall,
    rate_limit::RateLimit,
    restore::{self, Restored},
};
use crate::{
    metrics::four_letter::Word,
    reply::success,
    runtime::{
        audit::{AuditEvent, AuditResult, Audited, AuditedClient},
        read_handle::{ReadHandle, ReadHandleKind},
    },
};
use http_body_util::BodyExt;
use hyper::{
    StatusCode,
    body::{Body, Incoming},
    header::{CONNECTION, HeaderValue, RETRY_AFTER},
};
use serde::Serialize;
use std::{
    fmt::Display,
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{Mutex, mpsc, oneshot};
use zkfast_config::AdminKeys;
use zkfast_host::{
    admin::local_login,
    launch::directories::{snapshot_options, tree_config},
};
use zkfast_storage::{
    data_dirs::create_anew,
    snapshot::{self, Export, SnapshotOptions},
};
use zkfast_wire::{SessionId, Zxid};

/// Requests a restart of the server. Its argument is a callback, which runs when the server has stopped.
pub type RestartServer = Box<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

/// The rate limits of snapshots and restores. At most one of each runs at a time.
#[derive(Debug)]
pub(crate) struct BackupLimits {
    snapshot: RateLimit,
    restore: RateLimit,
    snapshotting: Arc<Mutex<()>>,
    restoring: Arc<Mutex<()>>,
}

impl BackupLimits {
    /// Apache reads the interval for snapshots in microseconds (`Commands.SnapshotCommand`). This server does
    /// the same, so that a script that takes a snapshot every minute keeps working.
    ///
    /// Only a successful restore counts, and it restarts the server. `is_restored` is set after such a
    /// restart.
    pub(crate) fn new(keys: &AdminKeys, is_restored: bool) -> Self {
        let interval = Duration::from_millis(keys.restore_interval_ms.into());
        let restore = RateLimit::new(interval);
        if is_restored {
            restore.allows(Instant::now());
        }
        Self {
            snapshot: RateLimit::new(interval / 1000),
            restore,
            snapshotting: Arc::default(),
            restoring: Arc::default(),
        }
    }
}

/// How long the pipeline may take to stop, and the log to be closed.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The most pieces of a body that are queued between the socket and the disk.
pub(crate) const PIECES: usize = 4;

/// The temporary file of an upload. The server deletes files with such names at startup.
const UPLOAD: &str = "writing-snapshot.upload";

/// An administrator's command in progress. It builds the response, the log lines and the audit lines.
pub(crate) struct Job {
    service: Arc<Service>,
    operation: Audited,
    /// The session on which the command acts.
    session: Option<SessionId>,
    client: AuditedClient,
}

impl Job {
    /// Checks that the caller is an administrator. The error is the response to send.
    pub(crate) async fn admit(
        call: HttpCall<'_>,
        operation: Audited,
        session: Option<SessionId>,
    ) -> Result<Self, Box<Answer>> {
        let HttpCall { service, caller, .. } = call;
        let mut identities = call.identities().unwrap_or_default();
        // The audit line has the address anyway.
        if identities.len() > 1 {
            identities.retain(|id| id.scheme != "ip");
        }
        let client =
            AuditedClient { identities: identities.into(), address: caller.peer.ip().to_canonical() };
        let job = Self { service: Arc::clone(service), operation, session, client };
        // Apache's status for a server without a role.
        let not_serving = Err((StatusCode::OK, commands::NOT_SERVING));
        let verdict =
            if service.setup.registry.is_serving() { call.administrator().await } else { not_serving };
        let Err((status, message)) = verdict else {
            return Ok(job);
        };
        let refusal = job.refuse(status, message);
        log::warn!("Refused the command {} of {}: {message}.", operation.name(), job.caller());
        Err(refusal)
    }

    /// The caller's name and address for a log line, without the hash of its password.
    pub(crate) fn caller(&self) -> String {
        let name = self.client.identities.iter().find_map(|id| match &*id.scheme {
            "digest" => id.id.split(':').next(),
            "x509" | local_login::SCHEME => Some(&id.id),
            _ => None,
        });
        format!("{} from {}", name.unwrap_or("an unnamed caller").escape_debug(), self.client.address)
    }

    pub(crate) fn audit(&self, result: AuditResult) {
        if let Some(audit) = &self.service.setup.audit {
            audit.record(AuditEvent {
                session: self.session,
                client: Some(self.client.clone()),
                ..AuditEvent::of_server(self.operation, result)
            });
        }
    }

    /// Logs a warning, audits the failure, and returns the response.
    pub(crate) fn fail(&self, status: StatusCode, error: impl Display) -> Box<Answer> {
        log::warn!("The command {} of {} failed: {error}", self.operation.name(), self.caller());
        self.refuse(status, error)
    }

    /// Like `fail`, without a warning in the log.
    pub(crate) fn refuse(&self, status: StatusCode, error: impl Display) -> Box<Answer> {
        self.audit(AuditResult::Failure);
        Box::new(json_error(self.operation.name(), (status, error.to_string())))
    }

    /// Audits the success, and answers with these fields.
    pub(crate) fn succeed(&self, fields: impl Serialize) -> Answer {
        self.audit(AuditResult::Success);
        json(StatusCode::OK, &success(self.operation.name()).append(fields))
    }

    fn too_soon(&self, wait: Duration, key: &str) -> Box<Answer> {
        let (name, seconds) = (self.operation.name(), wait.as_millis().div_ceil(1000).max(1) as u64);
        let error = format!("there was a {name} just now. Try again in {seconds} s; the interval is {key}");
        let mut answer = self.fail(StatusCode::TOO_MANY_REQUESTS, error);
        answer.headers_mut().insert(RETRY_AFTER, seconds.into());
        answer
    }
}

/// Runs a command to its end, whether or not its client waits.
pub(crate) async fn detach(
    name: &str,
    command: impl Future<Output = HandlerResult> + Send + 'static,
) -> HandlerResult {
    let ended = tokio::spawn(command).await;
    ended.map_err(|error| json_error(name, (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())))?
}

/// Writes a snapshot now, and sends it unless the parameter `streaming` is false.
pub(crate) async fn snapshot(call: HttpCall<'_>) -> HandlerResult {
    const NAME: &str = "snapshot";
    let HttpCall { service, query, .. } = call;
    let streaming = query.get("streaming").is_none_or(|text| text.eq_ignore_ascii_case("true"));
    let job = Job::admit(call, Audited::Snapshot, None).await?;
    if !service.cfg.admin.may_snapshot {
        return Err(job.fail(StatusCode::SERVICE_UNAVAILABLE, "admin.snapshot.enabled is false"));
    }
    let (limits, now) = (&service.backup_limits, Instant::now());
    if !limits.snapshot.allows(now) {
        service.setup.registry.backup().snapshots_limited.increment();
        return Err(job.too_soon(limits.snapshot.wait(now), "a thousandth of admin.rateLimiterIntervalInMS"));
    }
    // A client that disconnects during this wait leaves no task, so abandoned snapshots cannot pile up.
    let lock = Arc::clone(&limits.snapshotting).lock_owned().await;
    detach(NAME, async move {
        let written = write_snapshot(&job.service).await;
        drop(lock);
        let (zxid, export) = written.map_err(|error| {
            job.service.setup.registry.backup().snapshot_errors.increment();
            job.fail(StatusCode::INTERNAL_SERVER_ERROR, error)
        })?;
        let (bytes, sending) = (export.bytes, if streaming { ", as a download" } else { "" });
        log::info!("Wrote snapshot {zxid} ({bytes} bytes) for {}{sending}.", job.caller());
        job.audit(AuditResult::Success);
        let mut answer =
            if streaming { stream(read_ahead(export)) } else { json(StatusCode::OK, &success(NAME)) };
        let headers = answer.headers_mut();
        headers.insert("last_zxid", HeaderValue::from_str(&zxid.to_string()).expect("hexadecimal"));
        headers.insert("snapshot_size", bytes.into());
        Ok(answer)
    })
    .await
}

async fn write_snapshot(service: &Service) -> Result<(Zxid, Export), String> {
    sync(service).await?;
    let ReadHandle::Snapshot(snapshot) = service.read_handle(ReadHandleKind::Snapshot).await? else {
        unreachable!("a snapshot was asked for")
    };
    snapshot.make_optional();
    let dirs = service.setup.dirs.clone();
    let options = SnapshotOptions { is_paced: true, ..snapshot_options(&service.cfg.storage) };
    let writing = tokio::task::spawn_blocking(move || {
        let written = snapshot::write(snapshot, &dirs, options, None).map_err(|error| error.to_string())?;
        let export = Export::open(&written).map_err(|error| error.to_string())?;
        Ok((written.zxid, export))
    });
    writing.await.map_err(|error| error.to_string())?
}

/// Waits until this server has applied all acknowledged writes, and returns its last transaction. In
/// read-only mode there is no leader to wait for.
pub(crate) async fn sync(service: &Service) -> Result<Zxid, String> {
    match service.read_handle(ReadHandleKind::Synced).await {
        Ok(ReadHandle::Synced(zxid)) => Ok(zxid),
        Ok(_) => unreachable!("a sync was asked for"),
        Err(error) => Err(format!("it cannot sync with its leader: {error}")),
    }
}

#[derive(Serialize)]
struct RestoreFields {
    last_zxid: i64,
}

/// Receives a snapshot, and restarts the process with it.
pub(crate) async fn restore(call: HttpCall<'_>, body: Incoming) -> HandlerResult {
    const NAME: &str = "restore";
    let service = call.service;
    let job = Job::admit(call, Audited::Restore, None).await?;
    if !service.cfg.admin.may_restore {
        return Err(job.fail(StatusCode::SERVICE_UNAVAILABLE, "admin.restore.enabled is false"));
    }
    if service.cfg.is_distributed() {
        let message = "this server is a member of an ensemble, whose others would have another history; \
                     zkfast restore makes the data directories of an ensemble";
        return Err(job.fail(StatusCode::SERVICE_UNAVAILABLE, message));
    }
    if body.is_end_stream() {
        return Err(job.fail(StatusCode::BAD_REQUEST, "there is no snapshot in the request"));
    }
    let (counters, limits) = (service.setup.registry.backup(), &service.backup_limits);
    let wait = limits.restore.wait(Instant::now());
    if !wait.is_zero() {
        counters.restores_limited.increment();
        return Err(job.too_soon(wait, "admin.rateLimiterIntervalInMS"));
    }
    let Ok(lock) = Arc::clone(&limits.restoring).try_lock_owned() else {
        counters.restores_limited.increment();
        let error = "another restore is in progress. Try again if it fails, or admin.rateLimiterIntervalInMS after it";
        return Err(job.fail(StatusCode::TOO_MANY_REQUESTS, error));
    };
    detach(NAME, async move {
        let (service, begun) = (&job.service, Instant::now());
        let restored = install(service, body).await.map_err(|error| {
            service.setup.registry.backup().restore_errors.increment();
            job.fail(StatusCode::INTERNAL_SERVER_ERROR, error)
        })?;
        // The lock stays held, so that no other restore runs before the restart.
        std::mem::forget(lock);
        // Log and audit now, because the restart closes both logs.
        log::info!(
            "Restored snapshot {} with {} znodes in {} ms for {}. The server restarts at zxid {}; all sessions end.",
            restored.zxid,
            restored.znodes,
            begun.elapsed().as_millis(),
            job.caller(),
            restored.last
        );
        job.audit(AuditResult::Success);
        if let Err(why) = stop_serving(&service.setup.restart).await {
            let error = format!("{why}; it has the restored state when it starts again");
            log::warn!("The restore needs a restart: {error}.");
            return Err(json_error(NAME, (StatusCode::INTERNAL_SERVER_ERROR, error)).into());
        }
        let mut answer = json(StatusCode::OK, &success(NAME).append(RestoreFields { last_zxid: restored.zxid.0 }));
        // The restart waits for open HTTP connections, so close this one after the response.
        answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        Ok(answer)
    })
    .await
}

/// Makes the upload the newest snapshot. After an error nothing has changed.
async fn install(service: &Service, body: Incoming) -> Result<Restored, String> {
    let upload = Upload(service.setup.dirs.snapshots.join(UPLOAD));
    receive(body, &upload, service.idle_timeout())
        .await
        .map_err(|error| format!("the upload did not arrive whole: {error}"))?;
    let status = service.status(Word::Srvr).await?;
    let (last, memory) = (status.last_zxid, service.setup.registry.memory_facts());
    let (limit_bytes, taken_bytes) = (memory.pipeline.limit.get(), memory.taken_bytes());
    let (dirs, tree) = (service.setup.dirs.clone(), tree_config(&service.cfg, false));
    let options = SnapshotOptions { is_paced: false, ..snapshot_options(&service.cfg.storage) };
    let restoring = move || {
        // Capture the whole `Upload`, so that the file is removed when this closure ends.
        let upload = upload;
        // Count the memory of the container's other programs, or a second tree could get the server
        // OOM-killed.
        let unavailable = limit_bytes.saturating_sub(zkfast_config::available_memory().unwrap_or(u64::MAX));
        restore::check_size(&upload.0, limit_bytes, taken_bytes.max(unavailable))?;
        restore::restore(&upload.0, &dirs, tree, options, last)
    };
    tokio::task::spawn_blocking(restoring).await.map_err(|error| error.to_string())?
}

/// Requests the restart, and waits until the server has stopped serving. Writes until then belong to the old
/// state and are discarded with it, so the restore must not be reported as complete earlier.
async fn stop_serving(restart: &RestartServer) -> Result<(), String> {
    let (sender, stopped) = oneshot::channel();
    restart(Box::new(move || {
        let _ = sender.send(());
    }));
    match tokio::time::timeout(STOP_TIMEOUT, stopped).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err("the server stops for another reason".to_owned()),
        Err(_) => Err(format!("the server has not stopped within {} s", STOP_TIMEOUT.as_secs())),
    }
}

/// Writes the request's body to the upload's file.
async fn receive(mut body: Incoming, upload: &Upload, idle: Duration) -> io::Result<()> {
    let path = upload.0.clone();
    let (pieces, mut waiting) = mpsc::channel::<bytes::Bytes>(PIECES);
    let writing = tokio::task::spawn_blocking(move || {
        let mut file = create_anew(&path)?;
        while let Some(piece) = waiting.blocking_recv() {
            file.write_all(&piece)?;
        }
        io::Result::Ok(())
    });
    let received = loop {
        let frame = match tokio::time::timeout(idle, body.frame()).await {
            Ok(Some(Ok(frame))) => frame,
            Ok(None) => break Ok(()),
            Ok(Some(Err(error))) => break Err(io::Error::other(error)),
            Err(_) => break Err(io::ErrorKind::TimedOut.into()),
        };
        if let Ok(piece) = frame.into_data()
            && pieces.send(piece).await.is_err()
        {
            // The writing thread has failed. Its error is returned below.
            break Ok(());
        }
    };
    drop(pieces);
    // Wait for the thread after an error too, or it could create the file after its removal.
    writing.await.map_err(io::Error::other)?.and(received)
}

/// An uploaded file, removed on drop.
struct Upload(PathBuf);

impl Drop for Upload {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Streams a file at the pace at which the client reads it. No thread waits for the client.
fn read_ahead(mut export: Export) -> Content {
    let (pieces, frames) = mpsc::channel(PIECES);
    let unsent_bytes = Some(export.bytes);
    tokio::spawn(async move {
        let mut reader = BodyReader::new(move |buffer| export.fill(buffer));
        while let Some(piece) = reader.next().await
            && pieces.send(piece).await.is_ok()
        {}
    });
    Content::Streamed { frames, unsent_bytes }
}
