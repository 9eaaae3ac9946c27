//! Records latencies by operation, errors by name, and a summary of each second.
//!
//! Each sending thread (a *core*) has a recorder, and the recorders are merged after the run. During the run,
//! each sends the summary of every second to the collector in `run.rs`. *Service* time runs from the write of
//! a request to its reply. *Response* time runs from when the request was meant to be sent, so it includes
//! the wait behind a stalled server (no coordinated omission). A request that fails counts in both with the
//! time until its failure. Otherwise a server that stops answering would have the best latencies.

use crate::{
    measure::{
        clock::{Nanos, SECOND},
        timeline::Second,
    },
    workload::operation::Operation,
};
use hdrhistogram::Histogram;
use std::{collections::BTreeMap, sync::mpsc::SyncSender};

/// Longest latency that is told apart from longer ones: one hour.
const LATENCY_MAX: Nanos = 3600 * SECOND;
const SIGNIFICANT_DIGITS: u8 = 3;

/// The most error descriptions that are kept, for each core and for the whole run.
const NOTES_LIMIT: usize = 5;

/// An empty histogram of nanoseconds.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX, SIGNIFICANT_DIGITS).expect("the bounds are constants")
}

/// A latency for a [`histogram`], whose lowest value is 1.
pub(crate) fn elapsed(since: Nanos, now: Nanos) -> Nanos {
    now.saturating_sub(since).max(1)
}

/// The measured part of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// End of the warm-up.
    pub from: Nanos,
    /// End of the run.
    pub until: Nanos,
}

impl Window {
    pub(crate) fn contains(&self, at: Nanos) -> bool {
        (self.from..self.until).contains(&at)
    }

    /// Whether the warm-up is over at this time. Never true if the run was interrupted in its warm-up.
    fn has_begun(&self, at: Nanos) -> bool {
        self.from < self.until && at >= self.from
    }

    pub(crate) fn seconds(&self) -> f64 {
        (self.until - self.from) as f64 / SECOND as f64
    }
}

/// The measurements of one kind of operation.
#[derive(Clone, Debug)]
pub struct OperationRecord {
    /// From the intended send to the reply or the failure. Empty in a closed loop.
    pub response: Histogram<u64>,
    /// From the actual send to the reply or the failure.
    pub service: Histogram<u64>,
    /// Answered successfully.
    pub(crate) succeeded: u64,
    /// Answered with an error code, or not at all.
    pub failed: u64,
    /// The successes that count for the throughput. In an open loop, these are the replies that arrived
    /// within the window, whenever their requests were due: an overloaded server may spend the whole window
    /// on requests of the warm-up. In a closed loop, they are the requests that were sent within the window.
    pub counted_for_rate: u64,
    /// The successes that arrived within the window, also for requests of the warm-up. CPU time is divided by
    /// this.
    pub(crate) counted_for_cpu: u64,
}

impl Default for OperationRecord {
    fn default() -> Self {
        Self {
            response: histogram(),
            service: histogram(),
            succeeded: 0,
            failed: 0,
            counted_for_rate: 0,
            counted_for_cpu: 0,
        }
    }
}

impl OperationRecord {
    pub(crate) fn add(&mut self, other: &Self) {
        self.response.add(&other.response).expect("equal bounds");
        self.service.add(&other.service).expect("equal bounds");
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.counted_for_rate += other.counted_for_rate;
        self.counted_for_cpu += other.counted_for_cpu;
    }
}

/// The number of a core, and its part of one second. The collector sets [`Second::warmup`].
pub(crate) type CoreSecond = (usize, Second);

pub(crate) fn empty_second(index: u64) -> Second {
    Second { index, response: histogram(), succeeded: 0, failed: 0, in_flight: 0, warmup: false }
}

#[derive(Debug)]
pub(crate) struct Recorder {
    measured: Measured,
    core: usize,
    second: Second,
    /// The start of second 0. It precedes the run if the warm-up is not a whole number of seconds.
    begin: i128,
    collector: SyncSender<CoreSecond>,
    open_loop: bool,
}

impl Recorder {
    /// Nothing is measured before [`Recorder::start`].
    pub fn new(core: usize, open_loop: bool, collector: SyncSender<CoreSecond>) -> Self {
        let measured =
            Measured { window: Window { from: Nanos::MAX, until: Nanos::MAX }, ..Measured::default() };
        Self { measured, core, second: empty_second(0), begin: 0, collector, open_loop }
    }

    /// Starts the run, whose warm-up begins at `begin`. The seconds are aligned with the start of `window`,
    /// so the first second of the warm-up may be short.
    pub fn start(&mut self, begin: Nanos, window: Window) {
        let warmup = window.from - begin;
        self.begin = i128::from(window.from) - i128::from(warmup.div_ceil(SECOND) * SECOND);
        self.measured.window = window;
    }

    pub(crate) fn window(&self) -> Window {
        self.measured.window
    }

    /// Ends the window at `now`, for an interrupted run. If that is during the warm-up, the window is empty.
    pub(crate) fn end_now(&mut self, now: Nanos) {
        let Window { from, until } = self.window();
        self.measured.window = Window { from: from.min(now), until: until.min(now) };
    }

    /// Records how late a request was sent through the generator's own fault.
    pub(crate) fn record_lag(&mut self, lag: Nanos) {
        self.measured.lag.saturating_record(lag.max(1));
    }

    fn record_of(&mut self, operation: Operation) -> &mut OperationRecord {
        self.measured.operations[operation as usize].get_or_insert_default()
    }

    /// Records a success. It counts if the request was due within the window, however late the reply is.
    #[inline]
    pub fn success(&mut self, operation: Operation, intended: Nanos, sent: Nanos, now: Nanos) {
        self.second.succeeded += 1;
        let (window, open_loop) = (self.window(), self.open_loop);
        if window.contains(now) {
            let record = self.record_of(operation);
            record.counted_for_cpu += 1;
            record.counted_for_rate += u64::from(open_loop);
        }
        let is_counted = window.contains(intended);
        if is_counted {
            let record = self.record_of(operation);
            record.succeeded += 1;
            record.counted_for_rate += u64::from(!open_loop);
        }
        // In a closed loop, a late request of the warm-up has blocked those that would show the stall.
        if is_counted || (!open_loop && intended < window.from && window.has_begun(now)) {
            self.record_wait(operation, intended, Some(sent), now);
        } else {
            self.second.response.saturating_record(elapsed(intended, now));
        }
    }

    /// Records an error reply, or a request that will get no reply, under the name that the report shows.
    /// `sent` is `None` if the request was never sent.
    ///
    /// Every failure after the warm-up counts, also that of an earlier request. Such requests can fill the
    /// connections of a frozen server, which then get no request of the window.
    pub fn failure(
        &mut self,
        operation: Operation,
        name: &str,
        intended: Nanos,
        sent: Option<Nanos>,
        now: Nanos,
    ) {
        self.second.failed += 1;
        if !self.window().has_begun(now) {
            return self.second.response.saturating_record(elapsed(intended, now));
        }
        self.record_wait(operation, intended, sent, now);
        self.record_of(operation).failed += 1;
        self.measured.warmup_failures += u64::from(intended < self.window().from);
        *self.measured.errors.entry((operation, name.to_owned())).or_default() += 1;
    }

    /// Adds the time that a request has waited to the latencies of the run and of the current second.
    #[inline]
    pub(crate) fn record_wait(
        &mut self,
        operation: Operation,
        intended: Nanos,
        sent: Option<Nanos>,
        now: Nanos,
    ) {
        let (response, open_loop) = (elapsed(intended, now), self.open_loop);
        self.second.response.saturating_record(response);
        let record = self.record_of(operation);
        if open_loop {
            record.response.saturating_record(response);
        }
        // A closed loop reports only service times, so they include the requests that it could not send.
        if let Some(sent) = sent.or((!open_loop).then_some(intended)) {
            record.service.saturating_record(elapsed(sent, now));
        }
    }

    /// Counts the loss of an established connection, unless it happens during the warm-up.
    pub fn lost(&mut self, name: &'static str, now: Nanos) {
        if now >= self.window().from {
            *self.measured.losses.entry(name).or_default() += 1;
        }
    }

    /// Adds an error description to the report. Only the first few are kept.
    pub fn add_note(&mut self, words: String) {
        if self.measured.notes.len() < NOTES_LIMIT {
            self.measured.notes.push(words);
        }
    }

    /// Sends the current second to the collector if it is over. Called in each turn.
    #[inline]
    pub fn tick(&mut self, now: Nanos, in_flight: u64) {
        let index =
            u64::try_from((i128::from(now) - self.begin) / i128::from(SECOND)).unwrap_or(self.second.index);
        if index > self.second.index {
            self.hand_over(index, in_flight);
        }
    }

    fn hand_over(&mut self, next_index: u64, in_flight: u64) {
        let mut over = std::mem::replace(&mut self.second, empty_second(next_index));
        over.in_flight = in_flight;
        // The channel has room for minutes. If it is full, losing a second is better than stalling the load.
        let _ = self.collector.try_send((self.core, over));
    }

    /// Sends the last, incomplete second, and returns the measurements.
    pub fn finish(mut self) -> Measured {
        self.hand_over(self.second.index + 1, 0);
        self.measured
    }
}

/// The measurements of one core, or of all.
#[derive(Clone, Debug)]
pub struct Measured {
    /// By `Operation as usize`.
    pub operations: Vec<Option<Box<OperationRecord>>>,
    /// Failures by operation and name.
    pub errors: BTreeMap<(Operation, String), u64>,
    /// The failures among `errors` whose requests were due in the warm-up.
    pub(crate) warmup_failures: u64,
    /// How late requests left the generator for reasons of its own.
    pub(crate) lag: Histogram<u64>,
    /// Established connections that were lost after the warm-up, by reason.
    pub losses: BTreeMap<&'static str, u64>,
    /// The first few error descriptions.
    pub notes: Vec<String>,
    /// The part of the run that counts.
    pub window: Window,
}

impl Default for Measured {
    fn default() -> Self {
        Self {
            operations: vec![None; Operation::ALL.len()],
            errors: BTreeMap::new(),
            warmup_failures: 0,
            lag: histogram(),
            losses: BTreeMap::new(),
            notes: Vec::new(),
            window: Window { from: 0, until: 0 },
        }
    }
}

impl Measured {
    /// Adds the measurements of another core.
    pub fn add(&mut self, other: Self) {
        for (own, other) in self.operations.iter_mut().zip(other.operations) {
            if let Some(other) = other {
                own.get_or_insert_default().add(&other);
            }
        }
        for (key, count) in other.errors {
            *self.errors.entry(key).or_default() += count;
        }
        for (name, count) in other.losses {
            *self.losses.entry(name).or_default() += count;
        }
        self.warmup_failures += other.warmup_failures;
        self.lag.add(&other.lag).expect("equal bounds");
        self.notes.extend(other.notes);
        self.notes.truncate(NOTES_LIMIT);
        self.window.from = self.window.from.min(other.window.from);
        self.window.until = self.window.until.min(other.window.until);
    }

    /// Response time of all operations together at a quantile; in a closed loop their service time.
    pub fn response_at(&self, quantile: f64) -> Nanos {
        let mut all = OperationRecord::default();
        self.seen().for_each(|(_, record)| all.add(record));
        let histogram = if all.response.is_empty() { &all.service } else { &all.response };
        histogram.value_at_quantile(quantile)
    }

    /// The operations that happened.
    pub(crate) fn seen(&self) -> impl Iterator<Item = (Operation, &OperationRecord)> {
        Operation::ALL.iter().zip(&self.operations).filter_map(|(op, record)| Some((*op, record.as_deref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::sync_channel;

    fn recorder(open_loop: bool) -> (Recorder, std::sync::mpsc::Receiver<CoreSecond>) {
        let (lines, receiver) = sync_channel(100);
        let mut recorder = Recorder::new(0, open_loop, lines);
        recorder.start(0, Window { from: SECOND, until: 3 * SECOND });
        (recorder, receiver)
    }

    /// Coordinated omission: a reply that comes after the window to a request that was due inside it must count.
    #[test]
    fn a_request_due_in_the_window_counts_however_late_its_reply() {
        let (mut recorder, _lines) = recorder(true);
        recorder.success(Operation::Set, 2 * SECOND, 4 * SECOND, 5 * SECOND);
        recorder.success(Operation::Set, SECOND / 2, SECOND / 2, 2 * SECOND);
        let measured = recorder.finish();
        let (_, set) = measured.seen().next().unwrap();
        assert_eq!(set.succeeded, 1, "the request of the warm-up does not count");
        assert!(set.response.max() >= 3 * SECOND - SECOND / 100);
        assert!(set.service.max() < SECOND + SECOND / 100);
        assert_eq!(set.counted_for_cpu, 1, "the CPU time of the window went to the one of the warm-up");
    }

    /// Danger: a server that is busy with the backlog of the warm-up for the whole window is reported to answer nothing.
    #[test]
    fn an_overloaded_server_has_the_rate_at_which_it_answers() {
        let (mut recorder, _lines) = recorder(true);
        // 3,000 are due each second, and 1,000 answered.
        for number in 0..9_000 {
            let (due, answered) = (number * SECOND / 3_000, number * SECOND / 1_000);
            recorder.success(Operation::Set, due, due, answered);
        }
        let measured = recorder.finish();
        let (_, set) = measured.seen().next().unwrap();
        assert_eq!((set.counted_for_rate, set.succeeded), (2_000, 6_000));
    }

    /// Latencies of up to a minute keep three digits, which the report's percentiles need.
    #[test]
    fn latencies_keep_three_digits() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let value = 10_f64.powf(random.f64() * 10.7) as Nanos + 1;
            let mut one = histogram();
            one.saturating_record(value);
            let shown = one.value_at_quantile(0.5);
            assert!(shown.abs_diff(value) as f64 <= value as f64 * 0.001 + 1.0, "{value}: {shown}");
        }
    }

    /// A request of the warm-up does not count. A request of the window counts even if its reply comes after
    /// the end.
    #[test]
    fn a_closed_loop_counts_what_was_sent_in_the_window() {
        let (mut recorder, _lines) = recorder(false);
        recorder.success(Operation::Get, SECOND / 2, SECOND / 2, SECOND + 1);
        recorder.success(Operation::Get, 2 * SECOND, 2 * SECOND, 3 * SECOND);
        recorder.failure(Operation::Get, "NONODE (-101)", 2 * SECOND, Some(2 * SECOND), 2 * SECOND);
        let measured = recorder.finish();
        let (_, get) = measured.seen().next().unwrap();
        assert_eq!((get.succeeded, get.counted_for_rate, get.failed, get.counted_for_cpu), (1, 1, 1, 1));
    }

    /// Danger: only the answered requests have latencies, so a frozen server looks fast.
    #[test]
    fn failed_request_counts_with_its_wait() {
        // Whether the loop is open, the seconds of the due time and the send, then the longest response time
        // and service time. Each request fails at 9 s.
        for (is_open, due, sent, expected) in [
            (true, 1, Some(2), (8, 7)),
            (true, 1, None, (8, 0)),
            (true, 0, Some(0), (9, 9)),
            (false, 2, Some(2), (0, 7)),
            (false, 2, None, (0, 7)),
            (false, 0, Some(0), (0, 9)),
        ] {
            let (mut recorder, lines) = recorder(is_open);
            recorder.failure(Operation::Set, "lost", due * SECOND, sent.map(|at| at * SECOND), 9 * SECOND);
            let measured = recorder.finish();
            let (_, set) = measured.seen().next().unwrap();
            assert_eq!((set.response.max() / SECOND, set.service.max() / SECOND), expected, "{due} {sent:?}");
            assert_eq!((set.succeeded, set.failed, set.counted_for_rate), (0, 1, 0));
            assert_eq!(measured.warmup_failures, u64::from(due == 0));
            let (_, second) = lines.recv().unwrap();
            assert_eq!((second.succeeded, second.failed, second.response.max() / SECOND), (0, 1, 9 - due));
        }
    }

    #[test]
    fn failure_during_the_warmup_does_not_count() {
        let (mut recorder, _lines) = recorder(true);
        recorder.failure(Operation::Set, "lost", 0, Some(0), SECOND - 1);
        assert_eq!(recorder.finish().seen().count(), 0);
    }

    /// Danger: a stall that begins in the warm-up blocks a closed loop, and is in no latency.
    #[test]
    fn closed_loop_counts_a_stall_that_began_in_the_warmup() {
        let (mut recorder, _lines) = recorder(false);
        recorder.success(Operation::Get, 0, 0, 2 * SECOND);
        assert_eq!(recorder.finish().response_at(1.0) / SECOND, 2);
    }

    /// Danger: with a warm-up of 300 ms, the first 700 ms of the measurement are reported as warm-up.
    #[test]
    fn seconds_begin_where_the_window_does() {
        let (lines, receiver) = sync_channel(100);
        let mut recorder = Recorder::new(0, true, lines);
        let begin = 7_123_456_789;
        let from = begin + 3 * SECOND / 10;
        recorder.start(begin, Window { from, until: from + 2 * SECOND });
        for at in [begin, from - 1, from, from + SECOND - 1, from + SECOND] {
            recorder.tick(at, 0);
            recorder.success(Operation::Set, at, at, at);
        }
        recorder.finish();
        let seen: Vec<(u64, u64)> =
            receiver.iter().map(|(_, line)| (line.index, line.response.len())).collect();
        assert_eq!(seen, [(0, 2), (1, 2), (2, 1)]);
    }

    /// Danger: Ctrl-C in a long warm-up waits for its end.
    #[test]
    fn a_run_that_is_ended_in_its_warmup_is_over() {
        let (mut recorder, _lines) = recorder(true);
        recorder.end_now(SECOND / 4);
        assert_eq!(recorder.window(), Window { from: SECOND / 4, until: SECOND / 4 });
        recorder.success(Operation::Set, SECOND / 8, SECOND / 8, SECOND / 4);
        assert_eq!(recorder.finish().seen().map(|(_, record)| record.succeeded).sum::<u64>(), 0);
    }

    #[test]
    fn each_second_is_handed_over_once() {
        let (mut recorder, lines) = recorder(true);
        for at in [0, SECOND / 2, SECOND + 5, 3 * SECOND] {
            recorder.tick(at, 7);
            recorder.success(Operation::Set, at, at, at + 10);
        }
        recorder.finish();
        let seen: Vec<(u64, u64)> = lines.iter().map(|(_, line)| (line.index, line.response.len())).collect();
        assert_eq!(seen, [(0, 2), (1, 1), (3, 1)]);
    }
}
