//! Every key of ZooKeeper 3.10, and how zkfast treats it.
//!
//! Apache never rejects a key: an unknown key becomes a Java system property, so a misspelt key is silently
//! ignored (row O2). Here each key has a [`Treatment`], and a key that will not have its intended effect
//! causes a warning at startup. If the key restricts access, [`guard`] decides instead.
//!
//! Each key also has a [`Way`], which names its sources. Apache reads some keys only from `zoo.cfg`, some
//! only from a Java flag, and most from both.
//!
//! A key that zkfast obeys is defined by one row of `rows!` (see `row.rs`) in the file of its topic. That
//! file also has the topic's part of `Config`.

pub mod admin;
pub mod client;
pub(crate) mod client_limits;
pub mod guard;
mod ignored;
pub mod keeper;
pub mod log_writes;
pub mod member;
mod parse;
pub mod protection;
pub mod purging;
pub(crate) mod quorum_security;
pub(crate) mod reports;
pub(crate) mod row;
pub mod sasl;
pub mod server;
pub mod storage;
pub mod tls;
pub(crate) mod whitelist;

use ignored::{FILE_KEYS, JAVA_PROPERTIES, PROPERTIES};
pub use parse::{java_long, suggested_boolean};
use row::KeyRow;
use std::sync::LazyLock;

const TOPICS: &[&[KeyRow]] = &[
    server::ROWS,
    storage::ROWS,
    log_writes::ROWS,
    reports::ROWS,
    purging::ROWS,
    member::ROWS,
    quorum_security::ROWS,
    protection::ROWS,
    client_limits::ROWS,
    sasl::ROWS,
    admin::ROWS,
    tls::ROWS,
    keeper::ROWS,
];

/// The rows of all keys that are obeyed.
pub(crate) fn rows() -> impl Iterator<Item = &'static KeyRow> {
    TOPICS.iter().copied().flatten()
}

/// Whether `zkfast reload` applies a change of `key`.
pub fn reloads(key: &str) -> bool {
    rows().any(|row| row.reloads && row.name == key)
}

/// Whether `key` sets a limit, a throttle or an access check for clients.
pub fn limits_clients(key: &str) -> bool {
    client_limits::ROWS.iter().chain(protection::ROWS).any(|row| row.name == key)
}

/// A key's full name, with its row if the key is obeyed.
type TableEntry = (String, Treatment, Way, Option<&'static KeyRow>);

/// The keys as they are written in `zoo.cfg`. A name that ends in `*` matches by prefix. For each [`Way`],
/// the first match wins.
static TABLE: LazyLock<Vec<TableEntry>> = LazyLock::new(|| {
    let mut table = Vec::new();
    for (way, others) in [(Way::File, FILE_KEYS), (Way::Either, PROPERTIES), (Way::Flag, JAVA_PROPERTIES)] {
        table.extend(
            rows().flat_map(|row| row.names(way).map(move |name| (name, Treatment::Obeyed, way, Some(row)))),
        );
        table.extend(others.iter().map(|(name, treatment)| ((*name).to_owned(), *treatment, way, None)));
    }
    table
});

/// Every known key; `*` is not expanded.
pub fn all() -> impl Iterator<Item = (&'static str, Treatment, Way)> {
    TABLE.iter().map(|(name, treatment, way, _)| (name.as_str(), *treatment, *way))
}

/// What zkfast does with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Treatment {
    /// Read, and acted on.
    Obeyed,
    /// Tunes a part of Apache (JVM, thread pools, caches) that zkfast does not have. Causes no warning.
    Moot,
    /// Enables a feature that this version lacks. Causes a warning unless the value matches zkfast's behaviour.
    Absent {
        /// The value that leaves the feature off; `""` if every value enables it.
        harmless: &'static str,
        /// The missing feature, in words that complete "zkfast has no ...".
        feature: &'static str,
    },
}

/// The sources from which Apache reads a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    /// A line of `zoo.cfg` is equivalent to `-Dzookeeper.<key>`, and overrides it.
    Either,
    /// Read by Apache's parser of `zoo.cfg`: `-Dzookeeper.<key>` does nothing.
    File,
    /// A Java property without the prefix, `-D<key>`: a line of `zoo.cfg` does nothing (row O3).
    Flag,
}

/// `jute.maxbuffer`. Apache reads it only as a flag without the prefix. zkfast reads it from every source,
/// and that flag wins.
pub const FRAME_LIMIT: &str = server::FRAME_BYTES.name;

/// Keys of [`Way::Either`] that also count as `-D<key>`, without the prefix, if nothing else sets them
/// (`FileTxnLog`, `ConfigUtils.getPropertyBackwardCompatibleWay`).
pub const WITHOUT_PREFIX_TOO: &[&str] = &[storage::FLUSH_WARNING_MS.name];

/// Looks up a key of `zoo.cfg`. `None` if neither ZooKeeper nor zkfast knows it.
pub fn in_file(key: &str) -> Option<(Treatment, Way)> {
    find(key, Way::File).or_else(|| find(key, Way::Either)).or_else(|| find(key, Way::Flag))
}

/// Looks up the key of a flag `-Dzookeeper.<key>`.
pub fn in_flag(key: &str) -> Option<(Treatment, Way)> {
    find(key, Way::Either).or_else(|| find(key, Way::File))
}

/// Whether Apache's parser makes a line with this key the Java property `zookeeper.<key>`.
pub fn is_property(key: &str) -> bool {
    !matches!(in_file(key), Some((_, Way::File)))
}

/// Looks up the name of a flag `-D<name>`. `None` for most names, which are Java's own.
pub fn in_java(name: &str) -> Option<Treatment> {
    find(name, Way::Flag).map(|(treatment, _)| treatment)
}

fn find(key: &str, way: Way) -> Option<(Treatment, Way)> {
    let is_meant = |name: &str| match name.as_bytes() {
        [start @ .., b'*'] => key.as_bytes().starts_with(start),
        _ => key == name,
    };
    all().find(|(name, _, own)| *own == way && is_meant(name)).map(|(_, treatment, _)| (treatment, way))
}

/// The known key that `key` was probably meant to be. The two may differ in case, prefix and punctuation, and
/// in up to two letters.
pub(crate) fn likely_meant(key: &str) -> Option<&'static str> {
    nearest(key).filter(|(edits, name)| *edits <= 2 && *edits * 3 < name.len()).map(|(_, name)| name)
}

/// The smallest edit distance between the [`letters`] of `key` and those of a known key, and that key.
fn nearest(key: &str) -> Option<(usize, &'static str)> {
    let own = letters(key);
    let own = own.strip_prefix("zookeeper").or(own.strip_prefix("dzookeeper")).unwrap_or(&own);
    let known = all().filter(|(name, ..)| !name.ends_with('*')).map(|(name, ..)| (letters(name), name));
    known
        .filter(|(letters, _)| letters.len().abs_diff(own.len()) <= 4)
        .map(|(letters, name)| (strsim::osa_distance(own, &letters), name))
        .min_by_key(|(edits, _)| *edits)
}

/// The ASCII letters and digits of a name, in lower case.
pub fn letters(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|char| char.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::{
        Treatment::{Moot, Obeyed},
        *,
    };

    #[test]
    fn the_first_match_counts_and_no_name_is_shadowed() {
        assert_eq!(in_file("nio.sessionlessCnxnTimeout"), Some((Obeyed, Way::Either)));
        assert_eq!(in_file("nio.numWorkerThreads"), Some((Moot, Way::Either)));
        assert_eq!(in_file("server.12"), Some((Obeyed, Way::File)));
        assert_eq!(in_flag("server.principal"), Some((Moot, Way::Either)));
        assert_eq!((in_file("tickTimes"), in_java("user.name")), (None, None));
        for (index, (name, treatment, way)) in all().enumerate() {
            let earlier = all().take(index).any(|(other, ..)| other == name);
            assert!(
                !earlier && find(&name.replace('*', "x"), way) == Some((treatment, way)),
                "{name} is shadowed"
            );
        }
    }

    /// Danger: a later version of Apache adds a key that restricts access, and zkfast ignores it without a warning.
    #[test]
    fn no_wildcard_is_accepted_in_silence() {
        assert_eq!(all().find(|(name, treatment, _)| name.ends_with('*') && *treatment == Moot), None);
    }

    #[test]
    fn a_misspelt_key_is_recognised() {
        assert_eq!(likely_meant("tickTimes"), Some("tickTime"));
        assert_eq!(likely_meant("clientport"), Some("clientPort"));
        assert_eq!(likely_meant("zookeeper.snapCount"), Some("snapCount"));
        assert_eq!(likely_meant("autopurge.snapRetaincounts"), Some("autopurge.snapRetainCount"));
        assert_eq!(likely_meant("something.else"), None);
    }
}
