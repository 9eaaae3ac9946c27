//! The log's connection to its helper thread, which creates, renames and truncates segments (`preparer`).

use crate::log::{
    failure::LogFailure,
    preparer::{Request, Shared},
};
use std::{
    sync::{Arc, mpsc::SyncSender},
    thread::JoinHandle,
};

#[derive(Debug)]
pub(super) struct HelperLink<F> {
    /// The helper's flags and answers.
    pub(super) shared: Arc<Shared<F>>,
    pub(super) requests: SyncSender<Request<F>>,
    /// `None` once the helper is stopped, and in simulations, which step it themselves.
    pub(super) thread: Option<JoinHandle<()>>,
}

impl<F> HelperLink<F> {
    /// Whether the thread has ended without being stopped.
    pub(super) fn has_died(&self) -> bool {
        self.thread.as_ref().is_some_and(JoinHandle::is_finished)
    }

    /// Never blocks: a switch of segments sends at most two requests, and only after the previous ones were answered.
    pub(super) fn send(&self, request: Request<F>) -> Result<(), LogFailure> {
        self.requests.try_send(request).map_err(|_| LogFailure::HelperGone)?;
        self.shared.wake_helper();
        Ok(())
    }

    /// Sends a `last` request, and waits for the thread to end. The helper removes the segment with the sequence number `unused`.
    pub(super) fn stop(&mut self, last: Option<Request<F>>, unused: Option<u64>) {
        let Some(thread) = self.thread.take() else { return };
        for request in last.into_iter().chain([Request::Stop { unused }]) {
            // This fails only if the helper has ended already.
            let _ = self.requests.send(request);
        }
        self.shared.wake_helper();
        let _ = thread.join();
    }
}
