//! Writes a subtree for `import`, `restore` and `undo`, with requests in flight across parents (`window.rs`).
//!
//! A parent's sequence counter is raised before any child is visible (`counter_batch.rs`). The parent gets
//! its final ACL after its children exist. If that ACL would forbid these writes, it has a *temporary entry*
//! for this client's login until then. No other client ever has more permissions than the final ACL gives it,
//! and none reads a value under the wrong ACL (`WriteOrder` in `target.rs`).

mod counter_batch;
pub(super) mod extensions;
mod operation;
pub(super) mod run;
pub(super) mod target;
mod window;

use super::{
    error::{AtPath, CommandError, CommandResult},
    identity::ShellIdentity,
    sequence,
    state::Shell,
};
use counter_batch::BatchedNode;
use extensions::{EXTENDED_BYTES_MAX, NodeCreation};
use operation::{NodeWrite, Precondition, WriteOperation};
use std::mem;
use target::{NodeChange, TargetNode, WriteOrder};
use window::WriteWindow;
use zkfast_client::{ClientError, path};
use zkfast_wire::{Acl, ErrorCode, Perms, Request, Stat};

/// Nodes that are in flight together, and the bytes of their paths and data. Over a link of 20 ms, that is
/// up to 100,000 nodes a second.
pub(super) const WINDOW_NODES: usize = 2048;
pub(super) const WINDOW_BYTES: usize = 4 << 20;

type AclReply = Result<(Vec<Acl<'static>>, Stat), ClientError>;

/// A node whose `last` write, its final ACL or its delete, must wait for the writes of its children.
struct UnfinishedParent {
    path: String,
    last: NodeWrite,
}

#[derive(Default)]
pub(super) struct SubtreeWriter {
    identity: ShellIdentity,
    pub(super) window: WriteWindow,
    /// The number of nodes so far, which is the index of the current one.
    node_index: u64,
    /// The nodes of a [`counter_batch`] that more nodes may join, and the index of its first.
    batch: Vec<BatchedNode>,
    batch_index: u64,
    /// Unfinished ancestors of the current node, from the root.
    ancestors: Vec<UnfinishedParent>,
}

/// Unlike exists, getACL works with the admin permission alone.
pub(super) fn read_acls<'p>(shell: &Shell, paths: impl Iterator<Item = &'p str>) -> Vec<AclReply> {
    let replies = shell.call_all(paths.map(|path| Request::GetAcl(path.into())));
    replies.into_iter().map(|reply| reply?.acl()).collect()
}

/// Fails if the parent of `root` is missing. A parent that may not be read may still take children.
pub(super) fn require_parent(shell: &Shell, root: &str, advice: &str) -> CommandResult {
    match path::split(root) {
        Some((parent, _)) if matches!(shell.client().exists(parent, false), Ok(None)) => {
            Err(CommandError::invalid(format!("Node does not exist: {parent}\n{advice}")))
        }
        _ => Ok(()),
    }
}

impl SubtreeWriter {
    pub(super) fn new(shell: &Shell) -> Self {
        Self { identity: ShellIdentity::of(shell), ..Self::default() }
    }

    /// Warns if the counter of `parent`, the first one to be raised, takes more than one transaction.
    pub(super) fn warn_of_steps(&self, shell: &mut Shell, parent: Option<&String>) -> CommandResult {
        if let Some(parent) = parent
            && !self.window.extensions.are_present(shell)?
        {
            sequence::warn_of_steps(shell, parent);
        }
        Ok(())
    }

    /// As [`Self::write`], but leaves out the changes that a version check would not stop: versions restart
    /// in a new node, and a delete ignores the ACL's version.
    fn write_unless_replaced(&mut self, shell: &mut Shell, nodes: &[&TargetNode<'_>]) -> CommandResult {
        let expected = |node: &TargetNode<'_>| node.expected_stat.filter(|_| node.change != NodeChange::NONE);
        // Read each node that has a planned change and an expected stat once more.
        let guarded = nodes.iter().filter(|node| expected(node).is_some());
        let mut replies = read_acls(shell, guarded.map(|node| &*node.path)).into_iter();
        for &node in nodes {
            let is_replaced = match expected(node).and_then(|expected| Some((expected, replies.next()?))) {
                None => false,
                Some((_, Err(ClientError::Refused(_)))) => true,
                Some((expected, reply)) => {
                    let (_, live) = reply.at(&node.path)?;
                    let has_new_acl = live.aversion != expected.aversion;
                    live.czxid != expected.czxid || node.change == NodeChange::Delete && has_new_acl
                }
            };
            if is_replaced {
                self.window.collect_refusal(&node.path, ClientError::Refused(ErrorCode::BAD_VERSION))?;
                self.write(shell, &TargetNode { change: NodeChange::NONE, ..node.clone() })?;
            } else {
                self.write(shell, node)?;
            }
        }
        Ok(())
    }

    /// Queues a node. Nodes must come depth first, parents before their children.
    pub(super) fn write(&mut self, shell: &mut Shell, node: &TargetNode<'_>) -> CommandResult {
        let path = &node.path;
        self.finish_ancestors(|parent| path::relative(parent, path).is_none());
        let (order, temporary) = node.plan_writes(shell, &self.identity)?;
        let has_temporary_entry = !temporary.is_empty();
        let creation = if let NodeChange::Create(mode) = node.change {
            let (data, mut acl) = (node.data.map(<[u8]>::to_vec), node.acl.to_vec());
            acl.extend_from_slice(&temporary);
            Some(NodeCreation { mode, data, acl, has_temporary_entry, parent_counter: node.parent_counter })
        } else {
            None
        };
        let is_new = creation.is_some();
        let TargetNode { counter, may_raise_in_steps, .. } = *node;
        let batched = (is_new || counter > 0).then(|| BatchedNode {
            path: path.clone(),
            creation,
            counter,
            may_raise_in_steps,
        });
        // A round never cuts a batch short, because a container must not be sent without its first child.
        let fits = |node| counter_batch::fits(&self.batch, node, &shell.servers.chroot);
        if !batched.as_ref().is_some_and(fits) {
            let is_outside = |first: &BatchedNode| path::relative(&first.path, path).is_none();
            if batched.is_some() || self.window.is_full() || self.batch.first().is_some_and(is_outside) {
                self.close_batch(shell)?;
            }
            while self.window.is_full() {
                self.next_round(shell)?;
            }
        }
        if !is_new {
            self.change_existing(shell, node, &order, &temporary)?;
        } else if has_temporary_entry {
            self.write_after_children(path, NodeWrite::FinalAcl(node.acl.to_vec(), 0));
        }
        if let Some(batched) = batched {
            self.create_and_raise(shell, batched)?;
        }
        self.node_index += 1;
        Ok(())
    }

    /// Schedules a write for the time when the node's children have been written.
    fn write_after_children(&mut self, path: &str, last: NodeWrite) {
        self.ancestors.push(UnfinishedParent { path: path.to_owned(), last });
    }

    /// Queues the last writes of the deepest ancestors, as long as `is_complete` is true of their path.
    fn finish_ancestors(&mut self, is_complete: impl Fn(&str) -> bool) {
        while let Some(parent) = self.ancestors.pop_if(|parent| is_complete(&parent.path)) {
            self.window.push_last(self.node_index, parent.path, parent.last);
        }
    }

    fn change_existing(
        &mut self,
        shell: &Shell,
        node: &TargetNode<'_>,
        order: &WriteOrder,
        temporary: &[Acl<'static>],
    ) -> CommandResult {
        let path = &node.path;
        let is_large = node.sets_data() && node.data.is_some_and(|data| data.len() > EXTENDED_BYTES_MAX);
        let precondition = match node.expected_stat {
            None => Precondition::Version(-1),
            Some(stat) if !is_large && self.window.extensions.are_present(shell)? => {
                Precondition::Incarnation(stat)
            }
            Some(stat) => Precondition::Version(stat.version),
        };
        if node.change == NodeChange::Delete {
            self.write_after_children(path, NodeWrite::Delete(precondition));
            return Ok(());
        }
        let aversion = node.expected_stat.map_or(-1, |stat| stat.aversion);
        // The ACL version that the final setAcl requires. `None` if the node's first ACL is already its final
        // one.
        let final_aversion = match node.change {
            NodeChange::FinalizeAcl { .. } => Some(aversion),
            _ if temporary.is_empty() && !matches!(order, WriteOrder::Interim(_)) => None,
            _ => Some(node.expected_stat.map_or(-1, |_| aversion.wrapping_add(1))),
        };
        if let Some(version) = final_aversion {
            if let NodeChange::FinalizeAcl { .. } = node.change {
                self.window.with_temporary_entry.insert(path.clone());
            }
            self.write_after_children(path, NodeWrite::FinalAcl(node.acl.to_vec(), version));
            if node.sets_data() && node.adds_readers() {
                self.window.with_old_data.insert(path.clone());
            }
        }
        let sets_acl = matches!(node.change, NodeChange::Update { acl: true, .. });
        let first_acl = if let WriteOrder::Interim(interim) = order { interim } else { node.acl };
        let is_data_first = !sets_acl || matches!(order, WriteOrder::DataFirst);
        let may_read = |acl: &[Acl<'_>]| self.identity.missing_perms(shell, acl, Perms::READ).is_none();
        // The check of the incarnation needs READ.
        let may_check = || {
            if is_data_first {
                may_read(&node.live_acl)
            } else {
                !temporary.is_empty() || may_read(first_acl)
            }
        };
        let precondition = match precondition {
            Precondition::Incarnation(stat) if !may_check() => Precondition::Version(stat.version),
            unchanged => unchanged,
        };
        let acl_write = if final_aversion.is_some() { NodeWrite::TemporaryAcl } else { NodeWrite::Acl };
        let mut writes = [
            sets_acl.then(|| acl_write([first_acl, temporary].concat(), aversion)),
            node.sets_data().then(|| NodeWrite::Data(node.data.map(<[u8]>::to_vec), precondition)),
        ];
        if is_data_first {
            writes.reverse();
        }
        let mut writes = writes.into_iter().flatten();
        let Some(first) = writes.next() else { return Ok(()) };
        // The writes of the children may need the new ACL, so they cannot join an earlier batch either.
        let is_gate = sets_acl && is_data_first && node.child_write_perms() != Perms(0);
        if is_gate {
            self.close_batch(shell)?;
        }
        let change = WriteOperation::Change { first, second: writes.next(), is_gate };
        self.window.push(self.node_index, path.clone(), change);
        Ok(())
    }

    /// A node joins the open batch, or else begins one if it has a counter.
    fn create_and_raise(&mut self, shell: &Shell, mut node: BatchedNode) -> CommandResult {
        if self.batch.is_empty() {
            self.batch_index = self.node_index;
            let has_counter = node.counter > 0;
            if let Some(alone) = node.creation.take_if(|new| !has_counter || new.bytes() > EXTENDED_BYTES_MAX)
            {
                let has_extensions = alone.parent_counter > 0 && self.window.extensions.are_present(shell)?;
                let path = if has_counter { node.path.clone() } else { mem::take(&mut node.path) };
                self.window.push(self.node_index, path, WriteOperation::create(alone, has_extensions));
            }
            if !has_counter {
                return Ok(());
            }
        }
        self.batch.push(node);
        Ok(())
    }

    fn close_batch(&mut self, shell: &Shell) -> CommandResult {
        let Some(first) = self.batch.first() else { return Ok(()) };
        let (root, batch) = (first.path.clone(), mem::take(&mut self.batch));
        if !self.window.extensions.are_present(shell)? {
            return self.window.push_singly(shell, self.batch_index, batch);
        }
        self.window.push(self.batch_index, root, WriteOperation::Batch(batch));
        Ok(())
    }

    /// Waits for the round in flight, and sends the next.
    fn next_round(&mut self, shell: &mut Shell) -> CommandResult {
        assert!(self.batch.is_empty(), "a last write would not wait for an open batch");
        self.window.receive_round(shell)?;
        if self.window.is_empty() {
            return Ok(());
        }
        shell.check_interrupt()?;
        shell.output.show_count(self.window.oldest_index().unwrap_or(self.node_index), "written")?;
        self.window.send_round(shell)
    }

    /// Completes all writes after the last node.
    pub(super) fn finish(&mut self, shell: &mut Shell) -> CommandResult {
        self.close_batch(shell)?;
        self.finish_ancestors(|_| true);
        while !self.window.is_empty() {
            self.next_round(shell)?;
        }
        shell.output.progress.end();
        Ok(())
    }

    /// After a failure, removes the temporary ACL entries as far as the server can be reached.
    pub(super) fn abandon(&mut self, shell: &Shell) {
        self.finish_ancestors(|_| true);
        self.window.wind_down(shell);
    }

    /// After an interrupt between two rounds, removes the temporary ACL entries that the next run does not
    /// need.
    fn suspend(&mut self, shell: &Shell) {
        self.window.drop_waiting_last_writes();
        self.window.wind_down(shell);
    }

    /// Lists the nodes that keep the temporary ACL entry after a failure.
    pub(super) fn warn_of_temporary_entries(&self, shell: &mut Shell) {
        let paths: String =
            self.window.with_temporary_entry.iter().map(|path| format!("\n  {path}")).collect();
        if !paths.is_empty() {
            shell.output.note(&format!(
                "Warning: a temporary ACL entry may still let this login administer these nodes, or keep \
                 their readers out. Complete the command, or correct the ACL with setAcl in 'zkfast cli':{paths}"
            ));
        }
    }
}
