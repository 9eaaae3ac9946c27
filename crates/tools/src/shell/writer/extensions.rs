//! The client's side of two extensions that a zkfast leader has for restores ([`zkfast_wire::restoring`]). A
//! create can raise its parent's sequence counter. A check can require an *incarnation*: a znode with a given
//! czxid and ACL version, and not a later one of the same path.

use crate::shell::{
    error::{AtPath, CommandError},
    state::Shell,
};
use std::{borrow::Cow, cell::Cell};
use zkfast_client::{ClientError, CreateMode};
use zkfast_wire::{
    Acl, ErrorCode, Request, Zxid,
    request::PathVersion,
    restoring::{ZnodeIncarnation, counter_entry},
};

/// A write of more data is sent without the extensions, whose bytes could take it over `jute.maxbuffer`.
pub(super) const EXTENDED_BYTES_MAX: usize = 512 << 10;

/// Whether the leader has the extensions. The leader is probed at the first use.
#[derive(Clone, Default)]
pub(crate) struct LeaderExtensions(Cell<Option<bool>>);

impl LeaderExtensions {
    pub(crate) fn are_present(&self, shell: &Shell) -> Result<bool, CommandError> {
        if let Some(are_present) = self.0.get() {
            return Ok(are_present);
        }
        // This check fails on every leader, but only a leader with the extensions finds the znode.
        let probe = check(ZnodeIncarnation { path: "/", czxid: Zxid(-1), aversion: -1 });
        let mut client = shell.client();
        let pending = client.submit_verbatim(&Request::Multi(vec![probe]));
        let outcome = client.wait(pending).at("")?.done();
        let are_present =
            matches!(outcome, Err(ClientError::Refused(ErrorCode::BAD_VERSION | ErrorCode::NO_AUTH)));
        self.0.set(Some(are_present));
        Ok(are_present)
    }
}

/// The part of a multi that requires this incarnation.
pub(super) fn check(incarnation: ZnodeIncarnation<'_>) -> Request<'static> {
    Request::Check(PathVersion { path: incarnation.encode().into(), version: -1 })
}

/// The create of a node, apart from its path.
pub(super) struct NodeCreation {
    pub(super) mode: CreateMode,
    pub(super) data: Option<Vec<u8>>,
    pub(super) acl: Vec<Acl<'static>>,
    /// The ACL includes the temporary entry for this login.
    pub(super) has_temporary_entry: bool,
    /// If above 0, the create raises its parent's sequence counter to at least this value.
    pub(super) parent_counter: u32,
}

impl NodeCreation {
    /// With a `parent_counter` above 0, send the request in a multi: an Apache follower with
    /// `enableEagerACLCheck` validates the ACL of a single create itself.
    pub(super) fn request<'a>(&'a self, path: &'a str, parent_counter: u32) -> Request<'a> {
        let mut acl = Cow::Borrowed(&self.acl[..]);
        if parent_counter > 0 {
            acl.to_mut().push(counter_entry(parent_counter));
        }
        self.mode.request(path, self.data.as_deref(), &acl)
    }

    /// About the encoded size of the data and the ACL.
    pub(super) fn bytes(&self) -> usize {
        let entry_bytes = |entry: &Acl<'_>| 3 * size_of::<i32>() + entry.id.scheme.len() + entry.id.id.len();
        let acl_bytes: usize = self.acl.iter().map(entry_bytes).sum();
        acl_bytes + self.data.as_ref().map_or(0, Vec::len)
    }
}
