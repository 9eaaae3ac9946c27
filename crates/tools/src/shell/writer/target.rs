//! The state that `import`, `restore` or `undo` gives one node, and the order and permissions of its writes.
//! If the final ACL would forbid those writes, the node first gets *temporary entries* for this
//! client's login.

use crate::shell::{
    error::CommandError,
    identity::{ShellIdentity, login_needed},
    state::Shell,
};
use zkfast_client::CreateMode;
use zkfast_tree::acl::allowed;
use zkfast_wire::{Acl, Perms, Stat};

/// The permissions with which a sequence counter can be raised under any leader (`shell/sequence.rs`).
const RAISE: Perms = Perms::CREATE.or(Perms::DELETE).or(Perms::READ);

/// Names the parts of a node that differ.
pub(crate) fn difference(data: bool, acl: bool) -> Option<&'static str> {
    match (data, acl) {
        (true, true) => Some("data, acl"),
        (true, false) => Some("data"),
        (false, true) => Some("acl"),
        (false, false) => None,
    }
}

/// The writes that a node needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeChange {
    Create(CreateMode),
    Update {
        data: bool,
        acl: bool,
    },
    /// Removes the temporary entry that an interrupted run has left in the ACL.
    FinalizeAcl {
        data: bool,
    },
    Delete,
}

impl NodeChange {
    pub(crate) const NONE: Self = Self::Update { data: false, acl: false };
}

/// The order in which a node gets its data and its ACL. No transaction can set both, and no client may read
/// the old data under the new ACL, or the new data under the old one.
pub(crate) enum WriteOrder {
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
pub(crate) fn without_new_readers(acl: &[Acl<'static>], other: &[Acl<'static>]) -> Vec<Acl<'static>> {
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

#[derive(Clone)]
pub(crate) struct TargetNode<'a> {
    pub(crate) path: String,
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) acl: &'a [Acl<'static>],
    /// The ACL on the server. It may be empty if that equals `acl`, or is unreadable.
    pub(crate) live_acl: Vec<Acl<'static>>,
    /// The permissions that the writes of its children need on it.
    pub(crate) perms_for_children: Perms,
    /// The lowest number that the next sequential child may get.
    pub(crate) counter: u32,
    /// The counter may be raised by one create and delete for each number, if one transaction cannot do it.
    pub(crate) may_raise_in_steps: bool,
    /// If above 0, the create raises its parent's counter to at least this value. The node's name then cannot
    /// collide with a later sequential create, even if another client has replaced the parent meanwhile.
    pub(crate) parent_counter: u32,
    pub(crate) change: NodeChange,
    /// If set, the writes succeed only while the node has the versions in this stat.
    pub(crate) expected_stat: Option<Stat>,
}

impl<'a> TargetNode<'a> {
    /// A node without children, counters and required versions.
    pub(crate) fn new(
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
            perms_for_children: Perms(0),
            counter: 0,
            may_raise_in_steps: false,
            parent_counter: 0,
            change,
            expected_stat: None,
        }
    }

    pub(crate) fn has_effect(&self) -> bool {
        self.change != NodeChange::NONE || self.counter > 0
    }

    /// Whether the final ACL, or a temporary entry, lets this client raise the node's counter.
    pub(crate) fn may_raise_counter(&self, shell: &Shell, identity: &ShellIdentity) -> bool {
        identity.missing_perms(shell, self.acl, RAISE).is_none()
            || self.sets_acl() && identity.temporary_entries(shell).is_some()
    }

    fn sets_acl(&self) -> bool {
        matches!(self.change, NodeChange::Create(_) | NodeChange::Update { acl: true, .. })
    }

    /// The permissions that the writes need on this node, apart from setting its ACL.
    pub(crate) fn needed_perms(&self) -> Perms {
        let perms = self.child_write_perms();
        if self.sets_data() { perms.or(Perms::WRITE) } else { perms }
    }

    pub(super) fn child_write_perms(&self) -> Perms {
        if self.counter > 0 { RAISE } else { self.perms_for_children }
    }

    /// Whether its ACL would show the data on the server to further clients.
    pub(crate) fn adds_readers(&self) -> bool {
        without_new_readers(self.acl, &self.live_acl) != self.acl
    }

    pub(super) fn sets_data(&self) -> bool {
        matches!(self.change, NodeChange::Update { data: true, .. } | NodeChange::FinalizeAcl { data: true })
    }

    /// The order of the writes, and the temporary entries of their first ACL. Fails if those lack a login.
    pub(crate) fn plan_writes(
        &self,
        shell: &Shell,
        identity: &ShellIdentity,
    ) -> Result<(WriteOrder, Vec<Acl<'static>>), CommandError> {
        let entries = |acl: &[Acl<'static>], needs| {
            let Some(lacking) = identity.missing_perms(shell, acl, needs) else { return Ok(Vec::new()) };
            let alternative = ", or as any digest or SASL user, who then gets temporary access";
            identity
                .temporary_entries(shell)
                .ok_or_else(|| login_needed(shell, &self.path, acl, lacking, alternative))
        };
        if !self.sets_acl() {
            return Ok((WriteOrder::AclFirst, Vec::new()));
        }
        if !self.sets_data() {
            return Ok((WriteOrder::AclFirst, entries(self.acl, self.needed_perms())?));
        }
        let interim = without_new_readers(self.acl, &self.live_acl);
        let adds_readers = interim != self.acl;
        let is_public = allowed(self.acl, Perms::READ, &[]);
        // The data can be set first if the old ACL has no reader that the new one lacks, and allows the
        // write.
        let may_write_first = || {
            !self.live_acl.is_empty()
                && without_new_readers(&self.live_acl, self.acl) == self.live_acl
                && identity.missing_perms(shell, &self.live_acl, Perms::WRITE).is_none()
        };
        let needs = if adds_readers { self.needed_perms().or(Perms::ADMIN) } else { self.needed_perms() };
        match entries(&interim, needs) {
            Ok(temporary) if !adds_readers => Ok((WriteOrder::AclFirst, temporary)),
            Ok(temporary) if !may_write_first() => Ok((WriteOrder::Interim(interim), temporary)),
            // Public data needs no login: the server decides, and it may run with skipACL.
            Err(error) if !is_public && !may_write_first() => Err(error),
            Ok(_) | Err(_) => Ok((WriteOrder::DataFirst, entries(self.acl, self.child_write_perms())?)),
        }
    }
}
