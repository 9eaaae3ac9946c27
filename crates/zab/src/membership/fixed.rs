//! The membership of a server without `reconfigEnabled`. Its configuration file may be older than the
//! ensemble's real membership:
//!
//! 1. Server 1 has `reconfigEnabled`, and leads 2 and 3. A reconfig grows the ensemble to five. A majority of
//!    the old members and a majority of the new ones log it.
//! 2. 2 and 3 are cut off from the rest. Their files name three servers, of which they are two.
//! 3. If they elected one of them, there would be two leaders: 1, 4 and 5 are a quorum of five.
//!
//! A server without that key never changes its members by itself. If it learns of a newer configuration that
//! counts votes differently, it abstains from elections until its own file matches, and follows the leader
//! that the others elect. Every quorum of the old configuration includes a server that has seen the new one.
//! A newer configuration that counts votes alike is adopted.
//!
//! A rolling manual edit of the `server` lines is not such a change: the previous lines can be ignored as long as there cannot be
//! two disjoint quorums. That holds when one voter is added or removed. For larger edits see [`edits`](super::edits).

use crate::membership::quorum::Quorum;
use bytes::Bytes;
use std::collections::BTreeSet;
use zkfast_wire::{Ensemble, ServerId, Zxid};

/// The configuration in this server's file, and the newest one that it has received.
#[derive(Clone, Debug)]
pub(super) struct FixedMembers {
    /// The configuration by which this server counts votes.
    own: Ensemble,
    /// The version of the configuration that `own` replaced.
    pub(super) replaced: i64,
    /// The newest configuration known to be in force, as sent in NEWLEADER (Q60), and its version.
    pub(super) text: Bytes,
    pub(super) version: i64,
    /// Whether the newest configuration counts votes differently from `own`.
    differs: bool,
    /// Voters whose notifications show a newer configuration that counts votes differently.
    ahead: BTreeSet<ServerId>,
}

impl FixedMembers {
    /// `own` is the server's file.
    pub(super) fn new(own: &Ensemble, replaced: i64) -> Self {
        let (text, version) = (own.to_string().into(), own.version);
        Self { own: own.clone(), replaced, text, version, differs: false, ahead: BTreeSet::new() }
    }

    /// The text for notifications. It omits a version that a leader merely gave to the same voters (Q70): an Apache member without
    /// `reconfigEnabled` cannot adopt a newer version, and would restart its election on each such notification.
    pub(super) fn vote_text(&self) -> Bytes {
        let is_reconfig = Zxid(self.version).counter() != 0;
        if self.differs || is_reconfig { self.text.clone() } else { self.own.to_string().into() }
    }

    /// Records a configuration from NEWLEADER or from the log, if it is newer.
    pub(super) fn take(&mut self, text: &Bytes) {
        let Some(newer) = self.newer(text) else { return };
        let differs = !counts_alike(&newer, &self.own);
        let is_change = super::is_change(&newer) && newer.version > self.replaced;
        if is_change || !differs || !quorums_meet(&newer, &self.own) {
            (self.differs, self.version, self.text) = (differs, newer.version, text.clone());
        }
    }

    /// Records a voter's configuration. It may have been edited by hand, so it is not authoritative by itself.
    pub(super) fn receive(&mut self, voter: ServerId, text: &Bytes) {
        self.ahead.remove(&voter);
        match self.newer(text) {
            Some(newer) if counts_alike(&newer, &self.own) => self.take(text),
            Some(_) => _ = self.ahead.insert(voter),
            None => {}
        }
    }

    /// Whether this server must not count votes: the members have changed, or too few voters still share its configuration.
    pub(super) fn are_uncertain(&self, quorum: &Quorum) -> bool {
        self.differs || !quorum.is_met_by(|voter| !self.ahead.contains(&voter))
    }

    fn newer(&self, text: &Bytes) -> Option<Ensemble> {
        if *text == self.text {
            return None;
        }
        let newer = super::parse(text)?;
        (newer.version > self.version && !newer.members.is_empty()).then_some(newer)
    }
}

/// Whether every majority of `one` intersects every majority of `other`. This is not computed for hierarchical quorums.
pub(super) fn quorums_meet(one: &Ensemble, other: &Ensemble) -> bool {
    let shared = one.voters().filter(|voter| other.voters().any(|theirs| theirs.id == voter.id)).count();
    let needed_of_shared = |ensemble: &Ensemble| {
        let voters = ensemble.voters().count();
        (voters / 2 + 1).saturating_sub(voters - shared)
    };
    one.groups.is_empty()
        && other.groups.is_empty()
        && needed_of_shared(one) + needed_of_shared(other) > shared
}

/// Whether both have the same voters and quorum rule. Addresses are ignored.
pub fn counts_alike(one: &Ensemble, other: &Ensemble) -> bool {
    let weight = |ensemble: &Ensemble, id| ensemble.weights.get(&id).copied().unwrap_or(1);
    let is_alike = |id| {
        one.groups.get(&id) == other.groups.get(&id)
            && (one.groups.is_empty() || weight(one, id) == weight(other, id))
    };
    one.voters().map(|voter| voter.id).eq(other.voters().map(|voter| voter.id))
        && one.voters().all(|voter| is_alike(voter.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(voters: usize, version: i64) -> Bytes {
        let lines: String = (1..=voters).map(|id| format!("server.{id}=h{version}:1:2\n")).collect();
        format!("{lines}version={version:x}").into()
    }

    fn ensemble(text: &Bytes) -> Ensemble {
        Ensemble::parse(std::str::from_utf8(text).unwrap()).unwrap()
    }

    /// Danger: servers with an older file elect a leader beside the existing one; or a server whose file is
    /// merely older refuses every leader; or one wrong file stops all the others.
    #[test]
    fn only_a_server_with_the_current_members_counts_votes() {
        let own = ensemble(&text(3, 0));
        let quorum = Quorum::new(&own).unwrap();
        let check = |members: &FixedMembers, version, is_uncertain| {
            assert_eq!((members.version, members.are_uncertain(&quorum)), (version, is_uncertain));
        };
        let started = |own: &Ensemble, replaced, seen: &Bytes| {
            let mut members = FixedMembers::new(own, replaced);
            members.take(seen);
            members
        };
        let mut members = FixedMembers::new(&own, 0);
        members.receive(ServerId(2), &text(3, 7));
        check(&members, 7, false);
        members.receive(ServerId(2), &text(5, 8));
        check(&members, 7, false);
        members.receive(ServerId(3), &text(5, 8));
        check(&members, 7, true);
        members.receive(ServerId(3), &text(3, 7));
        check(&members, 7, false);
        members.take(&text(5, 8));
        check(&members, 8, true);
        members.take(&text(3, 7));
        check(&members, 8, true);
        members.take(&text(3, 9));
        check(&members, 9, false);
        // After a restart the disk decides, unless the file has the new members.
        check(&started(&own, 0, &text(5, 8)), 8, true);
        check(&started(&ensemble(&text(5, 0)), 0, &text(5, 8)), 8, false);
        // Changed by hand, while the leader has its old lines still.
        for (replaced, version) in [(8, 8), (0, 1 << 32)] {
            for (voters, binds) in [(1, true), (2, false), (4, false), (5, true)] {
                let members = started(&own, replaced, &text(voters, version));
                check(&members, if binds { version } else { 0 }, binds);
            }
        }
        check(&started(&own, 0, &Bytes::from_static(b"x")), 0, false);
    }
}
