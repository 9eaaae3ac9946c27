//! The keys of the optional limits for each client. All are off by default. `row.rs` explains the syntax of
//! `rows!`.

use super::parse::{count, long, or_warn, switch};
use super::row::{EITHER, KeyReader, rows};

use std::num::NonZeroU32;

rows! {
    REQUESTS_PER_SECOND: u32 = EITHER "maxClientRequestsPerSecond", or_warn(count, 0), reloads;
    EPHEMERALS: u32 = EITHER "maxSessionEphemerals", or_warn(count, 0), reloads;
    WATCHES: u32 = EITHER "maxSessionWatches", or_warn(count, 0), reloads;
    ANSWERS_OVERSIZED: bool = EITHER "answerOversizedRequests", or_warn(switch, false);
    MULTI_READ_OPS: Option<usize> = EITHER "multiRead.maxOps", optional_limit(1000);
    MULTI_READ_BYTES: Option<usize> = EITHER "multiRead.maxResponseBytes", optional_limit(64 << 20);
}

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
    pub(crate) fn read(reader: &KeyReader) -> Self {
        let [requests_per_second, ephemerals, watches] =
            [REQUESTS_PER_SECOND, EPHEMERALS, WATCHES].map(|key| NonZeroU32::new(reader.get(key)));
        Self { requests_per_second, ephemerals, watches }
    }
}

/// The limits of one multiRead. `None` is no limit, which is the default: ClickHouse exceeds Apache's 1,000 operations.
#[derive(Clone, Copy, Debug, Default)]
pub struct MultiReadLimits {
    pub operations: Option<usize>,
    pub bytes: Option<usize>,
}

/// An invalid value falls back to Apache's default, so that a typo does not remove the limit.
fn optional_limit(reader: &KeyReader, key: &str, fallback: i64) -> Option<usize> {
    let limit = long(reader, key, reader.text(key).map_or(0, |_| fallback), i64::MIN..=i64::MAX);
    usize::try_from(limit).ok().filter(|limit| *limit > 0)
}
