//! The state that a connection keeps for ClickHouse Keeper's extensions.

use bytes::Bytes;
use std::collections::VecDeque;
use zkfast_wire::keeper::Features;

/// The set of error codes that a client understands (`requests/keeper/codes.rs`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KnownErrors {
    /// ClickHouse's codes. The client has tried to read Keeper's feature flags, even if the extensions are
    /// off.
    Keeper,
    /// All of ZooKeeper's codes. The client has declared that by reading `ZOOKEEPER_ERRORS_PATH`.
    ZooKeeper,
}

/// The state of a connection that has used an extension.
#[derive(Debug, Default)]
pub(crate) struct KeeperClient {
    /// All feature flags that were sent to the client. Empty until it reads them.
    pub(crate) offered: Features,
    /// `None` until one of those two reads.
    pub(crate) errors: Option<KnownErrors>,
    /// The client's unanswered Keeper writes, oldest first. A reply is built from its request.
    pub(crate) writes: VecDeque<Bytes>,
}

impl super::Connection {
    pub(crate) fn needs_keeper_errors(&self) -> bool {
        self.keeper.as_ref().is_some_and(|client| client.errors == Some(KnownErrors::Keeper))
    }

    /// The feature flags that were sent to the client. A client reads them only when it connects.
    pub(crate) fn keeper_features(&self) -> Features {
        self.keeper.as_ref().map_or(Features::NONE, |client| client.offered)
    }
}
