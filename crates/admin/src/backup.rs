//! The commands `snapshot` and `restore` (O102, O103), with Apache's order of refusals and its status codes.
//!
//! hyper drops a request's future when its client hangs up. So once a command is admitted it runs in a task of its own, to its end.
//! A restore that was dropped after it had written the new snapshot would leave the server running on the old state, and the next
//! start would lose every write since.

use super::{
    Service, commands,
    content::{Answer, BodyReader, Content, json, stream},
    guard::HttpCall,
    rate_limit::RateLimit,
    restore::{self, Restored},
};
use crate::{
    metrics::four_letter::Word,
    reply::{refusal, success},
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
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{Mutex, mpsc, oneshot};
use zkfast_config::AdminKeys;
use zkfast_host::admin::local_login;
use zkfast_storage::{
    data_dirs::create_anew,
    snapshot::{self, Export, SnapshotOptions},
};
use zkfast_tree::TreeConfig;
use zkfast_wire::{SessionId, Zxid};

/// Requests a restart of the process. The closure is called when the server has stopped serving clients.
pub type BeginAnew = Box<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

/// The options for taking and restoring snapshots.
pub struct BackupOptions {
    /// How snapshots are written.
    pub snapshot: SnapshotOptions,
    /// The configuration of this server's tree.
    pub tree: TreeConfig,
    /// Whether it is one of several.
    pub is_member: bool,
    /// How it starts over.
    pub begin_anew: BeginAnew,
}

/// The rate limits of snapshots and restores. At most one of each runs at a time.
#[derive(Debug)]
pub(crate) struct Paces {
    snapshot: RateLimit,
    restore: RateLimit,
    snapshotting: Arc<Mutex<()>>,
    restoring: Arc<Mutex<()>>,
}

impl Paces {
    /// Apache reads the interval for snapshots in microseconds (`Commands.SnapshotCommand`). An operator who takes one every minute can do
    /// that here, too.
    ///
    /// Only a restore that succeeded counts, and that restarts the server: `is_restored` says that this start follows one.
    pub(crate) fn of(keys: &AdminKeys, is_restored: bool) -> Self {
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

/// Pieces of a body on their way between the socket and the disk.
pub(crate) const PIECES: usize = 4;

/// Where an upload waits. A start removes files of such names.
const UPLOAD: &str = "writing-snapshot.upload";

/// One command of one caller, for its answer, the log and the audit log.
pub(crate) struct Job {
    service: Arc<Service>,
    operation: Audited,
    /// The session on which the command acts.
    session: Option<SessionId>,
    client: AuditedClient,
}

impl Job {
    /// Checks that the caller is an administrator. `session` is the session on which the command acts.
    ///
    /// # Errors
    /// The refusal to send.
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
        let Err((status, words)) = verdict else {
            return Ok(job);
        };
        let refusal = job.refuse(status, words.to_owned());
        log::warn!("Refused the command {} of {}: {words}.", operation.name(), job.caller());
        Err(Box::new(refusal))
    }

    /// Name and address, without the hash of a password.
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

    pub(crate) fn fail(&self, status: StatusCode, error: String) -> Answer {
        log::warn!("The command {} of {} failed: {error}", self.operation.name(), self.caller());
        self.refuse(status, error)
    }

    /// Like `fail`, without a warning in the log.
    pub(crate) fn refuse(&self, status: StatusCode, error: String) -> Answer {
        self.audit(AuditResult::Failure);
        json(status, &refusal(self.operation.name(), error))
    }

    /// Audits the success, and answers with these fields.
    pub(crate) fn succeed(&self, fields: impl Serialize) -> Answer {
        self.audit(AuditResult::Success);
        json(StatusCode::OK, &success(self.operation.name()).append(fields))
    }

    fn too_soon(&self, wait: Duration, key: &str) -> Answer {
        let (name, seconds) = (self.operation.name(), wait.as_millis().div_ceil(1000).max(1) as u64);
        let error = format!("there was a {name} just now. Try again in {seconds} s; the interval is {key}");
        let mut answer = self.fail(StatusCode::TOO_MANY_REQUESTS, error);
        answer.headers_mut().insert(RETRY_AFTER, seconds.into());
        answer
    }
}

/// Runs a command to its end, whether or not its client waits.
pub(crate) async fn detach(name: &str, command: impl Future<Output = Answer> + Send + 'static) -> Answer {
    let ended = tokio::spawn(command).await;
    ended.unwrap_or_else(|error| json(StatusCode::INTERNAL_SERVER_ERROR, &refusal(name, error.to_string())))
}

/// Writes a snapshot now, and sends it unless the parameter `streaming` is false.
pub(crate) async fn snapshot(call: HttpCall<'_>) -> Answer {
    const NAME: &str = "snapshot";
    let HttpCall { service, query, .. } = call;
    let streaming = query.get("streaming").is_none_or(|text| text.eq_ignore_ascii_case("true"));
    let job = match Job::admit(call, Audited::Snapshot, None).await {
        Ok(job) => job,
        Err(answer) => return *answer,
    };
    if !service.keys.may_snapshot {
        return job.fail(StatusCode::SERVICE_UNAVAILABLE, "admin.snapshot.enabled is false".to_owned());
    }
    let now = Instant::now();
    if !service.paces.snapshot.allows(now) {
        service.setup.registry.backup().snapshots_limited.increment();
        return job
            .too_soon(service.paces.snapshot.wait(now), "a thousandth of admin.rateLimiterIntervalInMS");
    }
    // A client that hangs up here leaves nothing, so abandoned snapshots cannot pile up.
    let turn = Arc::clone(&service.paces.snapshotting).lock_owned().await;
    detach(NAME, async move {
        let written = write_snapshot(&job.service).await;
        drop(turn);
        let (zxid, export) = match written {
            Ok(written) => written,
            Err(error) => {
                job.service.setup.registry.backup().snapshot_errors.increment();
                return job.fail(StatusCode::INTERNAL_SERVER_ERROR, error);
            }
        };
        let (bytes, sending) = (export.bytes, if streaming { ", as a download" } else { "" });
        log::info!("Wrote snapshot {zxid} ({bytes} bytes) for {}{sending}.", job.caller());
        job.audit(AuditResult::Success);
        let mut answer =
            if streaming { stream(read_ahead(export)) } else { json(StatusCode::OK, &success(NAME)) };
        let headers = answer.headers_mut();
        headers.insert("last_zxid", HeaderValue::from_str(&zxid.to_string()).expect("hexadecimal"));
        headers.insert("snapshot_size", bytes.into());
        answer
    })
    .await
}

async fn write_snapshot(service: &Service) -> Result<(Zxid, Export), String> {
    sync(service).await?;
    let ReadHandle::Snapshot(snapshot) = service.handle(ReadHandleKind::Snapshot).await? else {
        unreachable!("a snapshot was asked for")
    };
    snapshot.make_optional();
    let (dirs, options) = (service.setup.dirs.clone(), service.setup.backup.snapshot);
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
    match service.handle(ReadHandleKind::Synced).await {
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
pub(crate) async fn restore(call: HttpCall<'_>, body: Incoming) -> Answer {
    const NAME: &str = "restore";
    let service = call.service;
    let job = match Job::admit(call, Audited::Restore, None).await {
        Ok(job) => job,
        Err(answer) => return *answer,
    };
    if !service.keys.may_restore {
        return job.fail(StatusCode::SERVICE_UNAVAILABLE, "admin.restore.enabled is false".to_owned());
    }
    if service.setup.backup.is_member {
        let words = "this server is a member of an ensemble, whose others would have another history; \
                     zkfast restore makes the data directories of an ensemble";
        return job.fail(StatusCode::SERVICE_UNAVAILABLE, words.to_owned());
    }
    if body.is_end_stream() {
        return job.fail(StatusCode::BAD_REQUEST, "there is no snapshot in the request".to_owned());
    }
    let (counters, wait) = (service.setup.registry.backup(), service.paces.restore.wait(Instant::now()));
    if !wait.is_zero() {
        counters.restores_limited.increment();
        return job.too_soon(wait, "admin.rateLimiterIntervalInMS");
    }
    let Ok(turn) = Arc::clone(&service.paces.restoring).try_lock_owned() else {
        counters.restores_limited.increment();
        let error = "another restore is in progress. Try again if it fails, or admin.rateLimiterIntervalInMS after it";
        return job.fail(StatusCode::TOO_MANY_REQUESTS, error.to_owned());
    };
    detach(NAME, async move {
        let (service, begun) = (&job.service, Instant::now());
        let restored = match install(service, body).await {
            Ok(restored) => restored,
            Err(error) => {
                service.setup.registry.backup().restore_errors.increment();
                return job.fail(StatusCode::INTERNAL_SERVER_ERROR, error);
            }
        };
        // This process restores nothing more.
        std::mem::forget(turn);
        // Before the restart, which closes both logs.
        log::info!(
            "Restored snapshot {} with {} znodes in {} ms for {}. The server restarts at zxid {}; all sessions end.",
            restored.zxid,
            restored.znodes,
            begun.elapsed().as_millis(),
            job.caller(),
            restored.last
        );
        job.audit(AuditResult::Success);
        if let Err(why) = stop_serving(&service.setup.backup.begin_anew).await {
            let error = format!("{why}; it has the restored state when it starts again");
            log::warn!("The restore needs a restart: {error}.");
            return json(StatusCode::INTERNAL_SERVER_ERROR, &refusal(NAME, error));
        }
        let mut answer = json(StatusCode::OK, &success(NAME).append(RestoreFields { last_zxid: restored.zxid.0 }));
        // A thread that waits for the end of the connections need not wait for long.
        answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        answer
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
    let (dirs, backup) = (service.setup.dirs.clone(), &service.setup.backup);
    let (tree, options) = (backup.tree.clone(), backup.snapshot);
    let options = SnapshotOptions { is_paced: false, ..options };
    let restoring = move || {
        // Capture the whole `Upload`, so that the file is removed when this closure ends.
        let upload = upload;
        // Other programs in the container would make the kernel kill the server for a second tree.
        let unavailable = limit_bytes.saturating_sub(zkfast_config::available_memory().unwrap_or(u64::MAX));
        restore::check_size(&upload.0, limit_bytes, taken_bytes.max(unavailable))?;
        restore::restore(&upload.0, &dirs, tree, options, last)
    };
    tokio::task::spawn_blocking(restoring).await.map_err(|error| error.to_string())?
}

/// Writes made before the server has stopped belong to the old state and are discarded with it. So the restore is not reported
/// as complete before then.
async fn stop_serving(begin_anew: &BeginAnew) -> Result<(), String> {
    let (sender, stopped) = oneshot::channel();
    begin_anew(Box::new(move || {
        let _ = sender.send(());
    }));
    match tokio::time::timeout(STOP_TIMEOUT, stopped).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err("the server stops for another reason".to_owned()),
        Err(_) => Err(format!("the server has not stopped within {} s", STOP_TIMEOUT.as_secs())),
    }
}

/// Writes what comes into a file.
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
            // The disk took no more: its error comes below.
            break Ok(());
        }
    };
    drop(pieces);
    // After an error too: the file must not appear after it was removed.
    writing.await.map_err(io::Error::other)?.and(received)
}

/// An uploaded file, removed on drop.
struct Upload(PathBuf);

impl Drop for Upload {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Reads a file as fast as its client takes it. No thread waits for the client.
fn read_ahead(mut export: Export) -> Content {
    let (pieces, waiting) = mpsc::channel(PIECES);
    let left = export.bytes;
    tokio::spawn(async move {
        let mut reader = BodyReader::new(move |buffer| export.fill(buffer));
        // A read error closes the client's connection.
        while let Some(piece) = reader.next().await
            && pieces.send(piece).await.is_ok()
        {}
    });
    Content::Pieces { waiting, left }
}
