//! What the servers say while a run is told again: their log lines and what they send, with the time and the server.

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

/// It is this server's turn, at this time.
pub fn note(now_ms: u64, server: usize) {
    NOW.set((now_ms, server));
}

/// The server sends this to another one, or to a client.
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

/// From now on every line is told; and each packet, if somebody asks for that.
pub fn tell() {
    // Somebody tells already.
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
