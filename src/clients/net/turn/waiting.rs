//! The start of a client core's turn: busy-polls or sleeps until there is work. Every wait calls `epoll_wait` at least once.

use super::{ClientCore, DOORBELL_TOKEN, LISTENER_TOKEN, socket};
use crate::{
    metrics::Doing,
    runtime::{clock::Clock, expectation::POLL_NS_MAX, lanes::timespec, reply_address::ConnectionId},
};
use rustix::{
    event::epoll::{self, Event},
    io::Errno,
};
use std::{mem::MaybeUninit, time::Duration};
use zkfast_config::limits;

/// How often to retry a request that waits for another core: for memory that it holds, or for the end of its
/// listing.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// A core without connections delays its periodic sweep by this much, because the sweep only frees memory
/// then.
const EMPTY_SWEEP_DELAY_MS: u64 = 1000;

impl ClientCore {
    /// Waits until there is work, and queues the sockets that epoll reports.
    pub(super) fn wait(&mut self, limit: Duration, may_sleep: impl FnOnce() -> bool) {
        let begun_ns = self.core.context.config.clock.now_ns();
        self.core.context.counters.activity.turn(begun_ns / 1_000_000);
        self.meter.note(begun_ns, &self.core.context.counters.turn_max_ms);
        if std::mem::take(&mut self.has_work_left) {
            self.poll_once();
            return;
        }
        let should_poll =
            self.core.context.config.busy_polls && self.poller.should_poll(self.core.load.requests());
        if !(should_poll && self.busy_poll(begun_ns)) {
            self.sleep(begun_ns, limit, may_sleep);
        }
    }

    fn is_idle(&self) -> bool {
        !self.core.has_deliveries() && self.inbox.is_empty()
    }

    fn awaits_single_reply(&self) -> bool {
        self.poller.has_single_client && self.core.load.requests() == 1
    }

    /// Busy-polls until [`POLL_NS_MAX`] after `begun_ns`. Returns whether there is work.
    fn busy_poll(&mut self, begun_ns: u64) -> bool {
        // Poll at least once, so that a busy lane cannot starve the sockets.
        if self.poll_once() {
            return true;
        }
        while !self.core.has_deliveries() {
            if self.core.context.config.clock.now_ns() >= begun_ns + POLL_NS_MAX {
                self.poller.expectation(self.core.load.requests()).poll_failed();
                return false;
            }
            // The client may be waiting for this CPU.
            std::thread::yield_now();
            if !self.core.has_deliveries() && self.poll_once() {
                break;
            }
        }
        true
    }

    /// Polls without blocking. Returns whether there were events.
    fn poll_once(&mut self) -> bool {
        let mut buffer = [const { MaybeUninit::uninit() }; limits::EVENTS_PER_TURN];
        let events = self.wait_for_events(&mut buffer, Duration::ZERO);
        self.note_events(events);
        !events.is_empty()
    }

    /// Sleeps until epoll has an event or something is due, unless there is something to do already.
    fn sleep(&mut self, begun_ns: u64, limit: Duration, may_sleep: impl FnOnce() -> bool) {
        let Some(asleep) = self.doorbell.fall_asleep(|| self.is_idle() && may_sleep()) else {
            self.poll_once();
            return;
        };
        let due_ns = self.lingering.next_due_ns().into_iter().chain(self.core.scheduler.next_due_ns()).min();
        let due_ns = due_ns.map(|due_ns| due_ns.saturating_sub(begun_ns));
        let accept_ms = self.listener.as_ref().and_then(|listener| listener.due_ms).unwrap_or(u64::MAX);
        let is_empty = self.core.context.memory.facts().connections.get() == 0;
        let sweep_ms = self.next_sweep_ms + if is_empty { EMPTY_SWEEP_DELAY_MS } else { 0 };
        let left_ms = sweep_ms.min(accept_ms).saturating_sub(Clock::ms_of(begun_ns));
        let limit = limit.min(Duration::from_millis(left_ms)).min(due_ns.map_or(limit, Duration::from_nanos));
        let must_retry = self.core.listings.has_waiting() || self.core.context.memory.has_waiters();
        let limit = if must_retry { limit.min(RETRY_INTERVAL) } else { limit };
        self.core.idle();
        self.core.context.counters.activity.switch_to(Doing::Asleep);
        let mut buffer = [const { MaybeUninit::uninit() }; limits::EVENTS_PER_TURN];
        let events = self.wait_for_events(&mut buffer, limit);
        drop(asleep);
        self.core.activate();
        let now_ns = self.core.context.config.clock.now_ns();
        self.core.context.counters.activity.turn(now_ns / 1_000_000);
        self.meter.note_sleep(now_ns - begun_ns);
        self.poller.expectation(self.core.load.requests()).slept(now_ns - begun_ns);
        self.note_events(events);
    }

    /// Waits up to `limit` for epoll events. It takes fewer while watch events wait to be flushed.
    fn wait_for_events<'a>(&self, buffer: &'a mut [MaybeUninit<Event>], limit: Duration) -> &'a [Event] {
        let most = if self.has_unflushed_events { limits::EVENTS_WHILE_NOTIFYING } else { buffer.len() };
        match epoll::wait(&self.epoll, &mut buffer[..most], Some(&timespec(limit))) {
            Ok((events, _)) => events,
            Err(Errno::INTR) => &[],
            Err(error) => panic!("a client core cannot wait for its sockets: {error}"),
        }
    }

    /// Queues the readable sockets, and lists for a flush those that have become writable.
    fn note_events(&mut self, events: &[Event]) {
        // Without a socket event, the flag stays set while that client's one request is unanswered.
        self.poller.has_single_client = match events {
            [event] if event.data.u64() != DOORBELL_TOKEN => self.poller.is_alone_again(event.data.u64()),
            [] | [_] => self.awaits_single_reply(),
            _ => false,
        };
        for event in events {
            match event.data.u64() {
                DOORBELL_TOKEN => {}
                // A new connection does not end a pause after an error.
                LISTENER_TOKEN => {
                    self.listener.iter_mut().for_each(|own| own.due_ms = own.due_ms.or(Some(0)))
                }
                token => {
                    let (slot, generation) = (token as u32, (token >> 32) as u32);
                    let id = ConnectionId { core: self.core.index(), slot, generation };
                    let Some(socket) = socket(&mut self.sockets, id) else { continue };
                    let must_flush = socket.stream.note_ready(event.flags);
                    socket.queue_if_readable(&mut self.read_queue);
                    if must_flush {
                        self.core.mark_dirty(id);
                    }
                }
            }
        }
    }
}
