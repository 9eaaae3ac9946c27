//! The version that the server and the tools report (row O74).
//!
//! The root package embeds the commit and passes it to [`set_build`], so that a new commit rebuilds no other
//! crate.

use crate::calendar::date_time;
use std::sync::OnceLock;

static FULL: OnceLock<String> = OnceLock::new();

/// The version in a test that does not call [`set_build`].
const UNSET: &str =
    concat!("3.9.5-zkfast-", env!("CARGO_PKG_VERSION"), "-unknown, built on 1970-01-01 00:00 UTC");

/// Records the commit, and the time of the build in seconds since 1970. Only the first call counts.
pub fn set_build(commit: &str, built_seconds: i64) {
    FULL.get_or_init(|| text(commit, built_seconds));
}

/// The ZooKeeper release with which zkfast is compatible, followed by zkfast's version and commit.
///
/// The format is Apache's, because tools read the leading digits (kazoo, Curator), or split at the first `-`
/// and at `, built on ` (`zkServer.sh version`, monitoring plug-ins).
pub fn full() -> &'static str {
    FULL.get().map_or(UNSET, String::as_str)
}

fn text(commit: &str, built_seconds: i64) -> String {
    let built = date_time(built_seconds.saturating_mul(1000));
    let minute = built.rsplit_once(':').map_or(&*built, |(minute, _)| minute);
    format!("3.9.5-zkfast-{}-{commit}, built on {minute} UTC", env!("CARGO_PKG_VERSION"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// O74.
    #[test]
    fn the_version_has_apache_s_shape() {
        assert_eq!(text("unknown", 0), UNSET);
        let full = text("0123456789ab", 1_795_362_424);
        let (version, built) = full.split_once(", built on ").expect("two parts");
        assert!(version.starts_with("3.9.5-zkfast-") && !version.contains(' '), "{version}");
        let (date, rest) = built.split_once(' ').expect("date and time");
        assert_eq!((date.len(), rest.len(), &rest[5..]), (10, 9, " UTC"), "{built}");
    }
}
