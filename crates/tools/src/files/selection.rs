//! The words with which an operator selects the changes of an accident: kinds, and ranges of ids.

use std::{fmt::Display, ops::RangeInclusive};
use zkfast_wire::{SessionId, Zxid};

/// The kinds of transaction that can be undone.
pub(crate) const KINDS: [&str; 5] = ["create", "delete", "set", "setAcl", "multi"];

pub(crate) fn zxid_range(text: &str) -> Result<RangeInclusive<Zxid>, String> {
    range(text, |number| (number >= 0).then_some(Zxid(number)))
}

pub(crate) fn session_range(text: &str) -> Result<RangeInclusive<SessionId>, String> {
    range(text, |number| Some(SessionId(number)))
}

fn range<T: Ord>(text: &str, id: fn(i64) -> Option<T>) -> Result<RangeInclusive<T>, String> {
    let one = |text: &str| {
        let number = u64::from_str_radix(text.to_lowercase().strip_prefix("0x")?, 16).ok()?;
        id(number.cast_signed())
    };
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    match (one(first), one(last)) {
        (Some(first), Some(last)) if first <= last => Ok(first..=last),
        _ => Err(format!("Invalid range {text}: write it as 0x1a or 0x1a..0x2f.")),
    }
}

pub(crate) fn range_text<T: Display + PartialEq>(range: &RangeInclusive<T>) -> String {
    let (first, last) = (range.start(), range.end());
    if first == last { first.to_string() } else { format!("{first}..{last}") }
}
