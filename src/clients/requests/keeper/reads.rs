//! Keeper's lists (operations 500, 506 and 507) and its form of multiRead, answered at the core's view.
//!
//! A request that exceeds its budget fails as a whole with MarshallingError, as Apache's form of multiRead does here. A list
//! that was cut short would look complete to the client.

use crate::clients::{
    connection::{Connection, output::lists, outstanding::BARRIER_BYTES},
    flow::{bounds, gate::Demand, wait::Wait},
    requests::{
        batch::{NAMES_MAX, ReplyBudget, TOO_LARGE, require_within},
        demand,
        reads::{ClientView, LocalReads},
    },
    watches::Modes,
};
use bytes::BufMut;
use std::collections::VecDeque;
use zkfast_tree::{NodeRef, Reader, owned::Owner};
use zkfast_wire::{
    ErrorCode, Perms, Request, Stat, Xid, jute,
    keeper::{Extension, FEWER_PARTS, Filter, KeeperOperation, KeeperRequest, READ_PARTS_MAX},
    multi, reply,
    request::{MultiHeader, PathWatch},
};

/// Znodes that the lists of one request may examine: 10 to 20 ms of a core's time.
pub(super) const NODES_MAX: usize = READ_PARTS_MAX;

/// A longer reply is measured in advance, because a buffer that grows by doubling takes up to three times the memory.
const DOUBLED_BYTES_MAX: usize = 1 << 20;

/// The state of one request: the tree as its client may see it, and the budgets that are left.
struct KeeperRead<'a, 'c> {
    view: &'a ClientView<'a, 'a>,
    /// The znodes that may still be examined.
    nodes_left: usize,
    /// The names that plain lists, which examine no znode, may still return.
    names_left: usize,
    budget: &'a mut ReplyBudget<'c>,
}

/// The node that a read names, and the kind of watch that it may set.
fn target<'r>(operation: &'r KeeperOperation<'_>) -> (&'r PathWatch<'r>, Modes) {
    match &operation.request {
        Request::Exists(read) | Request::GetData(read) => (read, Modes::DATA),
        Request::GetChildren(read) | Request::GetChildren2(read) => (read, Modes::CHILD),
        _ => unreachable!("writes are submitted, and a multiRead with one is not decoded"),
    }
}

/// The time that a Keeper read needs, unless it is short. [`demand::time_needed`] calls this.
pub(in crate::clients) fn time_needed(reader: &Reader, request: &[u8]) -> Option<Demand> {
    if request.len() >= bounds::large_message_bytes() {
        return Some(Demand::OneTurn);
    }
    let bytes = |operation: &KeeperOperation<'_>| {
        let (read, modes) = target(operation);
        let node = reader.node(&read.path)?;
        Some(match operation.extension {
            // Their size is known only after the work is done.
            Extension::ListWithData { .. } | Extension::ListRecursive { .. } if node.num_children() > 0 => {
                bounds::large_message_bytes()
            }
            _ if modes == Modes::CHILD => lists::estimated_bytes(&node),
            _ => node.data_bytes(),
        })
    };
    let reply_bytes: usize = KeeperRequest::decode(request).ok()?.operations().iter().filter_map(bytes).sum();
    (reply_bytes >= bounds::large_message_bytes()).then_some(Demand::OneTurn)
}

/// The bytes to reserve before a write passes a Keeper read. [`demand::reply_bytes`] calls this.
pub(in crate::clients) fn reply_bytes(reader: &Reader, request: &[u8]) -> usize {
    let bytes = |operation: &KeeperOperation<'_>| {
        let (read, modes) = target(operation);
        let node = reader.node(&read.path)?;
        Some(match (operation.extension, &operation.request) {
            (Extension::ListRecursive { .. }, _) => {
                walked_bytes(node.descendants(), |child| child.path().len())
            }
            (Extension::ListWithData { data, .. }, _) => walked_bytes(node.child_nodes(), |child| {
                child.name().len() + Stat::ENCODED_BYTES + if data { child.data_bytes() } else { 0 }
            }),
            _ if modes == Modes::CHILD => demand::list_bytes(&node),
            (_, Request::Exists(_)) => 0,
            _ => node.data_bytes(),
        })
    };
    let Ok(request) = KeeperRequest::decode(request) else { return 0 };
    demand::sum_of_parts(request.operations().iter().map(|operation| bytes(operation).unwrap_or(0)))
}

/// The estimate of a read that examines `nodes`. If there are too many to estimate quickly, no write may pass
/// it.
fn walked_bytes<'a>(
    mut nodes: impl Iterator<Item = NodeRef<'a>>,
    bytes: impl Fn(NodeRef<'a>) -> usize,
) -> usize {
    let first_nodes = nodes.by_ref().take(bounds::short_count_nodes());
    let sum = first_nodes.map(|node| demand::NODE_WORK_BYTES + bytes(node)).sum();
    if nodes.next().is_some() { BARRIER_BYTES } else { sum }
}

/// Writes the reply, and sets the watches of the parts that succeeded. Returns false if the request exceeded its budget.
pub(super) fn answer(
    reads: &mut LocalReads<'_>,
    connection: &mut Connection,
    xid: Xid,
    request: &[u8],
) -> Result<bool, Wait> {
    let request = match KeeperRequest::decode(request) {
        Ok(request) => request,
        Err(error) => {
            reads.reply_code(connection, xid, ErrorCode::MARSHALLING_ERROR);
            return Ok(error.expected != FEWER_PARTS);
        }
    };
    let mut watched =
        request.operations().iter().map(|operation| target(operation).0).filter(|read| read.watch);
    if watched.any(|read| !reads.watches.allows(connection.id, &read.path)) {
        reads.refuse_watch(connection, xid);
        return Ok(true);
    }
    let (mut codes, limits) = (Vec::new(), reads.context.config.multi_read);
    let outcome = reads.read_batch(connection, xid, |view, budget, out| {
        let mut read = KeeperRead { view, nodes_left: NODES_MAX, names_left: NAMES_MAX, budget };
        if let KeeperRequest::Alone(operation) = &request {
            codes.push(ErrorCode::OK);
            return read.put_result(out, operation);
        }
        // Any client can select this form of multiRead, so it must not bypass the limits.
        require_within(limits.operations, request.operations().len())?;
        let mut has_reserved = false;
        for (index, operation) in request.operations().iter().enumerate() {
            if out.len() >= DOUBLED_BYTES_MAX && !std::mem::replace(&mut has_reserved, true) {
                read.reserve(out, &request.operations()[index..])?;
            }
            let (start, header) = (out.len(), MultiHeader { kind: operation.number(), done: false, err: 0 });
            header.encode(out);
            let code = read.put_result(out, operation).err().unwrap_or(ErrorCode::OK);
            if code == TOO_LARGE {
                return Err(code);
            }
            // Unlike Apache's, a failed part has its own operation in the header, and no body.
            if code != ErrorCode::OK {
                out.truncate(start);
                MultiHeader { err: code.0, ..header }.encode(out);
            }
            require_within(limits.bytes, out.len())?;
            codes.push(code);
        }
        multi::put_end(out);
        Ok(())
    })?;
    for (operation, code) in request.operations().iter().zip(codes).filter(|_| outcome == ErrorCode::OK) {
        let (read, modes) = target(operation);
        // W5: an absent node is watched too.
        let awaits_node = code == ErrorCode::NO_NODE && matches!(operation.request, Request::Exists(_));
        if read.watch && (code == ErrorCode::OK || awaits_node) {
            reads.add_watch(connection, &read.path, modes);
        }
    }
    Ok(outcome != TOO_LARGE)
}

impl<'a> KeeperRead<'a, '_> {
    /// Deducts examined znodes and reply bytes from the budgets.
    fn spend(&mut self, nodes: usize, bytes: usize) -> Result<(), ErrorCode> {
        self.nodes_left = self.nodes_left.checked_sub(nodes).ok_or(TOO_LARGE)?;
        self.budget.take(bytes)
    }

    /// Makes room for the values that `operations` read. Fails before they are copied if they exceed the budget.
    fn reserve(&mut self, out: &mut Vec<u8>, operations: &[KeeperOperation<'_>]) -> Result<(), ErrorCode> {
        let gets = operations.iter().filter(|operation| matches!(operation.request, Request::GetData(_)));
        let nodes = gets.flat_map(|get| self.view.node(&target(get).0.path, Perms::READ));
        let data_bytes: usize = nodes.map(|node| node.data_bytes()).sum();
        // The headers and lengths are shorter than a second stat.
        let bytes = data_bytes + operations.len() * 2 * Stat::ENCODED_BYTES;
        self.budget.reserve(bytes)?;
        out.reserve(bytes);
        Ok(())
    }

    fn put_result(&mut self, out: &mut Vec<u8>, operation: &KeeperOperation<'_>) -> Result<(), ErrorCode> {
        let node = self.view.node(&target(operation).0.path, Perms::READ)?;
        self.spend(0, Stat::ENCODED_BYTES)?;
        match (operation.extension, &operation.request) {
            (Extension::ListRecursive { limit }, _) => {
                let nodes = self.descendants(node, limit as usize)?;
                reply::put_names(out, nodes.iter().map(NodeRef::path));
            }
            (Extension::ListWithData { filter, stats, data }, _) => {
                let nodes = self.children(node, filter)?;
                let with_stat = if stats { &nodes[..] } else { &[] };
                let with_data = if data { &nodes[..] } else { &[] };
                let data_bytes: usize = with_data.iter().map(|child| 4 + child.data_bytes()).sum();
                self.spend(0, with_stat.len() * Stat::ENCODED_BYTES + data_bytes)?;
                reply::put_names(out, nodes.iter().map(NodeRef::name));
                out.reserve((with_stat.len() + 2) * Stat::ENCODED_BYTES + data_bytes);
                node.stat().encode(out);
                jute::put_count(out, with_stat.len());
                with_stat.iter().for_each(|child| child.stat().encode(out));
                jute::put_count(out, with_data.len());
                with_data.iter().for_each(|child| put_data(out, child));
            }
            (Extension::FilteredList(filter), _) if filter != Filter::All => {
                reply::put_names(out, self.children(node, filter)?.iter().map(NodeRef::name));
                node.stat().encode(out);
            }
            (_, Request::Exists(_)) => node.stat().encode(out),
            (_, Request::GetData(_)) => {
                self.spend(0, node.data_bytes())?;
                put_data(out, &node);
                node.stat().encode(out);
            }
            (_, request) => {
                self.names_left = self.names_left.checked_sub(lists::child_count(&node)).ok_or(TOO_LARGE)?;
                self.spend(0, lists::exact_bytes(&node))?;
                reply::put_names(out, node.children());
                if matches!(request, Request::GetChildren2(_)) {
                    node.stat().encode(out);
                }
            }
        }
        Ok(())
    }

    /// The children that pass the filter. The filter and the reply reveal something of each child, so all must be readable.
    fn children(&mut self, parent: NodeRef<'a>, filter: Filter) -> Result<Vec<NodeRef<'a>>, ErrorCode> {
        self.spend(lists::child_count(&parent), 0)?;
        let mut nodes = Vec::new();
        for child in parent.child_nodes() {
            if !self.view.may(&child, Perms::READ) {
                return Err(ErrorCode::NO_AUTH);
            }
            if filter == Filter::All
                || (filter == Filter::Ephemeral) == matches!(child.owner(), Owner::Session(_))
            {
                self.spend(0, 4 + child.name().len())?;
                nodes.push(child);
            }
        }
        Ok(nodes)
    }

    /// The first `limit` descendants, breadth first, without unreadable subtrees.
    fn descendants(&mut self, top: NodeRef<'a>, limit: usize) -> Result<Vec<NodeRef<'a>>, ErrorCode> {
        let (mut nodes, mut parents) = (Vec::new(), VecDeque::from([top]));
        while let Some(parent) = parents.pop_front() {
            for child in parent.child_nodes() {
                if nodes.len() == limit {
                    return Ok(nodes);
                }
                self.spend(1, 4 + child.path().len())?;
                if self.view.may(&child, Perms::READ) {
                    nodes.push(child);
                    parents.push_back(child);
                }
            }
        }
        Ok(nodes)
    }
}

/// Keeper has no null data, so that is sent as empty.
fn put_data(out: &mut impl BufMut, node: &NodeRef<'_>) {
    jute::put_buffer(out, Some(node.data().unwrap_or_default()));
}
