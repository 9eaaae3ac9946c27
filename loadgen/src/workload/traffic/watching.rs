//! Watch cycles: a read sets a watch, a set from another connection triggers it, and the event ends the
//! cycle.
//!
//! Each connection has a few *slots*, each with its own znode and at most one cycle in progress. Any failure
//! ends the cycle and is counted: of the read, the set, a connection or the event.

use super::{Deferred, Traffic};
use crate::{
    connection::{
        engine::{Links, Loss},
        link::{InFlight, Link, RequestSpec},
    },
    measure::clock::{MILLISECOND, Nanos},
    workload::{
        missing::EVENT_TIMEOUT,
        operation::{Operation, put_read, put_set},
        paths::put_watched_path,
    },
};
use zkfast_wire::{
    OpCode, Zxid,
    watch::{EventKind, WatcherEvent},
};

/// The `key` of a request for a watched znode is this offset plus the cycle's index. Lower keys are ordinary
/// znodes.
pub(super) const WATCHED_FROM: u64 = 1 << 62;
const OVERDUE_CHECK_INTERVAL: Nanos = 200 * MILLISECOND;
const MISSING_EVENT_FAILURE: &str = "no event";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum CycleState {
    /// The slot has no cycle in progress.
    #[default]
    Free,
    /// The read that sets the watch is in flight.
    Arming,
    /// The watch is set, and the setData is not sent yet.
    Armed,
    /// The set was sent.
    Fired {
        at: Nanos,
        /// When its answer came.
        answered: Option<Nanos>,
    },
}

#[derive(Clone, Copy, Debug, Default)]
struct Cycle {
    state: CycleState,
    /// The znode's mzxid when the watch was set.
    zxid: Zxid,
}

/// The cycles of all connections of a core.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// The slots, `per_link` for each connection. The parameter `at` is always an index into this list.
    cycles: Vec<Cycle>,
    per_link: usize,
    next_check: Nanos,
    /// Cycles whose set was sent and whose event has not come.
    pub(super) awaited: u64,
}

impl Watches {
    pub(super) fn new(links: usize, per_link: usize) -> Self {
        Self { cycles: vec![Cycle::default(); links * per_link], per_link, next_check: 0, awaited: 0 }
    }

    pub(super) fn free_slot(&self, link: usize) -> Option<usize> {
        let own = &self.cycles[link * self.per_link..(link + 1) * self.per_link];
        own.iter().position(|cycle| cycle.state == CycleState::Free)
    }

    /// Ends a cycle; `true` if one was under way.
    fn end(&mut self, at: usize) -> bool {
        let state = std::mem::take(&mut self.cycles[at].state);
        self.awaited -= u64::from(matches!(state, CycleState::Fired { .. }));
        state != CycleState::Free
    }
}

impl Traffic {
    fn watched_path(&self, at: usize) -> String {
        let per_link = self.watches.per_link;
        let mut path = Vec::new();
        let number = (self.core + at / per_link * self.shared.cores) as u64;
        put_watched_path(&self.plan.root, number, (at % per_link) as u64, &mut path);
        String::from_utf8_lossy_owned(path)
    }

    /// Begins a cycle in a free slot.
    pub(super) fn begin_watch(&mut self, link: &mut Link, slot: usize, intended: Nanos, now: Nanos) {
        let cycle = &mut self.watches.cycles[link.index * self.watches.per_link + slot];
        // The mzxid is unknown until the reply. The maximum keeps any read from counting as newer.
        *cycle = Cycle { state: CycleState::Arming, zxid: Zxid(i64::MAX) };
        self.in_flight += 1;
        let (root, number) = (&self.plan.root, link.number);
        let spec = RequestSpec::new(OpCode::GetData, Operation::Watch, intended);
        link.request(now, RequestSpec { key: slot as u64, ..spec }, |out| {
            put_read(out, |out| put_watched_path(root, number, slot as u64, out), true);
        });
    }

    /// Handles the reply to the read. `watched_at` is the znode's mzxid, or `None` if the read has failed.
    pub(super) fn watch_answered(
        &mut self,
        link: &mut Link,
        slot: u64,
        watched_at: Option<Zxid>,
        now: Nanos,
    ) {
        let at = link.index * self.watches.per_link + slot as usize;
        match watched_at {
            Some(zxid) => {
                self.watches.cycles[at] = Cycle { state: CycleState::Armed, zxid };
                self.deferred.push(Deferred::SetWatched(at));
            }
            None => {
                self.watches.end(at);
                self.complete_operation(link, now);
            }
        }
    }

    /// Sets a watched znode through the next ready connection after the watcher. Returns `false` if none is
    /// ready.
    pub(super) fn set_watched(&mut self, links: &mut Links, at: usize, now: Nanos) -> bool {
        if self.watches.cycles[at].state != CycleState::Armed {
            return true;
        }
        let watcher = at / self.watches.per_link;
        let slot = (at % self.watches.per_link) as u64;
        let mut others = (1..=self.regular).map(|step| (watcher + step) % self.regular);
        let Some(writer) = others.find(|index| links.all[*index].is_ready()) else { return false };
        let stamp = self.next_stamp_of_cycle();
        let number = links.all[watcher].number;
        self.watches.cycles[at].state = CycleState::Fired { at: now, answered: None };
        self.watches.awaited += 1;
        self.in_flight += 1;
        let root = &self.plan.root;
        let key = WATCHED_FROM + at as u64;
        let spec = RequestSpec {
            op: OpCode::SetData,
            operation: Operation::Set,
            key,
            detail: stamp.0,
            intended: now,
        };
        links.for_writing(writer).request(now, spec, |out| {
            put_set(out, |out| put_watched_path(root, number, slot, out), &self.value[..stamp.value_bytes()]);
        });
        true
    }

    pub(super) fn watched_set_answered(&mut self, key: u64, is_ok: bool, now: Nanos) {
        let at = (key - WATCHED_FROM) as usize;
        if !is_ok {
            if self.watches.end(at) {
                self.deferred.push(Deferred::Completed(at / self.watches.per_link));
            }
            return;
        }
        if let CycleState::Fired { answered, .. } = &mut self.watches.cycles[at].state {
            *answered = Some(now);
        }
        if self.witness.is_some() {
            self.deferred.push(Deferred::ReadWatched(at));
        }
    }

    /// Reads a watched node, to see whether the new value overtakes the event.
    pub(super) fn read_watched(&mut self, links: &mut Links, at: usize, now: Nanos) {
        let slot = (at % self.watches.per_link) as u64;
        let index = at / self.watches.per_link;
        if !links.all[index].is_ready() {
            return;
        }
        let link = links.for_writing(index);
        self.in_flight += 1;
        let (root, number) = (&self.plan.root, link.number);
        let key = WATCHED_FROM + at as u64;
        let spec =
            RequestSpec { op: OpCode::GetData, operation: Operation::Check, key, detail: 0, intended: now };
        link.request(now, spec, |out| {
            put_read(out, |out| put_watched_path(root, number, slot, out), false);
        });
    }

    /// Checks the reply to [`Traffic::read_watched`]: the new value must not arrive before its event.
    pub(super) fn watched_read(&mut self, key: u64, mzxid: Zxid) {
        let at = (key - WATCHED_FROM) as usize;
        let Cycle { state, zxid } = self.watches.cycles[at];
        let ahead = matches!(state, CycleState::Fired { .. }) && mzxid > zxid;
        let path = self.watched_path(at);
        let Some(witness) = &mut self.witness else { return };
        witness.findings.check(!ahead, "a value was read ahead of the event that announces it", || {
            format!("{path}: watched at mzxid {zxid}, read at {mzxid}, and no event between")
        });
    }

    /// Handles a watch event. The last number in its path is the slot.
    pub(super) fn watched_event(
        &mut self,
        link: &mut Link,
        zxid: Zxid,
        event: &WatcherEvent<'_>,
        now: Nanos,
    ) {
        let digits = event.path.rsplit('-').next().unwrap_or_default();
        let Some(slot) = digits.parse().ok().filter(|slot: &usize| *slot < self.watches.per_link) else {
            return;
        };
        let at = link.index * self.watches.per_link + slot;
        let Cycle { state, zxid: watched_at } = self.watches.cycles[at];
        let (CycleState::Fired { at: set_at, .. }, EventKind::NodeDataChanged) = (state, event.kind) else {
            if let Some(witness) = &mut self.witness
                && state == CycleState::Armed
            {
                witness.findings.add_violation("an event without a change", || {
                    format!("{}: watched at mzxid {watched_at}, not set since, {:?}", event.path, event.kind)
                });
            }
            return;
        };
        self.watches.end(at);
        self.recorder.success(Operation::Event, set_at, set_at, now);
        // Servers before 3.9 put -1 here.
        if let Some(witness) = &mut self.witness
            && zxid.0 >= 0
        {
            witness.findings.check(zxid > watched_at, "an event is older than its watch", || {
                format!("{}: event of {zxid} for a watch left at {watched_at}", event.path)
            });
        }
        self.complete_operation(link, now);
    }

    /// Handles a set whose connection was lost. It may not have been applied, so another set is sent.
    pub(super) fn watched_set_lost(&mut self, request: &InFlight) {
        let at = (request.key - WATCHED_FROM) as usize;
        if let CycleState::Fired { answered: None, .. } = self.watches.cycles[at].state {
            self.watches.cycles[at].state = CycleState::Armed;
            self.watches.awaited -= 1;
            self.deferred.push(Deferred::SetWatched(at));
        }
    }

    /// A connection that watches is gone, and its watches with it.
    pub(super) fn watches_lost(&mut self, link: usize, why: &Loss, now: Nanos) {
        for at in link * self.watches.per_link..(link + 1) * self.watches.per_link {
            if let CycleState::Fired { at: set_at, .. } = self.watches.cycles[at].state {
                self.recorder.failure(Operation::Event, why.name(), set_at, Some(set_at), now);
            }
            self.watches.end(at);
        }
    }

    /// Counts the overdue events as missing. They would otherwise block their slots for ever.
    pub(super) fn time_out_events(&mut self, now: Nanos) {
        if self.watches.awaited == 0 || now < self.watches.next_check {
            return;
        }
        self.watches.next_check = now + OVERDUE_CHECK_INTERVAL;
        for at in 0..self.watches.cycles.len() {
            if let CycleState::Fired { at: set_at, answered: Some(answered) } = self.watches.cycles[at].state
                && now.saturating_sub(answered) > EVENT_TIMEOUT
            {
                self.event_missing(at, set_at, answered, now);
                self.deferred.push(Deferred::Completed(at / self.watches.per_link));
            }
        }
    }

    /// Ends all cycles at the end of the run, and counts the awaited events as missing.
    pub(super) fn leave_watches(&mut self, now: Nanos) {
        for at in 0..self.watches.cycles.len() {
            match self.watches.cycles[at].state {
                CycleState::Fired { at: set_at, answered: Some(answered) } => {
                    self.event_missing(at, set_at, answered, now);
                }
                // An unanswered request is already counted as a failure of its own.
                CycleState::Fired { answered: None, .. }
                | CycleState::Free
                | CycleState::Arming
                | CycleState::Armed => {
                    self.watches.end(at);
                }
            }
        }
    }

    fn event_missing(&mut self, at: usize, set_at: Nanos, answered: Nanos, now: Nanos) {
        self.watches.end(at);
        self.recorder.failure(Operation::Event, MISSING_EVENT_FAILURE, set_at, Some(set_at), now);
        let words = format!(
            "{}: no event within {} of the answer to the set",
            self.watched_path(at),
            crate::units::show_nanos(now.saturating_sub(answered))
        );
        if let Some(witness) = &mut self.witness {
            witness.findings.add_violation("a watch never fired", || words.clone());
        }
        self.recorder.add_note(words);
    }
}
