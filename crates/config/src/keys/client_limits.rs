//! Optional limits for each client. All are off by default.

use crate::sources::settings::Settings;
use std::num::NonZeroU32;

/// What one client or session may use. `None` is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClientLimits {
    /// `maxClientRequestsPerSecond`: requests of all connections of one client to this server. Further requests are delayed.
    pub requests_per_second: Option<NonZeroU32>,
    /// `maxSessionEphemerals`: ephemeral znodes of one session. The leader enforces it.
    pub ephemerals: Option<NonZeroU32>,
    /// `maxSessionWatches`: paths that one session watches.
    pub watches: Option<NonZeroU32>,
}

impl ClientLimits {
    pub(crate) fn read(set: &mut Settings) -> Self {
        let mut limit = |key| NonZeroU32::new(set.or_warn(key, 0, |set, key, _| set.count(key, 0)));
        Self {
            requests_per_second: limit("maxClientRequestsPerSecond"),
            ephemerals: limit("maxSessionEphemerals"),
            watches: limit("maxSessionWatches"),
        }
    }
}

/// The limits of one multiRead. `None` is no limit, which is the default: ClickHouse exceeds Apache's 1,000 operations.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct MultiReadLimits {
    /// `multiRead.maxOps`.
    pub operations: Option<usize>,
    /// `multiRead.maxResponseBytes`.
    pub bytes: Option<usize>,
}

impl MultiReadLimits {
    pub(crate) fn read(set: &mut Settings) -> Self {
        // An invalid value falls back to Apache's default, so that a typo does not remove the limit.
        let mut limit = |key, fallback| {
            let number = set.property_number(key, set.text(key).map_or(0, |_| fallback), i64::MIN, i64::MAX);
            usize::try_from(number).ok().filter(|number| *number > 0)
        };
        Self {
            operations: limit("multiRead.maxOps", 1000),
            bytes: limit("multiRead.maxResponseBytes", 64 << 20),
        }
    }
}
