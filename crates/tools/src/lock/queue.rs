//! The children of a lock's znode as a queue.
//!
//! Curator's `InterProcessMutex` orders znodes by the text after `lock-`. kazoo sees only names that end with
//! `__lock__` and a number, and go-zookeeper fails on a name that has both. So a session queues with two
//! znodes. One transaction creates them, and they end together with the session. No other contender can get
//! between them, so a client that sees either or both finds us at the same place in the queue. With two
//! creates, a client in between could wait for our first znode while we wait for that client.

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
    /// Somebody has deleted one of the session's znodes, so some recipes may have overtaken it.
    Incomplete,
    /// The names of the session's own znodes.
    First([&'a str; 2]),
    /// The name of its predecessor.
    Behind(&'a str),
    /// The parent's counter has overflowed, so the numbers give no order.
    Unordered,
}

/// The starts of the names of a session's znodes, in their order. They identify the znodes after the reply to
/// their creation was lost.
pub(super) fn prefixes(session: SessionId) -> [String; 2] {
    // Curator sorts the second name, which lacks "lock-", after all numbers. So does `zoo_lock`, which
    // compares the text after the last hyphen.
    ["lock-", "__lock__"].map(|marker| format!("zkfast-{session}-{marker}"))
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

/// If a repeated transaction has left two pairs of znodes, the older one counts. Both end with the session.
pub(super) fn position<'a>(children: &'a [String], prefixes: &[String; 2]) -> QueuePosition<'a> {
    let queue = children.iter().filter_map(|name| Some((sequence(name)?, name.as_str())));
    let mut own = queue.clone().filter(|(_, name)| prefixes.iter().any(|prefix| name.starts_with(prefix)));
    let Some(first) = own.clone().min() else { return QueuePosition::Absent };
    if own.any(|(number, _)| !(0..i32::MAX).contains(&number)) {
        return QueuePosition::Unordered;
    }
    let second = queue.clone().filter(|other| *other > first).min();
    let pair = second.map(|second| [first.1, second.1]);
    let is_complete =
        |pair: &[&str; 2]| pair.iter().zip(prefixes).all(|(name, start)| name.starts_with(start));
    let Some(pair) = pair.filter(is_complete) else { return QueuePosition::Incomplete };
    match queue.filter(|other| *other < first).max() {
        Some((_, name)) => QueuePosition::Behind(name),
        None => QueuePosition::First(pair),
    }
}

#[cfg(test)]
mod tests {
    use super::{QueuePosition::*, *};

    fn check(children: &str, expected: &QueuePosition<'_>) {
        let names: Vec<_> = children.split(' ').map(str::to_owned).collect();
        let prefixes = ["me-lock-", "me-__lock__"].map(str::to_owned);
        assert_eq!(position(&names, &prefixes), *expected, "{children}");
    }

    #[test]
    fn contenders_are_ordered_by_number_alone() {
        let own = ["me-lock-0000000003", "me-__lock__0000000004"];
        for (others, expected) in [
            ("a-lock-0000000005 block-1 n0000000001", First(own)),
            ("me-lock-0000000006 a-lock-0000000005 me-__lock__0000000007", First(own)),
            ("z-lock-0000000001 y__rlock__0000000002", Behind("y__rlock__0000000002")),
            ("z-lock-0000000001 z-__lock__0000000002", Behind("z-__lock__0000000002")),
            ("x-72057594037927936-0000000001", Behind("x-72057594037927936-0000000001")),
            ("x-01000000000000ab-0000000005", First(own)),
            ("write-0000000001 read-0000000002", Behind("read-0000000002")),
        ] {
            check(&format!("{others} {}", own.join(" ")), &expected);
        }
    }

    /// Danger: the command runs although some recipe does not see it in the queue.
    #[test]
    fn place_needs_both_znodes_with_valid_numbers() {
        check("a-lock-0000000001", &Absent);
        check("me-lock-0000000001", &Incomplete);
        check("me-__lock__0000000002 a-lock-0000000003", &Incomplete);
        check("me-lock-0000000001 a__lock__0000000003 me-lock-0000000004 me-__lock__0000000005", &Incomplete);
        check("a-lock-2147483646 me-lock--2147483648 me-__lock__-2147483647", &Unordered);
        check("me-lock-2147483646 me-__lock__2147483647", &Unordered);
        check("z-lock-2147483647 me-lock-2147483647 me-__lock__2147483647", &Unordered);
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
