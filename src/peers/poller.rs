//! The one epoll instance in which the pipeline sleeps. It watches listeners, sockets, and the eventfds by
//! which client cores and helper threads wake the pipeline.
//!
//! Sockets are level-triggered: a turn reads a bounded part of each socket, and remaining data is reported
//! again the next time, so there is no list of half-read sockets that could lose one.

use rustix::event::{EventfdFlags, epoll, eventfd};
use std::{
    io,
    mem::MaybeUninit,
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

/// The maximum number of sockets reported by one call. Later calls report any others, round robin.
const READY_MAX: usize = 256;

/// One day. A longer timeout could overflow the milliseconds that `epoll_wait` takes.
const WAIT_SECONDS_MAX: i64 = 86_400;

/// Names one registered descriptor; never used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Token(pub(super) u64);

#[derive(Clone, Copy, Debug)]
pub(super) struct Ready {
    pub(super) token: Token,
    /// Bytes, an end or an error can be read.
    pub(super) readable: bool,
    /// There is space to write, or the connection attempt has ended.
    pub(super) writable: bool,
}

pub(super) struct Poller {
    epoll: OwnedFd,
    /// The reports of the last wait, until they are handled.
    pub(super) ready: Vec<Ready>,
    token_next: u64,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        Ok(Self { epoll, ready: Vec::with_capacity(READY_MAX), token_next: 0 })
    }

    pub(super) fn add(&mut self, fd: impl AsFd, flags: epoll::EventFlags) -> io::Result<Token> {
        let token = Token(self.token_next);
        self.token_next += 1;
        epoll::add(&self.epoll, fd, epoll::EventData::new_u64(token.0), flags)?;
        Ok(token)
    }

    /// Re-registers a descriptor for reading, under its old token, after [`remove`](Self::remove).
    pub(super) fn add_again(&self, fd: impl AsFd, token: Token) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, fd, epoll::EventData::new_u64(token.0), epoll::EventFlags::IN)?)
    }

    /// Sets the events for which a registered descriptor is watched.
    pub(super) fn change(
        &self,
        fd: impl AsFd,
        token: Token,
        readable: bool,
        writable: bool,
    ) -> io::Result<()> {
        let mut flags = epoll::EventFlags::empty();
        flags.set(epoll::EventFlags::IN, readable);
        flags.set(epoll::EventFlags::OUT, writable);
        Ok(epoll::modify(&self.epoll, fd, epoll::EventData::new_u64(token.0), flags)?)
    }

    pub(super) fn remove(&self, fd: impl AsFd) {
        // A descriptor that the kernel has dropped already is as good as removed.
        let _ = epoll::delete(&self.epoll, fd);
    }

    /// Waits at most `limit`, rounded up to a millisecond; a signal ends the wait too.
    pub(super) fn wait(&mut self, limit: Duration) -> io::Result<()> {
        self.ready.clear();
        let limit = rustix::event::Timespec {
            tv_sec: i64::try_from(limit.as_secs()).unwrap_or(i64::MAX).min(WAIT_SECONDS_MAX),
            tv_nsec: i64::from(limit.subsec_nanos()),
        };
        let mut events = [const { MaybeUninit::<epoll::Event>::uninit() }; READY_MAX];
        match epoll::wait(&self.epoll, &mut events, Some(&limit)) {
            Ok((events, _)) => {
                self.ready.extend(events.iter().map(Ready::of));
                Ok(())
            }
            Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl Ready {
    fn of(event: &epoll::Event) -> Self {
        let flags = event.flags;
        let broken = flags.intersects(epoll::EventFlags::ERR | epoll::EventFlags::HUP);
        Self {
            token: Token(event.data.u64()),
            readable: broken || flags.intersects(epoll::EventFlags::IN | epoll::EventFlags::RDHUP),
            writable: broken || flags.contains(epoll::EventFlags::OUT),
        }
    }
}

/// Ends the pipeline's sleep, from any thread.
#[derive(Clone, Debug)]
pub struct Waker {
    pub(super) event: Arc<OwnedFd>,
}

impl Waker {
    /// Creates the eventfd. That fails if the process has no file descriptors left.
    pub fn new() -> io::Result<Self> {
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Self { event: Arc::new(event) })
    }

    /// Ends the present sleep, or the next one.
    pub fn wake(&self) {
        // Fails only where the counter is full, and then the sleeper wakes anyway.
        let _ = rustix::io::write(&*self.event, &1_u64.to_ne_bytes());
    }

    pub(super) fn reset(&self) {
        let _ = rustix::io::read(&*self.event, &mut [0; 8]);
    }
}

/// Whether a socket is still usable after this error of a read or a write.
pub(super) fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}
