//! Keeps the session of a subtree's deletion between two requests of the page.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use zkfast_client::Client;
use zkfast_wire::{Id, Zxid};

/// The page repeats its request at once, unless it was stopped or closed.
const PARKED_TIME: Duration = Duration::from_secs(5);

/// One confirmed deletion. It has the identities of its session, so no other caller gets them.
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(key).map(|(_, client)| client)
    }

    /// Closes the session unless it is taken in time. A session that this one replaces expires.
    pub(super) fn park(&self, key: DeletionKey, client: Client) {
        let (parked, since) = (Arc::clone(&self.0), Instant::now());
        parked.lock().unwrap_or_else(PoisonError::into_inner).insert(key.clone(), (since, client));
        tokio::spawn(async move {
            tokio::time::sleep(PARKED_TIME).await;
            let mut parked = parked.lock().unwrap_or_else(PoisonError::into_inner);
            if parked.get(&key).is_some_and(|(latest, _)| *latest == since)
                && let Some((_, mut client)) = parked.remove(&key)
            {
                tokio::task::spawn_blocking(move || client.close());
            }
        });
    }
}
