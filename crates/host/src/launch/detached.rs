//! The server's side of `zkfast start`: it leaves the terminal's session, and reports its progress.

use std::{
    io::{self, Write},
    sync::mpsc,
};

/// The server prints `LOADED` on standard output when it has loaded its data and bound its client ports, and
/// `STARTED` when it has bound all ports.
pub(crate) const LOADED: &str = "LOADED";
pub const STARTED: &str = "STARTED";

/// A larger log file is renamed with the suffix `.1`, by `zkfast start` or by the running server.
pub const OUTPUT_BYTES_MAX: u64 = 256 << 20;

/// Leaves the terminal's session, so that closing the terminal does not end this process.
pub fn detach() {
    if let Err(error) = rustix::process::setsid() {
        eprintln!("zkfast: cannot leave the terminal's session: {error}");
    }
}

/// Prints `LOADED` for `zkfast start`, and then `STARTED` once `listening` receives a message.
pub fn announce(is_detached: bool, listening: Option<mpsc::Receiver<()>>) {
    let Some(listening) = listening.filter(|_| is_detached) else { return };
    let report = |word: &str| {
        // `start` shows the warnings that were logged so far. It may not be waiting any more.
        log::logger().flush();
        let _ = writeln!(io::stdout(), "{word}");
    };
    if listening.try_recv().is_ok() {
        return report(STARTED);
    }
    report(LOADED);
    // The main thread must stay free to handle signals. If the thread cannot be spawned, `start` reports that
    // the server is still starting.
    let _ = std::thread::Builder::new()
        .name("announce".to_owned())
        .spawn(move || listening.recv().map(|()| report(STARTED)));
}
