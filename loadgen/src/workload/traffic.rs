//! The generated load of one sending thread (a *core*): a mix of operations on the core's connections (its
//! *links*), in an open or a closed loop.
//!
//! In an open loop, the seed fixes the time at which each request is due. If the connections are full or lost
//! at that time, the request is sent as soon as possible, and its latency still counts from its due time.
//! Overdue requests take no memory, because the schedule just waits. It also waits for a server that stops
//! reading (`UNSENT_BYTES_LIMIT`).

use crate::{
    connection::{
        engine::{Links, Load, Loss, Turn},
        link::{InFlight, Link, Phase},
        presence::Presence,
        reply::RawReply,
        startup::Startup,
    },
    measure::{
        clock::{MILLISECOND, Nanos, SECOND},
        record::{Measured, Recorder, Window},
    },
    workload::{
        keys::KeyChooser,
        mix::{Pace, Plan},
        operation::Operation,
        stamp::{self, Expectation},
        verify::Witness,
    },
};
use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};
use zkfast_wire::{Zxid, watch::WatcherEvent};

mod answer;
mod arrivals;
mod issue;
mod watching;

use arrivals::Schedule;
use watching::{WATCHED_FROM, Watches};

const CLOSE_TIMEOUT: Nanos = 5 * SECOND;

/// Bytes of requests, of all connections together, that may wait for space in the sockets.
const UNSENT_BYTES_LIMIT: usize = 128 << 20;
/// The lowest limit on the unsent bytes of one connection.
const UNSENT_BYTES_EACH: usize = 64 << 10;
/// The failure name for the requests that a closed loop cannot send.
const NO_CONNECTION: &str = "no connection";
/// The failure name for the requests that are still in flight after the drain.
pub(crate) const NOT_ANSWERED: &str = "not answered in time";

#[derive(Debug)]
pub(crate) struct SharedByCores {
    pub cores: usize,
    /// Cores whose connections are all up.
    pub ready: AtomicUsize,
    /// When the run begins; `u64::MAX` until every core is ready.
    pub begin: AtomicU64,
    /// Set by Ctrl-C, or by a core that has failed.
    pub stop: Arc<AtomicBool>,
    /// Why the run cannot be done.
    failure: Mutex<Option<String>>,
    pub(crate) presence: Presence,
}

impl SharedByCores {
    pub fn new(cores: usize, stop: Arc<AtomicBool>) -> Self {
        Self {
            cores,
            ready: AtomicUsize::new(0),
            begin: AtomicU64::new(Nanos::MAX),
            stop,
            failure: Mutex::new(None),
            presence: Presence::default(),
        }
    }

    pub fn fail(&self, why: String) {
        self.failure.lock().expect("nobody panics with it").get_or_insert(why);
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Returns the reason of the first call of [`Self::fail`] as an error.
    pub fn ensure_no_failure(&self) -> anyhow::Result<()> {
        self.failure.lock().expect("nobody panics with it").take().map_or(Ok(()), |why| anyhow::bail!(why))
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// Lengths of the parts of a run.
#[derive(Clone, Copy, Debug)]
pub struct Phases {
    /// The load before the measurement.
    pub warmup: Nanos,
    /// The measurement.
    pub duration: Nanos,
    /// How long the last replies may take.
    pub drain: Nanos,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// This core's links open their sessions.
    Connecting,
    /// The other cores still open their sessions.
    Waiting,
    Running,
    /// No more requests; replies come in.
    Draining {
        until: Nanos,
    },
    ClosingSessions {
        until: Nanos,
    },
}

#[derive(Clone, Copy, Debug, Default)]
struct LinkState {
    /// Nodes created so far; also the number of the next one.
    created: u64,
    /// Nodes deleted so far; the oldest goes first.
    deleted: u64,
    has_ephemeral: bool,
    /// Ephemeral nodes created so far; the number of the newest.
    ephemerals: u64,
    /// The `churn` operations so far. They alternately create and delete a child of the listed znode.
    churned: u64,
    /// When the `session` operation on this link was due.
    session_intended: Nanos,
    /// When that operation began.
    session_began: Nanos,
    /// In a closed loop, the regular link whose mix has chosen that operation.
    session_owner: usize,
    /// In a closed loop, the link's requests and watch cycles in progress.
    operations: usize,
    /// In a closed loop, the link's `session` operations in progress, which run on other links.
    sessions: usize,
    /// The watch cycles among `operations` that wait for a free znode to watch.
    waiting_watches: usize,
    /// When the link lost its connection, until it has a new one.
    lost_at: Option<Nanos>,
}

/// Work that a callback leaves for the next turn, because it needs another link than the callback's.
#[derive(Clone, Copy, Debug)]
enum Deferred {
    /// Fill up the requests in flight of this link (closed loop).
    Refill(usize),
    /// A watch cycle of this link is over (closed loop).
    Completed(usize),
    /// Begin the sessions that wait for a connection (closed loop).
    BeginSessions,
    /// Set the node of this watch cycle.
    SetWatched(usize),
    /// Read the node of this watch cycle.
    ReadWatched(usize),
}

/// One core's share of the load.
#[derive(Debug)]
pub(crate) struct Traffic {
    plan: Arc<Plan>,
    shared: Arc<SharedByCores>,
    phases: Phases,
    stage: Stage,
    /// Chooses keys, value sizes, and the operations of a closed loop.
    random: fastrand::Rng,
    /// Chooses the value sizes of watch cycles. Their order depends on the server, so they must not disturb
    /// `random`.
    random_of_cycles: fastrand::Rng,
    chooser: KeyChooser,
    schedule: Schedule,
    core: usize,
    /// The first so many links carry requests. The others open and close sessions for the operation
    /// `session`.
    regular: usize,
    link_states: Vec<LinkState>,
    deferred: Vec<Deferred>,
    startup: Startup,
    /// Bytes that may wait for space in the socket of a connection before it gets no more requests.
    unsent_limit: usize,
    in_flight: u64,
    next_regular_link: usize,
    next_session_link: usize,
    /// Whether a due request could not be sent. Lateness is then the server's fault, not the generator's.
    is_blocked: bool,
    /// The template of the values, with the stamp of the latest write at its start.
    value: Vec<u8>,
    values_written: u64,
    watches: Watches,
    /// The `session` operations of a closed loop that wait for an idle link: the choosing link, and the time.
    waiting_sessions: VecDeque<(usize, Nanos)>,
    recorder: Recorder,
    witness: Option<Box<Witness>>,
}

impl Traffic {
    /// The share of core `core`: its first `regular` links carry requests, the rest open and close sessions.
    pub fn new(
        plan: Arc<Plan>,
        shared: Arc<SharedByCores>,
        phases: Phases,
        core: usize,
        regular: usize,
        links: usize,
        recorder: Recorder,
    ) -> Self {
        let mut random = stamp::core_random(plan.seed, core);
        let cores = shared.cores;
        let value = stamp::template(plan.seed, core, plan.values.most);
        Self {
            chooser: KeyChooser::new(plan.keys.count, plan.popularity),
            witness: plan
                .verify
                .then(|| Box::new(Witness::of(Expectation::new(plan.seed, cores, plan.values.most)))),
            shared,
            phases,
            stage: Stage::Connecting,
            random_of_cycles: random.fork(),
            random,
            schedule: Schedule::default(),
            core,
            regular,
            link_states: vec![LinkState::default(); links],
            deferred: Vec::new(),
            startup: Startup::default(),
            unsent_limit: (UNSENT_BYTES_LIMIT / (cores * regular).max(1)).max(UNSENT_BYTES_EACH),
            in_flight: 0,
            next_regular_link: 0,
            next_session_link: 0,
            is_blocked: false,
            value,
            values_written: 0,
            watches: Watches::new(regular, super::mix::max_watch_cycles_per_link(&plan)),
            waiting_sessions: VecDeque::new(),
            recorder,
            plan,
        }
    }

    /// Returns the measurements, and with `--verify` the record of the acknowledged operations.
    pub fn finish(self) -> (Measured, Option<Box<Witness>>) {
        (self.recorder.finish(), self.witness)
    }

    fn begin(&mut self, begin: Nanos) {
        let from = begin + self.phases.warmup;
        let window = Window { from, until: from + self.phases.duration };
        self.recorder.start(begin, window);
        self.shared.presence.begin(window);
        if let Pace::Open { streams, poisson, .. } = &self.plan.pace {
            let (core, cores) = (self.core, self.shared.cores);
            self.schedule = Schedule::new(streams, *poisson, begin, core, cores, self.plan.seed);
        }
    }

    fn until(&self) -> Nanos {
        self.recorder.window().until
    }

    fn connecting(&mut self, links: &mut Links, now: Nanos) -> Turn {
        links.connect_idle(self.regular);
        if self.startup.open_sessions() == self.regular {
            self.stage = Stage::Waiting;
            if let Some(note) = self.startup.note() {
                self.recorder.add_note(note);
            }
            if self.shared.ready.fetch_add(1, Ordering::AcqRel) + 1 == self.shared.cores {
                self.shared.begin.store(now + 5 * MILLISECOND, Ordering::Release);
            }
        } else if let Some(why) = self.startup.failure(self.regular, now) {
            self.shared.fail(why);
        }
        Turn::Until(now + 10 * MILLISECOND)
    }

    /// Sends the requests that are due. Returns the time for the next call.
    fn open_loop(&mut self, links: &mut Links, in_flight_limit: usize, now: Nanos) -> Nanos {
        let until = self.until();
        self.schedule.end_at(until);
        loop {
            let Some(due) = self.schedule.peek() else {
                self.stage = Stage::Draining { until: now + self.phases.drain };
                return now;
            };
            if due.intended > now {
                // All overdue requests have been sent.
                self.is_blocked = false;
                return due.intended;
            }
            if !self.dispatch(links, due.operation, due.intended, now, in_flight_limit) {
                self.is_blocked = true;
                if now >= until.saturating_add(self.phases.drain) {
                    self.fail_unsent(now);
                }
                return now + MILLISECOND;
            }
            self.schedule.take();
            if !self.is_blocked {
                self.recorder.record_lag(now.saturating_sub(due.intended));
            }
        }
    }

    /// Counts the requests that were due and could not be sent by the end of the run.
    fn fail_unsent(&mut self, now: Nanos) {
        while let Some(due) = self.schedule.take() {
            self.recorder.failure(due.operation, "not sent in time", due.intended, None, now);
        }
        self.stage = Stage::Draining { until: now };
    }

    /// Sends an operation on the next link with fewer than `limit` requests in flight; `false` if none.
    fn dispatch(
        &mut self,
        links: &mut Links,
        operation: Operation,
        intended: Nanos,
        now: Nanos,
        limit: usize,
    ) -> bool {
        if operation == Operation::Session {
            // In an open loop, no link owns the operation.
            return self.begin_session(links, usize::MAX, intended, now);
        }
        for _ in 0..self.regular {
            let index = self.next_regular_link;
            self.next_regular_link = if index + 1 == self.regular { 0 } else { index + 1 };
            let link = &links.all[index];
            if !link.is_ready() || link.in_flight.len() >= limit || link.unsent() >= self.unsent_limit {
                continue;
            }
            if operation == Operation::Watch {
                let Some(slot) = self.watches.free_slot(index) else { continue };
                self.begin_watch(links.for_writing(index), slot, intended, now);
            } else {
                self.issue(links.for_writing(index), operation, intended, now);
            }
            return true;
        }
        false
    }

    fn run_deferred(&mut self, links: &mut Links, now: Nanos) {
        let mut later = Vec::new();
        while let Some(task) = self.deferred.pop() {
            match task {
                Deferred::Refill(index) | Deferred::Completed(index) if !links.all[index].is_ready() => {}
                Deferred::Refill(index) => self.fill(links.for_writing(index), now),
                Deferred::Completed(index) => self.complete_operation(links.for_writing(index), now),
                Deferred::BeginSessions => self.begin_waiting_sessions(links, now),
                Deferred::SetWatched(at) => {
                    if !self.set_watched(links, at, now) {
                        later.push(task);
                    }
                }
                Deferred::ReadWatched(at) => self.read_watched(links, at, now),
            }
        }
        self.deferred = later;
    }

    /// Ends the time in which a regular link had no connection, if there was one. The requests that a closed
    /// loop could not send meanwhile fail with that time. An open loop sends them later or on other links.
    fn end_disconnection(&mut self, index: usize, now: Nanos) {
        let Some(lost_at) = self.link_states[index].lost_at.take() else { return };
        let Pace::Closed { mix, in_flight } = &self.plan.pace else { return };
        if lost_at < self.until() && matches!(self.stage, Stage::Running | Stage::Draining { .. }) {
            for _ in 0..*in_flight {
                self.recorder.failure(mix.next(&mut self.random), NO_CONNECTION, lost_at, None, now);
            }
        }
    }

    fn fail_unanswered(&mut self, link: u64, request: &InFlight, name: &str, now: Nanos) {
        if request.operation != Operation::Check {
            self.recorder.failure(request.operation, name, request.intended, Some(request.sent), now);
        }
        self.mark_in_doubt(link, request);
    }

    /// Counts what is still unanswered and closes the sessions.
    fn leave(&mut self, links: &mut Links, now: Nanos) {
        for link in &mut links.all {
            if link.index < self.regular {
                self.end_disconnection(link.index, now);
            } else if link.phase != Phase::Idle {
                self.fail_handshake(link, NOT_ANSWERED, now);
            }
            for request in link.in_flight.drain(..) {
                self.fail_unanswered(link.number, &request, NOT_ANSWERED, now);
            }
        }
        self.leave_watches(now);
        links.close_all(now);
        self.stage = Stage::ClosingSessions { until: now + CLOSE_TIMEOUT };
    }
}

impl Load for Traffic {
    fn turn(&mut self, links: &mut Links, now: Nanos) -> Turn {
        match self.stage {
            Stage::Connecting | Stage::Waiting if self.shared.stopped() => {
                self.leave(links, now);
                Turn::Until(now)
            }
            Stage::Connecting => self.connecting(links, now),
            Stage::Waiting => {
                let begin = self.shared.begin.load(Ordering::Acquire);
                if begin == Nanos::MAX {
                    return Turn::Until(now + MILLISECOND);
                }
                if now >= begin {
                    self.begin(begin);
                    self.stage = Stage::Running;
                    if matches!(self.plan.pace, Pace::Closed { .. }) {
                        self.deferred.extend((0..self.regular).map(Deferred::Refill));
                    }
                    return self.turn(links, now);
                }
                Turn::Until(begin)
            }
            Stage::Running => {
                self.run_deferred(links, now);
                self.time_out_events(now);
                self.recorder.tick(now, self.in_flight);
                if self.shared.stopped() {
                    self.recorder.end_now(now);
                }
                let next = match self.plan.pace {
                    Pace::Open { in_flight_limit, .. } => self.open_loop(links, in_flight_limit, now),
                    Pace::Closed { .. } => {
                        if now >= self.until() {
                            self.stage = Stage::Draining { until: now + self.phases.drain };
                        }
                        self.until()
                    }
                };
                // Wake often enough to notice Ctrl-C and the end of each second.
                Turn::Until(next.min(now + 50 * MILLISECOND))
            }
            Stage::Draining { until } => {
                self.run_deferred(links, now);
                self.time_out_events(now);
                self.recorder.tick(now, self.in_flight);
                // Wait for the events too, because their sets were part of the measurement.
                let is_over = self.in_flight == 0 && self.watches.awaited == 0 && self.deferred.is_empty();
                if is_over || now >= until {
                    self.leave(links, now);
                    return Turn::Until(now);
                }
                Turn::Until(until.min(now + 10 * MILLISECOND))
            }
            Stage::ClosingSessions { until } if links.has_no_session() || now >= until => Turn::Done,
            Stage::ClosingSessions { .. } => Turn::Until(now + MILLISECOND),
        }
    }

    fn ready(&mut self, link: &mut Link, now: Nanos) {
        if link.index < self.regular {
            self.startup.connected(now);
            self.shared.presence.connected(now);
            self.end_disconnection(link.index, now);
            self.deferred.push(Deferred::Refill(link.index));
            if let Some(witness) = &mut self.witness {
                witness.session_opened(link.session.id);
            }
        } else {
            // A `session` operation closes its session as soon as it is open.
            let state = &self.link_states[link.index];
            link.close_session(state.session_intended, state.session_began, now);
        }
    }

    fn reply(&mut self, link: &mut Link, request: InFlight, reply: &RawReply<'_>, now: Nanos) {
        if matches!(self.stage, Stage::ClosingSessions { .. }) {
            if reply.code.is_ok() && link.in_flight.is_empty() {
                link.phase = Phase::Idle;
                if let Some(witness) = &mut self.witness {
                    witness.session_close_acknowledged(link.session.id);
                }
            }
            return;
        }
        self.in_flight -= 1;
        self.handle_reply(link, &request, reply, now);
    }

    fn event(&mut self, link: &mut Link, zxid: Zxid, event: &WatcherEvent<'_>, now: Nanos) {
        self.watched_event(link, zxid, event, now);
    }

    fn lost(&mut self, link: &mut Link, was_ready: bool, why: &Loss, now: Nanos) {
        if matches!(self.stage, Stage::ClosingSessions { .. }) {
            link.phase = Phase::Idle;
            return;
        }
        for request in &link.in_flight {
            self.in_flight -= 1;
            self.fail_unanswered(link.number, request, why.name(), now);
            if request.operation == Operation::Set && request.key >= WATCHED_FROM {
                self.watched_set_lost(request);
            }
        }
        if let Loss::Protocol(details) = why {
            self.recorder.add_note(format!("Connection {} was closed: {details}.", link.number));
        }
        if link.index < self.regular {
            if was_ready {
                self.recorder.lost(why.name(), now);
                self.shared.presence.lost(now);
                self.link_states[link.index].lost_at = Some(now);
            }
            self.startup.lost(was_ready, why);
            self.watches_lost(link.index, why, now);
            let state = &mut self.link_states[link.index];
            (state.operations, state.waiting_watches) = (0, 0);
            state.has_ephemeral = false;
        } else {
            self.session_lost(link, why, now);
        }
    }
}
