//! Rolling manual edits of the `server.N` lines in the configuration, where a majority of the old lines and a
//! majority of the new ones can be disjoint.
//!
//! 1. {1, 2, 3} is to grow to five. 4 and 5 are started with five lines, and 3 is restarted with them.
//! 2. 3, 4 and 5 are a quorum of five, and 1 and 2 a quorum of three. Apache has two leaders then.
//!
//! So a server with the new lines is *in transition*: it remembers the *former* lines, and as a leader it needs a quorum of both for
//! every decision. A server with the old lines counts as before. `PROTOCOL.md` has the safety argument, under "Edited lines".
//!
//! New lines that keep no quorum of the old voters begin no transition: that is how an ensemble that has lost its quorum is repaired
//! by hand. Such a server and one with the old lines *conflict*, and do not elect each other.

use super::{
    Configuration, Membership, as_peer,
    fixed::{counts_alike, quorums_meet},
    is_change, parse,
};
use crate::{
    config::Config,
    effect::{Effect, MembersNotice},
    membership::quorum::Quorum,
};
use std::collections::{BTreeMap, BTreeSet};
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Ensemble, Epoch, Notification, ServerId,
    ensemble::Member,
    extension::{former_comment, former_lines},
    vote::ServerState,
};

/// The contents of another server's last notification.
#[derive(Clone, Debug)]
struct PeerLines {
    own: Configuration,
    former: Option<Configuration>,
    /// The epoch in its notification, if it was LEADING.
    leads: Option<Epoch>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct HandEdits {
    /// The old lines, while this server is in transition.
    former: Option<Configuration>,
    /// The time since which all remaining old voters are known to run with this server's lines.
    all_changed_ms: Option<u64>,
    peers: BTreeMap<ServerId, PeerLines>,
    /// Servers whose lines count this server's vote and allow a disjoint majority, without a transition on either side.
    conflicting: BTreeSet<ServerId>,
    /// On a server with the old lines: the voters that the new lines add, and whether each may be elected. They do not count here.
    pub(super) added: BTreeMap<ServerId, (Member, bool)>,
}

pub(super) fn votes(ensemble: &Ensemble, server: ServerId) -> bool {
    ensemble.voters().any(|voter| voter.id == server)
}

pub(super) fn allow_two_majorities(one: &Ensemble, other: &Ensemble) -> bool {
    !counts_alike(one, other) && !quorums_meet(one, other) && !Mutation::HandEditTrusted.is_on()
}

/// Whether the change from `old` to `new` needs a transition, and can complete one.
pub(super) fn needs_transition(old: &Ensemble, new: &Ensemble) -> bool {
    allow_two_majorities(old, new)
        && Quorum::new(old).is_ok_and(|quorum| quorum.is_met_by(|voter| votes(new, voter)))
}

fn former_in(text: &[u8]) -> Option<Configuration> {
    Configuration::parse(former_lines(text)?.as_bytes())
}

/// Whether `configuration` has the same voters and quorum rule as `lines`.
fn is_like(configuration: Option<&Configuration>, lines: &Ensemble) -> bool {
    configuration.is_some_and(|configuration| counts_alike(&configuration.ensemble, lines))
}

impl HandEdits {
    pub(super) fn new(config: &Config, effects: &mut Vec<Effect>) -> Self {
        let own = &config.ensemble;
        let previous = config.previous_members.clone();
        let mut this = Self::default();
        if let Some(former) = previous
            .filter(|previous| votes(own, config.server) && needs_transition(previous, own))
            .and_then(Configuration::of)
        {
            this.begin(former, effects);
        }
        this
    }

    fn begin(&mut self, former: Configuration, effects: &mut Vec<Effect>) {
        effects.push(MembersNotice::TransitionBegan { former: former.ensemble.clone() }.into());
        self.former = Some(former);
    }

    #[inline]
    pub(super) const fn former(&self) -> Option<&Configuration> {
        self.former.as_ref()
    }

    pub(super) fn conflicts_with(&self, server: ServerId) -> bool {
        self.conflicting.contains(&server)
    }

    /// Whether this server or `server` is in transition, with the other's lines as its former lines.
    pub(super) fn is_joint_with(&self, server: ServerId, own: &Ensemble) -> bool {
        self.peers.get(&server).is_some_and(|peer| {
            is_like(self.former(), &peer.own.ensemble) || is_like(peer.former.as_ref(), own)
        })
    }

    /// The former lines as comments without TLS ports, to be appended to the text in notifications.
    pub(super) fn comment(&self) -> String {
        let text = self.former().map(|former| former.ensemble.without_secure_ports().to_string());
        former_comment(&text.unwrap_or_default())
    }
}

impl Membership {
    /// Whether this server leads only with a quorum of its former lines too.
    pub(crate) const fn is_in_transition(&self) -> bool {
        self.edits.former.is_some()
    }

    /// Whether this server is a voter, and was one in the sender's configuration `text` before any current
    /// edit.
    pub(crate) fn has_voted_in(&self, text: Option<&[u8]>) -> bool {
        let theirs = text.and_then(|text| former_in(text).or_else(|| Configuration::parse(text)));
        self.votes(self.me) && theirs.is_none_or(|theirs| theirs.quorum.has(self.me))
    }

    /// Whether this server may follow `leader`, which the servers for which `agrees` holds have named. A quorum of any one
    /// configuration is enough, because safety depends only on the leader's quorum checks. A conflicting server must lead already.
    pub(crate) fn may_follow(&self, leader: ServerId, agrees: impl Fn(ServerId) -> bool) -> bool {
        let leads_with = self.edits.peers.get(&leader).and_then(|peer| peer.leads.and(Some(&peer.own)));
        if self.edits.conflicts_with(leader) {
            return leads_with.is_some()
                && self.is_committed_quorum(|voter| voter != self.me && agrees(voter));
        }
        let theirs = leads_with.filter(|theirs| quorums_meet(&theirs.ensemble, self.committed()));
        [Some(&self.committed), self.edits.former(), theirs]
            .iter()
            .flatten()
            .any(|lines| lines.quorum.is_met_by(&agrees))
    }

    /// Whether a text from another server holds the lines that the operator is replacing, and no later reconfig.
    pub(super) fn is_former(&self, text: &[u8]) -> bool {
        let replaced = self.fixed.as_ref().map_or(0, |fixed| fixed.replaced);
        self.is_in_transition()
            && parse(text).is_some_and(|theirs| {
                is_like(self.edits.former(), &theirs) && (!is_change(&theirs) || theirs.version <= replaced)
            })
    }

    /// Records the lines of a server that takes part in elections.
    pub(super) fn note_lines(&mut self, from: ServerId, own: &Configuration, notification: &Notification) {
        // With `reconfigEnabled`, another version means a reconfig and not an edit.
        let is_edit = !self.is_dynamic() || own.ensemble.version == self.committed().version;
        if is_edit && self.takes_part(from) {
            let former = notification.config.as_deref().and_then(former_in);
            let leads = (notification.state == ServerState::Leading).then_some(notification.peer_epoch);
            self.edits.peers.insert(from, PeerLines { own: own.clone(), former, leads });
        } else {
            self.edits.peers.remove(&from);
        }
    }

    /// Begins a transition on a server that never had the old lines, if the notification of `from` shows them. Returns whether it
    /// did. `lacks_history` means that this server is empty and the sender is not.
    ///
    /// One server with other lines is not enough for a server that has data: a single wrong file must not stop elections.
    pub(super) fn adopt_former(
        &mut self,
        from: ServerId,
        lacks_history: bool,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let may_begin = !self.is_in_transition() && self.votes(from) && self.votes(self.me);
        let Some(peer) = self.edits.peers.get(&from).filter(|_| may_begin) else { return false };
        let own = self.committed();
        let adds_this_server =
            |old: &Configuration| !old.quorum.has(self.me) && needs_transition(&old.ensemble, own);
        let former = if counts_alike(&peer.own.ensemble, own) {
            peer.former.as_ref().filter(|former| adds_this_server(former))
        } else {
            let witnesses = self
                .edits
                .peers
                .values()
                .filter(|other| counts_alike(&other.own.ensemble, &peer.own.ensemble));
            let is_believed = lacks_history && allow_two_majorities(&peer.own.ensemble, own)
                || witnesses.count() > 1 && adds_this_server(&peer.own);
            is_believed.then_some(&peer.own)
        };
        let Some(former) = former.cloned() else { return false };
        self.edits.begin(former, effects);
        self.publish(effects);
        true
    }

    /// Updates the conflicts and the added voters after a notification or a change of the former lines.
    ///
    /// 1. {1, 2, 3} grows to five, and 3 has the new lines. The leader, 2, is stopped, and 5 has the longest history.
    /// 2. Only 5 can lead, and it needs 1. So 1 must be able to vote for a server that its own lines lack.
    pub(super) fn compare_lines(&mut self, effects: &mut Vec<Effect>) {
        let own = self.committed();
        let (mut conflicting, mut added) = (BTreeSet::new(), BTreeMap::new());
        for (&server, peer) in &self.edits.peers {
            let theirs = &peer.own.ensemble;
            if !self.edits.is_joint_with(server, own) {
                if theirs.version == own.version
                    && votes(theirs, self.me)
                    && allow_two_majorities(theirs, own)
                {
                    conflicting.insert(server);
                    if !self.edits.conflicts_with(server) {
                        effects.push(MembersNotice::Conflict { server, lines: theirs.clone() }.into());
                    }
                }
            } else if !self.is_in_transition() && self.votes(server) {
                for voter in theirs.voters().filter(|voter| !self.votes(voter.id)) {
                    added.insert(voter.id, (as_peer(voter), peer.own.quorum.electable(voter.id)));
                }
            }
        }
        self.edits.conflicting = conflicting;
        if self.edits.added != added {
            self.edits.added = added;
            effects.push(self.connect());
        }
    }

    /// The time since which every old voter that stays is known to run with this server's lines. A majority of them is not enough:
    ///
    /// 1. {1, 2, 3} grows to five. 2 and 3 are restarted with the new lines, and follow 1, which counts by the old ones.
    /// 2. If that ended the transition, 3, 4 and 5 could elect a leader while 1 commits with 2.
    pub(crate) fn all_changed_since(&mut self, now_ms: u64) -> Option<u64> {
        let (former, own) = (&self.edits.former()?.quorum, self.committed());
        let has_changed =
            |voter| voter == self.me || is_like(self.edits.peers.get(&voter).map(|peer| &peer.own), own);
        let have_changed = if Mutation::TransitionEndsEarly.is_on() {
            former.is_met_by(has_changed)
        } else {
            former.voters().iter().all(|voter| !votes(own, *voter) || has_changed(*voter))
        };
        self.edits.all_changed_ms = have_changed.then(|| self.edits.all_changed_ms.unwrap_or(now_ms));
        self.edits.all_changed_ms
    }

    /// Whether `leader` has announced that it leads `epoch` by this server's lines alone.
    pub(crate) fn has_ended_transition(&self, leader: ServerId, epoch: Epoch) -> bool {
        self.edits.peers.get(&leader).is_some_and(|peer| {
            peer.leads == Some(epoch) && peer.former.is_none() && is_like(Some(&peer.own), self.committed())
        })
    }

    /// From now on only this server's own lines count.
    pub(crate) fn end_transition(&mut self, effects: &mut Vec<Effect>) {
        (self.edits.former, self.edits.all_changed_ms) = (None, None);
        self.publish(effects);
        self.compare_lines(effects);
        effects.push(MembersNotice::TransitionEnded.into());
    }
}
