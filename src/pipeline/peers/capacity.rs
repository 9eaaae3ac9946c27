//! Lets a member that is short of memory free some, or leave the ensemble, while the others can do without
//! it.
//!
//! An observer may always do so. A voter needs an **excuse**: the leader's notice that the other voters are a
//! quorum with enough memory (`memory/quorum.rs`). A member is **overrun** while a snapshot's old versions
//! fill its memory.
//!
//! | shortage | the member | and returns |
//! |---|---|---|
//! | Watches use the tree's share. | closes their largest holders (`clients/memory/eviction.rs`) | |
//! | A snapshot's old versions fill the memory. | cancels the snapshot | |
//! | The same again, on a voter. | leaves | when the snapshot is complete |
//! | The tree or the process is about to pass the limit. | leaves | when the leader's tree fits |
//!
//! A leader hands over first. A voter that has left also returns as soon as the others have no quorum.
//!
//! A voter announces the largest tree that it accepts before each synchronisation, so a futile attempt costs
//! only a handshake. An observer, whose master may be Apache, checks the snapshot that it receives.

use super::{Peers, history};
use crate::{
    metrics::MemoryShortage,
    peers::PeerLinks,
    pipeline::{
        context::TurnContext,
        memory::{quorum::VALID_MS, readers},
        options::LogDisk,
        owners::Owners,
        replication::Replication,
        roles::ServingRole,
        store::has_vote,
    },
};
use std::collections::BTreeMap;
use zkfast_config::MemoryBudget;
use zkfast_wire::{Packet, ServerId, Zxid, extension::PeerExtension};
use zkfast_zab::{Event, Hint, LinkId};

/// Times are milliseconds of the server's clock.
#[derive(Default)]
pub(super) struct Capacity {
    /// The end of this follower's excuse. An excuse during a catch-up lasts until the role begins or fails.
    excused_until_ms: u64,
    /// Why this voter has left.
    shortage: Option<MemoryShortage>,
    /// The last applied transaction at the last measurement.
    applied: Option<Zxid>,
    /// Set once this member has cancelled a snapshot: its newest complete snapshot at that time.
    cancelled_after: Option<Option<Zxid>>,
    /// Since when this member is overrun.
    overrun_ms: Option<u64>,
    /// Whether the log already shows that this observer's tree has filled its share.
    is_warned: bool,
    /// On a leader: the two sizes in each learner's [`PeerExtension::TreeLimit`].
    tree_limits: BTreeMap<LinkId, (u64, u64)>,
    /// On a leader: the voters that were last excused, and when that must be repeated.
    notified: (Vec<ServerId>, u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::pipeline) enum Departure {
    /// A leader hands over first.
    HandOver,
    /// The member keeps its tree, on which the next role builds.
    Leave,
    /// The next role begins with a snapshot, because a DIFF could pass through even larger trees.
    DiscardTree,
}

/// The largest tree with which a member rejoins. The margin keeps it from leaving again at once.
fn accepted_bytes_max(budget: MemoryBudget) -> u64 {
    budget.tree_bytes().midpoint(budget.observed_tree_bytes())
}

/// The size of the tree beyond which the kernel would kill this server. The size is an estimate, so a tree up
/// to 1/16 larger than the current one always counts as fitting.
fn loadable_bytes_max(context: &TurnContext) -> u64 {
    match context.memory.container.limit.get() {
        0 => u64::MAX,
        bytes => bytes.max(context.memory.pipeline.tree.get() / 16 * 17),
    }
}

/// The largest tree that this server installs from a snapshot, in bytes. A voter accepts all that it can
/// load, because the quorum may need it.
pub(super) fn installed_bytes_max(context: &TurnContext, replication: &Replication) -> u64 {
    match has_vote(replication, context.options.server_id) {
        true => loadable_bytes_max(context),
        false => accepted_bytes_max(context.budget),
    }
}

impl Capacity {
    pub(super) fn forget_link(&mut self, link: LinkId) {
        self.tree_limits.remove(&link);
    }

    /// An excuse is valid for one role, or for one catch-up.
    pub(super) const fn end_excuse(&mut self) {
        self.excused_until_ms = 0;
    }
}

impl<L: PeerLinks> Peers<L> {
    /// Called after each measurement of the memory. Returns how this server must leave now, if it must.
    #[cold]
    pub(in crate::pipeline) fn watch_capacity<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        role: &ServingRole,
    ) -> Option<Departure> {
        let Owners { context, store, clients, .. } = owners;
        let (me, state) = (context.options.server_id, &store.state);
        let is_voter = has_vote(&store.replication, me);
        let can_others_serve = store.replication.node().ensemble().are_others_a_quorum();
        let is_excused = match role.is_leader() {
            true => store.memory.limits.excused.contains(&me),
            false => !is_voter || context.now_ms < self.capacity.excused_until_ms && can_others_serve,
        };
        store.memory.publish_state(!role.is_leader() && (is_excused || self.has_left_for_memory()));
        let must_shed = is_excused && store.memory.are_watches_in_the_way();
        context.memory.pipeline.sheds_watches_ms.set(if must_shed { context.now_ms } else { 0 });
        if must_shed {
            clients.fanout.wake_all();
        }
        if role.is_established() {
            store.replication.hint(context, Hint::ShortOfMemory(is_voter && is_excused));
        }
        if self.is_finishing_snapshot() {
            // The brake has a credit for as long as the snapshot runs.
            if state.reclaimer.brake().credit().is_some() {
                store.replication.hint(context, Hint::StayOut);
            } else {
                self.set_shortage(context, None);
                store.replication.hint(context, Hint::EndPause);
            }
            return None;
        }

        let (tree_bytes, bytes_max) = (state.tree().memory_bytes(), context.budget.observed_tree_bytes());
        let is_too_large = tree_bytes >= bytes_max || state.reclaimer.gauge.is_exhausted();
        // A tree that neither serves nor changes can stay until a snapshot replaces it.
        let has_changed = self.capacity.applied.replace(state.last_applied()) != Some(state.last_applied());
        self.warn_observer(context, is_voter, tree_bytes);
        let newest = Some(state.snapshots.newest());
        let overrun_ms =
            state.reclaimer.brake().is_overrun().then(|| self.capacity.overrun_ms.unwrap_or(context.now_ms));
        self.capacity.overrun_ms = overrun_ms;
        // An overrun follower reads no packet, so an excuse may be waiting in its socket.
        let may_be_excused = overrun_ms.is_some_and(|since_ms| context.now_ms >= since_ms + VALID_MS)
            && role.is_learner()
            && can_others_serve
            && self.capacity.cancelled_after != newest;
        let is_credit_ignored =
            is_excused || may_be_excused || store.replication.node().upstream().is_credit_ignored();
        let shortage = if state.reclaimer.brake().is_overrun() && is_credit_ignored {
            let is_repeated = std::mem::replace(&mut self.capacity.cancelled_after, newest) == newest;
            // Only an excused voter leaves, and only if no snapshot was completed since it cancelled one.
            if !(is_repeated && is_excused && is_voter) {
                readers::cancel_overrun_readers(state.tree());
                return None;
            }
            MemoryShortage::Snapshot
        } else if is_too_large && is_excused && (role.is_established() || has_changed) {
            MemoryShortage::Tree
        } else {
            return None;
        };
        if role.is_leader() && self.has_left_for_memory() {
            return None;
        }
        self.note_departure(context, is_voter, shortage, tree_bytes);
        Some(match shortage {
            _ if role.is_leader() => Departure::HandOver,
            MemoryShortage::Snapshot => Departure::Leave,
            MemoryShortage::Tree => Departure::DiscardTree,
        })
    }

    fn warn_observer(&mut self, context: &TurnContext, is_voter: bool, tree_bytes: u64) {
        let share = context.budget.tree_bytes();
        self.capacity.is_warned &= tree_bytes >= share - share / 32;
        if !is_voter && tree_bytes >= share && !std::mem::replace(&mut self.capacity.is_warned, true) {
            log::warn!(
                "the tree takes {} MiB, all that this observer's memory limit leaves for it. Writes go on, and at {} MiB this \
                 observer stops serving. Raise its limit (memoryLimit, or that of the container), or delete znodes",
                tree_bytes >> 20,
                context.budget.observed_tree_bytes() >> 20
            );
        }
    }

    fn note_departure(
        &mut self,
        context: &TurnContext,
        is_voter: bool,
        shortage: MemoryShortage,
        tree_bytes: u64,
    ) {
        let stops = if is_voter { "this voter stops serving" } else { "this observer stops serving" };
        match shortage {
            _ if self.capacity.shortage == Some(shortage) => {}
            MemoryShortage::Tree => log::error!(
                "{stops}: with a tree of {} MiB, it needs more memory than its limit allows. No data is \
                 lost, and the other servers go on. It serves again when the tree has shrunk, or its limit is raised",
                tree_bytes >> 20
            ),
            MemoryShortage::Snapshot => log::error!(
                "{stops} until its snapshot is complete: the old versions have filled its memory again. \
                 No data is lost, and the other servers go on. Check the disk of dataDir, or raise the memory limit"
            ),
        }
        self.set_shortage(context, is_voter.then_some(shortage));
    }

    pub(super) fn set_shortage(&mut self, context: &TurnContext, shortage: Option<MemoryShortage>) {
        self.capacity.shortage = shortage;
        context.registry.set_memory_shortage(shortage);
    }

    pub(in crate::pipeline) const fn has_left_for_memory(&self) -> bool {
        self.capacity.shortage.is_some()
    }

    /// Whether this server has left to complete its snapshot. It applies nothing, so it can read its links.
    pub(in crate::pipeline) fn is_finishing_snapshot(&self) -> bool {
        self.capacity.shortage == Some(MemoryShortage::Snapshot)
    }

    // The messages

    /// Sends the leader this learner's limits for the tree, before its ACKEPOCH. An observer sends them too,
    /// because a reconfig may make it a follower on this link.
    pub(super) fn announce_tree_limit(
        &mut self,
        context: &TurnContext,
        replication: &Replication,
        link: LinkId,
    ) {
        let upstream = replication.node().upstream();
        if upstream.is_zkfast() && upstream.observer_master().is_none() {
            let accepted = match self.capacity.shortage {
                None => context.budget.observed_tree_bytes(),
                Some(MemoryShortage::Tree) => accepted_bytes_max(context.budget),
                Some(MemoryShortage::Snapshot) => 0,
            };
            let is_voter = has_vote(replication, context.options.server_id);
            let [accepted, loadable] =
                if is_voter { [accepted, loadable_bytes_max(context)] } else { [u64::MAX; 2] };
            self.links.send(link, &PeerExtension::TreeLimit { accepted, loadable }.packet());
        }
    }

    /// On a leader: sends the excuses, and repeats them before they expire. Called once a turn.
    #[inline]
    pub(in crate::pipeline) fn send_excuses<F: LogDisk>(&mut self, owners: &Owners<F>) {
        let (excused, now_ms) = (&owners.store.memory.limits.excused, owners.context.now_ms);
        let (notified, due_ms) = &self.capacity.notified;
        if excused.is_empty() || excused == notified && now_ms < *due_ms {
            return;
        }
        self.capacity.notified = (excused.clone(), now_ms + VALID_MS / 4);
        for (link, server) in owners.store.replication.node().learners().follower_links() {
            // Apache's followers have announced no limit, and cannot decode it.
            if excused.contains(&server) && self.capacity.tree_limits.contains_key(&link) {
                self.links.send(link, &PeerExtension::Excused.packet());
            }
        }
    }

    /// Handles the packets about memory before `zab` sees them.
    #[inline]
    pub(in crate::pipeline) fn intercept<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        role: &ServingRole,
        event: &Event,
    ) -> Interception {
        let interception = match event {
            Event::Packet { link, packet } => self.intercept_packet(owners, role, *link, packet),
            _ => Interception::None,
        };
        if let Some(link) = history::continued_link(event)
            && interception == Interception::None
            && role.is_leader()
        {
            self.excuse_catch_up(owners, link);
        }
        interception
    }

    #[inline]
    fn intercept_packet<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        role: &ServingRole,
        link: LinkId,
        packet: &Packet,
    ) -> Interception {
        let Owners { context, store, .. } = owners;
        match packet {
            Packet::Ping { zxid, touched } => match PeerExtension::decode(*zxid, touched.as_ref()) {
                Some(PeerExtension::TreeLimit { accepted, loadable })
                    if store.replication.node().learners().contains(link) =>
                {
                    self.capacity.tree_limits.insert(link, (accepted, loadable));
                }
                Some(PeerExtension::Excused) if store.replication.node().upstream().link() == Some(link) => {
                    self.capacity.excused_until_ms =
                        if role.is_established() { context.now_ms + VALID_MS } else { u64::MAX };
                }
                Some(PeerExtension::Dismissed(tree_bytes))
                    if store.replication.node().upstream().link() == Some(link) =>
                {
                    if !self.is_finishing_snapshot() {
                        self.note_departure(context, true, MemoryShortage::Tree, tree_bytes);
                    }
                    return Interception::Dismissed;
                }
                Some(PeerExtension::Braking) if role.is_learner() => {
                    store.admission.note_leader_brakes(context.now_ms);
                }
                Some(_) | None => return Interception::None,
            },
            Packet::AckEpoch { .. } => return self.answer_tree_limit(owners, role, link),
            // The leader needs this voter, which must not wait for its snapshot.
            Packet::Diff { .. } | Packet::Trunc { .. } | Packet::Snap { .. }
                if self.is_finishing_snapshot() =>
            {
                readers::cancel_overrun_readers(store.state.tree());
                self.set_shortage(context, None);
                return Interception::None;
            }
            _ => return Interception::None,
        }
        Interception::Handled
    }

    /// Dismisses a voter instead of synchronizing it, if it cannot load the tree. It is also dismissed if it
    /// does not accept the tree, and a serving quorum has more memory.
    #[cold]
    fn answer_tree_limit<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        role: &ServingRole,
        link: LinkId,
    ) -> Interception {
        let Some(&(accepted, loadable)) = self.capacity.tree_limits.get(&link) else {
            return Interception::None;
        };
        owners.store.judge_memory(&owners.context, role.is_leader(), self.links.server_at(link));
        let (limits, tree_bytes) = (&owners.store.memory.limits, owners.store.state.tree().memory_bytes());
        let is_outvoted = limits.quorum_share.is_some_and(|share| accepted < share.min(tree_bytes));
        if is_outvoted || loadable < tree_bytes {
            self.links.send(link, &PeerExtension::Dismissed(tree_bytes).packet());
            return Interception::Handled;
        }
        Interception::None
    }

    /// Excuses a voter before each part of its synchronization. Its report limits no writes yet, so it must
    /// be free to leave if the tree can outgrow its memory.
    #[cold]
    fn excuse_catch_up<F: LogDisk>(&mut self, owners: &mut Owners<F>, link: LinkId) {
        let Some(&(accepted, _)) = self.capacity.tree_limits.get(&link) else { return };
        if owners.store.replication.node().learners().follower_links().any(|(serving, _)| serving == link) {
            return;
        }
        owners.store.judge_memory(&owners.context, true, self.links.server_at(link));
        let limits = &owners.store.memory.limits;
        if limits.has_room || limits.quorum_share.is_some_and(|share| accepted < share) {
            self.links.send(link, &PeerExtension::Excused.packet());
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::pipeline) enum Interception {
    /// The packet is for `zab`.
    #[default]
    None,
    Handled,
    /// The leader has sent this server away, because the tree exceeds its memory.
    Dismissed,
}
