//! How far a member's data can be trusted, and the text in which that is stored and sent to other members.

use crate::discovery::StateSummary;
use bytes::Bytes;
use std::fmt;
use zkfast_wire::{Epoch, Notification, ServerId, Zxid};

/// What is known about a member's data. In the last three conditions the member is *recovering*: it serves no clients until
/// it has a leader's snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Condition {
    #[default]
    Intact,
    /// The tree matched the last digest of one leader, and not the first of the next. So it is that leader which contradicts the
    /// log, however many servers have copied its tree. This member counts as intact, and ignores repair orders.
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

impl Condition {
    pub const fn is_intact(self) -> bool {
        matches!(self, Self::Intact | Self::Dissenting)
    }

    pub const fn is_recovering(self) -> bool {
        matches!(self, Self::Wrong | Self::Incomplete | Self::Lost)
    }

    pub const fn has_forgotten(self) -> bool {
        matches!(self, Self::Incomplete | Self::Lost)
    }
}

/// A member's condition, and the newest history that it is known to have held.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Health {
    pub condition: Condition,
    epoch: Epoch,
    pub last: Zxid,
    /// A suspect's digest minus its leader's; 0 if it is not known.
    pub(crate) delta: i64,
    /// In an incomplete member's notification: the last transaction that it still has.
    pub(crate) usable: Zxid,
}

impl Health {
    pub const INTACT: Self = Self::new(Condition::Intact, Zxid::ZERO);

    pub const fn new(condition: Condition, last: Zxid) -> Self {
        Self { condition, epoch: last.epoch(), last, delta: 0, usable: Zxid::ZERO }
    }

    pub(crate) const fn at(self, held: StateSummary) -> Self {
        Self { epoch: held.current_epoch, last: held.last, ..self }
    }

    pub(crate) const fn held(self) -> StateSummary {
        StateSummary { current_epoch: self.epoch, last: self.last }
    }

    /// Reads what `Display` writes, and ignores any words after it.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let name = words.next()?;
        Some(Self {
            condition: NAMES.iter().find(|(_, known)| *known == name)?.0,
            epoch: Epoch(words.next()?.parse().ok()?),
            last: Zxid(i64::from_str_radix(words.next()?, 16).ok()?),
            delta: words.next().map_or(Some(0), |word| word.parse().ok())?,
            usable: Zxid(words.next().and_then(|word| i64::from_str_radix(word, 16).ok()).unwrap_or(0)),
        })
    }

    /// A notification's configuration, with this as a comment.
    pub(crate) fn append_to(self, config: &Bytes, sender: ServerId) -> Bytes {
        [config, format!("\n#health {sender} {self}").as_bytes()].concat().into()
    }

    /// Removes that comment. A sender without one is intact, and its vote is at least its own history, unless it abstains.
    pub(crate) fn take_from(notification: &mut Notification, sender: ServerId) -> Self {
        let stated = notification.config.as_mut().and_then(|config| {
            let (before, line) = str::from_utf8(config).ok()?.rsplit_once("\n#health ")?;
            // An earlier release may repeat another server's text.
            let health = line.strip_prefix(&format!("{sender} ")).and_then(Self::parse)?;
            config.truncate(before.len());
            Some(health)
        });
        stated.unwrap_or(match notification.zxid {
            Zxid(..0) => Self::new(Condition::Lost, Zxid::ZERO),
            last => Self { epoch: notification.peer_epoch, last, ..Self::INTACT },
        })
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, name) = NAMES.iter().find(|(known, _)| *known == self.condition).expect("each has a name");
        write!(f, "{name} {} {:x} {} {:x}", self.epoch.0, self.last.0, self.delta, self.usable.0)
    }
}
