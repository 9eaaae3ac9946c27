//! The ensemble's voters (Q9, Q27, Q60-Q70): the committed configuration, and the pending one during a reconfig.
//!
//! A configuration is pending from the moment its record is appended to the log. Until it is committed every decision of a leader needs a
//! quorum of both, each counted alone. Otherwise:
//!
//! 1. {1, 2, 3} grows to five. The leader, 1, commits that with 4 and 5, a quorum of the five.
//! 2. 2 and 3 are cut off before they have logged it. They are a quorum of the three, and elect a second leader.
//!
//! With both quorums, 2 or 3 has the record. So every later leader has it, and needs a quorum of the five.
//!
//! Without `reconfigEnabled` the members are those of the server's file ([`fixed`]). Lines that were changed by hand need a
//! transition in both cases ([`edits`]). [`start`] decides which of the files and the log a server begins with.

mod edits;
mod fixed;
mod foreign;
pub mod quorum;
mod second_ensemble;
mod start;

pub use fixed::counts_alike;
pub use foreign::RECOVERY_EPOCH_GAP;
pub use start::{ConflictingMembers, MembersOnDisk, share_a_server};

use crate::{
    config::Config,
    effect::{Effect, StoredMembers},
    membership::quorum::{Quorum, QuorumError},
};
use bytes::Bytes;
use edits::HandEdits;
use fixed::FixedMembers;
use second_ensemble::FirstContacts;
use std::collections::{BTreeMap, BTreeSet};
use zkfast_mutation::Mutation;
use zkfast_wire::{Ensemble, Epoch, Notification, ServerId, Zxid, ensemble::Member};

/// The limit on remembered voters from other servers' pending configurations.
const RUMOURED_MAX: usize = 256;

/// One version of the ensemble's configuration.
#[derive(Clone, Debug)]
struct Configuration {
    ensemble: Ensemble,
    quorum: Quorum,
}

impl Configuration {
    /// `None` if the text defines no valid quorum. No leader proposes such a configuration.
    fn parse(text: &[u8]) -> Option<Self> {
        Self::of(parse(text)?)
    }

    fn of(ensemble: Ensemble) -> Option<Self> {
        Some(Self { quorum: Quorum::new(&ensemble).ok()?, ensemble })
    }
}

#[derive(Clone, Debug)]
struct Pending {
    configuration: Configuration,
    /// False for one that only a NEWLEADER has announced: the first version of an ensemble (Q70), or a change that an Apache leader
    /// had in its `.next` file and not in its log.
    is_logged: bool,
}

/// The members of the ensemble, as one server knows them.
#[derive(Clone, Debug)]
pub struct Membership {
    me: ServerId,
    committed: Configuration,
    pending: Option<Pending>,
    /// `None` with `reconfigEnabled`.
    fixed: Option<FixedMembers>,
    edits: HandEdits,
    contacts: FirstContacts,
    /// The voters that this server knows only from other servers' pending configurations, and whether each
    /// may be elected. Their votes do not count here.
    rumoured: BTreeMap<ServerId, (Member, bool)>,
    /// Each such voter's line in its own pending configuration, which is where it listens.
    own_lines: BTreeMap<ServerId, Member>,
    /// The voters that were reported as [`foreign`].
    foreign: BTreeSet<ServerId>,
    /// The text in notifications: the committed configuration, and the pending one and the former lines as comments.
    vote_text: Bytes,
}

fn parse(text: &[u8]) -> Option<Ensemble> {
    Ensemble::parse(str::from_utf8(text).ok()?).ok()
}

/// Whether a reconfig made this configuration. Other versions are 0, or the start of an epoch (Q70).
fn is_change(ensemble: &Ensemble) -> bool {
    Zxid(ensemble.version).counter() != 0
}

/// A member for the links between servers. A change of its TLS port does not concern them.
fn as_peer(member: &Member) -> Member {
    Member { secure: None, ..member.clone() }
}

fn observes(ensemble: &Ensemble, server: ServerId) -> bool {
    ensemble.member(server).is_some_and(|member| member.observer)
}

impl Membership {
    /// `logged` is the newest configuration in the history, of which all through `proven` is committed.
    pub(crate) fn new(
        config: &Config,
        logged: Option<&Bytes>,
        proven: Zxid,
        effects: &mut Vec<Effect>,
    ) -> Result<Self, QuorumError> {
        let ensemble = config.ensemble.clone();
        let fixed =
            (!config.is_reconfig_enabled).then(|| FixedMembers::new(&ensemble, config.replaced_members));
        let announced = config.announced_members.clone().and_then(Configuration::of);
        let mut this = Self {
            me: config.server,
            edits: HandEdits::new(config, effects),
            contacts: FirstContacts::default(),
            committed: Configuration { quorum: Quorum::new(&ensemble)?, ensemble },
            pending: announced.map(|configuration| Pending { configuration, is_logged: false }),
            fixed,
            rumoured: BTreeMap::new(),
            own_lines: BTreeMap::new(),
            foreign: BTreeSet::new(),
            vote_text: Bytes::new(),
        };
        let mut interim = Vec::new();
        if let Some(text) = logged.filter(|_| !Mutation::LoggedMembersForgotten.is_on()) {
            this.append(text, &mut interim);
            if this.logged_zxid().is_some_and(|zxid| zxid <= proven) {
                this.activate(&mut interim);
            }
        }
        effects.extend(interim.drain(..).filter(|effect| *effect == Effect::Uncounted));
        let is_stored = !config.is_reconfig_enabled && config.previous_members.is_none();
        this.publish(if is_stored { &mut interim } else { effects });
        Ok(this)
    }

    // The current configuration

    /// The committed configuration. Without `reconfigEnabled` it is that of this server's file.
    pub const fn committed(&self) -> &Ensemble {
        &self.committed.ensemble
    }

    /// The configuration that is proposed, and not known to be committed.
    #[inline]
    pub fn pending(&self) -> Option<&Ensemble> {
        self.pending.as_ref().map(|pending| &pending.configuration.ensemble)
    }

    /// `reconfigEnabled`.
    pub const fn is_dynamic(&self) -> bool {
        self.fixed.is_none()
    }

    /// The newest configuration that is known to be in force (Q60). Without `reconfigEnabled` it may differ
    /// from the configuration by which this server counts votes.
    pub fn text(&self) -> Bytes {
        match self.fixed.as_ref().filter(|fixed| fixed.version != self.committed().version) {
            Some(fixed) => fixed.text.clone(),
            None => self.committed().to_string().into(),
        }
    }

    /// The highest version that this server knows.
    pub(crate) fn newest_version(&self) -> i64 {
        let own = self.pending().unwrap_or(self.committed()).version;
        self.fixed.as_ref().map_or(own, |fixed| fixed.version)
    }

    /// Whether a reconfig has replaced the configuration in a notification.
    pub(crate) fn is_newer_than(&self, text: &[u8]) -> bool {
        self.is_dynamic()
            && is_change(self.committed())
            && parse(text).is_some_and(|theirs| theirs.version < self.committed().version)
    }

    pub(crate) const fn vote_text(&self) -> &Bytes {
        &self.vote_text
    }

    /// The zxid of the pending configuration's record, if the history has one.
    #[inline]
    pub(crate) fn logged_zxid(&self) -> Option<Zxid> {
        let pending = self.pending.as_ref().filter(|pending| pending.is_logged)?;
        Some(Zxid(pending.configuration.ensemble.version))
    }

    /// A new epoch must be above this one, because its zxids become versions, which must exceed the present
    /// version.
    pub(crate) fn last_epoch(&self) -> Epoch {
        let before = Zxid(self.newest_version().saturating_sub(1)).epoch();
        if self.is_dynamic() && before < Epoch(Epoch::LAST.0 / 2) { before.max(Epoch(0)) } else { Epoch(0) }
    }

    // Counting

    fn quorums(&self) -> impl Iterator<Item = &Quorum> {
        std::iter::once(&self.committed.quorum)
            .chain(self.pending.iter().map(|pending| &pending.configuration.quorum))
    }

    /// The quorums that a leader needs.
    #[inline]
    fn needed(&self) -> (&Quorum, Option<&Quorum>) {
        match self.pending.as_ref().map(|pending| &pending.configuration.quorum) {
            Some(_) if Mutation::NewQuorumIgnored.is_on() => (&self.committed.quorum, None),
            Some(new) if Mutation::OldQuorumIgnored.is_on() => (new, None),
            new => (&self.committed.quorum, new),
        }
    }

    /// Whether the servers for which `has` holds are a quorum of the committed configuration, of the pending one, and of the
    /// former lines.
    pub(crate) fn decides(&self, has: impl Fn(ServerId) -> bool) -> bool {
        let (old, new) = self.needed();
        old.is_met_by(&has)
            && new.is_none_or(|new| new.is_met_by(&has))
            && self.edits.former().is_none_or(|former| former.quorum.is_met_by(&has))
    }

    /// As [`Self::decides`], for the committed configuration alone.
    fn is_committed_quorum(&self, has: impl Fn(ServerId) -> bool) -> bool {
        self.committed.quorum.is_met_by(has)
    }

    /// The highest value that every required quorum has reached, such as an acknowledged zxid.
    #[inline]
    pub(crate) fn reached<T: Copy + Ord>(&self, value_of: impl Fn(ServerId) -> Option<T>) -> Option<T> {
        let (old, new) = self.needed();
        let reached = old.reached(&value_of);
        let reached = new.map_or(reached, |new| reached.min(new.reached(&value_of)));
        self.edits.former().map_or(reached, |former| reached.min(former.quorum.reached(&value_of)))
    }

    /// Whether a server counts in the committed or the pending configuration.
    pub fn votes(&self, server: ServerId) -> bool {
        self.quorums().any(|quorum| quorum.has(server))
    }

    /// The voters of both configurations.
    pub(crate) fn voters(&self) -> BTreeSet<ServerId> {
        self.quorums().flat_map(Quorum::voters).copied().collect()
    }

    pub(crate) fn has_only_voter(&self, server: ServerId) -> bool {
        self.quorums().flat_map(Quorum::voters).all(|voter| *voter == server)
    }

    /// Whether a server votes only in the pending configuration, and its history, which ends at `last`, lacks that reconfig.
    pub(crate) fn is_newcomer(&self, server: ServerId, last: Zxid) -> bool {
        !self.committed.quorum.has(server) && self.logged_zxid().is_some_and(|zxid| last < zxid)
    }

    /// Whether a server is an observer. One that is in no configuration follows, so that it can be made a voter.
    pub(crate) fn observes(&self, server: ServerId) -> bool {
        observes(self.committed(), server)
    }

    // Elections

    /// Whether a server takes part in elections: it votes, here or by another server's pending configuration or edited lines.
    pub(crate) fn takes_part(&self, server: ServerId) -> bool {
        self.votes(server) || self.outsiders().any(|(member, _)| member.id == server)
    }

    /// All servers that take part in elections.
    pub(crate) fn participants(&self) -> BTreeSet<ServerId> {
        self.voters().into_iter().chain(self.outsiders().map(|(member, _)| member.id)).collect()
    }

    /// The voters that only other servers' configurations have, and whether each may be elected.
    fn outsiders(&self) -> impl Iterator<Item = &(Member, bool)> {
        self.rumoured.values().chain(self.edits.added.values())
    }

    /// The observers and the `connected` non-members, which a reconfig may have made voters since.
    pub(crate) fn possible_voters(&self, connected: &BTreeSet<ServerId>) -> BTreeSet<ServerId> {
        let others = self.committed().members.iter().map(|member| member.id).chain(connected.iter().copied());
        others.filter(|server| self.is_dynamic() && *server != self.me && !self.takes_part(*server)).collect()
    }

    /// Whether a server may lead. A voter of the pending configuration may: it can have the longest history, and be needed.
    pub(crate) fn is_electable(&self, server: ServerId) -> bool {
        let is_rumoured = server != self.me
            && self.outsiders().any(|(member, is_electable)| member.id == server && *is_electable);
        (is_rumoured || self.quorums().any(|quorum| quorum.electable(server)))
            && !self.edits.conflicts_with(server)
    }

    /// Whether this server must not count votes: see [`fixed`].
    pub(crate) fn abstains(&self) -> bool {
        self.fixed.as_ref().is_some_and(|fixed| fixed.are_uncertain(&self.committed.quorum))
    }

    /// Takes note of the configuration in another server's notification. `may_adopt` is false while this server has a role: a
    /// stray file must not change a working ensemble. `lacks_history` means that this server is empty and the sender is not.
    /// Returns whether the election must begin again.
    pub(crate) fn receive(
        &mut self,
        from: ServerId,
        notification: &Notification,
        may_adopt: bool,
        lacks_history: bool,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(text) = notification.config.as_ref().filter(|_| from != self.me) else { return false };
        let Some(theirs) = Configuration::parse(text) else { return false };
        let abstained = self.abstains();
        self.note_lines(from, &theirs, notification);
        let mut has_changed = may_adopt && self.adopt_former(from, lacks_history, effects);
        self.compare_lines(effects);
        if self.is_dynamic() {
            if may_adopt
                && theirs.ensemble.version > self.committed().version
                && !Mutation::NewerMembersIgnored.is_on()
            {
                has_changed =
                    self.pending.is_some() || !start::are_same_lines(&theirs.ensemble, self.committed());
                self.commit(theirs);
                self.publish(effects);
            }
            self.note_rumours(from, text, effects);
        } else if self.votes(from) && !self.is_former(text) {
            self.update_fixed(|fixed| fixed.receive(from, text), effects);
        }
        has_changed || abstained != self.abstains() && self.votes(self.me)
    }

    /// Learns who else may stand for election, from the pending configuration in a notification.
    ///
    /// 1. {1, 2, 3} becomes {1, 4, 5}. 2, 4 and 5 log that, and 4 has the longest history. 1 dies.
    /// 2. Only 4 can lead, and it needs 3. But 3 has never heard of 4, and would vote for itself for ever.
    fn note_rumours(&mut self, from: ServerId, text: &[u8], effects: &mut Vec<Effect>) {
        let next = str::from_utf8(text).ok().and_then(Ensemble::from_comment).and_then(Configuration::of);
        let Some(next) = next.filter(|next| next.ensemble.version > self.committed().version) else {
            return;
        };
        let (known, before) = (self.rumoured.len(), self.connect());
        for voter in
            next.ensemble.voters().filter(|_| known < RUMOURED_MAX && !Mutation::RumoursIgnored.is_on())
        {
            self.rumoured.entry(voter.id).or_insert_with(|| (voter.clone(), false)).1 |=
                next.quorum.electable(voter.id);
        }
        // An abandoned reconfig that this server has logged may give the sender another port.
        let own_line = next.ensemble.member(from).filter(|_| self.rumoured.contains_key(&from));
        self.own_lines.extend(own_line.map(|line| (from, line.clone())));
        if self.rumoured.len() > known || self.connect() != before {
            effects.push(self.connect());
        }
    }

    // Changes

    /// The history now holds a reconfig with this text.
    pub(crate) fn append(&mut self, text: &Bytes, effects: &mut Vec<Effect>) {
        if !self.is_dynamic() {
            return self.take_fixed(text, effects);
        }
        let next = Configuration::parse(text).filter(|next| is_change(&next.ensemble));
        if let Some(next) = next.filter(|next| next.ensemble.version > self.committed().version) {
            self.propose(next, true, effects);
        }
    }

    fn propose(&mut self, configuration: Configuration, is_logged: bool, effects: &mut Vec<Effect>) {
        let follows_logged = self.logged_zxid().is_some_and(|zxid| zxid.0 < configuration.ensemble.version);
        if let Some(before) = self.pending.take()
            && follows_logged
            && is_change(&configuration.ensemble)
        {
            // A leader orders a change only when the one before it is committed.
            self.commit(before.configuration);
        }
        self.pending = Some(Pending { configuration, is_logged });
        self.publish(effects);
    }

    /// Records the leader's newest configuration, from NEWLEADER (Q39). Returns its version.
    pub(crate) fn announce(&mut self, text: &Bytes, effects: &mut Vec<Effect>) -> Option<i64> {
        if !self.is_dynamic() {
            self.take_fixed(text, effects);
            return None;
        }
        let announced = Configuration::parse(text)?;
        let version = announced.ensemble.version;
        if self.logged_zxid().is_some_and(|zxid| zxid.0 >= version) {
            return Some(version);
        }
        if version > self.committed().version {
            self.propose(announced, false, effects);
        } else if self.pending.take().is_some() {
            self.publish(effects);
        }
        Some(version)
    }

    /// A new leader gives an unversioned configuration the start of its epoch as the version (Q70), so that it overrides the
    /// partial lists of joining servers. This is skipped if the leader's own line has a wildcard host, which is valid only on
    /// this server.
    pub(crate) fn give_first_version(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        let own = self.committed().member(self.me).into_iter().flat_map(|member| &member.addresses);
        let has_wildcard = own.into_iter().any(|address| {
            address.host.parse().is_ok_and(|ip: std::net::IpAddr| ip.to_canonical().is_unspecified())
        });
        if self.is_dynamic()
            && self.committed().version == 0
            && !self.pending().is_some_and(is_change)
            && !has_wildcard
        {
            let mut first = self.committed.clone();
            first.ensemble.version = Zxid::new(epoch, 0).0;
            self.propose(first, false, effects);
        }
    }

    /// The pending configuration is committed. Returns the one before it, if there was a pending one.
    pub(crate) fn activate(&mut self, effects: &mut Vec<Effect>) -> Option<Ensemble> {
        let pending = self.pending.take()?;
        let before = self.commit(pending.configuration);
        self.publish(effects);
        Some(before)
    }

    /// The history after `zxid` is discarded.
    pub(crate) fn truncate(&mut self, zxid: Zxid, effects: &mut Vec<Effect>) {
        if self.logged_zxid().is_some_and(|logged| logged > zxid) && !Mutation::TruncatedChangeKept.is_on() {
            self.pending = None;
            self.publish(effects);
        }
    }

    /// Whether `leader` stays the leader when `after` replaces `before`: it is still electable, and its address is unchanged
    /// but for its spelling (Q68).
    pub(crate) fn keeps_leader(leader: ServerId, before: &Ensemble, after: &Ensemble) -> bool {
        let addresses = |ensemble: &Ensemble| {
            let all = ensemble.member(leader).into_iter().flat_map(|member| &member.addresses);
            all.map(|address| (address.canonical_host(), address.quorum_port)).collect::<BTreeSet<_>>()
        };
        Quorum::new(after).is_ok_and(|quorum| quorum.electable(leader))
            && (before.member(leader).is_none() || addresses(before) == addresses(after))
    }

    /// Whether `server` has changed between voter and observer since the configuration `before`.
    pub(crate) fn has_changed_role(&self, server: ServerId, before: &Ensemble) -> bool {
        observes(before, server) != self.observes(server)
    }

    fn commit(&mut self, configuration: Configuration) -> Ensemble {
        self.pending
            .take_if(|pending| pending.configuration.ensemble.version <= configuration.ensemble.version);
        self.edits = HandEdits::default();
        self.rumoured.clear();
        self.own_lines.clear();
        std::mem::replace(&mut self.committed, configuration).ensemble
    }

    fn take_fixed(&mut self, text: &Bytes, effects: &mut Vec<Effect>) {
        if !self.is_former(text) {
            self.update_fixed(|fixed| fixed.take(text), effects);
        }
    }

    fn update_fixed(&mut self, update: impl FnOnce(&mut FixedMembers), effects: &mut Vec<Effect>) {
        let Some(fixed) = &mut self.fixed else { return };
        let was_uncertain = fixed.are_uncertain(&self.committed.quorum);
        update(fixed);
        if !was_uncertain && fixed.are_uncertain(&self.committed.quorum) {
            effects.push(Effect::Uncounted);
        }
        self.update_vote_text();
    }

    fn update_vote_text(&mut self) {
        let text = match self.pending() {
            Some(pending) => format!("{}\n{}", self.committed(), pending.to_comment()).into(),
            None => self.fixed.as_ref().map_or_else(|| self.text(), FixedMembers::vote_text),
        };
        self.vote_text = [&text, self.edits.comment().as_bytes()].concat().into();
    }

    /// Passes the membership to the driver, and updates the text in notifications.
    fn publish(&mut self, effects: &mut Vec<Effect>) {
        self.update_vote_text();
        let version = self.fixed.as_ref().map_or(self.committed().version, |fixed| fixed.replaced);
        let own = Ensemble { version, ..self.committed().clone() };
        let stored = match self.edits.former() {
            None => Some((own, self.pending().cloned())),
            // The former lines stay on disk. With `reconfigEnabled` the driver would also write them to the configuration files.
            Some(_) if self.is_dynamic() => None,
            Some(former) => Some((Ensemble { version, ..former.ensemble.clone() }, Some(own))),
        };
        if let Some((committed, pending)) = stored {
            let is_logged = self.logged_zxid().is_some();
            effects.push(Effect::StoreMembers(Box::new(StoredMembers { committed, pending, is_logged })));
        }
        if self.is_dynamic() {
            effects.push(self.connect());
        }
    }

    /// The effect that lists every server to which this one keeps an election connection.
    fn connect(&self) -> Effect {
        // A server keeps its address from the committed configuration until the reconfig is committed.
        let pending = self.pending().into_iter().flat_map(|pending| &pending.members);
        let all = self
            .outsiders()
            .map(|(member, _)| member)
            .chain(pending)
            .chain(self.own_lines.values())
            .chain(&self.committed().members);
        let by_id: BTreeMap<_, _> = all.map(|member| (member.id, as_peer(member))).collect();
        Effect::Connect { members: by_id.into_values().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &str = "server.1=a:1:2:participant;;a:3\nserver.2=b:1:2:participant;;b:3\nversion=100000001";

    fn started(is_reconfig_enabled: bool, logged: Option<&Bytes>) -> Membership {
        let own = Ensemble::parse(TWO).unwrap();
        let config = Config { is_reconfig_enabled, ..Config::new(ServerId(1), own) };
        Membership::new(&config, logged, Zxid::ZERO, &mut Vec::new()).unwrap()
    }

    /// Danger: a server with an older version adopts the lines of a vote, and closes its TLS port.
    #[test]
    fn votes_have_the_tls_ports() {
        for is_reconfig_enabled in [false, true] {
            assert_eq!(started(is_reconfig_enabled, None).vote_text(), TWO);
        }
    }

    /// Danger: after a restart, the committed lines have the TLS ports of a reconfig that is then discarded.
    #[test]
    fn uncommitted_reconfig_leaves_the_committed_tls_ports() {
        let logged = Bytes::from("server.1=a:1:2:participant;;a:4\nversion=100000002");
        let mut members = started(true, Some(&logged));
        assert_eq!(members.pending().unwrap().to_string(), logged);
        members.truncate(Zxid(0x1_0000_0001), &mut Vec::new());
        assert_eq!(members.text(), TWO);
    }
}
