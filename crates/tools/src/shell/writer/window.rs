//! The writer's requests that are queued or in flight. They are sent in *rounds*: a round sends every
//! request that depends on no missing reply, across all parents. The next round begins when all have replies.
//!
//! A server executes the requests of a session in order, so a child's create needs no reply to its parent's.
//! Only three kinds of request wait for a later round:
//!
//! | Request | Waits for | Because |
//! |---|---|---|
//! | A node's second write | its first | it must not happen if the first is refused |
//! | A write below a *gate*, such as a raised counter | the gate | the gate may have to be sent again |
//! | A node's final ACL or delete | all earlier nodes | it may forbid a retry of their writes |
//!
//! So the rounds grow with the nesting of gates, and with the number of nodes divided by the window.

use super::{
    WINDOW_BYTES, WINDOW_NODES,
    counter_batch::{self, BatchedNode},
    extensions::LeaderExtensions,
    operation::{NodeWrite, WriteOperation},
};
use crate::shell::{
    error::{AtPath, CommandError, CommandResult},
    sequence,
    state::Shell,
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    time::Duration,
};
use zkfast_client::{ClientError, PendingReply, Response, path};
use zkfast_wire::ErrorCode;

/// The refusals which mean that another client has changed a node or its parent.
const CONFLICTS: [ErrorCode; 5] = [
    ErrorCode::NODE_EXISTS,
    ErrorCode::NO_NODE,
    ErrorCode::BAD_VERSION,
    ErrorCode::NOT_EMPTY,
    ErrorCode::NO_CHILDREN_FOR_EPHEMERALS,
];

struct QueuedWrite {
    /// The node's position in the writer's input. For a batch, this and `path` are those of its first node.
    node_index: u64,
    path: String,
    operation: WriteOperation,
    /// `None` until the request is sent.
    pending: Option<PendingReply>,
}

/// The final ACL or the delete of a node.
struct LastWrite {
    /// The write waits for the nodes with a lower index.
    node_index: u64,
    path: String,
    write: NodeWrite,
}

#[derive(Default)]
pub(crate) struct WriteWindow {
    pub(crate) extensions: LeaderExtensions,
    /// Whether a refused batch of this round has already made the leader be probed again.
    has_probed_again: bool,
    /// Depth first, so the writes below a gate follow it without a gap.
    queue: Vec<QueuedWrite>,
    /// Children before their parents.
    last_writes: VecDeque<LastWrite>,
    /// The nodes in `queue` that are not sent, and the bytes of their paths and data.
    unsent_nodes: usize,
    unsent_bytes: usize,
    /// The paths that may have the temporary entry, or an interim ACL, on the server.
    pub(super) with_temporary_entry: BTreeSet<String>,
    /// The paths whose final ACL must wait, because it would reveal the data that is to be replaced.
    pub(super) with_old_data: BTreeSet<String>,
    /// The number of nodes whose data the server has acknowledged.
    pub(crate) written_count: u64,
    /// If set, it receives the nodes that another client has changed first, or that exceed a quota. Otherwise
    /// such a node is an error.
    pub(crate) refused: Option<BTreeMap<String, ErrorCode>>,
}

impl WriteWindow {
    pub(super) fn is_full(&self) -> bool {
        self.unsent_nodes + self.last_writes.len() >= WINDOW_NODES || self.unsent_bytes >= WINDOW_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.last_writes.is_empty()
    }

    /// The lowest index of a node that has a write in the queue.
    pub(super) fn oldest_index(&self) -> Option<u64> {
        self.queue.iter().map(|write| write.node_index).min()
    }

    pub(super) fn push(&mut self, node_index: u64, path: String, operation: WriteOperation) {
        let (nodes, bytes) = operation.size(&path);
        self.unsent_nodes += nodes;
        self.unsent_bytes += bytes;
        self.queue.push(QueuedWrite { node_index, path, operation, pending: None });
    }

    /// Queues a write that waits for all nodes before `node_index`.
    pub(super) fn push_last(&mut self, node_index: u64, path: String, write: NodeWrite) {
        self.last_writes.push_back(LastWrite { node_index, path, write });
    }

    /// Queues the nodes of a batch without a common transaction.
    pub(super) fn push_singly(
        &mut self,
        shell: &Shell,
        node_index: u64,
        batch: Vec<BatchedNode>,
    ) -> CommandResult {
        for (path, operation) in WriteOperation::split(batch, self.extensions.are_present(shell)?)? {
            self.push(node_index, path, operation);
        }
        Ok(())
    }

    /// Sends a round. The previous one must have been received.
    pub(super) fn send_round(&mut self, shell: &Shell) -> CommandResult {
        let oldest_index = self.oldest_index().unwrap_or(u64::MAX);
        let (mut client, chroot) = (shell.client(), &shell.servers.chroot);
        let first_path = self.queue.first().map(|write| &*write.path);
        client.wait_connected(Duration::ZERO).at(first_path.unwrap_or_default())?;
        let mut step_bytes_left = sequence::STEP_BYTES_MAX;
        let mut rest = &mut self.queue[..];
        while let Some((write, later)) = rest.split_first_mut() {
            let QueuedWrite { path, operation, pending, .. } = write;
            *pending = operation.submit(&mut client, chroot, path, &mut step_bytes_left);
            if pending.is_some() {
                let (nodes, bytes) = operation.size(path);
                self.unsent_nodes -= nodes;
                self.unsent_bytes -= bytes;
                operation.for_each_temporary_entry(path, |path| {
                    self.with_temporary_entry.insert(path.to_owned());
                });
            }
            let held = match operation.is_gate() {
                true => later.partition_point(|other| path::relative(path, &other.path).is_some()),
                false => 0,
            };
            rest = &mut later[held..];
        }
        // These follow the creates, because the server removes a container as soon as it is empty.
        while let Some(LastWrite { path, write, .. }) =
            self.last_writes.pop_front_if(|last| last.node_index <= oldest_index)
        {
            let needs_final_acl =
                self.with_temporary_entry.contains(&path) && !self.with_old_data.contains(&path);
            if matches!(write, NodeWrite::Delete(_)) || needs_final_acl {
                let pending = Some(write.submit(&mut client, chroot, &path));
                let operation = WriteOperation::Completion(write);
                self.queue.push(QueuedWrite { node_index: u64::MAX, path, operation, pending });
            }
        }
        // The server works on this round while the caller prepares the next.
        client.keep_alive();
        Ok(())
    }

    /// Waits for all requests in flight, and returns the first failure.
    pub(super) fn receive_round(&mut self, shell: &Shell) -> CommandResult {
        let mut outcome = Ok(());
        self.has_probed_again = false;
        let queue = Vec::with_capacity(self.queue.capacity());
        for mut write in mem::replace(&mut self.queue, queue) {
            let Some(pending) = write.pending.take() else {
                self.queue.push(write);
                continue;
            };
            let reply = shell.client().wait(pending);
            if let Err(error) = self.receive(shell, write, reply) {
                outcome = outcome.and(Err(error));
            }
        }
        outcome
    }

    /// Records a reply, and queues the writes that follow from it.
    fn receive(
        &mut self,
        shell: &Shell,
        QueuedWrite { node_index, path, operation, .. }: QueuedWrite,
        reply: Result<Response, ClientError>,
    ) -> CommandResult {
        let failed_part = reply.as_ref().map_err(Clone::clone).and_then(Response::failed_part);
        let done = match &failed_part {
            Ok(None) => Ok(()),
            Ok(Some((_, code))) => Err(ClientError::Refused(*code)),
            Err(error) => Err(error.clone()),
        };
        // After a lost connection, the node may have the entry. After a refusal, it does not.
        if let Err(ClientError::Refused(_)) = done {
            operation.for_each_temporary_entry(&path, |path| {
                self.with_temporary_entry.remove(path);
            });
        }
        let next = match operation {
            WriteOperation::Create(_) => {
                self.written_count += u64::from(done.is_ok());
                None
            }
            WriteOperation::Batch(batch) => {
                if let Some(failure) = failed_part.at(&path)? {
                    return self.repeat_batch(shell, node_index, path, batch, failure);
                }
                self.written_count += batch.iter().filter(|node| node.creation.is_some()).count() as u64;
                None
            }
            WriteOperation::Change { first, second, .. } => {
                self.record(&path, &first, &done);
                second.filter(|_| done.is_ok()).map(WriteOperation::Completion)
            }
            WriteOperation::Completion(write) => {
                self.record(&path, &write, &done);
                None
            }
            WriteOperation::RaiseAtOnce { counter, may_raise_in_steps } => {
                let lacks_admin = done == Err(ClientError::Refused(ErrorCode::NO_AUTH));
                (lacks_admin && may_raise_in_steps).then_some(WriteOperation::ReadCounter { counter })
            }
            WriteOperation::ReadCounter { counter } if done.is_ok() => {
                let (_, stat) = reply.and_then(|reply| reply.acl()).at(&path)?;
                let left = counter.saturating_sub(sequence::counter_of(&stat));
                (left > 0).then_some(WriteOperation::RaiseInSteps { left })
            }
            WriteOperation::ReadCounter { .. } => None,
            WriteOperation::RaiseInSteps { left } => {
                (left > 0 && done.is_ok()).then_some(WriteOperation::RaiseInSteps { left })
            }
        };
        match (next, done) {
            (Some(next), _) => self.push(node_index, path, next),
            (None, Err(error)) => return self.collect_refusal(&path, error),
            (None, Ok(())) => {}
        }
        Ok(())
    }

    fn record(&mut self, path: &str, write: &NodeWrite, done: &Result<(), ClientError>) {
        match (write, done) {
            (NodeWrite::Data(..), Ok(())) => {
                self.written_count += 1;
                self.with_old_data.remove(path);
            }
            // After a refusal, another client has replaced the ACL or the node.
            (NodeWrite::FinalAcl(..) | NodeWrite::Delete(_), Ok(()) | Err(ClientError::Refused(_))) => {
                self.with_temporary_entry.remove(path);
            }
            _ => {}
        }
    }

    /// Queues a refused batch again, without the node that has a conflict.
    fn repeat_batch(
        &mut self,
        shell: &Shell,
        node_index: u64,
        root: String,
        mut batch: Vec<BatchedNode>,
        (part, code): (usize, ErrorCode),
    ) -> CommandResult {
        if !CONFLICTS.contains(&code) {
            // The leader may have changed.
            if !mem::replace(&mut self.has_probed_again, true) {
                self.extensions = LeaderExtensions::default();
            }
            return self.push_singly(shell, node_index, batch);
        }
        let index = counter_batch::parts(&batch).get(part).map_or(0, |(index, _)| *index);
        let node = &mut batch[index];
        self.collect_refusal(&node.path, ClientError::Refused(code))?;
        // A parent that another client has created still needs its counter.
        let was_creation = node.creation.take().is_some();
        if !was_creation || code != ErrorCode::NODE_EXISTS || node.counter == 0 {
            batch.remove(index);
        }
        if !batch.is_empty() {
            self.push(node_index, root, WriteOperation::Batch(batch));
        }
        Ok(())
    }

    /// Moves a refusal that concerns only this node to [`Self::refused`], if that is set.
    pub(super) fn collect_refusal(&mut self, path: &str, error: ClientError) -> CommandResult {
        match (&mut self.refused, error.code()) {
            (Some(refused), Some(code)) if CONFLICTS.contains(&code) || code == ErrorCode::QUOTA_EXCEEDED => {
                refused.insert(path.to_owned(), code);
                Ok(())
            }
            _ => Err(CommandError::Request(error, path.to_owned())),
        }
    }

    /// Drops the last writes of the nodes that still wait for an earlier node.
    pub(super) fn drop_waiting_last_writes(&mut self) {
        let oldest_index = self.oldest_index().unwrap_or(u64::MAX);
        self.last_writes.retain(|last| last.node_index <= oldest_index);
    }

    /// Sends only the writes that complete a node, as far as the server can be reached. It ignores failures,
    /// because the caller reports the first one.
    pub(super) fn wind_down(&mut self, shell: &Shell) {
        loop {
            let _ = self.receive_round(shell);
            self.queue.retain(|write| matches!(write.operation, WriteOperation::Completion(_)));
            if self.is_empty() || self.send_round(shell).is_err() {
                return;
            }
        }
    }
}
