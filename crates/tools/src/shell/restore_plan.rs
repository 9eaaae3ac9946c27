//! Compares a saved subtree with the server's, and lists the writes of a `restore`. It only reads. A node's
//! *counter* numbers its sequential children; `sequence.rs` describes how it is raised.

use super::{
    error::{AtPath, CommandError, CommandResult},
    identity::ShellIdentity,
    sequence,
    state::Shell,
    writer::target::{NodeChange, TargetNode, difference},
};
use crate::files::replay::restorable_mode;
use std::{
    collections::{BTreeSet, HashSet},
    iter,
    time::Duration,
};
use zkfast_client::{ClientError, CreateMode, PendingReply, Walk, WalkOptions, path};
use zkfast_tree::{NodeRef, acl::masked};
use zkfast_wire::{Acl, ErrorCode, Perms, Request, SessionId, request::PathWatch};

/// The number of nodes whose reads are in flight together. It bounds the memory if each has 1 MiB of data.
const READ_NODES: usize = 128;
/// The conflict of a saved node whose path now belongs to an ephemeral node.
const EPHEMERAL: &str = "ephemeral";

#[derive(Default)]
pub(super) struct RestorePlan<'a> {
    /// Existing nodes keep their data and ACL.
    only_missing: bool,
    /// No counter is raised above this value.
    counter_max: u32,
    identity: ShellIdentity,
    /// Existing nodes that differ from the source and stay as they are, each with the difference.
    pub(super) conflicts: Vec<(String, &'static str)>,
    /// Nodes that are overwritten although they changed after they were saved.
    pub(super) overwritten: Vec<String>,
    /// Parents whose saved counter is above the limit, each with that counter.
    pub(super) low_counters: Vec<(String, u32)>,
    /// The nodes that need a write, depth first.
    pub(super) writes: Vec<TargetNode<'a>>,
    /// Nodes that only the server has, and that stay. Their descendants may not be listed.
    pub(super) kept: Vec<String>,
    /// Children come before their parents.
    pub(super) deletions: Vec<String>,
    /// Nodes that exist, but whose data this session may not read.
    pub(super) unreadable: Vec<String>,
    /// Saved ephemeral nodes, which are not restored.
    pub(super) ephemerals: u64,
}

/// Quotas and members belong to the ensemble, not to its data. `path` includes the chroot.
pub(super) fn is_system(path: &str) -> bool {
    path::relative("/zookeeper", path).is_some()
}

/// `None` if the node's ACL forbids the read.
fn if_permitted<T>(read: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match read {
        Err(ClientError::Refused(ErrorCode::NO_AUTH)) => Ok(None),
        read => read.map(Some),
    }
}

/// Whether `live` is the result of setting `saved`. A server drops duplicate entries from a request, and
/// masks password digests for a client without ADMIN. A duplicate that only `live` has is a difference,
/// because it can be the temporary entry of an interrupted run.
fn is_same_acl(saved: &[Acl<'static>], live: &[Acl<'static>]) -> bool {
    let matches = |acl: &[Acl<'static>]| acl == live || acl.iter().map(masked).eq(live.iter().cloned());
    let mut seen = BTreeSet::new();
    matches(saved) || matches(&saved.iter().filter(|entry| seen.insert(*entry)).cloned().collect::<Vec<_>>())
}

fn restored_children(saved: NodeRef<'_>) -> usize {
    let restorable = saved.child_nodes().filter(|child| restorable_mode(child.owner()).is_some());
    restorable.filter(|child| !is_system(child.path())).count()
}

/// The saved counter, which also counts deleted and ephemeral children. Returns 0 if the counter need not be
/// raised: creating the children reaches it, and none of them has a sequence number that another client could
/// take meanwhile.
fn counter_to_restore(saved: NodeRef<'_>) -> u32 {
    let reached = saved.persisted().cversion.cast_unsigned();
    let restored = restored_children(saved);
    let is_needed = reached as usize > restored || counter_after_children(saved) > 0;
    // The server would delete an empty container with a raised counter, and the counter with it.
    let is_empty_container = restored == 0 && restorable_mode(saved.owner()) == Some(CreateMode::Container);
    if is_needed && !is_empty_container { reached } else { 0 }
}

/// The counter after the highest sequence number among the restored children. A number above the saved
/// counter, such as a Unix time, is no sequence number.
fn counter_after_children(saved: NodeRef<'_>) -> u32 {
    let reached = saved.persisted().cversion.cast_unsigned();
    let restored = saved.child_nodes().filter(|child| restorable_mode(child.owner()).is_some());
    let counters = restored.filter_map(|child| sequence::counter_after_name(child.name()));
    counters.filter(|counter| *counter <= reached).max().unwrap_or(0)
}

impl<'a> RestorePlan<'a> {
    /// The writes that make `root` on the server equal to `top`, without deleting anything.
    pub(super) fn new(
        shell: &Shell,
        top: NodeRef<'a>,
        root: &str,
        only_missing: bool,
        counter_max: u32,
    ) -> Result<Self, CommandError> {
        let mut plan =
            Self { only_missing, counter_max, identity: ShellIdentity::of(shell), ..Self::default() };
        let top_path = if top.is_root() { "/" } else { top.path() };
        let mut unvisited = vec![top];
        let mut nodes = iter::from_fn(|| {
            let (node, first) = (unvisited.pop()?, unvisited.len());
            unvisited.extend(node.child_nodes());
            // In the order of their names, so that a consumer receives the items of a queue in order.
            unvisited[first..].sort_unstable_by(|one, other| other.name().cmp(one.name()));
            Some(node)
        })
        .peekable();
        // The root of the last subtree that the server lacks. Its nodes need not be read.
        let mut missing: Option<String> = None;
        let is_below = |missing: &Option<String>, path: &str| {
            missing.as_ref().is_some_and(|missing| path::relative(missing, path).is_some())
        };
        while nodes.peek().is_some() {
            shell.check_interrupt()?;
            let mut batch = Vec::new();
            for saved in nodes.by_ref().take(READ_NODES) {
                let below = path::relative(top_path, saved.path()).filter(|_| !saved.is_root());
                let path = path::under(root, below.unwrap_or("/"));
                if is_system(saved.path()) || is_system(&path::under(&shell.servers.chroot, &path)) {
                    continue;
                }
                let Some(mode) = restorable_mode(saved.owner()) else {
                    plan.ephemerals += 1;
                    continue;
                };
                let reads = (!is_below(&missing, &path)).then(|| submit_reads(shell, &path)).transpose()?;
                let mut target = TargetNode::new(path, saved.data(), saved.acl(), NodeChange::Create(mode));
                target.counter = counter_to_restore(saved);
                target.may_raise_in_steps = true;
                batch.push((saved, target, reads));
            }
            for (saved, mut target, reads) in batch {
                // NoNode means that the node is to be created, as `target` already says.
                match reads.map(|reads| plan.compare(shell, saved, &mut target, reads)).transpose() {
                    Err(error) if error.code() != Some(ErrorCode::NO_NODE) => return Err(error),
                    Err(_) if !is_below(&missing, &target.path) => missing = Some(target.path.clone()),
                    _ => {}
                }
                // An ephemeral node cannot have children.
                if let Some((conflict, EPHEMERAL)) = plan.conflicts.last()
                    && path::relative(conflict, &target.path).is_some()
                {
                    continue;
                }
                plan.limit_counter(shell, saved, &mut target);
                if target.has_effect() {
                    plan.writes.push(target);
                }
            }
        }
        // Mark each node under which a child is created, because that needs CREATE on it.
        let mut parents = HashSet::new();
        for node in plan.writes.iter_mut().rev() {
            node.perms_for_children = if parents.remove(&*node.path) { Perms::CREATE } else { Perms(0) };
            if let (NodeChange::Create(_), Some((parent, _))) = (node.change, path::split(&node.path)) {
                parents.insert(parent);
            }
        }
        Ok(plan)
    }

    /// Lowers the counter of `target` to a value that the limit and the ACL allow.
    fn limit_counter(&mut self, shell: &Shell, saved: NodeRef<'_>, target: &mut TargetNode<'_>) {
        let is_above_limit = target.counter > self.counter_max;
        let is_reached_by_creates = target.counter > 0 && target.counter as usize <= restored_children(saved);
        if is_reached_by_creates && (is_above_limit || !target.may_raise_counter(shell, &self.identity)) {
            target.counter = 0;
        } else if is_above_limit {
            self.low_counters.push((target.path.clone(), target.counter));
            let after_children = counter_after_children(saved);
            target.counter = if after_children <= self.counter_max { after_children } else { 0 };
        }
    }

    /// Reduces `target` to its differences from the server's node. Fails with NoNode if there is none.
    fn compare(
        &mut self,
        shell: &Shell,
        saved: NodeRef<'_>,
        target: &mut TargetNode<'_>,
        reads: [PendingReply; 3],
    ) -> CommandResult {
        let path = &target.path;
        let [data, acl, children] = reads.map(|read| shell.client().wait(read));
        let data = if_permitted(data.and_then(|reply| reply.data())).at(path)?;
        let acl = if_permitted(acl.and_then(|reply| reply.acl())).at(path)?;
        let children = if_permitted(children.and_then(|reply| reply.children())).at(path)?;
        let stat = acl.as_ref().map(|(_, stat)| stat);
        if stat.is_some_and(|stat| stat.ephemeral_owner != SessionId(0)) {
            if self.only_missing {
                self.conflicts.push((path.clone(), EPHEMERAL));
                return Ok(());
            }
            return Err(CommandError::invalid(format!(
                "{path} is now an ephemeral node. Nothing was restored; delete it, or stop its client."
            )));
        }
        // An interrupted run has created the node, and has not removed its temporary ACL entry.
        let is_unfinished = acl.as_ref().is_some_and(|(acl, stat)| {
            stat.aversion == 0 && self.identity.is_temporary_acl(shell, target.acl, acl)
        });
        let is_newer = stat.is_none_or(|stat| stat.mtime_ms >= saved.persisted().mtime_ms);
        if stat.is_none_or(|stat| sequence::counter_of(stat) >= target.counter) {
            target.counter = 0;
        }
        if data.is_none() {
            self.unreadable.push(path.clone());
        }
        let other_acl = acl.map(|(acl, _)| acl).filter(|acl| !is_same_acl(target.acl, acl));
        let acl = other_acl.is_some();
        target.live_acl = other_acl.unwrap_or_default();
        let data = match data {
            Some((data, _)) => data.as_deref() != target.data,
            // The saved ACL must not reveal a value that may be another than the saved one.
            None => target.adds_readers() && !self.only_missing,
        };
        target.change = NodeChange::Update { data, acl };
        match difference(data, acl && !is_unfinished) {
            Some(difference) if self.only_missing => {
                self.conflicts.push((path.clone(), difference));
                target.change = NodeChange::NONE;
            }
            Some(_) if is_newer => self.overwritten.push(path.clone()),
            _ => {}
        }
        let known: HashSet<&str> = saved.children().collect();
        let names = children.iter().flat_map(|(names, _)| names);
        let added = names.filter(|name| !known.contains(name.as_str())).map(|name| path::child(path, name));
        self.kept.extend(added.filter(|path| !is_system(&path::under(&shell.servers.chroot, path))));
        Ok(())
    }

    /// Adds the deletion of the nodes that only the server has. Ephemeral nodes and their ancestors stay: they may be locks.
    pub(super) fn delete_added(&mut self, shell: &mut Shell) -> CommandResult {
        for root in std::mem::take(&mut self.kept) {
            let (mut walk, mut nodes) = (Walk::without_names(&root, WalkOptions::default()), Vec::new());
            while let Some(visit) = shell.next_node(&mut walk)? {
                if visit.node != Err(ClientError::Refused(ErrorCode::NO_NODE)) {
                    nodes
                        .push((visit.node.at(&visit.path)?.stat.ephemeral_owner != SessionId(0), visit.path));
                }
            }
            for (is_ephemeral, path) in nodes.into_iter().rev() {
                let is_ancestor = self.kept.last().is_some_and(|kept| path::relative(&path, kept).is_some());
                if is_ephemeral || is_ancestor { self.kept.push(path) } else { self.deletions.push(path) }
            }
        }
        Ok(())
    }
}

fn submit_reads(shell: &Shell, path: &str) -> Result<[PendingReply; 3], CommandError> {
    let mut client = shell.client();
    client.wait_connected(Duration::ZERO).at(path)?;
    let read = || PathWatch { path: path.into(), watch: false };
    let reads = [Request::GetData(read()), Request::GetAcl(path.into()), Request::GetChildren2(read())];
    Ok(reads.map(|request| client.submit(request)))
}
