//! A member's links to the other servers, and the effects that use the links or the member's files.
//!
//! The process ends on any error after which it could acknowledge data that it has not stored.
//!
//! | module | job |
//! |---|---|
//! | [`history`] | sends and receives DIFF, TRUNC and SNAP |
//! | [`health`] | stores whether this member is recovering |
//! | [`heartbeats`] | renews the lease |
//! | [`candidacy`] | withholds votes until the log is durable |
//! | [`capacity`] | lets a member that is short of memory leave and return |
//! | [`disk`] | detects a full or hanging disk |
//! | [`data_dir`], [`members_store`] | write the epochs and the membership |
//! | [`failure`] | pauses a learner that has failed for a local reason |
//! | [`slow_leader`] | detects a leader that is much slower than its followers |
//! | [`members`] | logs configuration conflicts |
//! | [`status`], [`latency`] | metrics |

mod candidacy;
mod capacity;
mod data_dir;
mod disk;
mod failure;
mod health;
mod heartbeats;
mod history;
mod latency;
mod members;
mod members_store;
mod slow_leader;
mod status;
#[cfg(test)]
mod tests;

use super::{
    context::TurnContext,
    fatal::or_exit,
    options::{LogDisk, MemberOptions},
    owners::Owners,
    replication::Replication,
    roles::ServingRole,
    store::ReplicatedStore,
};
use crate::{
    peers::{LinkError, PeerLinks},
    runtime::{background::BackgroundTasks, clock::Clock, lanes::Doorbell},
};
use capacity::Capacity;
pub(super) use capacity::{Departure, Interception};
use data_dir::DataDirWriter;
use disk::DiskWatch;
use failure::SpaceShortage;
pub(super) use failure::back_off;
use health::HealthWatch;
use heartbeats::Heartbeats;
pub(super) use heartbeats::publish_lease;
pub(super) use history::catch_up::{ReceivedSnapshot, free_tree};
pub(super) use history::proof::committed_to_store;
use history::{History, catch_up::SnapshotReceiver, divergence::Divergence, proof::Proof};
use latency::{Latency, SyncKind};
pub use members_store::MembersListener;
use members_store::MembersStore;
use slow_leader::SlowLeaderWatch;
use status::RoleMetrics;
use std::{
    collections::BTreeMap,
    io,
    time::{Duration, Instant},
};
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Notification, Packet, ServerId, Txn, TxnHeader, Zxid,
    extension::PeerExtension,
    quorum::{Batch, Proposals},
};
use zkfast_zab::{Effect, EndReason, Event, Hint, LinkId, Service};
pub(crate) use {
    health::store_health,
    history::{logged_time, proof::store_committed},
};

/// How long a member that reads no link waits before its next turn.
const READ_PAUSE: Duration = Duration::from_millis(5);

/// The least time without a leader before reads are served (`QuorumPeer.run`), milliseconds.
const READ_ONLY_AFTER_MS_MIN: u64 = 2000;

#[derive(Default)]
struct Polling {
    /// The events that the last turn did not handle. Usually empty, and kept for its allocation.
    received: Vec<Event>,
    /// The pipeline has just slept on the links, so it need not poll them again.
    has_just_slept: bool,
    /// The links were not read in this turn, so a wait for them would end at once.
    is_paused: bool,
    /// Reads were paused in some turn since the last tick of `zab`.
    was_paused: bool,
}

/// Owns the links to the other servers, and the state that only a member needs.
pub(super) struct Peers<L> {
    options: MemberOptions,
    pub(super) links: L,
    doorbell: Doorbell,
    tasks: BackgroundTasks,
    polling: Polling,
    /// When the next tick of `zab` is due, in milliseconds of the server's clock.
    next_tick_ms: u64,
    /// With `readonlymode.enabled`: since when this server has been without a leader.
    looking_since_ms: Option<u64>,
    pub(super) history: History,
    pub(super) snapshot_receiver: SnapshotReceiver,
    pub(super) divergence: Divergence,
    data_dir: DataDirWriter,
    proof: Proof,
    health: HealthWatch,
    /// The newest vote for each server, if it waits for the disk ([`candidacy`]).
    withheld_votes: BTreeMap<ServerId, Notification>,
    capacity: Capacity,
    /// This server has dialled a leader or an observer master since its last election began.
    has_dialled: bool,
    pub(super) heartbeats: Heartbeats,
    disk: DiskWatch,
    space_shortage: Option<SpaceShortage>,
    pub(super) slow_leader: SlowLeaderWatch,
    metrics: RoleMetrics,
    pub(super) latency: Latency,
}

/// Ends the process because a quorum or election port is unusable. The data is not affected.
fn end_without_links(error: &LinkError) -> ! {
    log::error!("{error}. {}", error.fix());
    log::logger().flush();
    std::process::exit(error.exit_code().into());
}

/// Records a handover for the console. A leader that hands over votes for itself with an empty history, and
/// its followers get no other signal.
#[cold]
pub(super) fn note_vote(context: &TurnContext, from: ServerId, vote: &Notification) {
    if vote.leader == from && vote.zxid.0 == 0 && vote.peer_epoch.0 == 0 {
        context.registry.events().note_handover(Instant::now(), from);
    }
}

/// The server at the other end of a link, for a log line.
fn name_of(links: &impl PeerLinks, link: LinkId) -> String {
    links.server_at(link).map_or_else(|| "a server".to_owned(), |server| format!("server {server}"))
}

/// The zxid and the reason, if `record` cannot be applied as that transaction.
#[inline]
fn find_invalid(zxid: Zxid, record: &[u8]) -> Option<(Zxid, String)> {
    match Txn::validate_record(record) {
        Ok(found) if found == zxid => None,
        Ok(found) => Some((zxid, format!("is transaction {found}"))),
        Err(error) => Some((zxid, format!("cannot be decoded: {error}"))),
    }
}

impl<L: PeerLinks> Peers<L> {
    pub(super) fn new(
        options: MemberOptions,
        links: L,
        doorbell: Doorbell,
        listener: MembersListener,
        clock: Clock,
    ) -> Self {
        Self {
            links,
            doorbell,
            tasks: BackgroundTasks::new(clock),
            polling: Polling::default(),
            next_tick_ms: 0,
            looking_since_ms: None,
            history: History::new(&options),
            snapshot_receiver: SnapshotReceiver::new(),
            divergence: Divergence::default(),
            data_dir: DataDirWriter::new(MembersStore::new(
                options.config.is_reconfig_enabled.then_some(listener),
            )),
            proof: Proof::new(BackgroundTasks::new(clock)),
            health: HealthWatch::default(),
            withheld_votes: BTreeMap::new(),
            capacity: Capacity::default(),
            has_dialled: false,
            heartbeats: Heartbeats::default(),
            disk: DiskWatch::new(&options.config.keys),
            space_shortage: None,
            slow_leader: SlowLeaderWatch::default(),
            metrics: RoleMetrics::new(clock.now_ms()),
            latency: Latency::default(),
            options,
        }
    }

    // Reading and writing the links

    /// Returns the next link events. Return the list and its unhandled events with [`reuse`](Self::reuse).
    pub(super) fn receive(&mut self) -> Vec<Event> {
        let mut received = std::mem::take(&mut self.polling.received);
        if !received.is_empty() {
            return received;
        }
        // After a turn that left work there was no sleep, so the links are polled without waiting.
        if !std::mem::take(&mut self.polling.has_just_slept) {
            or_exit("the links cannot be waited for", self.links.sleep(Duration::ZERO));
        }
        self.links.receive(&mut received).unwrap_or_else(|error| end_without_links(&error));
        received
    }

    pub(super) fn reuse(&mut self, unhandled: Vec<Event>) {
        self.polling.received = unhandled;
    }

    pub(super) const fn has_unhandled_events(&self) -> bool {
        !self.polling.received.is_empty()
    }

    /// Whether a sleep has ended, and its ready links are not read yet.
    pub(super) const fn has_just_slept(&self) -> bool {
        self.polling.has_just_slept
    }

    /// Records metrics for an event and validates its transaction, as Apache's learners do. An invalid transaction
    /// closes the link and turns the event into Down, because the server could not restart with that record in its
    /// log.
    #[inline]
    pub(super) fn inspect<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        role: &ServingRole,
        event: &mut Event,
    ) {
        let Owners { context, store, .. } = owners;
        self.time_received(context, role, event);
        let (link, invalid) = match &*event {
            Event::Batch { link, batch: Batch::Proposals(batch) } => {
                (link, batch.records().find_map(|(zxid, record)| find_invalid(zxid, record)))
            }
            Event::Packet {
                link,
                packet:
                    Packet::Proposal { zxid, record }
                    | Packet::Inform { zxid, record }
                    | Packet::InformAndActivate { zxid, record, .. },
            } => (link, find_invalid(*zxid, record)),
            Event::Packet { packet: Packet::Ping { zxid, touched }, .. } => {
                if let Some(PeerExtension::Joint { zxid, time_ms: theirs }) =
                    PeerExtension::decode(*zxid, touched.as_ref())
                    && self.history.time_of(zxid).is_some_and(|own| own != theirs)
                    && !Mutation::EqualZxidsTrusted.is_on()
                {
                    self.divergence.note_other_transaction(zxid);
                    *event = Event::Foreign { zxid };
                }
                return;
            }
            Event::Down { link } => {
                if let Some(bytes) = self.links.take_exceeded_limit(*link) {
                    let error = format!(
                        "it sent a packet of more than {bytes} bytes. Set jute.maxbuffer to the leader's value"
                    );
                    back_off(context, &mut store.replication, error, Duration::ZERO);
                }
                return;
            }
            _ => return,
        };
        let Some((zxid, error)) = invalid else { return };
        log::error!(
            "closing the link to the leader: what it sent as transaction {zxid} {error}. It was not logged; if this repeats, run 'zkfast verify' on the leader"
        );
        // Further invalid packets of this link are the same failure.
        if std::mem::take(&mut self.has_dialled) {
            back_off(context, &mut store.replication, format!("transaction {zxid} {error}"), Duration::ZERO);
        }
        self.links.close(*link);
        *event = Event::Down { link: *link };
    }

    pub(super) const fn pause_reads(&mut self) {
        (self.polling.is_paused, self.polling.was_paused) = (true, true);
    }

    pub(super) const fn are_reads_paused(&self) -> bool {
        self.polling.is_paused
    }

    /// Sleeps briefly if reads were paused, because unread links would end any wait. Returns whether it did.
    pub(super) fn sleep_if_paused(&mut self) -> bool {
        let is_paused = std::mem::take(&mut self.polling.is_paused);
        if is_paused {
            std::thread::sleep(READ_PAUSE);
        }
        is_paused
    }

    /// Sleeps until a link or the doorbell is ready, for at most `limit`.
    pub(super) fn sleep(&mut self, limit: Duration) {
        or_exit("the links cannot be waited for", self.links.sleep(limit));
        self.polling.has_just_slept = true;
    }

    pub(super) fn disconnect(&mut self, link: LinkId, because: EndReason) {
        log::info!("closing the link to {}: {}", name_of(&self.links, link), self.explain(because));
        self.links.close(link);
    }

    /// Describes why a role or link ends. If this member needs a snapshot for lack of memory, that is the
    /// cause.
    fn explain(&self, because: EndReason) -> String {
        match because {
            EndReason::NeedsSnapshot if self.has_left_for_memory() => {
                "this server is short of memory".to_owned()
            }
            _ => because.to_string(),
        }
    }

    pub(super) fn forget_link(&mut self, link: LinkId) {
        self.metrics.is_stale = true;
        self.latency.end_sync(link);
        self.snapshot_receiver.forget(link);
        self.capacity.forget_link(link);
        self.history.release_log(link);
    }

    // Time

    /// Queues the events that precede a tick, by which `zab` distinguishes a silent peer from a slow link or its own delay.
    pub(super) fn queue_link_activity(&mut self, replication: &mut Replication) {
        self.links.take_receiving(|link| replication.queue(Event::Receiving { link }));
        if std::mem::take(&mut self.polling.was_paused) {
            replication.queue(Event::ReadsPaused);
        }
    }

    pub(super) const fn next_tick_ms(&self) -> u64 {
        self.next_tick_ms
    }

    pub(super) const fn set_next_tick(&mut self, at_ms: u64) {
        self.next_tick_ms = at_ms;
    }

    /// Returns the delay of read-only mode in milliseconds, once this server has had no leader for that long.
    pub(super) fn is_read_only_due(&mut self, context: &TurnContext, is_looking: bool) -> Option<u64> {
        if !self.options.read_only || !is_looking {
            self.looking_since_ms = None;
            return None;
        }
        let (now_ms, limit_ms) =
            (context.clock.now_ms(), READ_ONLY_AFTER_MS_MIN.max(context.options.tick_ms.into()));
        (now_ms - *self.looking_since_ms.get_or_insert(now_ms) >= limit_ms).then_some(limit_ms)
    }

    // Effects

    /// Resets the state of the election, and publishes the new role.
    pub(super) fn begin_role<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        role: &ServingRole,
        service: Service,
    ) {
        let now_ms = owners.context.clock.now_ms();
        publish_lease(owners, role);
        self.space_shortage = None;
        self.set_shortage(&owners.context, None);
        self.capacity.end_excuse();
        if role.is_learner() {
            self.heartbeats.begin_role();
        }
        self.divergence.clear(&owners.context);
        if owners.store.replication.node().upstream().has_fallen_back_to_leader() {
            log::warn!(
                "No observer master is reachable, so this observer replicates from the leader until the next \
                 leader change. No data is affected. Open observerMasterPort on the followers, and then run \
                 `zkfast handover`, which disconnects no client"
            );
        }
        self.latency.note_in_sync(service, now_ms);
        self.metrics.begin_role(role.is_leader(), now_ms);
        self.publish_status(owners, role);
    }

    pub(super) fn begin_election<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        role: &ServingRole,
        because: EndReason,
    ) {
        self.has_dialled = false;
        self.capacity.end_excuse();
        log::info!("looking for a leader: {}", self.explain(because));
        if because == EndReason::HandedOver {
            owners.context.registry.events().note_handover(Instant::now(), self.options.config.server);
        } else if because == EndReason::SuccessorNamed {
            owners.context.registry.events().note_successor(Instant::now());
        } else if because == EndReason::Deposed {
            owners.context.registry.events().note_deposition();
            log::warn!(
                "replacing the leader: a quorum had no contact with it for leaderTimeout ({} ms). No acknowledged write is lost. \
                 Check the last leader's host and network; if it was only slow, raise leaderTimeout",
                owners.store.replication.node().extensions().leader_timeout_ms
            );
        }
        self.metrics.elections_begun += 1;
        self.publish_status(owners, role);
    }

    /// Keeps appended records in memory, for learners and until they are applied.
    pub(super) fn keep_records<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        role: &ServingRole,
        batch: Proposals,
    ) {
        let time_ms = TxnHeader::time_of(batch.first_record()).unwrap_or_default();
        self.latency.append(&batch, time_ms);
        if owners.store.state.receive(&batch) {
            latency::note_proposals(owners, role, time_ms, batch.len() as u64);
        }
        self.history.append(batch);
    }

    /// Carries out an effect that does not depend on the role.
    #[inline]
    pub(super) fn carry_out<F: LogDisk>(&mut self, owners: &mut Owners<F>, effect: Effect) {
        let Owners { context, log, store: ReplicatedStore { replication, .. }, .. } = owners;
        match effect {
            Effect::SaveEpoch { file, epoch } => self.save_epoch(owners, file, epoch),
            Effect::Dial { leader, connect_ms } => {
                self.has_dialled = true;
                self.links.dial(leader, Duration::from_millis(connect_ms));
            }
            Effect::DialMaster { master, connect_ms } => {
                self.has_dialled = true;
                self.links.dial_master(master, Duration::from_millis(connect_ms));
            }
            Effect::Close { link, because } => self.disconnect(link, because),
            Effect::Send { link, packet } => {
                if matches!(packet, Packet::Diff { .. } | Packet::Trunc { .. }) {
                    self.metrics.diffs_sent += 1;
                    self.latency.begin_sync(link, SyncKind::Diff);
                }
                if matches!(packet, Packet::NewLeader { .. }) {
                    self.history.release_log(link);
                }
                if matches!(packet, Packet::AckEpoch { .. }) {
                    self.announce_tree_limit(context, replication, link);
                }
                self.metrics.is_stale |= matches!(packet, Packet::NewLeader { .. } | Packet::UpToDate);
                self.links.send(link, &packet);
                if let Packet::Diff { zxid } = packet
                    && replication.node().learners().is_zkfast(link)
                {
                    self.history.begin_diff(&mut self.links, link, zxid);
                }
            }
            Effect::SendAcks { link, first, last } => {
                let safe = log.durable().max(replication.node().committed());
                assert!(last <= safe, "an ACK comes after the disk");
                self.links.send_acks(link, first, last);
            }
            Effect::SendCommits { link, first, last } => self.links.send_commits(link, first, last),
            Effect::SendInforms { link, first, last } => {
                self.history.send_informs(&mut self.links, link, first, last)
            }
            Effect::SendHistory { link, after, through, committed } => {
                let started =
                    self.history.send_history(owners, &mut self.links, link, (after, through), committed);
                self.close_unless_started(&mut owners.store.replication, link, started);
            }
            Effect::SendSnapshot { link, zxid } => {
                self.metrics.snapshots_sent += 1;
                self.latency.begin_sync(link, SyncKind::Snapshot);
                let started = self.history.send_snapshot(owners, self.tasks, &mut self.links, link, zxid);
                self.close_unless_started(&mut owners.store.replication, link, started);
            }
            Effect::Notify { to, notification } => self.notify(owners, to, notification),
            Effect::Refused { leader, theirs, proven } => {
                self.divergence.record(owners, leader, (theirs, proven))
            }
            Effect::ConfigSeen { text } => members::compare_config(&self.options, &text),
            Effect::Uncounted => {
                members::explain_abstention(&self.options, &replication.node().ensemble().members_text())
            }
            Effect::Connect { members } => {
                self.links.set_members(&members).unwrap_or_else(|error| end_without_links(&error))
            }
            Effect::MembersNotice(notice) => members::log_notice(&self.options, *notice),
            Effect::Append { .. }
            | Effect::Commit { .. }
            | Effect::Replay { .. }
            | Effect::Truncate { .. }
            | Effect::Install { .. }
            | Effect::Serve { .. }
            | Effect::StopServing
            | Effect::Suspend
            | Effect::Look { .. }
            | Effect::AnswerPing { .. }
            | Effect::Touched { .. }
            | Effect::Request { .. }
            | Effect::RevalidateAsked { .. }
            | Effect::Revalidated { .. }
            | Effect::SyncDone
            | Effect::StoreMembers(_) => unreachable!("the effect loop carries out {effect:?}"),
        }
    }

    /// Passes the followers' long send queues to admission control. Called once a turn.
    pub(super) fn watch_queues<F: LogDisk>(&self, owners: &mut Owners<F>, is_leader: bool) {
        let Owners { context, store, .. } = owners;
        let resume_bytes = context.budget.link_resume_bytes();
        let mut queues = if is_leader { self.links.queues_above(resume_bytes) } else { Vec::new() };
        queues.retain(|queue| !store.replication.node().learners().is_observer(queue.link));
        for link in store.admission.watch_links(&queues, context.now_ms) {
            log::warn!(
                target: "zkfast::pipeline::peers::queues",
                "{} reads much more slowly than the quorum: writes no longer wait for it. If it stays behind it is disconnected, \
                 and catches up later. Check its network and disk",
                name_of(&self.links, link)
            );
        }
    }

    /// Closes the link if the thread for its transfer could not start.
    fn close_unless_started(&mut self, replication: &mut Replication, link: LinkId, started: io::Result<()>) {
        if let Err(error) = started {
            log::error!(
                target: "zkfast::pipeline::peers::history",
                "cannot spawn a thread to send history to {}: {error}. That server will reconnect",
                name_of(&self.links, link)
            );
            self.links.close(link);
            replication.queue(Event::Down { link });
        }
    }

    /// Resizes the buffers of the links after a reload, which may also have raised the limit.
    pub(super) fn apply_budget(&mut self, context: &TurnContext, replication: &mut Replication) {
        if self.has_left_for_memory() {
            replication.hint(context, Hint::EndPause);
        }
        self.links.set_budget(context.budget, context.counters.frame_bytes_limit.get() as u32);
    }

    /// Checks the spare memory, the free space and the health at each tick. The caller carries out the
    /// effects.
    pub(super) fn watch_health<F: LogDisk>(&mut self, owners: &mut Owners<F>) {
        self.links.set_spare_bytes(owners.context.spare_bytes());
        self.watch_shortage(&owners.context, &mut owners.store.replication);
        // A recovering condition stays on disk until currentEpoch is stored.
        if !self.data_dir.is_busy() {
            self.health.check(&owners.context, &mut owners.store.replication);
        }
    }

    /// Closes the links and stores the committed zxid, at shutdown.
    pub(super) fn close(mut self, context: &TurnContext, replication: &Replication, durable: Zxid) {
        drop(self.links);
        self.data_dir.finish(context, self.tasks);
        let _ = self.health.store(context, replication.node().data().health());
        if let committed @ Zxid(1..) = committed_to_store(replication, durable) {
            self.proof.store_now(&context.options.dirs.snapshots, committed);
        }
    }
}
