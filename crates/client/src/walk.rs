//! Reads a subtree depth first, parents before children and siblings in order, with requests pipelined.
//!
//! The walk reads ahead of its visits, across parents: see `read_ahead.rs`. Its round trips grow with the
//! depth of the subtree plus its size divided by the window. Memory holds the names of the children along
//! the current path and a bounded number of replies. The walk is no snapshot: each node is as it was when it
//! was read, and one that is deleted before that is left out.
//!
//! If Keeper's operations are enabled, a node is listed with the stats of its children, and a child that has
//! no children itself needs no list of its own.

mod node;
mod read_ahead;

use crate::{blocking::Client, children::ChildNames, error::ClientError};
use node::{NodeId, Requests};
use read_ahead::WalkWindow;
use zkfast_wire::{Acl, ErrorCode, Stat};

/// The fields to read for each node, beyond its stat and the names of its children.
#[derive(Clone, Debug, Default)]
pub struct WalkOptions {
    /// Its data.
    pub data: bool,
    /// Its ACL.
    pub acl: bool,
    /// Leave a watch on its children.
    pub watch: bool,
    /// Visit no node more than this many levels below the root.
    pub depth_max: Option<usize>,
}

/// A node as read by the walk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WalkedNode {
    /// Its stat.
    pub stat: Stat,
    /// The names of its children, sorted.
    pub children: Vec<String>,
    /// Its data; `None` if that is null or was not asked for.
    pub data: Option<Vec<u8>>,
    /// Its ACL; empty if that was not asked for.
    pub acl: Vec<Acl<'static>>,
}

/// One step of a walk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Visit {
    /// The node's path.
    pub path: String,
    /// Levels below the root, which has 0.
    pub depth: usize,
    /// Whether no sibling follows.
    pub is_last: bool,
    /// The node, or why it and its subtree could not be read. The walk can go on after either.
    pub node: Result<WalkedNode, ClientError>,
}

/// A walk in progress. It does not borrow the client, which may do other work between steps: no request of
/// the walk is in flight then.
#[derive(Debug)]
pub struct Walk {
    ahead: WalkWindow,
    /// The root, until it is visited.
    root: Option<NodeId>,
    /// The visited nodes whose children are being visited, the root first.
    ancestors: Vec<NodeId>,
    acl_refusal: Option<ErrorCode>,
}

impl Walk {
    /// A walk that begins with `root` itself.
    pub fn new(root: &str, options: WalkOptions) -> Self {
        Self::of(root, Requests { options, copies_names: true, new_acl: None })
    }

    /// As [`Self::new`], but [`WalkedNode::children`] stays empty. That copy takes several times the walk's
    /// memory.
    pub fn without_names(root: &str, options: WalkOptions) -> Self {
        Self::of(root, Requests { options, copies_names: false, new_acl: None })
    }

    /// As [`Self::without_names`], but sets the ACL of each node before it lists the children, because the
    /// list may need the new ACL. `version` is the expected version of each ACL, or -1.
    ///
    /// ACLs are set ahead of the visits, so [`Self::skip_children`] does not protect a subtree.
    pub fn setting_acl(root: &str, acl: &[Acl<'_>], version: i32) -> Self {
        let acl = acl.iter().map(|entry| Acl { perms: entry.perms, id: entry.id.clone().into_owned() });
        let new_acl = Some((acl.collect(), version));
        Self::of(root, Requests { options: WalkOptions::default(), copies_names: false, new_acl })
    }

    fn of(root: &str, requests: Requests) -> Self {
        let (ahead, root) = WalkWindow::new(root, requests);
        Self { ahead, root: Some(root), ancestors: Vec::new(), acl_refusal: None }
    }

    /// Why the server refused the new ACL of the node that was just visited. The walk descends all the same.
    pub fn acl_refusal(&self) -> Option<ErrorCode> {
        self.acl_refusal
    }

    /// The name at `index` on the first page of the children of the node that was just visited. `None` also
    /// if the walk does not descend below that node.
    pub fn child_name(&self, visit: &Visit, index: usize) -> Option<String> {
        Some(self.ahead[*self.ancestors.get(visit.depth)?].names.name(index)?.into_owned())
    }

    /// The names that follow the last [`Self::child_name`].
    pub fn later_child_names(&self, visit: &Visit) -> ChildNames {
        let parent = self.ancestors.get(visit.depth).map(|id| &self.ahead[*id]);
        parent.map(|parent| parent.names.later_names(&parent.path)).unwrap_or_default()
    }

    /// The next node; `None` after the last. A missing root is a [`Visit`] with an error.
    pub fn next(&mut self, client: &mut Client) -> Option<Visit> {
        // A slow caller may need longer than a session timeout for the nodes of one round.
        client.keep_alive();
        if let Some(root) = self.root.take() {
            return Some(self.visit(client, root));
        }
        loop {
            let parent_id = *self.ancestors.last()?;
            let parent = &mut self.ahead[parent_id];
            if let Some(child) = parent.children_ahead.pop_front() {
                let visit = self.visit(client, child);
                if !matches!(visit.node, Err(ClientError::Refused(ErrorCode::NO_NODE))) {
                    return Some(visit);
                }
            } else if let Err(error) = parent.names.refill(client, &parent.path) {
                self.acl_refusal = None;
                let (path, depth) = (parent.path.clone(), self.ancestors.len());
                return Some(Visit { path, depth, is_last: true, node: Err(error) });
            } else if parent.names.is_empty() {
                self.ancestors.pop();
                self.ahead.remove_subtree(parent_id);
            } else {
                self.ahead.read_round(client);
            }
        }
    }

    /// Leaves out the subtree below the node that was just visited.
    pub fn skip_children(&mut self, visit: &Visit) {
        for id in self.ancestors.drain(visit.depth.min(self.ancestors.len())..).rev() {
            self.ahead.remove_subtree(id);
        }
    }

    fn visit(&mut self, client: &mut Client, id: NodeId) -> Visit {
        while !self.ahead[id].is_read() {
            self.ahead.read_round(client);
        }
        self.ahead.release(id);
        let node = &mut self.ahead[id];
        self.acl_refusal = node.acl_refusal;
        let visit = node.take_visit();
        if visit.node.is_ok() && !(node.names.is_empty() && node.children_ahead.is_empty()) {
            self.ancestors.push(id);
        } else {
            self.ahead.remove_subtree(id);
        }
        visit
    }
}
