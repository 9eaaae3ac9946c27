//! The additions to a notification on the election port.
//!
//! The configuration text may end with comments, which Apache ignores. In order, they are the sender's former
//! `server` lines during a rolling edit, the health of its data, and one [`Remark`]. After the configuration,
//! still inside the frame, the sender may announce that it accepts *probes*: test connections to its quorum
//! port.

use crate::{Epoch, Notification, ServerId};
use bytes::Bytes;

/// The announcement of probes. Later releases may append further bytes.
const ACCEPTS_PROBES: &[u8] = b"#accepts-probes";

/// Appends to an encoded notification that its sender accepts probes, if the message still fits into a frame.
///
/// The announcement is no part of the decoded notification, so no server can repeat another's, and `zab`
/// cannot act on one.
pub fn append_probe_announcement(notification: &Notification, out: &mut Vec<u8>) {
    if encoded_bytes(notification) + ACCEPTS_PROBES.len() <= Notification::MESSAGE_BYTES_MAX {
        out.extend_from_slice(ACCEPTS_PROBES);
    }
}

/// Whether `message`, from which `notification` was decoded, has the announcement.
pub fn has_probe_announcement(message: &[u8], notification: &Notification) -> bool {
    message.get(encoded_bytes(notification)..).is_some_and(|rest| rest.starts_with(ACCEPTS_PROBES))
}

fn encoded_bytes(notification: &Notification) -> usize {
    Notification::HEAD_BYTES + notification.config.as_ref().map_or(0, |config| config.len())
}

const FORMER_PREFIX: &str = "#former ";

/// The comments that carry the sender's former `server` lines during a rolling change.
pub fn former_comment(lines: &str) -> String {
    lines.lines().flat_map(|line| ["\n", FORMER_PREFIX, line]).collect()
}

/// The former lines in a configuration; empty if it has none, and `None` if it is not UTF-8.
pub fn former_lines(config: &[u8]) -> Option<String> {
    let lines = str::from_utf8(config).ok()?.lines().filter_map(|line| line.strip_prefix(FORMER_PREFIX));
    Some(lines.collect::<Vec<_>>().join("\n"))
}

/// `config` with the sender's health, which is the text of its file `memberState`.
pub fn append_health(config: &Bytes, sender: ServerId, health: impl std::fmt::Display) -> Bytes {
    [config, format!("\n#health {sender} {health}").as_bytes()].concat().into()
}

/// Removes the health from a notification, if it is that of `sender` and `parse` accepts it.
pub fn take_health<T>(
    notification: &mut Notification,
    sender: ServerId,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Option<T> {
    let config = notification.config.as_mut()?;
    let (before, line) = str::from_utf8(config).ok()?.rsplit_once("\n#health ")?;
    let health = parse(line.strip_prefix(&format!("{sender} "))?)?;
    config.truncate(before.len());
    Some(health)
}

/// A leader, and the epoch that it has established.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    /// The leader.
    pub leader: ServerId,
    /// Its epoch.
    pub epoch: Epoch,
}

/// A message about a silent or slow leader, in the last comment of a notification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Remark {
    /// The sender follows this leader, but their link is silent.
    Missed(Leadership),
    /// A quorum has lost contact with this leader, so its epoch is over.
    Deposed(Leadership),
    /// A follower measures the round trip to another one. The value is its clock.
    Probe(u64),
    /// The reply, with the probe's value.
    Echo(u64),
}

impl Remark {
    /// `config` with this remark.
    pub fn append_to(self, config: &Bytes) -> Bytes {
        let line = match self {
            Self::Missed(Leadership { leader, epoch }) => format!("\n#missed {} {}", leader.0, epoch.0),
            Self::Deposed(Leadership { leader, epoch }) => format!("\n#deposed {} {}", leader.0, epoch.0),
            Self::Probe(sent_ms) => format!("\n#probe {sent_ms}"),
            Self::Echo(sent_ms) => format!("\n#echo {sent_ms}"),
        };
        [config, line.as_bytes()].concat().into()
    }

    /// Removes the remark from a notification, if it has one.
    pub fn take_from(notification: &mut Notification) -> Option<Self> {
        let config = notification.config.as_mut()?;
        let end = config.iter().rposition(|byte| *byte == b'\n')?;
        let mut words = str::from_utf8(&config[end + 1..]).ok()?.split(' ');
        let (kind, first) = (words.next()?, words.next()?);
        let mut leadership = || {
            Some(Leadership {
                leader: ServerId(first.parse().ok()?),
                epoch: Epoch(words.next()?.parse().ok()?),
            })
        };
        let remark = match kind {
            "#missed" => Self::Missed(leadership()?),
            "#deposed" => Self::Deposed(leadership()?),
            "#probe" => Self::Probe(first.parse().ok()?),
            "#echo" => Self::Echo(first.parse().ok()?),
            _ => return None,
        };
        config.truncate(end);
        Some(remark)
    }
}
