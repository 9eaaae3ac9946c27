//! The keys `autopurge.*` (row O27). If either cannot be read, nothing is purged: a guess could delete what the operator keeps.

use crate::{error::ConfigError, sources::settings::Settings};
use std::time::Duration;

pub(crate) const HOUR_MS: u64 = 3_600_000;

/// Apache's minimum and default.
const RETAINED_MIN: u32 = 3;

/// The units that Apache takes since 3.10 (ZOOKEEPER-4829). Without one the number is hours.
const UNITS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1000), ("m", 60_000), ("h", HOUR_MS), ("d", 24 * HOUR_MS), ("", HOUR_MS)];

/// The number of snapshots to keep, and the milliseconds between two purges; 0 is off.
pub(crate) fn read(set: &mut Settings) -> (u32, u64) {
    let read = set
        .number("autopurge.snapRetainCount", 3)
        .and_then(|count| Ok((count, interval_ms(set, "autopurge.purgeInterval", 0)?)));
    match read {
        Ok((few @ ..3, interval_ms)) => {
            set.warn(format!("autopurge.snapRetainCount={few} is below 3; 3 snapshots are kept."));
            (RETAINED_MIN, interval_ms)
        }
        Ok((count, interval_ms)) => (count.unsigned_abs(), interval_ms),
        Err(ConfigError { what, cure, .. }) => {
            set.warn(format!("{what}; nothing is purged, so the disk may fill up. {cure}"));
            (RETAINED_MIN, 0)
        }
    }
}

/// `historyRetention`: the age up to which a purge keeps snapshots and logs. An operator who has set `autopurge.*` gets no default.
/// An unusable value sets no age limit, because any guess could delete history that the operator meant to keep.
pub(crate) fn history(set: &mut Settings, has_autopurge: bool) -> Duration {
    let ms = match set.text("historyRetention") {
        // Elsewhere -1 often means "for ever".
        Some(text) if text.starts_with('-') => {
            Err(ConfigError::new(format!("historyRetention={text} is negative"), "Write an age, such as 7d."))
        }
        Some(text) if text.ends_with('M') => Err(ConfigError::new(
            format!("historyRetention={text} could mean months or minutes"),
            "Write days, such as 30d, or minutes, such as 30m.",
        )),
        _ => interval_ms(set, "historyRetention", if has_autopurge { 0 } else { 24 * HOUR_MS }),
    };
    Duration::from_millis(ms.unwrap_or_else(|ConfigError { what, cure, .. }| {
        set.warn(format!("{what}; history of any age is kept, within its share of the disk. {cure}"));
        u64::MAX
    }))
}

fn interval_ms(set: &Settings, key: &str, default: u64) -> Result<u64, ConfigError> {
    let Some(text) = set.text(key) else { return Ok(default) };
    let lower = text.to_ascii_lowercase();
    let in_unit = |(unit, ms): (&str, u64)| {
        let number: i32 = lower.strip_suffix(unit)?.trim_end().parse().ok()?;
        Some(u64::try_from(number).unwrap_or(0) * ms)
    };
    UNITS.into_iter().find_map(in_unit).ok_or_else(|| {
        ConfigError::new(
            format!("{key}={text} is not an interval"),
            "Write a whole number of hours, or add one of the units ms, s, m, h and d, such as 30m.",
        )
    })
}
