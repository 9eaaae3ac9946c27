//! Keeps empty servers from forming a second ensemble beside the one that they are meant to join, and reports one that has formed.
//!
//! 1. Server 1 leads alone, and is paused. The empty servers 2 and 3 are started with three lines, to be added later.
//! 2. 2 and 3 are a quorum of their lines. If they elected a leader, clients would see two histories.
//!
//! The kernel accepts connections for a paused process. So empty servers elect no empty leader while a
//! connected voter has sent no notification. Once it has sent one, they know its `server` lines
//! ([`edits`](super::edits)). A voter that is unreachable looks like one that has not been started yet; then
//! the servers can only warn.

use super::{Membership, edits::allow_two_majorities, is_change, parse};
use crate::effect::{Effect, MembersNotice};
use std::collections::{BTreeMap, BTreeSet};
use zkfast_wire::{Ensemble, ServerId};

/// The wait for a silent voter, as a multiple of initLimit. It ends because a connection can outlive its peer's machine.
const SILENCE_INIT_LIMITS: u64 = 10;

/// What this server has received from the other voters since its start, and which warnings it has logged.
#[derive(Clone, Debug, Default)]
pub(super) struct FirstContacts {
    /// The voters that have sent a notification since this server started.
    heard: BTreeSet<ServerId>,
    /// The time of the first tick with an empty history. `None` if this server started with data.
    empty_since_ms: Option<u64>,
    has_stopped_waiting: bool,
    has_reported_silence: bool,
    has_reported_absence: bool,
    /// The other servers that lead: since when that is known, and their lines until they are reported.
    other_leaders: BTreeMap<ServerId, (u64, Option<Ensemble>)>,
}

impl Membership {
    /// Records that `from` has sent a notification.
    pub(crate) fn note_contact(&mut self, from: ServerId) {
        if self.takes_part(from) {
            self.contacts.heard.insert(from);
        }
    }

    fn unheard(&self) -> impl Iterator<Item = ServerId> {
        let voters = self.committed.quorum.voters().iter().copied();
        voters.filter(|voter| *voter != self.me && !self.contacts.heard.contains(voter))
    }

    /// A voter that is connected and has sent nothing. It may be the paused member of an existing ensemble.
    pub(crate) fn silent_voter(&self, connected: &BTreeSet<ServerId>) -> Option<ServerId> {
        self.unheard().find(|voter| connected.contains(voter) && !self.contacts.has_stopped_waiting)
    }

    /// Called on each tick while this server has never had a leader.
    pub(crate) fn await_voters(
        &mut self,
        connected: &BTreeSet<ServerId>,
        (now_ms, init_ms): (u64, u64),
        effects: &mut Vec<Effect>,
    ) {
        let waited_ms = now_ms.saturating_sub(*self.contacts.empty_since_ms.get_or_insert(now_ms));
        let limit_ms = init_ms.saturating_mul(SILENCE_INIT_LIMITS);
        if let Some(server) = self.silent_voter(connected).filter(|_| waited_ms > init_ms / 4)
            && !std::mem::replace(&mut self.contacts.has_reported_silence, true)
        {
            effects.push(MembersNotice::SilentVoter { server, limit_ms }.into());
        }
        self.contacts.has_stopped_waiting = waited_ms > limit_ms;
    }

    /// Called on each tick of the first epoch's leader. Servers that are started together appear within initLimit.
    pub(crate) fn report_absent_voter(&mut self, (now_ms, init_ms): (u64, u64), effects: &mut Vec<Effect>) {
        let is_due = self.contacts.empty_since_ms.is_some_and(|since_ms| now_ms > since_ms + init_ms);
        if is_due && !std::mem::replace(&mut self.contacts.has_reported_absence, true) {
            let absent = self.unheard().next().filter(|_| !is_change(self.committed()));
            effects.extend(absent.map(|server| Effect::from(MembersNotice::FormedWithout { server })));
        }
    }

    /// Records whether `from` leads a second ensemble. `leads_with` is its configuration, if it leads while
    /// this server serves under another leader.
    pub(crate) fn note_other_leader(&mut self, from: ServerId, leads_with: Option<&[u8]>, now_ms: u64) {
        let own = self.committed();
        // A deposed leader takes a moment to notice, also after a reconfig.
        let is_deposed = leads_with.is_some_and(|text| self.is_newer_than(text));
        let theirs = leads_with.and_then(parse).filter(|theirs| {
            let is_successor = is_change(theirs) && theirs.member(self.me).is_some();
            !is_deposed
                && !is_successor
                && !self.edits.is_joint_with(from, own)
                && allow_two_majorities(theirs, own)
                && (self.votes(from) || theirs.member(self.me).is_some())
        });
        let Some(theirs) = theirs else {
            self.contacts.other_leaders.remove(&from);
            return;
        };
        self.contacts.other_leaders.entry(from).or_insert((now_ms, Some(theirs)));
    }

    /// Called on each tick, with the start of the lease if this server serves. Another leader is reported once a later lease shows
    /// that this server's leader still has a quorum. Until then it may be the successor, after a reconfig that this server missed.
    pub(crate) fn report_other_leaders(&mut self, lease_start_ms: Option<u64>, effects: &mut Vec<Effect>) {
        let Some(lease_start_ms) = lease_start_ms else { return self.contacts.other_leaders.clear() };
        for (server, (since_ms, lines)) in &mut self.contacts.other_leaders {
            let lines = lines.take_if(|_| lease_start_ms > *since_ms);
            effects.extend(
                lines.map(|lines| Effect::from(MembersNotice::OtherLeader { server: *server, lines })),
            );
        }
    }
}
