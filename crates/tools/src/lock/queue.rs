//! The children of a lock's znode as a queue, in the format of Curator's `InterProcessMutex`.

use zkfast_client::SessionId;

/// The text in front of the sequence number, in the lock recipes that share our queue: Curator's and ours,
/// kazoo's write and read locks, and the shared locks of Apache's "Recipes and Solutions".
const MARKERS: [&str; 5] = ["lock-", "__lock__", "__rlock__", "write-", "read-"];
/// The text in front of the sequence number in Curator's `InterProcessReadWriteLock` and `LeaderLatch`. They
/// sort our znodes after theirs, whatever the numbers.
const OVERTAKING_MARKERS: [&str; 3] = ["__WRIT__", "__READ__", "latch-"];

/// The child under which Curator's semaphores queue, and the one under which they then hold a lease.
pub(super) const SEMAPHORE_FOLDERS: [&str; 2] = ["locks", "leases"];

/// A server pads a sequence number to this length.
const SEQUENCE_DIGITS: usize = 10;

/// Where a session is in the queue.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum QueuePosition<'a> {
    Absent,
    /// The name of the session's own znode.
    First(&'a str),
    /// The name of its predecessor.
    Behind(&'a str),
    /// The parent's counter has overflowed, so the numbers give no order.
    Unordered,
}

/// The start of the names of a session's znodes. It identifies a znode after the reply to its create was
/// lost.
pub(super) fn prefix(session: SessionId) -> String {
    format!("zkfast-{session}-lock-")
}

fn number(digits: &str) -> Option<i32> {
    digits.parse().ok().filter(|_| digits.len() >= SEQUENCE_DIGITS)
}

fn number_after(markers: &[&str], name: &str) -> Option<i32> {
    markers.iter().find_map(|marker| number(name.rsplit_once(marker)?.1))
}

fn sequence(name: &str) -> Option<i32> {
    // Apache's `WriteLock` and `zoo_lock` create "x-SESSION-NUMBER".
    number_after(&MARKERS, name).or_else(|| number(name.strip_prefix("x-")?.rsplit_once('-')?.1))
}

/// Whether the name is that of a recipe which may hold the lock although its znode is newer than ours.
pub(super) fn may_overtake(name: &str) -> bool {
    let is_kazoo_lease = name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_kazoo_lease || number_after(&OVERTAKING_MARKERS, name).is_some()
}

/// Whether a child of one of the [`SEMAPHORE_FOLDERS`] is Curator's.
pub(super) fn is_of_semaphore(name: &str) -> bool {
    name.starts_with("_c_") && number_after(&["lock-", "lease-"], name).is_some()
}

/// If a repeated create has left two znodes, the older one counts. Both end with the session.
pub(super) fn position<'a>(children: &'a [String], prefix: &str) -> QueuePosition<'a> {
    let queue = children.iter().filter_map(|name| Some((sequence(name)?, name.as_str())));
    let Some(own) = queue.clone().filter(|(_, name)| name.starts_with(prefix)).min() else {
        return QueuePosition::Absent;
    };
    if !(0..i32::MAX).contains(&own.0) {
        return QueuePosition::Unordered;
    }
    match queue.filter(|other| *other < own).max() {
        Some((_, name)) => QueuePosition::Behind(name),
        None => QueuePosition::First(own.1),
    }
}

#[cfg(test)]
mod tests {
    use super::{QueuePosition::*, *};

    #[test]
    fn contenders_are_ordered_by_number_alone() {
        for (children, expected) in [
            ("a-lock-0000000001", Absent),
            ("a-lock-0000000003 me-lock-0000000002 block-1 n0000000001", First("me-lock-0000000002")),
            ("me-lock-0000000003 a-lock-0000000002 me-lock-0000000001", First("me-lock-0000000001")),
            ("z-lock-0000000001 y__rlock__0000000002 me-lock-0000000003", Behind("y__rlock__0000000002")),
            ("x-72057594037927936-0000000001 me-lock-0000000002", Behind("x-72057594037927936-0000000001")),
            ("x-01000000000000ab-0000000003 me-lock-0000000002", First("me-lock-0000000002")),
            ("write-0000000001 read-0000000002 me-lock-0000000003", Behind("read-0000000002")),
            ("a-lock-2147483646 me-lock--2147483648", Unordered),
            ("z-lock-2147483647 me-lock-2147483647", Unordered),
        ] {
            let names: Vec<_> = children.split(' ').map(str::to_owned).collect();
            assert_eq!(position(&names, "me-lock-"), expected, "{children}");
        }
    }

    /// Danger: if we waited for a contender that queues behind us, both would wait forever.
    #[test]
    fn only_recipes_outside_the_queue_may_overtake() {
        for name in ["_c_1-__WRIT__0000000001", "_c_1-__READ__0000000001", "_c_1-latch-0000000001"] {
            assert!(may_overtake(name), "{name}");
        }
        assert!(may_overtake("0123456789abcdef0123456789abcdef"));
        for name in ["_c_1-lock-0000000001", "1__lock__0000000001", "x-1-0000000001", "latch-1", "leases"] {
            assert!(!may_overtake(name), "{name}");
        }
    }
}
