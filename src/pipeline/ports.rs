//! The pipeline's side of the client cores: what each is told, and what becomes of one that does not run.
//!
//! A core whose thread gets no CPU (a neighbour with a higher priority, a debugger, a processor that was taken away) takes
//! nothing from its lane. That is borne for a while, as it is of one that is busy, though everybody waits once the lane is
//! full: the less memory it costs, the longer ([`patience_ms`]). Then it is given up: it is told nothing more, its clients'
//! sessions expire or come back on another core, and nothing is kept for it. When it runs again it closes the connections that
//! it has, and starts over with a new reader.
//!
//! If it was stopped in the middle of a turn it may be reading the tree, and old versions are kept for it. That goes well
//! for [`KEPT_BYTES`]. Then the pipeline waits for it, and says nothing to anybody: the other servers of an
//! ensemble go on without this one, and its clients find them ([`Lease`](crate::cores::lease::Lease)).

use super::{CoreLanes, Duty, LogDisk, Pipeline};
use crate::{
    cores::{
        gather::Rows,
        messages::{Delivery, Step},
    },
    lapse::Lapse,
};
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// How long a core may take nothing from its lane, though it was rung, milliseconds. A core that is busy takes something
/// within some ten milliseconds, and it is far less than anybody's session.
const STALL_MS: u64 = 1000;

/// The same where more than [`STALL_BYTES`] are kept for it, milliseconds. A neighbour or a CPU quota, whose period is mostly
/// 100 ms, takes a processor away for less.
const STALL_MS_DEAR: u64 = 250;

/// Memory that may be kept for a core that takes nothing for [`STALL_MS`], bytes: 45,000 small writes.
const STALL_BYTES: u64 = 32 << 20;

/// The same where more than [`STALL_BYTES_MAX`] are kept for it, milliseconds: it was rung, and that was no mistake.
const STALL_MS_DEAREST: u64 = 50;

/// Memory that may be kept for a core that takes nothing for [`STALL_MS_DEAR`], bytes: whoever writes so much in that time
/// fills any memory soon.
const STALL_BYTES_MAX: u64 = 128 << 20;

/// Between two looks at what the cores have taken, milliseconds.
const LOOK_MS: u64 = 100;

/// The same in bytes of memory that the transactions in between take.
const LOOK_BYTES: u64 = 8 << 20;

/// What counts of the time between two looks, milliseconds: the pipeline sleeps for 50 at most. If it looks later than that, the
/// whole process stood still, perhaps.
const LOOK_MS_MAX: u64 = LOOK_MS + 50;

/// Memory that is kept for a core that is stopped in the middle of a turn, bytes.
pub(super) const KEPT_BYTES: u64 = 256 << 20;

/// Memory that a transaction takes until every core has seen it, bytes: its record, which its step refers to, the old version
/// of a node, with about as much data, and the step.
pub(super) const fn kept_bytes(record_bytes: usize) -> u64 {
    (2 * record_bytes + size_of::<Step>() + 100) as u64
}

/// For how long a core may take nothing while so much memory is kept for it, milliseconds.
const fn patience_ms(kept_bytes: u64) -> u64 {
    match kept_bytes {
        ..STALL_BYTES => STALL_MS,
        STALL_BYTES..STALL_BYTES_MAX => STALL_MS_DEAR,
        STALL_BYTES_MAX.. => STALL_MS_DEAREST,
    }
}

/// How long a server that stops waits for client cores that take nothing.
const STOP_PATIENCE: Duration = Duration::from_secs(1);

/// One client core and what did not fit into its lane.
#[derive(Debug)]
pub(super) struct CorePort {
    pub(super) lanes: CoreLanes,
    /// Deliveries for which the lane had no room. While any core has some, no submission is taken, so this holds at
    /// most what was already proposed, or proposed by the leader until the core is given up.
    pub(super) overflow: VecDeque<Delivery>,
    /// Deliveries that were laid into the lane.
    laid: u64,
    /// How many of them had been taken at the last look.
    taken: u64,
    /// [`Pipeline::applied_bytes`] when it was last seen to take something, or had nothing to take.
    taken_at_bytes: u64,
    /// For how long it has taken nothing since it was rung for that, milliseconds.
    stalled_ms: Option<u64>,
    /// When its lane of touches had something last, milliseconds of the server's clock.
    pub(super) touched_ms: u64,
    /// Whether this turn pushed something that the core must see at once.
    pub(super) kick: bool,
    /// The core was told to close its connections and has not said that it has: what it asks is of a role that ended.
    pub(super) awaits_quiet: bool,
    given_up: Option<GivenUp>,
}

/// A core that does not run.
#[derive(Clone, Copy, Debug)]
struct GivenUp {
    /// It has been told, for when it runs again.
    is_told: bool,
    /// Old versions are kept for it, since so many bytes of transactions were applied.
    keeps_since_bytes: Option<u64>,
}

impl CorePort {
    pub(super) fn new(lanes: CoreLanes) -> Self {
        Self {
            lanes,
            overflow: VecDeque::new(),
            laid: 0,
            taken: 0,
            taken_at_bytes: 0,
            stalled_ms: None,
            touched_ms: 0,
            kick: false,
            awaits_quiet: false,
            given_up: None,
        }
    }

    /// Adds a delivery behind all earlier ones.
    pub(super) fn push(&mut self, delivery: Delivery) {
        if self.given_up.is_some() {
            return;
        }
        if !self.overflow.is_empty() && !Lapse::LaneOvertaken.is_on() {
            self.overflow.push_back(delivery);
        } else if let Err(delivery) = self.lay(delivery) {
            self.overflow.push_back(delivery);
        }
        self.tell_debt();
    }

    /// The core takes no request while its lane lacks what other cores' clients may have been told.
    fn tell_debt(&self) {
        if self.overflow.is_empty() && self.given_up.is_none() {
            self.lanes.deliveries.pay();
        } else {
            self.lanes.deliveries.owe();
        }
    }

    fn lay(&mut self, delivery: Delivery) -> Result<(), Delivery> {
        self.lanes.deliveries.push(delivery)?;
        self.laid += 1;
        Ok(())
    }

    /// Adds a delivery that somebody waits for.
    pub(super) fn push_and_kick(&mut self, delivery: Delivery) {
        self.push(delivery);
        self.kick = true;
    }

    /// Whether it is told anything.
    pub(super) fn is_given_up(&self) -> bool {
        self.given_up.is_some()
    }

    /// Moves what did not fit into the lane when there is room again; whether any did.
    fn push_overflow(&mut self) -> bool {
        let mut moved = false;
        while let Some(delivery) = self.overflow.pop_front() {
            if let Err(delivery) = self.lay(delivery) {
                self.overflow.push_front(delivery);
                break;
            }
            self.kick = true;
            moved = true;
        }
        if moved {
            self.tell_debt();
        }
        moved
    }

    /// Whether it has taken nothing for too long, at a look that is so much later than the last one. One that has something
    /// to take, and may sleep because nobody waits for that, is rung.
    fn is_stalled(&mut self, elapsed_ms: u64, applied_bytes: u64) -> bool {
        let waiting = self.lanes.deliveries.len() as u64;
        let taken = self.laid - waiting;
        if waiting == 0 || taken != self.taken {
            (self.taken, self.taken_at_bytes, self.stalled_ms) = (taken, applied_bytes, None);
            return false;
        }
        self.kick = true;
        let is_borne = Lapse::CoreAwaited.is_on() || Lapse::OverflowUnbounded.is_on();
        let stalled_ms = self.stalled_ms.map_or(0, |before_ms| before_ms + elapsed_ms);
        self.stalled_ms = Some(stalled_ms);
        stalled_ms >= patience_ms(applied_bytes - self.taken_at_bytes) && !is_borne
    }
}

impl<F: LogDisk> Pipeline<F> {
    /// Tells the cores what did not fit into their lanes, and gives up those that do not run; whether any took something.
    pub(super) fn push_overflow(&mut self) -> bool {
        let (looked_ms, looked_at_bytes) = self.looked_at_cores;
        let elapsed_ms = self.now_ms - looked_ms;
        let looks = elapsed_ms >= LOOK_MS || self.applied_bytes - looked_at_bytes >= LOOK_BYTES;
        if looks {
            self.looked_at_cores = (self.now_ms, self.applied_bytes);
        }
        let mut any = false;
        for index in 0..self.cores.len() {
            let core = &mut self.cores[index];
            any |= core.push_overflow();
            if core.given_up.is_some() {
                self.look_after_given_up(index);
            } else if looks && core.is_stalled(elapsed_ms.min(LOOK_MS_MAX), self.applied_bytes) {
                self.give_up_core(index);
            }
        }
        any
    }

    #[cold]
    fn give_up_core(&mut self, index: usize) {
        let rests = self.tree.forsake(index as u16);
        let core = &mut self.cores[index];
        let mut untold = std::mem::take(&mut core.overflow);
        if rests {
            // It must not live through this any more. What it has missed if it may still do so, it is told in its turn.
            untold.extend(std::iter::from_fn(|| core.lanes.deliveries.take_back()));
        }
        core.awaits_quiet = true;
        let keeps_since_bytes = (!rests).then_some(self.applied_bytes);
        core.given_up = Some(GivenUp { is_told: false, keeps_since_bytes });
        core.tell_debt();
        log::error!(
            "client core {index} has not run for {} ms, and {} MiB are kept for it: going on without it. Its clients find \
             another one, or another server. Does its thread get a CPU (priorities, CPU sets, a debugger)?",
            core.stalled_ms.unwrap_or_default(),
            (self.applied_bytes - core.taken_at_bytes) >> 20
        );
        for delivery in untold {
            if let Delivery::Gather(gather) = delivery
                && gather.add(Rows::default())
            {
                self.pass_back(gather);
            }
        }
    }

    fn look_after_given_up(&mut self, index: usize) {
        let core = &mut self.cores[index];
        let Some(given_up) = &mut core.given_up else { return };
        if !given_up.is_told && core.lanes.deliveries.push(Delivery::StartOver).is_ok() {
            given_up.is_told = true;
            core.laid += 1;
            core.kick = true;
        }
        let Some(since_bytes) = given_up.keeps_since_bytes else { return };
        if self.applied_bytes - since_bytes >= KEPT_BYTES {
            self.await_core(index);
        }
    }

    /// Waits for a core that may be reading what has been replaced since.
    #[cold]
    fn await_core(&mut self, index: usize) {
        if self.tree.forsake(index as u16) {
            let core = &mut self.cores[index];
            core.given_up = Some(GivenUp { is_told: false, keeps_since_bytes: None });
            self.awaits_core = false;
            return;
        }
        if !std::mem::replace(&mut self.awaits_core, true) {
            log::error!(
                "client core {index} still does not run, and {} MiB are kept for it: this server waits for it, and says \
                 nothing to anybody",
                KEPT_BYTES >> 20
            );
        }
    }

    /// Hears whether a core that everybody waits for runs again. What else it asks is dropped.
    pub(super) fn hear_given_up(&mut self) {
        for index in 0..self.cores.len() {
            while self.cores[index].is_given_up()
                && let Some(submission) = self.cores[index].lanes.submissions.pop()
            {
                self.submit(index, submission);
            }
        }
    }

    /// A core that was given up runs again, and has closed its clients' connections.
    pub(super) fn take_core_back(&mut self, index: usize) {
        // Its new reader has what was applied in this turn: it must not come again behind that.
        self.push_batch();
        let core = &mut self.cores[index];
        if core.given_up.take().is_none() {
            // It was told twice.
            return;
        }
        log::warn!("client core {index} runs again");
        core.awaits_quiet = false;
        (core.taken_at_bytes, core.stalled_ms) = (self.applied_bytes, None);
        self.awaits_core = false;
        self.sessions.forget_core(index);
        if self.is_suspended() {
            self.end_suspension("a client core starts over");
        }
        let reader = Box::new(self.tree.reader_of(index as u16));
        let delivery = match self.duty {
            Duty::Orders if !self.serves_as_leader() => Delivery::Tree(reader),
            Duty::Orders | Duty::Forwards => Delivery::Serve(reader),
            Duty::ReadsAlone => Delivery::ServeReadOnly(reader),
            Duty::Idle => Delivery::Tree(reader),
        };
        self.cores[index].push_and_kick(delivery);
    }

    /// Tells the client cores to end; whether all of them have been told.
    pub fn tell_to_stop(&mut self) -> bool {
        self.cores.retain_mut(|core| {
            let told = core.lanes.deliveries.push(Delivery::Stop).is_ok();
            core.lanes.deliveries.ring();
            !told
        });
        self.cores.is_empty()
    }

    /// The same, until they have been told or do not run.
    pub(super) fn stop_cores(&mut self) {
        let begun = Instant::now();
        while !self.tell_to_stop() && begun.elapsed() < STOP_PATIENCE {
            // A core whose lane is full is working it off.
            std::thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cores::messages::Submission,
        pipeline::fixture::{Fixture, asker},
    };
    use zkfast_wire::{SessionId, Zxid};

    /// Looks after the cores every 10 ms for so long; whether the core was given up.
    fn pass(fixture: &mut Fixture, ms: u64) -> bool {
        for _ in 0..ms / 10 {
            fixture.pipeline.now_ms += 10;
            fixture.pipeline.push_overflow();
        }
        fixture.pipeline.cores[0].is_given_up()
    }

    /// Danger: one client core without a CPU stops everybody; or one that is busy, or sleeps, or stood still with the whole
    /// process, loses its clients.
    #[test]
    fn a_core_that_takes_nothing_is_given_up_and_starts_over() {
        let mut fixture = Fixture::new(1);
        assert!(!pass(&mut fixture, 3 * STALL_MS), "there is nothing to take");
        for _ in 0..100 {
            fixture.pipeline.cores[0].push(Delivery::View(Zxid(1)));
        }
        assert!(!fixture.pipeline.cores[0].overflow.is_empty(), "its lane is full");
        for _ in 0..3 {
            assert!(!pass(&mut fixture, STALL_MS - 2 * LOOK_MS));
            assert!(fixture.deliveries.pop().is_some(), "it is slow");
        }
        fixture.pipeline.now_ms += 10 * STALL_MS;
        assert!(!pass(&mut fixture, STALL_MS / 2), "everybody stood still");
        assert!(pass(&mut fixture, STALL_MS), "it does not run");
        assert!(fixture.pipeline.cores[0].overflow.is_empty());
        let connection = asker(1).connection;
        fixture.pipeline.sessions.connect_only(SessionId(5), connection);
        fixture.pipeline.cores[0].push(Delivery::View(Zxid(2)));
        fixture.pipeline.submit(0, Submission::Quiet);
        assert!(fixture.pipeline.cores[0].awaits_quiet, "it said so before");
        let deliveries = fixture.take_deliveries();
        assert!(matches!(&deliveries[..], [Delivery::StartOver]), "{deliveries:?}");

        for _ in 0..2 {
            fixture.pipeline.submit(0, Submission::StartedOver);
        }
        assert!(!pass(&mut fixture, LOOK_MS) && !fixture.pipeline.cores[0].awaits_quiet);
        assert!(!fixture.pipeline.sessions.is_connected(SessionId(5)), "it has closed all connections");
        let deliveries = fixture.take_deliveries();
        assert!(matches!(&deliveries[..], [Delivery::Tree(_)]), "{deliveries:?}");
    }

    /// Danger: a core does not run, and what is written within the second that it has fills the memory; or it loses its clients
    /// because it was without a processor for a moment.
    #[test]
    fn the_more_a_core_costs_the_earlier_it_is_given_up() {
        let mut fixture = Fixture::new(1);
        let begun_ms = fixture.pipeline.now_ms;
        // Bytes that are kept in a millisecond, and when it is given up, milliseconds.
        for (rate, expected) in [
            (0, STALL_MS..=STALL_MS + LOOK_MS),
            // It has cost too much only by then.
            (STALL_BYTES / 500, 500..=500 + LOOK_MS),
            (STALL_BYTES / 100, STALL_MS_DEAR..=STALL_MS_DEAR + LOOK_MS),
            (STALL_BYTES, STALL_MS_DEAREST..=STALL_MS_DEAREST + LOOK_MS),
        ] {
            let pipeline = &mut fixture.pipeline;
            pipeline.cores[0].push(Delivery::View(Zxid(1)));
            while pipeline.cores[0].stalled_ms.is_none() {
                pipeline.now_ms += LOOK_MS;
                pipeline.push_overflow();
            }
            let rung_ms = pipeline.now_ms;
            while !pipeline.cores[0].is_given_up() {
                assert!(pipeline.now_ms < begun_ms + 100 * STALL_MS, "{rate} bytes in a millisecond");
                pipeline.now_ms += 1;
                pipeline.applied_bytes += rate;
                pipeline.push_overflow();
            }
            let borne_ms = pipeline.now_ms - rung_ms;
            assert!(expected.contains(&borne_ms), "{rate} bytes in a millisecond: {borne_ms} ms");
            pipeline.submit(0, Submission::StartedOver);
            fixture.take_deliveries();
        }
        let pipeline = &mut fixture.pipeline;
        pipeline.cores[0].push(Delivery::View(Zxid(1)));
        for _ in 0..3 {
            pipeline.now_ms += STALL_MS;
            pipeline.applied_bytes += STALL_BYTES;
            pipeline.push_overflow();
        }
        assert!(!pipeline.cores[0].is_given_up(), "everybody stood still");
    }

    /// Danger: a core sleeps, and has a new role's reader in its lane when it gets no CPU any more. Everything is kept for it,
    /// though it reads nothing, and in the end everybody waits.
    #[test]
    fn a_reader_that_nobody_has_taken_keeps_nothing() {
        let mut fixture = Fixture::new(1);
        let _old = fixture.pipeline.tree.reader_of(0);
        let new = Delivery::Serve(Box::new(fixture.pipeline.tree.reader_of(0)));
        fixture.pipeline.cores[0].push_and_kick(new);
        assert!(pass(&mut fixture, 2 * STALL_MS));
        let given_up = fixture.pipeline.cores[0].given_up.expect("it was");
        assert!(given_up.keeps_since_bytes.is_none(), "it rests");
    }

    /// Danger: what is kept for a core that is stopped in the middle of a turn grows without a bound.
    #[test]
    fn a_server_that_waits_for_a_core_takes_nothing() {
        let mut fixture = Fixture::new(1);
        let session = SessionId(5);
        fixture.make_session(session, 4000);
        let mut reader = fixture.pipeline.tree.reader_of(0);
        assert!(reader.rouse());
        fixture.pipeline.cores[0].push(Delivery::View(Zxid(1)));
        assert!(pass(&mut fixture, 2 * STALL_MS));
        let pipeline = fixture.alone();
        pipeline.applied_bytes += 2 * KEPT_BYTES;
        // The server's clock is behind that of this test.
        pipeline.looked_at_cores = (0, 0);
        let (bell, _end) = crate::cores::lanes::doorbell().expect("a bell");
        let asks_bell = bell.clone();
        let (asks, submissions) = crate::cores::lanes::lane(64, bell.clone());
        let (deliveries, _told) = crate::cores::lanes::lane(64, bell);
        let (_, touches) = crate::cores::lanes::lane(1, asks_bell);
        pipeline.cores.push(CorePort::new(CoreLanes { touches, submissions, deliveries }));
        let asker = crate::cores::messages::Asker {
            connection: crate::cores::messages::ConnectionId { core: 1, slot: 1, generation: 0 },
            xid: zkfast_wire::Xid(1),
        };
        let write = crate::cores::messages::Write {
            asker,
            session,
            op: zkfast_wire::OpCode::SetData,
            body: bytes::Bytes::new(),
            identities: [].into(),
        };
        asks.push(Submission::Write(write)).expect("room");
        let stop = crate::pipeline::StopFlag::default();
        pipeline.work(&stop).expect("a disk");
        assert!(pipeline.awaits_core);
        assert!(pipeline.pending.is_empty(), "and goes on taking writes");
    }
}
