//! Writes a subtree with pipelined requests, for `import`, `restore` and `undo`.
//!
//! A parent's sequence counter is raised before any child is visible (`counter_batch.rs`). The parent gets
//! its final ACL after its children exist. If that ACL would forbid these writes, it has a *temporary entry*
//! for this client's login until then. No other client ever has more permissions than the final ACL gives it,
//! and none reads a value under the wrong ACL (`WriteOrder` in `target.rs`).

mod counter_batch;
pub(super) mod extensions;
pub(super) mod run;
pub(super) mod target;

use super::{
    error::{AtPath, CommandError, CommandResult},
    identity::ShellIdentity,
    sequence,
    state::Shell,
};
use counter_batch::BatchedNode;
use extensions::{EXTENDED_BYTES_MAX, LeaderExtensions, NodeCreation};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    time::Duration,
};
use target::{NodeChange, TargetNode, WriteOrder};
use zkfast_client::{ClientError, PendingReply, path};
use zkfast_wire::{
    Acl, ErrorCode, Perms, Request, Stat,
    request::{PathVersion, SetAclRequest, SetDataRequest},
    restoring::ZnodeIncarnation,
};

/// Nodes that are in flight together, and the bytes of their data.
pub(super) const BATCH_NODES: usize = 512;
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// The refusals which mean that another client has changed a node or its parent.
const CONFLICTS: [ErrorCode; 5] = [
    ErrorCode::NODE_EXISTS,
    ErrorCode::NO_NODE,
    ErrorCode::BAD_VERSION,
    ErrorCode::NOT_EMPTY,
    ErrorCode::NO_CHILDREN_FOR_EPHEMERALS,
];

type AclReply = Result<(Vec<Acl<'static>>, Stat), ClientError>;

/// The state of a node that a set or a delete requires.
#[derive(Clone, Copy)]
enum Precondition {
    /// This data version. -1 matches any.
    Version(i32),
    /// This data version and this czxid, so that a recreated node does not match. Needs a zkfast leader.
    Incarnation(Stat),
}

impl Precondition {
    fn version(self) -> i32 {
        match self {
            Self::Version(version) => version,
            Self::Incarnation(stat) => stat.version,
        }
    }
}

/// A write that must wait for other writes.
enum LaterWrite {
    Data(Option<Vec<u8>>, Precondition),
    /// An ACL, and the ACL version that the write requires.
    Acl(Vec<Acl<'static>>, i32),
    /// As `Acl`, but it replaces a temporary ACL.
    FinalAcl(Vec<Acl<'static>>, i32),
    Delete(Precondition),
}

/// A node whose `last` write, its final ACL or its delete, must wait for the writes of its children.
struct UnfinishedParent {
    path: String,
    last: LaterWrite,
}

enum WriteKind {
    Create,
    Data,
    Acl,
    /// The final ACL or the delete, which is the node's last write.
    Last,
}

struct WriteInFlight {
    path: String,
    pending: PendingReply,
    kind: WriteKind,
    /// The node's next write, which is sent only if this one succeeds.
    next: Option<LaterWrite>,
}

#[derive(Default)]
pub(super) struct SubtreeWriter {
    identity: ShellIdentity,
    pub(super) extensions: LeaderExtensions,
    /// The nodes of a [`counter_batch`] that has not been sent.
    batch: Vec<BatchedNode>,
    /// Unfinished ancestors of the current node, from the root.
    ancestors: Vec<UnfinishedParent>,
    /// Unfinished parents whose children have all been submitted.
    ready_parents: Vec<UnfinishedParent>,
    /// The paths that may have the temporary entry, or an interim ACL, on the server.
    with_temporary_entry: BTreeSet<String>,
    /// The paths whose final ACL must wait, because it would reveal the data that is to be replaced.
    with_old_data: BTreeSet<String>,
    in_flight: VecDeque<WriteInFlight>,
    in_flight_bytes: usize,
    /// The number of nodes whose data the server has acknowledged.
    pub(super) written_count: u64,
    /// If set, it receives the nodes that another client has changed first, or that exceed a quota. Otherwise
    /// such a node is an error.
    pub(super) refused: Option<BTreeMap<String, ErrorCode>>,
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
            && !self.extensions.are_present(shell)?
        {
            sequence::warn_of_steps(shell, parent);
        }
        Ok(())
    }

    /// As [`Self::write`], but leaves out the changes that a version check would not stop: versions restart
    /// in a new node, and a delete ignores the ACL's version.
    fn write_unless_replaced(&mut self, shell: &Shell, nodes: &[&TargetNode<'_>]) -> CommandResult {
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
                let refusal = CommandError::refused(ErrorCode::BAD_VERSION, &node.path);
                self.collect_refusal(&node.path, Err(refusal))?;
                self.write(shell, &TargetNode { change: NodeChange::NONE, ..node.clone() })?;
            } else {
                self.write(shell, node)?;
            }
        }
        Ok(())
    }

    /// Submits a node. Nodes must come depth first, parents before their children.
    pub(super) fn write(&mut self, shell: &Shell, node: &TargetNode<'_>) -> CommandResult {
        let path = &node.path;
        while let Some(parent) = self.ancestors.pop_if(|parent| path::relative(&parent.path, path).is_none())
        {
            self.ready_parents.push(parent);
        }
        let in_flight = self.in_flight.len() + self.ready_parents.len();
        let is_full = in_flight >= BATCH_NODES || self.in_flight_bytes >= BATCH_BYTES;
        // A container must not be sent without its first child.
        let is_create = matches!(node.change, NodeChange::Create(_));
        let fills_container = is_create && self.batch.last().is_some_and(BatchedNode::is_new_container);
        if is_full && !fills_container {
            shell.check_interrupt()?;
            self.finish_ready_parents(shell)?;
        }
        shell.client().wait_connected(Duration::ZERO).at(path)?;
        self.in_flight_bytes += node.data.map_or(0, <[u8]>::len);
        let (order, temporary) = node.plan_writes(shell, &self.identity)?;
        let creation = if let NodeChange::Create(mode) = node.change {
            let has_temporary_entry = !temporary.is_empty();
            if has_temporary_entry {
                self.write_after_children(path, LaterWrite::FinalAcl(node.acl.to_vec(), 0));
            }
            let (data, acl) = (node.data.map(<[u8]>::to_vec), [node.acl, &temporary].concat());
            Some(NodeCreation { mode, data, acl, has_temporary_entry, parent_counter: node.parent_counter })
        } else {
            self.change_existing(shell, node, &order, &temporary)?;
            None
        };
        if creation.is_none() && node.counter == 0 {
            return Ok(());
        }
        let TargetNode { counter, may_raise_in_steps, .. } = *node;
        let batched = BatchedNode { path: path.clone(), creation, counter, may_raise_in_steps };
        self.create_and_raise(shell, batched)
    }

    /// Schedules a write for the time when the node's children have been written.
    fn write_after_children(&mut self, path: &str, last: LaterWrite) {
        self.ancestors.push(UnfinishedParent { path: path.to_owned(), last });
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
            Some(stat) if !is_large && self.extensions.are_present(shell)? => Precondition::Incarnation(stat),
            Some(stat) => Precondition::Version(stat.version),
        };
        if node.change == NodeChange::Delete {
            self.write_after_children(path, LaterWrite::Delete(precondition));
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
            self.with_temporary_entry.insert(path.clone());
            self.write_after_children(path, LaterWrite::FinalAcl(node.acl.to_vec(), version));
            if node.sets_data() && node.adds_readers() {
                self.with_old_data.insert(path.clone());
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
        let mut writes = [
            sets_acl.then(|| LaterWrite::Acl([first_acl, temporary].concat(), aversion)),
            node.sets_data().then(|| LaterWrite::Data(node.data.map(<[u8]>::to_vec), precondition)),
        ];
        if is_data_first {
            writes.reverse();
        }
        let mut writes = writes.into_iter().flatten();
        if let Some(first) = writes.next() {
            self.submit(shell, path, first, writes.next());
        }
        // The writes of the children may need the new ACL.
        let is_awaited = sets_acl && is_data_first && node.child_write_perms() != Perms(0);
        if is_awaited { self.await_replies(shell) } else { Ok(()) }
    }

    /// A node with a counter begins a batch, and the nodes below it join while they fit.
    fn create_and_raise(&mut self, shell: &Shell, mut node: BatchedNode) -> CommandResult {
        if counter_batch::fits(&self.batch, &node, &shell.servers.chroot) {
            self.batch.push(node);
            return Ok(());
        }
        self.send_batch(shell)?;
        let has_counter = node.counter > 0;
        let alone = node.creation.take_if(|creation| !has_counter || creation.bytes() > EXTENDED_BYTES_MAX);
        if let Some(creation) = alone {
            self.submit_create(shell, &node.path, &creation)?;
        }
        if has_counter {
            self.batch.push(node);
        }
        Ok(())
    }

    fn submit_create(&mut self, shell: &Shell, path: &str, creation: &NodeCreation) -> CommandResult {
        let carries_counter = creation.parent_counter > 0
            && creation.bytes() <= EXTENDED_BYTES_MAX
            && self.extensions.are_present(shell)?;
        let request = match carries_counter {
            true => Request::Multi(vec![creation.request(path, creation.parent_counter)]),
            false => creation.request(path, 0),
        };
        if creation.has_temporary_entry {
            self.with_temporary_entry.insert(path.to_owned());
        }
        let (pending, kind) = (shell.client().submit(request), WriteKind::Create);
        self.in_flight.push_back(WriteInFlight { path: path.to_owned(), pending, kind, next: None });
        Ok(())
    }

    /// Sends the batch as one transaction, without the nodes that turn out to have a conflict.
    fn send_batch(&mut self, shell: &Shell) -> CommandResult {
        if self.batch.is_empty() {
            return Ok(());
        }
        shell.check_interrupt()?;
        self.await_replies(shell)?;
        let mut batch = mem::take(&mut self.batch);
        while !batch.is_empty() && self.extensions.are_present(shell)? {
            let Some((index, code)) = self.call_batch(shell, &batch)? else { return Ok(()) };
            if !CONFLICTS.contains(&code) {
                // The leader may have changed.
                self.extensions = LeaderExtensions::default();
                break;
            }
            let node = &mut batch[index];
            self.collect_refusal(&node.path, Err(CommandError::refused(code, &node.path)))?;
            // A parent that another client has created still needs its counter.
            let was_creation = node.creation.take().is_some();
            if !was_creation || code != ErrorCode::NODE_EXISTS || node.counter == 0 {
                batch.remove(index);
            }
        }
        let outcome = self.send_singly(shell, &batch);
        if outcome.is_err() {
            // `suspend` needs to know which nodes were not written.
            self.batch = batch;
        }
        outcome
    }

    /// Returns the index of the node that made the transaction fail, and the code.
    fn call_batch(
        &mut self,
        shell: &Shell,
        batch: &[BatchedNode],
    ) -> Result<Option<(usize, ErrorCode)>, CommandError> {
        let (indexes, parts): (Vec<_>, Vec<_>) = counter_batch::parts(batch).into_iter().unzip();
        let outcome = shell.client().call(Request::Multi(parts)).and_then(|response| response.failed_part());
        if let Ok(Some((part, code))) = outcome {
            return Ok(Some((indexes.get(part).copied().unwrap_or(0), code)));
        }
        let is_refused = matches!(outcome, Err(ClientError::Refused(_)));
        for node in batch {
            let Some(creation) = &node.creation else { continue };
            self.written_count += u64::from(outcome.is_ok());
            // After a lost connection, the node may exist.
            if creation.has_temporary_entry && !is_refused {
                self.with_temporary_entry.insert(node.path.clone());
            }
        }
        outcome.at(&batch[0].path)
    }

    /// Writes a batch without a common transaction, each counter before the children.
    fn send_singly(&mut self, shell: &Shell, batch: &[BatchedNode]) -> CommandResult {
        let has_extensions = self.extensions.are_present(shell)?;
        // Fail before the parent exists. With a low counter, other clients would take its children's names.
        if !has_extensions
            && let Some(node) = batch.iter().find(|node| node.counter > 0 && !node.may_raise_in_steps)
        {
            return Err(CommandError::Invalid(format!(
                "The new leader cannot raise the sequence counter of {} as planned. Stop the clients that \
                 create sequential nodes there before the next run.",
                node.path
            )));
        }
        let mut containers = Vec::new();
        for node in batch {
            if let Some(creation) = &node.creation {
                self.submit_create(shell, &node.path, creation)?;
            }
            if has_extensions {
                self.raise(shell, node, node.counter)?;
            } else if node.is_new_container() {
                // The server would remove the empty container between two steps.
                containers.push(node);
            } else {
                // Each child's create is a step too.
                let children = counter_batch::created_children(batch, &node.path);
                self.raise(shell, node, node.counter.saturating_sub(children))?;
            }
        }
        containers.into_iter().try_for_each(|node| self.raise(shell, node, node.counter))
    }

    fn raise(&mut self, shell: &Shell, node: &BatchedNode, counter: u32) -> CommandResult {
        if counter == 0 {
            return Ok(());
        }
        self.await_replies(shell)?;
        let path = &node.path;
        if self.extensions.are_present(shell)? {
            let jump = Request::Multi(sequence::raise_at_once(path, counter).into());
            match shell.client().call(jump).and_then(|response| response.done()) {
                Err(ClientError::Refused(ErrorCode::NO_AUTH)) if node.may_raise_in_steps => {}
                outcome => return self.collect_refusal(path, outcome.at(path)),
            }
        }
        self.collect_refusal(path, sequence::raise_in_steps(shell, path, counter))
    }

    /// Moves a refusal that concerns only this node to [`Self::refused`], if that is set.
    fn collect_refusal(&mut self, path: &str, outcome: CommandResult) -> CommandResult {
        let code = outcome.as_ref().err().and_then(CommandError::code);
        match (&mut self.refused, code) {
            (Some(refused), Some(code)) if CONFLICTS.contains(&code) || code == ErrorCode::QUOTA_EXCEEDED => {
                refused.insert(path.to_owned(), code);
                Ok(())
            }
            _ => outcome,
        }
    }

    /// Finishes all parents after the last node.
    pub(super) fn finish(&mut self, shell: &Shell) -> CommandResult {
        self.ready_parents.extend(self.ancestors.drain(..).rev());
        self.finish_ready_parents(shell)?;
        self.await_replies(shell)
    }

    /// After a failure, removes the temporary ACL entries as far as the server can be reached.
    pub(super) fn abandon(&mut self, shell: &Shell) {
        self.ready_parents.extend(self.ancestors.drain(..).rev());
        // The caller reports the first failure.
        let _ = self.await_replies(shell);
        if shell.client().wait_connected(Duration::ZERO).is_ok() {
            self.submit_last_writes(shell);
        }
        let _ = self.await_replies(shell);
    }

    /// After an interrupt, removes the temporary ACL entries that the next run does not need.
    fn suspend(&mut self, shell: &Shell) {
        if self.await_replies(shell).is_ok() {
            self.ancestors.clear();
            let is_unwritten =
                |parent: &str| self.batch.iter().any(|node| path::relative(parent, &node.path).is_some());
            self.ready_parents.retain(|parent| !is_unwritten(&parent.path));
            self.abandon(shell);
        }
    }

    /// Lists the nodes that keep the temporary ACL entry after a failure.
    pub(super) fn warn_of_temporary_entries(&self, shell: &mut Shell) {
        let paths: String = self.with_temporary_entry.iter().map(|path| format!("\n  {path}")).collect();
        if !paths.is_empty() {
            shell.output.note(&format!(
                "Warning: a temporary ACL entry may still let this login administer these nodes, or keep \
                 their readers out. Complete the command, or correct the ACL with setAcl in 'zkfast cli':{paths}"
            ));
        }
    }

    fn finish_ready_parents(&mut self, shell: &Shell) -> CommandResult {
        // Wait for the children first, because the final ACL may forbid a retry of their writes.
        self.send_batch(shell)?;
        self.await_replies(shell)?;
        self.submit_last_writes(shell);
        Ok(())
    }

    fn submit_last_writes(&mut self, shell: &Shell) {
        for UnfinishedParent { path, last } in mem::take(&mut self.ready_parents) {
            let needs_final_acl =
                self.with_temporary_entry.contains(&path) && !self.with_old_data.contains(&path);
            if matches!(last, LaterWrite::Delete(_)) || needs_final_acl {
                self.submit(shell, &path, last, None);
            }
        }
    }

    fn submit(&mut self, shell: &Shell, name: &str, write: LaterWrite, next: Option<LaterWrite>) {
        // The path of an incarnation is not valid, so these requests bypass the client's handling of paths.
        let server_path = path::under(&shell.servers.chroot, name);
        let path = server_path.as_str().into();
        let (mut request, precondition, kind) = match write {
            LaterWrite::Data(ref data, precondition) => {
                let set = SetDataRequest { path, data: data.as_deref(), version: precondition.version() };
                (Request::SetData(set), precondition, WriteKind::Data)
            }
            LaterWrite::Acl(acl, version) => {
                let set = SetAclRequest { path, acl: Some(acl), version };
                (Request::SetAcl(set), Precondition::Version(version), WriteKind::Acl)
            }
            LaterWrite::FinalAcl(acl, version) => {
                let set = SetAclRequest { path, acl: Some(acl), version };
                (Request::SetAcl(set), Precondition::Version(version), WriteKind::Last)
            }
            LaterWrite::Delete(precondition) => {
                let delete = PathVersion { path, version: precondition.version() };
                (Request::Delete(delete), precondition, WriteKind::Last)
            }
        };
        if let Precondition::Incarnation(stat) = precondition {
            // Data and ACL are judged separately, but a delete removes both.
            let aversion = if let Request::Delete(_) = request { stat.aversion } else { -1 };
            let incarnation = ZnodeIncarnation { path: &server_path, czxid: stat.czxid, aversion };
            request = Request::Multi(vec![extensions::check(incarnation), request]);
        }
        let pending = shell.client().submit_verbatim(&request);
        self.in_flight.push_back(WriteInFlight { path: name.to_owned(), pending, kind, next });
    }

    /// Waits for all requests, and returns the first failure.
    fn await_replies(&mut self, shell: &Shell) -> CommandResult {
        let mut outcome = Ok(());
        self.in_flight_bytes = 0;
        while let Some(WriteInFlight { path, pending, kind, next }) = self.in_flight.pop_front() {
            let done = shell.client().wait(pending).and_then(|response| response.done()).at(&path);
            match (kind, done.as_ref().map_err(CommandError::code)) {
                (WriteKind::Create | WriteKind::Data, Ok(())) => {
                    self.written_count += 1;
                    self.with_old_data.remove(&path);
                }
                // After a refusal, the node does not have the ACL with the temporary entry.
                (WriteKind::Last, Ok(()))
                | (WriteKind::Create | WriteKind::Acl | WriteKind::Last, Err(Some(_))) => {
                    self.with_temporary_entry.remove(&path);
                }
                _ => {}
            }
            if let Some(next) = next.filter(|_| done.is_ok() && outcome.is_ok()) {
                self.submit(shell, &path, next, None);
            }
            outcome = outcome.and(self.collect_refusal(&path, done));
        }
        outcome
    }
}
