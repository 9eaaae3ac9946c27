//! The zxids in a member's log, and how far they are committed and applied.

use crate::{
    effect::Effect,
    tail::{Run, Tail},
};
use bytes::Bytes;
use zkfast_mutation::Mutation;
use zkfast_wire::Zxid;

/// Positions in the log. Each field is described at the method that returns it.
#[derive(Clone, Debug)]
pub(crate) struct LogPositions {
    tail: Tail,
    committed: Zxid,
    proven: Zxid,
    /// The value of `proven` at startup, before [`Self::limit_proven`] lowered it. A truncation lowers it
    /// too.
    recorded: Zxid,
    replayed: Zxid,
    cheap_from: Zxid,
    near_from: Zxid,
    /// The last reconfig that was appended.
    last_reconfig: Option<(Zxid, Bytes)>,
}

impl LogPositions {
    pub(super) fn new(tail: Tail, proven: Zxid) -> Self {
        let replayed = tail.appended();
        Self {
            tail,
            committed: Zxid::ZERO,
            proven,
            recorded: proven,
            replayed,
            cheap_from: Zxid(i64::MAX),
            near_from: Zxid(i64::MIN),
            last_reconfig: None,
        }
    }

    pub(crate) const fn tail(&self) -> &Tail {
        &self.tail
    }

    /// The last transaction handed to the log.
    #[inline]
    pub(crate) fn appended(&self) -> Zxid {
        self.tail.appended()
    }

    /// The last transaction that survives a crash.
    #[inline]
    pub(crate) fn durable(&self) -> Zxid {
        self.tail.durable()
    }

    /// The last transaction known to be committed; 0 after a restart.
    pub(crate) const fn committed(&self) -> Zxid {
        self.committed
    }

    /// The last transaction known to be committed, also across restarts. A learner never discards it: a leader can lack it only
    /// if disks were lost, and then this may be the last copy.
    pub(crate) const fn proven(&self) -> Zxid {
        self.proven
    }

    /// As [`Self::proven`], but without the limit of [`Self::limit_proven`].
    pub(crate) fn known_committed(&self) -> Zxid {
        self.proven.max(self.recorded)
    }

    /// The last transaction handed to the driver to apply.
    pub(crate) const fn replayed(&self) -> Zxid {
        self.replayed
    }

    /// The records after this zxid are cheaper to send than a snapshot.
    pub(crate) const fn cheap_from(&self) -> Zxid {
        self.cheap_from
    }

    pub(crate) const fn set_cheap_from(&mut self, zxid: Zxid) {
        self.cheap_from = zxid;
    }

    /// The records after this zxid are so few bytes that live traffic may wait for them on a link.
    pub(crate) const fn near_from(&self) -> Zxid {
        self.near_from
    }

    pub(crate) const fn set_near_from(&mut self, zxid: Zxid) {
        self.near_from = zxid;
    }

    /// The record of `zxid`, if that transaction is the last reconfig.
    pub(crate) fn reconfig_at(&self, zxid: Zxid) -> Option<&Bytes> {
        self.last_reconfig.as_ref().filter(|(last, _)| *last == zxid).map(|(_, record)| record)
    }

    /// Whether a history that ends at `zxid` lacks a transaction that is known to be committed.
    ///
    /// An Apache leader that has proposed nothing yet names its snapshot after the start of its epoch (counter 0), although the last
    /// transaction in it is older. After such a snapshot, a zxid of an earlier epoch proves no loss. The driver compares the
    /// contents instead (`Event::Foreign`), because a TRUNC below a snapshot leads to a SNAP.
    pub(crate) fn would_lose_commits(&self, zxid: Zxid) -> bool {
        let is_epoch_start = self.proven.counter() == 0 && self.proven <= self.tail.floor();
        zxid < self.proven && !(is_epoch_start && zxid.epoch() < self.proven.epoch())
    }

    #[inline]
    pub(super) fn append(&mut self, zxid: Zxid) {
        self.tail.append(zxid);
    }

    /// None of these transactions may be a reconfig.
    pub(crate) fn append_run(&mut self, run: Run) {
        self.tail.append_run(run);
    }

    pub(super) fn note_reconfig(&mut self, zxid: Zxid, record: Bytes) {
        self.last_reconfig = Some((zxid, record));
    }

    /// The log is durable through `zxid`. Returns false for a stale completion.
    pub(crate) fn flushed(&mut self, zxid: Zxid) -> bool {
        self.tail.flushed(zxid)
    }

    pub(crate) fn purge(&mut self, floor: Zxid) {
        self.tail.purge(floor);
    }

    pub(crate) fn commit(&mut self, through: Zxid, effects: &mut Vec<Effect>) {
        assert!(through <= self.appended(), "{through} committed, {} appended", self.appended());
        assert!(through >= self.committed, "commits are in order");
        self.committed = through;
        self.proven = self.proven.max(through);
        self.replayed = self.replayed.max(through);
        effects.push(Effect::Commit { through });
    }

    /// The injected fault [`Mutation::CommitBeyondLeader`]: applies the whole log when only `zxid` is committed.
    pub(crate) fn commit_beyond(&mut self, zxid: Zxid, effects: &mut Vec<Effect>) {
        assert!(Mutation::CommitBeyondLeader.is_on());
        self.commit(self.appended(), effects);
        self.committed = zxid;
    }

    pub(crate) fn replay(&mut self, through: Zxid, effects: &mut Vec<Effect>) {
        assert!(through <= self.appended());
        if through > self.replayed {
            self.replayed = through;
            effects.push(Effect::Replay { through });
        }
    }

    /// The log was truncated after `zxid`. The learner has checked [`Self::would_lose_commits`] before.
    pub(crate) fn truncate(&mut self, zxid: Zxid) {
        self.tail.truncate(zxid);
        self.replayed = self.replayed.min(zxid);
        self.committed = self.committed.min(zxid);
        self.proven = self.proven.min(zxid);
        self.recorded = self.recorded.min(zxid);
    }

    /// With `forceSync=no`, a leader may lack commits after `zxid` although no disk was lost. So this member
    /// stops protecting them.
    pub(crate) fn limit_proven(&mut self, zxid: Zxid) {
        self.proven = self.proven.min(zxid).max(self.committed);
    }

    /// An operator has accepted that committed transactions are lost.
    pub(crate) const fn forget_commits(&mut self) {
        (self.committed, self.proven, self.recorded) = (Zxid::ZERO, Zxid::ZERO, Zxid::ZERO);
    }

    /// A snapshot at `zxid` has replaced the log.
    pub(super) fn replace(&mut self, zxid: Zxid) {
        self.tail = Tail::recovered(zxid);
        self.replayed = zxid;
        self.committed = self.committed.min(zxid);
        self.proven = self.proven.min(zxid);
        self.recorded = self.proven;
    }

    pub(super) fn check(&self) {
        self.tail.check();
        assert!(self.committed <= self.proven);
        assert!(self.known_committed() <= self.appended());
        assert!(self.replayed <= self.appended());
    }
}
