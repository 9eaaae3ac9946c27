//! A client whose session lasts as long as the value: a thread pings and reconnects between calls.
//!
//! Calls still do their I/O on the caller's thread. A mutex lets only one of the two threads use the client
//! at a time.

use crate::{
    blocking::{Client, ClientOptions},
    connect_string::ConnectString,
    error::ClientError,
    event::{ClientEvent, ClientState},
    multi::{MultiError, MultiWrite},
    operations::CreateMode,
};
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{self, RecvTimeoutError, Sender},
    },
    thread::{self, JoinHandle},
    time::Duration,
};
use zkfast_wire::{
    Acl, MultiResult, Stat,
    watch::{AddWatchMode, WatcherKind},
};

/// A ping is late by at most this time. The shortest session timeout of a server with `tickTime=100` is four times as long.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(50);

/// A [`Client`] that pings and reconnects while the program is idle, and closes its session when it is dropped.
///
/// Dropping blocks until the server has deleted the session's ephemeral nodes, or until the [timeouts](crate::SessionOptions) have
/// passed. If no server is connected at that moment, the session is left to expire. An expired session is not replaced.
#[derive(Debug)]
#[non_exhaustive]
pub struct LiveClient {
    client: Arc<Mutex<Client>>,
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

/// Defines methods that call the [`Client`]'s method of the same name.
macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        #[doc = concat!("As [`Client::", stringify!($name), "`].")]
        pub fn $name(&mut self, $($argument: $type),*) -> $result {
            lock(&self.client).$name($($argument),*)
        }
    )*};
}

impl LiveClient {
    /// Opens a session, trying each server once. Fails as [`Client::connect`] and [`LiveClient::new`] do.
    pub fn connect(servers: ConnectString, options: ClientOptions) -> Result<Self, ClientError> {
        Self::new(Client::connect(servers, options)?)
    }

    /// Takes over a client, which need not be connected yet.
    ///
    /// # Errors
    /// [`ClientError::Connection`] if the system cannot start a thread. The session is then closed.
    pub fn new(client: Client) -> Result<Self, ClientError> {
        let (stop, stopped) = mpsc::channel();
        let client = Arc::new(Mutex::new(client));
        let mut live = Self { client: Arc::clone(&client), stop, thread: None };
        let thread = thread::Builder::new().name("zkfast-client".to_owned()).spawn(move || {
            while stopped.recv_timeout(UPKEEP_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                lock(&client).upkeep();
            }
        });
        live.thread = Some(thread.map_err(|error| ClientError::Connection(error.into()))?);
        Ok(live)
    }

    /// Lends the [`Client`], for its other methods and for [`crate::Walk`]. Until `calls` returns, only its own calls send pings.
    pub fn with<T>(&mut self, calls: impl FnOnce(&mut Client) -> T) -> T {
        calls(&mut lock(&self.client))
    }

    /// The state of the session. Blocks during an attempt to reconnect.
    pub fn state(&self) -> ClientState {
        lock(&self.client).state()
    }

    forward! {
        fn create(path: &str, data: Option<&[u8]>, acl: &[Acl<'_>], mode: CreateMode) -> Result<String, ClientError>;
        fn delete(path: &str, version: i32) -> Result<(), ClientError>;
        fn exists(path: &str, watch: bool) -> Result<Option<Stat>, ClientError>;
        fn get(path: &str, watch: bool) -> Result<(Option<Vec<u8>>, Stat), ClientError>;
        fn set(path: &str, data: Option<&[u8]>, version: i32) -> Result<Stat, ClientError>;
        fn children(path: &str, watch: bool) -> Result<(Vec<String>, Stat), ClientError>;
        fn multi(operations: MultiWrite<'_>) -> Result<Vec<MultiResult<'static>>, MultiError>;
        fn acl(path: &str) -> Result<(Vec<Acl<'static>>, Stat), ClientError>;
        fn set_acl(path: &str, acl: &[Acl<'_>], version: i32) -> Result<Stat, ClientError>;
        fn sync(path: &str) -> Result<(), ClientError>;
        fn add_auth(scheme: &str, auth: Option<&[u8]>) -> Result<(), ClientError>;
        fn add_watch(path: &str, mode: AddWatchMode) -> Result<(), ClientError>;
        fn remove_watches(path: &str, kind: WatcherKind) -> Result<(), ClientError>;
        fn next_event(timeout: Duration) -> Option<ClientEvent>;
        fn wait_connected(timeout: Duration) -> Result<(), ClientError>;
    }
}

impl Drop for LiveClient {
    fn drop(&mut self) {
        // Both fail only if the thread never started or has panicked. The session must be closed in those cases too.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
        lock(&self.client).close();
    }
}

/// Ignores poisoning: a failed assertion inside [`LiveClient::with`] leaves the client usable.
fn lock(client: &Mutex<Client>) -> MutexGuard<'_, Client> {
    client.lock().unwrap_or_else(PoisonError::into_inner)
}
