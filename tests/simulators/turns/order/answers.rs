//! A naive model of one session: the replies to its reads on a given tree, its watches, and their events.

use std::collections::{BTreeSet, VecDeque};
use zkfast_tree::{Change, ChangeKind, NodeRef, Tree, owned::Owner};
use zkfast_wire::{
    Acl, Decoder, ErrorCode, EventKind, OpCode, Request, SessionId, jute,
    keeper::{Extension, FEATURE_FLAGS_PATH, Filter, KeeperOperation, KeeperRequest, OPERATION_NUMBERS},
    multi, reply,
    request::{MultiHeader, PathWatch, SetWatchesRequest},
};

pub type Event = (EventKind, String);

/// The body of a reply, or its error.
type Answer = Result<Vec<u8>, ErrorCode>;

/// The values are those of `WatcherKind`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Watch {
    Children = 1,
    Data = 2,
    Persistent = 4,
    Recursive = 5,
}

const ANY_WATCH: i32 = 3;

pub struct SessionModel {
    session: SessionId,
    is_keeper: bool,
    watches: BTreeSet<(String, Watch)>,
    /// The events that the client must receive before its next reply.
    pub due: Vec<Event>,
    /// Its distinct auth requests so far.
    pub identities: BTreeSet<Vec<u8>>,
}

fn parent_of(path: &str) -> Option<&str> {
    let (parent, _) = path.rsplit_once('/').filter(|_| path != "/")?;
    Some(if parent.is_empty() { "/" } else { parent })
}

fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Answer {
    let mut out = Vec::new();
    encode(&mut out);
    Ok(out)
}

impl SessionModel {
    pub fn new(session: SessionId, is_keeper: bool) -> Self {
        Self { session, is_keeper, watches: BTreeSet::new(), due: Vec::new(), identities: BTreeSet::new() }
    }

    /// Triggers the watches for one transaction.
    pub fn fire(&mut self, changes: &[Change]) {
        for change in changes {
            let kind = match change.kind {
                ChangeKind::Created => EventKind::NodeCreated,
                ChangeKind::Deleted => EventKind::NodeDeleted,
                ChangeKind::DataChanged => EventKind::NodeDataChanged,
            };
            self.fire_one(kind, &change.path);
            if let Some(parent) = parent_of(&change.path).filter(|_| kind != EventKind::NodeDataChanged) {
                self.fire_one(EventKind::NodeChildrenChanged, parent);
            }
        }
    }

    fn fire_one(&mut self, kind: EventKind, path: &str) {
        let is_own = kind != EventKind::NodeChildrenChanged;
        let has = |path: &str, watch| self.watches.contains(&(path.to_owned(), watch));
        let mut ancestors = std::iter::successors(Some(path), |path| parent_of(path));
        let mut fires =
            has(path, Watch::Persistent) || is_own && ancestors.any(|path| has(path, Watch::Recursive));
        if is_own {
            fires |= self.watches.remove(&(path.to_owned(), Watch::Data));
        }
        if !is_own || kind == EventKind::NodeDeleted {
            fires |= self.watches.remove(&(path.to_owned(), Watch::Children));
        }
        if fires {
            self.due.push((kind, path.to_owned()));
        }
    }

    /// Executes a read, given as its frame after the xid. `None` if its reply does not come from the tree.
    pub fn answer(&mut self, tree: &Tree, bytes: &[u8]) -> Option<Answer> {
        let mut decoder = Decoder::new(bytes);
        let number = decoder.i32("an operation").expect("a request");
        if OPERATION_NUMBERS.contains(&number) || self.is_keeper && number == OpCode::MultiRead.to_i32() {
            return Some(self.answer_keeper(tree, &KeeperRequest::decode(bytes).expect("a request")));
        }
        let op = OpCode::from_i32(number).expect("a known operation");
        let node = |path: &str| tree.node(path).ok_or(ErrorCode::NO_NODE);
        Some(match Request::decode(op, &mut decoder).expect("a request") {
            Request::GetData(read) if read.path == FEATURE_FLAGS_PATH => return None,
            Request::GetAcl(path) => node(&path).and_then(|node| {
                encoded(|out| {
                    Acl::encode_list(node.acl(), out);
                    node.stat().encode(out);
                })
            }),
            Request::GetAllChildrenNumber(path) => {
                node(&path).map(|node| (breadth_first(node).len() as i32).to_be_bytes().to_vec())
            }
            Request::GetEphemerals(prefix) => {
                let prefix = prefix.expect("the script gives one");
                let paths = tree.ephemerals_of(self.session).filter(|path| path.starts_with(&*prefix));
                encoded(|out| reply::put_names(out, paths))
            }
            Request::MultiRead(parts) => encoded(|out| put_multi_read(out, tree, &parts)),
            Request::Sync(path) => encoded(|out| jute::put_text(out, &path.expect("the script gives one"))),
            Request::Ping => Ok(Vec::new()),
            Request::WhoAmI => Ok(self.who_am_i()),
            Request::AddWatch(path, mode) => {
                self.watches.insert((path.into(), [Watch::Persistent, Watch::Recursive][mode as usize]));
                Ok(vec![0; 4])
            }
            Request::CheckWatches(path, kind) => self.find_watches(&path, kind, false),
            Request::RemoveWatches(path, kind) => self.find_watches(&path, kind, true),
            Request::SetWatches(request) => {
                self.restore(tree, &request);
                Ok(Vec::new())
            }
            request => self.read(tree, &request.into()),
        })
    }

    /// Only the length of the list of identities is modelled.
    fn who_am_i(&self) -> Vec<u8> {
        (1 + self.identities.len() as i32).to_be_bytes().to_vec()
    }

    fn find_watches(&mut self, path: &str, kind: i32, removes: bool) -> Answer {
        let is_meant =
            |(own, watch): &(String, Watch)| own == path && (kind == ANY_WATCH || kind == *watch as i32);
        if !self.watches.iter().any(is_meant) {
            return Err(ErrorCode::NO_WATCHER);
        }
        self.watches.retain(|watch| !(removes && is_meant(watch)));
        Ok(Vec::new())
    }

    fn restore(&mut self, tree: &Tree, request: &SetWatchesRequest<'_>) {
        let mut restore = |path: &str, watch, missed| match missed {
            Some(kind) => self.due.push((kind, path.to_owned())),
            None => drop(self.watches.insert((path.to_owned(), watch))),
        };
        let missed = |zxid: Option<_>, kind| match zxid {
            None => Some(EventKind::NodeDeleted),
            Some(zxid) => (zxid > request.relative_zxid).then_some(kind),
        };
        let stat = |path: &str| tree.node(path).map(|node| node.stat());
        for path in &request.data {
            restore(path, Watch::Data, missed(stat(path).map(|stat| stat.mzxid), EventKind::NodeDataChanged));
        }
        for path in &request.exist {
            restore(path, Watch::Data, stat(path).map(|_| EventKind::NodeCreated));
        }
        for path in &request.child {
            restore(
                path,
                Watch::Children,
                missed(stat(path).map(|stat| stat.pzxid), EventKind::NodeChildrenChanged),
            );
        }
    }

    fn answer_keeper(&mut self, tree: &Tree, request: &KeeperRequest<'_>) -> Answer {
        if let KeeperRequest::Alone(operation) = request {
            return self.read(tree, operation);
        }
        encoded(|out| {
            for operation in request.operations() {
                let result = self.read(tree, operation);
                let err = result.as_ref().err().map_or(0, |code| code.0);
                MultiHeader { kind: operation.number(), done: false, err }.encode(out);
                out.extend(result.unwrap_or_default());
            }
            multi::put_end(out);
        })
    }

    /// An exists, a getData or any list.
    fn read(&mut self, tree: &Tree, operation: &KeeperOperation<'_>) -> Answer {
        let (PathWatch { path, watch }, kind) = match &operation.request {
            Request::Exists(read) | Request::GetData(read) => (read, Watch::Data),
            Request::GetChildren(read) | Request::GetChildren2(read) => (read, Watch::Children),
            other => panic!("{other:?} is no read"),
        };
        let node = tree.node(path);
        if *watch && (node.is_some() || matches!(operation.request, Request::Exists(_))) {
            self.watches.insert((path.to_string(), kind));
        }
        let node = node.ok_or(ErrorCode::NO_NODE)?;
        encoded(|out| match (operation.extension, &operation.request) {
            (Extension::ListRecursive { limit }, _) => {
                reply::put_names(out, breadth_first(node).iter().take(limit as usize).map(NodeRef::path));
            }
            (Extension::FilteredList(filter), _) => drop(put_filtered(out, node, filter)),
            (Extension::ListWithData { filter, data, .. }, _) => {
                let children = put_filtered(out, node, filter);
                jute::put_count(out, children.len());
                children.iter().for_each(|child| child.stat().encode(out));
                let with_data = if data { &children[..] } else { &[] };
                jute::put_count(out, with_data.len());
                with_data.iter().for_each(|child| jute::put_buffer(out, child.data()));
            }
            (_, Request::Exists(_)) => node.stat().encode(out),
            (_, Request::GetData(_)) => reply::put_data(out, node.data(), &node.stat()),
            (_, Request::GetChildren(_)) => reply::put_names(out, node.children()),
            _ => drop(put_filtered(out, node, Filter::All)),
        })
    }
}

/// Writes the names of the children that pass `filter`, and the parent's stat. Returns those children.
fn put_filtered<'a>(out: &mut Vec<u8>, parent: NodeRef<'a>, filter: Filter) -> Vec<NodeRef<'a>> {
    let passes = |child: &NodeRef<'_>| {
        filter == Filter::All || (filter == Filter::Ephemeral) == matches!(child.owner(), Owner::Session(_))
    };
    let children = Vec::from_iter(parent.child_nodes().filter(passes));
    reply::put_names(out, children.iter().map(NodeRef::name));
    parent.stat().encode(out);
    children
}

fn breadth_first(top: NodeRef<'_>) -> Vec<NodeRef<'_>> {
    let (mut nodes, mut parents) = (Vec::new(), VecDeque::from([top]));
    while let Some(parent) = parents.pop_front() {
        nodes.extend(parent.child_nodes());
        parents.extend(parent.child_nodes());
    }
    nodes
}

fn put_multi_read(out: &mut Vec<u8>, tree: &Tree, parts: &[Request<'_>]) {
    for part in parts {
        let (Request::GetData(read) | Request::GetChildren(read)) = part else {
            panic!("{part:?} is no part")
        };
        match (tree.node(&read.path), part) {
            (None, _) => multi::put_error(out, ErrorCode::NO_NODE),
            (Some(node), Request::GetData(_)) => multi::put_data(out, node.data(), &node.stat()),
            (Some(node), _) => multi::put_children(out, node.children()),
        }
    }
    multi::put_end(out);
}
