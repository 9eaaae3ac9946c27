//! The changes of transactions that are prepared but not yet applied (Java's `outstandingChanges`).
//!
//! The pipeline of a leader or standalone server validates each request against the applied tree with these
//! changes laid over it, so that many requests can be in flight at once.
//!
//! The overlay is a ring buffer with one entry for each change of a znode, in zxid order. Hash chains, newest
//! first, find the entries by path. An entry is removed when its transaction is applied. The entries of a
//! transaction are also its [plan](crate::plan).
//!
//! A second set of chains finds the creates of ephemerals by session. No request visits all entries: with
//! thousands of requests in flight, that would take quadratic time.

use crate::{
    acl::NodeAcl,
    draft::Span,
    owned::Owner,
    znodes::{Bookmark, Key, NodeRef},
};
use bytestring::ByteString;
use hashbrown::HashMap;
use std::collections::VecDeque;
use zkfast_wire::{SessionId, StatPersisted, Zxid};

/// Entries that an empty overlay keeps memory for.
const CAPACITY_KEPT: usize = 1 << 14;
const CAPACITY_MIN: usize = 64;
/// With this many hash chains for each position in the ring, most chains are empty.
const CHAINS_PER_POSITION: usize = 4;

/// The state needed to validate requests on a node that prepared transactions touch.
#[derive(Clone, Debug)]
pub(crate) struct PendingZnode {
    /// False once a delete is prepared.
    pub(crate) exists: bool,
    /// Its `ephemeral_owner` is the stored form of `owner`.
    pub(crate) stat: StatPersisted,
    pub(crate) children: i32,
    pub(crate) data_bytes: usize,
    pub(crate) owner: Owner,
    /// The node's contribution to the digest.
    pub(crate) crc: u32,
    /// The ACL, if a prepared transaction sets one. Otherwise the applied node's ACL applies.
    pub(crate) acl: Option<NodeAcl>,
    /// Where the applied node was found.
    pub(crate) bookmark: Option<Bookmark>,
}

impl PendingZnode {
    /// The state of an applied node.
    #[inline(always)]
    pub(crate) fn of(node: &NodeRef<'_>, bookmark: Bookmark) -> Self {
        Self {
            exists: true,
            stat: node.persisted(),
            children: node.num_children(),
            data_bytes: node.data_bytes(),
            owner: node.owner(),
            crc: node.crc(),
            acl: None,
            bookmark: Some(bookmark),
        }
    }
}

/// The action taken when an entry is applied. Spans are those of the transaction's record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PlannedAction {
    /// The transaction has no plan, and is applied from its record.
    Unplanned,
    /// The next entry creates or deletes a child of this node.
    Parent,
    Create {
        data: Span,
        /// Whether the answer has a stat.
        has_stat: bool,
    },
    Delete,
    SetData {
        data: Span,
    },
    Check,
}

/// One change of one znode.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) zxid: Zxid,
    pub(crate) path: ByteString,
    pub(crate) hash: u64,
    pub(crate) action: PlannedAction,
    /// The node's previous contribution to the digest.
    pub(crate) crc_before: u32,
    /// The node afterwards.
    pub(crate) pending: PendingZnode,
}

impl Entry {
    /// An entry for a znode whose CRC the transaction has not changed yet.
    #[inline(always)]
    pub(crate) fn new(
        zxid: Zxid,
        path: ByteString,
        hash: u64,
        action: PlannedAction,
        pending: PendingZnode,
    ) -> Self {
        Self { zxid, path, hash, action, crc_before: pending.crc, pending }
    }

    pub(crate) fn key(&self) -> Key<'_> {
        Key { path: &self.path, hash: self.hash }
    }

    /// The owner of the ephemeral that this entry creates, if it creates one.
    #[inline(always)]
    fn creating_session(&self) -> Option<SessionId> {
        match (self.action, self.pending.owner) {
            (PlannedAction::Create { .. }, Owner::Session(session)) => Some(session),
            _ => None,
        }
    }
}

/// An entry in its hash chain.
struct Linked {
    entry: Entry,
    /// The number of the next older entry in the chain.
    older: u64,
}

/// The prepared, not yet applied changes.
///
/// Entries are numbered from 1. A chain ends at the first number up to `popped`, so removing an entry needs
/// no unlinking.
#[derive(Default)]
pub(crate) struct Overlay {
    /// The entries, each at its number modulo the length, which is 0 or a power of two.
    ring: Box<[Option<Linked>]>,
    /// By the low bits of a path's hash: the number of the chain's newest entry.
    chains: Box<[u64]>,
    /// The chains of the entries that create ephemerals, one for each position in the ring. By a hash of the
    /// session: the number of the chain's newest entry.
    session_chains: Box<[u64]>,
    /// By the position of such an entry: the number of the next older one in its chain. It is kept apart
    /// from the ring, so that other writes do not pay for it.
    older_of_session: Box<[u64]>,
    /// The number of entries that were removed.
    popped: u64,
    /// The number of the newest entry.
    pushed: u64,
    /// The number of the last entry that [`next_group`](Self::next_group) has returned.
    prefetched_through: u64,
    /// Prepared creations and closings of sessions: true while the session lives.
    sessions: HashMap<SessionId, (Zxid, bool)>,
    session_order: VecDeque<(Zxid, SessionId)>,
    /// The work of all searches, in entries.
    #[cfg(test)]
    visits: std::cell::Cell<usize>,
}

impl Overlay {
    /// The number of nodes with prepared changes. Visits all entries.
    pub(crate) fn len(&self) -> usize {
        (self.popped + 1..=self.pushed)
            .filter(|number| self.find(self.at(*number).entry.key()) == Some(*number))
            .count()
    }

    #[inline(always)]
    fn position(&self, number: u64) -> usize {
        number as usize & self.ring.len().wrapping_sub(1)
    }

    #[inline(always)]
    fn chain(&self, hash: u64) -> usize {
        hash as usize & self.chains.len().wrapping_sub(1)
    }

    /// Session ids are consecutive, and Fibonacci hashing spreads such numbers evenly.
    fn session_chain(&self, session: SessionId) -> usize {
        let hash = session.0.cast_unsigned().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((u128::from(hash) * self.session_chains.len() as u128) >> u64::BITS) as usize
    }

    #[inline(always)]
    fn at(&self, number: u64) -> &Linked {
        #[cfg(test)]
        self.visits.update(|visits| visits + 1);
        self.ring[self.position(number)].as_ref().expect("an entry that has not left")
    }

    /// The pending state of a node, if any.
    #[inline(always)]
    pub(crate) fn get(&self, key: Key<'_>) -> Option<&PendingZnode> {
        self.find(key).map(|number| &self.at(number).entry.pending)
    }

    /// The number of a path's last entry.
    #[inline(always)]
    fn find(&self, key: Key<'_>) -> Option<u64> {
        let mut number = *self.chains.get(self.chain(key.hash))?;
        while number > self.popped {
            let Linked { entry, older } = self.at(number);
            if entry.hash == key.hash && *entry.path == *key.path {
                return Some(number);
            }
            number = *older;
        }
        None
    }

    /// Records that transaction `zxid`, which has no plan, leaves the node as `pending`.
    pub(crate) fn put(&mut self, (path, hash): (ByteString, u64), zxid: Zxid, pending: PendingZnode) {
        self.push(Entry::new(zxid, path, hash, PlannedAction::Unplanned, pending));
    }

    /// Adds an entry, which becomes the last one of its path.
    #[inline(always)]
    pub(crate) fn push(&mut self, entry: Entry) {
        if self.pushed - self.popped == self.ring.len() as u64 {
            self.grow();
        }
        self.pushed += 1;
        self.link(self.pushed, entry);
    }

    /// Stores an entry, as the newest of its chains.
    #[inline(always)]
    fn link(&mut self, number: u64, entry: Entry) {
        let (position, chain) = (self.position(number), self.chain(entry.hash));
        if let Some(session) = entry.creating_session() {
            let newest = &mut self.session_chains[self.session_chain(session)];
            self.older_of_session[position] = std::mem::replace(newest, number);
        }
        let older = std::mem::replace(&mut self.chains[chain], number);
        // The position is free, so nothing leaks. An assignment would build the entry elsewhere first, in
        // case dropping the old value panics.
        std::mem::forget(self.ring[position].replace(Linked { entry, older }));
        zkfast_mvcc::prefetch_next_write(&self.ring[position]);
    }

    #[cold]
    fn grow(&mut self) {
        let capacity = (2 * self.ring.len()).max(CAPACITY_MIN);
        let mut old = std::mem::replace(&mut self.ring, (0..capacity).map(|_| None).collect());
        self.chains = vec![0; capacity * CHAINS_PER_POSITION].into();
        (self.session_chains, self.older_of_session) = (vec![0; capacity].into(), vec![0; capacity].into());
        for number in self.popped + 1..=self.pushed {
            let Linked { entry, .. } = old[number as usize % old.len()].take().expect("a full ring");
            self.link(number, entry);
        }
    }

    #[inline(always)]
    pub(crate) fn oldest(&self) -> Option<&Entry> {
        Some(&self.ring.get(self.position(self.popped + 1))?.as_ref()?.entry)
    }

    /// The next entries to prefetch: up to `count` of the oldest. `None` if an earlier call returned the
    /// oldest.
    #[inline(always)]
    pub(crate) fn next_group(&mut self, count: u64) -> Option<impl Iterator<Item = &Entry>> {
        if self.popped < self.prefetched_through {
            return None;
        }
        self.prefetched_through = self.pushed.min(self.popped + count);
        Some((self.popped..self.prefetched_through).map(|before| &self.at(before + 1).entry))
    }

    /// Prefetches the start of the chain for this hash.
    #[inline(always)]
    pub(crate) fn prefetch(&self, hash: u64) {
        if let Some(chain) = self.chains.get(self.chain(hash)) {
            zkfast_mvcc::prefetch(chain);
        }
    }

    /// Removes the oldest entry, which is being applied. Panics if there is none.
    #[inline(always)]
    pub(crate) fn pop(&mut self) -> Entry {
        self.popped += 1;
        let Some(Linked { entry, .. }) = self.ring[self.position(self.popped)].take() else {
            panic!("the overlay is empty");
        };
        entry
    }

    /// `Some(true)` if the session's last prepared transaction creates it, and `Some(false)` if it closes it.
    #[inline(always)]
    pub(crate) fn is_session_alive(&self, session: SessionId) -> Option<bool> {
        if self.sessions.is_empty() {
            return None;
        }
        self.sessions.get(&session).map(|&(_, alive)| alive)
    }

    /// Records that transaction `zxid` creates or closes a session.
    pub(crate) fn put_session(&mut self, session: SessionId, zxid: Zxid, alive: bool) {
        self.sessions.insert(session, (zxid, alive));
        self.session_order.push_back((zxid, session));
    }

    /// The numbers of a chain's entries, newest first.
    fn walk(&self, newest: Option<&u64>, older: impl Fn(u64) -> u64) -> impl Iterator<Item = u64> {
        let pending = |number: u64| (number > self.popped).then_some(number);
        std::iter::successors(newest.copied().and_then(pending), move |number| pending(older(*number)))
    }

    /// The paths of the ephemerals whose creation by this session is prepared. A later entry may delete or
    /// replace them.
    pub(crate) fn ephemerals_created_by(&self, session: SessionId) -> impl Iterator<Item = &ByteString> {
        let newest = self.session_chains.get(self.session_chain(session));
        self.walk(newest, |number| self.older_of_session[self.position(number)])
            .map(|number| &self.at(number).entry)
            .filter(move |entry| entry.creating_session() == Some(session))
            .map(|entry| &entry.path)
    }

    /// The paths of the children that plans create or delete below `parent`, newest first. Every other
    /// entry that is visited yields `None`, so that the caller can limit the work.
    pub(crate) fn changed_children(&self, parent: Key<'_>) -> impl Iterator<Item = Option<&str>> {
        let newest = self.chains.get(self.chain(parent.hash));
        self.walk(newest, |number| self.at(number).older).map(move |number| {
            let Entry { action, path, .. } = &self.at(number).entry;
            let is_parent = matches!(action, PlannedAction::Parent) && **path == *parent.path;
            is_parent.then(|| &*self.at(number + 1).entry.path)
        })
    }

    /// Removes the entries up to transaction `zxid`, which has been applied.
    #[inline]
    pub(crate) fn remove_applied(&mut self, zxid: Zxid) {
        let is_next_later = self.oldest().is_some_and(|next| next.zxid > zxid);
        if !is_next_later || !self.session_order.is_empty() {
            self.drop_through(zxid);
        }
    }

    fn drop_through(&mut self, zxid: Zxid) {
        while self.oldest().is_some_and(|oldest| oldest.zxid <= zxid) {
            self.pop();
        }
        while let Some((touched, session)) = self.session_order.pop_front_if(|(touched, _)| *touched <= zxid)
        {
            if self.sessions.get(&session).is_some_and(|&(last, _)| last == touched) {
                self.sessions.remove(&session);
            }
        }
        if self.popped == self.pushed && self.ring.len() > CAPACITY_KEPT {
            (self.ring, self.chains, self.session_chains, self.older_of_session) = Default::default();
        }
    }

    /// Removes the entries of the multi `zxid`, of which a part has failed (T33).
    pub(crate) fn roll_back(&mut self, zxid: Zxid) {
        while self.pushed > self.popped
            && let Some(Linked { entry, older }) =
                self.ring[self.position(self.pushed)].take_if(|last| last.entry.zxid == zxid)
        {
            self.chains[self.chain(entry.hash)] = older;
            if let Some(session) = entry.creating_session() {
                self.session_chains[self.session_chain(session)] =
                    self.older_of_session[self.position(self.pushed)];
            }
            self.pushed -= 1;
        }
    }

    /// Whether the newest entry belongs to this transaction.
    pub(crate) fn ends_with(&self, zxid: Zxid) -> bool {
        self.pushed > self.popped && self.at(self.pushed).entry.zxid == zxid
    }
}

#[cfg(test)]
mod tests {
    use crate::{Tree, TreeConfig, WriteRequest};
    use bytes::{Bytes, BytesMut};
    use zkfast_wire::{
        Acl, OpCode, Request, SessionId, Txn, TxnHeader, Zxid, keeper::KeeperOperation,
        request::CreateRequest,
    };

    const SESSIONS: i64 = 500;
    const OWNED: usize = 6;
    /// A change looks its znode up a few times, and some of the hash chains are not empty.
    const VISITS_PER_ZNODE_MAX: usize = 20;

    fn header(tree: &Tree, session: i64, kind: OpCode) -> TxnHeader {
        let zxid = Zxid(tree.last_prepared.0 + 1);
        TxnHeader { session: SessionId(session), cxid: 0, zxid, time_ms: 0, kind }
    }

    fn prepare(tree: &mut Tree, session: i64, request: &Request<'_>) -> Bytes {
        let TxnHeader { session, cxid, zxid, time_ms, kind: op } = header(tree, session, request.op());
        let (write, mut record) =
            (WriteRequest { session, cxid, zxid, time_ms, op, request, identities: &[] }, BytesMut::new());
        assert!(tree.prepare(&write, &mut record).error.is_ok());
        record.freeze()
    }

    fn create(path: String, flags: i32) -> Request<'static> {
        let acl = Some(vec![Acl::OPEN]);
        Request::Create(
            OpCode::Create,
            CreateRequest { path: path.into(), data: None, acl, flags, ttl_ms: None },
        )
    }

    fn owned_paths(session: i64) -> impl Iterator<Item = String> {
        (0..OWNED).map(move |number| format!("/{session}/{number}"))
    }

    /// Each session has a parent with its ephemerals. The first `applied_count` of each are applied, and the
    /// others pending. Before each pending one, a multi that creates an ephemeral has failed.
    fn crowded_tree(applied_count: usize) -> Tree {
        let mut tree = Tree::new(TreeConfig::default());
        for session in 1..=SESSIONS {
            let owned = owned_paths(session).take(applied_count).map(|path| create(path, 1));
            for request in
                [Request::CreateSession(1), create(format!("/{session}"), 0)].into_iter().chain(owned)
            {
                let record = prepare(&mut tree, session, &request);
                tree.apply(&record).unwrap();
            }
        }
        for session in 1..=SESSIONS {
            for path in owned_paths(session).skip(applied_count) {
                prepare(&mut tree, session, &Request::Multi(vec![create("/twice".into(), 1); 2]));
                prepare(&mut tree, session, &create(path, 1));
            }
        }
        tree.overlay.visits.take();
        tree
    }

    #[track_caller]
    fn assert_visits_are_linear(tree: &Tree) {
        let visits_per_znode = tree.overlay.visits.get() / (SESSIONS as usize * OWNED);
        assert!(
            visits_per_znode <= VISITS_PER_ZNODE_MAX,
            "{visits_per_znode} entries for each deleted znode"
        );
    }

    /// Danger: sessions that end together take quadratic time, or leave their pending ephemerals unlisted.
    #[test]
    fn close_visits_only_the_entries_of_its_session() {
        for applied_count in [0, OWNED / 2, OWNED] {
            let mut tree = crowded_tree(applied_count);
            for session in 1..=SESSIONS {
                let record = prepare(&mut tree, session, &Request::CloseSession);
                let paths = Some(owned_paths(session).map(Into::into).collect());
                assert_eq!(Txn::decode_record(&record).unwrap().1, Txn::CloseSession { paths });
            }
            assert_visits_are_linear(&tree);
        }
    }

    /// Danger: each recursive remove searches all pending changes for the children that are not applied yet.
    #[test]
    fn recursive_remove_visits_only_the_entries_of_its_subtree() {
        for applied_count in [0, OWNED / 2, OWNED] {
            let mut tree = crowded_tree(applied_count);
            for session in 1..=SESSIONS {
                let (top, header) = (format!("/{session}"), header(&tree, session, OpCode::Multi));
                let remove = KeeperOperation::remove_recursive(&top, u32::MAX);
                tree.prepare_keeper(&header, &[remove], &[], &mut BytesMut::new());
                assert!(tree.prepared_znode(&top).is_none());
            }
            assert_visits_are_linear(&tree);
        }
    }
}
