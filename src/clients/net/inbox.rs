//! The queues through which other threads pass new connections and inquiries to a client core.

use crate::runtime::inquiry::Inquiry;
use crossbeam::queue::ArrayQueue;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use zkfast_config::limits;
use zkfast_tls::Stream;
use zkfast_wire::Id;

/// An accepted connection. It counts against the connection limits already.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) stream: Stream,
    pub(crate) peer: SocketAddr,
    /// The identities from its certificate.
    pub(crate) identities: Vec<Id<'static>>,
}

/// The queues from which a client core takes new connections and inquiries.
#[derive(Clone, Debug)]
pub struct ClientInbox(pub(crate) Arc<InboxQueues>);

#[derive(Debug)]
pub(crate) struct InboxQueues {
    pub(crate) connections: ArrayQueue<Accepted>,
    /// Requests from other threads, such as the AdminServer's.
    inquiries: ArrayQueue<Inquiry>,
    /// Set by the accept thread if the core has stopped taking connections. The core clears it when it runs
    /// again.
    pub(crate) is_stalled: AtomicBool,
}

const INQUIRIES_MAX: usize = 16;

impl Default for ClientInbox {
    fn default() -> Self {
        Self(Arc::new(InboxQueues {
            connections: ArrayQueue::new(limits::INBOX_SLOTS),
            inquiries: ArrayQueue::new(INQUIRIES_MAX),
            is_stalled: AtomicBool::new(false),
        }))
    }
}

impl ClientInbox {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.connections.is_empty() && self.0.inquiries.is_empty()
    }

    /// Submits a request for all cores through this one. Returns false if the core is stalled or its inbox is
    /// full. The caller wakes the core afterwards.
    pub fn inquire(&self, inquiry: &Inquiry) -> bool {
        !self.0.is_stalled.load(Relaxed) && self.0.inquiries.push(inquiry.clone()).is_ok()
    }

    pub(crate) fn take_inquiry(&self) -> Option<Inquiry> {
        self.0.inquiries.pop()
    }

    pub(crate) fn take_connection(&self) -> Option<Accepted> {
        if self.0.is_stalled.load(Relaxed) {
            self.0.is_stalled.store(false, Relaxed);
        }
        self.0.connections.pop()
    }
}
