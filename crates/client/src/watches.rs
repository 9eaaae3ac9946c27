//! The watches that a session has set, so that it can set them again on its next connection.

use crate::event::RemovedWatch;
use std::{borrow::Cow, collections::BTreeSet};
use zkfast_wire::{
    ErrorCode, EventKind, Request, Zxid,
    request::SetWatchesRequest,
    watch::{AddWatchMode, WatcherKind},
};

/// Bytes of paths in one setWatches request, well below any server's `jute.maxbuffer` (ZOOKEEPER-706).
const SET_WATCHES_BYTES: usize = 128 << 10;

/// The five lists of paths in a setWatches2 request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum WatchList {
    Data,
    Exist,
    Child,
    Persistent,
    Recursive,
}

/// The change that a request makes to the watches if the server accepts it.
#[derive(Debug)]
pub(crate) enum WatchChange {
    Add(WatchList, String),
    Remove(WatcherKind, String),
}

impl WatchChange {
    pub(crate) fn of(request: &Request<'_>) -> Option<Self> {
        let (list, path) = match request {
            Request::GetData(read) if read.watch => (WatchList::Data, &read.path),
            Request::Exists(read) if read.watch => (WatchList::Exist, &read.path),
            Request::GetChildren(read) | Request::GetChildren2(read) if read.watch => {
                (WatchList::Child, &read.path)
            }
            Request::AddWatch(path, mode) => match AddWatchMode::from_i32(*mode)? {
                AddWatchMode::Persistent => (WatchList::Persistent, path),
                AddWatchMode::PersistentRecursive => (WatchList::Recursive, path),
            },
            Request::RemoveWatches(path, kind) => {
                return Some(Self::Remove(WatcherKind::from_i32(*kind)?, path.to_string()));
            }
            _ => return None,
        };
        Some(Self::Add(list, path.to_string()))
    }
}

#[derive(Debug, Default)]
pub(crate) struct WatchSet(BTreeSet<(WatchList, String)>);

impl WatchSet {
    /// Records the watch of a request that was answered with `code`.
    pub(crate) fn add(&mut self, list: WatchList, path: String, code: ErrorCode) {
        let list = match (list, code) {
            (WatchList::Exist, ErrorCode::OK) => WatchList::Data,
            (WatchList::Exist, ErrorCode::NO_NODE) | (_, ErrorCode::OK) => list,
            _ => return,
        };
        self.0.insert((list, path));
    }

    /// Forgets the watches of this kind, and returns the kinds that existed.
    pub(crate) fn remove(&mut self, kind: WatcherKind, path: &str) -> Vec<RemovedWatch> {
        let lists = [
            (WatchList::Data, WatcherKind::Data, RemovedWatch::Data),
            (WatchList::Exist, WatcherKind::Data, RemovedWatch::Data),
            (WatchList::Child, WatcherKind::Children, RemovedWatch::Children),
            (WatchList::Persistent, WatcherKind::Persistent, RemovedWatch::Persistent),
            (WatchList::Recursive, WatcherKind::PersistentRecursive, RemovedWatch::Persistent),
        ];
        let mut removed = Vec::new();
        for (list, its_kind, report) in lists {
            if [its_kind, WatcherKind::Any].contains(&kind) && self.0.remove(&(list, path.to_owned())) {
                removed.push(report);
            }
        }
        removed.dedup();
        removed
    }

    /// Forgets the one-shot watches that this event has used up.
    pub(crate) fn fired(&mut self, kind: EventKind, path: &str) {
        if kind != EventKind::NodeChildrenChanged {
            self.remove(WatcherKind::Data, path);
        }
        if matches!(kind, EventKind::NodeChildrenChanged | EventKind::NodeDeleted) {
            self.remove(WatcherKind::Children, path);
        }
    }

    /// The requests that set all watches again.
    pub(crate) fn requests(&self, relative_zxid: Zxid) -> Vec<Request<'_>> {
        let mut requests: Vec<SetWatchesRequest<'_>> = Vec::new();
        let mut bytes = SET_WATCHES_BYTES;
        for (list, path) in &self.0 {
            if bytes >= SET_WATCHES_BYTES {
                requests.push(SetWatchesRequest { relative_zxid, ..SetWatchesRequest::default() });
                bytes = 0;
            }
            bytes += size_of::<i32>() + path.len();
            let request = requests.last_mut().expect("the first path starts one");
            let paths = match list {
                WatchList::Data => &mut request.data,
                WatchList::Exist => &mut request.exist,
                WatchList::Child => &mut request.child,
                WatchList::Persistent => &mut request.persistent,
                WatchList::Recursive => &mut request.persistent_recursive,
            };
            paths.push(Cow::Borrowed(path));
        }
        requests.into_iter().map(Request::SetWatches).collect()
    }
}
