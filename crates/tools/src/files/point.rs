//! A point in a server's history, as an operator writes it: a zxid or a time.

use crate::error::ToolError;
use std::{fmt, path::Path};
use time::{OffsetDateTime, format_description};
use zkfast_config::calendar::wall_ms;
use zkfast_history::span::time_text;
use zkfast_text::duration;
use zkfast_wire::Zxid;

const FORMS: &str = "write a zxid such as 0x100000007, or a time such as 2026-03-01T14:05:00Z or 2026-03-01T15:05:00.250+01:00";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HistoryPoint {
    Zxid(Zxid),
    /// Milliseconds since 1970, by the leader's clock.
    Time(i64),
}

impl HistoryPoint {
    pub(crate) fn compare(self, zxid: Zxid, time_ms: i64) -> std::cmp::Ordering {
        match self {
            Self::Zxid(own) => own.cmp(&zxid),
            Self::Time(own_ms) => own_ms.cmp(&time_ms),
        }
    }
}

impl fmt::Display for HistoryPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zxid(zxid) => zxid.fmt(f),
            Self::Time(ms) => f.write_str(&time_text(*ms)),
        }
    }
}

/// Detects that the times in a log cross one point in time more than once. That happens after a leader's
/// clock was wrong, and the time then identifies no single state.
pub(crate) struct TimeCrossings {
    point: HistoryPoint,
    /// Transactions up to this time are before the boundary.
    early_until_ms: i64,
    /// The zxid and the time of the latest transaction.
    last: Option<(Zxid, i64)>,
    /// A transaction before the boundary has followed one after it.
    has_gone_back: bool,
    /// A line for each of the first forward crossings, and for the last one.
    crossings: Vec<String>,
}

impl TimeCrossings {
    const LINES_MAX: usize = 10;

    /// For the boundary just after `point`. `None` for a zxid, which is never ambiguous.
    pub(crate) fn just_after(point: HistoryPoint) -> Option<Self> {
        let HistoryPoint::Time(early_until_ms) = point else { return None };
        Some(Self { point, early_until_ms, last: None, has_gone_back: false, crossings: Vec::new() })
    }

    /// As [`Self::just_after`], for the boundary just before `point`.
    pub(super) fn just_before(point: HistoryPoint) -> Option<Self> {
        Self::just_after(point).map(|after| Self { early_until_ms: after.early_until_ms - 1, ..after })
    }

    /// Call this for each transaction, in zxid order. A repeated transaction is ignored.
    pub(crate) fn add(&mut self, zxid: Zxid, time_ms: i64) {
        if self.last.is_some_and(|(last, _)| zxid <= last) {
            return;
        }
        let is_late = time_ms > self.early_until_ms;
        let previous = match self.last.replace((zxid, time_ms)) {
            Some((_, last_ms)) if last_ms > self.early_until_ms => {
                self.has_gone_back |= !is_late;
                return;
            }
            _ if !is_late => return,
            Some((last, last_ms)) => format!("{last} ({}) is followed by", time_text(last_ms)),
            None => "the first transaction is".to_owned(),
        };
        self.crossings.truncate(Self::LINES_MAX - 1);
        self.crossings.push(format!("{previous} {zxid} ({})", time_text(time_ms)));
    }

    /// Fails if the times have gone back across the point.
    pub(crate) fn require_unambiguous(&self, source: &Path) -> Result<(), ToolError> {
        if !self.has_gone_back {
            return Ok(());
        }
        let early_end = self.last.filter(|(_, time_ms)| *time_ms <= self.early_until_ms);
        let end = early_end.map(|(zxid, ms)| format!("{zxid} ({}) is the last transaction", time_text(ms)));
        let crossings = Vec::from_iter(self.crossings.iter().cloned().chain(end)).join("\n  ");
        Err(ToolError::Failed(format!(
            "the times in {} go back across {}, because a leader's clock was wrong. Nothing was changed. \
             Give one of these zxids instead of the time:\n  {crossings}",
            source.display(),
            self.point
        )))
    }
}

/// Parses a zxid. It requires `0x`, because file names have hex without it, and JSON has decimal.
pub(crate) fn zxid(text: &str) -> Result<Zxid, &'static str> {
    let digits = text.strip_prefix("0x").or(text.strip_prefix("0X"));
    let number = digits.and_then(|digits| i64::from_str_radix(digits, 16).ok());
    number.filter(|number| *number >= 0).map(Zxid).ok_or("write a zxid in hex with 0x, such as 0x100000007")
}

/// Parses a zxid or a time. A time must name its zone, or a restore could be off by hours.
pub(crate) fn parse(text: &str) -> Result<HistoryPoint, &'static str> {
    let Some((date, rest)) = text.split_once(['T', 't', ' ']) else {
        return zxid(text).map(HistoryPoint::Zxid).map_err(|_| FORMS);
    };
    let zone = rest
        .find(['Z', 'z', 'U', '+', '-'])
        .ok_or("name the time zone: add Z for UTC, or an offset such as +01:00")?;
    time_ms(date, rest[..zone].trim_end(), &rest[zone..]).map(HistoryPoint::Time).ok_or(FORMS)
}

/// As [`parse`], or an age such as `1h`. A restore takes no age, because a second run would restore another state.
pub(super) fn parse_or_age(text: &str) -> Result<HistoryPoint, String> {
    let age_ms = duration::parse::<u32>(text, &["s", "m", "h", "d"])
        .map(|(count, unit)| (unit * count).as_millis() as i64);
    // A zxid without 0x, such as 10000000d, looks like an age in days. Refuse it, as it lies before 1970.
    match age_ms.map(|age_ms| wall_ms() - age_ms) {
        Some(time_ms @ 0..) => Ok(HistoryPoint::Time(time_ms)),
        _ => parse(text).map_err(|hint| format!("{hint}; or write an age such as 90s, 30m, 1h or 7d")),
    }
}

fn time_ms(date: &str, clock: &str, zone: &str) -> Option<i64> {
    const FORMAT: &str = "[year]-[month padding:none]-[day padding:none] \
        [hour padding:none]:[minute padding:none][optional [:[second padding:none][optional [.[subsecond]]]]]\
        [offset_hour sign:mandatory][optional [[optional [:]][offset_minute]]]";
    let format = format_description::parse_owned::<2>(FORMAT).expect("a valid description");
    // Log lines have a comma before the milliseconds.
    let clock = clock.replace(',', ".");
    let offset = if ["Z", "z", "UTC"].contains(&zone) { "+00" } else { zone };
    let moment = OffsetDateTime::parse(&format!("{date} {clock}{offset}"), &format).ok()?;
    let time_ms = moment.unix_timestamp() * 1000 + i64::from(moment.millisecond());
    (moment.offset().whole_hours().abs() < 24).then_some(time_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a restore stops at another moment than the operator meant.
    #[test]
    fn valid_points_are_parsed_and_ambiguous_ones_refused() {
        const NOON: i64 = 1_772_366_400_000;
        for (text, ms) in [
            ("2026-03-01T12:00:00Z", NOON),
            ("2026-03-01T12:00Z", NOON),
            ("2026-03-01 12:00:00,250 UTC", NOON + 250),
            ("2026-03-01T12:00:00.5Z", NOON + 500),
            ("2026-03-01T12:00:00.123456789+00:00", NOON + 123),
            ("2026-03-01T13:00:00+01:00", NOON),
            ("2026-03-01 17:30:00 +0530", NOON),
            ("2026-03-01T04:00:00-08", NOON),
            ("2026-3-1 11:30-00:30", NOON),
            (&time_text(NOON + 7), NOON + 7),
        ] {
            assert_eq!(parse(text), Ok(HistoryPoint::Time(ms)), "{text}");
        }
        assert_eq!(parse("0x1000000aB"), Ok(HistoryPoint::Zxid(Zxid(0x1_0000_00ab))));
        for wrong in [
            "",
            "100000007",
            "0x",
            "0x-1",
            "2026-03-01",
            "2026-03-01T12:00:00",
            "2026-02-30T12:00:00Z",
            "2026-03-01T24:00:00Z",
            "2026-03-01T12:00:00+1",
            "2026-03-01T12:00:00+24:00",
            "2026-03-01T12:00:00Z01",
            "2026-03-01T12:00:00.äZ",
            "2026-03-01 12:00:00 CET",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
