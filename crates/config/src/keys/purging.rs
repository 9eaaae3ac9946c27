//! The keys `autopurge.*` (row O27) and `historyRetention`. `row.rs` explains the syntax of `rows!`.
//!
//! If an `autopurge.*` value is invalid, nothing is purged. A guess could delete files that the operator
//! means to keep.

use super::parse::{Checked, number};
use super::row::{EITHER, FILE, KeyReader, rows};
use crate::ConfigError;
use std::time::Duration;
use zkfast_text::duration;

rows! {
    RETAINED: Checked<i32> = FILE "autopurge.snapRetainCount", number(RETAINED_MIN), reloads;
    INTERVAL_MS: Checked<u64> = FILE "autopurge.purgeInterval", interval_ms("0"), reloads, listed;
    HISTORY: Duration = EITHER "historyRetention", history("24h"), reloads, listed;
}

/// Apache's minimum and default.
const RETAINED_MIN: i32 = 3;

/// The units that Apache takes since 3.10 (ZOOKEEPER-4829). Without one the number is hours.
const UNITS: &[&str] = &["ms", "s", "m", "h", "d"];

/// When old snapshots and logs are deleted, and which are kept.
#[derive(Clone, Debug)]
pub struct PurgeKeys {
    /// Whether any of `autopurge.*` is set. Otherwise zkfast purges only the directories that it created.
    pub is_set: bool,
    /// `autopurge.snapRetainCount`, at least 3.
    pub retain_count: u32,
    /// `autopurge.purgeInterval`; `None` is off.
    pub interval: Option<Duration>,
    /// `historyRetention`: younger files are kept.
    pub history: Duration,
}

impl PurgeKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        let (key, consequence) = (RETAINED.name, "nothing is purged, so the disk may fill up");
        let count = reader.or_warn(key, reader.get(RETAINED), consequence);
        let interval_ms =
            count.and_then(|_| reader.or_warn(INTERVAL_MS.name, reader.get(INTERVAL_MS), consequence));
        let (count, interval_ms) = count.zip(interval_ms).unwrap_or((RETAINED_MIN, 0));
        if count < RETAINED_MIN {
            reader.warn(key, format!("{key}={count} is below 3; 3 snapshots are kept."));
        }
        reader.record_default(INTERVAL_MS.name, if is_set(reader) { "0" } else { "automatic" });
        Self {
            is_set: is_set(reader),
            retain_count: reader.record(key, count.max(RETAINED_MIN).unsigned_abs()),
            interval: (interval_ms > 0).then(|| Duration::from_millis(interval_ms)),
            history: reader.get(HISTORY),
        }
    }
}

fn is_set(reader: &KeyReader) -> bool {
    reader.has(RETAINED) || reader.has(INTERVAL_MS)
}

/// Whether a change of `key` changes what is purged.
pub fn depends_on(key: &str) -> bool {
    ROWS.iter().any(|row| row.name == key)
}

/// The age up to which a purge keeps snapshots and logs. An operator who has set `autopurge.*` gets no default.
/// An unusable value sets no age limit, because any guess could delete history that the operator meant to keep.
fn history(reader: &KeyReader, key: &str, default: &str) -> Duration {
    let default = if is_set(reader) { "0" } else { default };
    reader.record_default(key, default);
    let ms = match reader.text(key) {
        // Elsewhere -1 often means "for ever".
        Some(text) if text.starts_with('-') => {
            Err(ConfigError::new(format!("{key}={text} is negative"), "Write an age, such as 7d."))
        }
        Some(text) if text.ends_with('M') => Err(ConfigError::new(
            format!("{key}={text} could mean months or minutes"),
            "Write days, such as 30d, or minutes, such as 30m.",
        )),
        _ => interval_ms(reader, key, default),
    };
    let ms = reader.or_warn(key, ms, "history of any age is kept, within its share of the disk");
    Duration::from_millis(ms.unwrap_or(u64::MAX))
}

fn interval_ms(reader: &KeyReader, key: &str, default: &str) -> Checked<u64> {
    let text = reader.text(key).unwrap_or(default);
    let lower = text.to_ascii_lowercase();
    let read = duration::parse::<i32>(&lower, UNITS).or_else(|| duration::parse(&(lower + "h"), UNITS));
    read.map(|(count, unit)| u64::try_from(count).unwrap_or(0) * unit.as_millis() as u64).ok_or_else(|| {
        ConfigError::new(
            format!("{key}={text} is not an interval"),
            "Write a whole number of hours, or add one of the units ms, s, m, h and d, such as 30m.",
        )
    })
}
