//! The bytes after a notification by which a server announces that it accepts [probes](super::probes).
//!
//! They are inside the message's frame, but after its configuration. Apache and earlier releases ignore them there. They are no part
//! of the decoded notification, so no server can repeat another's announcement, and `zab` cannot act on one.

use zkfast_wire::Notification;

/// Later releases may append further bytes.
const ACCEPTS_PROBES: &str = "#accepts-probes";

/// Appends the announcement to an encoded notification, if the message still fits into a frame.
pub(super) fn append(notification: &Notification, out: &mut Vec<u8>) {
    if end_of(notification) + ACCEPTS_PROBES.len() <= Notification::MESSAGE_BYTES_MAX {
        out.extend_from_slice(ACCEPTS_PROBES.as_bytes());
    }
}

/// Whether `message`, from which `notification` was decoded, has the announcement.
pub(super) fn is_in(message: &[u8], notification: &Notification) -> bool {
    message.get(end_of(notification)..).is_some_and(|rest| rest.starts_with(ACCEPTS_PROBES.as_bytes()))
}

fn end_of(notification: &Notification) -> usize {
    Notification::HEAD_BYTES + notification.config.as_ref().map_or(0, |config| config.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::{Epoch, ServerId, Zxid, vote::ServerState};

    /// Danger: the announcement changes a vote or makes it too long, or text in a configuration counts as one.
    #[test]
    fn announcement_is_no_part_of_the_notification() {
        let longest = "x".repeat(Notification::MESSAGE_BYTES_MAX - Notification::HEAD_BYTES);
        for (config, fits) in [("", true), ("version=0", true), (ACCEPTS_PROBES, true), (&longest, false)] {
            let notification = Notification {
                state: ServerState::Looking,
                leader: ServerId(1),
                zxid: Zxid(2),
                election_epoch: 3,
                peer_epoch: Epoch(4),
                version: Notification::VERSION,
                config: Some(config.to_owned().into()),
            };
            let mut message = Vec::new();
            notification.encode(&mut message);
            assert!(!is_in(&message, &notification));
            append(&notification, &mut message);
            assert_eq!(is_in(&message, &notification), fits);
            assert_eq!(Notification::decode(&message.into()).ok(), Some(notification));
        }
    }
}
