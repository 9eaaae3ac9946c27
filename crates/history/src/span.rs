//! A range of a log, by its zxids and times.

use zkfast_config::calendar::date_time;
use zkfast_wire::Zxid;

/// The zxid and the time of the first and the last transaction of a source.
#[derive(Clone, Copy)]
pub struct LogSpan {
    pub first: (Zxid, i64),
    pub last: (Zxid, i64),
}

impl std::fmt::Display for LogSpan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { first: (first, first_ms), last: (last, last_ms) } = *self;
        write!(f, "{first} ({}) to {last} ({})", time_text(first_ms), time_text(last_ms))
    }
}

/// RFC 3339 in UTC, which `--since` and `--until` accept.
pub fn time_text(ms: i64) -> String {
    format!("{}.{:03}Z", date_time(ms).replace(' ', "T"), ms.rem_euclid(1000))
}
