//! The pipeline's main loop.
//!
//! A turn waits for nothing. It is the same for a standalone server and for a member of an ensemble:
//!
//! 1. `commit_flushed`: a finished flush becomes a Durable event. Committed transactions are applied and sent
//!    to the client cores.
//! 2. `watch_readers`: session touches are taken, and stalled readers are detected. The turn ends here if it
//!    must wait for one.
//! 3. `serve_peers`: packets from the other servers are delivered as events.
//! 4. `watch_limits`: the checks of integrity, disk space, memory and link queues decide whether writes may
//!    be taken ([`Pause`]).
//! 5. `order_writes`: a bounded number of expiries, and of requests from learners and clients, is ordered or
//!    forwarded.
//! 6. `send_and_log`: packets are written to the sockets, then records to the log, so that network and disk
//!    work in parallel. Each flush takes all buffered records, which is the group commit. The client cores
//!    get the remaining answers.
//!
//! The next turn begins when that flush ends, so acknowledgements and commits leave at once. If nothing else
//! waits, that turn has only steps 1 and 6. A turn that leaves no work is followed by a
//! [sleep](super::sleep), which a ready link ends at once. `flushDelay` [delays](super::pacing) step 5 and
//! the flush.
//!
//! The disk operations of a role change (truncation, snapshot installation, epoch files) block the pipeline: no client
//! is served then, and no other event may intervene. Helper threads receive a leader's snapshot and read the files for
//! a learner.

use super::{
    Pipeline,
    disk::log_writer::PAUSE_MS_MIN,
    options::{LogDisk, StopFlag},
    owners::Owners,
    pacing::{CATCH_UP, Pacer},
    pause::{Pause, PauseTimer},
    peers::{committed_to_store, store_committed},
    replication::admission::{GROUPED_BODY_BYTES_MAX, list_bytes, work_of},
    roles::ServingRole,
};
use crate::{
    metrics::activity::TurnMeter,
    peers::PeerLinks,
    runtime::{expectation::Expectation, stage_times::Milestone, submission::Submission},
};
use std::time::{Duration, Instant};
use zkfast_config::{keys::storage::FlushDelay, limits};
use zkfast_mutation::Mutation;
use zkfast_storage::LogFailure;
use zkfast_tree::{Tree, prefetch_bytes};
use zkfast_wire::{OpCode, SessionId, Zxid};
use zkfast_zab::{Event, ROLLOVER_MARGIN, Role, SUSPENSION_MS_MAX};

/// How long a stopping member waits for requests in flight. Without a quorum they never complete.
const STOP_TIMEOUT_MS: u64 = 1000;

/// How long a server that stops waits for client cores whose lanes are full.
const STOP_CORES_TIMEOUT: Duration = Duration::from_secs(1);

/// The outcome of a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// The turn may have left work.
    Busy,
    /// There is no more work until something arrives or is due.
    Idle,
    /// The server is stopping, and all requests in flight are answered.
    Stopped,
}

/// The scheduling state between turns. Times are milliseconds of the server's clock.
#[derive(Default)]
pub(super) struct Schedule {
    pub(super) next_tick_ms: u64,
    /// Set during shutdown: a member's deadline for the requests in flight.
    pub(super) stop_by_ms: Option<u64>,
    /// Whether this server was the leader, and hands over before it stops.
    hands_over: bool,
    pub(super) expectation: Expectation,
    pub(super) pacer: Pacer,
    pub(super) meter: TurnMeter,
    pause_timer: PauseTimer,
    /// The session of the last write. The pipeline busy-polls only while a single client writes.
    last_writer: SessionId,
    /// The client core whose lane is drained first in the next turn, so that no core is always last.
    first_core: usize,
    /// Whether this server's clients come before the learners. It flips when a turn had room for only one of
    /// the two.
    is_own_first: bool,
    /// Submissions that are taken from a lane together; empty between two drains. A slot is `None` once a
    /// role has taken its submission. Submissions are large, so they are not moved unless a role keeps them.
    group: Vec<Option<Submission>>,
}

impl Schedule {
    pub(super) fn new(next_tick_ms: u64) -> Self {
        Self { next_tick_ms, ..Self::default() }
    }
}

#[cold]
fn log_pause(gap_ms: u64, cpu_ms: u64) {
    let hint = match 2 * cpu_ms > gap_ms {
        true => "Look for the end of a very large session, a new quota or a change of role",
        false => "Check for a paused VM, a CPU limit, swapping or a slow disk",
    };
    log::warn!(
        "the server stood still for {gap_ms} ms, and its pipeline used {cpu_ms} ms of CPU time. No data is affected. {hint}"
    );
}

/// Whether the group must end after this submission. A group is submitted whole, so it must fit into the log's
/// reserve: short requests and one of the default `jute.maxbuffer`. Also, nothing may be admitted after the close of a
/// large session, or after a reconfig that deposes the leader. A short Keeper write may have a long record.
/// A setACL copies its znode's data.
fn ends_group(submission: &Submission) -> bool {
    let Submission::Write(write) = submission else { return false };
    write.body.len() > GROUPED_BODY_BYTES_MAX
        || matches!(write.op, OpCode::CloseSession | OpCode::Reconfig | OpCode::KEEPER | OpCode::SetAcl)
}

fn work_of_submission(tree: &Tree, submission: &Submission) -> usize {
    match submission {
        Submission::Write(write) => work_of(write.op, write.body.len()),
        Submission::GetEphemerals { session, .. } => {
            work_of(OpCode::GetEphemerals, list_bytes(tree, *session))
        }
        _ => 1,
    }
}

impl<F: LogDisk> Pipeline<F> {
    /// Carries out the initial effects of `zab`. Call it before the first turn, on the same thread.
    pub fn begin(&mut self) {
        self.run_effects();
        if let Some(peers) = &mut self.peers {
            peers.await_data_writes(&mut self.owners);
            peers.divergence.restore(&self.owners.context, &mut self.owners.store.replication);
        }
        self.deliver_queued();
    }

    /// Runs the tick, if one is due, and one turn. A thread that also runs a client core (`--cores 1`) calls
    /// this itself, and at the end [`Self::send_stop`] and [`Self::finish`].
    ///
    /// # Errors
    /// If the log failed: the process must end, because nothing may be acknowledged any more.
    pub fn work(&mut self, stop: &StopFlag) -> Result<Work, LogFailure> {
        let context = &mut self.owners.context;
        context.read_clocks();
        let now_ms = context.now_ms;
        context.counters.activity.turn(now_ms);
        if let Some((gap_ms @ PAUSE_MS_MIN.., cpu_ms)) =
            self.schedule.meter.note(context.now_ns, &context.counters.turn_max_ms)
        {
            log_pause(gap_ms, cpu_ms);
        }
        self.end_sleep(now_ms);
        if now_ms >= self.schedule.next_tick_ms {
            self.tick();
            self.schedule.next_tick_ms = now_ms + u64::from(self.owners.context.options.tick_ms);
            self.owners.context.read_clocks();
        }
        if self.files.is_due(now_ms) {
            self.watch_files(now_ms);
            self.extremes.step(self.owners.store.state.tree(), &self.owners.context.counters, now_ms);
        }
        if let Some(cfg) = self.reloads.take() {
            self.reload(&cfg);
            self.reloads.confirm();
        }
        let is_stopping = stop.is_raised();
        if is_stopping && self.schedule.stop_by_ms.is_none() {
            self.begin_stop(now_ms);
        }
        let durable = self.owners.log.durable();
        let was_writing = self.is_writing();
        let is_busy = self.turn(!is_stopping)?;
        self.readiness.publish(&self.owners, &self.role, is_stopping);
        if is_stopping && self.is_stop_complete(now_ms) {
            return Ok(Work::Stopped);
        }
        let are_reads_paused = self.peers.as_ref().is_some_and(|peers| peers.are_reads_paused());
        if is_busy && !are_reads_paused {
            return Ok(Work::Busy);
        }
        // A new flush comes first, because this thread may have to write it.
        let has_begun_flush = self.is_writing() && (!was_writing || self.owners.log.durable() != durable);
        if !has_begun_flush && self.owners.store.state.reclaim(&self.owners.context, now_ms) {
            return Ok(Work::Busy);
        }
        self.owners.log.arm_wake(self.stalled_reader().is_none())?;
        if !is_stopping {
            self.plan_sleep(now_ms);
        }
        Ok(Work::Idle)
    }

    /// Runs the steps in this file's header. Returns whether the turn may have left work.
    fn turn(&mut self, takes_submissions: bool) -> Result<bool, LogFailure> {
        let mut has_worked = self.commit_flushed()?;
        if Mutation::DiskAwaited.is_on() && self.is_writing() {
            return Ok(false);
        }
        if has_worked && self.is_flush_the_only_work() {
            self.time_pause(None);
        } else {
            has_worked |= self.watch_readers();
            if let Some(pause) = self.stalled_reader() {
                self.wait_for_reader();
                self.time_pause(Some(pause));
                return Ok(false);
            }
            has_worked |= self.serve_peers();
            self.watch_limits();
            has_worked |= self.order_writes(takes_submissions);
        }
        self.send_and_log()?;
        Ok(has_worked && self.may_have_work_left() || self.owners.log.can_append_backlog())
    }

    /// Whether a turn that has committed a flush can leave out steps 2 to 5.
    fn is_flush_the_only_work(&self) -> bool {
        self.owners.log.is_all_durable()
            && !self.peers.as_ref().is_some_and(|peers| peers.has_just_slept())
            && !self.may_have_work_left()
    }

    /// Whether another turn could find work of which neither the doorbell nor a link would tell. During a
    /// pause, a change of role or a stop, turns simply go on until one has no work.
    #[inline]
    fn may_have_work_left(&self) -> bool {
        let has_requests = self.has_own_requests() || self.role.has_forwarded_requests();
        has_requests && !self.is_round_delayed()
            || !self.role.is_established()
            || self.schedule.stop_by_ms.is_some()
            || self.owners.store.replication.has_work()
            || self.peers.as_ref().is_some_and(|peers| peers.has_unhandled_events())
            || self.owners.clients.sessions.is_expiring()
            || self.reaper.is_in_round()
            || self.is_paused()
    }

    /// Turns a completed flush into commits, and sends the answers and packets that follow from it. Returns
    /// whether a flush had completed.
    fn commit_flushed(&mut self) -> Result<bool, LogFailure> {
        let Some(zxid) = self.owners.log.poll(&self.owners.context)? else { return Ok(false) };
        self.schedule.pacer.note_flushed(self.role.is_leader(), self.owners.context.now_ns);
        if let Some(peers) = &mut self.peers {
            peers.latency.note_durable(&self.owners, &self.role, zxid);
        }
        // The server may be killed before the next poll of its files.
        self.files.needed_log.update(&mut self.owners.log, self.owners.store.state.snapshots.newest());
        self.owners.context.note_milestone(Milestone::Durable, zxid);
        self.step(Event::Durable { epoch: self.owners.store.replication.node().epoch(), zxid });
        self.role.send_batch(&mut self.owners);
        // Otherwise these packets leave together with those of the waiting requests.
        if !self.owners.clients.fanout.has_submissions() || self.is_round_delayed() {
            self.flush_links();
        }
        Ok(true)
    }

    /// Checks the progress of the client cores and the helpers, and takes the cores' touches. Returns whether
    /// a delayed delivery entered its lane.
    #[inline]
    fn watch_readers(&mut self) -> bool {
        let owners = &mut self.owners;
        let state = &owners.store.state;
        let is_busy =
            owners.clients.fanout.watch_cores(state.tree(), state.applied_bytes, owners.context.now_ms);
        self.role.take_touches(owners);
        owners.store.state.watch_helpers(&owners.context);
        is_busy
    }

    /// Runs the checks that can pause writes, refuse them, or end this server's role.
    #[inline]
    fn watch_limits(&mut self) {
        self.watch_integrity();
        self.owners.log.check_space(self.role.is_leader(), self.owners.context.now_ms, || {
            self.owners.store.replication.node().leader().can_hand_over()
        });
        if self.owners.store.watch_budgets(&self.owners.context, self.role.is_leader()) {
            self.watch_capacity();
        }
        self.watch_link_queues();
    }

    /// Orders the server's own transactions, then orders or forwards requests. Returns whether it had work.
    #[inline]
    fn order_writes(&mut self, takes_submissions: bool) -> bool {
        let pause = self.pause();
        self.time_pause(pause.or((!takes_submissions).then_some(Pause::Shutdown)));
        if pause.is_some() {
            return false;
        }
        let mut has_work = false;
        // A stopping server starts no transactions of its own, either.
        if takes_submissions {
            has_work |= self.expire_sessions();
            has_work |= self.reap();
        }
        has_work | (!self.is_round_delayed() && self.take_requests(takes_submissions))
    }

    /// Passes the output of this turn to the sockets, the log and the client cores, in that order.
    #[inline]
    fn send_and_log(&mut self) -> Result<(), LogFailure> {
        self.flush_links();
        self.write_log()?;
        if matches!(self.role, ServingRole::ReadOnly | ServingRole::Idle) {
            self.owners.clients.fanout.advance_view(self.owners.store.state.last_applied());
        }
        self.role.send_batch(&mut self.owners);
        Ok(())
    }

    /// Starts session expiry and does the periodic housekeeping. Called once a tick.
    pub(super) fn tick(&mut self) {
        self.owners.context.read_clocks();
        self.note_purged();
        if self.role.is_leader() {
            // After a pause of the process, a session must not expire while its touches wait in a lane. The loop ends
            // when the lanes are empty or writes pause.
            while !self.is_paused() && self.drain_submissions() {}
            self.role.take_touches(&mut self.owners);
            self.owners.clients.sessions.begin_expiry(self.owners.context.clock.now_ms());
        }
        if let ServingRole::Learner(learner) = &mut self.role {
            learner.forwarder(&mut self.owners).sync_writes();
            self.finish_effects();
        }
        let Self { owners, role, peers, .. } = self;
        if owners.clients.local.is_some() && role.take_all_touches(owners) {
            role.expire_local(&owners.context, &mut owners.clients);
        }
        owners.log.watch_disk(role.is_learner());
        if let Some(peers) = peers {
            peers.publish_status(owners, role);
        }
        owners.store.state.publish_metrics();
        if role.is_established() && owners.store.state.snapshots.is_retry_due() {
            owners.store.state.take_snapshot();
        }
        owners.store.state.report_refusals(owners.context.now_ms);
        // Idle cores advance their views now, which frees old versions.
        owners.clients.fanout.wake_all();
    }

    // The log

    /// Replaces files that other programs have deleted. A learner that would need a deleted log is sent a snapshot
    /// instead.
    #[cold]
    fn watch_files(&mut self, now_ms: u64) {
        let Self { owners, role, files, .. } = self;
        files.needed_log.set_only_voter(owners.store.replication.node().ensemble().is_only_voter());
        files.poll(&mut owners.log, &mut owners.store.state, role.is_established(), now_ms);
        let node = owners.store.replication.node();
        // The purge position must not pass a transaction that is not yet committed, applied and durable.
        let committed = owners.store.state.snapshots.newest().unwrap_or(Zxid::ZERO).max(node.data().proven());
        let settled = committed.min(owners.store.state.last_applied()).min(owners.log.durable());
        let floor = owners.log.files().deleted_through.min(settled);
        if node.data().history_floor().is_some_and(|known| known < floor) {
            self.step(Event::Purged { floor });
        }
    }

    /// Passes this turn's records to the disk.
    fn write_log(&mut self) -> Result<(), LogFailure> {
        self.owners.log.append_backlog();
        let delay = self.flush_delay();
        let Self { owners: Owners { context, log, store, .. }, role, peers, schedule, .. } = self;
        store.replication.trace_ordered(context, role.is_leader());
        let is_due = schedule.pacer.is_flush_due(delay, log.unflushed(), context.now_ns);
        if is_due {
            log.flush()?;
        }
        let Some(peers) = peers else { return Ok(()) };
        if role.is_leader() {
            let node = store.replication.node();
            // The delay is not the disk's time.
            let flushed = if is_due { node.appended() } else { log.durable() };
            peers.slow_leader.time_disk([flushed, node.committed(), log.durable()], context.now_ms);
        }
        peers.history.trim(log.durable().min(store.state.last_applied()), context.budget.history_bytes());
        Ok(())
    }

    /// The delay of the next flush. There is none if a stop, a pause or a backlog waits for that flush.
    #[inline]
    fn flush_delay(&self) -> FlushDelay {
        let keys = self.owners.context.options.flush_delay;
        if self.role.is_established() {
            let is_awaited = || self.schedule.stop_by_ms.is_some() || self.is_paused();
            let may_wait = keys.delay_ms > 0 && !self.owners.log.has_backlog() && !is_awaited();
            return if may_wait { keys } else { FlushDelay::OFF };
        }
        let catches_up = matches!(
            self.owners.store.replication.node().role(),
            Role::Following { active: false, .. } | Role::Observing { active: false, .. }
        );
        if catches_up && !self.owners.log.has_backlog() { CATCH_UP } else { FlushDelay::OFF }
    }

    // Requests

    #[inline]
    pub(super) const fn is_round_delayed(&self) -> bool {
        self.schedule.pacer.delays_round(self.owners.context.now_ns)
    }

    /// Why no request may be taken now. This server's own faults come first, because they also fill the
    /// role's queues.
    #[inline]
    pub(super) fn pause(&self) -> Option<Pause> {
        let Owners { context, log, store, clients } = &self.owners;
        self.stalled_reader()
            .or_else(|| log.pause(context))
            .or_else(|| store.state.pause())
            .or_else(|| clients.fanout.pause())
            .or_else(|| self.role.pause(&self.owners))
    }

    pub(super) fn is_paused(&self) -> bool {
        self.pause().is_some()
    }

    /// Counts the time of a pause while requests wait for its end, and the time of a stall.
    #[inline]
    fn time_pause(&mut self, pause: Option<Pause>) {
        let Owners { context, store, .. } = &self.owners;
        let pause = pause.filter(|_| self.has_paused_requests());
        let (timer, in_flight) = (&mut self.schedule.pause_timer, self.role.in_flight_count(store));
        let is_stalled = timer.is_stalled(store.state.last_applied(), in_flight, context.now_ms);
        let pause = pause.or_else(|| is_stalled.then(|| self.role.commit_pause(&self.owners)));
        timer.note(pause, &context.counters, context.now_ms);
    }

    /// Whether any request waits for the end of a pause.
    #[cold]
    fn has_paused_requests(&self) -> bool {
        let are_reads_paused = self.peers.as_ref().is_some_and(|peers| peers.are_reads_paused());
        self.has_own_requests() || self.role.has_paused_requests(are_reads_paused)
    }

    /// Whether requests of this server's clients wait to be taken.
    #[inline]
    pub(super) fn has_own_requests(&self) -> bool {
        !self.owners.clients.held.is_empty() || self.owners.clients.fanout.has_submissions()
    }

    /// Takes the requests of learners and, if `takes_own`, of local clients. Returns whether it took any.
    fn take_requests(&mut self, takes_own: bool) -> bool {
        let is_own_first = self.schedule.is_own_first;
        let mut has_work = is_own_first && takes_own && self.drain_submissions();
        has_work |= self.order_forwarded();
        has_work |= !is_own_first && takes_own && self.drain_submissions();
        if !has_work {
            return false;
        }
        self.schedule.is_own_first ^= self.is_paused();
        if !self.has_own_requests() && !self.role.has_forwarded_requests() {
            let Owners { context, store, .. } = &self.owners;
            let in_flight = self.role.in_flight_count(store);
            self.schedule.pacer.note_round(context.options.flush_delay, in_flight, context.now_ns);
        }
        true
    }

    /// Takes a bounded amount of work from each core's lane. Returns whether there was any.
    fn drain_submissions(&mut self) -> bool {
        self.roll_over();
        if !self.has_own_requests() {
            return false;
        }
        let mut work_left = limits::SUBMITS_PER_TURN;
        // Requests held from the last epoch precede those in the lanes.
        while work_left > 0
            && !self.owners.clients.held.is_empty()
            && !self.is_paused()
            && self.role.submit_held(&mut self.owners)
        {
            self.finish_effects();
            work_left -= 1;
        }
        if !self.owners.clients.held.is_empty() {
            return work_left < limits::SUBMITS_PER_TURN;
        }
        let group_max = self.group_work_max();
        // Each core gets an equal part, so that a busy one cannot keep the others waiting.
        let (cores, first) = (self.owners.clients.fanout.core_count(), self.schedule.first_core);
        let work_per_core = work_left.div_ceil(cores);
        let mut has_work = work_left < limits::SUBMITS_PER_TURN;
        for core in (first..cores).chain(0..first) {
            let mut core_work_left = work_per_core.min(work_left);
            // `is_paused` checks every core, so it is skipped for an empty lane.
            while core_work_left > 0
                && self.owners.clients.fanout.has_submissions_of(core)
                && !self.is_paused()
                && let work @ 1.. = self.submit_group(core, core_work_left.min(group_max))
            {
                core_work_left = core_work_left.saturating_sub(work);
                work_left = work_left.saturating_sub(work);
                has_work = true;
                self.schedule.first_core = (core + 1) % cores;
            }
        }
        has_work
    }

    /// The most work in one group. A group is submitted whole, so near the end of an epoch's zxids it has
    /// only one request.
    fn group_work_max(&self) -> usize {
        let next = self.owners.store.replication.node().next_zxid();
        if next.is_some_and(|next| next.counter() > u32::MAX - ROLLOVER_MARGIN) {
            1
        } else {
            limits::PREFETCHED
        }
    }

    /// Submits a **group**: consecutive submissions of one core, whose znodes are prefetched together. The
    /// group ends when its [work](work_of) reaches `work_max`. Returns that work.
    fn submit_group(&mut self, core: usize, work_max: usize) -> usize {
        let (mut group, mut work) = (std::mem::take(&mut self.schedule.group), 0);
        while work < work_max
            && !group.last().and_then(Option::as_ref).is_some_and(ends_group)
            && let Some(submission) = self.owners.clients.fanout.next_submission(core)
        {
            work += work_of_submission(self.state(), &submission);
            if let Submission::Write(write) = &submission {
                prefetch_bytes(&write.body);
            }
            group.push(Some(submission));
        }
        if let Some(Some(Submission::Write(write))) = group.last()
            && std::mem::replace(&mut self.schedule.last_writer, write.session) != write.session
        {
            self.schedule.expectation = Expectation::default();
        }
        self.state().prefetch_drafts(group.iter().filter_map(|slot| match slot {
            Some(Submission::Write(write)) => write.draft.as_ref(),
            _ => None,
        }));
        for slot in &mut group {
            if !self.role.submit_fast(&mut self.owners, core, slot, |link, request| {
                self.peers.as_mut().expect("only a member has links").links.send_request(link, request);
            }) {
                self.propose_batch();
                self.submit(core, slot.take().expect("the fast path leaves a submission that it declines"));
            }
        }
        self.propose_batch();
        group.clear();
        self.schedule.group = group;
        work
    }

    #[inline]
    pub(super) fn submit(&mut self, core: usize, submission: Submission) {
        self.role.submit(&mut self.owners, core, submission);
        self.finish_effects();
    }

    /// Orders a bounded amount of the learners' requests. Returns whether there were any.
    fn order_forwarded(&mut self) -> bool {
        let mut work = 0;
        while work < limits::SUBMITS_PER_TURN
            && self.role.has_forwarded_requests()
            && !self.is_paused()
            && let group_max = self.group_work_max()
            && let ServingRole::Leader(leader) = &mut self.role
        {
            if let more @ 1.. = leader.batch_forwarded(&mut self.owners, group_max) {
                self.propose_batch();
                work += more;
            } else if let Some(more) = leader.order_next_forwarded(&mut self.owners) {
                self.finish_effects();
                work += more;
            } else {
                break;
            }
        }
        work > 0
    }

    /// Closes sessions whose deadline has passed, and returns whether there were any. The number in a turn is
    /// bounded, so that mass expiry does not stall the other clients.
    pub(super) fn expire_sessions(&mut self) -> bool {
        let is_due = self.owners.clients.sessions.is_expiring() && self.role.is_leader() && !self.is_paused();
        if !is_due || !self.role.take_all_touches(&mut self.owners) {
            return false;
        }
        self.roll_over();
        let mut work = 0;
        while work < limits::EXPIRIES_PER_TURN
            && !self.is_paused()
            && self.owners.store.replication.node().next_zxid().is_some()
            && let ServingRole::Leader(leader) = &self.role
            && let Some(more) = leader.expire_next(&mut self.owners)
        {
            self.finish_effects();
            work += more;
        }
        work > 0
    }

    /// Continues the reaper's round, if one is in progress. Returns whether the next turn should follow at
    /// once.
    fn reap(&mut self) -> bool {
        let wall_ms = self.owners.context.wall_ms;
        if !self.role.is_leader()
            || !self.reaper.begin_round_if_due(wall_ms)
            || self.is_paused()
            || self.owners.log.is_disk_full()
        {
            return false;
        }
        self.reaper.search(self.owners.store.state.tree(), wall_ms);
        let mut has_work = false;
        while self.reaper.has_due() && !self.is_paused() && self.reaper.may_delete(wall_ms) {
            self.roll_over();
            if self.owners.store.replication.node().next_zxid().is_none()
                || self.owners.log.lacks_space(0, self.owners.context.now_ms)
            {
                break;
            }
            if let ServingRole::Leader(leader) = &self.role
                && let Some(path) = self.reaper.take_due(self.owners.store.state.tree(), wall_ms)
            {
                leader.reap(&self.owners.context, &mut self.owners.store, &path);
                self.finish_effects();
                has_work = true;
            }
        }
        has_work || self.reaper.is_searching()
    }

    /// Starts the next epoch when a standalone server's counter is used up and nothing is pending. A member
    /// instead steps down, which causes an election.
    fn roll_over(&mut self) {
        let store = &mut self.owners.store;
        let is_standalone = self.role.is_leader() && !self.owners.context.is_member;
        if is_standalone && store.replication.node().next_zxid().is_none() && store.state.pending_count() == 0
        {
            store.replication.begin_next_epoch();
        }
    }

    // Stalled readers

    /// The pause for a client core or a helper that is stalled, if no more old versions can be kept for it.
    #[inline]
    fn stalled_reader(&self) -> Option<Pause> {
        if self.owners.clients.fanout.awaits_core {
            Some(Pause::StalledClientCore)
        } else {
            self.owners.store.state.awaits_helper().then_some(Pause::StalledHelper)
        }
    }

    /// Replaces the turn while a reader is stalled. It checks whether an evicted core runs again, and drops
    /// that core's requests.
    fn wait_for_reader(&mut self) {
        for core in 0..self.owners.clients.fanout.core_count() {
            while self.owners.clients.fanout.is_evicted(core)
                && let Some(submission) = self.owners.clients.fanout.next_submission(core)
            {
                self.submit(core, submission);
            }
        }
        self.role.send_batch(&mut self.owners);
        if let Some(peers) = &mut self.peers {
            peers.links.flush();
            peers.pause_reads();
        }
    }

    // Stopping

    /// A leader hands over before it closes its clients' connections, so that they find an ensemble that serves.
    fn begin_stop(&mut self, now_ms: u64) {
        self.schedule.hands_over = self.hand_over();
        let limit_ms = if self.schedule.hands_over { SUSPENSION_MS_MAX } else { STOP_TIMEOUT_MS };
        self.schedule.stop_by_ms = Some(now_ms + limit_ms);
    }

    /// Whether a stopping server has answered all admitted requests, and has a successor if it was the
    /// leader.
    fn is_stop_complete(&self, now_ms: u64) -> bool {
        let (owners, by_ms) = (&self.owners, self.schedule.stop_by_ms.unwrap_or(now_ms));
        if owners.store.replication.node().leader().is_handing_over() && now_ms < by_ms {
            return false;
        }
        let is_answered = owners.store.state.pending_count() == 0
            && !self.role.has_waiting()
            && !owners.clients.fanout.has_overflow();
        // Requests that wait for disk space are never answered.
        !self.role.is_established()
            || is_answered
            || owners.log.is_starved()
            || self.peers.is_some() && now_ms >= by_ms
    }

    /// Sends the client cores a stop message. Returns whether it has reached every lane.
    pub(crate) fn send_stop(&mut self) -> bool {
        self.owners.clients.fanout.stop_cores()
    }

    /// Stops the client cores and finishes. Called after the last turn.
    pub(super) fn end(mut self) -> Result<(), LogFailure> {
        self.role.end_suspension(&self.owners.context, &mut self.owners.clients, "the server stops");
        self.owners.clients.fanout.push_batch(self.owners.store.state.tree());
        let begun = Instant::now();
        while !self.send_stop() && begun.elapsed() < STOP_CORES_TIMEOUT {
            // A core whose lane is full is still draining it.
            std::thread::yield_now();
        }
        self.finish()
    }

    /// Closes the log, and writes a snapshot so that the next start replays nothing. Called after the last
    /// answer.
    pub fn finish(self) -> Result<(), LogFailure> {
        let Self { mut owners, role, peers, schedule, mut files, .. } = self;
        let node = owners.store.replication.node();
        // Replayed but uncommitted transactions must not enter a snapshot (ZOOKEEPER-1549).
        let is_committed = (role.is_established() || schedule.hands_over)
            && owners.store.state.last_applied() <= node.committed();
        // This closes the links first, so that the other servers do not wait for this disk.
        if let Some(peers) = peers {
            peers.close(&owners.context, &owners.store.replication, owners.log.durable());
        }
        owners.log.await_flushes()?;
        // The committed zxid is stored after the flush, because a start treats a log that ends before it as
        // damaged. A standalone server stores it too: it may join an ensemble later.
        if let committed @ Zxid(1..) = committed_to_store(&owners.store.replication, owners.log.durable()) {
            store_committed(&owners.context.options.dirs.snapshots, committed);
        }
        files.check_now(&mut owners.log, &mut owners.store.state);
        if is_committed {
            owners.store.state.take_last_snapshot();
            // Helper files are recreated only beside a complete snapshot.
            files.check_now(&mut owners.log, &mut owners.store.state);
        }
        owners.log.close()
    }
}
