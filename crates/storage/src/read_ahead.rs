//! Reads and decodes a file on a second thread, while the caller builds the tree.

use std::{
    sync::mpsc::{self, Receiver, Sender},
    thread::{self, Scope, ScopedJoinHandle},
};

/// The reader waits while the caller has more bytes of batches than this. So a very large record is in memory once.
const AHEAD_BYTES: usize = 2 << 20;

/// Takes a batch of so many bytes, and leaves a used one in its place. Returns false if no more are wanted.
pub(crate) type Feed<'a, B> = &'a mut dyn FnMut(&mut B, usize) -> bool;

/// A function `F` that feeds batches of type `B`, and ends with an `R`.
pub(crate) enum ReadAhead<'scope, B, R, F> {
    /// Batches go back for reuse: the allocator is slow to reuse what another thread has freed.
    Running { full: Receiver<(B, usize)>, used: Sender<(B, usize)>, thread: ScopedJoinHandle<'scope, R> },
    /// It will run on the caller's thread.
    Deferred(F),
}

impl<'scope, B, R, F> ReadAhead<'scope, B, R, F>
where
    B: Default + Send + 'scope,
    R: Send + 'scope,
    F: FnOnce(Feed<'_, B>) -> R + Clone + Send + 'scope,
{
    /// Starts the thread, unless the files have too few `bytes` to be worth it, or the system has no thread to give.
    pub(crate) fn start(scope: &'scope Scope<'scope, '_>, bytes: u64, read: F) -> Self {
        if bytes <= AHEAD_BYTES as u64 {
            return Self::Deferred(read);
        }
        let ((sender, full), (used, returned), spare) = (mpsc::channel(), mpsc::channel(), read.clone());
        let mut ahead_bytes = 0;
        let mut feed = move |batch: &mut B, bytes| {
            ahead_bytes += bytes;
            let is_wanted = sender.send((std::mem::take(batch), bytes)).is_ok();
            while ahead_bytes > AHEAD_BYTES {
                let Ok((used, bytes)): Result<(B, usize), _> = returned.recv() else { return false };
                (*batch, ahead_bytes) = (used, ahead_bytes - bytes);
            }
            is_wanted
        };
        match thread::Builder::new()
            .name("read-ahead".to_owned())
            .spawn_scoped(scope, move || read(&mut feed))
        {
            Ok(thread) => Self::Running { full, used, thread },
            Err(_) => Self::Deferred(spare),
        }
    }

    /// Passes each batch to `take`, in order, until that fails.
    pub(crate) fn for_each<E>(self, mut take: impl FnMut(&B) -> Result<(), E>) -> Result<R, E> {
        match self {
            Self::Running { full, used, thread } => {
                for (batch, bytes) in full {
                    take(&batch)?;
                    // The reader may have ended.
                    let _ = used.send((batch, bytes));
                }
                Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            }
            Self::Deferred(read) => {
                let mut error = None;
                let outcome = read(&mut |batch, _| {
                    error = error.take().or_else(|| take(batch).err());
                    error.is_none()
                });
                error.map_or(Ok(outcome), Err)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    /// Danger: batches are lost or reordered, pile up in memory, or an error leaves the reader waiting for ever.
    #[test]
    fn batches_arrive_in_order_with_a_bounded_lead_until_an_error() {
        for (file_bytes, batch_bytes) in
            [(0, AHEAD_BYTES), (u64::MAX, AHEAD_BYTES / 4), (u64::MAX, AHEAD_BYTES + 1)]
        {
            for refused in [0, 50, 99, 100] {
                let (begun, mut next) = (AtomicUsize::new(0), 0);
                let read = |feed: Feed<'_, usize>| {
                    (0..100).all(|mut batch| {
                        begun.store(batch, SeqCst);
                        feed(&mut batch, batch_bytes)
                    })
                };
                let outcome = thread::scope(|scope| {
                    ReadAhead::start(scope, file_bytes, read).for_each(|batch| {
                        assert_eq!(*batch, next);
                        next += 1;
                        if *batch == refused { Err(refused) } else { Ok(()) }
                    })
                });
                assert_eq!(outcome, if refused < 100 { Err(refused) } else { Ok(true) });
                assert!(begun.into_inner() <= refused + AHEAD_BYTES / batch_bytes);
            }
        }
    }
}
