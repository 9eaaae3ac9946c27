//! The state that a member of an ensemble keeps across its roles.
//!
//! Each part of [`Replica`] owns its fields. The methods here are the rules that involve several parts.

use crate::{
    capabilities::Capabilities,
    config::{Config, RecoveredHistory},
    deadlines::Deadlines,
    discovery::StateSummary,
    effect::{Effect, Trouble},
    election::{ElectionContext, Pauses, Vote},
    extensions::Extensions,
    health::{Condition, Health},
    masters::MasterChoice,
    membership::Membership,
    quorum::QuorumError,
    repair::{Repair, Repairs},
};
use bytes::Bytes;
use zkfast_mutation::Mutation;
use zkfast_wire::{Epoch, Notification, ServerId, Zxid, txn::new_members, vote::ServerState};

mod clients;
mod epochs;
mod history;
mod recovery;
mod succession;
mod trust;
mod voting;

use clients::ClientService;
use epochs::Epochs;
use history::LogPositions;
use recovery::{Recovery, Stance};
use succession::Succession;
use trust::DataTrust;
pub(crate) use voting::ROLE_PAUSE_MS_MAX;
use voting::Voting;

/// The result of one step of a role. An error ends the role.
pub(crate) type Outcome = Result<(), Trouble>;

#[derive(Clone, Debug)]
pub(crate) struct Replica {
    pub(crate) config: Config,
    pub(crate) extensions: Extensions,
    pub(crate) deadlines: Deadlines,
    pub(crate) members: Membership,
    pub(crate) history: LogPositions,
    pub(crate) epochs: Epochs,
    pub(crate) trust: DataTrust,
    pub(crate) recovery: Recovery,
    pub(crate) repairs: Repairs,
    pub(crate) voting: Voting,
    pub(crate) succession: Succession,
    pub(crate) clients: ClientService,
    /// `None` without observer masters.
    pub(crate) masters: Option<MasterChoice>,
}

impl Replica {
    pub(crate) fn new(
        config: Config,
        recovered: RecoveredHistory,
        effects: &mut Vec<Effect>,
    ) -> Result<Self, QuorumError> {
        let proven = if Mutation::ProvenForgotten.is_on() { Zxid::ZERO } else { recovered.proven() };
        let is_lost = !config.votes_empty && recovered.tail.appended() == Zxid::ZERO;
        Ok(Self {
            extensions: Extensions::default(),
            deadlines: Deadlines::new(&config),
            members: Membership::new(&config, recovered.members.as_ref(), proven, effects)?,
            epochs: Epochs::new(recovered.epochs()),
            trust: DataTrust::default(),
            recovery: Recovery::new(if is_lost {
                Health::new(Condition::Lost, Zxid::ZERO)
            } else {
                Health::INTACT
            }),
            history: LogPositions::new(recovered.tail, proven),
            repairs: Repairs::default(),
            voting: Voting::new(),
            succession: Succession::default(),
            clients: ClientService::default(),
            masters: None,
            config,
        })
    }

    /// The flags that this server announces as a leader.
    pub(crate) fn leader_capabilities(&self) -> Capabilities {
        Capabilities::ZKFAST
            | Capabilities::RECORDS_MOVES.when(self.extensions.keeps_connections)
            | Capabilities::KEEPER_WRITES.when(self.extensions.keeper_writes)
            | Capabilities::COMPARES_DIGESTS.when(self.repairs.is_enabled)
            | Capabilities::HEARTBEATS.when(self.extensions.leader_timeout_ms != 0)
    }

    /// The role that ends has served clients.
    pub(crate) fn note_served(&mut self) {
        self.voting.reset_backoff();
        self.trust.forget_refusals();
        self.recovery.forget_reports();
    }

    /// Refuses a leader whose history, which ends at `theirs`, lacks a transaction known to be committed. Repeated refusals mean that
    /// the histories have diverged.
    pub(crate) fn refuse(
        &mut self,
        (leader, epoch): (ServerId, Epoch),
        theirs: Zxid,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Trouble {
        if self.trust.refuse(leader, self.clients.followed() == Some((leader, epoch)), now_ms) {
            // Only an established leader is announced with the epoch that it leads (ZOOKEEPER-1732). One that this server has just
            // helped to elect may be the outsider itself.
            self.trust.diverge(self.voting.vote().peer_epoch == epoch);
            effects.push(Effect::Refused { leader, theirs, proven: self.history.proven() });
        }
        Trouble::CommittedAtStake
    }

    /// The ensemble has this server's history.
    pub(crate) const fn end_divergence(&mut self) {
        self.trust.end_divergence();
        self.repairs.end();
    }

    /// Whether equal zxids may stand for different transactions here and at the leader, so that only a snapshot can be checked:
    /// after a divergence, during a repair, and where this server's whole history is from its time as a standalone server.
    pub(crate) fn distrusts_zxids(&self) -> bool {
        self.trust.has_diverged()
            || self.repairs.pending().is_some()
            || self.epochs.current() == Epoch(0) && self.history.appended() > Zxid::ZERO
    }

    /// A notification shows that its sender runs. A voter's own candidature also shows which epoch's history it holds.
    pub(crate) fn note_candidate(&mut self, from: ServerId, notification: &Notification) {
        if let Some(masters) = self.masters.as_mut().filter(|_| self.members.votes(from)) {
            masters.note_alive(from);
        }
        let stands = notification.state == ServerState::Looking && notification.leader == from;
        if stands && self.members.votes(from) {
            self.voting.note_candidate(from, notification.peer_epoch);
        }
    }

    /// Whether the other voters that have an election link are a quorum without this server.
    pub(crate) fn are_others_a_quorum(&self) -> bool {
        self.members.decides(|voter| voter != self.config.server && self.voting.peers_up().contains(&voter))
    }

    /// Whether the other voters, connected or not, are a quorum without this server.
    pub(crate) fn can_others_serve(&self) -> bool {
        self.members.decides(|voter| voter != self.config.server)
    }

    /// When the next role may begin.
    pub(crate) fn pauses(&self) -> Pauses {
        self.voting.pauses(self.extensions.keeps_connections && self.clients.is_suspended())
    }

    pub(crate) fn election_context(&self) -> ElectionContext<'_> {
        ElectionContext {
            config: &self.config,
            members: &self.members,
            peers_up: self.voting.peers_up(),
            refused: self.trust.refused(),
            deposed: self.voting.deposed(),
            health: self.recovery.announced,
            floor: if let Stance::Supports(floor) = self.recovery.stance { Some(floor) } else { None },
        }
    }

    pub(crate) fn summary(&self) -> StateSummary {
        StateSummary { current_epoch: self.epochs.current(), last: self.history.appended() }
    }

    pub(crate) fn choose_stance(&self) -> Stance {
        self.recovery.choose_stance(self.config.server, self.summary(), &self.members)
    }

    /// Returns false if repairs are off or rate-limited.
    pub(crate) fn begin_repair(&mut self, repair: Repair, now_ms: u64) -> bool {
        let begins = self.repairs.begin(repair, now_ms);
        if begins && repair == Repair::Outvoted {
            let has_forgotten = self.recovery.condition().has_forgotten();
            let last = self.history.appended().max(self.recovery.health().last);
            self.recovery.set(if has_forgotten { Condition::Lost } else { Condition::Wrong }, last);
        }
        begins
    }

    /// This server's initial vote in an election.
    pub(crate) fn own_vote(&self) -> Vote {
        if !self.members.votes(self.config.server) {
            return Vote::NONE;
        }
        let stance = self.recovery.stance;
        let abstains = self.trust.abstains() || self.members.abstains() || stance == Stance::Abstains;
        if matches!(stance, Stance::Supports(_)) && !abstains {
            return Vote { leader: self.config.server, zxid: Vote::BLANK_ZXID, peer_epoch: Epoch(0) };
        }
        // Peers may consider this server electable because of a reconfig that was dropped, and would wait for it forever.
        let is_weightless = self.members.is_dynamic() && !self.members.is_electable(self.config.server);
        // It may have the longest history, and the fault for which it was deposed.
        let is_deposed = self.voting.is_deposed(self.config.server) && self.voting.failed_roles() == 0;
        let yields = is_deposed || self.voting.has_handed_over() && !Mutation::HandoverToItself.is_on();
        let gives_way = self.voting.stands_back() || is_weightless || yields && stance == Stance::Free;
        if gives_way && !abstains {
            // Every other candidate beats this vote. Silence would make the others wait for a better one (Q22).
            return Vote { leader: self.config.server, zxid: Zxid::ZERO, peer_epoch: Epoch(0) };
        }
        let zxid = if abstains { Zxid(-1) } else { self.history.appended() };
        let mut own = Vote { leader: self.config.server, zxid, peer_epoch: self.epochs.current() };
        if Mutation::EpochNotCompared.is_on() {
            own.peer_epoch = Epoch(0);
        }
        if Mutation::ZxidNotCompared.is_on() {
            own.zxid = Zxid::ZERO;
        }
        own.peer_epoch = own.peer_epoch.max(Epoch(0));
        own
    }

    /// This server's notification while it is not looking (Q25).
    pub(crate) fn settled_notification(&self, state: ServerState) -> Notification {
        Notification {
            state,
            leader: self.voting.vote().leader,
            zxid: self.voting.vote().zxid,
            election_epoch: self.voting.round(),
            peer_epoch: self.voting.vote().peer_epoch,
            version: Notification::VERSION,
            config: Some(self.election_context().vote_text()),
        }
    }

    /// Stores currentEpoch: this server holds the history of that epoch's leader.
    pub(crate) fn save_current(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        self.epochs.save_current(epoch, effects);
        self.trust.end_snapshot_request();
        self.recovery.announced = None;
        if self.recovery.condition().is_recovering() {
            self.recovery.set(Condition::Intact, Zxid::ZERO);
        }
    }

    /// Returns the record if it is a reconfig. The new configuration counts towards quorums from now on, committed or not.
    #[inline]
    pub(crate) fn append(&mut self, zxid: Zxid, record: Bytes, effects: &mut Vec<Effect>) -> Option<Bytes> {
        self.history.append(zxid);
        let change = new_members(&record).map(|text| {
            // First: the log has only the newest configuration, so the one before it must be stored by then.
            self.members.append(&Bytes::copy_from_slice(text), effects);
            self.history.note_reconfig(zxid, record.clone());
            record.clone()
        });
        effects.push(Effect::Append { zxid, record });
        change
    }

    /// A snapshot took the place of the history.
    pub(crate) fn install(&mut self, zxid: Zxid, effects: &mut Vec<Effect>) {
        self.members.truncate(Zxid::ZERO, effects);
        self.history.replace(zxid);
        self.trust.end_snapshot_request();
        self.end_divergence();
        if !self.recovery.condition().is_recovering() {
            self.recovery.set(Condition::Intact, Zxid::ZERO);
        }
    }

    pub(crate) fn check(&self) {
        self.history.check();
        self.epochs.check();
    }
}
