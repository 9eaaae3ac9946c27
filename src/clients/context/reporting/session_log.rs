//! Records the client of each session that writes, for `zkfast history`. A thread writes the file, and no core waits for it.
//!
//! A connection is recorded at its first write, so opening a session and reading cost nothing.

use crate::{metrics::limited::author_names, runtime::memory};
use std::{
    io,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        mpsc::{SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};
use zkfast_config::calendar;
use zkfast_storage::session_log::{self, SessionClient};
use zkfast_wire::{Id, SessionId, Zxid};

/// One batch is written after each pause: at most 10,000 lines a second.
const BATCH_LINES: usize = 500;
const PAUSE: Duration = Duration::from_millis(50);

/// A connection that still writes is recorded again after this time, because old lines are removed.
const REPEAT_NS: u64 = 3600 * 1_000_000_000;

/// A session, the core's view before its write, and its client's address and identities.
type WritingClient = (SessionId, Zxid, SocketAddr, Arc<[Id<'static>]>);

/// The cores' end of the thread's queue. Sending `None` ends the thread.
#[derive(Clone, Debug)]
pub(crate) struct SessionRecorder(SyncSender<Option<WritingClient>>);

impl SessionRecorder {
    /// Queues a line. Returns the nanoseconds until the connection must be recorded again, which is soon if
    /// the queue was full.
    pub(crate) fn record(&self, client: WritingClient) -> u64 {
        if self.0.try_send(Some(client)).is_ok() { REPEAT_NS } else { PAUSE.as_nanos() as u64 }
    }
}

/// The thread that writes the file.
pub(crate) struct SessionLog {
    pub(crate) recorder: SessionRecorder,
    thread: JoinHandle<()>,
}

impl SessionLog {
    /// Identities for which `is_secret` is true are left out.
    pub(crate) fn start(
        data_dir: &Path,
        is_secret: impl Fn(&Id<'_>) -> bool + Send + 'static,
    ) -> io::Result<Self> {
        let (path, (sender, queue)) = (data_dir.join(session_log::NAME), sync_channel(4 * BATCH_LINES));
        let describe = move |(session, zxid, peer, identities): WritingClient| {
            let public: Vec<_> = identities.iter().filter(|id| !is_secret(id)).cloned().collect();
            let address = SocketAddr::new(peer.ip().to_canonical(), peer.port()).to_string();
            SessionClient { session, zxid, address, user: author_names(&public) }
        };
        let thread = thread::Builder::new().name("session-log".to_owned()).spawn(move || {
            memory::stay_small();
            let (mut is_failing, mut must_stop) = (false, false);
            while !must_stop && let Ok(first @ Some(_)) = queue.recv() {
                let batch = [first].into_iter().chain(queue.try_iter()).take(BATCH_LINES);
                let clients = batch.inspect(|client| must_stop |= client.is_none()).flatten().map(&describe);
                let written = session_log::append(&path, &calendar::date_time(calendar::wall_ms()), clients);
                // Only the first of consecutive failures is logged.
                let was_failing = std::mem::replace(&mut is_failing, written.is_err());
                if !was_failing && let Err(error) = written {
                    log::warn!(
                        "cannot write to {}: {error}, so zkfast history cannot name clients. Check its free \
                         space and permissions",
                        path.display()
                    );
                }
                thread::park_timeout(PAUSE);
            }
        })?;
        Ok(Self { recorder: SessionRecorder(sender), thread })
    }

    /// Writes the queued lines, and ends the thread.
    pub(crate) fn finish(self) {
        // Both calls fail only after a panic, which has ended the process.
        let _ = self.recorder.0.send(None);
        self.thread.thread().unpark();
        let _ = self.thread.join();
    }
}
