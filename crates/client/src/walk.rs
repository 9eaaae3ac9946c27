//! Reads a subtree depth first, parents before children and siblings in order, with requests pipelined.
//!
//! Memory holds the names of the children along the current path and a bounded number of replies. The walk is no snapshot: each
//! node is as it was when it was read, and one that is deleted before that is left out.
//!
//! If Keeper's operations are enabled, a node is listed with the stats of its children, and a child that has no children itself
//! needs no list of its own.

use crate::{blocking::Client, error::ClientError, keeper, path, session::PendingReply};
use std::{collections::VecDeque, vec};
use zkfast_wire::{Acl, ErrorCode, Request, Stat, request::PathWatch};

/// Siblings that are requested ahead of their turn.
const SIBLINGS_AHEAD: usize = 64;
/// The same for all levels together. With data of 1 MiB a node, this bounds the memory.
const NODES_AHEAD: usize = 192;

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

/// A child's name, and its stat if its parent's list had that.
type Child = (String, Option<Stat>);

/// The source of a node's stat and children.
#[derive(Debug)]
enum Listing {
    Names(PendingReply),
    WithStats(PendingReply),
    /// Its parent's list shows that it has no children.
    Leaf(Stat),
}

impl Listing {
    fn wait(self, client: &mut Client, path: &str) -> Result<(Vec<Child>, Stat), ClientError> {
        let (names, stat) = match self {
            Self::Leaf(stat) => return Ok((Vec::new(), stat)),
            Self::Names(pending) => client.wait(pending)?.children()?,
            Self::WithStats(pending) => match keeper::children_with_stats(&client.wait(pending)?) {
                Some((children, stat)) => {
                    return Ok((children.into_iter().map(|(name, stat)| (name, Some(stat))).collect(), stat));
                }
                // A child may be unreadable, or the list too long.
                None => client.children(path, false)?,
            },
        };
        Ok((names.into_iter().map(|name| (name, None)).collect(), stat))
    }
}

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
    names: vec::IntoIter<Child>,
}

/// A walk in progress. It does not borrow the client, which may do other work between steps.
#[derive(Debug)]
pub struct Walk {
    options: WalkOptions,
    root: Option<String>,
    levels: Vec<Siblings>,
    ahead: usize,
}

impl Walk {
    /// A walk that begins with `root` itself.
    pub fn new(root: &str, options: WalkOptions) -> Self {
        Self { options, root: Some(root.to_owned()), levels: Vec::new(), ahead: 0 }
    }

    /// The next node; `None` after the last. A missing root is a [`Visit`] with an error.
    pub fn next(&mut self, client: &mut Client) -> Option<Visit> {
        if let Some(root) = self.root.take() {
            let requested = request(client, root, None, &self.options);
            return Some(self.visit(client, requested, true));
        }
        loop {
            let level = self.levels.last_mut()?;
            if level.requested.len() <= SIBLINGS_AHEAD / 2 {
                let wanted =
                    (SIBLINGS_AHEAD - level.requested.len()).min(NODES_AHEAD.saturating_sub(self.ahead));
                for (name, stat) in level.names.by_ref().take(wanted.max(level.requested.is_empty().into())) {
                    level.requested.push_back(request(
                        client,
                        path::child(&level.parent, &name),
                        stat,
                        &self.options,
                    ));
                    self.ahead += 1;
                    if !client.state().is_connected() {
                        break;
                    }
                }
                client.keep_alive();
            }
            let Some(requested) = level.requested.pop_front() else {
                self.levels.pop();
                continue;
            };
            self.ahead -= 1;
            let is_last = level.requested.is_empty() && level.names.len() == 0;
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
        let node = children.wait(client, &path).and_then(|(children, stat)| {
            let data = data.map(|data| client.wait(data)?.data()).transpose()?;
            let acl = acl.map(|acl| client.wait(acl)?.acl()).transpose()?;
            let (data, stat) = data.unwrap_or((None, stat));
            let names = children.iter().map(|(name, _)| name.clone()).collect();
            if !children.is_empty() && self.options.depth_max.is_none_or(|depth_max| depth < depth_max) {
                let names = children.into_iter();
                self.levels.push(Siblings { parent: path.clone(), requested: VecDeque::new(), names });
            }
            Ok(WalkedNode { stat, children: names, data, acl: acl.map(|(acl, _)| acl).unwrap_or_default() })
        });
        Visit { path, depth, is_last, node }
    }
}

fn request(client: &mut Client, path: String, stat: Option<Stat>, options: &WalkOptions) -> Requested {
    let read = |watch| PathWatch { path: path.as_str().into(), watch };
    let children = match stat {
        Some(stat) if stat.num_children == 0 => Listing::Leaf(stat),
        // A watch needs a request for each node.
        _ if !options.watch && client.offers(keeper::LIST_WITH_STATS) => {
            Listing::WithStats(client.submit_keeper(keeper::list_with_stats(&path)))
        }
        _ => Listing::Names(client.submit(Request::GetChildren2(read(options.watch)))),
    };
    let data = options.data.then(|| client.submit(Request::GetData(read(false))));
    let acl = options.acl.then(|| client.submit(Request::GetAcl(path.as_str().into())));
    Requested { path, children, data, acl }
}
