//! The server's side of `zkfast start`: it leaves the terminal's session, and reports its progress.

use std::{
    io::{self, Write},
    sync::mpsc,
};

/// The server prints one line on standard output when it has loaded its data and bound its client ports, and
/// another when it has bound all ports.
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

/// Tells `zkfast start` that the server has its data, and that it is up once `listening` has a message.
pub fn announce(is_detached: bool, listening: Option<mpsc::Receiver<()>>) {
    let Some(listening) = listening.filter(|_| is_detached) else { return };
    let say = |word: &str| {
        // `start` shows the warnings that were logged so far. It may not be waiting any more.
        log::logger().flush();
        let _ = writeln!(io::stdout(), "{word}");
    };
    if listening.try_recv().is_ok() {
        return say(STARTED);
    }
    say(LOADED);
    // The main thread must be free for signals meanwhile. Without a thread `start` says that the server is still starting.
    let _ = std::thread::Builder::new()
        .name("announce".to_owned())
        .spawn(move || listening.recv().map(|()| say(STARTED)));
}
