//! Builds the plan of `zkfast undo`. It changes no znode.
//!
//! The *accident* is the set of changes to reverse, and the *source* is the logs that recorded them. This file
//! decides each znode's write or conflict from five of its states. `None` is a znode that does not exist.
//!
//! | When | As it was | As it should have been |
//! |---|---|---|
//! | after the accident | `with_accident` | `without_accident` |
//! | at the end of the source | `logged` | `target`, which keeps other clients' later changes |
//! | now, on the server | `live` | |
//!
//! It also restores the *counter* that numbers a znode's sequential children. A create can raise that at once
//! under a zkfast leader. Otherwise it rises in *steps* of one (`shell/sequence.rs`).

use super::plan::{UndoConflict, UndoEntry, UndoPlan};
use crate::{
    files::{
        replay::PastState,
        undo::{AccidentInverse, NodeInverse, is_public},
    },
    shell::{
        error::{AtPath, CommandError, CommandResult},
        identity::{ShellIdentity, login_needed},
        sequence,
        state::Shell,
        writer::{
            WINDOW_NODES,
            extensions::LeaderExtensions,
            read_acls,
            target::{NodeChange, TargetNode, without_new_readers},
        },
    },
};
use std::collections::{HashMap, HashSet};
use zkfast_client::{ClientError, CreateMode, path};
use zkfast_wire::{Acl, ErrorCode, Perms, SessionId, Stat};

/// A znode on the server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LiveZnode {
    Missing,
    Unreadable,
    Present(Stat),
    /// The znode has the temporary ACL of an interrupted undo.
    Unfinished(Stat),
}

impl LiveZnode {
    fn stat(self) -> Option<Stat> {
        match self {
            Self::Missing | Self::Unreadable => None,
            Self::Present(stat) | Self::Unfinished(stat) => Some(stat),
        }
    }
}

/// A flag for the data of a znode, and one for its ACL.
#[derive(Clone, Copy)]
struct DataAndAcl {
    data: bool,
    acl: bool,
}

impl DataAndAcl {
    fn both(fact: bool) -> Self {
        Self { data: fact, acl: fact }
    }

    /// A znode that exists in only one of the states differs in both fields.
    fn differing(one: &PastState, other: &PastState) -> Self {
        match (one, other) {
            (Some(one), Some(other)) => Self { data: one.data != other.data, acl: one.acl != other.acl },
            _ => Self::both(one.is_some() != other.is_some()),
        }
    }

    fn any(self) -> bool {
        self.data || self.acl
    }
}

/// The planned writes to the children of one znode.
#[derive(Clone, Copy, Default)]
struct ChildWrites {
    created: u32,
    deleted: i32,
    /// The counter that follows the created children with a sequence number; 0 if there are none.
    next_number: u32,
}

/// An entry of the plan, with the inputs that the phases of [`UndoPlanner::plan`] need.
struct PlannedZnode<'a> {
    path: &'a str,
    /// The index of the parent among the planned znodes.
    parent: Option<usize>,
    /// The znode's state after the source's last transaction.
    logged: &'a PastState,
    inverse: &'a NodeInverse,
    live: LiveZnode,
    children: ChildWrites,
    entry: UndoEntry<'a>,
}

impl<'a> PlannedZnode<'a> {
    fn new(
        path: &'a str,
        parent: Option<usize>,
        (logged, inverse): &'a (PastState, NodeInverse),
        live: LiveZnode,
        live_acl: Vec<Acl<'static>>,
    ) -> Self {
        // A znode that is to be deleted has no target, so its entry shows its last state.
        let shown = inverse.target.as_ref().or(logged.as_ref());
        let data = shown.and_then(|state| state.data.as_deref());
        let final_state =
            if let LiveZnode::Unfinished(_) = live { inverse.without_accident.as_ref() } else { shown };
        let acl = final_state.map_or(&[][..], |state| &state.acl);
        let mut write = TargetNode::new(path.to_owned(), data, acl, NodeChange::NONE);
        write.expected_stat = live.stat();
        if live_acl != acl {
            write.live_acl = live_acl;
        }
        let states = [logged, &inverse.target];
        let entry = UndoEntry { write, conflict: None, overwrites: false, counter_above_limit: None, states };
        Self { path, parent, logged, inverse, live, children: ChildWrites::default(), entry }
    }

    /// The fields that have changed on the server after the end of the source.
    fn changed_after_source(&self) -> DataAndAcl {
        match (self.logged, self.live.stat()) {
            (Some(logged), Some(live)) if logged.stat.czxid == live.czxid => DataAndAcl {
                data: logged.stat.mzxid != live.mzxid,
                acl: logged.stat.aversion != live.aversion,
            },
            (logged, live) => DataAndAcl::both(logged.is_some() || live.is_some()),
        }
    }

    fn change(&self) -> NodeChange {
        let differs = DataAndAcl::differing(self.logged, &self.inverse.target);
        let outdated = self.changed_after_source();
        let data = differs.data && !outdated.data;
        let acl = differs.acl && !outdated.acl;
        match (&self.inverse.target, self.live) {
            (Some(target), LiveZnode::Missing) if data => {
                // An ephemeral znode has no mode, and is not created again.
                target.mode.map_or(NodeChange::NONE, NodeChange::Create)
            }
            (Some(_), LiveZnode::Unfinished(_)) => NodeChange::FinalizeAcl { data },
            (Some(_), LiveZnode::Present(_)) => NodeChange::Update { data, acl },
            (None, LiveZnode::Present(_) | LiveZnode::Unfinished(_)) if data && acl => NodeChange::Delete,
            _ => NodeChange::NONE,
        }
    }

    fn conflict(&self) -> Option<UndoConflict> {
        let NodeInverse { without_accident, with_accident, target, .. } = self.inverse;
        // A field has a conflict if the accident has changed it, and a later write has changed it again.
        let damaged = DataAndAcl::differing(without_accident, with_accident);
        let changed_in_source = DataAndAcl::differing(without_accident, target);
        let outdated = self.changed_after_source();
        let data = damaged.data && (changed_in_source.data || outdated.data);
        let acl = damaged.acl && (changed_in_source.acl || outdated.acl);
        match self.live {
            _ if self.inverse.is_needed_only_as_parent => None,
            LiveZnode::Unreadable => without_accident.is_some().then_some(UndoConflict::Unreadable),
            LiveZnode::Missing => {
                (without_accident.is_some() && (data || acl)).then_some(UndoConflict::Deleted)
            }
            LiveZnode::Present(_) => (data || acl).then_some(UndoConflict::Changed { data, acl }),
            LiveZnode::Unfinished(_) => data.then_some(UndoConflict::Changed { data, acl: false }),
        }
    }

    /// Whether the old ACL would publish a protected value that stays in place of the old one.
    fn publishes_later_data(&self) -> bool {
        let UndoEntry { write, conflict, .. } = &self.entry;
        matches!(conflict, Some(UndoConflict::Changed { data: true, .. }))
            && write.change != NodeChange::NONE
            && is_public(write.acl)
            && !is_public(&write.live_acl)
    }

    fn skip(&mut self, conflict: UndoConflict) {
        self.entry.write.change = NodeChange::NONE;
        self.entry.conflict = Some(conflict);
    }

    fn is_created(&self) -> bool {
        matches!(self.entry.write.change, NodeChange::Create(_))
    }

    /// Whether the znode exists after the undo, and is not ephemeral.
    fn takes_children(&self) -> bool {
        match self.live {
            LiveZnode::Missing => self.is_created(),
            live => live.stat().is_none_or(|stat| stat.ephemeral_owner == SessionId(0)),
        }
    }

    fn counter_in_source(&self) -> u32 {
        self.logged.as_ref().map_or(0, |logged| logged.stat.cversion.cast_unsigned())
    }

    fn live_counter(&self) -> u32 {
        match self.live {
            LiveZnode::Missing => 0,
            LiveZnode::Unreadable => self.counter_in_source(),
            LiveZnode::Present(stat) | LiveZnode::Unfinished(stat) => sequence::counter_of(&stat),
        }
    }

    fn count_created_child(&mut self, child: &str) {
        // A number that the counter never reached, such as a Unix time, is no sequence number.
        let reached = self.inverse.highest_deleted_counter.max(self.counter_in_source());
        let next_number = sequence::counter_after_name(child).filter(|counter| *counter <= reached);
        self.children.created += 1;
        self.children.next_number = self.children.next_number.max(next_number.unwrap_or(0));
    }

    /// The counter from which no old number is issued again; 0 if the znode needs none.
    fn wanted_counter(&self) -> u32 {
        let ChildWrites { created, next_number, .. } = self.children;
        if next_number > 0 {
            return next_number.max(self.inverse.highest_deleted_counter);
        }
        let Some(target) = &self.inverse.target else { return 0 };
        // The server would delete an empty container with a raised counter.
        let needs_children =
            target.mode == Some(CreateMode::Container) || self.inverse.is_needed_only_as_parent;
        let is_unused = needs_children && created == 0;
        let is_restored = self.inverse.without_accident.is_some()
            && self.takes_children()
            && self.live != LiveZnode::Unreadable;
        let is_reached = self.live_counter() + created >= self.inverse.deleted_counter;
        if is_restored && !is_unused && !is_reached { self.inverse.deleted_counter } else { 0 }
    }
}

pub(super) struct UndoPlanner<'s> {
    pub(super) shell: &'s mut Shell,
    pub(super) identity: ShellIdentity,
    pub(super) extensions: &'s LeaderExtensions,
    /// `--counter-max`, if it was given.
    pub(super) counter_max: Option<u32>,
}

impl UndoPlanner<'_> {
    pub(super) fn plan<'a>(&mut self, inverse: &'a AccidentInverse) -> Result<UndoPlan<'a>, CommandError> {
        let mut znodes = self.observe(inverse)?;
        decide_each(self.shell, &mut znodes)?;
        require_parents(&mut znodes);
        count_children(&mut znodes);
        self.plan_counters(&mut znodes)?;
        assert_invariants(&znodes);
        self.require_access(&znodes)?;
        Ok(conclude(znodes))
    }

    /// Reads the znodes from the server, depth first.
    fn observe<'a>(&mut self, inverse: &'a AccidentInverse) -> Result<Vec<PlannedZnode<'a>>, CommandError> {
        let chroot = &self.shell.servers.chroot;
        let visible =
            inverse.nodes.iter().filter_map(|(path, past)| Some((path::relative(chroot, path)?, past)));
        let mut visible = Vec::from_iter(visible);
        // No name has a NUL, so these keys sort name by name.
        visible.sort_by_cached_key(|(path, _)| path.replace('/', "\0"));
        let mut znodes = Vec::with_capacity(visible.len());
        let mut indexes = HashMap::new();
        for batch in visible.chunks(WINDOW_NODES) {
            self.shell.check_interrupt()?;
            let replies = read_acls(self.shell, batch.iter().map(|(path, _)| *path));
            for (&(path, past), reply) in batch.iter().zip(replies) {
                self.shell.output.count_node()?;
                let (live, acl) = match reply {
                    Ok((acl, stat)) if self.is_unfinished(&past.1, &acl, &stat) => {
                        (LiveZnode::Unfinished(stat), acl)
                    }
                    Ok((acl, stat)) => (LiveZnode::Present(stat), acl),
                    Err(ClientError::Refused(ErrorCode::NO_NODE)) => (LiveZnode::Missing, Vec::new()),
                    Err(ClientError::Refused(ErrorCode::NO_AUTH)) => (LiveZnode::Unreadable, Vec::new()),
                    Err(error) => return Err(error).at(path),
                };
                let parent = path::split(path).and_then(|(parent, _)| indexes.get(parent).copied());
                indexes.insert(path, znodes.len());
                znodes.push(PlannedZnode::new(path, parent, past, live, acl));
            }
        }
        Ok(znodes)
    }

    /// Whether `acl` is one of the temporary ACLs that an interrupted undo of this znode leaves.
    fn is_unfinished(&self, inverse: &NodeInverse, acl: &[Acl<'static>], stat: &Stat) -> bool {
        let Some(before) = &inverse.without_accident else { return false };
        // While it writes the data, an undo may add an entry for its own login to the old ACL, or set an
        // interim ACL that admits only the readers of both, or do both. That is the first setAcl after the
        // accident.
        let first_aversion =
            inverse.with_accident.as_ref().map_or(0, |after| after.stat.aversion.wrapping_add(1));
        let is_extended = |saved: &[Acl<'static>]| self.identity.is_temporary_acl(self.shell, saved, acl);
        let is_interim = |after: &[Acl<'static>]| {
            let interim = without_new_readers(&before.acl, after);
            *interim != *before.acl && (interim == acl || is_extended(&interim))
        };
        stat.aversion == first_aversion
            && DataAndAcl::differing(&inverse.without_accident, &inverse.with_accident).acl
            && (is_extended(&before.acl)
                || inverse.with_accident.as_ref().is_some_and(|after| is_interim(&after.acl)))
    }

    /// Visits parents first, because each child's create carries the counter that its parent must have.
    fn plan_counters(&self, znodes: &mut [PlannedZnode<'_>]) -> CommandResult {
        for index in 0..znodes.len() {
            self.plan_counter(&mut znodes[index])?;
            let Some(parent) = znodes[index].parent.map(|parent| &znodes[parent]) else { continue };
            let ensured = parent.live_counter().max(parent.entry.write.counter);
            znodes[index].entry.write.parent_counter = parent.children.next_number.min(ensured);
        }
        Ok(())
    }

    fn plan_counter(&self, znode: &mut PlannedZnode<'_>) -> CommandResult {
        let (wanted, live) = (znode.wanted_counter(), znode.live_counter());
        if wanted <= live {
            return Ok(());
        }
        let write = &znode.entry.write;
        let is_reached_by_creates = live + znode.children.created >= wanted;
        if is_reached_by_creates && !write.may_raise_counter(self.shell, &self.identity) {
            return Ok(());
        }
        let has_temporary_entry = matches!(znode.live, LiveZnode::Unfinished(_));
        // One transaction can raise the counter only with ADMIN on the znode, and under a zkfast leader.
        let is_admin = has_temporary_entry
            || znode.is_created()
            || self.identity.missing_perms(self.shell, write.acl, Perms::ADMIN).is_none();
        let takes_steps = !is_admin || !self.extensions.are_present(self.shell)?;
        let limit = self.counter_max.unwrap_or(if takes_steps { sequence::COUNTER_MAX } else { u32::MAX });
        // If the wanted counter exceeds the limit, at least pass the numbers of the restored children.
        let choices = [wanted, znode.children.next_number];
        let counter = choices.into_iter().find(|counter| (live + 1..=limit).contains(counter));
        znode.entry.counter_above_limit = (wanted > limit).then_some(wanted);
        znode.entry.write.counter = counter.unwrap_or(0);
        znode.entry.write.may_raise_in_steps = takes_steps && counter.is_some();
        Ok(())
    }

    /// Fails if the ACL of an existing znode forbids the writes.
    fn require_access(&self, znodes: &[PlannedZnode<'_>]) -> CommandResult {
        for znode in znodes.iter().rev() {
            let Some(logged) = znode.logged else { continue };
            // Only the logged ACL is checked here. The server decides on one that has changed since.
            if znode.live != LiveZnode::Unreadable && znode.changed_after_source().acl {
                continue;
            }
            let needs = match znode.entry.write.change {
                NodeChange::Update { acl: true, .. } => Perms::ADMIN,
                _ => znode.entry.write.needed_perms(),
            };
            let Some(lacking) = self.identity.missing_perms(self.shell, &logged.acl, needs) else { continue };
            if self.skips_acls(znode.path, &logged.acl) {
                break;
            }
            return Err(login_needed(self.shell, znode.path, &logged.acl, lacking, ""));
        }
        Ok(())
    }

    /// Whether the server runs with skipACL, which is the usual remedy for a bad setAcl. The probe is a
    /// setAcl with the impossible version -2. Such a server replies BadVersion instead of NoAuth.
    fn skips_acls(&self, path: &str, acl: &[Acl<'_>]) -> bool {
        self.identity.missing_perms(self.shell, acl, Perms::ADMIN).is_some()
            && self.shell.client().set_acl(path, acl, -2) == Err(ClientError::Refused(ErrorCode::BAD_VERSION))
    }
}

/// Decides the write and the conflict of each znode, regardless of the others.
fn decide_each(shell: &Shell, znodes: &mut [PlannedZnode<'_>]) -> CommandResult {
    for znode in znodes {
        if let (LiveZnode::Unreadable, Some(logged)) = (znode.live, znode.logged)
            && DataAndAcl::differing(znode.logged, &znode.inverse.target).any()
        {
            return Err(login_needed(shell, znode.path, &logged.acl, Perms::READ, ""));
        }
        if znode.inverse.is_withheld {
            znode.skip(UndoConflict::ExposesOldData);
        } else {
            znode.entry.write.change = znode.change();
            znode.entry.conflict = znode.conflict();
            if znode.publishes_later_data() {
                znode.skip(UndoConflict::ExposesLaterData);
            }
        }
    }
    Ok(())
}

/// Cancels each create whose parent neither exists nor is created. Visits parents first.
fn require_parents(znodes: &mut [PlannedZnode<'_>]) {
    let mut childless = HashSet::new();
    for (index, znode) in znodes.iter_mut().enumerate() {
        if znode.is_created() && znode.parent.is_some_and(|parent| childless.contains(&parent)) {
            znode.skip(UndoConflict::NoParent);
        }
        if !znode.takes_children() {
            childless.insert(index);
        }
    }
}

/// Counts the planned writes of each znode's children, which decide whether it is needed, and whether it can
/// be deleted. Visits children first.
fn count_children(znodes: &mut [PlannedZnode<'_>]) {
    for index in (0..znodes.len()).rev() {
        let znode = &mut znodes[index];
        let ChildWrites { created, deleted, .. } = znode.children;
        let keeps_children = created > 0 || znode.live.stat().is_some_and(|stat| stat.num_children > deleted);
        let write = &mut znode.entry.write;
        if created > 0 {
            write.perms_for_children = Perms::CREATE;
        }
        if deleted > 0 {
            write.perms_for_children = write.perms_for_children.or(Perms::DELETE);
        }
        match write.change {
            NodeChange::Create(_) if znode.inverse.is_needed_only_as_parent && created == 0 => {
                write.change = NodeChange::NONE
            }
            NodeChange::Delete if keeps_children => znode.skip(UndoConflict::Children),
            _ => {}
        }
        let (path, change) = (znode.path, znode.entry.write.change);
        let Some(parent) = znode.parent else { continue };
        match change {
            NodeChange::Create(_) => znodes[parent].count_created_child(path),
            NodeChange::Delete => znodes[parent].children.deleted += 1,
            NodeChange::Update { .. } | NodeChange::FinalizeAcl { .. } => {}
        }
    }
}

/// Checks the properties of a plan that the writer relies on, before any znode is changed.
fn assert_invariants(znodes: &[PlannedZnode<'_>]) {
    for (index, znode) in znodes.iter().enumerate() {
        let (path, write) = (znode.path, &znode.entry.write);
        assert!(znode.parent.is_none_or(|parent| parent < index), "{path} precedes its parent");
        assert!(write.counter == 0 || write.counter > znode.live_counter(), "{path} lowers its counter");
        if !znode.is_created() {
            let is_checked = write.change == NodeChange::NONE || write.expected_stat.is_some();
            assert!(is_checked, "{path} is changed regardless of its version");
        } else if let Some(parent) = znode.parent.map(|parent| &znodes[parent]) {
            let is_kept = parent.entry.write.change != NodeChange::Delete;
            assert!(parent.takes_children() && is_kept, "{path} is created without a parent");
        }
    }
}

fn conclude(znodes: Vec<PlannedZnode<'_>>) -> UndoPlan<'_> {
    let mut ephemerals = 0;
    let entries = znodes.into_iter().map(|PlannedZnode { inverse, live, mut entry, .. }| {
        let was_ephemeral = inverse.target.as_ref().is_some_and(|target| target.mode.is_none());
        ephemerals += u64::from(was_ephemeral && live == LiveZnode::Missing);
        entry.overwrites = inverse.is_overwritten && entry.write.change != NodeChange::NONE;
        entry
    });
    // `collect` reuses the memory of `znodes`.
    UndoPlan { entries: entries.collect(), ephemerals }
}
