//! Computes how to reverse an *accident*: the transactions that the operator has selected for `zkfast undo`.
//! The result is a target state for each affected znode. This file only reads a server's files; `shell/undo`
//! compares the result with the running server.
//!
//! A change outside the accident is kept, for data and ACL separately. The logs are read to their end, so an
//! earlier undo counts as such a change. A second undo therefore does not recreate a queue item that the
//! application has consumed since the first.

use super::{
    arguments::RangeOptions,
    coverage::{LogQuery, next},
    log::{self, ReadStart},
    output::Printer,
    place::ToolInput,
    point::HistoryPoint,
    replay::{self, FollowedNodes, HistoryPart, PastNode, PastState},
};
use crate::{error::ToolError, text::format::FormatOption};
use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    path::Path,
    rc::Rc,
    thread,
    time::{Duration, Instant},
};
use zkfast_client::path;
use zkfast_config::available_memory;
use zkfast_history::{
    logged_change::LoggedChange, missing::MissingPeriod, selection::Accident, span::LogSpan,
};
use zkfast_host::text::escaped;
use zkfast_tree::acl::allowed;
use zkfast_wire::{Acl, Perms, SessionId, Zxid};

/// A member may apply a transaction before it has written it. The undo waits this long for the member's log.
const LOG_WAIT: Duration = Duration::from_secs(2);
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The memory that an undo takes for each znode beside its path and data. It was measured as 1.2 KB, and a
/// server in the same container grows too.
const ZNODE_BYTES: u64 = 1500;

/// The znodes whose later changes the undo discards.
pub(crate) enum OverwrittenNodes {
    Named(BTreeSet<String>),
    All,
}

impl OverwrittenNodes {
    fn includes(&self, path: &str, node: &NodeInverse) -> bool {
        match self {
            Self::Named(paths) => paths.contains(path),
            Self::All => !node.is_needed_only_as_parent,
        }
    }

    /// A named path that the accident did not change.
    fn find_unaffected(&self, nodes: &FollowedNodes<NodeInverse>) -> Option<&String> {
        let Self::Named(paths) = self else { return None };
        paths.iter().find(|path| nodes.get(*path).is_none_or(|(_, node)| !node.is_affected))
    }
}

/// What an accident did to one znode.
#[derive(Default)]
pub(crate) struct NodeInverse {
    /// The znode's state without the accident and with it, at the accident's last change of this znode.
    pub(crate) without_accident: PastState,
    pub(crate) with_accident: PastState,
    /// The state to restore: `without_accident`, with the later changes of other clients.
    pub(crate) target: PastState,
    /// The sequence counter (stored cversion) that the znode had when the accident deleted it.
    pub(crate) deleted_counter: u32,
    /// The highest such counter at any delete of the znode since the accident began, by any client.
    pub(crate) highest_deleted_counter: u32,
    /// The znode is recreated only if one of its children is. It is above the accident's root, or it is a
    /// container or TTL node that the server has deleted.
    pub(crate) is_needed_only_as_parent: bool,
    /// `target` discards a later change.
    pub(crate) is_overwritten: bool,
    /// The old data stays out of `target`, because it was protected and any client could read it now.
    pub(crate) is_withheld: bool,
    /// Before the accident, the ACL kept anonymous clients from reading the data.
    was_protected: bool,
    /// The accident has changed this znode. If not, it is only an ancestor of such a znode.
    is_affected: bool,
}

/// Whether any client can read the data. ADMIN counts, because it allows a client to grant itself READ.
pub(crate) fn is_public(acl: &[Acl<'_>]) -> bool {
    allowed(acl, Perms::READ.or(Perms::ADMIN), &[])
}

/// The sequence counter that a change has deleted, or 0.
fn lost_counter([old, new]: [&PastState; 2]) -> u32 {
    old.as_ref().filter(|_| new.is_none()).map_or(0, |old| old.stat.cversion.cast_unsigned())
}

/// Whether a change before this one is missing. Apache's logs do not show every gap, but the versions do.
fn follows_gap(change: &LoggedChange<'_>, states: [&PastState; 2]) -> bool {
    let writes = |node: &PastNode| node.stat.version.wrapping_add(node.stat.aversion);
    match states {
        _ if change.action == "create" => false,
        [None, _] => true,
        [Some(old), Some(new)] => writes(new) != writes(old).wrapping_add(1),
        [Some(_), None] => false,
    }
}

impl NodeInverse {
    fn add_accident_change(&mut self, [old, new]: [&PastState; 2]) {
        if !std::mem::replace(&mut self.is_affected, true) {
            self.target.clone_from(old);
            self.was_protected = old.as_ref().is_some_and(|old| !is_public(&old.acl));
        }
        (self.without_accident, self.with_accident) = (self.target.clone(), new.clone());
        self.deleted_counter = self.deleted_counter.max(lost_counter([old, new]));
    }

    fn add_other_change(&mut self, action: &str, new: &PastState) {
        self.target = match (action, self.target.as_deref(), new) {
            ("set", Some(kept), Some(new)) => {
                Some(Rc::new(PastNode { data: new.data.clone(), ..kept.clone() }))
            }
            ("setAcl", Some(kept), Some(new)) => {
                Some(Rc::new(PastNode { acl: new.acl.clone(), ..kept.clone() }))
            }
            _ => new.clone(),
        };
    }

    /// Sets the final target. With `overwrites`, later changes are discarded, except in an ephemeral node.
    fn conclude(&mut self, now: &PastState, overwrites: bool) {
        if overwrites && now.as_ref().is_none_or(|now| now.mode.is_some()) {
            let content =
                |state: &PastState| state.as_ref().map(|node| (node.data.clone(), node.acl.clone()));
            let kept = content(&self.target);
            // Reset only the fields that the accident has changed. The others keep their current values.
            self.target = match (&self.without_accident, &self.with_accident, now) {
                (None, None, _) => now.clone(),
                (Some(before), Some(after), Some(now)) => Some(Rc::new(PastNode {
                    data: if before.data == after.data { now } else { before }.data.clone(),
                    acl: if before.acl == after.acl { now } else { before }.acl.clone(),
                    ..PastNode::clone(now)
                })),
                (before, ..) => before.clone(),
            };
            self.is_overwritten = kept != content(&self.target);
        }
        let reveals = |target: &PastNode| {
            is_public(&target.acl) && now.as_ref().is_none_or(|now| now.data != target.data)
        };
        self.is_withheld = self.was_protected && self.target.as_deref().is_some_and(reveals);
        if self.is_withheld || !self.is_affected {
            self.target.clone_from(now);
        }
    }
}

/// The part of one session in an accident.
pub(crate) struct AccidentAuthor {
    pub(crate) change_count: u64,
    pub(crate) span: LogSpan,
}

/// The znodes of an accident and their ancestors, as of the source's last transaction.
#[derive(Default)]
pub(crate) struct AccidentInverse {
    pub(crate) nodes: FollowedNodes<NodeInverse>,
    pub(crate) authors: BTreeMap<SessionId, AccidentAuthor>,
    /// The time of the accident's last change.
    pub(crate) time_ms: i64,
    /// An estimate of the memory for the whole undo, without the data.
    needed_bytes: u64,
}

impl AccidentInverse {
    fn add(&mut self, &LoggedChange { header, path, .. }: &LoggedChange<'_>) {
        let at = (header.zxid, header.time_ms);
        let new = AccidentAuthor { change_count: 0, span: LogSpan { first: at, last: at } };
        let author = self.authors.entry(header.session).or_insert(new);
        author.change_count += 1;
        author.span.last = at;
        self.time_ms = header.time_ms;
        for path in iter::successors(Some(path), |path| Some(path::split(path)?.0)) {
            // A known znode's ancestors are known too.
            if self.nodes.contains_key(path) {
                break;
            }
            self.needed_bytes += ZNODE_BYTES + 2 * path.len() as u64;
            self.nodes.insert(path.to_owned(), Default::default());
        }
    }
}

/// How a change of a followed znode relates to the accident.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeOrigin {
    Accident,
    /// The accident has deleted an ancestor of its root, or the server an empty container or TTL node.
    LostParent,
    Other,
}

fn failed(source: &Path, problem: &str) -> ToolError {
    ToolError::Failed(format!("{} {problem}. Nothing was changed.", source.display()))
}

fn origin(accident: &Accident<'_>, change: &LoggedChange<'_>, new: &PastState) -> ChangeOrigin {
    // An ephemeral node belongs to its session, and may be a lock.
    let is_lock = change.action == "create" && new.as_ref().is_some_and(|new| new.mode.is_none());
    let is_server_delete = change.action == "deleteContainer" && change.header.zxid > *accident.zxids.start();
    if accident.includes(change) && !is_lock {
        ChangeOrigin::Accident
    } else if is_server_delete || accident.deletes_ancestor(change) {
        ChangeOrigin::LostParent
    } else {
        ChangeOrigin::Other
    }
}

fn not_found(accident: &Accident<'_>, source: &Path) -> ToolError {
    failed(source, &format!("has no such change to {}; see 'zkfast history'", escaped(accident.root)))
}

/// The refusal of a selection that reaches into `period`. `oldest` is the source's oldest snapshot.
fn uncovered(source: &Path, period: &MissingPeriod, oldest: Option<Zxid>) -> ToolError {
    let advice = |which, option| format!("\nTo reverse only the {which} changes, add: {option}");
    let earlier = period.after.map(|(last, _)| advice("earlier", format!("--until {last}")));
    let first = period.through.map(|(zxid, _)| next(zxid.max(oldest.unwrap_or(zxid))));
    let later = first.map(|first| advice("later", format!("--since {first}")));
    ToolError::Failed(format!(
        "{} lacks {period}, and the selected changes may be among them. Use the files of another member, or \
         a backup of that period.{}\nNothing was changed.",
        source.display(),
        String::from_iter(earlier.into_iter().chain(later))
    ))
}

/// Limits the accident to the zxids from its first change in `range` to its last. Fails unless the source has
/// all of that range.
pub(crate) fn limit_to_range(
    accident: &mut Accident<'_>,
    range: &RangeOptions,
    source: &Path,
    log_dir: Option<&Path>,
) -> Result<(), ToolError> {
    range.require_order()?;
    let printer = &mut Printer::new(FormatOption::default());
    let is_own = |change: &LoggedChange<'_>| accident.includes(change) || accident.deletes_ancestor(change);
    let (mut first, mut last) = (None, Zxid::ZERO);
    let (mut crossings, mut query) = (range.crossings(), LogQuery::new(range, &accident.sessions));
    let input = ToolInput::of(source, log_dir)?;
    let parts = HistoryPart::all(source, &input)?;
    // Only all logs show whether the times cross a point twice.
    let since = range.since.filter(|_| crossings.is_empty());
    let (extent, _) = replay::read_parts(&input, &parts, since, printer, |_, (header, txn, _)| {
        query.add(&header, &txn);
        crossings.iter_mut().for_each(|crossings| crossings.add(header.zxid, header.time_ms));
        if range.includes(&header) && LoggedChange::all(&header, &txn).iter().any(is_own) {
            first.get_or_insert(header.zxid);
            last = header.zxid;
        }
    })?;
    crossings.iter().try_for_each(|crossings| crossings.require_unambiguous(source))?;
    if let Some(period) = query.missing(&extent, input.is_directories()).first() {
        return Err(uncovered(source, period, parts.iter().find_map(|part| part.oldest)));
    }
    accident.zxids = first.ok_or_else(|| not_found(accident, source))?..=last;
    accident.is_open_ended = query.needs(&MissingPeriod { after: extent.end, through: None });
    Ok(())
}

/// Finds the accident's znodes and authors.
fn survey(
    accident: &mut Accident<'_>,
    part: &HistoryPart<'_>,
    printer: &mut Printer,
) -> Result<AccidentInverse, ToolError> {
    let first = *accident.zxids.start();
    // The transactions that the log must have. With named sessions the first zxid is only a lower bound, and
    // need not exist.
    let mut missing = Vec::from_iter(accident.sessions.is_empty().then_some(first));
    missing.push(*accident.zxids.end());
    let mut inverse = AccidentInverse::default();
    let free_bytes = available_memory().unwrap_or(u64::MAX);
    let start = ReadStart::After(Zxid(first.0 - 1));
    let extent = log::read(&part.input, part.source, start, printer, |_, (header, txn, _)| {
        missing.retain(|zxid| *zxid != header.zxid);
        if accident.sessions.is_empty() {
            accident.sessions.push(header.session..=header.session);
        }
        for change in LoggedChange::all(&header, &txn).iter().filter(|change| accident.includes(change)) {
            inverse.add(change);
        }
        if inverse.needed_bytes > free_bytes {
            return Err(ToolError::Failed(format!(
                "the undo covers more than {} znodes, and needs more than the {} MiB of memory that are free \
                 here. Select fewer changes, or run it elsewhere on a backup with history. Nothing was changed.",
                inverse.nodes.len(),
                free_bytes >> 20
            )));
        }
        Ok(())
    })?;
    let range = RangeOptions {
        since: Some(HistoryPoint::Zxid(first)),
        until: Some(HistoryPoint::Zxid(*accident.zxids.end())),
    };
    let query = LogQuery::new(&range, &[]);
    if let Some(period) = extent.missing.iter().find(|period| query.needs(period)) {
        return Err(failed(part.source, &format!("lacks {period}; use another member's files")));
    }
    match missing.first() {
        Some(zxid) => Err(failed(part.source, &format!("does not have transaction {zxid}"))),
        None if inverse.nodes.is_empty() => Err(not_found(accident, part.source)),
        None => Ok(inverse),
    }
}

/// Follows the znodes to the end of the source. Returns the last zxid of `part`, which has the accident.
fn trace(
    accident: &Accident<'_>,
    nodes: &mut FollowedNodes<NodeInverse>,
    part: &HistoryPart<'_>,
    later: &[HistoryPart<'_>],
    live_zxid: Zxid,
    printer: &mut Printer,
) -> Result<Zxid, ToolError> {
    let first = *accident.zxids.start();
    let mut has_gap = false;
    let mut visit = |change: &LoggedChange<'_>, states: [&PastState; 2], node: &mut NodeInverse| {
        if change.header.zxid >= first {
            node.highest_deleted_counter = node.highest_deleted_counter.max(lost_counter(states));
        }
        let origin = origin(accident, change, states[1]);
        match origin {
            ChangeOrigin::Other => return node.add_other_change(change.action, states[1]),
            ChangeOrigin::Accident => has_gap |= follows_gap(change, states),
            ChangeOrigin::LostParent => {}
        }
        node.is_needed_only_as_parent = origin == ChangeOrigin::LostParent;
        node.add_accident_change(states);
    };
    let base = part.load(nodes, first, printer)?;
    let (mut end, missing) = part.follow(nodes, base, printer, &mut visit)?;
    // The states before the accident would be too old.
    let lacks_earlier =
        missing.iter().filter_map(|period| period.through).any(|(through, _)| through < first);
    let may_grow = later.is_empty() && matches!(part.input, ToolInput::Directories(_));
    let began = Instant::now();
    while may_grow && end < live_zxid && !printer.has_damage && began.elapsed() < LOG_WAIT {
        thread::sleep(LOG_POLL_INTERVAL);
        end = part.follow(nodes, end, printer, &mut visit)?.0;
    }
    for part in later {
        part.follow(nodes, part.oldest.unwrap_or(end), printer, &mut visit)?;
    }
    if has_gap || lacks_earlier || printer.has_damage {
        let problem = format!("has damaged or missing transactions after {base}; use another member's files");
        return Err(failed(part.source, &problem));
    }
    Ok(end)
}

/// Computes the target state of each znode of `accident`. `live_zxid` is the running server's last zxid.
pub(crate) fn invert(
    mut accident: Accident<'_>,
    source: &Path,
    log_dir: Option<&Path>,
    live_zxid: Zxid,
    overwrites: &OverwrittenNodes,
) -> Result<AccidentInverse, ToolError> {
    let (first, name) = (*accident.zxids.start(), source.display());
    let printer = &mut Printer::new(FormatOption::default());
    let parts = HistoryPart::all(source, &ToolInput::of(source, log_dir)?)?;
    let index = parts.iter().rposition(|part| part.oldest.is_some_and(|oldest| oldest < first));
    let index =
        index.ok_or_else(|| failed(source, &format!("has no snapshot and logs from before {first}")))?;
    let mut inverse = survey(&mut accident, &parts[index], printer)?;
    printer.note(format_args!("reading the history of {} nodes in {name}", inverse.nodes.len()));
    let end = trace(&accident, &mut inverse.nodes, &parts[index], &parts[index + 1..], live_zxid, printer)?;
    // The start of an epoch is no transaction.
    if accident.is_open_ended && index + 1 == parts.len() && end < live_zxid && live_zxid.counter() > 0 {
        return Err(ToolError::Failed(format!(
            "{name} ends with {end}, and the server has reached {live_zxid}, so later changes of the selected \
             sessions would stay. Use a running member's files.\nTo reverse only the changes that this \
             source has, add: --until {end}\nNothing was changed."
        )));
    }
    if end < live_zxid {
        printer.note(format_args!(
            "warning: {name} lacks transactions after {end}. A node that they created and deleted again \
             is restored too"
        ));
    }
    if let Some(path) = overwrites.find_unaffected(&inverse.nodes) {
        return Err(ToolError::Usage(format!(
            "--overwrite names {}, which the selected changes do not include. Nothing was changed.",
            escaped(path)
        )));
    }
    for (path, (now, node)) in &mut inverse.nodes {
        node.conclude(now, overwrites.includes(path, node));
    }
    Ok(inverse)
}
