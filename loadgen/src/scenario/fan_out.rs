//! The fan-out scenarios: many sessions watch one znode. In each *round*, one session changes the znode, and
//! every session gets the event and reads the znode again, which sets its next watch.
//!
//! Each round measures the time from the change to each event, to the last event, and to the last read. An
//! event or a read that never comes counts with the time for which it was awaited.

use crate::{
    connection::{
        engine::{Links, Load, Loss, Turn},
        link::{InFlight, Link, Phase, RequestSpec},
        reply::RawReply,
        startup::Startup,
    },
    measure::{
        clock::{MILLISECOND, Nanos, SECOND},
        record::{elapsed, histogram},
    },
    workload::{
        missing::{EVENT_TIMEOUT, MissingEvents},
        operation::{Mode, Operation, literal, put_create, put_delete, put_read, put_set},
    },
};
use hdrhistogram::Histogram;
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use zkfast_wire::{OpCode, Zxid, watch::WatcherEvent};

/// How long connecting, one round, or leaving may take.
const TIMEOUT: Nanos = 120 * SECOND;

/// The most reads that are sent between two polls of the sockets. A send takes 5 to 10 us, so 1,000 sends
/// would delay the receipt of further events, and inflate their latency.
const READS_PER_TURN: usize = 64;

/// While more events than this are awaited, the sockets are polled only every `BATCH_WINDOW`. Otherwise the
/// server's `send` would wake the generator for each event, and the result would measure those wake-ups.
const EVENTS_PER_BATCH: usize = 512;
/// This delay is small beside the time that `EVENTS_PER_BATCH` events take.
const BATCH_WINDOW: Nanos = MILLISECOND / 5;

/// The rounds that are not measured. Linux acknowledges the first 16 packets of a connection one by one
/// (TCP_MAX_QUICKACKS), and a round has two. That makes an event 33 % more expensive than in a long-lived
/// session.
const WARMUP_ROUNDS: usize = 10;

const CHANGED_DATA: &[u8] = &[b'.'; 100];

/// The length of the scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Extent {
    /// After so many measured changes.
    Rounds(usize),
    /// With the first round that ends this long after the first measured change.
    Time(Nanos),
}

/// The kind of watch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Watched {
    /// A data watch. Each round sets the data.
    Data,
    /// A child watch. The rounds alternately create and delete an ephemeral child.
    Children,
}

/// When a session reads the znode again after its event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rereads {
    /// At once, as real clients do. The reads compete with the remaining events.
    AtOnce,
    /// After all sessions have their events, so that the events are measured alone.
    AfterLastEvent,
}

/// One round's times from the send of the set, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Round {
    /// Until the last event arrived.
    pub last_event: Nanos,
    /// Until the last session had read the new data.
    pub(crate) last_read: Nanos,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Connecting,
    /// Sessions read the node and leave their watches.
    Arming,
    /// The change is sent; events and reads come in.
    Waiting {
        set_at: Nanos,
        /// When the reply to the change arrived.
        answered: Option<Nanos>,
    },
    ClosingSessions,
}

/// The fan-out of one node to every link.
pub struct FanOut<'a> {
    path: String,
    watched: Watched,
    rereads: Rereads,
    extent: Extent,
    first_measured_change: Option<Nanos>,
    /// The finished rounds, including the warm-up.
    rounds_done: usize,
    stage: Stage,
    startup: Startup,
    /// For each link, whether its event of this round is still awaited.
    awaited: Vec<bool>,
    events_awaited: usize,
    /// The reads that are not answered yet, including those that are not sent yet.
    reads_pending: usize,
    last_event: Nanos,
    deadline: Nanos,
    links_to_reread: VecDeque<usize>,
    on_connected: &'a dyn Fn(),
    stop: Arc<AtomicBool>,
    /// From the set to each event, without the warm-up.
    pub(crate) event_times: Histogram<u64>,
    /// One entry a round, without the warm-up.
    pub rounds: Vec<Round>,
    /// Events that never came; their sessions have read again without them.
    pub missing: MissingEvents,
    /// The reason why the scenario ended early.
    pub failure: Option<String>,
}

impl<'a> FanOut<'a> {
    /// Changes `path` until `extent` is reached or `stop` is set. `on_connected` is called when all sessions
    /// are open, before the first watch.
    pub fn new(
        path: String,
        watched: Watched,
        rereads: Rereads,
        extent: Extent,
        on_connected: &'a dyn Fn(),
        stop: Arc<AtomicBool>,
    ) -> Self {
        Self {
            watched,
            rereads,
            path,
            extent,
            first_measured_change: None,
            rounds_done: 0,
            stage: Stage::Connecting,
            startup: Startup::default(),
            awaited: Vec::new(),
            events_awaited: 0,
            reads_pending: 0,
            last_event: 0,
            deadline: TIMEOUT,
            links_to_reread: VecDeque::new(),
            on_connected,
            stop,
            event_times: histogram(),
            rounds: Vec::new(),
            missing: MissingEvents::default(),
            failure: None,
        }
    }

    fn read_and_watch(&self, link: &mut Link, now: Nanos) {
        let op = match self.watched {
            Watched::Data => OpCode::GetData,
            Watched::Children => OpCode::GetChildren2,
        };
        let spec = RequestSpec::new(op, Operation::Watch, now);
        link.request(now, spec, |out| put_read(out, literal(&self.path), true));
    }

    fn change(&mut self, link: &mut Link, now: Nanos) {
        let creates_child = self.rounds_done.is_multiple_of(2);
        let spec = |op| RequestSpec::new(op, Operation::Set, now);
        let path = &self.path;
        let child = |out: &mut Vec<u8>| {
            out.extend_from_slice(path.as_bytes());
            out.extend_from_slice(b"/instance");
        };
        match self.watched {
            Watched::Data => {
                link.request(now, spec(OpCode::SetData), |out| put_set(out, literal(path), CHANGED_DATA))
            }
            Watched::Children if creates_child => link.request(now, spec(OpCode::Create), |out| {
                put_create(out, child, CHANGED_DATA, Mode::Ephemeral);
            }),
            Watched::Children => link.request(now, spec(OpCode::Delete), |out| put_delete(out, child)),
        }
        self.stage = Stage::Waiting { set_at: now, answered: None };
        if !self.is_warming_up() {
            self.first_measured_change.get_or_insert(now);
        }
        self.awaited.fill(true);
        self.events_awaited = self.awaited.len();
    }

    fn is_warming_up(&self) -> bool {
        self.rounds_done < WARMUP_ROUNDS
    }

    fn has_reached_extent(&self, now: Nanos) -> bool {
        match self.extent {
            Extent::Rounds(rounds) => self.rounds_done >= WARMUP_ROUNDS + rounds,
            Extent::Time(time) => now.saturating_sub(self.first_measured_change.unwrap_or(now)) >= time,
        }
    }

    /// Counts the missing events, and lets their sessions read again without them.
    fn time_out_events(&mut self, links: &Links, set_at: Nanos, now: Nanos) {
        for (index, awaited) in self.awaited.iter_mut().enumerate() {
            if std::mem::take(awaited) {
                self.missing.add(links.all[index].session.id, &self.path);
                self.links_to_reread.push_back(index);
                self.reads_pending += 1;
            }
        }
        self.abandon_events(set_at, now);
        // Skip the rest of the warm-up. The run has failed anyway, and each further round could wait for the
        // timeout.
        self.rounds_done = self.rounds_done.max(WARMUP_ROUNDS);
    }

    /// Stops waiting for the remaining events of this round, and records their time so far.
    fn abandon_events(&mut self, set_at: Nanos, now: Nanos) {
        if self.events_awaited > 0 {
            self.last_event = elapsed(set_at, now);
            self.event_times.saturating_record_n(self.last_event, self.events_awaited as u64);
            self.events_awaited = 0;
        }
    }

    fn leave(&mut self, links: &mut Links, now: Nanos) -> Turn {
        self.stage = Stage::ClosingSessions;
        self.deadline = now + 10 * SECOND;
        links.close_all(now);
        Turn::Until(now)
    }
}

impl Load for FanOut<'_> {
    fn turn(&mut self, links: &mut Links, now: Nanos) -> Turn {
        let all = links.all.len();
        if now > self.deadline && self.stage != Stage::ClosingSessions {
            self.failure.get_or_insert_with(|| {
                format!(
                    "timed out: {} of {all} connected, {} reads not answered, {} events awaited",
                    self.startup.open_sessions(),
                    self.reads_pending,
                    self.events_awaited
                )
            });
        }
        let is_over = self.failure.is_some() || self.stop.load(Ordering::Relaxed);
        if is_over && self.stage != Stage::ClosingSessions {
            if let Stage::Waiting { set_at, .. } = self.stage
                && (self.failure.is_some() || self.missing.failure().is_some())
            {
                self.abandon_events(set_at, now);
                self.rounds.push(Round { last_event: self.last_event, last_read: elapsed(set_at, now) });
            }
            return self.leave(links, now);
        }
        match self.stage {
            Stage::Connecting => {
                links.connect_idle(all);
                if let Some(why) = self.startup.failure(all, now) {
                    self.failure.get_or_insert(why);
                } else if self.startup.open_sessions() == all {
                    (self.on_connected)();
                    (self.awaited, self.reads_pending) = (vec![false; all], all);
                    for index in 0..all {
                        self.read_and_watch(links.for_writing(index), now);
                    }
                    self.stage = Stage::Arming;
                    self.deadline = now + TIMEOUT;
                }
            }
            Stage::Arming if self.reads_pending == 0 => {
                self.deadline = now + TIMEOUT;
                self.change(links.for_writing(0), now);
            }
            Stage::Arming => {}
            Stage::Waiting { set_at, answered } => {
                let may_read = self.rereads == Rereads::AtOnce || self.events_awaited == 0;
                for _ in 0..if may_read { READS_PER_TURN } else { 0 } {
                    let Some(index) = self.links_to_reread.pop_front() else { break };
                    self.read_and_watch(links.for_writing(index), now);
                }
                if may_read && !self.links_to_reread.is_empty() {
                    return Turn::Until(now);
                }
                if self.events_awaited > 0
                    && answered.is_some_and(|answered| now.saturating_sub(answered) > EVENT_TIMEOUT)
                {
                    self.time_out_events(links, set_at, now);
                    return Turn::Until(now);
                }
                if self.events_awaited == 0 && self.reads_pending == 0 {
                    if !self.is_warming_up() {
                        self.rounds.push(Round { last_event: self.last_event, last_read: now - set_at });
                    }
                    self.rounds_done += 1;
                    if self.has_reached_extent(now) {
                        return self.leave(links, now);
                    }
                    self.deadline = now + TIMEOUT;
                    self.change(links.for_writing(0), now);
                } else if self.events_awaited > EVENTS_PER_BATCH {
                    return Turn::Gather(now + BATCH_WINDOW);
                }
            }
            Stage::ClosingSessions => {
                if now > self.deadline || links.has_no_session() {
                    return Turn::Done;
                }
            }
        }
        Turn::Until(now + 10 * MILLISECOND)
    }

    fn ready(&mut self, _link: &mut Link, now: Nanos) {
        self.startup.connected(now);
    }

    fn reply(&mut self, link: &mut Link, request: InFlight, reply: &RawReply<'_>, now: Nanos) {
        match request.operation {
            Operation::Session => link.phase = Phase::Idle,
            _ if !reply.code.is_ok() => {
                let name = request.operation.name();
                self.failure.get_or_insert(format!("{name} was refused: {}", reply.code));
            }
            Operation::Watch => self.reads_pending = self.reads_pending.saturating_sub(1),
            Operation::Set => {
                if let Stage::Waiting { answered, .. } = &mut self.stage {
                    *answered = Some(now);
                }
            }
            _ => {}
        }
    }

    fn event(&mut self, link: &mut Link, _zxid: Zxid, _event: &WatcherEvent<'_>, now: Nanos) {
        if let Stage::Waiting { set_at, .. } = self.stage {
            // An event that arrives after its timeout has also consumed a watch, so its session reads again.
            self.links_to_reread.push_back(link.index);
            self.reads_pending += 1;
            if std::mem::take(&mut self.awaited[link.index]) {
                self.events_awaited -= 1;
                self.last_event = now - set_at;
                if !self.is_warming_up() {
                    self.event_times.saturating_record((now - set_at).max(1));
                }
            }
        }
    }

    fn lost(&mut self, link: &mut Link, was_ready: bool, why: &Loss, _now: Nanos) {
        if self.stage == Stage::ClosingSessions {
            link.phase = Phase::Idle;
            return;
        }
        self.startup.lost(was_ready, why);
        if was_ready {
            self.failure.get_or_insert(format!("a session was lost: {}", why.description()));
        }
    }
}
