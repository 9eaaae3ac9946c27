//! Computes the inverse of an *accident*, a set of transactions, from a server's files.
//!
//! Any other change wins over the accident, for data and ACL separately. The logs are read to their end, so an earlier undo is such
//! a change too. That is why a second undo does not revive a job that the application has finished since the first.

use super::{
    log,
    output::Printer,
    place::ToolInput,
    replay::{FollowedNodes, HistoryPart, LoggedChange, PastNode, PastState},
};
use crate::{error::ToolError, text::format::FormatOption};
use std::{iter, ops::RangeInclusive, path::Path, rc::Rc};
use zkfast_client::path;
use zkfast_tree::acl::allowed;
use zkfast_wire::{Perms, SessionId, Zxid};

/// The kinds of transaction that can be undone.
pub(crate) const KINDS: [&str; 5] = ["create", "delete", "set", "setAcl", "multi"];

/// The changes that meet all of these conditions.
pub(crate) struct Accident<'a> {
    pub(crate) root: &'a str,
    pub(crate) zxids: RangeInclusive<Zxid>,
    /// If empty, [`Self::invert`] takes the session of the first transaction.
    pub(crate) sessions: Vec<RangeInclusive<SessionId>>,
    pub(crate) kind: Option<&'a str>,
    pub(crate) only_deletes: bool,
}

/// What an accident did to one znode.
#[derive(Default)]
pub(crate) struct NodeInverse {
    /// The states without the accident and with it, at its last change of this znode.
    pub(crate) before: PastState,
    pub(crate) after: PastState,
    /// `before`, with the later changes of other clients.
    pub(crate) target: PastState,
    /// The sequence counter that the accident has deleted.
    pub(crate) counter: u32,
    /// The server has deleted this container or TTL node. It returns only if a child does.
    pub(crate) is_reaped: bool,
    /// The old data stays out of `target`, because it was protected and any client could read it now.
    pub(crate) is_withheld: bool,
    was_protected: bool,
    is_touched: bool,
}

fn is_public(node: &PastNode) -> bool {
    allowed(&node.acl, Perms::READ.or(Perms::ADMIN), &[])
}

impl NodeInverse {
    fn add_own(&mut self, [old, new]: [&PastState; 2]) {
        if !std::mem::replace(&mut self.is_touched, true) {
            self.target.clone_from(old);
            self.was_protected = old.as_ref().is_some_and(|old| !is_public(old));
        }
        (self.before, self.after) = (self.target.clone(), new.clone());
        if let (Some(old), None) = (old, new) {
            self.counter = self.counter.max(old.stat.cversion.cast_unsigned());
        }
    }

    fn add_foreign(&mut self, action: &str, new: &PastState) {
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

    /// Sets the final target. With `overrides`, the accident's inverse wins over later changes, except in an ephemeral node.
    fn conclude(&mut self, now: &PastState, overrides: bool) {
        if overrides && !self.is_reaped && now.as_ref().is_none_or(|now| now.mode.is_some()) {
            self.target = match (&self.before, &self.after, now) {
                (None, None, _) => now.clone(),
                (Some(before), Some(after), Some(now)) => Some(Rc::new(PastNode {
                    data: if before.data == after.data { now } else { before }.data.clone(),
                    acl: if before.acl == after.acl { now } else { before }.acl.clone(),
                    ..PastNode::clone(now)
                })),
                (before, ..) => before.clone(),
            };
        }
        let reveals =
            |target: &PastNode| is_public(target) && now.as_ref().is_none_or(|now| now.data != target.data);
        self.is_withheld = self.was_protected && self.target.as_deref().is_some_and(reveals);
        if self.is_withheld || !self.is_touched {
            self.target.clone_from(now);
        }
    }
}

/// The znodes of an accident and their ancestors, as of the source's last transaction.
pub(crate) struct AccidentInverse {
    pub(crate) nodes: FollowedNodes<NodeInverse>,
    /// The time of the accident's last change.
    pub(crate) time_ms: i64,
}

impl Accident<'_> {
    pub(super) fn includes(&self, change: &LoggedChange<'_>) -> bool {
        self.zxids.contains(&change.header.zxid)
            && self.sessions.iter().any(|sessions| sessions.contains(&change.header.session))
            && self.kind.map_or(KINDS.contains(&change.kind), |kind| kind == change.kind)
            && (!self.only_deletes || change.action == "delete")
            && path::relative(self.root, change.path).is_some()
            && path::relative("/zookeeper", change.path).is_none()
    }

    /// `live` is the server's last zxid. With `overrides`, later changes of the same znodes are reversed too.
    pub(crate) fn invert(
        mut self,
        source: &Path,
        log_dir: Option<&Path>,
        live: Zxid,
        overrides: bool,
    ) -> Result<AccidentInverse, ToolError> {
        let (first, last, name) = (*self.zxids.start(), *self.zxids.end(), source.display());
        let failed = |what: String| ToolError::Failed(format!("{name} {what}. Nothing was changed."));
        let printer = &mut Printer::new(FormatOption::default());
        let parts = HistoryPart::all(source, ToolInput::of(source, log_dir)?)?;
        let index = parts.iter().rposition(|part| part.oldest.is_some_and(|oldest| oldest < first));
        let index = index.ok_or_else(|| failed(format!("has no snapshot and logs from before {first}")))?;
        let (part, later) = (&parts[index], &parts[index + 1..]);

        let (mut nodes, mut missing) = (FollowedNodes::<NodeInverse>::new(), vec![first, last]);
        let mut time_ms = None;
        log::read(&part.input, source, Some(Zxid(first.0 - 1)), printer, |_, (header, txn, _)| {
            missing.retain(|zxid| *zxid != header.zxid);
            if self.sessions.is_empty() {
                self.sessions.push(header.session..=header.session);
            }
            for change in LoggedChange::all(&header, &txn).iter().filter(|change| self.includes(change)) {
                time_ms = Some(header.time_ms);
                for path in iter::successors(Some(change.path), |path| Some(path::split(path)?.0)) {
                    nodes.entry(path.to_owned()).or_default();
                }
            }
            Ok(())
        })?;
        missing.first().map_or(Ok(()), |zxid| Err(failed(format!("does not have transaction {zxid}"))))?;
        let time_ms = time_ms
            .ok_or_else(|| failed(format!("has no such change to {}; see 'zkfast history'", self.root)))?;

        printer.note(format_args!("reading the history of {} nodes in {name}", nodes.len()));
        let mut has_hole = false;
        let mut visit = |change: &LoggedChange<'_>, [old, new]: [&PastState; 2], node: &mut NodeInverse| {
            // An ephemeral node belongs to its session, and may be a lock.
            let is_lock = change.action == "create" && new.as_ref().is_some_and(|new| new.mode.is_none());
            let is_reaped = change.action == "deleteContainer" && change.header.zxid > first;
            if self.includes(change) && !is_lock {
                // Apache's logs do not show every gap, but the versions do.
                let writes = |node: &PastNode| node.stat.version.wrapping_add(node.stat.aversion);
                has_hole |= change.action != "create"
                    && old.as_ref().is_none_or(|old| {
                        new.as_ref().is_some_and(|new| writes(new) != writes(old).wrapping_add(1))
                    });
            } else if !is_reaped {
                return node.add_foreign(change.action, new);
            }
            node.is_reaped = is_reaped;
            node.add_own([old, new]);
        };
        let base = part.load(&mut nodes, first, printer)?;
        let end = part.follow(&mut nodes, base, printer, &mut visit)?;
        for part in later {
            part.follow(&mut nodes, part.oldest.unwrap_or(end), printer, &mut visit)?;
        }
        if has_hole || printer.has_damage {
            return Err(failed(format!(
                "has damaged or missing transactions after {base}; use another member's files"
            )));
        }
        if end < live {
            printer.note(format_args!(
                "warning: {name} lacks transactions after {end}. A node that they created and deleted again is restored too"
            ));
        }
        nodes.values_mut().for_each(|(now, node)| node.conclude(now, overrides));
        Ok(AccidentInverse { nodes, time_ms })
    }
}
