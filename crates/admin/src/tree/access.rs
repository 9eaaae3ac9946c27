//! Access control for the console's view of znodes. A visitor is an HTTP caller that reads the tree. It sees
//! exactly what a client with the same identities could read.
//!
//! Data and stat need a permission on the znode, and a name needs READ on the parent. Past states also need
//! READ under the ACLs of their time (`HistoryVisitor`). Every handler asks a [`Visitor`]. Only backups and
//! Apache's lists of watches and ephemerals ignore the ACLs of single znodes; `guard` decides who gets those.

use crate::{
    content::HttpError,
    guard::{Denial, HttpCall},
};
use hyper::StatusCode;
use zkfast_storage::snapshot::CANCELLED;
use zkfast_tree::{NodeRef, Reader, acl};
use zkfast_wire::{Acl, Id, Perms};

/// A reader of the tree, with the caller's permissions.
pub(crate) struct Visitor {
    pub(crate) reader: Reader,
    pub(super) rights: VisitorRights,
}

/// The part of a visitor that keeps no old versions of the tree alive.
pub(super) struct VisitorRights {
    pub(super) identities: Vec<Id<'static>>,
    pub(super) skip_acl: bool,
}

impl VisitorRights {
    pub(super) fn allow(&self, list: &[Acl<'_>], wanted: Perms) -> bool {
        self.skip_acl || acl::allowed(list, wanted, &self.identities)
    }
}

/// The tree as the caller may see it.
pub(crate) async fn visitor(call: HttpCall<'_>) -> Result<Visitor, HttpError> {
    let identities = call.client_identities()?;
    let mut reader = call.service.reader().await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error))?;
    // The request may wait for a blocking thread, and the pipeline does not wait for an idle reader.
    reader.idle();
    Ok(Visitor { reader, rights: VisitorRights { identities, skip_acl: call.service.cfg.access.skip_acl } })
}

impl Visitor {
    /// Activates the reader and reports its progress. Call it before the first read and often after it,
    /// because the pipeline waits for a reader that seems stalled. Fails if the pipeline has cancelled it.
    pub(crate) fn keep_reader_active(&mut self) -> Result<(), Denial> {
        if self.reader.is_cancelled() || !self.reader.activate() {
            return Err((StatusCode::SERVICE_UNAVAILABLE, CANCELLED));
        }
        self.reader.publish();
        Ok(())
    }

    pub(crate) fn existing(&self, path: &str) -> Result<NodeRef<'_>, Denial> {
        self.reader.node(path).ok_or((StatusCode::NOT_FOUND, "There is no such node."))
    }

    pub(crate) fn may(&self, node: NodeRef<'_>, wanted: Perms) -> bool {
        self.rights.allow(node.acl(), wanted)
    }

    /// Whether the visitor may read the znode at `path`, or else its nearest ancestor that exists. An
    /// operator who protects a subtree cannot set the ACLs of its deleted znodes.
    pub(super) fn may_read_at(&self, path: &str) -> bool {
        let ancestors = path.rmatch_indices('/').map(|(end, _)| &path[..end.max(1)]);
        let nearest = std::iter::once(path).chain(ancestors).find_map(|path| self.reader.node(path));
        nearest.is_some_and(|node| self.may(node, Perms::READ))
    }

    /// The start of `path` that the visitor could find by listing children from the root.
    pub(crate) fn listed_part<'p>(&self, path: &'p str) -> &'p str {
        let mut parents = path.match_indices('/').map(|(end, _)| &path[..end.max(1)]);
        let may_list =
            |parent: &str| self.reader.node(parent).is_some_and(|node| self.may(node, Perms::READ));
        parents.find(|parent| !may_list(parent)).unwrap_or(path)
    }
}
