//! Finds the **routine** groups of changes, which only repeat what a session does all the time. `zkfast
//! history` **folds** them on a terminal, so it does not list them one by one. `changes.rs` defines lines and
//! groups. This file does no I/O.
//!
//! Hiding an operator's mistake costs more than a long list, so a group stays listed in any doubt. Lines are
//! alike only within one session, because an operator may share the application's user and host. A group is
//! folded as a whole or not at all, because its undo command reverses all its lines.

use super::changes::{ChangeGroup, HistoryLine};
use std::collections::{BTreeMap, BTreeSet};
use zkfast_wire::SessionId;

/// A line is routine if this many groups have it. A person who tries a few values stays below that.
const ROUTINE_GROUPS_MIN: usize = 5;

/// What two lines must share to be alike.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LinePattern<'a> {
    sessions: &'a BTreeSet<SessionId>,
    kind: Option<&'static str>,
    action: &'static str,
    count: u64,
    paths: BTreeSet<String>,
}

impl<'a> LinePattern<'a> {
    fn of(line: &'a HistoryLine) -> Self {
        // The jobs of a queue differ only in their numbers.
        let is_numbered = matches!(line.action, "create" | "delete" | "deleteContainer");
        let pattern = |path: &String| match path.rsplit_once('/') {
            Some((parent, name)) if is_numbered && name.contains(char::is_numeric) => {
                format!("{parent}//{}", name.replace(char::is_numeric, ""))
            }
            _ => path.clone(),
        };
        Self {
            sessions: &line.sessions,
            kind: line.kind,
            action: line.action,
            count: line.count,
            paths: line.samples.iter().map(pattern).collect(),
        }
    }
}

/// The group's patterns, each with its number of lines, so that 10 deletes are not like the usual single one.
fn patterns_of(group: &ChangeGroup) -> Vec<(LinePattern<'_>, usize)> {
    let mut counts = BTreeMap::<LinePattern<'_>, usize>::new();
    for line in &group.lines {
        *counts.entry(LinePattern::of(line)).or_default() += 1;
    }
    counts.into_iter().collect()
}

/// For each of `groups`, oldest first, whether it may be folded: each of its lines is routine, and a later
/// group has a line like it. ACL changes and recursive deletes are never folded.
pub fn foldable(groups: &[ChangeGroup]) -> Vec<bool> {
    let patterns = Vec::from_iter(groups.iter().map(patterns_of));
    // The number of groups that have each pattern, and the index of the newest.
    let mut seen = BTreeMap::<_, (usize, usize)>::new();
    for (index, own) in patterns.iter().enumerate() {
        for pattern in own {
            let entry = seen.entry(pattern).or_default();
            *entry = (entry.0 + 1, index);
        }
    }
    let is_high_risk = |line: &HistoryLine| line.action == "setAcl" || line.is_recursive_delete();
    let mut folds = Vec::new();
    for (index, (group, own)) in groups.iter().zip(&patterns).enumerate() {
        let is_repeated = own.iter().all(|pattern| {
            let (count, newest) = seen[pattern];
            count >= ROUTINE_GROUPS_MIN && newest > index
        });
        folds.push(is_repeated && !group.lines.iter().any(is_high_risk));
    }
    folds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::ChangeList;
    use std::collections::HashMap;
    use zkfast_wire::{OpCode, Txn, TxnHeader, Zxid};

    /// The indexes of the `bursts` that stay in the list. Each is a session and the paths that it deletes.
    fn shown(bursts: &[(i64, &str)]) -> Vec<usize> {
        let (mut list, mut zxid) = (ChangeList::new("/", 1000, HashMap::new()), 0);
        for &(session, paths) in bursts {
            for path in paths.split(' ') {
                zxid += 1;
                let (session, kind) = (SessionId(session), OpCode::Delete);
                let header = TxnHeader { session, cxid: 0, zxid: Zxid(zxid), time_ms: 0, kind };
                list.add(&header, &Txn::Delete { path: path.into() }, true);
            }
            list.end_runs(i64::MAX);
        }
        let folds = foldable(&list.finish());
        assert_eq!(folds.len(), bursts.len());
        (0..folds.len()).filter(|index| !folds[*index]).collect()
    }

    /// Danger: the accident is folded with the routine around it.
    #[test]
    fn unusual_group_and_newest_repeat_are_never_folded() {
        let routine = [(1, "/q/job-1"), (1, "/q/job-2"), (1, "/q/job-10")];
        let around = |burst: (i64, &'static str)| shown(&[&routine[..], &[burst], &routine[..]].concat());
        assert_eq!(around((1, "/q/job-3")), [6]);
        for unusual in [
            (2, "/q/job-3"),
            (1, "/q/config"),
            (1, "/q/job-"),
            (1, "/q2/job-3"),
            (1, "/q/job-3 /q/config"),
            (1, "/q/job-3 /q/job-4"),
            (1, "/q/job-3/part /q/job-3"),
        ] {
            assert_eq!(around(unusual), [3, 6], "{unusual:?}");
        }
    }

    #[test]
    fn few_repeats_and_recursive_deletes_are_not_routine() {
        assert_eq!(shown(&[(1, "/a"); 4]), [0, 1, 2, 3]);
        assert_eq!(shown(&[(1, "/a"); 5]), [4]);
        assert_eq!(shown(&[(1, "/a/b /a"); 5]), [0, 1, 2, 3, 4]);
    }
}
