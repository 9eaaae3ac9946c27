//! Decides which past states of a znode a visitor of the web console may see. The console shows a znode's
//! history in pages. This file does no I/O.
//!
//! The visitor must be allowed to read under all of these ACLs:
//!
//! 1. The ACL at the time of the change. For a value, each ACL that the znode had while it held the value:
//!    clients often create a znode first and protect it afterwards.
//! 2. The last ACL of a znode that was deleted since. Otherwise a delete would uncover the old values.
//! 3. Today's ACL of the path.
//!
//! An ACL that the files no longer hold grants nothing. The visitor chooses where a page ends, so the replay
//! continues past the page for as long as a later ACL can matter.

use super::{logged_change::LoggedChange, past_node::PastNode};
use std::{collections::BTreeMap, ops::RangeInclusive};
use zkfast_wire::{Acl, Perms, Stat, Zxid};

/// The visitor for whom a history is searched.
pub struct HistoryVisitor<'a> {
    /// Whether an ACL lets the visitor read.
    pub may_read: &'a dyn Fn(&[Acl<'_>]) -> bool,
    /// Whether today's ACL of the path lets the visitor read.
    pub may_read_today: bool,
    /// The znode's present stat, if it exists. It must not be older than `ZnodeSearch::committed`.
    pub current_stat: Option<Stat>,
}

/// The variants are ordered, so `min` gives the access under several ACLs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Access {
    Denied,
    /// The files no longer hold one of the ACLs.
    Unknown,
    Allowed,
}

impl Access {
    /// The field `hidden` of the console's `replies.d.ts`.
    pub(crate) fn hidden(self) -> Option<&'static str> {
        match self {
            Self::Denied => Some("denied"),
            Self::Unknown => Some("unknown"),
            Self::Allowed => None,
        }
    }
}

impl HistoryVisitor<'_> {
    /// The access to all states from `since` on, if it is known without replaying the ACL's changes. `since`
    /// is `None` for logs that may not lead to today's tree.
    pub(crate) fn access_to_all(&self, since: Option<Zxid>) -> Option<Access> {
        if !self.may_read_today {
            return Some(Access::Denied);
        }
        // A visitor who may read even without a permission bypasses all ACLs.
        let ignores_acls = (self.may_read)(&[Acl { perms: Perms(0), ..Acl::OPEN }]);
        let has_first_acl = since.is_some_and(|since| self.aversion_if_older(since) == Some(0));
        (ignores_acls || has_first_acl).then_some(Access::Allowed)
    }

    /// Today's ACL version, if today's znode already existed at `zxid`.
    fn aversion_if_older(&self, zxid: Zxid) -> Option<i32> {
        self.current_stat.as_ref().filter(|stat| stat.czxid <= zxid).map(|stat| stat.aversion)
    }

    fn access_under(&self, acl: &[Acl<'_>]) -> Access {
        match acl {
            // A snapshot has lost the list (ZOOKEEPER-4846).
            [] => Access::Unknown,
            _ if (self.may_read)(acl) => Access::Allowed,
            _ => Access::Denied,
        }
    }
}

/// A state of the znode that later ACLs can still hide.
struct OpenState {
    zxid: Zxid,
    access: Access,
    /// The znode still holds this state's value.
    holds_value: bool,
}

/// Follows a znode's ACL through its changes, oldest first, for a visitor who may read it today.
pub(crate) struct AclReplay<'a> {
    visitor: &'a HistoryVisitor<'a>,
    /// The zxids of the page. Only their states are tracked.
    wanted: RangeInclusive<Zxid>,
    /// The znode as far as it is known. An unknown ACL is empty.
    node: PastNode,
    /// The access under that ACL.
    access: Access,
    open: Vec<OpenState>,
    closed: BTreeMap<Zxid, Access>,
}

impl<'a> AclReplay<'a> {
    pub(crate) fn new(visitor: &'a HistoryVisitor<'a>, wanted: RangeInclusive<Zxid>) -> Self {
        let (node, access) = (PastNode::default(), Access::Unknown);
        Self { visitor, wanted, node, access, open: Vec::new(), closed: BTreeMap::new() }
    }

    /// Begins with the znode of a snapshot, as the first wanted state.
    pub(crate) fn begin_with(&mut self, node: PastNode) {
        self.enter(node);
        self.track(*self.wanted.start(), true);
    }

    pub(crate) fn add(&mut self, change: &LoggedChange<'_>) {
        let zxid = change.header.zxid;
        let Some(new) = PastNode::after(change, Some(&self.node)) else {
            self.track(zxid, false);
            self.open.iter_mut().for_each(|state| state.access = state.access.min(self.access));
            return self.close_states();
        };
        match change.action {
            // Old logs do not list the ephemerals that the end of a session has deleted.
            "create" => self.interrupt(),
            "setAcl" => {
                let access = self.visitor.access_under(&new.acl);
                // A snapshot of Apache can have a later ACL than its zxid.
                let is_next_version =
                    self.aversion().is_some_and(|old| old.wrapping_add(1) == new.stat.aversion);
                for state in &mut self.open {
                    state.access = state.access.min(if state.holds_value { access } else { Access::Allowed });
                    state.access =
                        state.access.min(if is_next_version { Access::Allowed } else { Access::Unknown });
                }
            }
            _ => self.open.iter_mut().for_each(|state| state.holds_value = false),
        }
        self.enter(new);
        self.track(zxid, change.action != "setAcl");
    }

    /// Whether no change after `reached` can hide a wanted state.
    pub(crate) fn is_done(&self, reached: Zxid) -> bool {
        reached >= *self.wanted.end() && self.open.iter().all(|state| self.has_all_acls(state))
    }

    /// Notes that changes may be missing here.
    pub(crate) fn interrupt(&mut self) {
        for index in 0..self.open.len() {
            if !self.has_all_acls(&self.open[index]) {
                self.open[index].access = self.open[index].access.min(Access::Unknown);
            }
        }
        self.close_states();
    }

    /// The access to each of the page's states that the replay has seen. All parts of a multi get the lowest
    /// access among them.
    pub(crate) fn finish(mut self) -> BTreeMap<Zxid, Access> {
        self.interrupt();
        self.closed
    }

    /// Whether today's stat proves that the replay has seen each past ACL that counts for `state`.
    fn has_all_acls(&self, state: &OpenState) -> bool {
        self.visitor
            .aversion_if_older(state.zxid)
            .is_some_and(|current| !state.holds_value || self.aversion() == Some(current))
    }

    /// The version of the ACL in force, if it is known.
    fn aversion(&self) -> Option<i32> {
        (!self.node.acl.is_empty()).then_some(self.node.stat.aversion)
    }

    fn enter(&mut self, node: PastNode) {
        (self.access, self.node) = (self.visitor.access_under(&node.acl), node);
    }

    fn track(&mut self, zxid: Zxid, holds_value: bool) {
        let access = self.access;
        match self.open.last_mut() {
            Some(last) if last.zxid == zxid => {
                last.access = last.access.min(access);
                last.holds_value |= holds_value;
            }
            _ if self.wanted.contains(&zxid) => self.open.push(OpenState { zxid, access, holds_value }),
            _ => {}
        }
    }

    fn close_states(&mut self) {
        self.enter(PastNode::default());
        for state in self.open.drain(..) {
            let access = self.closed.entry(state.zxid).or_insert(state.access);
            *access = state.access.min(*access);
        }
    }
}
