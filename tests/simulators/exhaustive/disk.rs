//! A model of one server's files and of their damage.

use bytes::Bytes;
use zkfast_wire::{Epoch, Zxid};
use zkfast_zab::{FileFindings, Health, RecoveredHistory, Tail};

/// A transaction.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Write {
    pub zxid: Zxid,
    /// Unique in a run, even if the zxid is not.
    pub id: u8,
    /// The [`Data::flaw`] of the leader that proposed it.
    pub digest: u8,
}

impl Write {
    pub fn record(self) -> Bytes {
        Bytes::copy_from_slice(&[self.id, self.digest])
    }

    pub fn decode(zxid: Zxid, record: &[u8]) -> Self {
        Self { zxid, id: record[0], digest: record[1] }
    }
}

/// A history, and the tree that it leads to.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Data {
    pub writes: Vec<Write>,
    /// 0 for a sound tree. Each fault has its own number, so two wrong trees are equal only if one is a copy.
    pub flaw: u8,
}

impl Data {
    pub fn last(&self) -> Zxid {
        self.writes.last().map_or(Zxid::ZERO, |write| write.zxid)
    }

    pub fn through(&self, zxid: Zxid) -> &[Write] {
        &self.writes[..self.writes.partition_point(|write| write.zxid <= zxid)]
    }
}

/// The tree's `digest_comparison`.
#[derive(Clone, Copy, Hash, Debug)]
pub struct Comparison {
    /// The last transaction applied.
    pub zxid: Zxid,
    pub difference: Option<(Zxid, i64)>,
}

impl Comparison {
    pub fn apply(&mut self, data: &Data, through: Zxid) {
        for write in data.through(through).iter().skip(data.through(self.zxid).len()) {
            let after = self.difference.map_or(self.zxid, |(after, _)| after);
            let delta = i64::from(data.flaw) - i64::from(write.digest);
            *self = Self { zxid: write.zxid, difference: (delta != 0).then_some((after, delta)) };
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Damage {
    Wiped,
    /// `version-2` is gone, and `zkfast.member` remains.
    DataDeleted,
    /// The log ends one record before `committedZxid`.
    ShortLog,
    /// Recovery fails. The epoch files and a trace of the last zxid remain.
    UnreadableLog,
    UnreadableEpoch,
    /// The tree contradicts the digests in the log.
    WrongTree,
    /// The tree is wrong, and no log is left to show that.
    HiddenWrongTree,
}

#[derive(Clone, Default, Debug)]
pub struct Disk {
    pub data: Data,
    /// The zxid of the snapshot. The log has the later writes.
    pub floor: Zxid,
    pub durable: Zxid,
    pub accepted: Option<Epoch>,
    pub current: Option<Epoch>,
    /// The file `zkfast.member`.
    pub has_joined: bool,
    /// The file `committedZxid`.
    pub committed: Zxid,
    /// The file `memberState`.
    pub health: Option<Health>,
    pub is_loss_accepted: bool,
    pub has_diverged: bool,
    /// The last zxid in a log that cannot be replayed.
    pub unreadable: Option<Zxid>,
    pub contradicts_log: bool,
    /// For the invariants only: files were lost, and this server has joined no epoch since.
    pub has_lost_files: bool,
}

impl Disk {
    pub fn is_empty(&self) -> bool {
        self.current.is_none() && self.data.writes.is_empty()
    }

    pub fn has_intact(&self, write: &Write) -> bool {
        self.data.flaw == 0 && self.data.through(self.durable).contains(write)
    }

    /// Whether the log has a digest that matches the tree, directly before the first one that does not.
    pub fn disproves_a_leader(&self) -> bool {
        let mut logged = self.data.writes.iter().filter(|write| write.zxid > self.floor);
        logged.position(|write| write.digest != self.data.flaw) > Some(0)
    }

    pub fn truncate(&mut self, zxid: Zxid) {
        self.data.writes.retain(|write| write.zxid <= zxid);
        self.durable = self.data.last();
    }

    pub fn install(&mut self, data: Data) {
        (self.floor, self.durable, self.data) = (data.last(), data.last(), data);
        (self.unreadable, self.contradicts_log, self.has_diverged) = (None, false, false);
    }

    pub fn store_health(&mut self, health: Health) {
        let stored = (!health.is_plain()).then_some(health);
        if std::mem::replace(&mut self.health, stored) != stored {
            self.is_loss_accepted = health.consent_ms.is_some();
        }
    }

    pub fn can_suffer(&self, damage: Damage) -> bool {
        match damage {
            Damage::Wiped | Damage::DataDeleted => self.accepted.is_some() || !self.is_empty(),
            Damage::ShortLog => self.committed.min(self.durable) > self.floor,
            Damage::UnreadableLog => self.durable > Zxid::ZERO,
            Damage::UnreadableEpoch => self.accepted.is_some() && self.current.is_some(),
            Damage::WrongTree => self.data.flaw == 0 && self.durable > self.floor,
            Damage::HiddenWrongTree => self.data.flaw == 0 && self.durable > Zxid::ZERO,
        }
    }

    /// `flaw` is the number for a tree that becomes wrong.
    pub fn suffer(&mut self, damage: Damage, flaw: u8) {
        match damage {
            Damage::Wiped => *self = Self::default(),
            Damage::DataDeleted => *self = Self { has_joined: self.has_joined, ..Self::default() },
            Damage::ShortLog => self.truncate(Zxid(self.committed.min(self.durable).0 - 1)),
            Damage::UnreadableLog => {
                self.unreadable = Some(std::mem::take(&mut self.data).last());
                (self.floor, self.durable) = (Zxid::ZERO, Zxid::ZERO);
            }
            Damage::UnreadableEpoch => self.accepted = None,
            Damage::WrongTree => (self.data.flaw, self.contradicts_log) = (flaw, true),
            Damage::HiddenWrongTree => (self.data.flaw, self.floor) = (flaw, self.durable),
        }
        self.has_lost_files |= !matches!(damage, Damage::WrongTree | Damage::HiddenWrongTree);
    }

    /// Loads the snapshot and replays the log.
    pub fn replay(&self) -> Comparison {
        let mut comparison = Comparison { zxid: self.floor, difference: None };
        comparison.apply(&self.data, self.data.last());
        comparison
    }

    /// Has the product judge these files.
    pub fn examine(&mut self) -> (RecoveredHistory, Health) {
        let last = self.data.last();
        let logged = self.data.writes.iter().map(|write| write.zxid).filter(|zxid| *zxid > self.floor);
        let tail = Tail::with_records(self.floor, logged);
        let stored = self.health.unwrap_or_default();
        let findings = FileFindings {
            stored: stored.with_consent(stored.consent_ms.or(self.is_loss_accepted.then_some(0))),
            committed: self.committed,
            trace: self.unreadable,
            has_joined: self.has_joined,
            is_snapshot_wrong: self.contradicts_log,
            differs_after: self.replay().difference.map(|(after, _)| after),
            repairs: true,
            ..FileFindings::default()
        };
        let committed = self.committed.min(last);
        let (accepted_epoch, current_epoch) = (self.accepted, self.current);
        let mut history = RecoveredHistory { tail, accepted_epoch, current_epoch, committed, members: None };
        let (health, _) = findings.judge(&mut history);
        if self.committed > last.max(health.last) {
            self.committed = committed;
        }
        (history, health)
    }
}
