//! Reads the wall clock, and formats timestamps in UTC.

use time::{OffsetDateTime, PrimitiveDateTime};
/// Converts milliseconds since 1970 to a date and time, clamped to the supported range of years.
fn utc(ms: i64) -> OffsetDateTime {
    let end = if ms < 0 { PrimitiveDateTime::MIN } else { PrimitiveDateTime::MAX };
    OffsetDateTime::from_unix_timestamp(ms.div_euclid(1000)).unwrap_or(end.assume_utc())
}

/// Milliseconds since 1970 as `2026-11-22 15:47:04`.
pub fn date_time(ms: i64) -> String {
    let utc = utc(ms);
    let (year, month, day) = utc.to_calendar_date();
    let (hour, minute, second) = utc.to_hms();
    format!("{year:04}-{:02}-{day:02} {hour:02}:{minute:02}:{second:02}", u8::from(month))
}

/// Milliseconds since 1970 in the format of Java's `Date`: `Sun Nov 22 15:47:04 UTC 2026`.
pub fn java_date(ms: i64) -> String {
    let utc = utc(ms);
    let (year, month, day) = utc.to_calendar_date();
    let (hour, minute, second) = utc.to_hms();
    let (weekday, month) = (utc.weekday().to_string(), month.to_string());
    format!("{} {} {day:02} {hour:02}:{minute:02}:{second:02} UTC {year}", &weekday[..3], &month[..3])
}

/// The wall clock in milliseconds since 1970. It may jump, so use it only for ctime, mtime and TTL.
/// `WALL_CLOCK_MODULES` in `tests/project/tidy/rules.rs` lists the modules that may read it.
pub fn wall_ms() -> i64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
    time.tv_sec * 1000 + time.tv_nsec / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_without_overflow() {
        let check = |ms: i64, expected: &str| assert_eq!(date_time(ms), expected);
        check(0, "1970-01-01 00:00:00");
        check(-1, "1969-12-31 23:59:59");
        check(951_782_400_007, "2000-02-29 00:00:00");
        check(i64::MAX, "9999-12-31 23:59:59");
        check(i64::MIN, "-9999-01-01 00:00:00");
    }

    #[test]
    fn date_format_matches_java() {
        let check = |ms: i64, expected: &str| assert_eq!(java_date(ms), expected);
        check(0, "Thu Jan 01 00:00:00 UTC 1970");
        check(951_782_400_000, "Tue Feb 29 00:00:00 UTC 2000");
        check(1_795_362_424_000, "Sun Nov 22 15:47:04 UTC 2026");
        check(-1, "Wed Dec 31 23:59:59 UTC 1969");
    }
}
