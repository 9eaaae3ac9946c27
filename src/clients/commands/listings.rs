//! Builds listings of watches or sessions, which may have millions of rows, in three stages.
//!
//! 1. A listing waits until the server's previous one has finished, so that their memory does not add up.
//! 2. Each core copies a piece of its watches per turn. The result includes every watch that existed throughout.
//! 3. A background thread sorts and renders the rows.
//!
//! A [`Gather`] is the collector to which each core adds its rows.

use crate::{
    metrics::watch_list::WatchListing,
    runtime::{
        background::BackgroundTasks, gather::Gather, lanes::Doorbell, memory, reply_address::ConnectionId,
        session_scan::EndedConnections,
    },
};
use std::{
    collections::VecDeque,
    ops::Range,
    sync::{
        Arc, Weak,
        mpsc::{Receiver, Sender, channel},
    },
};

/// A listing to which this core adds its watches.
pub(crate) struct Collection {
    pub(crate) gather: Arc<Gather>,
    /// Indices into the watch table.
    pub(crate) uncopied_paths: Range<u32>,
    pub(crate) watches: WatchListing,
}

/// An answer that a thread has rendered. It keeps its collector alive until the text is counted as output.
pub(crate) struct RenderedListing {
    pub(crate) connection: ConnectionId,
    pub(crate) text: String,
    _gather: Arc<Gather>,
}

/// Starts the rendering threads, and receives their results: one for each connection that waits.
struct Renderer {
    tasks: BackgroundTasks,
    /// Wakes this core when a result is ready.
    doorbell: Doorbell,
    sender: Sender<RenderedListing>,
    results: Receiver<RenderedListing>,
}

/// The listings that one client core takes part in.
#[derive(Default)]
pub(crate) struct Listings {
    waiting: VecDeque<Arc<Gather>>,
    collecting: VecDeque<Collection>,
    renderer: Option<Renderer>,
    /// The number of threads whose results have not been taken.
    rendering: usize,
    /// Bytes that this core has allocated for listings, which other threads free.
    allocated: Vec<(Weak<Gather>, usize)>,
    /// Collects the connections that close while the AdminServer measures the load of each address.
    pub(crate) ended_connections: Weak<EndedConnections>,
}

impl Listings {
    pub(crate) fn with_threads(tasks: BackgroundTasks, doorbell: Doorbell) -> Self {
        let (sender, results) = channel();
        Self { renderer: Some(Renderer { tasks, doorbell, sender, results }), ..Self::default() }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.waiting.len() + self.collecting.len() + self.rendering > 0
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn is_collecting(&self) -> bool {
        !self.collecting.is_empty()
    }

    pub(crate) fn enqueue(&mut self, gather: Arc<Gather>) {
        self.waiting.retain(|gather| !Gather::is_abandoned(gather));
        self.waiting.push_back(gather);
    }

    pub(crate) fn begin_next(&mut self, may_begin: impl FnOnce(&Arc<Gather>) -> bool) -> Option<Arc<Gather>> {
        while self.waiting.pop_front_if(|gather| Gather::is_abandoned(gather)).is_some() {}
        self.waiting.pop_front_if(|gather| may_begin(gather))
    }

    pub(crate) fn begin_collecting(&mut self, gather: Arc<Gather>, uncopied_paths: Range<u32>) {
        self.collecting.push_back(Collection { gather, uncopied_paths, watches: WatchListing::default() });
    }

    /// Lets `copy` add a piece to the oldest collection. Returns that collection if it is complete then.
    pub(crate) fn collect_piece(&mut self, copy: impl FnOnce(&mut Collection)) -> Option<Collection> {
        copy(self.collecting.front_mut()?);
        let done = self.collecting.pop_front_if(|collection| collection.uncopied_paths.is_empty())?;
        self.allocated.push((Arc::downgrade(&done.gather), done.watches.bytes()));
        Some(done)
    }

    /// Renders on a background thread. Returns the text at once if there is no thread for it.
    pub(crate) fn render(
        &mut self,
        connection: ConnectionId,
        gather: Arc<Gather>,
        render: impl FnOnce(&Gather) -> String + Send + 'static,
    ) -> Option<String> {
        let Some(renderer) = &self.renderer else { return Some(render(&gather)) };
        let (sender, doorbell) = (renderer.sender.clone(), renderer.doorbell.clone());
        let started = renderer.tasks.start_in_background("listing", move || {
            let text = render(&gather);
            memory::give_back();
            // The core is gone if the server stops.
            let _ = sender.send(RenderedListing { connection, text, _gather: gather });
            doorbell.ring_always();
        });
        self.rendering += usize::from(started.is_ok());
        started.err().map(|error| format!("Cannot spawn a thread for this long answer: {error}\n"))
    }

    pub(crate) fn take_rendered(&mut self) -> Option<RenderedListing> {
        let rendered = self.renderer.as_ref()?.results.try_recv().ok()?;
        self.rendering -= 1;
        Some(rendered)
    }

    /// Bytes that this core had allocated for the listings that have ended since the last call.
    pub(crate) fn take_freed_bytes(&mut self) -> usize {
        self.allocated.extract_if(.., |(gather, _)| gather.strong_count() == 0).map(|(_, bytes)| bytes).sum()
    }
}
