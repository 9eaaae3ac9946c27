//! Deletes many nodes, children before their parents, in multis of which several are in flight.
//!
//! A server carries out the requests of a session in order, so a parent's batch need not wait for the reply
//! to its children's batch.

use crate::{
    blocking::Client,
    error::ClientError,
    path,
    session::PendingReply,
    walk::{Visit, Walk, WalkOptions},
};
use std::fmt;
use zkfast_wire::{ErrorCode, Request, RequestHeader, request::PathVersion};

/// The header of each part of a multi, and of its end marker.
const MULTI_HEADER_BYTES: usize = 9;
/// What a multi adds to the path of each delete: a header, the length and a version.
const DELETE_OVERHEAD_BYTES: usize = MULTI_HEADER_BYTES + 4 + 4;
/// The batches that a [`SubtreeDeletion`] has in flight, as in zkCli (`ZKUtil.deleteInBatch`).
const SUBTREE_BATCHES_IN_FLIGHT: usize = 10;

/// A node to delete.
pub trait DeleteTarget {
    /// Its path, without the client's chroot.
    fn path(&self) -> &str;

    /// The version that its data must have, or -1 for any.
    fn version(&self) -> i32 {
        -1
    }
}

impl DeleteTarget for String {
    fn path(&self) -> &str {
        self
    }
}

/// How deletes are grouped into multis.
#[derive(Clone, Copy, Debug)]
pub struct DeleteBatches {
    /// The most deletes in one multi. Other clients wait for a whole multi.
    pub nodes_max: usize,
    /// The longest multi, with its header. A delete that is longer by itself is sent alone.
    pub bytes_max: usize,
    /// The multis that are sent together.
    pub in_flight: usize,
    /// One refused delete fails its whole multi. After these codes, its nodes are deleted one by one.
    pub splits_on: fn(ErrorCode) -> bool,
}

impl DeleteBatches {
    /// Deletes as many of the first `targets` as fit into the multis in flight, and removes them from the
    /// slice. Returns their outcomes in order.
    ///
    /// A multi that fails and is not split has one outcome: the error, with the node that caused it, or else
    /// with its first node. The multis after it were already sent, and may have succeeded.
    pub fn delete_first<'a, T: DeleteTarget>(
        &self,
        client: &mut Client,
        targets: &mut &'a [T],
    ) -> Vec<(&'a T, Result<(), ClientError>)> {
        let mut sent = Vec::new();
        while sent.len() < self.in_flight.max(1) && !targets.is_empty() {
            let batch;
            (batch, *targets) = targets.split_at(self.batch_length(client, targets));
            sent.push((batch, submit_multi(client, batch)));
        }
        let (mut outcomes, mut has_split, mut has_failed) = (Vec::new(), false, false);
        for (batch, pending) in sent {
            let mut failure = failure_of(client, pending);
            // The children of a node may have been in a multi that was split after this one had run.
            if has_split && !has_failed && matches!(failure, Ok(Some((_, ErrorCode::NOT_EMPTY)))) {
                let pending = submit_multi(client, batch);
                failure = failure_of(client, pending);
            }
            let (index, error) = match failure {
                Ok(None) => {
                    outcomes.extend(batch.iter().map(|target| (target, Ok(()))));
                    continue;
                }
                Ok(Some((_, code))) if (self.splits_on)(code) && !has_failed => {
                    let submit = |target| client.submit_verbatim(&request(client, target));
                    for (target, pending) in batch.iter().zip(Vec::from_iter(batch.iter().map(submit))) {
                        outcomes.push((target, client.wait(pending).and_then(|response| response.done())));
                    }
                    (has_split, has_failed) = (true, !client.state().is_connected());
                    continue;
                }
                Ok(Some((index, code))) => (index, ClientError::Refused(code)),
                Err(error) => (0, error),
            };
            outcomes.push((batch.get(index).unwrap_or(&batch[0]), Err(error)));
            has_failed = true;
        }
        outcomes
    }

    /// How many of the first `targets` fit into one multi; at least one.
    fn batch_length(&self, client: &Client, targets: &[impl DeleteTarget]) -> usize {
        let chroot_bytes = client.chroot.trim_end_matches('/').len();
        let mut bytes = RequestHeader::ENCODED_BYTES + MULTI_HEADER_BYTES;
        let fitting = targets.iter().take(self.nodes_max).take_while(|target| {
            bytes += chroot_bytes + target.path().len() + DELETE_OVERHEAD_BYTES;
            bytes <= self.bytes_max
        });
        fitting.count().max(1)
    }
}

/// The path is not validated: a server may have a node whose name Java's client would refuse.
fn request(client: &Client, target: &impl DeleteTarget) -> Request<'static> {
    let path = path::under(&client.chroot, target.path()).into();
    Request::Delete(PathVersion { path, version: target.version() })
}

fn submit_multi(client: &mut Client, batch: &[impl DeleteTarget]) -> PendingReply {
    client.submit_verbatim(&Request::Multi(batch.iter().map(|target| request(client, target)).collect()))
}

fn failure_of(client: &mut Client, pending: PendingReply) -> Result<Option<(usize, ErrorCode)>, ClientError> {
    client.wait(pending)?.failed_part()
}

/// The paths to delete, children before their parents.
enum Source<'a> {
    Listed(Box<dyn Iterator<Item = String> + 'a>),
    Walked {
        walk: Box<Walk>,
        /// The nodes from the root to the last visit.
        ancestors: Vec<String>,
        /// The nodes whose subtrees the walk has left, the deepest last.
        left: Vec<String>,
    },
}

impl Source<'_> {
    fn next(&mut self, client: &mut Client) -> Result<Option<String>, (String, ClientError)> {
        let (walk, ancestors, left) = match self {
            Self::Listed(paths) => return Ok(paths.next()),
            Self::Walked { walk, ancestors, left } => (walk, ancestors, left),
        };
        while left.is_empty() {
            match walk.next(client) {
                None => return Ok(ancestors.pop()),
                Some(Visit { node: Err(ClientError::Refused(ErrorCode::NO_NODE)), .. }) => {}
                Some(Visit { path, node: Err(error), .. }) => return Err((path, error)),
                Some(Visit { path, depth, .. }) => {
                    left.extend(ancestors.drain(depth..));
                    ancestors.push(path);
                }
            }
        }
        Ok(left.pop())
    }
}

/// The result of one [`SubtreeDeletion::step`].
#[derive(Debug, Default)]
pub struct DeletionStep {
    /// The nodes that are known to be deleted.
    pub deleted: usize,
    /// Whether a reply was lost, so that more nodes may be deleted.
    pub is_unconfirmed: bool,
    /// The first node that could not be listed or deleted, and the cause. It ends the deletion.
    pub failure: Option<(String, ClientError)>,
}

/// The deletion of subtrees in atomic batches and bounded memory. A node that is already gone is no failure.
pub struct SubtreeDeletion<'a> {
    batches: DeleteBatches,
    /// `None` after a failure.
    source: Option<Source<'a>>,
    queued: Vec<String>,
}

impl<'a> SubtreeDeletion<'a> {
    /// Deletes `root` and all below it, while it lists them. The limits are those of [`DeleteBatches`].
    pub fn of_root(root: &str, nodes_max: usize, bytes_max: usize) -> Self {
        let walk = Box::new(Walk::without_names(root, WalkOptions::default()));
        Self::of(Source::Walked { walk, ancestors: Vec::new(), left: Vec::new() }, nodes_max, bytes_max)
    }

    /// Deletes nodes in the given order, in which children must precede their parents.
    pub fn of_paths(paths: impl Iterator<Item = String> + 'a, nodes_max: usize, bytes_max: usize) -> Self {
        Self::of(Source::Listed(Box::new(paths.fuse())), nodes_max, bytes_max)
    }

    fn of(source: Source<'a>, nodes_max: usize, bytes_max: usize) -> Self {
        let batches = DeleteBatches {
            nodes_max: nodes_max.max(1),
            bytes_max,
            in_flight: SUBTREE_BATCHES_IN_FLIGHT,
            // Some nodes, such as ephemeral ones, were deleted meanwhile.
            splits_on: |code| code == ErrorCode::NO_NODE,
        };
        Self { batches, source: Some(source), queued: Vec::new() }
    }

    /// Sends the next batches, and waits for them. `None` when the deletion has ended.
    pub fn step(&mut self, client: &mut Client) -> Option<DeletionStep> {
        let mut source = self.source.take()?;
        let DeleteBatches { nodes_max, bytes_max, in_flight, .. } = self.batches;
        let mut bytes: usize = self.queued.iter().map(String::len).sum();
        while self.queued.len() / in_flight < nodes_max && bytes / in_flight <= bytes_max {
            match source.next(client) {
                Ok(Some(path)) => {
                    bytes += path.len();
                    self.queued.push(path);
                }
                Ok(None) if self.queued.is_empty() => return None,
                Ok(None) => break,
                Err(failure) => return Some(DeletionStep { failure: Some(failure), ..Default::default() }),
            }
        }
        let (mut step, mut rest) = (DeletionStep::default(), &self.queued[..]);
        for (path, outcome) in self.batches.delete_first(client, &mut rest) {
            match outcome {
                Ok(()) => step.deleted += 1,
                Err(ClientError::Refused(ErrorCode::NO_NODE)) => {}
                Err(error) => {
                    step.is_unconfirmed |= matches!(error, ClientError::Connection(_));
                    step.failure.get_or_insert_with(|| (path.clone(), error));
                }
            }
        }
        let sent = self.queued.len() - rest.len();
        self.queued.drain(..sent);
        self.source = step.failure.is_none().then_some(source);
        Some(step)
    }
}

impl fmt::Debug for SubtreeDeletion<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubtreeDeletion").field("batches", &self.batches).finish_non_exhaustive()
    }
}
