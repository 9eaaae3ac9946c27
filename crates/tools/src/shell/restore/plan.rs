//! Compares a saved subtree with the server's, and lists the writes of a `restore`. It only reads. A node's
//! *counter* numbers its sequential children; `shell/sequence.rs` describes how it is raised.

use super::live::{LiveReads, LiveZnode};
use crate::files::replay::restorable_mode;
use crate::shell::{
    error::{AtPath, CommandError, CommandResult},
    identity::ShellIdentity,
    sequence,
    state::Shell,
    writer::{
        WINDOW_NODES,
        target::{NodeChange, TargetNode, difference},
    },
};
use std::{
    collections::{BTreeSet, HashSet},
    iter, mem,
};
use zkfast_client::{ClientError, CreateMode, Walk, WalkOptions, path};
use zkfast_tree::{NodeRef, acl::masked};
use zkfast_wire::{Acl, ErrorCode, Perms, SessionId};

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
        shell: &mut Shell,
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
        // The root is read alone, because it is often missing.
        let mut window_nodes = 1;
        while nodes.peek().is_some() {
            shell.check_interrupt()?;
            let mut batch = Vec::new();
            for saved in nodes.by_ref().take(mem::replace(&mut window_nodes, WINDOW_NODES)) {
                let below = path::relative(top_path, saved.path()).filter(|_| !saved.is_root());
                let path = path::under(root, below.unwrap_or("/"));
                if is_system(saved.path()) || is_system(&path::under(&shell.servers.chroot, &path)) {
                    continue;
                }
                let Some(mode) = restorable_mode(saved.owner()) else {
                    plan.ephemerals += 1;
                    continue;
                };
                let mut target = TargetNode::new(path, saved.data(), saved.acl(), NodeChange::Create(mode));
                target.counter = counter_to_restore(saved);
                target.may_raise_in_steps = true;
                batch.push((saved, target));
            }
            let mut live =
                LiveReads::new(shell, batch.iter().map(|(_, target)| &*target.path), &mut missing)?;
            for (saved, mut target) in batch {
                shell.output.count_node()?;
                // Without a live node, it is to be created, as `target` already says.
                if let Some(live) = live.next(shell)? {
                    plan.compare(shell, saved, &mut target, live)?;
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

    /// Whether a saved node stays missing, because an ephemeral node has its path.
    pub(super) fn lacks_nodes(&self) -> bool {
        self.conflicts.iter().any(|(_, difference)| *difference == EPHEMERAL)
    }

    /// Reduces `target` to its differences from the server's node.
    fn compare(
        &mut self,
        shell: &Shell,
        saved: NodeRef<'_>,
        target: &mut TargetNode<'_>,
        LiveZnode { data, acl, children }: LiveZnode,
    ) -> CommandResult {
        let path = &target.path;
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
            Some(data) => data.as_deref() != target.data,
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
        let added =
            children.iter().filter(|name| !known.contains(name.as_str())).map(|name| path::child(path, name));
        self.kept.extend(added.filter(|path| !is_system(&path::under(&shell.servers.chroot, path))));
        Ok(())
    }

    /// Adds the deletion of the nodes that only the server has. Ephemeral nodes and their ancestors stay: they may be locks.
    pub(super) fn delete_added(&mut self, shell: &mut Shell) -> CommandResult {
        shell.output.progress.end();
        let mut roots = BTreeSet::from_iter(mem::take(&mut self.kept));
        // One walk covers all roots, so it waits at none of them. It misses those below an unreadable node.
        let mut top = roots.first().zip(roots.last()).map(|(first, last)| common_ancestor(first, last));
        while let Some(path) = top {
            self.delete_below(shell, &path, &mut roots)?;
            roots.remove(&path);
            top = roots.first().cloned();
        }
        Ok(())
    }

    /// Adds the subtrees of the `roots` that a walk from `top` finds, and removes them from the set.
    fn delete_below(&mut self, shell: &mut Shell, top: &str, roots: &mut BTreeSet<String>) -> CommandResult {
        let mut walk = Walk::without_names(top, WalkOptions::default());
        // The nodes of the current root so far, each with whether it is ephemeral.
        let (mut nodes, mut root_depth) = (Vec::new(), None);
        while let Some(visit) = shell.next_node(&mut walk)? {
            if root_depth.is_none_or(|depth| visit.depth <= depth) {
                self.delete_unless_held(mem::take(&mut nodes));
                root_depth = roots.remove(&visit.path).then_some(visit.depth);
            }
            let code = visit.node.as_ref().err().and_then(ClientError::code);
            if code == Some(ErrorCode::NO_NODE) || root_depth.is_none() && code == Some(ErrorCode::NO_AUTH) {
                continue;
            }
            let stat = visit.node.as_ref().map(|node| node.stat).map_err(Clone::clone).at(&visit.path)?;
            if root_depth.is_some() {
                nodes.push((stat.ephemeral_owner != SessionId(0), visit.path));
                continue;
            }
            let prefix = path::child(&visit.path, "");
            if !roots.range::<String, _>(&prefix..).next().is_some_and(|root| root.starts_with(&prefix)) {
                walk.skip_children(&visit);
            }
        }
        self.delete_unless_held(nodes);
        Ok(())
    }

    fn delete_unless_held(&mut self, nodes: Vec<(bool, String)>) {
        for (is_ephemeral, path) in nodes.into_iter().rev() {
            let is_ancestor = self.kept.last().is_some_and(|kept| path::relative(&path, kept).is_some());
            if is_ephemeral || is_ancestor { self.kept.push(path) } else { self.deletions.push(path) }
        }
    }
}

/// The deepest node whose subtree has all paths that sort from `first` to `last`.
fn common_ancestor(first: &str, last: &str) -> String {
    if first == last {
        return first.to_owned();
    }
    let mut ancestors = iter::successors(path::split(first), |(parent, _)| path::split(parent));
    let found = ancestors.find(|(parent, _)| last.starts_with(&path::child(parent, "")));
    found.map_or("/", |(parent, _)| parent).to_owned()
}
