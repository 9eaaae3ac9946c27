//! Groups transactions into the lines of `zkfast history`. Pure.
//!
//! A *run* is what one session does in the same way to the children of one parent, without a long pause. A long run is one line.
//! The delete of a parent takes over the run that deleted its children, so a recursive delete is one line in any order.

use super::log::{has_failed, path_of};
use std::collections::{BTreeMap, HashMap};
use zkfast_client::path::relative;
use zkfast_wire::{SessionId, Txn, TxnHeader, Zxid, txn::CreateTxnMode};

/// A longer pause ends a run.
const PAUSE_MS_MAX: i64 = 60_000;

/// A longer run is printed as one line.
const LISTED_MAX: usize = 16;

pub(super) const DELETE: &str = "delete";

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
    /// For deletes: the newest known creation of one of the znodes.
    created: Zxid,
    is_wanted: bool,
}

impl GroupedChange {
    pub(super) fn is_recursive_delete(&self) -> bool {
        self.action == DELETE && self.count > 1 && !self.is_children
    }

    /// Adds `other`, unless it is far away in time, or no single state has all the znodes that both have deleted.
    fn absorb(&mut self, other: &Self) -> bool {
        let (first, created) = (self.first.min(other.first), self.created.max(other.created));
        if created >= first.0
            || self.first.1.max(other.first.1) > self.last.1.min(other.last.1).saturating_add(PAUSE_MS_MAX)
        {
            return false;
        }
        (self.first, self.last, self.created) = (first, self.last.max(other.last), created);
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
    /// By session, action and parent.
    runs: HashMap<(SessionId, &'static str, String), ChangeRun>,
    /// The creation of each existing znode that the logs show, and whether it is ephemeral.
    created: HashMap<String, (Zxid, bool)>,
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
        let deleted = match txn {
            Txn::Create(create) => {
                let is_ephemeral = matches!(
                    create.mode,
                    CreateTxnMode::Create { ephemeral: true } | CreateTxnMode::Create2 { ephemeral: true }
                );
                self.created.insert(path.to_owned(), (header.zxid, is_ephemeral));
                None
            }
            Txn::Delete { .. } | Txn::DeleteContainer { .. } | Txn::CloseSession { .. } => {
                self.created.remove(path)
            }
            _ => None,
        };
        let is_wanted = self.root == "/" || relative(&self.root, path).is_some();
        if !is_wanted && action != DELETE {
            return;
        }
        let (session, at, (created, is_ephemeral)) =
            (header.session, (header.zxid, header.time_ms), deleted.unwrap_or_default());
        let mut change = GroupedChange {
            action,
            session,
            path: path.to_owned(),
            is_children: false,
            count: 1,
            first: at,
            last: at,
            is_ephemeral,
            created,
            is_wanted,
        };
        if action == DELETE
            && let Some(children) = self.runs.remove(&(session, action, path.to_owned()))
            && !change.absorb(&children.sum)
        {
            self.end_run(children);
        }
        let parent = path.rfind('/').map_or("/", |end| &path[..end.max(1)]);
        let key = (session, action, parent.to_owned());
        if let Some(run) = self.runs.get_mut(&key)
            && run.sum.absorb(&change)
        {
            if !run.sum.is_children && run.sum.path != path {
                (run.sum.path, run.sum.is_children) = (key.2, true);
            }
            run.listed.extend((change.is_wanted && run.listed.len() <= LISTED_MAX).then_some(change));
            return;
        }
        let listed = Vec::from_iter(change.is_wanted.then(|| change.clone()));
        if let Some(earlier) = self.runs.insert(key, ChangeRun { sum: change, listed }) {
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
        for (_, run) in self.runs.extract_if(|_, run| run.sum.last.1 <= time_ms).collect::<Vec<_>>() {
            self.end_run(run);
        }
    }

    /// The lines of the ended runs, oldest first, and the number of lines that the limit has dropped.
    pub(super) fn finish(self) -> (Vec<GroupedChange>, usize) {
        let dropped = self.line_count - self.lines.len();
        let mut lines = Vec::from_iter(self.lines.into_values());
        lines.sort_by(|one, other| (one.first, &one.path).cmp(&(other.first, &other.path)));
        (lines, dropped)
    }
}
