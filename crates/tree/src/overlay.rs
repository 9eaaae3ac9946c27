//! The changes of transactions that are prepared but not yet applied (Java's `outstandingChanges`).
//!
//! The pipeline of a leader or standalone server validates each request against the applied tree with these
//! changes laid over it, so that many requests can be in flight at once.
//!
//! The overlay is a ring buffer with one entry for each change of a znode, in zxid order. Hash chains, newest
//! first, find the entries by path. An entry is removed when its transaction is applied. The entries of a
//! transaction are also its [plan](crate::plan).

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
    /// The number of entries that were removed.
    popped: u64,
    /// The number of the newest entry.
    pushed: u64,
    /// The number of the last entry that [`next_group`](Self::next_group) has returned.
    prefetched_through: u64,
    /// Prepared creations and closings of sessions: true while the session lives.
    sessions: HashMap<SessionId, (Zxid, bool)>,
    session_order: VecDeque<(Zxid, SessionId)>,
    /// An upper bound for the entries that hold a prepared ephemeral.
    ephemeral_entries: usize,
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

    #[inline(always)]
    fn at(&self, number: u64) -> &Linked {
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
    pub(crate) fn put(&mut self, key: Key<'_>, zxid: Zxid, pending: PendingZnode) {
        if let Some(position) = self.find(key).map(|number| self.position(number))
            && let Some(Linked { entry, .. }) = &mut self.ring[position]
            && entry.zxid == zxid
        {
            entry.pending = pending;
            return;
        }
        let (path, action) = (key.path.into(), PlannedAction::Unplanned);
        self.push(Entry { zxid, path, hash: key.hash, action, crc_before: 0, pending });
    }

    /// Adds an entry, which becomes the last one of its path.
    #[inline(always)]
    pub(crate) fn push(&mut self, entry: Entry) {
        if self.pushed - self.popped == self.ring.len() as u64 {
            self.grow();
        }
        self.ephemeral_entries += usize::from(matches!(entry.pending.owner, Owner::Session(_)));
        self.pushed += 1;
        let (position, chain) = (self.position(self.pushed), self.chain(entry.hash));
        let older = std::mem::replace(&mut self.chains[chain], self.pushed);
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
        for number in self.popped + 1..=self.pushed {
            let Linked { entry, .. } = old[number as usize % old.len()].take().expect("a full ring");
            let (position, chain) = (self.position(number), self.chain(entry.hash));
            self.ring[position] =
                Some(Linked { entry, older: std::mem::replace(&mut self.chains[chain], number) });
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

    /// The path of each entry, oldest first.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        (self.popped + 1..=self.pushed).map(|number| &*self.at(number).entry.path)
    }

    /// The prepared ephemerals of a session, in path order.
    pub(crate) fn ephemerals_of(&self, session: SessionId) -> Vec<&str> {
        if self.ephemeral_entries == 0 {
            return Vec::new();
        }
        let is_owned = |pending: &PendingZnode| pending.exists && pending.owner == Owner::Session(session);
        let mut paths: Vec<&str> = (self.popped + 1..=self.pushed)
            .map(|number| &self.at(number).entry)
            .filter(|entry| is_owned(&entry.pending) && self.get(entry.key()).is_some_and(is_owned))
            .map(|entry| &*entry.path)
            .collect();
        paths.sort_unstable();
        paths.dedup();
        paths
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
        if self.popped == self.pushed {
            self.ephemeral_entries = 0;
            if self.ring.len() > CAPACITY_KEPT {
                (self.ring, self.chains) = Default::default();
            }
        }
    }

    /// Removes the entries of the multi `zxid`, of which a part has failed (T33).
    pub(crate) fn roll_back(&mut self, zxid: Zxid) {
        while self.pushed > self.popped
            && let Some(Linked { entry, older }) =
                self.ring[self.position(self.pushed)].take_if(|last| last.entry.zxid == zxid)
        {
            self.chains[self.chain(entry.hash)] = older;
            self.pushed -= 1;
        }
    }

    /// Whether the newest entry belongs to this transaction.
    pub(crate) fn ends_with(&self, zxid: Zxid) -> bool {
        self.pushed > self.popped && self.at(self.pushed).entry.zxid == zxid
    }
}
