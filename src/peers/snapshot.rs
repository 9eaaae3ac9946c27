//! The snapshot that follows SNAP on a learner's link (row Q54). A thread of the driver reads it straight from the socket,
//! while the pipeline leaves that socket alone.
//!
//! The ends cannot be misused: [`SnapshotReader`] gives the bytes of the snapshot and nothing after it; its
//! [`finish`](SnapshotReader::finish) gives a [`SnapshotEnd`], and only
//! [`PeerLinks::resume`](super::PeerLinks::resume) with that lets the packets after the snapshot in. Dropping either closes the
//! link.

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
struct Hold {
    link: LinkId,
    /// Where the rest of the snapshot comes from; `None` where all of it is there.
    stream: Option<Arc<SharedStream>>,
    failed_snapshots: FailedSnapshots,
    waker: Waker,
    /// Why the link is closed, if it is.
    reason: String,
    released: bool,
}

impl Drop for Hold {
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

/// Reads the snapshot of one link, and ends where the snapshot ends. Blocks; for a thread of the driver's.
///
/// # Errors
/// `TimedOut` when nothing came for `initLimit`; `UnexpectedEof` when the link went down, which
/// [`PeerLinks::close`](super::PeerLinks::close) brings about as well; `InvalidData` where the bytes are no snapshot or its
/// signature is missing.
pub struct SnapshotReader {
    hold: Hold,
    silence_limit: Duration,
    extent: SnapshotExtent,
    /// Bytes read from the socket but not yet returned to the caller.
    buffer: Vec<u8>,
    /// The bytes before this offset have been returned to the caller.
    given: usize,
    /// Whether the signature was seen.
    signed: bool,
    /// See [`SnapshotReader::has_link_failed`].
    has_link_failed: bool,
}

/// Proof that a snapshot was read completely; required to resume its link.
#[must_use = "without it the link is closed"]
pub struct SnapshotEnd {
    hold: Hold,
    /// The bytes already read of the packets after the snapshot.
    behind: Bytes,
}

impl SnapshotReader {
    /// Reads a complete in-memory snapshot, including its signature, for links without sockets. The link is
    /// added to `failed_snapshots` if the snapshot is not read to its end.
    pub fn of_bytes(link: LinkId, bytes: Bytes, failed_snapshots: FailedSnapshots, waker: Waker) -> Self {
        let reason = "this server cannot use its snapshot".to_owned();
        Self {
            hold: Hold { link, stream: None, failed_snapshots, waker, reason, released: false },
            silence_limit: Duration::ZERO,
            extent: SnapshotExtent::default(),
            buffer: bytes.into(),
            given: 0,
            signed: false,
            has_link_failed: false,
        }
    }

    /// Reads the rest of the snapshot from `stream`.
    pub(super) fn followed_by(mut self, stream: Arc<SharedStream>, silence_limit: Duration) -> Self {
        (self.hold.stream, self.silence_limit) = (Some(stream), silence_limit);
        self
    }

    /// The link that the snapshot came from.
    pub fn link(&self) -> LinkId {
        self.hold.link
    }

    /// Bytes of the snapshot given out so far.
    pub fn bytes(&self) -> u64 {
        self.extent.bytes()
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
        if !self.signed {
            if self.read(&mut [0])? > 0 {
                return Err(self.broken("the snapshot has trailing bytes"));
            }
            assert!(self.signed, "the end of the snapshot is reported after its signature was seen");
        }
        let behind = Bytes::from(std::mem::take(&mut self.buffer)).slice(self.given..);
        Ok(SnapshotEnd { hold: self.hold, behind })
    }

    fn broken(&mut self, reason: impl std::fmt::Display) -> io::Error {
        self.hold.reason = format!("its snapshot cannot be read: {reason}");
        io::Error::new(io::ErrorKind::InvalidData, self.hold.reason.clone())
    }

    /// Reads more from the socket.
    fn fill(&mut self) -> io::Result<()> {
        if self.given > 0 {
            self.buffer.drain(..self.given);
            self.given = 0;
        }
        let before = self.buffer.len();
        self.buffer.resize(before + READ_BYTES, 0);
        let outcome = match &self.hold.stream {
            Some(stream) => stream.read_by(&mut self.buffer[before..], Instant::now() + self.silence_limit),
            None => Ok(0),
        };
        self.buffer.truncate(before + *outcome.as_ref().unwrap_or(&0));
        self.has_link_failed = !matches!(outcome, Ok(1..));
        match outcome {
            Ok(0) => {
                self.hold.reason = "the link went down in the middle of the snapshot".to_owned();
                Err(io::ErrorKind::UnexpectedEof.into())
            }
            Ok(_) => Ok(()),
            Err(error) => {
                self.hold.reason = format!("reading its snapshot failed: {error}");
                Err(error)
            }
        }
    }

    fn read_signature(&mut self) -> io::Result<()> {
        while self.buffer.len() - self.given < SIGNATURE_BYTES {
            self.fill()?;
        }
        let signature = &self.buffer[self.given..self.given + SIGNATURE_BYTES];
        let expected_length = (SNAPSHOT_SIGNATURE.len() as i32).to_be_bytes();
        if signature[..4] != expected_length || signature[4..] != *SNAPSHOT_SIGNATURE.as_bytes() {
            return Err(self.broken("its signature is missing"));
        }
        self.given += SIGNATURE_BYTES;
        self.signed = true;
        Ok(())
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.signed || out.is_empty() {
            return Ok(0);
        }
        if self.extent.is_whole() {
            self.read_signature()?;
            return Ok(0);
        }
        if self.given == self.buffer.len() {
            self.fill()?;
        }
        let there = self.buffer.len() - self.given;
        let step = there.min(out.len());
        let offered = self.given..self.given + step;
        let taken = match self.extent.scan(&self.buffer[offered]) {
            Ok(taken) => taken,
            Err(error) => return Err(self.broken(error)),
        };
        out[..taken].copy_from_slice(&self.buffer[self.given..self.given + taken]);
        self.given += taken;
        Ok(taken)
    }
}

impl SnapshotEnd {
    /// The link that the snapshot came from.
    pub fn link(&self) -> LinkId {
        self.hold.link
    }

    /// Returns the bytes read after the snapshot; the link is no longer held.
    pub fn release(mut self) -> Bytes {
        self.hold.released = true;
        std::mem::take(&mut self.behind)
    }
}

impl std::fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotReader").field("link", &self.hold.link).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for SnapshotEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotEnd").field("link", &self.hold.link).finish_non_exhaustive()
    }
}
