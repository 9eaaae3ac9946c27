//! The limit on HTTP connections. A new connection is always accepted, so idle connections cannot make a
//! probe fail.

use hyper::{HeaderMap, header::AUTHORIZATION};
use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering::Relaxed},
};
use tokio::{sync::Mutex, task::JoinHandle};

/// Connections at once, on all ports together.
const CONNECTIONS_MAX: usize = 256;

/// A connection's priority against eviction: no request yet, a request, or a request with credentials, which may be a running
/// backup.
#[derive(Clone, Default)]
pub struct EvictionPriority(Arc<AtomicU8>);

impl EvictionPriority {
    /// Records that the connection has sent a request with these headers.
    pub fn note(&self, headers: &HeaderMap) {
        self.0.store(1 + u8::from(headers.contains_key(AUTHORIZATION)), Relaxed);
    }
}

/// The tasks of the connections, the oldest first.
#[derive(Default)]
pub struct HttpConnections(Mutex<Vec<(JoinHandle<()>, EvictionPriority)>>);

impl HttpConnections {
    /// Runs a connection's task. At the limit, it first closes the connection with the lowest priority in the
    /// older half. The newer half may not have had the time to send a request.
    pub async fn spawn(
        &self,
        priority: EvictionPriority,
        connection: impl Future<Output = ()> + Send + 'static,
    ) {
        let mut open = self.0.lock().await;
        open.retain(|(task, _)| !task.is_finished());
        if open.len() == CONNECTIONS_MAX {
            let lowest = (0..CONNECTIONS_MAX / 2).min_by_key(|at| open[*at].1.0.load(Relaxed));
            let (task, _) = open.remove(lowest.expect("there are some"));
            task.abort();
            let _ = task.await;
        }
        open.push((tokio::spawn(connection), priority));
    }

    /// Blocks new connections and waits until all open ones have closed.
    pub(crate) async fn wait_until_closed(&self) {
        for (task, _) in self.0.lock().await.drain(..) {
            let _ = task.await;
        }
    }
}
