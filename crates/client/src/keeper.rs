//! Uses ClickHouse Keeper's extra operations, which list or delete a subtree with fewer requests.

use crate::{blocking::Client, error::ClientError};
use zkfast_wire::{
    Decoder, Request, Zxid,
    keeper::{Extension, FEATURE_FLAGS_PATH, Features, Filter, KeeperOperation, ZOOKEEPER_ERRORS_PATH},
    request::PathWatch,
};

/// The feature flags for a list of children with their stats: flag 10 for operation 506, and flag 0 for
/// operation 500, which it needs.
pub(crate) const LIST_WITH_STATS: Features = Features::of(&[0, 10]);

/// More nodes do not fit into one log record of a server with the default `jute.maxbuffer`.
const REMOVED_NODES_MAX: u32 = 1 << 16;

impl Client {
    /// Asks the connected server for Keeper's feature flags, once for each connection, and lets [`crate::Walk`] use them.
    ///
    /// A zkfast server then answers this connection's multiRead in Keeper's form, which this client cannot decode.
    pub fn enable_keeper_operations(&mut self) {
        if self.state().is_connected() && self.keeper_features.is_none() {
            // A read of this path makes a zkfast server keep ZooKeeper's error codes, instead of Keeper's.
            let probe = Request::Exists(PathWatch { path: ZOOKEEPER_ERRORS_PATH.into(), watch: false });
            let probe = self.submit_verbatim(&probe);
            let read = Request::GetData(PathWatch { path: FEATURE_FLAGS_PATH.into(), watch: false });
            let pending = self.submit_verbatim(&read);
            // The reply is NoNode, and a lost connection fails the next request too.
            let _ = self.wait(probe);
            self.keeper_features = Some(match self.wait(pending).and_then(|response| response.data()) {
                // A stored znode with this path, perhaps imported from a Keeper, says nothing about this server.
                Ok((Some(flags), stat)) if stat.czxid == Zxid::ZERO => Features::from_bytes(&flags),
                _ => Features::NONE,
            });
        }
    }

    /// Whether the current connection is known to have these features.
    pub(crate) fn offers(&self, features: Features) -> bool {
        self.state().is_connected() && self.keeper_features.is_some_and(|offered| offered.has(features))
    }

    /// Deletes a subtree atomically, provided that all of it is readable. Fails as [`Client::wait`] does.
    ///
    /// Returns false, with nothing deleted, if the server lacks the operations or refuses them for any reason.
    pub fn try_delete_subtree(&mut self, path: &str) -> Result<bool, ClientError> {
        self.enable_keeper_operations();
        if !self.offers(Features::LIST_RECURSIVE.with(Features::REMOVE_RECURSIVE)) {
            return Ok(false);
        }
        let pending = self.submit_keeper(KeeperOperation::list_recursive(path, REMOVED_NODES_MAX));
        let listed = self.wait(pending)?;
        if !listed.code.is_ok() {
            return Ok(false);
        }
        let descendants = Decoder::new(&listed.body).i32("the number of paths")?.cast_unsigned();
        if descendants >= REMOVED_NODES_MAX {
            return Ok(false);
        }
        // The list leaves out unreadable nodes. If there is one, the subtree exceeds this limit.
        let pending = self.submit_keeper(KeeperOperation::remove_recursive(path, descendants + 1));
        Ok(self.wait(pending)?.code.is_ok())
    }
}

/// Lists a node's children with their stats.
pub(crate) fn list_with_stats(path: &str) -> KeeperOperation<'_> {
    KeeperOperation {
        request: Request::GetChildren2(PathWatch { path: path.into(), watch: false }),
        extension: Extension::ListWithData { filter: Filter::All, stats: true, data: false },
    }
}
