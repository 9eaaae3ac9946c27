//! The history of one znode for the console: a page of its changes, newest first.
//!
//! It runs inside a server, so it prints nothing, maps no file and is bounded in time and memory. A log can
//! only be read forwards. So the search reads it in **stretches** of up to [`STRETCH_ZXIDS`] transactions,
//! the newest stretch first.

use super::{
    changes::{ChangeList, DELETE, PAUSE_MS_MAX, STEP_PAUSE_MS_MAX},
    clients::{KnownClients, server_of},
    logged_change::LoggedChange,
    missing::{self, MissingPeriod},
    past_access::{Access, AclReplay, HistoryVisitor},
    past_node::PastNode,
    span::LogSpan,
    undo_command::Undo,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use memchr::memmem::Finder;
use serde::Serialize;
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    io,
    time::{Duration, Instant},
};
use zkfast_client::path::relative;
use zkfast_host::text::acl_text;
use zkfast_storage::{
    DataDirs,
    data_dirs::{NamedFile, first_log_after},
    log_scan,
    records::Record,
    snapshot_scan,
};
use zkfast_tree::acl::masked;
use zkfast_wire::{Acl, Txn, TxnHeader, Zxid, txn::TxnDigest};

/// The search begins no further stretch after this time.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// All reading ends after this time. A log without an index is a single stretch, and may need that long.
const READ_TIME_MAX: Duration = Duration::from_secs(15);
/// The transactions of a stretch: about 20 MB with small values.
const STRETCH_ZXIDS: i64 = 100_000;
/// The transactions of a page, and their size. A page always has room for two, which make one diff.
const PAGE_TRANSACTIONS_MAX: usize = 50;
const PAGE_BYTES_MAX: usize = 2 << 20;
/// Of a multi that changes the znode more often, only the last parts are listed.
const PARTS_MAX: usize = 8;

/// A request for one page of a znode's history.
pub struct ZnodeSearch {
    /// The directories of the running server.
    pub dirs: DataDirs,
    /// The znode, which need not exist.
    pub path: String,
    /// The newest transaction of the page.
    pub through: Zxid,
    /// Later transactions in the log may be uncommitted.
    pub committed: Zxid,
    /// The client address for the printed commands.
    pub server: Option<String>,
}

/// The newest transactions that changed the znode within a searched range, oldest first.
#[derive(Default)]
struct FoundRecords {
    transactions: VecDeque<Vec<u8>>,
    /// Older transactions were dropped for lack of room.
    is_full: bool,
    /// The zxid and the time at which the range begins.
    first: Option<(Zxid, i64)>,
    /// The zxid and the time at which a single stretch ends.
    last: Option<(Zxid, i64)>,
    /// A later page cannot continue the range without a gap, for this reason.
    gap: Option<String>,
    /// The newest transaction that is left for the next page.
    next_page: Zxid,
}

impl FoundRecords {
    fn push(&mut self, transaction: Vec<u8>) {
        self.transactions.push_back(transaction);
        while self.transactions.len() > PAGE_TRANSACTIONS_MAX
            || self.transactions.len() > 2
                && self.transactions.iter().map(Vec::len).sum::<usize>() > PAGE_BYTES_MAX
        {
            self.transactions.pop_front();
            self.is_full = true;
        }
    }
}

/// One page of a znode's history. The console's `replies.d.ts` describes this type and the next two.
#[derive(Serialize)]
pub struct ZnodeHistory {
    changes: Vec<ZnodeChange>,
    /// The znode before the oldest change, if a snapshot has it.
    base: Option<PastZnode>,
    searched_from: Option<SearchStart>,
    gap: Option<String>,
    /// The value of `through` for the next older page.
    next: Option<String>,
    history_command: String,
}

#[derive(Serialize)]
struct ZnodeChange {
    zxid: String,
    time: i64,
    action: &'static str,
    who: String,
    /// The id of the server that created the session, if the user is unknown here.
    unknown_at: Option<u8>,
    undo: Option<UndoHint>,
    #[serde(flatten)]
    state: Option<PastZnode>,
    /// The same multi has changed a znode outside this one's subtree.
    is_partial: bool,
}

#[derive(Serialize)]
#[serde(untagged)]
enum PastZnode {
    Hidden { hidden: &'static str },
    Stored { data: Option<String>, version: i32, acl: String },
    Created { data: Option<String>, acl: String },
    NewData { data: Option<String>, version: i32 },
    NewAcl { acl: String },
}

#[derive(Serialize)]
struct SearchStart {
    zxid: String,
    time: i64,
}

#[derive(Clone, Serialize)]
struct UndoHint {
    command: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
}

impl ZnodeSearch {
    /// Finds the page. Blocks for up to 15 s.
    pub fn run(&self, visitor: &HistoryVisitor<'_>) -> io::Result<ZnodeHistory> {
        let started = Instant::now();
        let deadline = started + READ_TIME_MAX;
        // A member sets its files aside when it receives a leader's snapshot. Each such set of files is a
        // part of its history, and a page stays within one part.
        let superseded = self.dirs.superseded().into_iter();
        let mut parts = Vec::from_iter(superseded.filter_map(|(_, dirs)| Some((dirs.logs().ok()?, dirs))));
        parts.push((self.dirs.logs()?, self.dirs.clone()));
        // The newest part has only that snapshot until the next write. Its empty page shows the gap.
        let start = |logs: &[NamedFile], dirs: &DataDirs| match logs.first() {
            None if dirs.logs == self.dirs.logs => Some(dirs.snapshots().ok()?.first()?.zxid),
            oldest => Some(oldest?.zxid),
        };
        parts.retain(|(logs, dirs)| start(logs, dirs).is_some_and(|start| start <= self.through));
        let (logs, dirs) = parts.pop().unwrap_or((Vec::new(), self.dirs.clone()));
        let snapshots = dirs.snapshots()?;

        let mut found = self.search(&logs, started);
        if let ([], Some(snapshot)) = (&logs[..], snapshots.first()) {
            found.next_page = found.next_page.min(Zxid(snapshot.zxid.0 - 1));
        }
        let is_exhausted = logs.first().is_none_or(|oldest| oldest.zxid > found.next_page);
        let decoded = found.transactions.iter().filter_map(|bytes| Txn::decode_record(bytes).ok());
        let decoded = Vec::from_iter(decoded.rev());
        let clients =
            KnownClients::of(&self.dirs, |session| decoded.iter().any(|own| own.0.session == session));
        let states = snapshots.first().map(|oldest| oldest.zxid..self.committed);
        let undo = Undo::of_server(&self.dirs, self.server.clone(), states.unwrap_or_default());

        let mut rows = Vec::new();
        let mut base = None;
        if let (Some((newest, ..)), Some((oldest, oldest_txn, _))) = (decoded.first(), decoded.last()) {
            let first_changes = self.changes(oldest, oldest_txn);
            let begins_with_create = first_changes.first().is_some_and(|change| change.action == "create");
            // The page begins with the state before its oldest change, unless that change is only a create.
            let is_only_create = begins_with_create && first_changes.len() == 1;
            let since = if is_only_create { oldest.zxid } else { Zxid(oldest.zxid.0 - 1) };
            let access_to_all = visitor.access_to_all((dirs.logs == self.dirs.logs).then_some(since));

            let snapshot = snapshots.iter().rfind(|snapshot| snapshot.zxid < oldest.zxid);
            let snapshot = snapshot.filter(|_| !begins_with_create);
            // The znode must not have changed between the snapshot and the searched range.
            let is_adjacent = snapshot.zip(found.first).is_some_and(|(snapshot, (first, _))| {
                snapshot.zxid.0 >= first.0 - 1 || is_exhausted && found.gap.is_none()
            });
            let has_base = is_adjacent && !found.is_full;
            let commands = self.undo_commands(&logs, &decoded, &undo, deadline);
            // The snapshot is read for the page's base, or for the ACL with which the replay begins.
            let stored = snapshot.filter(|_| has_base || access_to_all.is_none());
            let stored = stored.and_then(|snapshot| self.in_snapshot(snapshot, oldest.zxid, deadline));

            let mut replayed = BTreeMap::new();
            if access_to_all.is_none() {
                let mut replay = AclReplay::new(visitor, since..=newest.zxid);
                if let Some(stored) = &stored {
                    replay.begin_with(stored.clone());
                }
                let after = match snapshot {
                    Some(snapshot) => snapshot.zxid,
                    None if begins_with_create => Zxid(oldest.zxid.0 - 1),
                    None => Zxid::ZERO,
                };
                self.replay_acls(&mut replay, &logs, after, deadline);
                replayed = replay.finish();
            }
            let access_to =
                |zxid: Zxid| access_to_all.or(replayed.get(&zxid).copied()).unwrap_or(Access::Unknown);

            for ((header, txn, _), command) in decoded.iter().zip(&commands) {
                let is_partial = self.has_changes_outside(header, txn);
                for change in self.changes(header, txn).iter().rev().take(PARTS_MAX) {
                    rows.push(row(change, &clients, command.clone(), access_to(header.zxid), is_partial));
                }
            }
            base = stored.filter(|_| has_base).map(|stored| match access_to(since).hidden() {
                Some(hidden) => PastZnode::Hidden { hidden },
                None => PastZnode::Stored {
                    data: base64(stored.data.as_deref()),
                    version: stored.stat.version,
                    acl: masked_text(&stored.acl),
                },
            });
        }
        if is_exhausted && !parts.is_empty() {
            found.gap.get_or_insert("This server was down or behind, and received a snapshot.".to_owned());
        } else if is_exhausted && let through @ Some(_) = missing::before_logs(&snapshots, &logs) {
            found.gap.get_or_insert(lack_text(MissingPeriod { after: None, through }));
        }
        Ok(ZnodeHistory {
            changes: rows,
            base,
            searched_from: found.first.map(|(zxid, time)| SearchStart { zxid: zxid.to_string(), time }),
            gap: found.gap,
            next: (!is_exhausted || !parts.is_empty()).then(|| found.next_page.to_string()),
            history_command: undo.history_command(&self.path),
        })
    }

    fn changes<'a>(&self, header: &'a TxnHeader, txn: &'a Txn<'a>) -> Vec<LoggedChange<'a>> {
        let mut changes = LoggedChange::all(header, txn);
        changes.retain(|change| change.path == self.path);
        changes
    }

    /// Whether a multi has also changed a znode outside this one's subtree. The visitor may not be allowed to
    /// know its name.
    fn has_changes_outside(&self, header: &TxnHeader, txn: &Txn<'_>) -> bool {
        matches!(txn, Txn::Multi { .. })
            && LoggedChange::all(header, txn).iter().any(|change| relative(&self.path, change.path).is_none())
    }

    /// The undo command of each transaction, newest first.
    fn undo_commands(
        &self,
        logs: &[NamedFile],
        decoded: &[(TxnHeader, Txn<'_>, Option<TxnDigest>)],
        undo: &Undo,
        deadline: Instant,
    ) -> Vec<Option<UndoHint>> {
        let mut has_seen_delete = false;
        Vec::from_iter(decoded.iter().map(|(header, txn, _)| {
            let changes = self.changes(header, txn);
            let is_last_delete = !has_seen_delete;
            has_seen_delete |= changes.iter().any(|change| change.action == DELETE);
            if changes.iter().all(|change| change.kind != DELETE) {
                let mut list = self.change_list();
                list.add(header, txn, true);
                undo_of(list, &self.path, header.zxid, undo).map(|(command, _)| command)
            } else if is_last_delete {
                // This reads the log again, so only the last delete gets a command.
                self.undo_delete(logs, header, undo, deadline)
            } else {
                None
            }
        }))
    }

    /// Gives `replay` the changes after `after`, until it is done or the logs or the time end.
    fn replay_acls(&self, replay: &mut AclReplay<'_>, logs: &[NamedFile], after: Zxid, deadline: Instant) {
        let encoded = self.encoded_path();
        let finder = Finder::new(&encoded);
        let mut reached = after;
        for log in logs[first_log_after(logs, after)..].iter().take_while(|log| log.zxid <= self.committed) {
            if log_scan::may_follow_hole(log, reached) {
                replay.interrupt();
            }
            let scanned = log_scan::scan_stretch(log, reached..=self.committed, deadline, &mut |record| {
                if record.zxid <= reached {
                    return true;
                }
                reached = record.zxid;
                if finder.find(record.transaction).is_none() {
                    return true;
                }
                match Txn::decode_record(record.transaction) {
                    Ok((header, txn, _)) => {
                        self.changes(&header, &txn).iter().for_each(|change| replay.add(change));
                    }
                    Err(_) => replay.interrupt(),
                }
                !replay.is_done(reached)
            });
            if scanned.is_err() {
                replay.interrupt();
            }
            if replay.is_done(reached) {
                break;
            }
        }
    }

    /// The path as a record encodes it. Only the records that contain these bytes are decoded.
    fn encoded_path(&self) -> Vec<u8> {
        [&(self.path.len() as u32).to_be_bytes(), self.path.as_bytes()].concat()
    }

    fn change_list(&self) -> ChangeList {
        ChangeList::new(&self.path, PAGE_TRANSACTIONS_MAX, HashMap::new())
    }

    fn search(&self, logs: &[NamedFile], started: Instant) -> FoundRecords {
        let mut found = FoundRecords { next_page: self.through, ..FoundRecords::default() };
        while let Some(log) = logs.iter().rfind(|log| log.zxid <= found.next_page) {
            match self.search_stretch(log, found.next_page, started + READ_TIME_MAX) {
                Ok(mut older) => {
                    if let Some(period) = hole_after(&older, found.first, logs) {
                        // The page ends at the hole, so that no value is compared with one from before it.
                        found.gap = Some(lack_text(period));
                        break;
                    }
                    found.transactions.into_iter().for_each(|transaction| older.push(transaction));
                    older.first = older.first.or(found.first);
                    found = older;
                }
                Err(error) => {
                    found.gap = Some(format!("{} was not searched: {error}.", log.path.display()));
                    found.next_page = Zxid(log.zxid.0 - 1);
                }
            }
            if found.is_full || found.gap.is_some() || started.elapsed() >= SEARCH_TIME {
                break;
            }
        }
        if found.is_full
            && let Ok((oldest, ..)) = Txn::decode_record(&found.transactions[0])
        {
            found.first = Some((oldest.zxid, oldest.time_ms));
            found.next_page = Zxid(oldest.zxid.0 - 1);
        }
        found
    }

    fn search_stretch(&self, log: &NamedFile, through: Zxid, deadline: Instant) -> io::Result<FoundRecords> {
        let encoded = self.encoded_path();
        let finder = Finder::new(&encoded);
        let mut found = FoundRecords::default();
        let zxids = Zxid(through.0.saturating_sub(STRETCH_ZXIDS))..=through;
        log_scan::scan_stretch(log, zxids, deadline, &mut |record| {
            found.last = Some((record.zxid, time_of(record)));
            found.first = found.first.or(found.last);
            if finder.find(record.transaction).is_some()
                && let Ok((header, txn, _)) = Txn::decode_record(record.transaction)
                && !self.changes(&header, &txn).is_empty()
            {
                found.push(record.transaction.to_vec());
            }
            true
        })?;
        found.next_page = Zxid(found.first.map_or(log.zxid, |(zxid, _)| zxid).0 - 1);
        Ok(found)
    }

    /// The command that reverses `delete`, with the recursive delete of which it may be a part.
    fn undo_delete(
        &self,
        logs: &[NamedFile],
        delete: &TxnHeader,
        undo: &Undo,
        deadline: Instant,
    ) -> Option<UndoHint> {
        let session = delete.session.0.to_be_bytes();
        let mut from = Zxid(delete.zxid.0 - STRETCH_ZXIDS);
        loop {
            let mut list = self.change_list();
            let (mut first, mut last_ms, mut is_open) = (None, delete.time_ms, true);
            for log in &logs[first_log_after(logs, from)..] {
                let mut visit = |record: Record<'_>| {
                    let time_ms = time_of(record);
                    first.get_or_insert((record.zxid, time_ms));
                    if record.transaction.starts_with(&session)
                        && let Ok((header, txn, _)) = Txn::decode_record(record.transaction)
                    {
                        list.add(&header, &txn, true);
                        last_ms = last_ms.max(time_ms).min(delete.time_ms.saturating_add(PAUSE_MS_MAX));
                    }
                    is_open &= time_ms.saturating_sub(last_ms) <= STEP_PAUSE_MS_MAX;
                    is_open
                };
                log_scan::scan_stretch(log, from..=self.committed, deadline, &mut visit).ok()?;
                if !is_open {
                    break;
                }
            }
            let (first, first_ms) = first?;
            let (command, began_ms) = undo_of(list, &self.path, delete.zxid, undo)?;
            // Without a pause before it, the recursive delete may have begun earlier.
            if from < logs[0].zxid || began_ms.saturating_sub(first_ms) > STEP_PAUSE_MS_MAX {
                return Some(command);
            }
            let reached = from.min(first);
            // Search twice as far back.
            from = Zxid(reached.0.saturating_sub(delete.zxid.0 - reached.0));
        }
    }

    /// The znode's data and ACL in `snapshot`. `None` if the snapshot already includes the transaction
    /// `before` or a later one, as a fuzzy snapshot of Apache can.
    fn in_snapshot(&self, snapshot: &NamedFile, before: Zxid, deadline: Instant) -> Option<PastNode> {
        let mut state = None;
        let facts = snapshot_scan::scan_znode(&snapshot.path, &self.path, deadline, |node| {
            state = Some(PastNode::stored(node));
        });
        state.filter(|_| facts.is_ok_and(|facts| facts.newest < before))
    }
}

fn lack_text(period: MissingPeriod) -> String {
    format!("This server's logs lack {period}.")
}

/// The transactions that are missing between a stretch and the range that begins at `next`.
fn hole_after(
    stretch: &FoundRecords,
    next: Option<(Zxid, i64)>,
    logs: &[NamedFile],
) -> Option<MissingPeriod> {
    let ((last, _), (next, next_ms)) = stretch.last.zip(next)?;
    let period = MissingPeriod { after: stretch.last, through: Some((Zxid(next.0 - 1), next_ms)) };
    logs.iter().any(|log| log.zxid == next && log_scan::may_follow_hole(log, last)).then_some(period)
}

fn time_of(record: Record<'_>) -> i64 {
    TxnHeader::time_of(record.transaction).unwrap_or_default()
}

/// The command for the changes in `list` that include `zxid`, and the time of the first of them. It names
/// `path` or an ancestor, and so no znode that the visitor does not know.
fn undo_of(mut list: ChangeList, path: &str, zxid: Zxid, undo: &Undo) -> Option<(UndoHint, i64)> {
    list.end_runs(i64::MAX);
    let groups = list.finish();
    let sums = groups.iter().map(|group| &group.sum).filter(|sum| (sum.first.0..=sum.last.0).contains(&zxid));
    let sums = sums.filter(|sum| relative(&sum.path, path).is_some());
    // The session's writes of other kinds may surround a delete.
    let sum = sums.max_by_key(|sum| (sum.kind == Some(DELETE), sum.is_recursive_delete()))?;
    let command = undo.command(sum, &list.accident(sum))?;
    Some((UndoHint { command, count: Some(sum.count) }, sum.first.1))
}

fn row(
    change: &LoggedChange<'_>,
    clients: &KnownClients,
    undo: Option<UndoHint>,
    access: Access,
    is_partial: bool,
) -> ZnodeChange {
    let TxnHeader { session, zxid, time_ms, .. } = *change.header;
    let client = clients.during(session, LogSpan { first: (zxid, time_ms), last: (zxid, time_ms) });
    let (undo, state) = match access.hidden() {
        // An operator who is locked out needs the command. The count is omitted, because it would reveal the
        // size of the subtree.
        Some(hidden) => {
            (undo.map(|undo| UndoHint { count: None, ..undo }), Some(PastZnode::Hidden { hidden }))
        }
        None => (undo, written_fields(change)),
    };
    ZnodeChange {
        zxid: zxid.to_string(),
        time: time_ms,
        action: change.action,
        who: KnownClients::describe(client, session, 0),
        unknown_at: (client.is_none() && session.0 != 0).then_some(server_of(session)),
        undo,
        state,
        is_partial,
    }
}

/// The parts of the znode that a transaction has set.
fn written_fields(change: &LoggedChange<'_>) -> Option<PastZnode> {
    let new = PastNode::after(change, Some(&PastNode::default()))?;
    let (data, acl) = (base64(new.data.as_deref()), masked_text(&new.acl));
    Some(match change.action {
        "create" => PastZnode::Created { data, acl },
        "setAcl" => PastZnode::NewAcl { acl },
        _ => PastZnode::NewData { data, version: new.stat.version },
    })
}

fn base64(data: Option<&[u8]>) -> Option<String> {
    data.map(|data| STANDARD.encode(data))
}

/// An ACL as text with one entry on each line, without password hashes.
fn masked_text(acl: &[Acl<'_>]) -> String {
    let entries = acl.iter().map(|entry| acl_text(&[masked(&entry.clone().into_owned())]));
    Vec::from_iter(entries).join("\n")
}
