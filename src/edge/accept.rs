//! Handing connections out to the client cores, on a thread of its own.
//!
//! One listener holds the client port for as long as the server lives, and each connection is handed to the client core that
//! has the fewest. If each core had a listener (SO_REUSEPORT), the kernel would spread connections by a hash, 6 to 16 of 70
//! to each of 7 cores; one that does not run would get its share of them; and a second server could take the same port.
//!
//! A core finds its new connections in its [`Arrivals`] and is rung like for anything else. Those that speak TLS come to it when
//! their handshake is over (`transport/handshakes`).
//!
//! With one client core and no TLS there is nothing to choose and nothing to wait for. That core stands at the door itself, which
//! saves each connection the way over another thread.

use super::{
    ClientCore, EdgeOptions,
    auth::certified,
    census::RareLine,
    door::{AtDoor, Door, Guest, REST_MS},
};
use crate::{
    config::limits,
    cores::{clock::Clock, inquiry::Inquiry, lanes::Doorbell, memory},
    transport::{Credentials, Greeted, HandshakeError, Handshakes, Opening, Stream, Told},
};
use crossbeam::queue::{ArrayQueue, SegQueue};
use rustix::{
    event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll},
    io::Errno,
    net::sockopt::socket_acceptconn,
};
use std::{
    io,
    net::{IpAddr, SocketAddr, TcpListener},
    os::fd::{AsFd, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use zkfast_wire::Id;

/// How long a core may leave its new connections where they are, milliseconds. Then others get them.
const STALL_MS: u64 = 1000;

/// Between two looks at what the cores have taken, while something waits for them, and for room for handshakes.
const LOOK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// A connection that was let in, and is counted.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) stream: Stream,
    pub(super) peer: SocketAddr,
    pub(super) host: IpAddr,
    /// What its certificate has proved.
    pub(super) proved: Vec<Id<'static>>,
}

/// Where a client core finds its new connections.
#[derive(Clone, Debug)]
pub struct Arrivals(Arc<WorkQueue>);

#[derive(Debug)]
struct WorkQueue {
    waiting: ArrayQueue<Accepted>,
    /// What threads that serve no clients ask of the cores: this one passes it on.
    inquiries: ArrayQueue<Inquiry>,
    /// The core did not take what it was given; it says so itself when it runs again.
    is_stalled: AtomicBool,
}

/// Inquiries that wait for a core at once.
const INQUIRIES_MAX: usize = 16;

impl Default for Arrivals {
    fn default() -> Self {
        Self(Arc::new(WorkQueue {
            waiting: ArrayQueue::new(limits::INBOX_SLOTS),
            inquiries: ArrayQueue::new(INQUIRIES_MAX),
            is_stalled: AtomicBool::new(false),
        }))
    }
}

impl Arrivals {
    pub(super) fn is_empty(&self) -> bool {
        self.0.waiting.is_empty() && self.0.inquiries.is_empty()
    }

    /// Asks all cores through this one. False if it takes nothing now. Ring it afterwards.
    pub fn inquire(&self, inquiry: &Inquiry) -> bool {
        !self.0.is_stalled.load(Relaxed) && self.0.inquiries.push(inquiry.clone()).is_ok()
    }

    /// The inquiry that has waited longest.
    pub(super) fn take_inquiry(&self) -> Option<Inquiry> {
        self.0.inquiries.pop()
    }

    /// The connection that has waited longest.
    pub(super) fn take(&self) -> Option<Accepted> {
        if self.0.is_stalled.load(Relaxed) {
            self.0.is_stalled.store(false, Relaxed);
        }
        self.0.waiting.pop()
    }
}

/// The side of the thread that fills an arrivals.
#[derive(Debug)]
struct Seat {
    arrivals: Arrivals,
    doorbell: Doorbell,
    given: u64,
    /// How many had been taken at the last look, and since when that is so though some wait, milliseconds of the server's
    /// clock.
    taken: u64,
    taken_since_ms: u64,
}

impl Seat {
    fn is_stalled(&self) -> bool {
        self.arrivals.0.is_stalled.load(Relaxed)
    }

    /// Whether the core has taken nothing for too long.
    fn stalls(&mut self, now_ms: u64) -> bool {
        let waiting = self.arrivals.0.waiting.len() as u64;
        let taken = self.given - waiting;
        if waiting == 0 || taken != self.taken {
            (self.taken, self.taken_since_ms) = (taken, now_ms);
            return false;
        }
        now_ms.saturating_sub(self.taken_since_ms) >= STALL_MS
    }
}

/// A port for clients.
#[derive(Clone, Debug)]
pub struct Entrance {
    /// Where they connect.
    pub listener: Arc<TcpListener>,
    /// How their connections begin if TLS is spoken there, or may be.
    pub opening: Option<Opening>,
}

/// Those who shake hands, by address and host, and what became of them.
type Visitors = SegQueue<((SocketAddr, IpAddr), Result<Greeted, HandshakeError>)>;

/// Where connections go that begin with TLS, and come back.
#[derive(Debug)]
struct Lobby {
    handshakes: Handshakes<(SocketAddr, IpAddr)>,
    over: Arc<Visitors>,
    /// Rung for each.
    bell: Arc<OwnedFd>,
}

impl Lobby {
    fn open(credentials: Credentials, options: &EdgeOptions) -> io::Result<Self> {
        let over = Arc::new(Visitors::new());
        let bell = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let told: Told<(SocketAddr, IpAddr)> = {
            let (over, bell) = (Arc::clone(&over), Arc::clone(&bell));
            Arc::new(move |visitor, result| {
                over.push((visitor, result));
                // It fails only if nobody has listened for 2^64 - 2 rings.
                let _ = rustix::io::write(&bell, &1u64.to_ne_bytes());
            })
        };
        let handshakes = Handshakes::start(credentials, options.detection_timeout, &told)?;
        Ok(Self { handshakes, over, bell })
    }
}

/// Lets connections in and hands them out.
#[derive(Debug)]
pub struct Reception {
    entrances: Vec<Entrance>,
    lobby: Option<Lobby>,
    seats: Vec<Seat>,
    door: Door,
    failures: RareLine,
}

impl Reception {
    /// What is to run on a thread of its own, unless the only one of `cores` lets its connections in itself from now on.
    /// `arrivals` are those of the cores in their order, each with what wakes its core. `credentials` are needed where an
    /// entrance speaks TLS.
    ///
    /// # Errors
    /// If a listener cannot be made non-blocking, or the system has no thread or file descriptor left.
    pub fn open(
        entrances: Vec<Entrance>,
        credentials: Option<Credentials>,
        cores: &mut [ClientCore],
        arrivals: Vec<(Arrivals, Doorbell)>,
        door: Door,
    ) -> io::Result<Option<Self>> {
        for entrance in &entrances {
            entrance.listener.set_nonblocking(true)?;
        }
        if let ([core], [Entrance { listener, opening: None }]) = (cores, &entrances[..]) {
            return core.stand_at(door, Arc::clone(listener)).map(|()| None);
        }
        let lobby = credentials.map(|credentials| Lobby::open(credentials, &door.options)).transpose()?;
        let seat = |(arrivals, doorbell)| Seat { arrivals, doorbell, given: 0, taken: 0, taken_since_ms: 0 };
        let seats = arrivals.into_iter().map(seat).collect();
        Ok(Some(Self { entrances, lobby, seats, door, failures: RareLine::default() }))
    }

    /// Lets connections in until the listeners are shut down.
    ///
    /// # Panics
    /// If the kernel refuses to wait, which no state of this process explains.
    pub fn run(mut self) {
        memory::stay_small();
        let clock: Clock = self.door.options.clock;
        while self.is_open() {
            let has_waiting = self.seats.iter().any(|seat| !seat.arrivals.0.waiting.is_empty());
            let has_room = self.lobby.as_ref().is_none_or(|lobby| lobby.handshakes.has_room());
            let ready = match self.wait((has_waiting || !has_room).then_some(&LOOK), has_room) {
                Ok(ready) => ready,
                Err(Errno::INTR) => Vec::new(),
                Err(error) => panic!("the client port cannot be waited for: {error}"),
            };
            for entrance in ready {
                self.accept(&entrance, clock.now_ms());
            }
            self.take_greeted(clock.now_ms());
            self.look_after(clock.now_ms());
        }
    }

    fn is_open(&self) -> bool {
        self.entrances.iter().all(|entrance| socket_acceptconn(&entrance.listener).unwrap_or(false))
    }

    /// Waits for somebody. The entrances where somebody is; those for TLS only if there is room for a handshake.
    fn wait(&self, limit: Option<&Timespec>, has_room: bool) -> Result<Vec<Entrance>, Errno> {
        let open: Vec<&Entrance> =
            self.entrances.iter().filter(|entrance| has_room || entrance.opening.is_none()).collect();
        let bell =
            self.lobby.as_ref().map(|lobby| PollFd::from_borrowed_fd(lobby.bell.as_fd(), PollFlags::IN));
        let mut polled: Vec<PollFd<'_>> =
            open.iter().map(|entrance| PollFd::new(&entrance.listener, PollFlags::IN)).chain(bell).collect();
        poll(&mut polled, limit)?;
        let is_ready = |(polled, _): &(&PollFd<'_>, _)| !polled.revents().is_empty();
        Ok(polled.iter().zip(open).filter(is_ready).map(|(_, entrance)| entrance.clone()).collect())
    }

    /// Takes in who waits.
    fn accept(&mut self, entrance: &Entrance, now_ms: u64) {
        for _ in 0..limits::ACCEPTS_PER_TURN {
            if entrance.opening.is_some()
                && !self.lobby.as_ref().is_some_and(|lobby| lobby.handshakes.has_room())
            {
                return;
            }
            let Guest { socket, peer, host } = match self.door.open(&entrance.listener, now_ms) {
                AtDoor::Guest(guest) => guest,
                AtDoor::Gone => continue,
                AtDoor::Nobody => return,
                AtDoor::Trouble => return std::thread::sleep(Duration::from_millis(REST_MS)),
            };
            match (entrance.opening, &self.lobby) {
                (Some(opening), Some(lobby)) => lobby.handshakes.give(socket, opening, (peer, host)),
                _ => {
                    let (stream, proved) = (Stream::plain(socket), Vec::new());
                    self.hand_out(Accepted { stream, peer, host, proved }, now_ms);
                }
            }
        }
    }

    /// Hands those out whose handshakes are over.
    fn take_greeted(&mut self, now_ms: u64) {
        let Some(lobby) = &self.lobby else { return };
        self.door.counters.tls_handshakes.set(lobby.handshakes.count() as u64);
        // Before they are looked at: who comes behind the last one rings again.
        let _ = rustix::io::read(&lobby.bell, &mut [0; 8]);
        let over = Arc::clone(&lobby.over);
        while let Some(((peer, host), result)) = over.pop() {
            match result {
                Ok(Greeted { stream, subject }) => {
                    let proved =
                        subject.map_or_else(Vec::new, |subject| certified(subject, &self.door.options));
                    if let Some(id) = proved.first() {
                        log::info!("Authenticated Id '{}' for scheme 'x509' ({peer}).", id.id);
                    }
                    self.hand_out(Accepted { stream, peer, host, proved }, now_ms);
                }
                Err(error) => {
                    self.door.shared.leave(host);
                    self.door.counters.unsuccessful_handshakes.increment();
                    if let Some(unsaid) = self.failures.may_say(now_ms) {
                        log::warn!(
                            "Unsuccessful handshake with {peer} ({unsaid} more since the last line): {error}."
                        );
                    }
                }
            }
        }
    }

    /// Gives a connection to the core that has the fewest, of those that run.
    fn hand_out(&mut self, mut accepted: Accepted, mut now_ms: u64) {
        loop {
            let core = self.door.shared.seat(self.seats.len(), |core| !self.seats[core].is_stalled());
            let seat = &mut self.seats[core];
            if seat.arrivals.0.waiting.is_empty() {
                seat.taken_since_ms = now_ms;
            }
            match seat.arrivals.0.waiting.push(accepted) {
                Ok(()) => {
                    seat.given += 1;
                    seat.doorbell.ring();
                    return;
                }
                Err(back) => accepted = back,
            }
            // More come than it takes in. Those behind wait in the kernel's queue.
            self.door.shared.unseat(core);
            std::thread::sleep(Duration::from_millis(REST_MS));
            now_ms = self.door.options.clock.now_ms();
            self.look_after(now_ms);
            if !self.is_open() {
                self.door.shared.leave(accepted.host);
                return;
            }
        }
    }

    /// Takes connections back from cores that do not run.
    fn look_after(&mut self, now_ms: u64) {
        for core in 0..self.seats.len() {
            let seat = &mut self.seats[core];
            if !seat.stalls(now_ms) {
                continue;
            }
            seat.arrivals.0.is_stalled.store(true, Relaxed);
            if self.seats.iter().all(Seat::is_stalled) {
                // There is nobody to whom they could go.
                continue;
            }
            while let Some(accepted) = self.seats[core].arrivals.0.waiting.pop() {
                self.door.shared.unseat(core);
                self.hand_out(accepted, now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config::{JavaFlags, ZooCfg},
        cores::lanes::{BellEnd, doorbell},
        edge::EdgeShared,
        status::MetricsRegistry,
    };
    use std::{net::TcpStream, path::Path};

    struct Hall {
        reception: Reception,
        arrivals: Vec<Arrivals>,
        address: SocketAddr,
        clients: Vec<TcpStream>,
        _bells: Vec<BellEnd>,
    }

    impl Hall {
        fn new(cores: usize) -> Self {
            let cfg = ZooCfg::standalone(Path::new("/nowhere"), 0, &JavaFlags::default()).expect("defaults");
            let options = EdgeOptions::new(&cfg, cores, false, Clock::start());
            let registry = Arc::new(MetricsRegistry::new(cores, &cfg, 0));
            let throttle = cfg.protection.connection_throttle;
            let shared = EdgeShared::new(Arc::clone(&registry), throttle, Arc::default());
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
            let address = listener.local_addr().expect("its number");
            let arrivals: Vec<Arrivals> = (0..cores).map(|_| Arrivals::default()).collect();
            let (bells, ends): (Vec<_>, Vec<_>) = (0..cores).map(|_| doorbell().expect("a bell")).unzip();
            let reception = Reception::open(
                vec![Entrance { listener: Arc::new(listener), opening: None }],
                None,
                &mut [],
                arrivals.iter().cloned().zip(bells).collect(),
                Door::new(Arc::new(options), Arc::new(shared), registry.reception()),
            );
            let reception = reception.expect("a listener").expect("several cores");
            Self { reception, arrivals, address, clients: Vec::new(), _bells: ends }
        }

        fn connect(&mut self, count: usize) {
            for _ in 0..count {
                self.clients.push(TcpStream::connect(self.address).expect("it listens"));
                let entrance = self.reception.entrances[0].clone();
                self.reception.accept(&entrance, 0);
            }
        }

        fn waiting(&self) -> Vec<usize> {
            self.arrivals.iter().map(|arrivals| arrivals.0.waiting.len()).collect()
        }
    }

    /// Danger: one core of seven has a quarter of the clients.
    #[test]
    fn each_core_has_as_many_as_the_others() {
        let mut hall = Hall::new(7);
        hall.connect(70);
        assert_eq!(hall.waiting(), [10; 7]);
        // Two clients of one core leave; the next two are its.
        for _ in 0..2 {
            let accepted = hall.arrivals[3].take().expect("one of ten");
            hall.reception.door.shared.leave(accepted.host);
            hall.reception.door.shared.unseat(3);
        }
        hall.connect(2);
        assert_eq!(hall.waiting(), [10; 7]);
    }

    /// Danger: a core gets no CPU, and every new client that is given to it hangs.
    #[test]
    fn who_is_not_taken_in_goes_to_another_core() {
        let mut hall = Hall::new(2);
        hall.connect(4);
        hall.reception.look_after(1);
        while hall.arrivals[1].take().is_some() {}
        hall.reception.look_after(STALL_MS - 1);
        assert_eq!(hall.waiting(), [2, 0], "it may be busy");
        hall.reception.look_after(STALL_MS);
        assert_eq!(hall.waiting(), [0, 2]);
        hall.connect(2);
        assert_eq!(hall.waiting(), [0, 4], "it still does not run");
        assert!(hall.arrivals[0].take().is_none());
        hall.connect(4);
        assert_eq!(hall.waiting(), [4, 4], "it runs again, and has the fewest");
    }
}
