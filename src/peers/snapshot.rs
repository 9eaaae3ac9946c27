//! The snapshot that follows SNAP on a learner's link (row Q54). A helper thread reads it straight from the
//! socket, while the pipeline leaves that socket alone.
//!
//! [`SnapshotReader`] returns the bytes of the snapshot and nothing after it. Its
//! [`finish`](SnapshotReader::finish) returns a [`SnapshotEnd`], which
//! [`PeerLinks::resume`](super::PeerLinks::resume) needs to read packets again. Dropping either value closes
//! the link.

use super::poller::Waker;
use crate::metrics::mutex::locked;
use bytes::Bytes;
use std::{
    io::{self, Read},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use zkfast_tls::SharedStream;
use zkfast_wire::{SnapshotExtent, quorum::SNAPSHOT_SIGNATURE};
use zkfast_zab::LinkId;

/// Bytes read from the socket at a time.
const READ_BYTES: usize = 256 << 10;

/// Bytes of the signature: a string with its length.
const SIGNATURE_BYTES: usize = 4 + SNAPSHOT_SIGNATURE.len();

/// Links whose snapshot transfer was aborted, with the reason.
pub type FailedSnapshots = Arc<Mutex<Vec<(LinkId, String)>>>;

/// A guard for a link whose snapshot is being read. Dropping it early closes the link.
struct SnapshotGuard {
    link: LinkId,
    /// The socket with the rest of the snapshot; `None` if the whole snapshot is in memory.
    stream: Option<Arc<SharedStream>>,
    failed_snapshots: FailedSnapshots,
    waker: Waker,
    /// The reason to log if the guard closes the link.
    reason: String,
    released: bool,
}

impl Drop for SnapshotGuard {
    fn drop(&mut self) {
        if self.released {
            return;
        }
        if let Some(stream) = &self.stream {
            stream.close();
        }
        let reason = std::mem::take(&mut self.reason);
        locked(&self.failed_snapshots).push((self.link, reason));
        self.waker.wake();
    }
}

/// Reads the snapshot of one link, and ends where the snapshot ends. Reads block, so use it on a helper
/// thread.
///
/// # Errors
/// Reads fail with `TimedOut` after `initLimit` without data. They fail with `UnexpectedEof` if the link is
/// closed, also by [`PeerLinks::close`](super::PeerLinks::close). They fail with `InvalidData` if the bytes
/// are no snapshot, or its signature is missing.
pub struct SnapshotReader {
    guard: SnapshotGuard,
    silence_limit: Duration,
    extent: SnapshotExtent,
    /// Bytes read from the socket but not yet returned to the caller.
    buffer: Vec<u8>,
    /// The bytes before this offset have been returned to the caller.
    consumed: usize,
    has_signature: bool,
    has_link_failed: bool,
}

/// Proof that a snapshot was read completely; required to resume its link.
#[must_use = "without it the link is closed"]
pub struct SnapshotEnd {
    guard: SnapshotGuard,
    /// The bytes already read of the packets after the snapshot.
    trailing: Bytes,
}

impl SnapshotReader {
    /// Reads a complete in-memory snapshot, including its signature, for links without sockets. The link is
    /// added to `failed_snapshots` if the snapshot is not read to its end.
    pub fn of_bytes(link: LinkId, bytes: Bytes, failed_snapshots: FailedSnapshots, waker: Waker) -> Self {
        let reason = "this server cannot use its snapshot".to_owned();
        Self {
            guard: SnapshotGuard { link, stream: None, failed_snapshots, waker, reason, released: false },
            silence_limit: Duration::ZERO,
            extent: SnapshotExtent::default(),
            buffer: bytes.into(),
            consumed: 0,
            has_signature: false,
            has_link_failed: false,
        }
    }

    /// Reads the rest of the snapshot from `stream`.
    pub(super) fn followed_by(mut self, stream: Arc<SharedStream>, silence_limit: Duration) -> Self {
        (self.guard.stream, self.silence_limit) = (Some(stream), silence_limit);
        self
    }

    /// The link that the snapshot came from.
    pub fn link(&self) -> LinkId {
        self.guard.link
    }

    /// Whether a read has failed because of the connection, and not because of the bytes that it carried.
    pub(crate) const fn has_link_failed(&self) -> bool {
        self.has_link_failed
    }

    /// Ends the reading. The snapshot must have been read to its end.
    ///
    /// # Errors
    /// If it was not, or is damaged; the link is then closed.
    pub fn finish(mut self) -> io::Result<SnapshotEnd> {
        if !self.has_signature {
            if self.read(&mut [0])? > 0 {
                return Err(self.invalid_data("the snapshot has trailing bytes"));
            }
            assert!(self.has_signature, "the end of the snapshot is reported after its signature was seen");
        }
        let trailing = Bytes::from(std::mem::take(&mut self.buffer)).slice(self.consumed..);
        Ok(SnapshotEnd { guard: self.guard, trailing })
    }

    fn invalid_data(&mut self, reason: impl std::fmt::Display) -> io::Error {
        self.guard.reason = format!("its snapshot cannot be read: {reason}");
        io::Error::new(io::ErrorKind::InvalidData, self.guard.reason.clone())
    }

    fn read_from_socket(&mut self) -> io::Result<()> {
        self.buffer.drain(..self.consumed);
        self.consumed = 0;
        let before = self.buffer.len();
        self.buffer.resize(before + READ_BYTES, 0);
        let outcome = match &self.guard.stream {
            Some(stream) => stream.read_by(&mut self.buffer[before..], Instant::now() + self.silence_limit),
            None => Ok(0),
        };
        self.buffer.truncate(before + *outcome.as_ref().unwrap_or(&0));
        self.has_link_failed = !matches!(outcome, Ok(1..));
        match outcome {
            Ok(0) => {
                self.guard.reason = "the link went down in the middle of the snapshot".to_owned();
                Err(io::ErrorKind::UnexpectedEof.into())
            }
            Ok(_) => Ok(()),
            Err(error) => {
                self.guard.reason = format!("reading its snapshot failed: {error}");
                Err(error)
            }
        }
    }

    fn read_signature(&mut self) -> io::Result<()> {
        while self.buffer.len() - self.consumed < SIGNATURE_BYTES {
            self.read_from_socket()?;
        }
        let signature = &self.buffer[self.consumed..self.consumed + SIGNATURE_BYTES];
        let expected_length = (SNAPSHOT_SIGNATURE.len() as i32).to_be_bytes();
        if signature[..4] != expected_length || signature[4..] != *SNAPSHOT_SIGNATURE.as_bytes() {
            return Err(self.invalid_data("its signature is missing"));
        }
        self.consumed += SIGNATURE_BYTES;
        self.has_signature = true;
        Ok(())
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.has_signature || out.is_empty() {
            return Ok(0);
        }
        if self.extent.is_whole() {
            self.read_signature()?;
            return Ok(0);
        }
        if self.consumed == self.buffer.len() {
            self.read_from_socket()?;
        }
        let available = self.buffer.len() - self.consumed;
        let step = available.min(out.len());
        let offered = self.consumed..self.consumed + step;
        let taken = match self.extent.scan(&self.buffer[offered]) {
            Ok(taken) => taken,
            Err(error) => return Err(self.invalid_data(error)),
        };
        out[..taken].copy_from_slice(&self.buffer[self.consumed..self.consumed + taken]);
        self.consumed += taken;
        Ok(taken)
    }
}

impl SnapshotEnd {
    /// The link that the snapshot came from.
    pub fn link(&self) -> LinkId {
        self.guard.link
    }

    /// Returns the bytes read after the snapshot; the link is no longer held.
    pub fn release(mut self) -> Bytes {
        self.guard.released = true;
        std::mem::take(&mut self.trailing)
    }
}

impl std::fmt::Debug for SnapshotEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotEnd").field("link", &self.guard.link).finish_non_exhaustive()
    }
}
