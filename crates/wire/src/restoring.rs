//! Two additions to the client protocol, with which tools restore znodes beside a running application.
//!
//! Both are ordinary requests with a value that is invalid in ZooKeeper. Any server therefore forwards them,
//! and a leader that lacks them fails the request without closing the connection. Their transactions are an
//! ordinary create and an ordinary check, which any server applies.

use crate::{Acl, Id, Perms, Zxid};

const COUNTER_SCHEME: &str = "zkfast-counter";

/// No valid path begins with two slashes.
const INCARNATION_PREFIX: &str = "//zkfast-same:";

/// Builds an ACL entry that sets a sequence counter. If it is the last entry of a create's ACL, the create
/// raises its parent's counter to at least `counter`. The entry is not stored. A leader without this
/// extension returns InvalidACL.
pub fn counter_entry(counter: u32) -> Acl<'static> {
    Acl { perms: Perms(0), id: Id::new(COUNTER_SCHEME, &counter.to_string()).into_owned() }
}

/// The ACL without its [`counter_entry`], and the counter. `None` if it has no valid entry of that kind.
#[inline]
pub fn split_counter<'l, 'a>(acl: &'l [Acl<'a>]) -> Option<(&'l [Acl<'a>], i32)> {
    let (last, rest) = acl.split_last().filter(|(last, _)| last.id.scheme == COUNTER_SCHEME)?;
    let counter = last.id.id.parse().ok().filter(|counter| *counter > 0)?;
    Some((rest, counter))
}

/// One incarnation of a znode, encoded as the path of a check. The check fails with BadVersion if the znode
/// was deleted and created again, which its version does not show. A leader without this extension returns
/// BadArguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ZnodeIncarnation<'a> {
    /// The znode's path on the server.
    pub path: &'a str,
    /// The transaction that created the znode.
    pub czxid: Zxid,
    /// The version of the ACL; -1 matches any.
    pub aversion: i32,
}

impl<'a> ZnodeIncarnation<'a> {
    /// The path to send in the check.
    pub fn encode(&self) -> String {
        format!("{INCARNATION_PREFIX}{}:{}:{}", self.czxid.0, self.aversion, self.path)
    }

    /// The inverse of [`Self::encode`]; `None` for any other path.
    pub fn decode(text: &'a str) -> Option<Self> {
        let (czxid, rest) = text.strip_prefix(INCARNATION_PREFIX)?.split_once(':')?;
        let (aversion, path) = rest.split_once(':')?;
        Some(Self { path, czxid: Zxid(czxid.parse().ok()?), aversion: aversion.parse().ok()? })
    }
}
