//! The operations of ClickHouse Keeper that shorten work on subtrees.

use crate::{blocking::Client, error::ClientError, session::Response};
use zkfast_wire::{
    Decoder, Request, Stat, Zxid,
    keeper::{
        Extension, FEATURE_FLAGS_PATH, Features, Filter, KeeperOperation, KeeperReply, KeeperRequest,
        ZOOKEEPER_ERRORS_PATH,
    },
    request::PathWatch,
};

/// Operation 506, which needs 500.
pub(crate) const LIST_WITH_STATS: Features = Features::of(&[0, 10]);

/// More nodes do not fit into one log record of a server with the default `jute.maxbuffer`.
const REMOVED_NODES_MAX: u32 = 1 << 16;

impl Client {
    /// Asks the connected server for Keeper's feature flags, once for each connection, and lets [`crate::Walk`] use them.
    ///
    /// A zkfast server then answers this connection's multiRead in Keeper's form, which this client cannot decode.
    pub fn enable_keeper_operations(&mut self) {
        if self.state().is_connected() && self.keeper_features.is_none() {
            let choice = Request::Exists(PathWatch { path: ZOOKEEPER_ERRORS_PATH.into(), watch: false });
            let choice = self.submit_verbatim(&choice);
            let read = Request::GetData(PathWatch { path: FEATURE_FLAGS_PATH.into(), watch: false });
            let pending = self.submit_verbatim(&read);
            // The reply is NoNode, and a lost connection fails the next request too.
            let _ = self.wait(choice);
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

    /// Deletes a subtree atomically, provided that all of it is readable.
    ///
    /// Returns false, with nothing deleted, if the server lacks the operations or refuses them for any reason.
    ///
    /// # Errors
    /// As [`Client::wait`].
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

/// The reply to [`list_with_stats`]: the children sorted by name, and the node's stat. `None` if the server refused.
pub(crate) fn children_with_stats(response: &Response) -> Option<(Vec<(String, Stat)>, Stat)> {
    let body = &mut Decoder::new(response.code.is_ok().then_some(&response.body)?);
    match KeeperRequest::Alone(list_with_stats("")).decode_reply(body).ok()?.pop()? {
        Ok(KeeperReply::Listing { names, stat, stats, .. }) if names.len() == stats.len() => {
            let mut children: Vec<_> = names.into_iter().map(String::from).zip(stats).collect();
            children.sort_unstable_by(|one, other| one.0.cmp(&other.0));
            Some((children, stat))
        }
        _ => None,
    }
}
