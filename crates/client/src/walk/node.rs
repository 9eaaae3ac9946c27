//! One node of a walk: the requests that it still needs, and the replies that it has.

use super::{Visit, WalkOptions, WalkedNode};
use crate::{
    blocking::Client,
    children::ChildList,
    error::ClientError,
    keeper,
    session::{PendingReply, Response},
};
use std::{collections::VecDeque, mem};
use zkfast_wire::{
    Acl, ErrorCode, Request, Stat,
    request::{PathWatch, SetAclRequest},
};

/// A node that is known to have more children is listed without their stats, which outweigh the names. It
/// is also not listed ahead of its visit.
const CHILDREN_WITH_STATS_MAX: i32 = 16_384;
/// With smaller pages no stats are listed. The client may then share a full container with its server, where
/// such a list waits seconds for memory before it is refused.
const PAGE_BYTES_FOR_STATS: usize = 32 << 20;
/// The estimate for one child in a list: a stat and a short name.
const CHILD_BYTES: usize = 100;
/// The estimate for a reply without its names or data: a stat, and perhaps a short ACL.
const REPLY_BYTES: usize = 100;

/// What a walk requests for each node.
#[derive(Debug)]
pub(super) struct Requests {
    pub(super) options: WalkOptions,
    /// Whether each [`Visit`] gets all names of the children. A list cannot be read in pages then.
    pub(super) copies_names: bool,
    /// The ACL to set, and the version that it replaces.
    pub(super) new_acl: Option<(Vec<Acl<'static>>, i32)>,
}

/// The slot of a [`PendingNode`] in its walk. It is used again after the node is removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct NodeId(pub(super) usize);

/// One request about a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NodeRequest {
    List,
    Data,
    Acl,
    SetAcl,
}

impl NodeRequest {
    pub(super) const ALL: [Self; 4] = [Self::List, Self::Data, Self::Acl, Self::SetAcl];
}

/// A node from when its name is known until its subtree is visited.
#[derive(Debug)]
pub(super) struct PendingNode {
    pub(super) path: String,
    depth: usize,
    is_last: bool,
    /// For each [`NodeRequest`] that is still needed, the estimated length of its reply.
    needed: [Option<usize>; NodeRequest::ALL.len()],
    /// From the parent's list, or from a reply about this node.
    stat: Option<Stat>,
    lists_stats: bool,
    /// The children that the walk descends to.
    pub(super) names: ChildList,
    /// Whether `names` has just arrived, and is not empty.
    pub(super) has_new_names: bool,
    /// The children that were taken from `names`, and are not visited yet.
    pub(super) children_ahead: VecDeque<NodeId>,
    copied_names: Vec<String>,
    data: Option<Vec<u8>>,
    acl: Vec<Acl<'static>>,
    pub(super) acl_refusal: Option<ErrorCode>,
    failure: Option<ClientError>,
    /// Its share of the memory for reading ahead.
    pub(super) held_bytes: usize,
}

impl PendingNode {
    /// `stat` is from the parent's list, if that had stats.
    pub(super) fn new(
        path: String,
        depth: usize,
        is_last: bool,
        stat: Option<Stat>,
        requests: &Requests,
    ) -> Self {
        let options = &requests.options;
        let wanted = [true, options.data, options.acl, requests.new_acl.is_some()];
        let mut node = Self {
            path,
            depth,
            is_last,
            needed: wanted.map(|is_wanted| is_wanted.then_some(REPLY_BYTES)),
            stat: None,
            // A watch needs a request for each node, and the reply to setACL has a stat.
            lists_stats: !options.watch && requests.new_acl.is_none(),
            names: ChildList::default(),
            has_new_names: false,
            children_ahead: VecDeque::new(),
            copied_names: Vec::new(),
            data: None,
            acl: Vec::new(),
            acl_refusal: None,
            failure: None,
            held_bytes: 0,
        };
        node.lists_stats &= node.descends(requests);
        if let Some(stat) = stat {
            node.learn(stat, requests);
        }
        node
    }

    /// The child that follows those in [`Self::children_ahead`], if this page of names has one.
    pub(super) fn take_child(&mut self, requests: &Requests) -> Option<Self> {
        let (name, stat) = self.names.take_next()?;
        let path = crate::path::child(&self.path, &name);
        Some(Self::new(path, self.depth + 1, self.names.is_empty(), stat, requests))
    }

    fn descends(&self, requests: &Requests) -> bool {
        requests.options.depth_max.is_none_or(|depth_max| self.depth < depth_max)
    }

    /// Estimates the replies from a stat. A node without children needs no list.
    fn learn(&mut self, stat: Stat, requests: &Requests) {
        let is_wide = stat.num_children > CHILDREN_WITH_STATS_MAX;
        let needs_names = stat.num_children != 0 && (requests.copies_names || self.descends(requests));
        // As in zkCli, a root that cannot be listed is an error, even if it has no children.
        let needs_list = needs_names || self.depth == 0;
        let list_bytes = match is_wide {
            true => usize::MAX,
            false => REPLY_BYTES + stat.num_children.unsigned_abs() as usize * CHILD_BYTES,
        };
        let [list, data, ..] = &mut self.needed;
        *list = list.filter(|_| needs_list).map(|_| list_bytes);
        *data = data.map(|_| REPLY_BYTES + stat.data_length.unsigned_abs() as usize);
        self.lists_stats &= !is_wide;
        self.stat = Some(stat);
    }

    pub(super) fn is_read(&self) -> bool {
        self.needed.iter().all(Option::is_none)
    }

    /// The estimated length of the reply, if `part` can be requested now. `is_next` is true for the node
    /// that is visited next.
    pub(super) fn due(&self, part: NodeRequest, is_next: bool) -> Option<usize> {
        let is_due = match part {
            NodeRequest::List => self.needed[NodeRequest::SetAcl as usize].is_none(),
            // Wait for the length of the data: a window of replies of 1 MiB would fill a server's memory.
            NodeRequest::Data => is_next || self.stat.is_some(),
            NodeRequest::Acl | NodeRequest::SetAcl => true,
        };
        self.needed[part as usize].filter(|_| is_due)
    }

    pub(super) fn submit(
        &mut self,
        part: NodeRequest,
        client: &mut Client,
        requests: &Requests,
    ) -> PendingReply {
        let (path, watch) = (self.path.as_str(), requests.options.watch);
        match part {
            NodeRequest::List => {
                self.lists_stats &=
                    client.page_bytes >= PAGE_BYTES_FOR_STATS && client.offers(keeper::LIST_WITH_STATS);
                if self.lists_stats {
                    client.submit_keeper(keeper::list_with_stats(path))
                } else if requests.copies_names {
                    client.submit(Request::GetChildren2(PathWatch { path: path.into(), watch }))
                } else {
                    client.submit_page(path, watch, None)
                }
            }
            NodeRequest::Data => {
                client.submit(Request::GetData(PathWatch { path: path.into(), watch: false }))
            }
            NodeRequest::Acl => client.submit(Request::GetAcl(path.into())),
            NodeRequest::SetAcl => {
                let (acl, version) = requests.new_acl.clone().unzip();
                let version = version.unwrap_or(-1);
                client.submit(Request::SetAcl(SetAclRequest { path: path.into(), acl, version }))
            }
        }
    }

    /// Records that a reply of this length was dropped. It is requested again when there is room for it.
    pub(super) fn postpone(&mut self, part: NodeRequest, reply_bytes: usize) {
        let needed = &mut self.needed[part as usize];
        *needed = needed.map(|_| reply_bytes);
    }

    /// Takes the reply to `part`. The first failure ends the reading of the node.
    pub(super) fn receive(
        &mut self,
        part: NodeRequest,
        reply: Result<Response, ClientError>,
        requests: &Requests,
    ) {
        if self.needed[part as usize].take().is_some()
            && let Err(error) = reply.and_then(|response| self.decode(part, response, requests))
        {
            (self.needed, self.failure) = (Default::default(), Some(error));
        }
    }

    fn decode(
        &mut self,
        part: NodeRequest,
        response: Response,
        requests: &Requests,
    ) -> Result<(), ClientError> {
        match part {
            NodeRequest::List => {
                let listed = match mem::take(&mut self.lists_stats) {
                    true => ChildList::with_stats(&response),
                    false => Some(ChildList::of_reply(response)?),
                };
                // The server refuses stats if a child is unreadable, or the list too long.
                let Some((names, stat)) = listed else {
                    self.needed[NodeRequest::List as usize] = Some(REPLY_BYTES);
                    return Ok(());
                };
                // Keep the stat that came with the data, so that the two agree.
                if !requests.options.data || self.needed[NodeRequest::Data as usize].is_some() {
                    self.learn(stat, requests);
                }
                if requests.copies_names {
                    self.copied_names =
                        (0..).map_while(|index| names.name(index)).map(String::from).collect();
                }
                if self.descends(requests) {
                    (self.has_new_names, self.names) = (!names.is_empty(), names);
                }
            }
            NodeRequest::Data => {
                let (data, stat) = response.data()?;
                (self.data, self.stat) = (data, Some(stat));
            }
            NodeRequest::Acl => self.acl = response.acl()?.0,
            NodeRequest::SetAcl => match response.stat() {
                Err(ClientError::Refused(code)) if code != ErrorCode::NO_NODE => {
                    self.acl_refusal = Some(code)
                }
                stat => self.learn(stat?, requests),
            },
        }
        Ok(())
    }

    /// Moves the replies into a visit. The node must be read.
    pub(super) fn take_visit(&mut self) -> Visit {
        let read = WalkedNode {
            stat: self.stat.unwrap_or_default(),
            children: mem::take(&mut self.copied_names),
            data: self.data.take(),
            acl: mem::take(&mut self.acl),
        };
        let node = self.failure.take().map_or(Ok(read), Err);
        Visit { path: self.path.clone(), depth: self.depth, is_last: self.is_last, node }
    }
}
