//! Groups transactions into the lines that `zkfast history` prints, and lines into the groups that one
//! `zkfast undo` command reverses. This file does no I/O.
//!
//! - An **action** is what one change does, such as `create`. A **kind** is the action of a whole transaction,
//!   which is `multi` if its parts differ.
//! - A **run** is a session's changes of one kind to the children of one parent, without a long pause. A long
//!   run is printed as one line.
//! - A **group** has all runs of one session and kind between two zxids, so those values select it exactly. A
//!   second change of a znode begins a new group, because the first change may have been right.
//! - A **step** is a session that opens, runs one command and closes. The steps of one user on one host form
//!   a **script**, which is a group too.
//!
//! The delete of a parent absorbs the run that deleted its children, so a recursive delete is one line in any
//! order. It does not absorb the deletes that precede a pause, or another kind of write by that session, such
//! as those of a queue's consumer.

use super::{
    logged_change::{LoggedChange, persistent_mode},
    selection::{Accident, meets_options},
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem,
    ops::RangeInclusive,
    rc::Rc,
};
use zkfast_client::path::{relative, split};
use zkfast_wire::{SessionId, Txn, TxnHeader, Zxid};

/// A longer pause ends a run.
pub(crate) const PAUSE_MS_MAX: i64 = 60_000;

/// A longer pause ends a script, and a recursive delete. It allows for the start of a JVM, or an election.
pub(crate) const STEP_PAUSE_MS_MAX: i64 = 10_000;

/// A longer run or group is printed as one line.
const LISTED_MAX: usize = 16;

/// The znodes of one line that `--diff` shows.
pub const SAMPLES_MAX: usize = 100;

/// A large group remembers this many of its first znodes, and up to as many of its latest.
const REMEMBERED_MAX: usize = 1024;

/// A session that writes below more parents than this has its older runs merged.
const OPEN_RUNS_MAX: usize = 64;

pub const DELETE: &str = "delete";

/// A session's deletes are kept under [`DELETE`] while a delete of their parent may absorb them.
/// `end_deletes` then moves them to this key, which is no real kind.
const EARLIER_DELETES: &str = "earlier";

/// One line of `zkfast history`: one or more changes at or below `path`.
#[derive(Clone, Debug)]
pub struct HistoryLine {
    /// The action of its changes; `multi` if they differ.
    pub action: &'static str,
    /// The kind of its transactions; `None` if they differ.
    pub(crate) kind: Option<&'static str>,
    /// The first of its `sessions`.
    pub session: SessionId,
    pub sessions: BTreeSet<SessionId>,
    pub path: String,
    /// The line covers several descendants of `path`, but not `path` itself.
    pub is_children: bool,
    /// The paths of its first znodes within the listed subtree. A group shares them with its first line.
    pub samples: Rc<BTreeSet<String>>,
    pub count: u64,
    /// The zxid and the time of its first and its last transaction.
    pub first: (Zxid, i64),
    pub last: (Zxid, i64),
    /// All its znodes are known to be ephemeral.
    pub(crate) is_ephemeral: bool,
    /// The position of its first change, which also orders the parts of a multi.
    order: u64,
    /// The line covers both `path` and descendants of it.
    pub has_descendants: bool,
}

impl HistoryLine {
    pub fn is_recursive_delete(&self) -> bool {
        self.has_descendants && self.action == DELETE
    }

    /// Whether this is a recursive delete of the subtree of `earlier`, which may be a consumer's finished
    /// job.
    fn deletes_subtree_of(&self, earlier: &Self) -> bool {
        self.is_recursive_delete() && relative(&self.path, &earlier.path).is_some()
    }

    /// The time between the two lines; negative if they overlap.
    fn pause_ms(&self, other: &Self) -> i64 {
        self.first.1.max(other.first.1).saturating_sub(self.last.1.min(other.last.1))
    }

    /// Extends this line to cover `other` too. Its path becomes the nearest common ancestor of both.
    fn absorb(&mut self, other: &Self) {
        let length = self.path.len();
        while relative(&self.path, &other.path).is_none()
            && let Some((parent, _)) = split(&self.path)
        {
            self.path.truncate(parent.len());
        }
        // Each line may cover the common ancestor itself, znodes below it, or both.
        let own_covers_top = !self.is_children && self.path.len() == length;
        let other_covers_top = !other.is_children && self.path == other.path;
        let covers_below =
            !own_covers_top || !other_covers_top || self.has_descendants || other.has_descendants;
        self.is_children = !own_covers_top && !other_covers_top;
        self.has_descendants = !self.is_children && covers_below;
        self.action = if self.action == other.action { self.action } else { "multi" };
        self.kind = self.kind.filter(|_| self.kind == other.kind);
        self.sessions.extend(&other.sessions);
        for sample in other.samples.iter().take(SAMPLES_MAX - self.samples.len()) {
            Rc::make_mut(&mut self.samples).insert(sample.clone());
        }
        (self.first, self.last) = (self.first.min(other.first), self.last.max(other.last));
        self.order = self.order.min(other.order);
        self.count += other.count;
        self.is_ephemeral &= other.is_ephemeral;
    }

    /// As [`Self::absorb`], for one delete. It takes over the samples, or each level of a deep subtree would
    /// copy them.
    fn absorb_descendants(&mut self, mut below: Self) {
        mem::swap(&mut self.samples, &mut below.samples);
        if self.samples.len() + below.samples.len() > SAMPLES_MAX {
            Rc::make_mut(&mut self.samples).pop_last();
        }
        self.absorb(&below);
    }
}

/// A run, a group or a script.
pub struct ChangeGroup {
    /// All its changes as one line.
    pub sum: HistoryLine,
    /// Its changes within the listed subtree, up to one more than `LISTED_MAX`.
    pub lines: Vec<HistoryLine>,
}

impl ChangeGroup {
    fn of(sum: HistoryLine) -> Self {
        Self { lines: Vec::from_iter((!sum.samples.is_empty()).then(|| sum.clone())), sum }
    }

    fn add(&mut self, more: Self) {
        self.sum.absorb(&more.sum);
        self.lines.extend(more.lines.into_iter().take(LISTED_MAX + 1 - self.lines.len()));
    }

    fn joined(mut self, more: Self) -> Self {
        self.add(more);
        self
    }

    fn into_lines(mut self) -> Vec<HistoryLine> {
        self.lines.sort_by_key(|line| line.order);
        if self.lines.len() > LISTED_MAX { vec![self.sum] } else { self.lines }
    }
}

/// Stands for a path, because each session remembers thousands. A collision only splits a group in two.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PathHash(u64);

impl PathHash {
    fn of(path: &str) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::new().hash_one(path))
    }
}

/// The open runs of one session and kind, by parent.
#[derive(Default)]
struct OpenRuns {
    runs: BTreeMap<String, ChangeGroup>,
    last_ms: i64,
    /// The listed subtree's znodes that have changed, to detect a second change. The flag marks those that
    /// are remembered until the group ends.
    changed: BTreeMap<PathHash, bool>,
}

impl OpenRuns {
    fn remember(&mut self, path: PathHash, is_root: bool) {
        if self.changed.len() >= 2 * REMEMBERED_MAX {
            self.changed.retain(|_, is_kept| *is_kept);
        }
        let is_kept = self.changed.len() < REMEMBERED_MAX || is_root;
        self.changed.insert(path, is_kept);
    }

    fn add(&mut self, parent: &str, more: ChangeGroup, root: &str) {
        self.join(parent, more);
        if self.runs.len() > OPEN_RUNS_MAX {
            self.merge_older_runs(root);
        }
    }

    /// Moves the older half of the runs to their nearest few ancestors, because a busy session never pauses.
    /// Their group is one line anyway, and the delete of such an ancestor still absorbs them. A run stays
    /// below each ancestor of `root` that it was below, so their deletes absorb exactly their own runs.
    fn merge_older_runs(&mut self, root: &str) {
        let mut older = Vec::from_iter(mem::take(&mut self.runs));
        older.sort_by_key(|(_, run)| run.sum.last.0);
        self.runs.extend(older.drain(older.len() / 2..));
        let shared_depth = |parent: &str| {
            parent.split('/').zip(root.split('/')).skip(1).take_while(|(own, other)| own == other).count()
        };
        let parents = Vec::from_iter(older.iter().map(|(parent, _)| (lineage(parent), shared_depth(parent))));
        let keys = |depth: usize| {
            parents.iter().map(move |(paths, shared)| paths[depth.max(*shared).min(paths.len() - 1)])
        };
        let deepest = parents.iter().map(|(paths, _)| paths.len() - 1).max().unwrap_or(0);
        let depth = Vec::from_iter(1..=deepest)
            .partition_point(|depth| BTreeSet::from_iter(keys(*depth)).len() <= LISTED_MAX);
        let keys = Vec::from_iter(keys(depth).map(str::to_owned));
        keys.into_iter().zip(older).for_each(|(key, (_, run))| self.join(&key, run));
    }

    fn join(&mut self, parent: &str, more: ChangeGroup) {
        self.last_ms = self.last_ms.max(more.sum.last.1);
        match self.runs.get_mut(parent) {
            Some(run) => run.add(more),
            None => _ = self.runs.insert(parent.to_owned(), more),
        }
    }

    fn into_group(self) -> Option<ChangeGroup> {
        self.runs
            .into_values()
            .flat_map(ChangeGroup::into_lines)
            .map(ChangeGroup::of)
            .reduce(ChangeGroup::joined)
    }
}

/// The paths from the root to `path`, by depth.
fn lineage(path: &str) -> Vec<&str> {
    let ancestors = memchr::memchr_iter(b'/', path.as_bytes()).map(|end| &path[..end.max(1)]);
    ancestors.chain([path]).collect()
}

/// A set of sessions. A server numbers its sessions in order, so a bit for each takes little memory.
#[derive(Default)]
struct SessionSet(BTreeMap<i64, u64>);

impl SessionSet {
    fn insert(&mut self, SessionId(id): SessionId) {
        *self.0.entry(id >> 6).or_default() |= 1 << (id & 63);
    }

    /// The highest session below this one.
    fn before(&self, SessionId(id): SessionId) -> Option<SessionId> {
        self.0.range(..=id >> 6).rev().find_map(|(&word, &bits)| {
            let lower = if word == id >> 6 { bits & ((1 << (id & 63)) - 1) } else { bits };
            Some(SessionId((word << 6) | i64::from(lower.checked_ilog2()?)))
        })
    }
}

/// The order in which groups beyond the limit are dropped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum GroupRank {
    /// The session went on to change one of the znodes again, as a busy application does.
    Repeated,
    Plain,
    RecursiveDelete,
}

/// The changes to one subtree.
#[derive(Default)]
pub struct ChangeList {
    root: String,
    limit: usize,
    /// The options `--by` and `--only`: the sessions and the kind that are listed.
    by: Vec<RangeInclusive<SessionId>>,
    only: Option<String>,
    /// The user and the host of each session, as far as they are known.
    authors: HashMap<SessionId, String>,
    open: BTreeMap<(SessionId, &'static str), OpenRuns>,
    /// When each session was opened that may still be a step.
    opened_ms: HashMap<SessionId, i64>,
    /// The scripts that have not ended, by author and kind.
    scripts: BTreeMap<(Option<String>, Option<&'static str>), ChangeGroup>,
    /// The sessions of all added changes. A range in an undo command must not span an unrelated one.
    writers: SessionSet,
    /// The subtree's existing ephemerals whose creation the logs show.
    ephemerals: HashSet<String>,
    change_count: u64,
    /// The ended groups of each rank, oldest first.
    groups: BTreeMap<GroupRank, BTreeMap<(Zxid, u64), ChangeGroup>>,
    line_count: usize,
    /// The number of lines that the limit has dropped.
    pub dropped: usize,
    next_expiry_ms: i64,
}

impl ChangeList {
    pub fn new(root: &str, limit: usize, authors: HashMap<SessionId, String>) -> Self {
        Self { root: root.to_owned(), limit, authors, ..Self::default() }
    }

    /// Keeps only the groups that meet `--by` and `--only`. The other changes still separate groups and
    /// ranges of sessions, or else an undo command would reverse more than its lines.
    pub fn selecting(self, by: Vec<RangeInclusive<SessionId>>, only: Option<String>) -> Self {
        Self { by, only, ..self }
    }

    fn is_selected(&self, sum: &HistoryLine) -> bool {
        meets_options(&self.by, self.only.as_deref(), (sum.session, sum.kind.unwrap_or_default()))
    }

    /// Adds the next transaction. Unless it `is_wanted`, only the start or the end of a session counts.
    pub fn add(&mut self, header: &TxnHeader, txn: &Txn<'_>, is_wanted: bool) {
        if header.time_ms >= self.next_expiry_ms {
            self.next_expiry_ms = header.time_ms.saturating_add(STEP_PAUSE_MS_MAX);
            self.end_runs(header.time_ms.saturating_sub(PAUSE_MS_MAX));
        }
        if is_wanted {
            let changes = LoggedChange::all(header, txn);
            changes.iter().for_each(|change| self.end_if_repeated(change));
            changes.iter().for_each(|change| self.add_change(change));
        }
        match txn {
            Txn::CreateSession { .. } => self.opened_ms.extend([(header.session, header.time_ms)]),
            Txn::CloseSession { .. } => self.close(header.session),
            _ => {}
        }
    }

    /// Ends the group that already has a change of this znode, and a recursive delete that has paused.
    fn end_if_repeated(&mut self, change: &LoggedChange<'_>) {
        let (session, path) = (change.header.session, PathHash::of(change.path));
        let has_changed = |list: &Self, kind| {
            list.open.get(&(session, kind)).is_some_and(|open| open.changed.contains_key(&path))
        };
        let deletes = self.open.get(&(session, DELETE));
        let has_paused = deletes
            .is_some_and(|open| change.header.time_ms.saturating_sub(open.last_ms) > STEP_PAUSE_MS_MAX);
        if change.kind == DELETE && (has_paused || has_changed(self, DELETE)) {
            self.end_deletes(session);
        }
        let kind = if change.kind == DELETE { EARLIER_DELETES } else { change.kind };
        if has_changed(self, kind)
            && let Some(group) = self.open.remove(&(session, kind)).and_then(OpenRuns::into_group)
        {
            self.end_as(GroupRank::Repeated, group);
        }
    }

    fn add_change(&mut self, &LoggedChange { header, kind, action, path, part }: &LoggedChange<'_>) {
        // Skip only other top-level znodes: a delete beside the subtree may be part of an ancestor's.
        if self.root != "/" && path.split('/').nth(1) != self.root.split('/').nth(1) {
            return;
        }
        let is_listed = relative(&self.root, path).is_some();
        let is_ephemeral = match part {
            _ if !is_listed => false,
            Txn::Create(create) => {
                persistent_mode(create.mode).is_none() && self.ephemerals.insert(path.to_owned())
            }
            Txn::Delete { .. } | Txn::CloseSession { .. } => self.ephemerals.remove(path),
            _ => false,
        };
        self.change_count += 1;
        let (session, at) = (header.session, (header.zxid, header.time_ms));
        self.writers.insert(session);
        let parent = split(path).map_or("/", |(parent, _)| parent);
        if kind != DELETE {
            // Another kind of write among the deleted siblings shows that this is no recursive delete.
            if self.open.get(&(session, DELETE)).is_some_and(|open| open.runs.contains_key(parent)) {
                self.end_deletes(session);
            }
            if !is_listed {
                return;
            }
        }
        let mut change = HistoryLine {
            action,
            kind: Some(kind),
            session,
            sessions: [session].into(),
            path: path.to_owned(),
            is_children: false,
            samples: Rc::new(BTreeSet::from_iter(is_listed.then(|| path.to_owned()))),
            count: 1,
            first: at,
            last: at,
            is_ephemeral,
            order: self.change_count,
            has_descendants: false,
        };
        let open = self.open.entry((session, kind)).or_default();
        if kind == DELETE
            && let Some(below) = open.runs.remove(path).map(|run| run.sum)
        {
            change.absorb_descendants(below);
        }
        if is_listed {
            open.remember(PathHash::of(path), path == self.root);
        }
        open.add(parent, ChangeGroup::of(change), &self.root);
    }

    /// Adds the session's last deletes to its earlier ones. Recursive deletes form a group of their own instead.
    fn end_deletes(&mut self, session: SessionId) {
        let Some(deletes) = self.open.remove(&(session, DELETE)) else { return };
        let is_recursive = deletes.runs.values().flat_map(|run| &run.lines).any(|line| line.has_descendants);
        if is_recursive {
            let earlier = self.open.remove(&(session, EARLIER_DELETES));
            earlier
                .into_iter()
                .chain([deletes])
                .filter_map(OpenRuns::into_group)
                .for_each(|group| self.end(group));
        } else {
            let earlier = self.open.entry((session, EARLIER_DELETES)).or_default();
            deletes.runs.into_iter().for_each(|(parent, run)| earlier.add(&parent, run, &self.root));
            let root = PathHash::of(&self.root);
            deletes.changed.into_keys().for_each(|path| earlier.remember(path, path == root));
        }
    }

    fn close(&mut self, session: SessionId) {
        if self.open.contains_key(&(session, EARLIER_DELETES)) {
            self.end_deletes(session);
        }
        // The range covers all kinds.
        let own = self.open.extract_if((session, "")..(session, "~"), |_, _| true);
        let groups = Vec::from_iter(own.filter_map(|(_, open)| open.into_group()));
        let opened_ms = self.opened_ms.remove(&session).filter(|_| groups.len() == 1);
        for mut group in groups {
            let sum = &group.sum;
            let is_one_command = sum.first == sum.last || sum.has_descendants;
            // Only a step joins a script: the session has run a single command, soon after it was opened.
            if !is_one_command
                || !self.is_selected(sum)
                || opened_ms.is_none_or(|ms| sum.first.1.saturating_sub(ms) > STEP_PAUSE_MS_MAX)
            {
                self.end(group);
                continue;
            }
            let key = (self.authors.get(&session).cloned(), sum.kind);
            match self.scripts.remove(&key) {
                // A script that returns to one of its first znodes has started again.
                Some(script)
                    if script.sum.pause_ms(sum) <= STEP_PAUSE_MS_MAX
                        && script.sum.samples.is_disjoint(&sum.samples)
                        && !sum.deletes_subtree_of(&script.sum) =>
                {
                    group = script.joined(group)
                }
                Some(script) => self.end(script),
                None => {}
            }
            self.scripts.insert(key, group);
        }
    }

    fn end(&mut self, group: ChangeGroup) {
        self.end_as(GroupRank::Plain, group);
    }

    fn end_as(&mut self, rank: GroupRank, group: ChangeGroup) {
        self.opened_ms.remove(&group.sum.session);
        if !self.is_selected(&group.sum) {
            return;
        }
        let wanted = group.into_lines().into_iter().map(ChangeGroup::of);
        let Some(group) = wanted.reduce(ChangeGroup::joined) else { return };
        let is_recursive = group.lines.iter().any(HistoryLine::is_recursive_delete);
        let rank = if is_recursive { GroupRank::RecursiveDelete } else { rank };
        self.line_count += group.lines.len();
        self.groups.entry(rank).or_default().insert((group.sum.last.0, group.sum.order), group);
        self.apply_limit();
    }

    /// The rank that loses its oldest group next. A few repeated groups stay, because they are the latest
    /// versions of their znodes: as many as fill half the limit with `LISTED_MAX` lines each.
    fn rank_to_drop(&self) -> GroupRank {
        let count = |rank| self.groups.get(&rank).map_or(0, BTreeMap::len);
        match (count(GroupRank::Repeated), count(GroupRank::Plain)) {
            (0, 0) => GroupRank::RecursiveDelete,
            (repeated, 1..) if repeated <= self.limit / (2 * LISTED_MAX) => GroupRank::Plain,
            _ => GroupRank::Repeated,
        }
    }

    fn apply_limit(&mut self) {
        while self.line_count > self.limit
            && let Some(groups) = self.groups.get_mut(&self.rank_to_drop())
            && let Some((key, oldest)) = groups.pop_first()
        {
            // The command of a group must not undo a line that is left out. So a group shrinks to one
            // line if that fits, and is otherwise dropped whole.
            self.line_count -= oldest.lines.len();
            if self.line_count < self.limit {
                self.line_count += 1;
                groups.insert(key, ChangeGroup::of(oldest.sum));
            } else {
                self.dropped += oldest.lines.len();
            }
        }
    }

    /// Ends the runs and the scripts that have had no change after `time_ms`.
    pub fn end_runs(&mut self, time_ms: i64) {
        let deletes = self.open.iter().filter(|((_, kind), open)| *kind == DELETE && open.last_ms <= time_ms);
        for session in Vec::from_iter(deletes.map(|((session, _), _)| *session)) {
            self.end_deletes(session);
        }
        let runs = self
            .open
            .extract_if(.., |_, open| open.last_ms <= time_ms)
            .filter_map(|(_, open)| open.into_group());
        let scripts = self.scripts.extract_if(.., |_, script| script.sum.last.1 <= time_ms);
        for group in Vec::from_iter(runs.chain(scripts.map(|(_, script)| script))) {
            self.end(group);
        }
    }

    /// The ended groups, oldest first. Call [`Self::end_runs`] first to include the open ones.
    pub fn finish(&mut self) -> Vec<ChangeGroup> {
        let ranks = mem::take(&mut self.groups).into_values();
        let mut groups = Vec::from_iter(ranks.flat_map(BTreeMap::into_values));
        groups.sort_by_key(|group| group.sum.order);
        groups
    }

    /// Whether `line` joins sessions whose users are not known.
    pub fn may_mix_users(&self, line: &HistoryLine) -> bool {
        line.sessions.len() > 1 && !self.authors.contains_key(&line.session)
    }

    /// The conditions with which `zkfast undo` selects the changes of `line`. A server numbers its sessions
    /// in order, so a script needs few ranges.
    pub fn accident<'a>(&self, line: &'a HistoryLine) -> Accident<'a> {
        let mut sessions = Vec::<RangeInclusive<SessionId>>::new();
        for &session in &line.sessions {
            let open = sessions.pop_if(|open| self.writers.before(session) == Some(*open.end()));
            sessions.push(open.map_or(session, |open| *open.start())..=session);
        }
        Accident {
            root: &line.path,
            zxids: line.first.0..=line.last.0,
            sessions,
            kind: line.kind,
            only_deletes: false,
            is_open_ended: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::OpCode;

    /// Danger: the undo of a recursive delete revives a job that the same session had finished long before.
    #[test]
    fn recursive_delete_leaves_out_the_deletes_before_a_pause() {
        let mut list = ChangeList::new("/q", 100, HashMap::new());
        for (zxid, time_ms, path) in [(1, 0, "/q/done"), (2, 20_000, "/q/open"), (3, 22_000, "/q")] {
            let header =
                TxnHeader { session: SessionId(1), cxid: 0, zxid: Zxid(zxid), time_ms, kind: OpCode::Delete };
            list.add(&header, &Txn::Delete { path: path.into() }, true);
        }
        list.end_runs(i64::MAX);
        let ranges =
            Vec::from_iter(list.finish().iter().map(|group| (group.sum.first.0.0, group.sum.last.0.0)));
        assert_eq!(ranges, [(1, 1), (2, 3)]);
    }

    /// Danger: merged runs are lost to a recursive delete, or bring other deletes into its count.
    #[test]
    fn wide_recursive_delete_is_exact_after_its_runs_were_merged() {
        const PARENTS: usize = 5 * OPEN_RUNS_MAX;
        let level = |top: &str, rest: &str| Vec::from_iter((0..PARENTS).map(|n| format!("{top}/{n}{rest}")));
        let other = level("/a", "/lock");
        // By levels, the deepest first, as Apache's `deleteall`.
        let levels = ["/x/y", "/x", ""].map(|rest| level("/a/big", rest)).concat();
        for root in ["/a/big", "/a/big/0/x", "/a/big/300"] {
            let mut list = ChangeList::new(root, 100, HashMap::new());
            let paths = other.iter().chain(&levels).map(String::as_str).chain(["/a/big"]);
            for (zxid, path) in (1..).map(Zxid).zip(paths) {
                let header =
                    TxnHeader { session: SessionId(1), cxid: 0, zxid, time_ms: 0, kind: OpCode::Delete };
                list.add(&header, &Txn::Delete { path: path.into() }, true);
                assert!(list.open.values().all(|open| open.runs.len() <= OPEN_RUNS_MAX));
            }
            list.end_runs(i64::MAX);
            let [ChangeGroup { sum, .. }] = &list.finish()[..] else { panic!("one group for {root}") };
            let expected = ("/a/big", 3 * PARENTS as u64 + 1, PARENTS as i64 + 1);
            assert_eq!((&*sum.path, sum.count, sum.first.0.0), expected, "{root}");
        }
    }

    #[test]
    fn session_set_finds_the_previous_session() {
        let (ids, mut set) = ([-65, -64, -1, 0, 63, 64, 1000].map(SessionId), SessionSet::default());
        ids.into_iter().for_each(|id| set.insert(id));
        for id in (-70..1010).map(SessionId) {
            assert_eq!(set.before(id), ids.into_iter().rfind(|other| *other < id));
        }
    }
}
