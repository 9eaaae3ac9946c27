//! An idle client with many watches that behaves as the Java client does: it sends pings, reconnects within
//! 1 s, and then restores its watches with setWatches.

use super::TIMEOUT_MS;
use std::{
    net::{Shutdown, SocketAddr},
    sync::{
        Arc, Mutex, MutexGuard,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use support::{Client, DEADLINE, Dice, Incoming, Refusal, client};
use zkfast_wire::{ErrorCode, OpCode, Xid};

/// `ClientCnxn.SET_WATCHES_MAX_LENGTH`: the bytes of paths in one setWatches.
const SET_WATCHES_BYTES: usize = 128 << 10;

const PING_INTERVAL: Duration = Duration::from_millis(TIMEOUT_MS as u64 / 6);

/// How often an idle watcher looks at its connection.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What has happened to a watcher so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fate {
    /// Connections that were closed while the watcher set or restored its watches.
    pub refusals: usize,
    /// Connections that were closed after the server had accepted all watches.
    pub evictions: usize,
    /// The paths of the watches that have fired.
    pub events: Vec<String>,
    /// Whether it is connected, and the server has accepted all watches.
    pub is_settled: bool,
}

impl Fate {
    pub fn disconnections(&self) -> usize {
        self.refusals + self.evictions
    }
}

enum Order {
    /// Send a ping, and then drop the sender.
    Ping(Sender<()>),
    /// Close the connection as a failed network does, and drop the sender.
    Disconnect(Sender<()>),
}

/// Dropping it closes its connection.
pub struct Watcher {
    orders: Option<Sender<Order>>,
    fate: Arc<Mutex<Fate>>,
    thread: Option<JoinHandle<()>>,
}

impl Watcher {
    /// Watches for the creation of `paths`. If the server closes the connection first, the watcher keeps only
    /// the watches that were acknowledged, as a client library does.
    pub fn start(address: SocketAddr, paths: Vec<String>) -> Self {
        let ((orders, received), fate) = (mpsc::channel(), Arc::default());
        let client = Client::connect(address, TIMEOUT_MS);
        let dice = Dice::new(client.session.0.cast_unsigned());
        let mut session = Session { client, address, paths: Vec::new(), dice, fate: Arc::clone(&fate) };
        let outcome = session.set_watches(paths);
        session.note_watches(&outcome);
        let thread = std::thread::spawn(move || session.run(&received));
        Self { orders: Some(orders), fate, thread: Some(thread) }
    }

    /// Its fate after a ping, so that it includes each earlier event and disconnection.
    pub fn fate(&self) -> Fate {
        if self.fate.lock().expect("no panic").is_settled {
            self.order(Order::Ping);
        }
        assert!(self.thread.as_ref().is_some_and(|thread| !thread.is_finished()), "a watcher has failed");
        self.fate.lock().expect("no panic").clone()
    }

    /// Closes its connection, which does not count as a disconnection. The watcher then reconnects.
    pub fn disconnect(&self) {
        self.order(Order::Disconnect);
    }

    fn order(&self, order: fn(Sender<()>) -> Order) {
        let (sender, done) = mpsc::channel();
        self.orders
            .as_ref()
            .and_then(|orders| orders.send(order(sender)).ok())
            .expect("a watcher has failed");
        assert_eq!(done.recv_timeout(2 * DEADLINE), Err(RecvTimeoutError::Disconnected), "a watcher hangs");
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.orders = None;
        if !std::thread::panicking() {
            self.thread.take().expect("a thread").join().expect("a watcher has failed");
        }
    }
}

/// The server has closed the connection.
struct Closed;

struct Session {
    client: Client,
    address: SocketAddr,
    /// The watches that the server has acknowledged, and that have not fired.
    paths: Vec<String>,
    dice: Dice,
    fate: Arc<Mutex<Fate>>,
}

impl Session {
    fn fate(&self) -> MutexGuard<'_, Fate> {
        self.fate.lock().expect("no panic")
    }

    fn run(&mut self, orders: &Receiver<Order>) {
        let mut pinged = Instant::now();
        loop {
            let is_settled = self.fate().is_settled;
            let pause = if is_settled { POLL_INTERVAL } else { self.reconnect_pause() };
            match orders.recv_timeout(pause) {
                Err(RecvTimeoutError::Disconnected) => return,
                Ok(Order::Disconnect(_done)) => {
                    let _ = self.client.stream().shutdown(Shutdown::Both);
                    self.fate().is_settled = false;
                }
                Ok(Order::Ping(_done)) if is_settled => self.check_connection(),
                Ok(Order::Ping(_)) => {}
                Err(RecvTimeoutError::Timeout) if !is_settled => {
                    let outcome = self.restore_watches();
                    self.note_watches(&outcome);
                }
                Err(RecvTimeoutError::Timeout) => {
                    if pinged.elapsed() > PING_INTERVAL
                        || !self.client.is_silent_for(Duration::from_millis(1))
                    {
                        self.check_connection();
                        pinged = Instant::now();
                    }
                }
            }
        }
    }

    fn reconnect_pause(&mut self) -> Duration {
        Duration::from_millis(self.dice.below(1000) as u64)
    }

    fn note_watches(&self, outcome: &Result<(), Closed>) {
        let mut fate = self.fate();
        fate.is_settled = outcome.is_ok();
        fate.refusals += usize::from(outcome.is_err());
    }

    fn check_connection(&mut self) {
        if self.ping().is_err() {
            let mut fate = self.fate();
            fate.is_settled = false;
            fate.evictions += 1;
        }
    }

    fn ping(&mut self) -> Result<(), Closed> {
        self.client.submit_as(Xid::PING, OpCode::Ping.to_i32(), &[]);
        self.expect_reply(0)
    }

    fn set_watches(&mut self, paths: Vec<String>) -> Result<(), Closed> {
        for batch in paths.chunks(100) {
            batch
                .iter()
                .for_each(|path| _ = self.client.submit(OpCode::Exists, &client::path_watch(path, true)));
            for path in batch {
                self.expect_reply(ErrorCode::NO_NODE.0)?;
                self.paths.push(path.clone());
            }
        }
        self.ping()
    }

    fn restore_watches(&mut self) -> Result<(), Closed> {
        let since = self.client.last_zxid;
        self.client = match self.client.again(self.address) {
            Ok(client) => client,
            Err(Refusal::Closed) => return Err(Closed),
            Err(Refusal::Expired) => panic!("a watcher's session has expired"),
        };
        let longest = self.paths.iter().map(String::len).fold(1, usize::max);
        let batches = self.paths.chunks(SET_WATCHES_BYTES / longest);
        let count = batches.len();
        for batch in batches {
            let body = client::set_watches(since, [&[], batch, &[]]);
            self.client.submit_as(Xid::SET_WATCHES, OpCode::SetWatches.to_i32(), &body);
        }
        (0..count).try_for_each(|_| self.expect_reply(0))?;
        self.ping()
    }

    /// Sends what was submitted, and reads up to the next reply, which must have the error `code`.
    fn expect_reply(&mut self, code: i32) -> Result<(), Closed> {
        self.client.flush().map_err(|_| Closed)?;
        loop {
            match self.client.try_next().expect("a watcher gets no reply").ok_or(Closed)? {
                Incoming::Reply { err, .. } => {
                    assert_eq!(err, code, "a watch fails with an error code");
                    return Ok(());
                }
                Incoming::Event { path, .. } => {
                    self.paths.retain(|watched| *watched != path);
                    self.fate().events.push(path);
                }
            }
        }
    }
}
