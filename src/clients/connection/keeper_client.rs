//! The state that a connection keeps for Keeper's extensions.

use bytes::Bytes;
use std::collections::VecDeque;
use zkfast_wire::keeper::Features;

/// The errors that a client can handle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KnownErrors {
    /// It has tried to read the flags, also with the extensions off.
    Keeper,
    /// It has requested `ZOOKEEPER_ERRORS_PATH`.
    ZooKeeper,
}

/// The state of a connection that has used an extension.
#[derive(Debug, Default)]
pub(crate) struct KeeperClient {
    /// All flags that it was shown. Empty until it reads them.
    pub(crate) offered: Features,
    /// `None` until a request has shown it.
    pub(crate) errors: Option<KnownErrors>,
    /// Its unanswered writes, oldest first. Their replies are built from them.
    pub(crate) writes: VecDeque<Bytes>,
}

impl super::Connection {
    pub(crate) fn needs_keeper_errors(&self) -> bool {
        self.keeper.as_ref().is_some_and(|client| client.errors == Some(KnownErrors::Keeper))
    }

    /// The flags that the client was shown. It reads them only when it connects.
    pub(crate) fn keeper_features(&self) -> Features {
        self.keeper.as_ref().map_or(Features::NONE, |client| client.offered)
    }
}
