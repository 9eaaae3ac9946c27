//! Reads the nodes of a walk before they are visited.
//!
//! It works in rounds of one round trip each. A round sends a window of requests for the first unread nodes
//! in the order of the visits, whichever parents they have. A round that does not fill its window has read
//! a whole level, so there are about `depth + requests / window` rounds.
//!
//! Nodes that are visited late must not take the memory that earlier nodes will need. So the nodes up to any
//! point of the walk get only a share of the memory that the nodes after that point have left.

use super::node::{NodeId, NodeRequest, PendingNode, Requests};
use crate::blocking::Client;
use std::{
    ops::{Index, IndexMut},
    time::{Duration, Instant},
};

/// The requests of one round. The window starts small, because a caller may stop after a few visits.
const WINDOW_MIN: usize = 128;
const WINDOW_MAX: usize = 4096;
/// The window doubles after a shorter round, and halves after one of twice this time. A caller cannot be
/// interrupted during a round, and a server may limit the rate of requests.
const ROUND_TIME: Duration = Duration::from_secs(1);
/// The share of the nodes up to any point when the memory is used up. Only a tree that is wide on each of
/// many levels gets there, and then needs this much more for each level.
const SHARE_BYTES_MIN: usize = 16 << 10;

#[derive(Clone, Copy, Debug)]
enum Work {
    /// Send the node's own requests.
    Read,
    /// Take children from its list of names.
    Expand,
}

#[derive(Clone, Copy, Debug)]
struct Task {
    id: NodeId,
    work: Work,
    /// The memory of the nodes that are visited after this task's.
    later_bytes: usize,
}

/// The plan for one round trip.
#[derive(Default)]
struct Round {
    /// The memory for all nodes that are read and not visited.
    budget_bytes: usize,
    /// The planned length of the replies, which the server must hold. They may turn out twice as long.
    reply_bytes_max: usize,
    /// The node that is visited next. It is read whatever its size is, and counts for no memory.
    next: Option<NodeId>,
    /// The tasks in the order of the visits, each with the memory that its node held before the round.
    tasks: Vec<(Task, usize)>,
    requests: Vec<(Task, NodeRequest)>,
    /// The used part of the window. A node that needs no request counts as one.
    used: usize,
    /// The estimated length of the replies.
    expected_bytes: usize,
}

impl Round {
    /// The memory that the nodes up to `task` may be planned to take. Their replies may take twice as much.
    fn share_bytes(&self, task: Task) -> usize {
        (self.budget_bytes.saturating_sub(task.later_bytes) / 4).max(SHARE_BYTES_MIN)
    }
}

/// The nodes that a walk has found and not finished.
#[derive(Debug)]
pub(super) struct WalkWindow {
    requests: Requests,
    slots: Vec<Option<PendingNode>>,
    free_slots: Vec<NodeId>,
    /// The work that remains, in the reverse order of the visits.
    tasks: Vec<Task>,
    /// The sum of [`PendingNode::held_bytes`].
    held_bytes: usize,
    window: usize,
}

impl WalkWindow {
    /// Also returns the root.
    pub(super) fn new(root: &str, requests: Requests) -> (Self, NodeId) {
        let (node, id) = (PendingNode::new(root.to_owned(), 0, true, None, &requests), NodeId(0));
        let (slots, tasks) = (vec![Some(node)], vec![Task { id, work: Work::Read, later_bytes: 0 }]);
        (Self { requests, slots, free_slots: Vec::new(), tasks, held_bytes: 0, window: WINDOW_MIN }, id)
    }

    /// Stops counting the memory of a node that is being visited.
    pub(super) fn release(&mut self, id: NodeId) {
        self.held_bytes -= std::mem::take(&mut self[id].held_bytes);
    }

    /// Forgets a visited node and all that was read below it.
    pub(super) fn remove_subtree(&mut self, root: NodeId) {
        let (mut next, mut others) = (Some(root), Vec::new());
        while let Some(id) = next {
            self.release(id);
            others.extend(self.slots[id.0].take().into_iter().flat_map(|node| node.children_ahead));
            self.free_slots.push(id);
            next = others.pop();
        }
        // All earlier nodes are finished, so the tasks of this subtree are the first.
        while self.tasks.pop_if(|task| self.slots[task.id.0].is_none()).is_some() {}
    }

    /// Does the first tasks. The very first is always done, so each call brings the next visit closer.
    pub(super) fn read_round(&mut self, client: &mut Client) {
        let began = Instant::now();
        let reply_bytes_max = (client.page_bytes / 16).max(SHARE_BYTES_MIN);
        let mut round = Round { budget_bytes: client.read_ahead_bytes, reply_bytes_max, ..Round::default() };
        while round.used < self.window && self.plan_first_task(&mut round) {}
        assert!(round.next.is_some());
        self.exchange(&mut round, client);
        self.requeue(&round);
        let elapsed = began.elapsed();
        if elapsed > 2 * ROUND_TIME {
            self.window = (self.window / 2).max(WINDOW_MIN);
        } else if elapsed < ROUND_TIME && round.used >= self.window {
            self.window = (self.window * 2).min(WINDOW_MAX);
        }
    }

    /// Adds one node to the round. Returns false if there is none, or no memory for it.
    fn plan_first_task(&mut self, round: &mut Round) -> bool {
        let Some(&task) = self.tasks.last() else { return false };
        let limit_bytes = task.later_bytes + round.share_bytes(task);
        let room_bytes = limit_bytes.saturating_sub(self.held_bytes + round.expected_bytes);
        let is_next = round.next.is_none();
        let (task, held_before) = match task.work {
            Work::Read => {
                self.tasks.pop();
                (task, self[task.id].held_bytes)
            }
            Work::Expand if room_bytes == 0 && !is_next => return false,
            Work::Expand => {
                // The next page of names is read only when all before it are visited.
                let Some(id) = self.add_child(task.id) else { return false };
                if self[task.id].names.is_empty() {
                    self.tasks.pop();
                }
                (Task { id, work: Work::Read, ..task }, 0)
            }
        };
        round.next.get_or_insert(task.id);
        round.tasks.push((task, held_before));
        let due = NodeRequest::ALL.map(|part| Some((part, self[task.id].due(part, is_next)?)));
        let due = due.into_iter().flatten();
        if !is_next {
            let bytes = due.clone().map(|(_, bytes)| bytes).fold(0, usize::saturating_add);
            if bytes > room_bytes.min(round.reply_bytes_max - round.expected_bytes) {
                return false;
            }
            round.expected_bytes += bytes;
        }
        round.used += due.clone().count().max(1);
        round.requests.extend(due.map(|(part, _)| (task, part)));
        true
    }

    fn add_child(&mut self, parent: NodeId) -> Option<NodeId> {
        let mut child = self.slots[parent.0].as_mut()?.take_child(&self.requests)?;
        child.held_bytes = size_of::<PendingNode>() + child.path.len();
        self.held_bytes += child.held_bytes;
        let id = self.free_slots.pop().unwrap_or(NodeId(self.slots.len()));
        self.slots.resize_with(self.slots.len().max(id.0 + 1), || None);
        self.slots[id.0] = Some(child);
        self[parent].children_ahead.push_back(id);
        Some(id)
    }

    /// Sends the requests, and takes their replies one by one. A read for which there is no room is dropped.
    fn exchange(&mut self, round: &mut Round, client: &mut Client) {
        // A read waits for the flush of the writes before it, so the writes go last. The next node stays
        // first, because it must get a result if no server can be reached.
        round
            .requests
            .sort_by_key(|(task, part)| *part == NodeRequest::SetAcl && round.next != Some(task.id));
        let mut pending = Vec::with_capacity(round.requests.len());
        for &(task, part) in &round.requests {
            let Some(node) = &mut self.slots[task.id.0] else { continue };
            pending.push((task, part, node.submit(part, client, &self.requests)));
            // Each further request would try all servers again.
            if !client.state().is_connected() {
                break;
            }
        }
        let mut room_bytes = 2 * round.reply_bytes_max;
        for (task, part, pending) in pending {
            let reply = client.wait(pending);
            let Some(node) = &mut self.slots[task.id.0] else { continue };
            if round.next != Some(task.id) && part != NodeRequest::SetAcl {
                let bytes = reply.as_ref().map_or(0, |response| response.body.len());
                let limit_bytes = task.later_bytes + 2 * round.share_bytes(task);
                if bytes > room_bytes.min(limit_bytes.saturating_sub(self.held_bytes)) {
                    node.postpone(part, bytes);
                    continue;
                }
                room_bytes -= bytes;
                node.held_bytes += bytes;
                self.held_bytes += bytes;
            }
            node.receive(part, reply, &self.requests);
        }
    }

    /// Queues the work that follows from the round.
    fn requeue(&mut self, round: &Round) {
        let mut added_bytes = 0;
        for &(task, held_before) in round.tasks.iter().rev() {
            let node = &self[task.id];
            let task = Task { later_bytes: task.later_bytes + added_bytes, ..task };
            added_bytes += node.held_bytes - held_before;
            let is_read = node.is_read();
            let is_listed_now = std::mem::take(&mut self[task.id].has_new_names);
            self.tasks.extend(is_listed_now.then_some(Task { work: Work::Expand, ..task }));
            self.tasks.extend((!is_read).then_some(task));
        }
    }
}

impl Index<NodeId> for WalkWindow {
    type Output = PendingNode;

    fn index(&self, id: NodeId) -> &PendingNode {
        self.slots[id.0].as_ref().expect("an id is dropped with its node")
    }
}

impl IndexMut<NodeId> for WalkWindow {
    fn index_mut(&mut self, id: NodeId) -> &mut PendingNode {
        self.slots[id.0].as_mut().expect("an id is dropped with its node")
    }
}
