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
pub struct Merit(Arc<AtomicU8>);

impl Merit {
    /// It has made a request with these headers.
    pub fn note(&self, headers: &HeaderMap) {
        self.0.store(1 + u8::from(headers.contains_key(AUTHORIZATION)), Relaxed);
    }
}

/// The tasks of the connections, the oldest first.
#[derive(Default)]
pub struct Seats(Mutex<Vec<(JoinHandle<()>, Merit)>>);

impl Seats {
    /// Runs a connection. Without room, the one with the least merit of the older half is closed first: the others may not have
    /// had the time to ask.
    pub async fn take(&self, merit: Merit, connection: impl Future<Output = ()> + Send + 'static) {
        let mut seats = self.0.lock().await;
        seats.retain(|(task, _)| !task.is_finished());
        if seats.len() == CONNECTIONS_MAX {
            let least = (0..CONNECTIONS_MAX / 2).min_by_key(|at| seats[*at].1.0.load(Relaxed));
            let (task, _) = seats.remove(least.expect("there are some"));
            task.abort();
            let _ = task.await;
        }
        seats.push((tokio::spawn(connection), merit));
    }

    /// Blocks new connections and waits until all open ones have closed.
    pub(crate) async fn emptied(&self) {
        for (task, _) in self.0.lock().await.drain(..) {
            let _ = task.await;
        }
    }
}
