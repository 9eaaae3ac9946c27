//! The turns of the pipeline: what it does with what its disk, the other servers, its client cores and the clock offer.
//!
//! A turn waits for nothing. It is the same for a server alone and for a member of an ensemble:
//!
//! 1. A finished flush becomes the event Durable; what that commits is applied and sent to every client core.
//! 2. What the other servers have said becomes events, one after the other.
//! 3. Requests of learners, then of the own clients, are ordered or forwarded, a bounded number a turn.
//! 4. The packets of the turn go to the sockets, then the records of the turn to the log: network and disk run side by
//!    side. If the log may start a flush, it does so for what lies in the window: group commit without a timer.
//!
//! The next turn begins with the end of that flush: acknowledgements and commits leave at once. With nothing to do the thread
//! sleeps until its bell rings, or looks for a moment if work is expected soon ([`Expectation`]).
//!
//! The disk operations of a change of role (cutting the log, taking an image over, the epoch files) are done here and now, and
//! waited for: nobody is served meanwhile, and no other event may come between. Only an image is read on a thread of
//! its own, and what a learner is sent from files.
//!
//! [`Expectation`]: crate::cores::expectation::Expectation

use super::{Bell, Duty, LogDisk, Pipeline, StopFlag};
use crate::{
    config::limits,
    cores::{expectation::LOOK_NS_MAX, trail::Milestone},
    lapse::Lapse,
    status::Doing,
    storage::{LogFailure, device::IN_PLACE_BYTES_MAX},
};
use std::time::Duration;
use zkfast_zab::Event;

/// Longest sleep of the thread that the pipeline is on. It bounds how late a tick can be. Twenty wake-ups a second
/// of an idle server, and as many of the thread that stands by, are not to be seen in `top`.
pub const SLEEP_MAX: Duration = Duration::from_millis(50);

/// Waiting records of this many bytes are written before what has just become durable is applied. With fewer the disk
/// would be busy for nothing when the answers bring the next requests; and they would be written in place, which
/// would delay the answers.
const FLUSHED_AHEAD_BYTES: u64 = IN_PLACE_BYTES_MAX as u64;

/// How long a member that stops waits for what is in flight. Without a quorum it would wait for ever.
const STOP_PATIENCE_MS: u64 = 1000;

/// What a turn of the pipeline found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// Something was done; there may be more.
    Done,
    /// There was nothing to do.
    None,
    /// The server stops, and everything in flight is answered.
    Over,
}

impl<F: LogDisk> Pipeline<F> {
    /// On the thread that takes the first turn, before that: carries out what the order asked for when it was made.
    pub fn begin(&mut self) {
        let Some(peers) = &mut self.peers else { return };
        let mut first_effects = std::mem::take(&mut peers.first_effects);
        self.carry_out(&mut first_effects);
        self.recall_divergence();
        self.follow_up();
    }

    /// One turn, and the tick that is due before it. A thread that also runs a client core (`--cores 1`) takes turns itself,
    /// then calls [`Self::tell_to_stop`] and [`Self::finish`].
    ///
    /// # Errors
    /// If the log failed: the process must end, for nothing may be acknowledged any more.
    pub fn work(&mut self, stop: &StopFlag) -> Result<Work, LogFailure> {
        let now_ms = self.clock.now_ms();
        self.counters.activity.turn(now_ms);
        if now_ms >= self.next_tick_ms {
            self.tick();
            self.next_tick_ms = now_ms + u64::from(self.options.tick_ms);
        }
        let stops = stop.is_raised();
        let is_busy = self.turn(!stops)?;
        if stops && self.is_over(now_ms) {
            return Ok(Work::Over);
        }
        if is_busy && !self.is_deaf() || self.reclaimer.work(&mut self.tree, self.applied_bytes, now_ms) {
            return Ok(Work::Done);
        }
        self.log.arm_wake()?;
        if self.reserve.is_awaited && !self.awaits_reader() {
            self.log.wake_with_segment();
        }
        Ok(Work::None)
    }

    /// One turn; whether anything was done, or there is more to do.
    fn turn(&mut self, takes_submissions: bool) -> Result<bool, LogFailure> {
        self.look_at_clocks();
        let mut is_busy = self.finish_flush()?;
        if is_busy {
            self.flush_links();
        }
        if Lapse::DiskAwaited.is_on() && self.log.is_in_flight() {
            return Ok(false);
        }
        is_busy |= self.push_overflow();
        self.hear_touches();
        self.look_at_helpers();
        if self.awaits_reader() {
            self.hear_given_up();
            self.send_batch();
            self.turn_deaf();
            return Ok(false);
        }
        is_busy |= self.hear_peers();
        self.look_for_reserve();
        if !self.is_backed_up() {
            // A server that stops begins nothing more by itself, either.
            if takes_submissions {
                is_busy |= self.expire_sessions();
                is_busy |= self.reap();
            }
            is_busy |= self.submit_forwarded();
            if takes_submissions {
                is_busy |= self.drain_submissions();
            }
        }
        self.flush_links();
        self.append_rest();
        self.note_ordered();
        if self.is_flush_due() {
            self.log.flush()?;
        }
        self.trim_window();
        self.tell_view();
        self.send_batch();
        // What has no room waits for the write in flight, whose end wakes.
        Ok(is_busy || !self.unappended.is_empty() && !self.log.is_in_flight())
    }

    /// Once a tick: sessions that ran out are closed, and what is rare is looked after.
    pub(super) fn tick(&mut self) {
        self.look_at_clocks();
        self.note_purged();
        if self.duty == Duty::Orders {
            self.drain_touches();
            self.look_for_expired();
        }
        if self.local.is_some() && self.hear_all_touches() {
            self.expire_local();
        }
        self.is_short_of_space();
        self.show_status();
        self.publish();
        if self.duty.has_role() && self.snapshots.is_due_again() {
            self.log.roll();
            self.snapshots.take(&mut self.tree);
        }
        self.tell_of_quota();
        // Client cores that nothing concerned learn of the latest view now: it frees old versions.
        for core in &mut self.cores {
            core.lanes.deliveries.ring();
        }
    }

    pub(super) fn look_at_clocks(&mut self) {
        self.wall_ms = self.clock.wall_ms();
        self.now_ms = self.clock.now_ms();
    }

    /// Turns a completed flush into commits, if one has completed.
    fn finish_flush(&mut self) -> Result<bool, LogFailure> {
        let Some(flushed) = self.log.poll()? else { return Ok(false) };
        let elapsed_ms = flushed.elapsed_ns / 1_000_000;
        self.counters.flush_latency.record(flushed.elapsed_ns);
        self.counters.flush_records.record(flushed.records);
        if elapsed_ms >= u64::from(self.options.flush_warning_ms) {
            self.counters.flushes_slow.increment();
            log::warn!(
                "fsync-ing the write ahead log took {elapsed_ms} ms for {} records, {} bytes, which will adversely \
                 effect operation latency: the disk of dataLogDir is slow or shared",
                flushed.records,
                flushed.bytes
            );
        }
        // A long batch that waits goes to the disk before this one is applied: the two then go on side by side.
        if self.log.pending_bytes() >= FLUSHED_AHEAD_BYTES {
            self.log.flush()?;
        }
        self.note_durable(flushed.through);
        self.note_milestone(Milestone::Durable, flushed.through);
        let epoch = self.node.epoch();
        self.step(Event::Durable { epoch, zxid: flushed.through });
        self.send_batch();
        Ok(true)
    }

    /// Whether a client core or a helper stands still, and no more can be kept for it.
    fn awaits_reader(&self) -> bool {
        self.awaits_core || self.helpers.is_awaited
    }

    /// Whether taking more work would only lengthen queues.
    pub(super) fn is_backed_up(&self) -> bool {
        let orders = self.duty == Duty::Orders;
        !self.unappended.is_empty()
            || self.is_suspended()
            || self.awaits_reader()
            || self.reserve.is_awaited
            || orders && self.node.next_zxid().is_none() && !self.pending.is_empty()
            || orders && self.pending.len() >= limits::PENDING_TRANSACTIONS
            || self.duty == Duty::Forwards && self.forwarded.is_full()
            || self.cores.iter().any(|core| !core.overflow.is_empty()) && !Lapse::OverflowUnbounded.is_on()
    }

    /// Whether the lanes ask for nothing: the last look before sleeping. A finished flush needs no look, for the kernel
    /// sends the byte that wakes, however early it ends.
    fn is_idle(&self) -> bool {
        let backed_up = self.is_backed_up();
        (backed_up || self.held.is_empty())
            && self.cores.iter().all(|core| {
                (backed_up || core.lanes.submissions.is_empty())
                    && (core.overflow.is_empty() || core.lanes.deliveries.room() == 0)
            })
    }

    /// Whether there is nothing to do until the bell rings or the next tick: the last look before sleeping.
    pub fn may_sleep(&self, stop: &StopFlag) -> bool {
        self.is_idle() && self.stop_by_ms.is_some() == stop.is_raised()
    }

    /// Sleeps until there is work, after a look for it if that is expected soon.
    pub(super) fn wait(&mut self, bell: &Bell, stop: &StopFlag) {
        self.counters.activity.go_on(Doing::Asleep);
        if !self.options.looks_out {
            return self.sleep(bell, stop);
        }
        let begun_ns = self.clock.now_ns();
        // A flush that a helper writes rings when it is over; who looks would not hear it.
        if self.expectation.is_soon() && !self.log.is_in_flight() && self.finds_work(begun_ns, stop) {
            return;
        }
        self.sleep(bell, stop);
        self.expectation.slept(self.clock.now_ns() - begun_ns);
    }

    /// Looks for work for a moment; whether there is some.
    fn finds_work(&mut self, begun_ns: u64, stop: &StopFlag) -> bool {
        while self.may_sleep(stop) {
            if self.clock.now_ns() - begun_ns >= LOOK_NS_MAX {
                self.expectation.looked_in_vain();
                return false;
            }
            // Whoever else wants this CPU, a client on a small machine perhaps, has it now.
            std::thread::yield_now();
        }
        true
    }

    fn sleep(&mut self, bell: &Bell, stop: &StopFlag) {
        match bell {
            Bell::Alone(sleeper) => sleeper.sleep(SLEEP_MAX, || self.may_sleep(stop)),
            Bell::Member(bell) => self.sleep_on_links(bell, stop),
        }
    }

    /// Whether a server that stops has answered all that it took.
    fn is_over(&mut self, now_ms: u64) -> bool {
        let by_ms = *self.stop_by_ms.get_or_insert(now_ms + STOP_PATIENCE_MS);
        let is_answered = self.pending.is_empty()
            && self.waiting.is_empty()
            && self.forwarded.is_empty()
            && self.cores.iter().all(|core| core.overflow.is_empty());
        // What waits for room on a full disk is answered to nobody.
        !self.duty.has_role()
            || is_answered
            || self.log.is_starved()
            || self.peers.is_some() && now_ms >= by_ms
    }

    /// After the last turn.
    pub(super) fn end(mut self) -> Result<(), LogFailure> {
        if self.is_suspended() {
            self.end_suspension("the server stops");
        }
        self.push_batch();
        self.stop_cores();
        self.finish()
    }

    /// After the last answer: the log is closed, and a snapshot spares the next start the replay.
    ///
    /// # Errors
    /// As [`Pipeline::work`].
    pub fn finish(mut self) -> Result<(), LogFailure> {
        // What was replayed and not committed must not get into a snapshot (ZOOKEEPER-1549).
        let is_committed = self.duty.has_role() && self.tree.last_applied() <= self.node.committed();
        self.store_proof();
        // The others learn of it at once.
        self.peers = None;
        self.log.settle()?;
        if is_committed {
            self.snapshots.take_last(&mut self.tree);
        }
        self.log.close()
    }
}

#[cfg(test)]
mod tests {
    use crate::pipeline::fixture::{Fixture, zxid};
    use zkfast_wire::Zxid;

    /// ZOOKEEPER-1549. Danger: a server that stops without a role leaves a snapshot of what was never committed, which
    /// no cut of the log takes back.
    #[test]
    fn what_nobody_committed_gets_into_no_snapshot() {
        let mut fixture = Fixture::new(3);
        fixture.append(1);
        let record = fixture.pipeline.pending.pop_front().expect("the record").record;
        fixture.pipeline.tree.apply(&record).expect("a good record");
        assert_eq!(fixture.pipeline.tree.last_applied(), zxid(4));
        let Fixture { pipeline, dirs, .. } = fixture;
        pipeline.end().expect("a disk");
        let snapshots = dirs.snapshots().expect("a directory").into_iter();
        assert_eq!(snapshots.map(|file| file.zxid).collect::<Vec<_>>(), [Zxid::ZERO]);
    }
}
