//! The state that a connection keeps for Keeper's extensions.

use bytes::Bytes;
use std::collections::VecDeque;
use zkfast_wire::keeper::Features;

/// The state of a connection that has used an extension.
#[derive(Debug, Default)]
pub(crate) struct KeeperClient {
    /// All flags that it was shown. Empty until it reads them.
    pub(crate) offered: Features,
    /// Whether it has tried to read the flags, also with the extensions off. If so, it knows Keeper's error codes only.
    pub(crate) has_requested_flags: bool,
    /// Its unanswered writes, oldest first. Their replies are built from them.
    pub(crate) writes: VecDeque<Bytes>,
}

impl super::Connection {
    /// The flags that the client was shown. It reads them only when it connects.
    pub(crate) fn keeper_features(&self) -> Features {
        self.keeper.as_ref().map_or(Features::NONE, |client| client.offered)
    }
}
