//! How far a member's data can be trusted, and the text in which that is stored (in `memberState`) and sent
//! to other members.
//!
//! A damaged member may have *acknowledged* a newer history than its files can *prove*. [`Health`] has both
//! positions. A *refill* repairs the member with a leader's snapshot.

use std::fmt;
use zkfast_wire::{Epoch, Notification, Zxid};

/// How recent a history is: ordered by currentEpoch, then by last zxid (`StateSummary`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct StateSummary {
    pub(crate) current_epoch: Epoch,
    pub(crate) last: Zxid,
}

/// What is known about a member's data. In the last three conditions the member is *recovering*: it serves no clients until
/// it has a leader's snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Condition {
    /// Nothing is known to be wrong.
    #[default]
    Intact,
    /// The tree matched the last digest of one leader, but not the first digest of the next. So the new
    /// leader contradicts the log, however many servers have copied its tree. This member counts as intact,
    /// and ignores repair orders.
    Dissenting,
    /// The tree differs from the leader's, and no quorum has shown which of them is wrong.
    Suspect,
    /// The tree contradicts the member's own log, or a quorum.
    Wrong,
    /// The tree is sound, but the member may have forgotten transactions or a promise.
    Incomplete,
    /// The member may have forgotten anything, and has no usable tree.
    Lost,
}

const NAMES: [(Condition, &str); 6] = [
    (Condition::Intact, "intact"),
    (Condition::Dissenting, "dissenting"),
    (Condition::Suspect, "suspect"),
    (Condition::Wrong, "wrong"),
    (Condition::Incomplete, "incomplete"),
    (Condition::Lost, "lost"),
];

/// The kind of damage, which decides how well a member knows what it has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Damage {
    Undamaged,
    /// The log and the epochs are complete, so they show what was acknowledged. The tree may be wrong.
    WrongTree,
    /// Files were lost, so only a lower bound of the acknowledged history is known.
    LostFiles,
}

impl Condition {
    pub(super) const fn damage(self) -> Damage {
        match self {
            Self::Intact | Self::Dissenting => Damage::Undamaged,
            Self::Suspect | Self::Wrong => Damage::WrongTree,
            Self::Incomplete | Self::Lost => Damage::LostFiles,
        }
    }

    /// Whether the member has all that it may have acknowledged, and a sound tree.
    pub const fn is_intact(self) -> bool {
        matches!(self, Self::Intact | Self::Dissenting)
    }

    /// Whether the member needs a leader's snapshot before it serves.
    pub const fn is_recovering(self) -> bool {
        matches!(self, Self::Wrong | Self::Incomplete | Self::Lost)
    }

    /// Whether the member may have lost transactions or a promise.
    pub const fn has_forgotten(self) -> bool {
        matches!(self, Self::Incomplete | Self::Lost)
    }
}

/// A member's condition, and the newest history that it is known to have held.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Health {
    /// What is known about the data.
    pub condition: Condition,
    /// The currentEpoch of that history.
    epoch: Epoch,
    /// The last transaction of that history.
    pub last: Zxid,
    /// In the condition `Suspect`: this member's tree digest minus the leader's, or 0 if it is not known.
    /// Members with equal values have equal trees.
    pub(crate) digest_delta: i64,
    /// In an incomplete member's notification: the last transaction that it still has.
    usable: Zxid,
    /// When an operator ran `accept-loss` on this member, by its host's calendar, if it has joined no leader since.
    pub consent_ms: Option<i64>,
}

impl Health {
    /// A member that has lost nothing.
    pub const INTACT: Self = Self::new(Condition::Intact, Zxid::ZERO);

    /// A member that has held the history through `last`.
    pub const fn new(condition: Condition, last: Zxid) -> Self {
        Self { condition, epoch: last.epoch(), last, digest_delta: 0, usable: Zxid::ZERO, consent_ms: None }
    }

    /// Sets [`Self::consent_ms`].
    #[must_use]
    pub const fn with_consent(self, consent_ms: Option<i64>) -> Self {
        Self { consent_ms, ..self }
    }

    /// Whether the member is `Intact` and has no consent, so that there is nothing to store or to announce.
    pub const fn is_plain(&self) -> bool {
        matches!(self.condition, Condition::Intact) && self.consent_ms.is_none()
    }

    /// The health of a member whose epoch and log now end at `own`.
    pub(crate) fn at(self, own: StateSummary) -> Self {
        // A refill may have been interrupted after its snapshot.
        let last = self.last.max(own.last);
        match self.condition {
            Condition::Incomplete => Self { epoch: last.epoch(), last, usable: own.last, ..self },
            Condition::Lost => Self { epoch: last.epoch(), last, ..self },
            _ => Self { epoch: own.current_epoch, last: own.last, ..self },
        }
    }

    /// The newest history that the member may have acknowledged, as far as that is known.
    pub(crate) const fn acknowledged(&self) -> StateSummary {
        StateSummary { current_epoch: self.epoch, last: self.last }
    }

    /// The history that the member's files prove; `None` without a usable tree. If the log has lost its end,
    /// currentEpoch proves nothing.
    pub(super) fn provable(&self) -> Option<StateSummary> {
        match self.condition {
            Condition::Incomplete => Some(Self::new(self.condition, self.usable).acknowledged()),
            condition => condition.is_intact().then(|| self.acknowledged()),
        }
    }

    /// Reads what `Display` writes, and ignores any words after it.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let name = words.next()?;
        Some(Self {
            condition: NAMES.iter().find(|(_, known)| *known == name)?.0,
            epoch: Epoch(words.next()?.parse().ok()?),
            last: Zxid(i64::from_str_radix(words.next()?, 16).ok()?),
            digest_delta: words.next().map_or(Some(0), |word| word.parse().ok())?,
            usable: Zxid(words.next().and_then(|word| i64::from_str_radix(word, 16).ok()).unwrap_or(0)),
            consent_ms: words.next().and_then(|word| word.strip_prefix("accepted=")?.parse().ok()),
        })
    }

    /// The health of a sender whose notification states none. Unless it abstains, the sender is intact, and
    /// its vote is at least as new as its own history.
    pub(crate) const fn implied_by(notification: &Notification) -> Self {
        match notification.zxid {
            Zxid(..0) => Self::new(Condition::Lost, Zxid::ZERO),
            last => Self { epoch: notification.peer_epoch, last, ..Self::INTACT },
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, name) = NAMES.iter().find(|(known, _)| *known == self.condition).expect("each has a name");
        let consent = self.consent_ms.map(|time_ms| format!(" accepted={time_ms}")).unwrap_or_default();
        write!(
            f,
            "{name} {} {:x} {} {:x}{consent}",
            self.epoch.0, self.last.0, self.digest_delta, self.usable.0
        )
    }
}
