//! Reads a subtree depth first, parents before children and siblings in order, with requests pipelined.
//!
//! Memory holds the names of the children along the current path and a bounded number of replies. The walk is no snapshot: each
//! node is as it was when it was read, and one that is deleted before that is left out.
//!
//! If Keeper's operations are enabled, a node is listed with the stats of its children, and a child that has no children itself
//! needs no list of its own.

use crate::{
    blocking::Client,
    children::{ChildList, ChildNames},
    error::ClientError,
    keeper, path,
    session::{PendingReply, Response},
};
use std::collections::VecDeque;
use zkfast_wire::{Acl, ErrorCode, Request, Stat, request::PathWatch};

/// The most siblings that are requested before they are visited.
const SIBLINGS_AHEAD: usize = 64;
/// The same for all levels together. With data of 1 MiB a node, this bounds the memory.
const NODES_AHEAD: usize = 192;
/// A longer list that arrives before its node is visited is dropped, and requested again. Otherwise the lists
/// of 64 siblings would be in memory together.
const LIST_AHEAD_BYTES_MAX: usize = 256 << 10;
/// A node that is known to have more children is listed without their stats, which outweigh the names.
const CHILDREN_WITH_STATS_MAX: i32 = 16_384;

/// With smaller pages no stats are listed. The client may then share a full container with its server, where
/// such a list waits seconds for memory before it is refused.
const PAGE_BYTES_FOR_STATS: usize = 32 << 20;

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

#[derive(Debug)]
struct Reads {
    options: WalkOptions,
    /// Whether each [`Visit`] gets all names of the children. A list cannot be read in pages then.
    copies_names: bool,
}

impl Reads {
    fn submit_list(&self, client: &mut Client, path: &str) -> PendingReply {
        let watch = self.options.watch;
        match self.copies_names {
            true => client.submit(Request::GetChildren2(PathWatch { path: path.into(), watch })),
            false => client.submit_page(path, watch, None),
        }
    }
}

/// The source of a node's stat and children.
#[derive(Debug)]
enum Listing {
    /// The parent's list shows that the node has no children.
    Leaf(Stat),
    Sent {
        reply: PendingReply,
        has_stats: bool,
    },
    Arrived {
        reply: Result<Response, ClientError>,
        has_stats: bool,
    },
    /// The node's list is long, and is requested only when the node is visited.
    Postponed,
}

impl Listing {
    /// Waits for the reply, and drops it if it has more than `bytes_max`.
    fn receive(&mut self, client: &mut Client, bytes_max: usize) {
        *self = match std::mem::replace(self, Self::Postponed) {
            Self::Sent { reply, has_stats } => match client.wait(reply) {
                Ok(response) if response.body.len() > bytes_max => Self::Postponed,
                reply => Self::Arrived { reply, has_stats },
            },
            other => other,
        };
    }

    fn into_children(
        mut self,
        client: &mut Client,
        path: &str,
        reads: &Reads,
    ) -> Result<(ChildList, Stat), ClientError> {
        self.receive(client, usize::MAX);
        match self {
            Self::Leaf(stat) => return Ok((ChildList::default(), stat)),
            Self::Arrived { reply, has_stats: false } => return ChildList::of_reply(reply?),
            Self::Arrived { reply, has_stats: true } => {
                // The server refuses if a child is unreadable, or the list too long.
                if let Some(listed) = ChildList::with_stats(&reply?) {
                    return Ok(listed);
                }
            }
            Self::Sent { .. } | Self::Postponed => {}
        }
        let pending = reads.submit_list(client, path);
        ChildList::of_reply(client.wait(pending)?)
    }
}

/// A node whose requests were sent, and that is not visited yet.
#[derive(Debug)]
struct Requested {
    path: String,
    children: Listing,
    data: Option<PendingReply>,
    acl: Option<PendingReply>,
}

/// The children of one node that have not been visited.
#[derive(Debug)]
struct Siblings {
    parent: String,
    requested: VecDeque<Requested>,
    names: ChildList,
}

/// A walk in progress. It does not borrow the client, which may do other work between steps.
#[derive(Debug)]
pub struct Walk {
    reads: Reads,
    root: Option<String>,
    levels: Vec<Siblings>,
    /// The number of [`Requested`] nodes on all levels.
    requested_count: usize,
}

impl Walk {
    /// A walk that begins with `root` itself.
    pub fn new(root: &str, options: WalkOptions) -> Self {
        let reads = Reads { options, copies_names: true };
        Self { reads, root: Some(root.to_owned()), levels: Vec::new(), requested_count: 0 }
    }

    /// As [`Self::new`], but [`WalkedNode::children`] stays empty. That copy takes several times the walk's
    /// memory.
    pub fn without_names(root: &str, options: WalkOptions) -> Self {
        let mut walk = Self::new(root, options);
        walk.reads.copies_names = false;
        walk
    }

    /// The name at `index` on the first page of the children of the node that was just visited. `None` also
    /// if the walk does not descend below that node.
    pub fn child_name(&self, visit: &Visit, index: usize) -> Option<String> {
        Some(self.levels.get(visit.depth)?.names.name(index)?.into_owned())
    }

    /// The names that follow the last [`Self::child_name`].
    pub fn later_child_names(&self, visit: &Visit) -> ChildNames {
        let level = self.levels.get(visit.depth);
        level.map(|level| level.names.later_names(&level.parent)).unwrap_or_default()
    }

    /// The next node; `None` after the last. A missing root is a [`Visit`] with an error.
    pub fn next(&mut self, client: &mut Client) -> Option<Visit> {
        if let Some(root) = self.root.take() {
            let requested = request(client, root, None, &self.reads);
            return Some(self.visit(client, requested, true));
        }
        loop {
            let level = self.levels.last_mut()?;
            if level.requested.is_empty() {
                if let Err(error) = level.names.refill(client, &level.parent) {
                    let path = level.parent.clone();
                    return Some(Visit { path, depth: self.levels.len(), is_last: true, node: Err(error) });
                }
                let wanted = NODES_AHEAD.saturating_sub(self.requested_count).clamp(1, SIBLINGS_AHEAD);
                for (name, stat) in std::iter::from_fn(|| level.names.take_next()).take(wanted) {
                    let path = path::child(&level.parent, &name);
                    level.requested.push_back(request(client, path, stat, &self.reads));
                    self.requested_count += 1;
                    if !client.state().is_connected() {
                        break;
                    }
                }
                client.keep_alive();
                for (index, requested) in level.requested.iter_mut().enumerate() {
                    let bytes_max = if index == 0 { usize::MAX } else { LIST_AHEAD_BYTES_MAX };
                    requested.children.receive(client, bytes_max);
                }
            }
            let Some(requested) = level.requested.pop_front() else {
                self.levels.pop();
                continue;
            };
            self.requested_count -= 1;
            let is_last = level.requested.is_empty() && level.names.is_empty();
            let visit = self.visit(client, requested, is_last);
            if visit.node.as_ref().err() != Some(&ClientError::Refused(ErrorCode::NO_NODE)) {
                return Some(visit);
            }
        }
    }

    /// Leaves out the subtree below the node that was just visited.
    pub fn skip_children(&mut self, visit: &Visit) {
        self.levels.truncate(visit.depth);
    }

    fn visit(&mut self, client: &mut Client, requested: Requested, is_last: bool) -> Visit {
        let Requested { path, children, data, acl } = requested;
        let depth = self.levels.len();
        let node = children.into_children(client, &path, &self.reads).and_then(|(children, stat)| {
            let data = data.map(|data| client.wait(data)?.data()).transpose()?;
            let acl = acl.map(|acl| client.wait(acl)?.acl()).transpose()?;
            let (data, stat) = data.unwrap_or((None, stat));
            let copies = (0..).map_while(|index| children.name(index).filter(|_| self.reads.copies_names));
            let names = copies.map(String::from).collect();
            if !children.is_empty() && self.reads.options.depth_max.is_none_or(|depth_max| depth < depth_max)
            {
                self.levels.push(Siblings {
                    parent: path.clone(),
                    requested: VecDeque::new(),
                    names: children,
                });
            }
            Ok(WalkedNode { stat, children: names, data, acl: acl.map(|(acl, _)| acl).unwrap_or_default() })
        });
        Visit { path, depth, is_last, node }
    }
}

/// Sends the requests for one node. `stat` is from its parent's list, if that had stats.
fn request(client: &mut Client, path: String, stat: Option<Stat>, reads: &Reads) -> Requested {
    let options = &reads.options;
    let read = PathWatch { path: path.as_str().into(), watch: false };
    let is_wide = stat.is_some_and(|stat| stat.num_children > CHILDREN_WITH_STATS_MAX);
    let is_short_of_memory = client.page_bytes < PAGE_BYTES_FOR_STATS;
    let children = match stat {
        Some(stat) if stat.num_children == 0 => Listing::Leaf(stat),
        // A watch needs a request for each node.
        _ if !options.watch && !is_wide && !is_short_of_memory && client.offers(keeper::LIST_WITH_STATS) => {
            Listing::Sent { reply: client.submit_keeper(keeper::list_with_stats(&path)), has_stats: true }
        }
        _ if is_wide => Listing::Postponed,
        _ => Listing::Sent { reply: reads.submit_list(client, &path), has_stats: false },
    };
    let data = options.data.then(|| client.submit(Request::GetData(read)));
    let acl = options.acl.then(|| client.submit(Request::GetAcl(path.as_str().into())));
    Requested { path, children, data, acl }
}
