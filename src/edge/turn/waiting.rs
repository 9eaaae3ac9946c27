//! The beginning of a client core's turn: it naps, looks or sleeps until there is something to do, and notes what the kernel
//! tells. Each wait asks the kernel once at least.

use super::{BELL, ClientCore, DOOR, socket};
use crate::{
    config::limits,
    cores::{expectation::LOOK_NS_MAX, lanes::timespec},
    edge::{door::OwnDoor, lookout::Watchfulness},
    status::Doing,
};
use rustix::{
    event::{
        PollFd, PollFlags,
        epoll::{self, Event},
        poll,
    },
    io::Errno,
};
use std::{mem::MaybeUninit, num::NonZero, time::Duration};

/// By so many nanoseconds the kernel may prolong a nap. Its default is 50,000, half of what a quick disk takes.
const NAP_SLACK_NS: u64 = 1000;

impl ClientCore {
    /// On the core's thread, before the first turn.
    pub(super) fn prepare_naps(&self) {
        if self.options.looks_out {
            // Where the system refuses, the bell ends each nap.
            let _ = rustix::thread::set_current_timer_slack(NonZero::new(NAP_SLACK_NS));
        }
    }

    /// Waits until there is something to do, and notes what the kernel tells.
    pub(super) fn wait(&mut self, limit: Duration, may_sleep: impl FnOnce() -> bool) {
        let begun_ns = self.options.clock.now_ns();
        self.counters.activity.turn(begun_ns / 1_000_000);
        if std::mem::take(&mut self.must_go_on) {
            self.glance();
            return;
        }
        let awaits_one = self.awaits_one();
        if !self.watch(begun_ns) {
            self.sleep(begun_ns, limit, may_sleep);
        }
        if awaits_one && self.options.looks_out && self.core.has_deliveries() {
            self.lookout.answered(self.options.clock.now_ns() - begun_ns);
        }
    }

    /// Whether nothing has come for which the bell rings.
    fn is_idle(&self) -> bool {
        !self.core.has_deliveries() && self.arrivals.is_empty()
    }

    fn awaits_one(&self) -> bool {
        self.lookout.is_with_one && self.core.load.requests == 1
    }

    /// What [`Lookout`] says is to be done before the core sleeps; whether there is something to do then.
    fn watch(&mut self, begun_ns: u64) -> bool {
        if !self.options.looks_out {
            return false;
        }
        match self.lookout.watchfulness(self.core.load.requests) {
            Watchfulness::Sleeps => false,
            Watchfulness::Looks => self.look(begun_ns),
            Watchfulness::Naps(ns) => {
                self.nap(ns);
                // One that was given up meanwhile has emptied its lane, and has connections to close.
                self.look(begun_ns + ns) || self.core.is_forsaken
            }
        }
    }

    /// Sleeps until there is something to do, for so many nanoseconds at most. Epoll would round them up to a millisecond.
    fn nap(&mut self, ns: u64) {
        let Some(asleep) = self.bell.fall_asleep(|| self.is_idle()) else { return };
        self.core.rest();
        // However it ends, a look follows.
        let _ =
            poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&timespec(Duration::from_nanos(ns))));
        drop(asleep);
        self.core.rouse();
    }

    /// Looks for something to do, for a moment from `begun_ns` on; whether there is something.
    fn look(&mut self, begun_ns: u64) -> bool {
        // Once at least, whatever the lane has: the sockets get their turn.
        if self.glance() {
            return true;
        }
        while !self.core.has_deliveries() {
            if self.options.clock.now_ns() >= begun_ns + LOOK_NS_MAX {
                self.lookout.expectation(self.core.load.requests).looked_in_vain();
                return false;
            }
            // Whoever else wants this CPU, that client perhaps, has it now.
            std::thread::yield_now();
            if !self.core.has_deliveries() && self.glance() {
                break;
            }
        }
        true
    }

    /// Notes what the kernel has to tell now; whether there was anything.
    fn glance(&mut self) -> bool {
        let mut room = [const { MaybeUninit::uninit() }; limits::EVENTS_PER_TURN];
        let events = self.events(&mut room, Duration::ZERO);
        self.note_events(events);
        !events.is_empty()
    }

    /// Sleeps until the kernel has something to tell or something is due, unless there is something to do already.
    fn sleep(&mut self, begun_ns: u64, limit: Duration, may_sleep: impl FnOnce() -> bool) {
        let Some(asleep) = self.bell.fall_asleep(|| self.is_idle() && may_sleep()) else {
            self.glance();
            return;
        };
        let due_ns = self.lingering.next_due_ns().map(|due_ns| due_ns.saturating_sub(begun_ns));
        let door_ms = self.door.as_ref().and_then(|door| door.due_ms).unwrap_or(u64::MAX);
        let left_ms = self.next_sweep_ms.min(door_ms).saturating_sub(self.options.clock.now_ms());
        let limit = limit.min(Duration::from_millis(left_ms)).min(due_ns.map_or(limit, Duration::from_nanos));
        self.core.rest();
        self.counters.activity.go_on(Doing::Asleep);
        let mut room = [const { MaybeUninit::uninit() }; limits::EVENTS_PER_TURN];
        let events = self.events(&mut room, limit);
        drop(asleep);
        self.core.rouse();
        let now_ns = self.options.clock.now_ns();
        self.counters.activity.turn(now_ns / 1_000_000);
        self.lookout.expectation(self.core.load.requests).slept(now_ns - begun_ns);
        self.note_events(events);
    }

    /// What the kernel tells within `limit`.
    fn events<'a>(&self, room: &'a mut [MaybeUninit<Event>], limit: Duration) -> &'a [Event] {
        let most = if self.has_untold { limits::EVENTS_WHILE_TELLING } else { room.len() };
        match epoll::wait(&self.epoll, &mut room[..most], Some(&timespec(limit))) {
            Ok((events, _)) => events,
            Err(Errno::INTR) => &[],
            Err(error) => panic!("a client core cannot wait for its sockets: {error}"),
        }
    }

    fn note_events(&mut self, events: &[Event]) {
        self.lookout.is_with_one = match events {
            [] => self.awaits_one(),
            [event] => event.data.u64() != BELL || self.awaits_one(),
            _ => false,
        };
        for event in events {
            match event.data.u64() {
                BELL => {}
                DOOR => self.door.iter_mut().for_each(OwnDoor::knocked),
                name => {
                    let id = self.core.id_of(name as u32, (name >> 32) as u32);
                    let Some(socket) = socket(&mut self.sockets, id) else { continue };
                    let is_awaited = socket.stream.note_ready(event.flags);
                    if socket.must_queue() {
                        self.queued.push_back(id);
                    }
                    if is_awaited {
                        self.core.mark_dirty(id);
                    }
                }
            }
        }
    }
}
