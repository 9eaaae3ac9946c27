//! Decides whether the pipeline may sleep after a turn, and for how long.
//!
//! The thread sleeps until its eventfd (the **doorbell**) is signalled, a link is ready, or something is due.
//! If work is expected soon, it first busy-polls briefly
//! ([`Expectation`](crate::runtime::expectation::Expectation)).

use super::{
    Pipeline,
    options::{LogDisk, StopFlag},
};
use crate::{
    metrics::Doing,
    runtime::{
        expectation::POLL_NS_MAX,
        lanes::{BellEnd, Sleeper},
    },
};
use std::time::Duration;

/// The longest sleep of the pipeline's thread, unless it is idle. It bounds how late a tick can be.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// The longest sleep while the pipeline waits for a reader. A reader does not signal its progress.
const READER_POLL: Duration = Duration::from_millis(2);

/// The number of short writes that wake a standalone server during a flush. Fewer are left for its end: they
/// could not reach the log sooner, and preparing them takes only microseconds.
const WRITES_PER_WAKE: u32 = 8;

/// The source of the pipeline's wake-ups.
pub(crate) enum WakeSource {
    /// A standalone server waits only for its doorbell.
    Alone(Sleeper),
    /// A member of an ensemble waits for its links, too.
    Member(BellEnd),
}

impl<F: LogDisk> Pipeline<F> {
    /// The last check before sleeping: whether there is no work until the doorbell rings or the next tick is
    /// due. A finished flush is ignored, because it always rings the doorbell, however early it ends.
    pub fn may_sleep(&self, stop: &StopFlag) -> bool {
        (!self.has_own_requests() || self.is_round_delayed() || self.is_paused())
            && !self.owners.clients.fanout.can_push_overflow()
            && self.schedule.stop_by_ms.is_some() == stop.is_raised()
    }

    /// For how long the pipeline sleeps if nothing wakes it.
    pub fn sleep_limit(&self) -> Duration {
        self.limit_by_delays(self.time_to_periodic_work())
    }

    /// The same on a thread that also runs the client core, whose progress needs no polling.
    pub(crate) fn shared_sleep_limit(&self) -> Duration {
        self.limit_by_delays(self.time_to_periodic_work().max(SLEEP_MAX))
    }

    /// Ends a sleep when a delayed round or flush is due. Sleeps last whole milliseconds.
    fn limit_by_delays(&self, limit: Duration) -> Duration {
        let context = &self.owners.context;
        self.schedule.pacer.due_ns(context.now_ns).map_or(limit, |due_ns| {
            limit
                .min(Duration::from_millis(due_ns.saturating_sub(context.clock.now_ns()).div_ceil(1_000_000)))
        })
    }

    fn time_to_periodic_work(&self) -> Duration {
        let state = &self.owners.store.state;
        if self.owners.clients.fanout.is_lagging
            || state.awaits_helper()
            || state.pause().is_some()
            || state.reclaimer.brake().credit() == Some(0)
        {
            return READER_POLL;
        }
        let until = |at_ms: u64| {
            let next_ms = at_ms.min(self.schedule.next_tick_ms);
            Duration::from_millis(next_ms.saturating_sub(self.owners.context.clock.now_ms()))
        };
        match (&self.peers, self.idleness.wake_ms) {
            (None, None) => SLEEP_MAX,
            (None, Some(wake_ms)) => until(wake_ms),
            (Some(peers), None) => until(peers.heartbeats.next_ms().min(peers.next_tick_ms())).min(SLEEP_MAX),
            (Some(peers), Some(wake_ms)) => until(peers.heartbeats.next_ms().min(wake_ms)),
        }
    }

    /// Sleeps until there is work, after busy-polling for it if that is expected soon.
    pub(super) fn wait(&mut self, bell: &WakeSource, stop: &StopFlag) {
        let context = &self.owners.context;
        context.counters.activity.switch_to(Doing::Asleep);
        let (clock, busy_polls) = (context.clock, context.options.busy_polls);
        let begun_ns = clock.now_ns();
        // A flush that a helper writes rings the doorbell when it is over, which polling would not notice.
        let polls = busy_polls && self.schedule.expectation.is_soon() && !self.is_writing();
        if polls && self.polls_for_work(begun_ns, stop) {
            return;
        }
        self.sleep(bell, stop);
        let slept_ns = clock.now_ns() - begun_ns;
        self.schedule.meter.note_sleep(slept_ns);
        self.schedule.expectation.slept(slept_ns);
    }

    /// Busy-polls briefly. Returns whether work has arrived.
    fn polls_for_work(&mut self, begun_ns: u64, stop: &StopFlag) -> bool {
        while self.may_sleep(stop) {
            if self.owners.context.clock.now_ns() - begun_ns >= POLL_NS_MAX {
                self.schedule.expectation.poll_failed();
                return false;
            }
            // Lets another thread use this CPU, such as a client on a small machine.
            std::thread::yield_now();
        }
        true
    }

    /// The number of short writes in one lane that end the next sleep.
    fn writes_per_wake(&self) -> u32 {
        match () {
            () if self.is_round_delayed() => u32::MAX,
            // A member must send each write to the other servers at once.
            () if self.peers.is_none() && self.is_writing() && !self.owners.log.is_starved() => {
                WRITES_PER_WAKE
            }
            () => 0,
        }
    }

    fn sleep(&mut self, bell: &WakeSource, stop: &StopFlag) {
        let bell = match bell {
            WakeSource::Alone(sleeper) => {
                sleeper.doze_until(self.writes_per_wake());
                return sleeper.sleep(self.sleep_limit(), || self.may_sleep(stop));
            }
            WakeSource::Member(bell) => bell,
        };
        if self.peers.as_mut().is_some_and(|peers| peers.sleep_if_paused()) {
            return;
        }
        bell.doze_until(self.writes_per_wake());
        let limit = self.sleep_limit();
        let asleep = bell.fall_asleep(|| self.may_sleep(stop));
        if let (Some(_), Some(peers)) = (&asleep, &mut self.peers) {
            peers.sleep(limit);
        }
    }
}
