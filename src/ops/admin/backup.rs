//! The commands `snapshot` and `restore` (O102, O103), with Apache's order of refusals and its status codes.

use super::{
    Service, commands,
    content::{Answer, Content, json, stream},
    guard::{Denial, HttpCaller, RateLimit},
};
use crate::{
    config::AdminKeys,
    cores::loan::{Eyes, EyesWanted},
    ops::restore::{Restored, restore},
    status::four_letter::Word,
    storage::snapshot::{self, Export, SnapshotOptions},
};
use http_body_util::BodyExt;
use hyper::{
    Request, StatusCode,
    body::{Body, Incoming},
    header::{CONNECTION, HeaderMap, HeaderValue},
};
use std::{
    fs::File,
    io::{self, Write},
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, oneshot};
use zkfast_tree::TreeConfig;

/// Tells the process to begin anew; the closure is called when it serves nobody any more.
pub type BeginAnew = Box<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

/// What it takes to write a state, and to go on from another one.
pub struct BackupOptions {
    /// How snapshots are written.
    pub snapshot: SnapshotOptions,
    /// What this server's tree is like.
    pub tree: TreeConfig,
    /// Whether it is one of several.
    pub is_member: bool,
    /// How it begins anew.
    pub begin_anew: BeginAnew,
}

/// How often there may be a snapshot, and a restore.
#[derive(Debug)]
pub struct Paces {
    snapshot: RateLimit,
    restore: RateLimit,
}

impl Paces {
    /// Apache reads the interval for snapshots in microseconds (`Commands.SnapshotCommand`). Whoever takes one every minute can do
    /// that here, too.
    pub fn of(keys: &AdminKeys) -> Self {
        let interval = Duration::from_millis(keys.restore_interval_ms.into());
        Self { snapshot: RateLimit::new(interval / 1000), restore: RateLimit::new(interval) }
    }
}

/// How long the pipeline may take to stop, and the log to be closed.
const STOP_PATIENCE: Duration = Duration::from_secs(60);

/// Pieces of a body on their way between the socket and the disk.
const PIECES: usize = 4;

fn denied(command: &str, (status, words): Denial) -> Answer {
    json(status, &commands::refusal(command, words.to_owned()))
}

fn failed(command: &str, status: StatusCode, error: String) -> Answer {
    log::warn!("the command {command} of the AdminServer: {error}");
    json(status, &commands::refusal(command, error))
}

impl Service {
    /// Writes a snapshot now, and sends it unless `streaming` is false.
    pub(super) async fn snapshot(&self, headers: &HeaderMap, caller: &HttpCaller, streaming: bool) -> Answer {
        const NAME: &str = "snapshot";
        if let Err(denial) = self.authorise(headers, caller).await {
            return denied(NAME, denial);
        }
        if !self.keys.may_snapshot {
            let error = "admin.snapshot.enabled is false".to_owned();
            return failed(NAME, StatusCode::SERVICE_UNAVAILABLE, error);
        }
        let counters = self.sources.board.backup();
        if !self.paces.snapshot.allows(Instant::now()) {
            counters.snapshots_limited.increment();
            return failed(NAME, StatusCode::TOO_MANY_REQUESTS, "there was one just now".to_owned());
        }
        let broken = |error: String| {
            counters.snapshot_errors.increment();
            failed(NAME, StatusCode::INTERNAL_SERVER_ERROR, error)
        };
        let image = match self.eyes(EyesWanted::Image).await {
            Ok(Eyes::Image(image)) => image,
            Ok(Eyes::Reader(_)) => unreachable!("an image was asked for"),
            Err(error) => return broken(error),
        };
        let (dirs, options) = (self.sources.dirs.clone(), self.sources.backup.snapshot);
        let writing = tokio::task::spawn_blocking(move || {
            let written = snapshot::write(image, &dirs, options).map_err(|error| error.to_string())?;
            let export = Export::open(&written).map_err(|error| error.to_string())?;
            Ok((written.zxid, export))
        });
        let (zxid, export) = match writing.await {
            Ok(Ok(written)) => written,
            Ok(Err(error)) => return broken(error),
            Err(error) => return broken(error.to_string()),
        };
        let bytes = export.bytes;
        let mut answer = if streaming {
            stream(read_ahead(export))
        } else {
            json(StatusCode::OK, &commands::success(NAME))
        };
        let headers = answer.headers_mut();
        headers.insert("last_zxid", HeaderValue::from_str(&zxid.to_string()).expect("hexadecimal"));
        headers.insert("snapshot_size", bytes.into());
        answer
    }

    /// Takes a snapshot in, and has the process begin anew with it.
    pub(super) async fn restore(&self, request: Request<Incoming>, caller: &HttpCaller) -> Answer {
        const NAME: &str = "restore";
        if let Err(denial) = self.authorise(request.headers(), caller).await {
            return denied(NAME, denial);
        }
        let refusal = if !self.keys.may_restore {
            Some((StatusCode::SERVICE_UNAVAILABLE, "admin.restore.enabled is false"))
        } else if self.sources.backup.is_member {
            let words = "this server is a member of an ensemble, whose others would have another history; \
                         docs/operations.md says how an ensemble is restored";
            Some((StatusCode::SERVICE_UNAVAILABLE, words))
        } else if request.body().is_end_stream() {
            Some((StatusCode::BAD_REQUEST, "there is no snapshot in the request"))
        } else if !self.paces.restore.allows(Instant::now()) {
            self.sources.board.backup().restores_limited.increment();
            Some((StatusCode::TOO_MANY_REQUESTS, "there was one just now"))
        } else {
            None
        };
        if let Some((status, words)) = refusal {
            return failed(NAME, status, words.to_owned());
        }
        let begun = Instant::now();
        match self.take_over(request.into_body()).await {
            Ok(restored) => {
                log::info!(
                    "restored the state of {} with {} znodes in {} ms, as the command restore asks. It is {} here, and no \
                     session goes on",
                    restored.zxid,
                    restored.znodes,
                    begun.elapsed().as_millis(),
                    restored.last
                );
                let mut fields = commands::success(NAME);
                fields.insert("last_zxid".to_owned(), restored.zxid.0.into());
                let mut answer = json(StatusCode::OK, &fields);
                // Whoever waits for the end of the connections need not wait for long.
                answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                answer
            }
            Err(error) => {
                self.sources.board.backup().restore_errors.increment();
                failed(NAME, StatusCode::INTERNAL_SERVER_ERROR, error)
            }
        }
    }

    async fn take_over(&self, body: Incoming) -> Result<Restored, String> {
        let upload = Upload(self.sources.dirs.snapshots.join("uploaded"));
        self.receive(body, &upload).await.map_err(|error| error.to_string())?;
        let last = self.picture(Word::Srvr).await?.last_zxid;
        let (dirs, backup) = (self.sources.dirs.clone(), &self.sources.backup);
        let (tree, options) = (backup.tree.clone(), backup.snapshot);
        let options = SnapshotOptions { is_paced: false, ..options };
        let restoring = move || restore(&upload.0, &dirs, tree, options, last);
        let restored = tokio::task::spawn_blocking(restoring).await.map_err(|error| error.to_string())??;
        // What clients write until the server has stopped is of the old state, and goes with it. So nobody is told that the new one
        // is there before.
        let (tell, told) = oneshot::channel();
        (backup.begin_anew)(Box::new(move || {
            let _ = tell.send(());
        }));
        let stopped = tokio::time::timeout(STOP_PATIENCE, told).await;
        stopped.map_err(|_| format!("the server has not stopped within {STOP_PATIENCE:?}"))?.map_err(
            |_| {
                "the server stops for another reason; the restored state is there when it starts again"
                    .to_owned()
            },
        )?;
        Ok(restored)
    }

    /// Writes what comes into a file.
    async fn receive(&self, mut body: Incoming, upload: &Upload) -> io::Result<()> {
        let path = upload.0.clone();
        let (pieces, mut waiting) = mpsc::channel::<bytes::Bytes>(PIECES);
        let writing = tokio::task::spawn_blocking(move || {
            let mut file = File::create(path)?;
            while let Some(piece) = waiting.blocking_recv() {
                file.write_all(&piece)?;
            }
            io::Result::Ok(())
        });
        let idle = Duration::from_millis(self.keys.idle_timeout_ms.into());
        loop {
            let next = tokio::time::timeout(idle, body.frame()).await;
            let frame = match next.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))? {
                Some(frame) => frame.map_err(io::Error::other)?,
                None => break,
            };
            if let Ok(piece) = frame.into_data()
                && pieces.send(piece).await.is_err()
            {
                // The disk took no more: its error comes below.
                break;
            }
        }
        drop(pieces);
        writing.await.map_err(io::Error::other)?
    }
}

/// A file that goes when nobody needs it any more.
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
        while let Ok((chunk, rest)) = tokio::task::spawn_blocking(move || (export.next_chunk(), export)).await
        {
            export = rest;
            if chunk.as_ref().is_ok_and(Vec::is_empty) {
                return;
            }
            // An error goes to the client as the end of its connection. One that has gone takes nothing more.
            let is_broken = chunk.is_err();
            if pieces.send(chunk.map(Into::into)).await.is_err() || is_broken {
                return;
            }
        }
    });
    Content::Pieces { waiting, left }
}
