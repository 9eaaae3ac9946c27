//! The conditions with which an operator selects changes for `zkfast history` and `zkfast undo`: a subtree, a
//! kind of transaction, and ranges of zxids and sessions.

use super::logged_change::LoggedChange;
use std::{fmt::Display, ops::RangeInclusive};
use zkfast_client::path;
use zkfast_wire::{SessionId, Zxid};

/// The kinds of transaction that can be undone.
pub const KINDS: [&str; 5] = ["create", "delete", "set", "setAcl", "multi"];

/// Whether a transaction of `session` and `kind` matches the options `--by` and `--only`. An option that is
/// not given excludes nothing.
pub(crate) fn meets_options(
    by: &[RangeInclusive<SessionId>],
    only: Option<&str>,
    (session, kind): (SessionId, &str),
) -> bool {
    (by.is_empty() || by.iter().any(|sessions| sessions.contains(&session)))
        && only.is_none_or(|only| only == kind)
}

/// The mistake that an operator wants to undo: the changes that meet all of these conditions.
#[derive(Clone)]
pub struct Accident<'a> {
    pub root: &'a str,
    pub zxids: RangeInclusive<Zxid>,
    /// If empty, an undo takes the session of the first transaction.
    pub sessions: Vec<RangeInclusive<SessionId>>,
    pub kind: Option<&'a str>,
    pub only_deletes: bool,
    /// The operator's selection would also include changes after the end of the source.
    pub is_open_ended: bool,
}

impl Accident<'_> {
    /// Whether the change meets the conditions other than the root.
    fn selects(&self, change: &LoggedChange<'_>) -> bool {
        self.zxids.contains(&change.header.zxid)
            && !self.sessions.is_empty()
            && meets_options(&self.sessions, self.kind, (change.header.session, change.kind))
            && (self.kind.is_some() || KINDS.contains(&change.kind))
            && (!self.only_deletes || change.action == "delete")
            && path::relative("/zookeeper", change.path).is_none()
    }

    pub fn includes(&self, change: &LoggedChange<'_>) -> bool {
        self.selects(change) && path::relative(self.root, change.path).is_some()
    }

    pub fn deletes_ancestor(&self, change: &LoggedChange<'_>) -> bool {
        change.action == "delete" && self.selects(change) && path::relative(change.path, self.root).is_some()
    }
}

/// Parses `0x1a` or `0x1a..0x2f`.
pub fn zxid_range(text: &str) -> Result<RangeInclusive<Zxid>, String> {
    range(text, |number| (number >= 0).then_some(Zxid(number)))
}

pub fn session_range(text: &str) -> Result<RangeInclusive<SessionId>, String> {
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

pub fn range_text<T: Display + PartialEq>(range: &RangeInclusive<T>) -> String {
    let (first, last) = (range.start(), range.end());
    if first == last { first.to_string() } else { format!("{first}..{last}") }
}
