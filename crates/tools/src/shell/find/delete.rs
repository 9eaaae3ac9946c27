//! The action `-delete` of `find`. It deletes children before their parents, in small batches, while the walk
//! goes on.
//!
//! A delete carries the version that was tested, and the server refuses it for a node with children. Neither
//! check protects the parent of a lock, which is empty between two holders. So a node is deleted only if it
//! is *idle*: its data and its children have changed neither while the command runs, nor within the age that
//! the command tests. For children, `parents.rs` waits so that locks in use can show the first, and `age.rs`
//! decides the second.

use super::{
    age::AgeBoundary,
    parents::{self, EmptiedParents, MatchedNode, TreeRoom, WaitingParents},
};
use crate::shell::{
    error::{AtPath, CommandError, CommandResult},
    output::counted,
    sequence::counter_of,
    state::Shell,
    undo_advice::UndoAdvice,
};
use std::{
    thread,
    time::{Duration, Instant},
};
use zkfast_client::{ClientError, DeleteBatches, Visit, Walk, WalkOptions, path};
use zkfast_wire::{ErrorCode, Request, SessionId, Stat, Zxid, request::PathWatch};

/// Deletes in one multi, and nodes that are read between two pauses. Other clients wait for a whole multi.
const BATCH: usize = 64;

/// The paths of one multi stay far below a server's default limit for a request.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// The most multis in flight. Their number doubles from 1, so that an early Ctrl-C finds little deleted.
const BATCHES_MAX: usize = 64;

/// The longest pause after the multis in flight.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// An application that keeps leaking can fill the tree again during each walk.
const WALKS_MAX: usize = 8;

/// A node on the way from the root to the latest visit.
struct Ancestor {
    /// `None` if the node stays.
    candidate: Option<MatchedNode>,
    /// Its children that are still to be deleted.
    children_left: i32,
}

/// One `find -delete` in progress.
pub(super) struct Deletion {
    advice: UndoAdvice,
    /// A node stays if its children have changed after this transaction.
    idle_since: Zxid,
    /// A node stays if its data was written after this time.
    written_until_ms: i64,
    ancestors: Vec<Ancestor>,
    /// The nodes for the next multis, and their memory.
    batch: Vec<MatchedNode>,
    batch_bytes: usize,
    batches: DeleteBatches,
    /// The end of the last pause.
    busy_since: Instant,
    visited: usize,
    /// Whether the tree accepted creates while the locks were observed. `None` until this walk needs to know.
    tree_room: Option<TreeRoom>,
    waiting: WaitingParents,
    emptied: EmptiedParents,
    /// The matches of this walk that are not deleted.
    undeleted: u64,
    deleted: u64,
    deleted_with_data: u64,
    /// The most deletes whose replies were lost.
    unconfirmed: usize,
    has_failed: bool,
}

impl Deletion {
    pub(super) fn begin(shell: &Shell, root: &str) -> Result<Self, CommandError> {
        let advice = UndoAdvice::begin(shell, root)?;
        Ok(Self {
            idle_since: advice.zxid_before,
            advice,
            written_until_ms: i64::MAX,
            ancestors: Vec::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            // One node that has changed fails the whole multi.
            batches: DeleteBatches {
                nodes_max: BATCH,
                bytes_max: BATCH_BYTES_MAX,
                in_flight: 1,
                splits_on: |_| true,
            },
            busy_since: Instant::now(),
            visited: 0,
            tree_room: None,
            waiting: WaitingParents::default(),
            emptied: EmptiedParents::default(),
            undeleted: 0,
            deleted: 0,
            deleted_with_data: 0,
            unconfirmed: 0,
            has_failed: false,
        })
    }

    /// Keeps the nodes whose data or children may have changed after `old_until_ms`. Walks the subtree.
    pub(super) fn spare_young_nodes(
        &mut self,
        shell: &mut Shell,
        root: &str,
        depth_max: Option<usize>,
        old_until_ms: i64,
    ) -> CommandResult {
        let (mut boundary, mut last_old) = (AgeBoundary::new(old_until_ms), None);
        for _ in 0..2 {
            let mut walk = Walk::without_names(root, WalkOptions { depth_max, ..WalkOptions::default() });
            while let Some(visit) = shell.next_node(&mut walk)? {
                match visit.node {
                    // A server stamps /zookeeper/config at its start, without a transaction.
                    Ok(_) if is_root_or_system(shell, &visit.path) => {}
                    Ok(node) => boundary.add(&node.stat),
                    // The later walk, which deletes, reports this error.
                    Err(ClientError::Refused(_)) => {}
                    Err(error) => return Err(error).at(&visit.path),
                }
                self.count_visit();
            }
            shell.output.progress.end();
            last_old = boundary.end_walk();
            if last_old.is_some() {
                break;
            }
        }
        self.written_until_ms = old_until_ms;
        self.idle_since = self.idle_since.min(last_old.unwrap_or(Zxid::ZERO));
        Ok(())
    }

    /// Takes the next node of the walk, with its stat if it has `matched`.
    pub(super) fn visit(&mut self, shell: &mut Shell, visit: &Visit, matched: Option<Stat>) -> CommandResult {
        self.finish_subtrees(shell, visit.depth)?;
        self.undeleted += u64::from(matched.is_some());
        let is_root_or_system = is_root_or_system(shell, &visit.path);
        let stat = matched.filter(|stat| {
            !is_root_or_system && stat.ephemeral_owner == SessionId(0) && self.is_idle(&visit.path, stat)
        });
        self.ancestors.push(Ancestor {
            candidate: stat.map(|stat| MatchedNode { path: visit.path.clone(), stat }),
            children_left: stat.map_or(0, |stat| stat.num_children),
        });
        self.count_visit();
        Ok(())
    }

    fn count_visit(&mut self) {
        self.visited += 1;
        if self.visited.is_multiple_of(BATCH) {
            self.pause();
        }
    }

    /// Calls `walk`, which passes each node to [`Self::visit`], as often as needed. Prints the totals and
    /// the undo command.
    pub(super) fn run(
        mut self,
        shell: &mut Shell,
        walk: impl FnMut(&mut Shell, &mut Self) -> CommandResult,
    ) -> CommandResult {
        let outcome = self.walk_repeatedly(shell, walk);
        let session = shell.client().granted().session;
        let mut text = format!("Deleted {} in session {session}.", counted(self.deleted, "node"));
        if self.deleted_with_data > 0 {
            text += &format!(" {} of them held data.", self.deleted_with_data);
        }
        if self.unconfirmed > 0 {
            text +=
                &format!(" Up to {} more may be deleted, because their replies were lost.", self.unconfirmed);
        }
        if outcome.is_err() && self.visited > 0 {
            text += " The command has not finished. Run it again for the rest.";
        } else if self.waiting.count > 0 {
            let room = self.tree_room.unwrap_or(TreeRoom::Full);
            text += &format!(" {}", room.explain(self.waiting.count));
            self.has_failed = true;
        } else if self.undeleted > 0 {
            text +=
                &format!(" Matches that stay, such as nodes in use or with children: {}.", self.undeleted);
        }
        shell.output.note(&text);
        if self.deleted > 0 || self.unconfirmed > 0 {
            self.advice.print(shell);
        }
        outcome.and(if self.has_failed { Err(CommandError::Reported) } else { Ok(()) })
    }

    /// Walks again while former parents wait for room in the tree, and the last walk has deleted something.
    fn walk_repeatedly(
        &mut self,
        shell: &mut Shell,
        mut walk: impl FnMut(&mut Shell, &mut Self) -> CommandResult,
    ) -> CommandResult {
        for _ in 0..WALKS_MAX {
            (self.tree_room, self.waiting, self.undeleted) = (None, WaitingParents::default(), 0);
            let deleted_before = self.deleted;
            match walk(shell, self) {
                Err(CommandError::Reported) => self.has_failed = true,
                outcome => outcome?,
            }
            self.finish_subtrees(shell, 0)?;
            self.delete_batch(shell)?;
            // The tree may still be full. Make room by deleting the former parents that are long unused.
            if self.waiting.count > 0 && parents::probe_tree_room(shell)? != TreeRoom::Free {
                let mut leaked = self.waiting.take_leaked().into_iter().peekable();
                while leaked.peek().is_some() {
                    shell.check_interrupt()?;
                    let batch = leaked.by_ref().take(self.batches.in_flight * BATCH).collect();
                    self.delete_idle(shell, batch)?;
                }
            }
            if self.waiting.count == 0 || self.deleted == deleted_before {
                break;
            }
        }
        Ok(())
    }

    /// Whether the node has not changed recently. `stat` must precede the deletes of this walk.
    fn is_idle(&self, path: &str, stat: &Stat) -> bool {
        let is_data_idle = stat.mzxid <= self.advice.zxid_before && stat.mtime_ms <= self.written_until_ms;
        // The two zxids are equal if the node has never had a child.
        is_data_idle
            && (stat.pzxid == stat.czxid
                || stat.pzxid <= self.idle_since
                || self.emptied.is_unused(path, stat))
    }

    /// Call this when the walk has left the subtrees at `depth` and below. Queues their deletable roots.
    fn finish_subtrees(&mut self, shell: &mut Shell, depth: usize) -> CommandResult {
        while self.ancestors.len() > depth {
            let Some(Ancestor { candidate: Some(candidate), children_left: 0 }) = self.ancestors.pop() else {
                continue;
            };
            if let Some(parent) = self.ancestors.last_mut() {
                parent.children_left -= 1;
            }
            self.batch_bytes += candidate.bytes();
            self.batch.push(candidate);
            let in_flight = self.batches.in_flight;
            if self.batch.len() >= in_flight * BATCH || self.batch_bytes >= in_flight * BATCH_BYTES_MAX {
                self.delete_batch(shell)?;
            }
        }
        Ok(())
    }

    /// Sleeps as long as the work since the last pause has taken, to leave half of the time to others.
    fn pause(&mut self) {
        thread::sleep(self.busy_since.elapsed().min(PAUSE_MAX));
        self.busy_since = Instant::now();
    }

    fn delete_batch(&mut self, shell: &mut Shell) -> CommandResult {
        let mut batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        if self.tree_room.is_none() && batch.iter().any(MatchedNode::is_former_parent) {
            self.tree_room = Some(parents::observe_locks(shell)?);
        }
        if self.tree_room.is_some_and(|room| room != TreeRoom::Free) {
            for parent in batch.extract_if(.., |node| node.is_former_parent()) {
                self.emptied.add(&parent);
                self.waiting.add(parent);
            }
        }
        self.delete_idle(shell, batch)
    }

    fn delete_idle(&mut self, shell: &mut Shell, batch: Vec<MatchedNode>) -> CommandResult {
        let batch = self.without_changed(shell, batch)?;
        let mut rest = &batch[..];
        while !rest.is_empty() {
            shell.check_interrupt()?;
            self.delete_first(shell, &mut rest)?;
            self.batches.in_flight = (self.batches.in_flight * 2).min(BATCHES_MAX);
            self.pause();
        }
        Ok(())
    }

    fn delete_first(&mut self, shell: &mut Shell, nodes: &mut &[MatchedNode]) -> CommandResult {
        let count_before = nodes.len();
        let replies = self.batches.delete_first(&mut shell.client(), nodes);
        let unconfirmed =
            count_before - nodes.len() - replies.iter().filter(|(_, reply)| reply.is_ok()).count();
        // The totals must be right even if the list cannot be printed.
        let mut outcome = Ok(());
        for (MatchedNode { path, stat }, reply) in replies {
            match reply {
                Ok(()) => {
                    self.deleted += 1;
                    self.deleted_with_data += u64::from(stat.data_length > 0);
                    self.undeleted -= 1;
                    outcome = outcome.and_then(|()| shell.output.print_match(path, Some(stat)));
                }
                Err(ClientError::Refused(
                    ErrorCode::NO_NODE | ErrorCode::BAD_VERSION | ErrorCode::NOT_EMPTY,
                )) => {}
                Err(ClientError::Refused(code)) => {
                    shell.output.error(&CommandError::refused(code, path));
                    self.has_failed = true;
                }
                Err(error) => {
                    self.unconfirmed = unconfirmed;
                    outcome = outcome.and(Err(error).at(path));
                }
            }
        }
        // Flush now, so that a signal cannot lose the list of deleted nodes.
        outcome.and(shell.output.flush())
    }

    /// Reads the nodes again, because seconds may have passed since their tests. A node that another client
    /// has used or deleted meanwhile stays, and so do its ancestors.
    fn without_changed(
        &mut self,
        shell: &Shell,
        batch: Vec<MatchedNode>,
    ) -> Result<Vec<MatchedNode>, CommandError> {
        let Some(first) = batch.first() else { return Ok(batch) };
        // Sync, because a follower may lag.
        let sync = Request::Sync(Some(first.path.as_str().into()));
        let mut replies = shell.call_all([sync].into_iter().chain(batch.iter().map(exists))).into_iter();
        replies.next().map_or(Ok(()), |synced| synced?.done()).at(&first.path)?;
        // The counter rises with each new child, and not with the command's own deletes.
        let key = |stat: &Stat| (stat.czxid, stat.mzxid, counter_of(stat));
        let (mut idle, mut changed) = (Vec::new(), Vec::<String>::new());
        let is_above = |changed: &[String], node: &MatchedNode| {
            changed.iter().any(|path| path::relative(&node.path, path).is_some())
        };
        for (node, reply) in batch.into_iter().zip(replies) {
            let is_same = reply.at(&node.path)?.stat().is_ok_and(|stat| key(&stat) == key(&node.stat));
            if is_same && !is_above(&changed, &node) { idle.push(node) } else { changed.push(node.path) }
        }
        for ancestor in &mut self.ancestors {
            ancestor.candidate.take_if(|node| is_above(&changed, node));
        }
        Ok(idle)
    }
}

fn exists(node: &MatchedNode) -> Request<'_> {
    Request::Exists(PathWatch { path: node.path.as_str().into(), watch: false })
}

fn is_root_or_system(shell: &Shell, path: &str) -> bool {
    path == "/" || path::relative("/zookeeper", &path::under(&shell.servers.chroot, path)).is_some()
}
