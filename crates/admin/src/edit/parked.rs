//! Parked sessions. The console deletes a large subtree with many HTTP requests, which share one ZooKeeper
//! session. The session is parked here between two of those requests.

use crate::metrics::mutex::locked;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use zkfast_client::Client;
use zkfast_wire::{Id, Zxid};

/// How long a session stays parked. The page sends its next request at once, unless it was stopped or closed.
const PARKED_TIME: Duration = Duration::from_secs(5);

/// Identifies a deletion. It includes the session's identities, so no other caller can take the session.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct DeletionKey {
    pub(super) identities: Vec<Id<'static>>,
    pub(super) top: String,
    pub(super) through: Zxid,
}

/// Each entry follows a request of 2 s and ends after [`PARKED_TIME`], so the limit on connections bounds
/// their number.
#[derive(Default)]
pub(crate) struct ParkedSessions(Arc<Mutex<HashMap<DeletionKey, (Instant, Client)>>>);

impl ParkedSessions {
    pub(super) fn take(&self, key: &DeletionKey) -> Option<Client> {
        locked(&self.0).remove(key).map(|(_, client)| client)
    }

    /// Closes the session unless it is taken in time. A session that this one replaces expires.
    pub(super) fn park(&self, key: DeletionKey, client: Client) {
        let (parked, since) = (Arc::clone(&self.0), Instant::now());
        locked(&parked).insert(key.clone(), (since, client));
        tokio::spawn(async move {
            tokio::time::sleep(PARKED_TIME).await;
            let mut parked = locked(&parked);
            if parked.get(&key).is_some_and(|(latest, _)| *latest == since)
                && let Some((_, mut client)) = parked.remove(&key)
            {
                tokio::task::spawn_blocking(move || client.close());
            }
        });
    }
}
