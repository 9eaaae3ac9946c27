//! The action `-delete` of `find`. It deletes children before their parents, in small batches, while the walk
//! goes on.
//!
//! A delete carries the version that was tested, and the server refuses it for a node with children. Neither
//! check protects the parent of a lock, which is empty between two holders. So a node is deleted only if it
//! is *idle*: its children have changed neither while the command runs, nor within the age that the command
//! tests. `parents.rs` waits so that locks in use can show the first, and `age.rs` decides the second.

use super::{
    age::AgeBoundary,
    parents::{self, MatchedNode, TreeRoom, WaitingParents},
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
use zkfast_client::{ClientError, Visit, Walk, WalkOptions, path};
use zkfast_wire::{
    ErrorCode, Request, SessionId, Stat, Zxid,
    request::{PathVersion, PathWatch},
};

/// Deletes in one multi, and nodes that are read between two pauses. Other clients wait for a whole multi.
const BATCH: usize = 64;

/// The paths of one multi stay far below a server's default limit for a request.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// The longest pause after a batch.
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
    ancestors: Vec<Ancestor>,
    batch: Vec<MatchedNode>,
    /// The end of the last pause.
    busy_since: Instant,
    visited: usize,
    /// Whether the tree accepted creates while the locks were observed. `None` until this walk needs to know.
    tree_room: Option<TreeRoom>,
    waiting: WaitingParents,
    /// The matches of this walk that are not deleted.
    undeleted: u64,
    deleted: u64,
    deleted_with_data: u64,
    /// The reply to a delete was lost.
    is_unconfirmed: bool,
    has_failed: bool,
}

impl Deletion {
    pub(super) fn begin(shell: &Shell, root: &str) -> Result<Self, CommandError> {
        let advice = UndoAdvice::begin(shell, root)?;
        Ok(Self {
            idle_since: advice.zxid_before,
            advice,
            ancestors: Vec::new(),
            batch: Vec::new(),
            busy_since: Instant::now(),
            visited: 0,
            tree_room: None,
            waiting: WaitingParents::default(),
            undeleted: 0,
            deleted: 0,
            deleted_with_data: 0,
            is_unconfirmed: false,
            has_failed: false,
        })
    }

    /// Walks the subtree, to keep the nodes whose children may have changed after `old_until_ms`.
    pub(super) fn spare_young_parents(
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
        self.idle_since = self.idle_since.min(last_old.unwrap_or(Zxid::ZERO));
        Ok(())
    }

    /// Takes the next node of the walk, with its stat if it has `matched`.
    pub(super) fn visit(&mut self, shell: &mut Shell, visit: &Visit, matched: Option<Stat>) -> CommandResult {
        self.finish_subtrees(shell, visit.depth)?;
        self.undeleted += u64::from(matched.is_some());
        let is_root_or_system = is_root_or_system(shell, &visit.path);
        let stat = matched
            .filter(|stat| !is_root_or_system && stat.ephemeral_owner == SessionId(0) && self.is_idle(stat));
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
        if self.is_unconfirmed {
            text += &format!(" Up to {BATCH} more may be deleted, because their replies were lost.");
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
        if self.deleted > 0 || self.is_unconfirmed {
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
                    let mut batch = Vec::new();
                    while !is_full(&batch)
                        && let Some(parent) = leaked.next()
                    {
                        batch.push(parent);
                    }
                    self.delete_idle(shell, batch)?;
                }
            }
            if self.waiting.count == 0 || self.deleted == deleted_before {
                break;
            }
        }
        Ok(())
    }

    /// Whether the node's children have not changed recently. `stat` must precede this command's deletes.
    fn is_idle(&self, stat: &Stat) -> bool {
        // The node has never had a child, and the conditions have already tested its own age.
        let is_unchanged = stat.pzxid == stat.czxid && stat.czxid <= self.advice.zxid_before;
        is_unchanged || stat.pzxid <= self.idle_since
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
            self.batch.push(candidate);
            if is_full(&self.batch) {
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
        if self.tree_room.is_none() && batch.iter().any(MatchedNode::is_former_parent) {
            self.tree_room = Some(parents::observe_locks(shell)?);
        }
        if self.tree_room.is_some_and(|room| room != TreeRoom::Free) {
            batch.extract_if(.., |node| node.is_former_parent()).for_each(|node| self.waiting.add(node));
        }
        self.delete_idle(shell, batch)
    }

    fn delete_idle(&mut self, shell: &mut Shell, batch: Vec<MatchedNode>) -> CommandResult {
        let batch = self.without_changed(shell, batch)?;
        let Some(first) = batch.first() else { return Ok(()) };
        shell.check_interrupt()?;
        let response = shell.client().call(Request::Multi(batch.iter().map(delete).collect()));
        let failed = response.and_then(|response| response.failed_part());
        self.is_unconfirmed = matches!(failed, Err(ClientError::Connection(_)));
        let replies = match failed.at(&first.path)? {
            None => vec![Ok(()); batch.len()],
            // One node that has changed fails the whole multi.
            Some(_) => {
                shell.call_all(batch.iter().map(delete)).into_iter().map(|reply| reply?.done()).collect()
            }
        };
        // The totals must be right even if the list cannot be printed.
        let mut outcome = Ok(());
        for (MatchedNode { path, stat }, reply) in batch.iter().zip(replies) {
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
                    self.is_unconfirmed = true;
                    outcome = outcome.and(Err(error).at(path));
                }
            }
        }
        // Flush now, so that a signal cannot lose the list of deleted nodes.
        outcome.and(shell.output.flush())?;
        self.pause();
        Ok(())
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
        shell.client().sync(&first.path).at(&first.path)?;
        let replies = shell.call_all(batch.iter().map(exists));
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

fn is_full(batch: &[MatchedNode]) -> bool {
    batch.len() == BATCH || batch.iter().map(|node| node.path.len()).sum::<usize>() >= BATCH_BYTES_MAX
}

fn delete(node: &MatchedNode) -> Request<'_> {
    Request::Delete(PathVersion { path: node.path.as_str().into(), version: node.stat.version })
}
