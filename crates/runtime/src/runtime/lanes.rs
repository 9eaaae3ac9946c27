//! Lanes: bounded queues between two cores, and the doorbell that wakes a sleeping consumer.
//!
//! A lane is crossbeam's queue with one producer and one consumer. A [`Doorbell`], or *bell*, is a flag and
//! an eventfd in the consumer's epoll instance. To *ring* it is to write to the eventfd, which a producer
//! does only if the flag shows that the consumer sleeps. A core has one bell for all lanes that lead to it.
//! glommio's channel is not used, because it lost wake-ups (docs/internals/design-decisions.md, "Lanes").
//!
//! No wake-up is lost. The consumer (1) sets `asleep`, (2) fences, (3) checks its lanes again, and (4) sleeps
//! only if they are empty. The producer (a) pushes, (b) fences and (c) reads `asleep`. Both fences are
//! sequentially consistent, so either (3) sees the push of (a), or (c) sees the flag of (1).
//!
//! A lane is *incomplete* while it lacks a value that other lanes already have, or one that did not fit. A
//! consumer that has found its lane incomplete is woken when the producer has pushed the missing values.
//!
//! A consumer *dozes* if another event will wake it soon. A producer may then leave it asleep for some values
//! that can wait until that event. The consumer sets their number before (2), and the producer reads it after
//! (b).
//!
//! The eventfd is edge-triggered and never read: each write wakes once, and its 64-bit counter does not
//! overflow. So a wake-up costs one system call on either side.
//!
//! `tests/loom` compiles this file with its own atomics and queue, so it must import nothing from the server.

#[cfg(loom)]
use super::{
    atomic,
    stand_ins::{ArrayQueue, CachePadded},
};
#[cfg(not(loom))]
use std::sync::atomic;

use atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering, fence};
#[cfg(not(loom))]
use crossbeam::{queue::ArrayQueue, utils::CachePadded};
use rustix::{
    event::{EventfdFlags, Timespec, epoll, eventfd},
    io::Errno,
};
use std::{
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd},
    sync::Arc,
    time::Duration,
};

/// The producer's side of a core's bell. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Doorbell {
    shared: Arc<BellShared>,
}

#[derive(Debug)]
struct BellShared {
    asleep: AtomicBool,
    /// The number of values that wake a dozing consumer; 0 if it does not doze.
    dozes_until: AtomicU32,
    rings: AtomicU64,
    /// `None` in simulations, where no thread sleeps.
    event: Option<OwnedFd>,
}

/// The consumer's side of a bell, for a core whose epoll instance also watches other descriptors.
#[derive(Debug)]
pub struct BellEnd {
    doorbell: Doorbell,
}

/// The consumer's side of a bell, for a thread that waits for nothing else.
#[derive(Debug)]
pub struct Sleeper {
    bell: BellEnd,
    epoll: OwnedFd,
}

/// A guard that lets the core block: while it exists, a producer that pushes also rings the bell.
#[derive(Debug)]
pub struct Asleep<'a> {
    flag: &'a AtomicBool,
}

impl Drop for Asleep<'_> {
    #[inline]
    fn drop(&mut self) {
        self.flag.store(false, Ordering::Relaxed);
    }
}

/// Creates both sides of a bell. Fails if the process has no file descriptors left.
pub fn doorbell() -> io::Result<(Doorbell, BellEnd)> {
    Ok(bell_of(Some(eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?)))
}

/// A bell for a simulated core: only the flag, no eventfd. The simulator checks [`BellEnd::is_asleep`].
pub fn mute_doorbell() -> (Doorbell, BellEnd) {
    bell_of(None)
}

fn bell_of(event: Option<OwnedFd>) -> (Doorbell, BellEnd) {
    let shared = Arc::new(BellShared {
        asleep: AtomicBool::new(false),
        dozes_until: AtomicU32::new(0),
        rings: AtomicU64::new(0),
        event,
    });
    let doorbell = Doorbell { shared };
    (doorbell.clone(), BellEnd { doorbell })
}

impl Doorbell {
    /// Wakes the core if it sleeps. Call after pushing.
    #[inline]
    pub fn ring(&self) {
        self.ring_unless(|| false);
    }

    /// Wakes a sleeping core, unless `can_wait` returns true.
    #[inline]
    fn ring_unless(&self, can_wait: impl FnOnce() -> bool) {
        fence(Ordering::SeqCst);
        if can_wait() {
            return;
        }
        if self.shared.asleep.load(Ordering::Relaxed) && self.shared.asleep.swap(false, Ordering::AcqRel) {
            self.send();
        }
    }

    /// Wakes the core regardless of the sleep flag, for callers that do not push into a lane.
    pub fn ring_always(&self) {
        self.shared.asleep.store(false, Ordering::Release);
        self.send();
    }

    fn send(&self) {
        self.shared.rings.fetch_add(1, Ordering::Relaxed);
        let Some(event) = &self.shared.event else { return };
        // If the eventfd counter is full, the sleeper wakes anyway.
        let _ = rustix::io::write(event, &1u64.to_ne_bytes());
    }

    /// The number of system calls that were made to wake the core.
    pub fn rings(&self) -> u64 {
        self.shared.rings.load(Ordering::Relaxed)
    }

    /// The bell's eventfd, to which the kernel writes when a flush completes.
    pub fn wake_fd(&self) -> RawFd {
        self.shared.event.as_ref().map_or(-1, AsRawFd::as_raw_fd)
    }
}

impl AsFd for BellEnd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.doorbell.shared.event.as_ref().expect("no thread waits for a mute bell").as_fd()
    }
}

impl BellEnd {
    pub fn doorbell(&self) -> Doorbell {
        self.doorbell.clone()
    }

    /// Makes `epoll` report each ring as an event with `data`. Fails at `fs.epoll.max_user_watches`.
    pub fn watch_in(&self, epoll: impl AsFd, data: u64) -> io::Result<()> {
        let flags = epoll::EventFlags::IN | epoll::EventFlags::ET;
        Ok(epoll::add(epoll, self, epoll::EventData::new_u64(data), flags)?)
    }

    /// Call before the core blocks. Sets the sleep flag, so that producers ring after a push, then checks `is_idle` and returns
    /// `None` if there is work. Dropping the guard clears the flag.
    #[inline]
    pub fn fall_asleep(&self, is_idle: impl FnOnce() -> bool) -> Option<Asleep<'_>> {
        let flag = &self.doorbell.shared.asleep;
        flag.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        let asleep = Asleep { flag };
        is_idle().then_some(asleep)
    }

    /// Makes the next sleeps dozes, which [a lazy ring](LaneSender::ring_lazily) ends only if its lane has
    /// `count` values. With 0 they are ordinary sleeps.
    #[inline]
    pub fn doze_until(&self, count: u32) {
        self.doorbell.shared.dozes_until.store(count, Ordering::Relaxed);
    }

    /// Whether the sleep flag is set. A ring clears it.
    #[inline]
    pub fn is_asleep(&self) -> bool {
        self.doorbell.shared.asleep.load(Ordering::Relaxed)
    }

    /// Gives the bell its own epoll instance. Fails if the process has no file descriptors left.
    pub fn into_sleeper(self) -> io::Result<Sleeper> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        self.watch_in(&epoll, 0)?;
        Ok(Sleeper { bell: self, epoll })
    }
}

impl Sleeper {
    pub fn doorbell(&self) -> Doorbell {
        self.bell.doorbell()
    }

    #[inline]
    pub fn doze_until(&self, count: u32) {
        self.bell.doze_until(count);
    }

    /// Sleeps until the bell rings, for at most `limit`, unless `is_idle` returns false after the sleep flag
    /// is set. May return spuriously, so callers loop. Panics if `epoll_wait` fails, which should not happen.
    pub fn sleep(&self, limit: Duration, is_idle: impl FnOnce() -> bool) {
        let Some(_asleep) = self.bell.fall_asleep(is_idle) else { return };
        let mut events = [const { std::mem::MaybeUninit::uninit() }; 1];
        match epoll::wait(&self.epoll, &mut events, Some(&timespec(limit))) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => panic!("a thread cannot wait for its bell: {error}"),
        }
    }
}

/// Converts a duration to a timespec, saturating at the kernel's maximum.
#[inline]
pub fn timespec(duration: Duration) -> Timespec {
    Timespec::try_from(duration).unwrap_or(Timespec { tv_sec: i64::MAX, tv_nsec: 0 })
}

/// The bits of `state`: the lane lacks a value, and the consumer waits for it.
const INCOMPLETE: u8 = 1;
const AWAITED: u8 = 2;

#[derive(Debug)]
pub struct LaneSender<T> {
    queue: Arc<ArrayQueue<T>>,
    state: Arc<CachePadded<AtomicU8>>,
    doorbell: Doorbell,
}

#[derive(Debug)]
pub struct LaneReceiver<T> {
    queue: Arc<ArrayQueue<T>>,
    state: Arc<CachePadded<AtomicU8>>,
}

/// Creates a lane of `slots` values to the core that owns `doorbell`.
pub fn lane<T>(slots: usize, doorbell: Doorbell) -> (LaneSender<T>, LaneReceiver<T>) {
    let (queue, state) = (Arc::new(ArrayQueue::new(slots)), Arc::default());
    (
        LaneSender { queue: Arc::clone(&queue), state: Arc::clone(&state), doorbell },
        LaneReceiver { queue, state },
    )
}

impl<T> LaneSender<T> {
    /// Adds a value without waking the consumer. Returns the value if the lane is full.
    pub fn push(&self, value: T) -> Result<(), T> {
        self.queue.push(value)
    }

    /// Wakes the consumer if it sleeps. Call this once a turn, after the pushes.
    pub fn ring(&self) {
        self.doorbell.ring();
    }

    /// As [`Self::ring`], but wakes a dozing consumer only if enough values wait.
    pub fn ring_lazily(&self) {
        let count = || self.doorbell.shared.dozes_until.load(Ordering::Relaxed) as usize;
        self.doorbell.ring_unless(|| matches!(count(), count @ 1.. if self.len() < count));
    }

    /// Signals that the producer still has values to push, until [`Self::mark_complete`].
    pub fn mark_incomplete(&self) {
        if self.state.load(Ordering::Relaxed) & INCOMPLETE == 0 {
            self.state.store(INCOMPLETE, Ordering::Release);
        }
    }

    /// Signals that the producer has pushed all the missing values.
    pub fn mark_complete(&self) {
        if self.state.load(Ordering::Relaxed) & INCOMPLETE != 0
            && self.state.swap(0, Ordering::AcqRel) & AWAITED != 0
        {
            self.ring();
        }
    }

    pub fn len(&self) -> usize {
        self.queue.len()
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Removes the oldest value, which a stalled consumer has left.
    pub fn take_back(&self) -> Option<T> {
        self.queue.pop()
    }

    /// Returns a function that gives the lane's length, from any thread and without a lock.
    pub fn watch(&self) -> impl Fn() -> usize + Send + Sync + 'static
    where
        T: Send + 'static,
    {
        let queue = Arc::clone(&self.queue);
        move || queue.len()
    }

    /// The number of free slots.
    pub fn room(&self) -> usize {
        self.queue.capacity() - self.queue.len()
    }

    /// Whether at least 25 % of the lane is in use. The consumer should then be woken, even from a doze.
    pub fn is_quarter_full(&self) -> bool {
        self.queue.len() * 4 >= self.queue.capacity()
    }
}

impl<T> LaneReceiver<T> {
    /// Whether the lane lacks no value. Otherwise the bell rings when it becomes complete.
    pub fn is_complete(&self) -> bool {
        self.state.load(Ordering::SeqCst) & INCOMPLETE == 0
            || self.state.fetch_or(AWAITED, Ordering::AcqRel) & INCOMPLETE == 0
    }

    pub fn pop(&self) -> Option<T> {
        self.queue.pop()
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

#[cfg(not(loom))]
#[cfg(test)]
mod tests {
    use super::*;
    use std::{thread, time::Instant};

    /// Longer than any test takes: a lost wake-up hangs, and is not hidden by the time limit.
    const FOR_EVER: Duration = Duration::from_secs(3600);

    /// Danger: a consumer of an incomplete lane is never woken, or every consumer is woken for each batch.
    #[test]
    fn only_a_consumer_of_an_incomplete_lane_is_woken() {
        let (bell, end) = doorbell().unwrap();
        let (sender, receiver) = lane::<u64>(1, bell.clone());
        for (looks, rings) in [(false, 0), (true, 1), (false, 1)] {
            sender.mark_incomplete();
            let _asleep =
                end.fall_asleep(|| !(looks && receiver.is_complete())).expect("the lane is incomplete");
            sender.mark_incomplete();
            sender.mark_complete();
            assert_eq!((receiver.is_complete(), bell.rings()), (true, rings));
        }
    }

    /// Danger: each value wakes a dozing consumer, or a lone value does not wake a sleeping one.
    #[test]
    fn dozing_consumer_is_woken_only_for_many_or_urgent_values() {
        for (dozes, values, is_urgent, rings) in
            [(true, 1, false, 0), (true, 2, false, 1), (true, 1, true, 1), (false, 1, false, 1)]
        {
            let (bell, end) = doorbell().unwrap();
            let (sender, _receiver) = lane(4, bell.clone());
            end.doze_until(if dozes { 2 } else { 0 });
            let _asleep = end.fall_asleep(|| true);
            (0..values).for_each(|value| sender.push(value).unwrap());
            if is_urgent {
                sender.ring()
            } else {
                sender.ring_lazily()
            }
            assert_eq!(bell.rings(), rings, "{dozes}, {values}, {is_urgent}");
        }
    }

    /// Danger: a value is pushed just as the consumer falls asleep, and the consumer is never woken (seen
    /// with glommio's channel). Two threads exchange random bursts, so that each falls asleep very often. A
    /// lost wake-up hangs the test, which the runner's time limit turns into a failure.
    #[test]
    fn no_wake_up_is_lost() {
        const ROUNDS: u64 = 20_000;
        let (ping_bell, ping_end) = doorbell().unwrap();
        let (pong_bell, pong_end) = doorbell().unwrap();
        let (to_pong, from_ping) = lane::<u64>(64, pong_bell);
        let (to_ping, from_pong) = lane::<u64>(64, ping_bell);

        let echo = thread::spawn(move || {
            let sleeper = pong_end.into_sleeper().unwrap();
            let mut echoed = 0;
            while echoed < ROUNDS {
                while let Some(value) = from_ping.pop() {
                    to_ping.push(value).unwrap();
                    to_ping.ring();
                    echoed += 1;
                }
                if echoed < ROUNDS {
                    sleeper.sleep(FOR_EVER, || from_ping.is_empty());
                }
            }
        });
        let source = thread::spawn(move || {
            let sleeper = ping_end.into_sleeper().unwrap();
            let mut random = fastrand::Rng::with_seed(1);
            let (mut sent, mut received) = (0, 0);
            while received < ROUNDS {
                for _ in 0..random.u64(1..=7).min(ROUNDS - sent) {
                    to_pong.push(sent).unwrap();
                    to_pong.ring();
                    sent += 1;
                }
                while received < sent {
                    match from_pong.pop() {
                        Some(value) => {
                            assert_eq!(value, received, "a lane keeps its order");
                            received += 1;
                        }
                        None => sleeper.sleep(FOR_EVER, || from_pong.is_empty()),
                    }
                }
            }
            received
        });
        assert_eq!(source.join().unwrap(), ROUNDS);
        echo.join().unwrap();
    }

    /// Danger: a value arrives after the consumer's last check and before its flag, so the bell does not
    /// ring. Without the second check, after the flag, this test hangs.
    #[test]
    fn push_before_the_sleep_flag_is_found_by_the_recheck() {
        let (bell, end) = doorbell().unwrap();
        let (sender, receiver) = lane::<u8>(4, bell.clone());
        sender.push(1).unwrap();
        sender.ring();
        assert_eq!(bell.rings(), 0, "the consumer is awake: no system call");
        end.into_sleeper().unwrap().sleep(FOR_EVER, || receiver.is_empty());
    }

    /// Danger: a value arrives after the consumer's second check, just as it falls asleep. The flag is set
    /// then, so the producer must ring. Without the flag, this test hangs.
    #[test]
    fn push_after_the_recheck_wakes_the_consumer() {
        let (bell, end) = doorbell().unwrap();
        let (sender, receiver) = lane::<u8>(4, bell.clone());
        let sleeper = end.into_sleeper().unwrap();
        let looked = || {
            let was_empty = receiver.is_empty();
            sender.push(7).unwrap();
            sender.ring();
            was_empty
        };
        sleeper.sleep(FOR_EVER, looked);
        assert_eq!(receiver.pop(), Some(7));
        assert_eq!(bell.rings(), 1);
    }

    /// Danger: the eventfd is never read, so epoll might miss a second ring or report the first one forever.
    #[test]
    fn each_ring_wakes_once() {
        let (bell, end) = doorbell().unwrap();
        let sleeper = end.into_sleeper().unwrap();
        for _ in 0..3 {
            bell.ring_always();
            sleeper.sleep(FOR_EVER, || true);
            let begun = Instant::now();
            sleeper.sleep(Duration::from_millis(20), || true);
            assert!(begun.elapsed() >= Duration::from_millis(20), "woken again by a ring that was heard");
        }
    }

    #[test]
    fn a_full_lane_gives_the_value_back() {
        let (bell, _end) = doorbell().unwrap();
        let (sender, receiver) = lane::<u8>(4, bell);
        assert!(!sender.is_quarter_full());
        for value in 0..4 {
            sender.push(value).unwrap();
        }
        assert!(sender.is_quarter_full());
        assert_eq!(sender.room(), 0);
        assert_eq!(sender.push(4), Err(4));
        assert_eq!(receiver.pop(), Some(0));
        assert_eq!(sender.room(), 1);
    }

    /// Danger: waking costs a system call; a consumer that is awake must not be rung.
    #[test]
    fn awake_core_is_not_signalled() {
        let (bell, _end) = doorbell().unwrap();
        let (sender, _receiver) = lane::<u8>(4, bell.clone());
        sender.push(1).unwrap();
        sender.ring();
        assert_eq!(bell.rings(), 0);
    }
}
