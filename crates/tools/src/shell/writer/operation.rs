//! The kinds of request that the writer sends, and their encoding.

use super::{
    counter_batch::{self, BatchedNode},
    extensions::{self, NodeCreation},
};
use crate::shell::{error::CommandError, sequence};
use zkfast_client::{Client, PendingReply, path};
use zkfast_wire::{
    Acl, Request, Stat,
    request::{PathVersion, SetAclRequest, SetDataRequest},
    restoring::ZnodeIncarnation,
};

/// The state of a node that a set or a delete requires.
#[derive(Clone, Copy)]
pub(super) enum Precondition {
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

/// A write to an existing node.
pub(super) enum NodeWrite {
    Data(Option<Vec<u8>>, Precondition),
    /// An ACL, and the ACL version that the write requires.
    Acl(Vec<Acl<'static>>, i32),
    /// As `Acl`, but a final ACL must replace it.
    TemporaryAcl(Vec<Acl<'static>>, i32),
    /// As `Acl`, but it replaces a temporary ACL.
    FinalAcl(Vec<Acl<'static>>, i32),
    Delete(Precondition),
}

impl NodeWrite {
    pub(super) fn submit(&self, client: &mut Client, chroot: &str, path: &str) -> PendingReply {
        // The path of an incarnation is not valid, so these requests bypass the client's handling of paths.
        let server_path = path::under(chroot, path);
        let path = server_path.as_str().into();
        let (mut request, precondition) = match self {
            Self::Data(data, precondition) => {
                let set = SetDataRequest { path, data: data.as_deref(), version: precondition.version() };
                (Request::SetData(set), *precondition)
            }
            Self::Acl(acl, version) | Self::TemporaryAcl(acl, version) | Self::FinalAcl(acl, version) => {
                let set = SetAclRequest { path, acl: Some(acl.clone()), version: *version };
                (Request::SetAcl(set), Precondition::Version(*version))
            }
            Self::Delete(precondition) => {
                (Request::Delete(PathVersion { path, version: precondition.version() }), *precondition)
            }
        };
        if let Precondition::Incarnation(stat) = precondition {
            // Data and ACL are judged separately, but a delete removes both.
            let aversion = if let Request::Delete(_) = request { stat.aversion } else { -1 };
            let incarnation = ZnodeIncarnation { path: &server_path, czxid: stat.czxid, aversion };
            request = Request::Multi(vec![extensions::check(incarnation), request]);
        }
        client.submit_verbatim(&request)
    }

    fn data_bytes(&self) -> usize {
        if let Self::Data(Some(data), _) = self { data.len() } else { 0 }
    }
}

/// One request about a node.
pub(super) enum WriteOperation {
    Create(NodeCreation),
    /// One transaction for the node's counter and the first nodes below it.
    Batch(Vec<BatchedNode>),
    Change {
        first: NodeWrite,
        /// It is sent only if the first write succeeds.
        second: Option<NodeWrite>,
        /// The writes below the node need the second write.
        is_gate: bool,
    },
    /// A node's second or last write.
    Completion(NodeWrite),
    RaiseAtOnce {
        counter: u32,
        may_raise_in_steps: bool,
    },
    /// Finds the number of steps that raise the node's counter to this value.
    ReadCounter {
        counter: u32,
    },
    /// `left` counts the steps that are not sent.
    RaiseInSteps {
        left: u32,
    },
}

impl WriteOperation {
    /// The create of one node. Only a leader with the extensions takes its parent's counter.
    pub(super) fn create(mut creation: NodeCreation, has_extensions: bool) -> Self {
        if !has_extensions || creation.bytes() > extensions::EXTENDED_BYTES_MAX {
            creation.parent_counter = 0;
        }
        Self::Create(creation)
    }

    /// The requests that write a batch without a common transaction, each counter before the children.
    pub(super) fn split(
        batch: Vec<BatchedNode>,
        has_extensions: bool,
    ) -> Result<Vec<(String, Self)>, CommandError> {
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
        let raise = |node: &BatchedNode| {
            let &BatchedNode { counter, may_raise_in_steps, .. } = node;
            if has_extensions {
                return (counter > 0).then_some(Self::RaiseAtOnce { counter, may_raise_in_steps });
            }
            // The create of each child that follows is a step too.
            let children = counter_batch::created_children(&batch, &node.path);
            let counter = counter.saturating_sub(children.saturating_sub(node.is_new_container().into()));
            (counter > 0).then_some(Self::ReadCounter { counter })
        };
        let raises = Vec::from_iter(batch.iter().map(raise));
        let (mut operations, mut container_raise) = (Vec::new(), None);
        for (node, raise) in batch.into_iter().zip(raises) {
            let raise = raise.map(|raise| (node.path.clone(), raise));
            let is_container = node.is_new_container();
            operations.extend(node.creation.map(|new| (node.path, Self::create(new, has_extensions))));
            // A container gets its first child before its counter. Otherwise the server would remove it.
            operations.extend(container_raise.take());
            if is_container { container_raise = raise } else { operations.extend(raise) }
        }
        operations.extend(container_raise);
        Ok(operations)
    }

    /// Whether the later writes of the node and its subtree must wait for the reply.
    pub(super) fn is_gate(&self) -> bool {
        match self {
            Self::Create(_) | Self::Completion(_) => false,
            Self::Change { is_gate, .. } => *is_gate,
            Self::Batch(_)
            | Self::RaiseAtOnce { .. }
            | Self::ReadCounter { .. }
            | Self::RaiseInSteps { .. } => true,
        }
    }

    /// The number of nodes, and about their bytes.
    pub(super) fn size(&self, path: &str) -> (usize, usize) {
        let data_bytes = match self {
            Self::Batch(batch) => return (batch.len(), batch.iter().map(|node| node.bytes("")).sum()),
            Self::Create(creation) => creation.data.as_ref().map_or(0, Vec::len),
            Self::Change { first, second, .. } => {
                first.data_bytes() + second.as_ref().map_or(0, NodeWrite::data_bytes)
            }
            Self::Completion(write) => write.data_bytes(),
            Self::RaiseAtOnce { .. } | Self::ReadCounter { .. } | Self::RaiseInSteps { .. } => 0,
        };
        (1, path.len() + data_bytes)
    }

    /// Calls `each` with the paths to which the request gives a temporary ACL.
    pub(super) fn for_each_temporary_entry(&self, path: &str, mut each: impl FnMut(&str)) {
        match self {
            Self::Create(NodeCreation { has_temporary_entry: true, .. })
            | Self::Change { first: NodeWrite::TemporaryAcl(..), .. }
            | Self::Completion(NodeWrite::TemporaryAcl(..)) => each(path),
            Self::Batch(batch) => batch
                .iter()
                .filter(|node| node.creation.as_ref().is_some_and(|creation| creation.has_temporary_entry))
                .for_each(|node| each(&node.path)),
            _ => {}
        }
    }

    /// Queues the request in `client`. `None` for steps, if the round has no `step_bytes_left`.
    pub(super) fn submit(
        &mut self,
        client: &mut Client,
        chroot: &str,
        path: &str,
        step_bytes_left: &mut usize,
    ) -> Option<PendingReply> {
        let request = match self {
            Self::Create(creation) => match creation.parent_counter {
                0 => creation.request(path, 0),
                counter => Request::Multi(vec![creation.request(path, counter)]),
            },
            Self::Batch(batch) => {
                Request::Multi(counter_batch::parts(batch).into_iter().map(|(_, part)| part).collect())
            }
            Self::Change { first: write, .. } | Self::Completion(write) => {
                return Some(write.submit(client, chroot, path));
            }
            Self::RaiseAtOnce { counter, .. } => {
                Request::Multi(sequence::raise_at_once(path, *counter).into())
            }
            // Unlike exists, getACL works with the admin permission alone.
            Self::ReadCounter { .. } => Request::GetAcl(path.into()),
            Self::RaiseInSteps { left } => sequence::take_steps(chroot, path, left, step_bytes_left)?,
        };
        Some(client.submit(request))
    }
}
