//! Notifications for a service manager that names its socket in `NOTIFY_SOCKET` (sd_notify(3)).
//!
//! Ready means that the data is loaded and the ports are open. A member does not wait for a quorum, or `systemctl start` of the
//! first member would hang. Its role appears in `systemctl status`.
//!
//! The crate `sd-notify` supports no abstract socket and no send timeout, so this file sends the datagram itself.

use crate::metrics::MetricsRegistry;
use std::{
    ffi::{OsStr, OsString},
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// The time between two checks of the role.
const PERIOD: Duration = Duration::from_millis(500);
/// The timeout for a send while the manager's queue is full.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The thread that reports to the service manager, and the channel that stops it. `None` without a manager.
#[derive(Default)]
pub(super) struct Readiness(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Readiness {
    /// Reports that the server is ready once `listening` has a message, and from then on each change of its role.
    pub(super) fn report(registry: &Arc<MetricsRegistry>, listening: mpsc::Receiver<()>) -> Self {
        if manager_socket().is_none() {
            return Self(None);
        }
        let (registry, (stop, stopped)) = (Arc::clone(registry), mpsc::channel());
        let updates = thread::Builder::new().name("systemd".to_owned()).spawn(move || {
            while listening.recv_timeout(PERIOD).is_err() {
                notify("STATUS=Waiting for the quorum and election ports: see the log");
                if stopped.recv_timeout(PERIOD) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
            let mut shown = status(&registry);
            if !notify(&format!("READY=1\nSTATUS={shown}")) {
                return;
            }
            while stopped.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                let now = status(&registry);
                if now != shown {
                    notify(&format!("STATUS={now}"));
                    shown = now;
                }
            }
        });
        if let Err(error) = &updates {
            log::warn!(
                "Cannot spawn a thread ({error}): systemd does not learn that this server is ready, and will restart it."
            );
        }
        Self(updates.ok().map(|thread| (stop, thread)))
    }

    /// Reports that the server stops. If it `restarts` in this process, STOPPING is not sent: systemd would kill it after its
    /// timeout.
    pub(super) fn end(self, restarts: bool) {
        if let Some((stop, thread)) = self.0 {
            drop(stop);
            // The join cannot fail, because a panic aborts the process.
            let _ = thread.join();
        }
        notify(match restarts {
            true => "STATUS=Restarting with the restored state",
            false => "STOPPING=1\nSTATUS=Stopping",
        });
    }
}

fn status(registry: &MetricsRegistry) -> String {
    match registry.server_state() {
        "looking" => "No quorum: looking for a leader".to_owned(),
        role => format!("Mode: {role}"),
    }
}

fn manager_socket() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty())
}

/// Sends a message to the service manager. Returns false if there is none, or the send fails.
fn notify(message: &str) -> bool {
    let Some(socket) = manager_socket() else { return false };
    let sent = send(&socket, message).inspect_err(|error| {
        log::warn!(
            "Cannot notify the service manager at {}: {error}. It may stop this server as one that did not start. Check \
             NOTIFY_SOCKET.",
            socket.display()
        )
    });
    sent.is_ok()
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(message.as_bytes(), &address).map(drop)
}
