//! The trace of a repeated run: the servers' log lines and packets, each with its time and server.

use log::{LevelFilter, Log, Metadata, Record};
use std::{
    cell::{Cell, RefCell},
    fmt::Debug,
};

thread_local! {
    static NOW: Cell<(u64, usize)> = const { Cell::new((0, 0)) };
    static SAID: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

struct Teller;

/// Sets the server and the time for the following lines.
pub fn note(now_ms: u64, server: usize) {
    NOW.set((now_ms, server));
}

/// Traces a message to another server or to a client.
pub fn says(what: &impl Debug) {
    SAID.with_borrow_mut(|said| {
        said.iter_mut().for_each(|said| said.push(format!("{:?} {what:?}", NOW.get())))
    });
}

/// All that servers send during a run, and when.
pub fn overheard(run: impl FnOnce()) -> Vec<String> {
    SAID.set(Some(Vec::new()));
    run();
    SAID.take().expect("set above")
}

/// Starts tracing log lines, and also packets if that is requested.
pub fn tell() {
    // Tracing is on already.
    let _ = log::set_logger(&Teller);
    let with_packets = std::env::var_os("ZKFAST_TURNS_PACKETS").is_some();
    log::set_max_level(if with_packets { LevelFilter::Debug } else { LevelFilter::Info });
}

impl Log for Teller {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let (now_ms, server) = NOW.get();
        println!("{:>9} ms, server {}: {}", now_ms, server + 1, record.args());
    }

    fn flush(&self) {}
}
