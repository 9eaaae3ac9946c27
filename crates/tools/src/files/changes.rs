//! Groups transactions into the lines of `zkfast history`. Pure.
//!
//! A *run* is what one session does in the same way to the children of one parent, without a long pause. A long run is one line.
//! The delete of a parent takes over the run that deleted its children, so a recursive delete is one line in any order.
//! It leaves out the deletes that precede another kind of write by that session, such as those of a queue's consumer.

use super::log::{has_failed, path_of};
use std::collections::{BTreeMap, HashSet};
use zkfast_client::path::relative;
use zkfast_wire::{SessionId, Txn, TxnHeader, Zxid, txn::CreateTxnMode};

/// A longer pause ends a run.
const PAUSE_MS_MAX: i64 = 60_000;

/// A longer run is printed as one line.
const LISTED_MAX: usize = 16;

pub(super) const DELETE: &str = "delete";

/// The key of a run of deletes that no delete of the parent takes over.
const EARLIER_DELETES: &str = "earlier";

/// Parent, session and action.
type RunKey = (String, SessionId, &'static str);

/// One line.
#[derive(Clone, Debug)]
pub(super) struct GroupedChange {
    pub(super) action: &'static str,
    pub(super) session: SessionId,
    pub(super) path: String,
    /// It stands for changes to several children of `path`.
    pub(super) is_children: bool,
    pub(super) count: u64,
    /// The zxid and the time of its first and its last transaction.
    pub(super) first: (Zxid, i64),
    pub(super) last: (Zxid, i64),
    /// All its znodes are known to be ephemeral.
    pub(super) is_ephemeral: bool,
    /// The position of its first change, which also orders the parts of a multi.
    order: u64,
    has_descendants: bool,
    is_wanted: bool,
}

impl GroupedChange {
    pub(super) fn is_recursive_delete(&self) -> bool {
        self.has_descendants && !self.is_children
    }

    /// Adds `other`, unless it is far away in time.
    fn absorb(&mut self, other: &Self) -> bool {
        if self.first.1.max(other.first.1) > self.last.1.min(other.last.1).saturating_add(PAUSE_MS_MAX) {
            return false;
        }
        (self.first, self.last) = (self.first.min(other.first), self.last.max(other.last));
        self.order = self.order.min(other.order);
        self.count += other.count;
        self.is_ephemeral &= other.is_ephemeral;
        self.is_wanted |= other.is_wanted;
        true
    }
}

struct ChangeRun {
    sum: GroupedChange,
    /// The wanted changes, up to one more than [`LISTED_MAX`].
    listed: Vec<GroupedChange>,
}

/// The changes to one subtree.
#[derive(Default)]
pub(super) struct ChangeList {
    root: String,
    limit: usize,
    runs: BTreeMap<RunKey, ChangeRun>,
    /// The existing ephemerals whose creation the logs show.
    ephemerals: HashSet<String>,
    change_count: u64,
    /// In the order in which lines beyond the limit are dropped: oldest first, and recursive deletes last.
    lines: BTreeMap<(bool, Zxid, usize), GroupedChange>,
    line_count: usize,
    next_expiry_ms: i64,
}

impl ChangeList {
    pub(super) fn new(root: &str, limit: usize) -> Self {
        Self { root: root.to_owned(), limit, ..Self::default() }
    }

    pub(super) fn add(&mut self, header: &TxnHeader, txn: &Txn<'_>) {
        if header.time_ms >= self.next_expiry_ms {
            self.next_expiry_ms = header.time_ms.saturating_add(PAUSE_MS_MAX);
            self.end_runs(header.time_ms.saturating_sub(PAUSE_MS_MAX));
        }
        let action = match txn {
            Txn::Multi(parts) if !has_failed(parts) => {
                return parts.iter().for_each(|part| self.add(header, part));
            }
            Txn::CloseSession { paths } => {
                return paths
                    .iter()
                    .flatten()
                    .for_each(|path| self.add_change(header, "closeSession", path, txn));
            }
            Txn::Create(_) => "create",
            Txn::Delete { .. } => DELETE,
            Txn::DeleteContainer { .. } => "deleteContainer",
            Txn::SetData(_) | Txn::Reconfig(_) => "set",
            Txn::SetAcl { .. } => "setAcl",
            Txn::Multi(_) | Txn::Check { .. } | Txn::CreateSession { .. } | Txn::Error(_) => return,
        };
        self.add_change(header, action, path_of(txn).unwrap_or_default(), txn);
    }

    fn add_change(&mut self, header: &TxnHeader, action: &'static str, path: &str, txn: &Txn<'_>) {
        // A delete beside the subtree may belong to the recursive delete of an ancestor.
        if self.root != "/" && path.split('/').nth(1) != self.root.split('/').nth(1) {
            return;
        }
        let is_ephemeral = match txn {
            Txn::Create(create) => {
                matches!(
                    create.mode,
                    CreateTxnMode::Create { ephemeral: true } | CreateTxnMode::Create2 { ephemeral: true }
                ) && self.ephemerals.insert(path.to_owned())
            }
            Txn::Delete { .. } | Txn::CloseSession { .. } => self.ephemerals.remove(path),
            _ => false,
        };
        self.change_count += 1;
        let (session, at) = (header.session, (header.zxid, header.time_ms));
        let mut change = GroupedChange {
            action,
            session,
            path: path.to_owned(),
            is_children: false,
            count: 1,
            first: at,
            last: at,
            is_ephemeral,
            order: self.change_count,
            has_descendants: false,
            is_wanted: self.root == "/" || relative(&self.root, path).is_some(),
        };
        let parent = path.rfind('/').map_or("/", |end| &path[..end.max(1)]);
        if action == DELETE {
            let children =
                (path.to_owned(), SessionId(i64::MIN), "")..(format!("{path}\0"), SessionId(i64::MIN), "");
            for ((_, by, kind), run) in self.runs.extract_if(children, |_, _| true).collect::<Vec<_>>() {
                if (by, kind) != (session, DELETE) || !change.absorb(&run.sum) {
                    self.end_run(run);
                }
            }
            change.has_descendants = change.count > 1;
        } else if let Some(run) = self.runs.remove(&(parent.to_owned(), session, DELETE)) {
            self.extend_run((parent.to_owned(), session, EARLIER_DELETES), run);
        }
        if change.is_wanted || action == DELETE {
            let listed = Vec::from_iter(change.is_wanted.then(|| change.clone()));
            self.extend_run((parent.to_owned(), session, action), ChangeRun { sum: change, listed });
        }
    }

    fn extend_run(&mut self, key: RunKey, more: ChangeRun) {
        if let Some(run) = self.runs.get_mut(&key)
            && run.sum.absorb(&more.sum)
        {
            if run.sum.path != more.sum.path {
                (run.sum.path, run.sum.is_children) = (key.0, true);
            }
            run.listed.extend(more.listed);
            run.listed.truncate(LISTED_MAX + 1);
        } else if let Some(earlier) = self.runs.insert(key, more) {
            self.end_run(earlier);
        }
    }

    fn end_run(&mut self, run: ChangeRun) {
        for line in if run.listed.len() > LISTED_MAX { vec![run.sum] } else { run.listed } {
            self.line_count += 1;
            self.lines.insert((line.is_recursive_delete(), line.last.0, self.line_count), line);
            if self.lines.len() > self.limit {
                self.lines.pop_first();
            }
        }
    }

    /// Ends the runs that have had no change after `time_ms`.
    pub(super) fn end_runs(&mut self, time_ms: i64) {
        for (_, run) in self.runs.extract_if(.., |_, run| run.sum.last.1 <= time_ms).collect::<Vec<_>>() {
            self.end_run(run);
        }
    }

    /// The lines of the ended runs, oldest first, and the number of lines that the limit has dropped.
    pub(super) fn finish(self) -> (Vec<GroupedChange>, usize) {
        let dropped = self.line_count - self.lines.len();
        let mut lines = Vec::from_iter(self.lines.into_values());
        lines.sort_by_key(|line| line.order);
        (lines, dropped)
    }
}
