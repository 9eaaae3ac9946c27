//! Closes a session that has very many ephemerals.
//!
//! The close stays one transaction. With several, a leader that failed between them would leave a live
//! session without some of its locks. So the transaction is made cheap: nothing is prepared for each znode,
//! and applying it copies no path.

use crate::{Change, ChangeKind, Changes, Tree, owned::Owner};
use bytestring::ByteString;
use std::iter::Peekable;
use zkfast_wire::{OpCode, SessionId, TxnHeader, Zxid, jute};

/// The most bytes of paths that the record lists. Every server, also Apache's, deletes the session's other
/// ephemerals too (P18).
const LISTED_BYTES_MAX: usize = 1 << 20;

/// The number of znodes that are prefetched together.
const PREFETCHED: usize = 32;

impl Tree {
    /// How many ephemerals a session owns.
    pub fn ephemerals_count_of(&self, session: SessionId) -> usize {
        self.owned.count_of(session)
    }

    /// The applied ephemerals of a session, without those that a prepared transaction deletes or replaces.
    fn remaining_ephemerals(&self, session: SessionId) -> impl Iterator<Item = &str> {
        self.owned.ephemerals(session).filter(move |path| {
            let pending = self.overlay.get(self.znodes.key(path));
            pending.is_none_or(|pending| pending.exists && pending.owner == Owner::Session(session))
        })
    }

    /// Appends the record of a closeSession to `out`, in a time that does not grow with the session's ephemerals.
    ///
    /// Its changes are not tracked, and the record has no digest. So **nothing may be prepared after it** until every prepared
    /// transaction is applied or discarded.
    ///
    /// # Panics
    /// If zxids do not rise.
    pub fn prepare_large_close(
        &mut self,
        session: SessionId,
        cxid: i32,
        zxid: Zxid,
        time_ms: i64,
        out: &mut Vec<u8>,
    ) {
        assert!(zxid > self.last_prepared, "each transaction has a zxid of its own");
        self.last_prepared = zxid;
        TxnHeader { session, cxid, zxid, time_ms, kind: OpCode::CloseSession }.encode(out);
        let bytes_max = LISTED_BYTES_MAX.min(self.config.list_bytes_max());
        let mut bytes = 0;
        let fits = |path: &&str| {
            bytes += 4 + path.len();
            bytes <= bytes_max
        };
        jute::put_names(out, self.remaining_ephemerals(session).take_while(fits));
        self.overlay.put_session(session, zxid, false);
    }

    /// Deletes those of a closed session's ephemerals that still exist.
    pub(crate) fn delete_ephemerals(
        &mut self,
        mut paths: Peekable<impl Iterator<Item = Box<str>>>,
        zxid: Zxid,
        changes: &mut Changes,
    ) {
        let mut group: Vec<Box<str>> = Vec::new();
        while paths.peek().is_some() {
            group.extend(paths.by_ref().take(PREFETCHED));
            self.znodes.prefetch(group.iter().map(|path| path.as_bytes()));
            for path in group.drain(..) {
                self.delete_descendants(zxid, &path);
                if let Some((acl, parent_acl)) = self.delete_node(zxid, &path) {
                    let path = ByteString::from(path);
                    changes.push(Change { path, kind: ChangeKind::Deleted, acl, parent_acl });
                }
            }
        }
    }
}
