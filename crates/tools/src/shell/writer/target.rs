//! A node as it should be on the server, and the permissions that its writes need.

use crate::shell::{
    error::CommandError,
    identity::{ShellIdentity, login_needed},
    state::Shell,
};
use zkfast_client::CreateMode;
use zkfast_tree::acl::allowed;
use zkfast_wire::{Acl, Perms, Stat};

/// The permissions with which a counter can be raised under any leader.
const RAISE: Perms = Perms::CREATE.or(Perms::DELETE).or(Perms::READ);

/// Names the parts of a node that differ.
pub(in crate::shell) fn difference(data: bool, acl: bool) -> Option<&'static str> {
    match (data, acl) {
        (true, true) => Some("data, acl"),
        (true, false) => Some("data"),
        (false, true) => Some("acl"),
        (false, false) => None,
    }
}

/// The writes that a node needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::shell) enum NodeChange {
    Create(CreateMode),
    Update {
        data: bool,
        acl: bool,
    },
    /// The node has its ACL with the extra entry of an interrupted run.
    Finish {
        data: bool,
    },
    Delete,
}

impl NodeChange {
    pub(in crate::shell) const NONE: Self = Self::Update { data: false, acl: false };
}

/// The order in which a node gets its data and its ACL. No transaction can set both, and no client may read
/// the old data under the new ACL, or the new data under the old one.
pub(super) enum WriteOrder {
    /// The new ACL adds no reader.
    AclFirst,
    /// The new ACL keeps all readers.
    DataFirst,
    /// The data is set under this ACL, which admits only the readers of both. The new ACL follows.
    Interim(Vec<Acl<'static>>),
}

/// `acl`, without the permissions by which a client could read what `other` hides from it. ADMIN is such a
/// permission, because its holder can grant READ. Identities are compared as text, so a range of addresses
/// does not cover its parts. That costs only a further write.
pub(in crate::shell) fn without_new_readers(
    acl: &[Acl<'static>],
    other: &[Acl<'static>],
) -> Vec<Acl<'static>> {
    if other.is_empty() || acl == other {
        return acl.to_vec();
    }
    let limit = |entry: &Acl<'static>| {
        let grants = |perms| {
            other.iter().any(|old| old.perms.any(perms) && (old.id == entry.id || old.id == Acl::OPEN.id))
        };
        let withheld = match (grants(Perms::READ), grants(Perms::ADMIN)) {
            (true, _) => Perms(0),
            (false, true) => Perms::READ,
            (false, false) => Perms::READ.or(Perms::ADMIN),
        };
        Acl { perms: Perms(entry.perms.0 & !withheld.0), id: entry.id.clone() }
    };
    acl.iter().map(limit).collect()
}

/// A node as it should be on the server.
#[derive(Clone)]
pub(in crate::shell) struct TargetNode<'a> {
    pub(in crate::shell) path: String,
    pub(in crate::shell) data: Option<&'a [u8]>,
    pub(in crate::shell) acl: &'a [Acl<'static>],
    /// The ACL on the server. It may be empty if it is the same, or unreadable.
    pub(in crate::shell) live_acl: Vec<Acl<'static>>,
    /// The permissions that the writes of its children need on it.
    pub(in crate::shell) for_children: Perms,
    /// The lowest number that the next sequential child may get.
    pub(in crate::shell) counter: u32,
    /// The counter may be raised in steps, if one transaction cannot do it.
    pub(in crate::shell) may_step: bool,
    /// If above 0, the create requires this counter of its parent. The node then blocks no sequential create,
    /// even if another client has replaced the parent meanwhile.
    pub(in crate::shell) parent_counter: u32,
    pub(in crate::shell) change: NodeChange,
    /// If set, the writes require its versions.
    pub(in crate::shell) expected: Option<Stat>,
}

impl<'a> TargetNode<'a> {
    /// A node without children, counters and required versions.
    pub(in crate::shell) fn new(
        path: String,
        data: Option<&'a [u8]>,
        acl: &'a [Acl<'static>],
        change: NodeChange,
    ) -> Self {
        Self {
            path,
            data,
            acl,
            live_acl: Vec::new(),
            for_children: Perms(0),
            counter: 0,
            may_step: false,
            parent_counter: 0,
            change,
            expected: None,
        }
    }

    pub(in crate::shell) fn has_effect(&self) -> bool {
        self.change != NodeChange::NONE || self.counter > 0
    }

    /// Whether the final ACL, or a temporary entry, lets this client raise the node's counter.
    pub(in crate::shell) fn may_raise(&self, shell: &Shell, identity: &ShellIdentity) -> bool {
        identity.lacks(shell, self.acl, RAISE).is_none()
            || self.sets_acl() && identity.entries(shell).is_some()
    }

    fn sets_acl(&self) -> bool {
        matches!(self.change, NodeChange::Create(_) | NodeChange::Update { acl: true, .. })
    }

    /// The permissions that the writes need on this node, apart from setting its ACL.
    pub(in crate::shell) fn needs(&self) -> Perms {
        let perms = self.needs_for_children();
        if self.sets_data() { perms.or(Perms::WRITE) } else { perms }
    }

    pub(super) fn needs_for_children(&self) -> Perms {
        if self.counter > 0 { RAISE } else { self.for_children }
    }

    /// Whether its ACL would show the data on the server to further clients.
    pub(in crate::shell) fn adds_readers(&self) -> bool {
        without_new_readers(self.acl, &self.live_acl) != self.acl
    }

    pub(super) fn sets_data(&self) -> bool {
        matches!(self.change, NodeChange::Update { data: true, .. } | NodeChange::Finish { data: true })
    }

    /// The entries that let this client finish the node, if its final ACL does not.
    pub(in crate::shell) fn extra_entries(
        &self,
        shell: &Shell,
        identity: &ShellIdentity,
    ) -> Result<Vec<Acl<'static>>, CommandError> {
        Ok(self.procedure(shell, identity)?.1)
    }

    /// The order of the writes, and the extra entries of the first ACL that they set.
    pub(super) fn procedure(
        &self,
        shell: &Shell,
        identity: &ShellIdentity,
    ) -> Result<(WriteOrder, Vec<Acl<'static>>), CommandError> {
        let entries = |acl: &[Acl<'static>], needs| {
            let Some(lacking) = identity.lacks(shell, acl, needs) else { return Ok(Vec::new()) };
            let alternative = ", or as any digest or SASL user, who then gets temporary access";
            identity.entries(shell).ok_or_else(|| login_needed(shell, &self.path, acl, lacking, alternative))
        };
        if !self.sets_acl() {
            return Ok((WriteOrder::AclFirst, Vec::new()));
        }
        if !self.sets_data() {
            return Ok((WriteOrder::AclFirst, entries(self.acl, self.needs())?));
        }
        let interim = without_new_readers(self.acl, &self.live_acl);
        let adds_readers = interim != self.acl;
        let is_public = allowed(self.acl, Perms::READ, &[]);
        let may_write_first = || {
            !self.live_acl.is_empty()
                && without_new_readers(&self.live_acl, self.acl) == self.live_acl
                && identity.lacks(shell, &self.live_acl, Perms::WRITE).is_none()
        };
        let needs = if adds_readers { self.needs().or(Perms::ADMIN) } else { self.needs() };
        match entries(&interim, needs) {
            Ok(extra) if !adds_readers => Ok((WriteOrder::AclFirst, extra)),
            Ok(extra) if !may_write_first() => Ok((WriteOrder::Interim(interim), extra)),
            // Public data needs no login: the server decides, and it may run with skipACL.
            Err(error) if !is_public && !may_write_first() => Err(error),
            Ok(_) | Err(_) => Ok((WriteOrder::DataFirst, entries(self.acl, self.needs_for_children())?)),
        }
    }
}
