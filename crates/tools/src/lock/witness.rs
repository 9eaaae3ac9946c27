//! Distinguishes a signal to `zkfast lock` alone (the *front* process) from a signal to the whole job, such
//! as Ctrl-C or systemd's stop. Only the first kind is forwarded to the command.
//!
//! The command receives the second kind itself, and many programs skip their cleanup at a second signal. A
//! signal does not name its target. So the *witness*, an idle process in the same process group, reports
//! whether it has received the signal too.

use super::processes::SignalInbox;
use rustix::process::Signal;
use std::{
    ffi::CString,
    io::{self, Read, Write},
    net::Shutdown,
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::CommandExt},
    },
    process::{Child, Stdio},
    time::Duration,
};
use zkfast_host::launch::program::this_program;

/// The name in `ps`. It lacks "zkfast", so that a signal sent by that name is passed on.
const NAME: &str = "lock-witness";
/// How long the witness waits for a signal, because systemd signals the processes of a service one by one.
const SPREAD_TIME: Duration = Duration::from_millis(50);
/// Without a reply in this time, the signal is passed on.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The front's connection to the witness.
pub(super) struct SignalWitness {
    process: Child,
    link: UnixStream,
}

impl SignalWitness {
    /// Call this with the signals blocked, so that the new process loses none while it starts.
    pub(super) fn start() -> io::Result<Self> {
        let (link, other_end) = UnixStream::pair()?;
        link.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let mut command = this_program();
        command.arg0(NAME).args(["lock", "/", "--witness", "--", "-"]);
        command.stdin(OwnedFd::from(other_end.try_clone()?));
        command.stdout(OwnedFd::from(other_end)).stderr(Stdio::null());
        Ok(Self { process: command.spawn()?, link })
    }

    pub(super) fn has_received(&mut self, signal: Signal) -> bool {
        let mut reply = [0];
        let exchange = self.link.write_all(&[number(signal)]).and_then(|()| self.link.read_exact(&mut reply));
        if exchange.is_err() {
            // A late reply must not be taken for that of the next signal.
            let _ = self.link.shutdown(Shutdown::Both);
        }
        reply == [1]
    }
}

impl Drop for SignalWitness {
    fn drop(&mut self) {
        // The PID of a witness that the front has already reaped may belong to another process.
        if let Ok(None) = self.process.try_wait() {
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
    }
}

fn number(signal: Signal) -> u8 {
    signal.as_raw() as u8
}

/// The witness process. It replies to each signal number on stdin, until the front has ended.
pub(super) fn run() -> io::Result<u8> {
    rustix::thread::set_name(&CString::new(NAME)?)?;
    let inbox = SignalInbox::open()?;
    let mut is_pending = [false; 256];
    for request in io::stdin().lock().bytes() {
        for received in inbox.wait(SPREAD_TIME) {
            is_pending[usize::from(number(received.signal))] = true;
        }
        let was_received = std::mem::take(&mut is_pending[usize::from(request?)]);
        io::stdout().write_all(&[was_received.into()])?;
        io::stdout().flush()?;
    }
    Ok(0)
}
