//! `restore -undo`: compares the inverse of an accident with the server, and lists the writes. It changes no node.

use super::{
    error::{AtPath, CommandError, CommandResult},
    identity::{ShellIdentity, login_needed},
    restore_plan::{RestorePlan, RestoreRules, difference, if_permitted},
    sequence,
    state::Shell,
    syntax::Invocation,
    writer::{BATCH_NODES, NodeChange, TargetNode},
};
use crate::files::{
    replay::{PastNode, PastState},
    undo::{Accident, AccidentInverse, KINDS, NodeInverse},
};
use std::{
    collections::{HashMap, HashSet},
    ops::RangeInclusive,
};
use zkfast_client::{ClientError, CreateMode, path};
use zkfast_wire::{Acl, ErrorCode, Perms, Request, SessionId, Stat, Zxid};

type AclReply = Result<(Vec<Acl<'static>>, Stat), ClientError>;

/// The changes that the options select under `root`, a path on the server.
pub(super) fn accident<'a>(
    invocation: &'a Invocation,
    root: &'a str,
) -> Result<Option<Accident<'a>>, CommandError> {
    fn range<T: Ord>(text: &str, id: fn(i64) -> T) -> Result<RangeInclusive<T>, CommandError> {
        let one = |text: &str| {
            Some(id(u64::from_str_radix(text.to_lowercase().strip_prefix("0x")?, 16).ok()?.cast_signed()))
        };
        let (first, last) = text.split_once("..").unwrap_or((text, text));
        let range =
            one(first).zip(one(last)).map(|(first, last)| first..=last).filter(|range| !range.is_empty());
        range.ok_or_else(|| {
            CommandError::invalid(format!("Invalid range {text}: write it as 0x1a or 0x1a..0x2f."))
        })
    }
    let kind = invocation.value("only");
    if !invocation.has("undo") && ["only", "by", "force"].iter().any(|name| invocation.has(name)) {
        return Err(CommandError::invalid("-only, -by and -force need -undo."));
    }
    let Some(zxids) = invocation.value("undo") else { return Ok(None) };
    if kind.is_some_and(|kind| !KINDS.contains(&kind)) {
        return Err(CommandError::invalid(format!("-only takes one of: {}.", KINDS.join(", "))));
    }
    let sessions =
        invocation.values("by").flat_map(|list| list.split(',')).map(|text| range(text, SessionId));
    let (zxids, sessions) = (range(zxids, Zxid)?, sessions.collect::<Result<_, _>>()?);
    Ok(Some(Accident { root, zxids, sessions, kind, only_deletes: invocation.has("missing") }))
}

/// Unlike exists, getACL works with the admin permission alone.
fn read_acls<'p>(shell: &Shell, paths: impl Iterator<Item = &'p str>) -> Vec<AclReply> {
    let mut client = shell.client();
    let pending = Vec::from_iter(paths.map(|path| client.submit(Request::GetAcl(path.into()))));
    pending.into_iter().map(|read| client.wait(read)?.acl()).collect()
}

/// Whether two states differ in their data, and in their ACL.
fn differences(one: &PastState, other: &PastState) -> [bool; 2] {
    match (one, other) {
        (Some(one), Some(other)) => [one.data != other.data, one.acl != other.acl],
        _ => [one.is_some() != other.is_some(); 2],
    }
}

/// The writes for one node, and what is left alone. `now` is the node in the source, and `live` the node on the server.
fn decide(
    node: &NodeInverse,
    now: &PastState,
    live: Option<Stat>,
    is_unfinished: bool,
) -> (NodeChange, Option<&'static str>) {
    if node.is_withheld {
        return (NodeChange::NONE, Some("readable by anyone now; restore its ACL first"));
    }
    let is_current = match (now, live) {
        (Some(now), Some(live)) if now.stat.czxid == live.czxid => {
            [now.stat.mzxid == live.mzxid, now.stat.aversion == live.aversion]
        }
        _ => [now.is_none() && live.is_none(); 2],
    };
    let is_wrong = differences(now, &node.target);
    let (was_wrong, is_newer) =
        (differences(&node.before, &node.after), differences(&node.before, &node.target));
    let [data, acl] = [0, 1].map(|field| is_wrong[field] && is_current[field]);
    let kept = [0, 1].map(|field| was_wrong[field] && (is_newer[field] || !is_current[field]));
    let change = match (&node.target, live) {
        (Some(target), None) if data => target.mode.map_or(NodeChange::NONE, NodeChange::Create),
        (Some(_), Some(_)) if is_unfinished => NodeChange::Finish { data },
        (Some(_), Some(_)) => NodeChange::Update { data, acl },
        (None, Some(_)) if data && acl => NodeChange::Delete,
        _ => NodeChange::NONE,
    };
    let conflict = difference(kept[0], kept[1] && !is_unfinished).filter(|_| !node.is_reaped);
    (change, if live.is_some() { conflict } else { conflict.and(node.before.as_ref()).and(Some("deleted")) })
}

/// What the plan does to the children of one node.
#[derive(Clone, Copy, Default)]
struct ChildWrites {
    created: u32,
    deleted: i32,
    /// The counter that follows the names of the created children.
    counter: u32,
}

pub(super) fn plan<'a>(
    shell: &Shell,
    inverse: &'a AccidentInverse,
    rules: RestoreRules,
) -> Result<RestorePlan<'a>, CommandError> {
    let mut plan = RestorePlan::empty(shell, rules);
    let nodes = inverse
        .nodes
        .iter()
        .filter_map(|(path, node)| Some((path::relative(&shell.servers.chroot, path)?, node)));
    let mut nodes = Vec::from_iter(nodes);
    nodes.sort_unstable_by(|(one, _), (other, _)| one.split('/').cmp(other.split('/')));

    // Parents first: a node returns only under a parent that exists or returns.
    let (mut decided, mut barren) = (Vec::new(), HashSet::new());
    for batch in nodes.chunks(BATCH_NODES) {
        shell.check_interrupt()?;
        for (&(path, (now, node)), reply) in
            batch.iter().zip(read_acls(shell, batch.iter().map(|(path, _)| *path)))
        {
            let exists = reply != Err(ClientError::Refused(ErrorCode::NO_NODE));
            let reply = if exists { if_permitted(reply).at(path)? } else { None };
            let is_unfinished =
                node.before.as_ref().zip(reply.as_ref()).is_some_and(|(before, (acl, stat))| {
                    stat.aversion
                        == node.after.as_ref().map_or(0, |after| after.stat.aversion.wrapping_add(1))
                        && differences(&node.before, &node.after)[1]
                        && plan.identity.has_extended(shell, &before.acl, acl)
                });
            let live = reply.map(|(_, stat)| stat);
            let (mut change, mut conflict) = match now {
                _ if !exists || live.is_some() => decide(node, now, live, is_unfinished),
                Some(past) if differences(now, &node.target) != [false; 2] => {
                    return Err(login_needed(path, &past.acl, Perms::READ, ""));
                }
                _ => (NodeChange::NONE, node.before.as_ref().and(Some("unreadable"))),
            };
            if change != NodeChange::NONE
                && path::split(path).is_some_and(|(parent, _)| barren.contains(parent))
            {
                (change, conflict) = (NodeChange::NONE, Some("no parent"));
            }
            if !exists && change == NodeChange::NONE
                || live.is_some_and(|stat| stat.ephemeral_owner != SessionId(0))
            {
                barren.insert(path);
            }
            plan.ephemerals +=
                u64::from(!exists && node.target.as_ref().is_some_and(|target| target.mode.is_none()));
            plan.conflicts.extend(conflict.map(|conflict| (path.to_owned(), conflict)));
            decided.push((change, live));
        }
    }

    // Children first: their writes decide what a parent needs.
    let (mut parents, mut checks_access) = (HashMap::<&str, ChildWrites>::new(), true);
    for ((path, (now, node)), (mut change, expected)) in nodes.into_iter().zip(decided).rev() {
        let children = parents.remove(path).unwrap_or_default();
        let (parent, name) = path::split(path).unwrap_or_default();
        let siblings = parents.entry(parent).or_default();
        match change {
            NodeChange::Create(_) if node.is_reaped && children.created == 0 => continue,
            NodeChange::Create(_) => {
                siblings.created += 1;
                let counter = sequence::counter_after(name).filter(|counter| *counter <= rules.counter_max);
                siblings.counter = siblings.counter.max(counter.unwrap_or(0));
            }
            NodeChange::Delete if expected.is_some_and(|stat| stat.num_children > children.deleted) => {
                change = NodeChange::NONE;
                plan.conflicts.push((path.to_owned(), "children"));
            }
            NodeChange::Delete => siblings.deleted += 1,
            NodeChange::Update { .. } | NodeChange::Finish { .. } => {}
        }
        let Some(target) = node.target.as_ref().or(now.as_ref()) else { continue };
        // The server would delete an empty container with a raised counter.
        let is_empty_container = target.mode == Some(CreateMode::Container) && children.created == 0;
        let has_counter = (expected.is_some() || change != NodeChange::NONE)
            && node.before.is_some()
            && !barren.contains(path);
        let reached = expected.as_ref().map_or(0, sequence::counter_of) + children.created;
        let mut counter =
            if has_counter && !is_empty_container && node.counter > reached { node.counter } else { 0 };
        if counter > rules.counter_max {
            plan.low_counters.push((path.to_owned(), counter));
            counter = children.counter;
        }
        let acl = match (change, &node.before) {
            (NodeChange::Finish { .. }, Some(before)) => &before.acl,
            _ => &target.acl,
        };
        let needed = |is_needed: bool, perms| if is_needed { perms } else { Perms(0) };
        let for_children =
            needed(children.created > 0, Perms::CREATE).or(needed(children.deleted > 0, Perms::DELETE));
        let write = TargetNode {
            path: path.to_owned(),
            data: target.data.as_deref(),
            acl,
            for_children,
            counter,
            change,
            expected,
        };
        if let Some(now) = now.as_ref().filter(|_| checks_access) {
            checks_access = require_access(shell, &plan.identity, &write, now)?;
        }
        plan.writes.extend((change != NodeChange::NONE || counter > 0).then_some(write));
    }
    plan.writes.reverse();
    Ok(plan)
}

/// Fails if the ACL of an existing node forbids the writes. Returns false if the server turns out not to enforce that ACL.
fn require_access(
    shell: &Shell,
    identity: &ShellIdentity,
    write: &TargetNode<'_>,
    now: &PastNode,
) -> Result<bool, CommandError> {
    let needs = if matches!(write.change, NodeChange::Update { acl: true, .. }) {
        Perms::ADMIN
    } else {
        write.needs()
    };
    let is_known =
        write.expected.is_none_or(|live| (live.czxid, live.aversion) == (now.stat.czxid, now.stat.aversion));
    let Some(lacking) = identity.lacks(shell, &now.acl, needs).filter(|_| is_known) else { return Ok(true) };
    // With skipACL, the usual way out of a bad setAcl, the server refuses the impossible version instead of the session.
    if identity.lacks(shell, &now.acl, Perms::ADMIN).is_some()
        && shell.client().set_acl(&write.path, &now.acl, -2)
            == Err(ClientError::Refused(ErrorCode::BAD_VERSION))
    {
        return Ok(false);
    }
    Err(login_needed(&write.path, &now.acl, lacking, ""))
}

/// Cancels the writes that a version check would not stop: versions restart in a new node, and a delete ignores the ACL's version.
pub(super) fn cancel_outdated(
    shell: &Shell,
    batch: &mut [TargetNode<'_>],
    cancelled: &mut impl Extend<String>,
) -> CommandResult {
    let guarded = Vec::from_iter(batch.iter_mut().filter_map(|node| Some((node.expected?, node))));
    let replies = read_acls(shell, guarded.iter().map(|(_, node)| &*node.path));
    for ((expected, node), reply) in guarded.into_iter().zip(replies) {
        let live =
            if matches!(reply, Err(ClientError::Refused(_))) { None } else { Some(reply.at(&node.path)?.1) };
        if live.is_none_or(|live| {
            live.czxid != expected.czxid
                || node.change == NodeChange::Delete && live.aversion != expected.aversion
        }) {
            (node.change, node.counter) = (NodeChange::NONE, 0);
            cancelled.extend([node.path.clone()]);
        }
    }
    Ok(())
}
