//! A bystander: a client that reads and writes a little while a scene runs, and must keep its session and its connection. It also
//! watches the size of its server.

use super::{QUOTA_EXCEEDED, TIMEOUT_MS};
use std::{
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread::JoinHandle,
    time::{Duration, Instant},
};
use support::{Server, process};

/// The memory of a process without mapped files, bytes.
pub fn anonymous_bytes(pid: u32) -> u64 {
    1024 * process::status_kib(pid, "RssAnon:").unwrap_or(0)
}

#[derive(Clone, Copy, Default)]
pub struct Seen {
    pub longest_read: Duration,
    pub longest_write: Duration,
    /// Writes that were refused for lack of memory.
    pub refusals: usize,
    pub first_bytes: u64,
    pub peak_bytes: u64,
}

impl Seen {
    pub fn grown_bytes(&self) -> u64 {
        self.peak_bytes - self.first_bytes
    }
}

pub struct Probe {
    stop: [Sender<()>; 2],
    client: JoinHandle<Seen>,
    peak: JoinHandle<u64>,
    first_bytes: u64,
}

/// Calls `step` a hundred times a second at most, until the sender is dropped.
fn repeat<T: Send + 'static>(
    mut state: T,
    mut step: impl FnMut(&mut T) + Send + 'static,
) -> (Sender<()>, JoinHandle<T>) {
    let (stop, stopped) = mpsc::channel();
    let thread = std::thread::spawn(move || {
        loop {
            let is_last = stopped.recv_timeout(Duration::from_millis(10)) != Err(RecvTimeoutError::Timeout);
            step(&mut state);
            if is_last {
                return state;
            }
        }
    });
    (stop, thread)
}

impl Probe {
    pub fn start(server: &Server) -> Self {
        let (mut client, pid) = (server.client(TIMEOUT_MS), server.pid());
        // The root is there when nothing can be created.
        let (stop_client, client) = repeat(Seen::default(), move |seen| {
            let begun = Instant::now();
            client.get("/", false).expect("the probe reads");
            let read = begun.elapsed();
            match client.set("/", b"", -1) {
                Err(QUOTA_EXCEEDED) => seen.refusals += 1,
                outcome => drop(outcome.expect("the probe writes")),
            }
            seen.longest_read = seen.longest_read.max(read);
            seen.longest_write = seen.longest_write.max(begun.elapsed() - read);
        });
        let first_bytes = anonymous_bytes(pid);
        let (stop_peak, peak) = repeat(first_bytes, move |peak| *peak = anonymous_bytes(pid).max(*peak));
        Self { stop: [stop_client, stop_peak], client, peak, first_bytes }
    }

    /// The size of its server when it started.
    pub fn first_bytes(&self) -> u64 {
        self.first_bytes
    }

    pub fn finish(self) -> Seen {
        drop(self.stop);
        let seen = self.client.join().expect("the probe keeps its session");
        Seen { first_bytes: self.first_bytes, peak_bytes: self.peak.join().expect("no panic"), ..seen }
    }
}
