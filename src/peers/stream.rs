//! Data that is streamed to a learner: history from log files, the snapshot of the tree. A thread reads or encodes it into
//! a bounded channel; it is sent in the link's order.

use super::poller::Waker;
use crate::runtime::placement::HelperCpus;
use bytes::Bytes;
use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering, fence},
        mpsc::{Receiver, SyncSender, TryRecvError, sync_channel},
    },
};
use zkfast_config::limits;

/// Appends the next *piece* to the buffer: about [`limits::STREAM_PIECE_BYTES`], and at most one record more.
/// Returns whether more follows. It runs on its own thread and may block on files. It is dropped early if the
/// link closes.
pub type Source = Box<dyn FnMut(&mut Vec<u8>) -> io::Result<bool> + Send>;

pub(super) enum Produced {
    Piece(Bytes),
    NotYet,
    End,
}

/// The link's end of a stream. Dropping it ends the thread at its next piece.
pub(super) struct StreamEnd {
    items: Receiver<io::Result<Produced>>,
    /// Set while the link waits for a piece: the thread then wakes the pipeline.
    starved: Arc<AtomicBool>,
}

/// Starts the thread that runs `source`.
pub(super) fn start(source: Source, helper_cpus: &HelperCpus, waker: &Waker) -> io::Result<StreamEnd> {
    let (sender, items) = sync_channel(limits::STREAM_PIECES);
    let starved = Arc::new(AtomicBool::new(false));
    let producer = Producer { sender, starved: Arc::clone(&starved), waker: WakeAtEnd(waker.clone()) };
    // At a lower priority, a learner would never catch up with the writes on a busy host.
    helper_cpus.spawn("stream", move || producer.run(source))?;
    Ok(StreamEnd { items, starved })
}

impl StreamEnd {
    /// The next piece. After `NotYet` the pipeline is woken when there is one.
    pub(super) fn next(&mut self) -> io::Result<Produced> {
        if let Some(produced) = self.take()? {
            return Ok(produced);
        }
        // Set the flag, then check the channel again: either this check finds the piece, or the thread sees
        // the flag.
        self.starved.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        Ok(self.take()?.unwrap_or(Produced::NotYet))
    }

    fn take(&mut self) -> io::Result<Option<Produced>> {
        match self.items.try_recv() {
            Ok(item) => item.map(Some),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(io::Error::other("its thread ended before its work")),
        }
    }
}

/// Fields are dropped in this order, so the channel is already closed when the other thread is woken.
struct Producer {
    sender: SyncSender<io::Result<Produced>>,
    starved: Arc<AtomicBool>,
    waker: WakeAtEnd,
}

/// Wakes the pipeline when it is dropped: a source that panicked must not leave the link waiting.
struct WakeAtEnd(Waker);

/// The pieces that a thread has sent, oldest first, so that it can fill them again. If the link freed them,
/// the allocator would keep up to 100 before it used one again.
#[derive(Default)]
struct PieceBuffers(VecDeque<Bytes>);

impl PieceBuffers {
    /// An empty buffer.
    fn take(&mut self) -> Vec<u8> {
        let mut buffer = self.0.pop_front_if(|piece| piece.is_unique()).map(Vec::from).unwrap_or_default();
        buffer.clear();
        // The last record of a piece ends after the piece's usual length.
        buffer.reserve(limits::STREAM_PIECE_BYTES / 4 * 5);
        buffer
    }

    /// Turns a filled buffer into a piece, and keeps a handle for reusing its memory.
    fn freeze(&mut self, buffer: Vec<u8>) -> Bytes {
        let piece = Bytes::from(buffer);
        self.0.push_back(piece.clone());
        piece
    }
}

impl Producer {
    fn run(self, mut source: Source) {
        let mut buffers = PieceBuffers::default();
        let last = loop {
            let mut piece = buffers.take();
            let more = match source(&mut piece) {
                Ok(more) => more,
                Err(error) => break Err(error),
            };
            if !piece.is_empty() && !self.send(Ok(Produced::Piece(buffers.freeze(piece)))) {
                return;
            }
            if !more {
                break Ok(Produced::End);
            }
        };
        self.send(last);
    }

    /// Returns false if the receiver was dropped.
    fn send(&self, item: io::Result<Produced>) -> bool {
        let sent = self.sender.send(item).is_ok();
        fence(Ordering::SeqCst);
        if self.starved.swap(false, Ordering::Relaxed) {
            self.waker.0.wake();
        }
        sent
    }
}

impl Drop for WakeAtEnd {
    fn drop(&mut self) {
        self.0.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: each piece gets new memory, or a piece is overwritten while the link still sends it.
    #[test]
    fn buffer_is_filled_again_only_after_the_link_has_dropped_it() {
        let mut buffers = PieceBuffers::default();
        let mut send = |byte| {
            let mut buffer = buffers.take();
            buffer.push(byte);
            buffers.freeze(buffer)
        };
        let (first, second) = (send(1), send(2));
        assert_eq!([&first[..], &second[..]], [[1], [2]]);
        drop(first);
        let third = send(3);
        assert_eq!([&second[..], &third[..]], [[2], [3]]);
        assert_eq!(buffers.0.len(), 2);
    }
}
