//! Reads and decodes a file on a second thread, while the caller builds the tree.

use std::{
    sync::mpsc::{self, Receiver, Sender},
    thread::{self, Scope, ScopedJoinHandle},
};

/// The reader waits while more than this many bytes of batches are unprocessed. So only one very large record
/// is in memory at a time.
const AHEAD_BYTES: usize = 2 << 20;

/// The callback through which the reader passes on a batch and its size in bytes. It leaves a batch for reuse
/// in its place, and returns false if the caller needs no more batches.
pub(crate) type Feed<'a, B> = &'a mut dyn FnMut(&mut B, usize) -> bool;

/// Runs a reader `F`, which passes batches of type `B` to a [`Feed`] and finally returns an `R`.
pub(crate) enum ReadAhead<'scope, B, R, F> {
    /// The reader runs on its own thread. Batches return to it through `used`, because the allocator is slow
    /// to reuse what another thread has freed.
    Running { full: Receiver<(B, usize)>, used: Sender<(B, usize)>, thread: ScopedJoinHandle<'scope, R> },
    /// The reader will run on the caller's thread, in [`Self::for_each`].
    Deferred(F),
}

impl<'scope, B, R, F> ReadAhead<'scope, B, R, F>
where
    B: Default + Send + 'scope,
    R: Send + 'scope,
    F: FnOnce(Feed<'_, B>) -> R + Clone + Send + 'scope,
{
    /// Starts the thread, unless the files have too few `bytes` to be worth it, or no thread can be created.
    pub(crate) fn start(scope: &'scope Scope<'scope, '_>, bytes: u64, read: F) -> Self {
        if bytes <= AHEAD_BYTES as u64 {
            return Self::Deferred(read);
        }
        let ((sender, full), (used, returned), fallback) = (mpsc::channel(), mpsc::channel(), read.clone());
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
            Err(_) => Self::Deferred(fallback),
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
