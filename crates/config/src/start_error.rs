//! The error with which a start or a command fails: the problem, a fix for the operator, and the exit code.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use crate::{ConfigError, error::legible};

/// A startup error with its cause and a suggested fix. Printed on standard error; the process then ends with
/// [`StartError::exit_code`].
#[derive(Debug, thiserror::Error)]
#[error("{}.{}{fix}", legible(self.what.trim_end_matches('.')), if self.fix.is_empty() { "" } else { " " })]
pub struct StartError {
    what: String,
    fix: String,
    code: u8,
}

// The exit codes that Apache's scripts and supervisors know (rows O6 and Q17, `ExitCode`).
const EXIT_CODE_UNEXPECTED: u8 = 1;
const EXIT_CODE_OF_CONFIGURATION: u8 = 2;
const EXIT_CODE_OF_DATA_DIRECTORY: u8 = 3;
/// A port of the ensemble cannot be bound.
pub const EXIT_CODE_OF_PORTS: u8 = 14;

impl StartError {
    /// `what` is the problem and its cause, without a full stop; `fix` is in whole sentences.
    pub fn new(what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { what: what.into(), fix: fix.into(), code: EXIT_CODE_UNEXPECTED }
    }

    pub fn configuration(what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { code: EXIT_CODE_OF_CONFIGURATION, ..Self::new(what, fix) }
    }

    pub fn data_directory(what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { code: EXIT_CODE_OF_DATA_DIRECTORY, ..Self::new(what, fix) }
    }

    /// A port for the other servers of the ensemble cannot be bound. `what` names the port and the cause.
    pub fn quorum_port(what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { code: EXIT_CODE_OF_PORTS, ..Self::new(what, fix) }
    }

    pub fn exit_code(&self) -> u8 {
        self.code
    }

    pub fn into_parts(self) -> (String, String) {
        (self.what, self.fix)
    }

    /// The handling of SIGTERM and SIGINT cannot be set up.
    pub fn signals(error: io::Error) -> Self {
        Self::new(format!("cannot wait for signals: {error}"), "Check the limit on open files (ulimit -n).")
    }

    /// An eventfd or an epoll instance cannot be created.
    pub fn descriptors(error: io::Error) -> Self {
        Self::new(
            format!("cannot create an eventfd or epoll instance: {error}"),
            "Raise the limit on open files (ulimit -n, or LimitNOFILE= of its service).",
        )
    }

    /// A thread did not start, or ended with an error.
    pub fn thread(error: impl fmt::Display) -> Self {
        Self::new(
            format!("a thread failed: {error}"),
            "If resources are unavailable, raise the limit on processes (ulimit -u, or TasksMax= of its service).",
        )
    }

    /// A client port cannot be bound. `is_secure` is true for `secureClientPort`.
    pub fn listen(address: SocketAddr, is_secure: bool, error: io::Error) -> Self {
        let port = address.port();
        let (port_key, host_key) = match is_secure {
            false => ("--client-port or clientPort", "--client-address or clientPortAddress"),
            true => ("secureClientPort", "secureClientPortAddress"),
        };
        let what = match error.kind() {
            io::ErrorKind::AddrInUse => format!("port {port} is taken: something else listens on {address}"),
            io::ErrorKind::AddrNotAvailable => format!("{} is not an address of this machine", address.ip()),
            io::ErrorKind::PermissionDenied => format!("not allowed to listen on {address}"),
            _ => format!("cannot listen on {address}: {error}"),
        };
        let fix = match error.kind() {
            io::ErrorKind::AddrInUse => format!(
                "Find the process with: ss -ltnp 'sport = :{port}'. Stop it, or choose another port with {port_key}."
            ),
            io::ErrorKind::AddrNotAvailable => {
                format!("Choose one of those that `ip address` shows, or 0.0.0.0 for all, with {host_key}.")
            }
            io::ErrorKind::PermissionDenied if port < 1024 => {
                "Ports below 1024 need the capability CAP_NET_BIND_SERVICE; 2181 is ZooKeeper's usual port."
                    .to_owned()
            }
            _ => format!("Check {host_key}, and {port_key}."),
        };
        Self::new(what, fix)
    }
}

impl From<ConfigError> for StartError {
    fn from(error: ConfigError) -> Self {
        Self::configuration(error.located(), error.fix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_says_what_why_and_what_to_do() {
        let listen = |kind: io::ErrorKind, address: &str| {
            StartError::listen(address.parse().expect("address"), false, kind.into()).to_string()
        };
        let taken = listen(io::ErrorKind::AddrInUse, "127.0.0.1:2181");
        assert!(
            taken.contains("port 2181 is taken")
                && taken.contains("ss -ltnp")
                && taken.contains("--client-port")
        );
        assert!(
            listen(io::ErrorKind::AddrNotAvailable, "10.1.2.3:2181")
                .contains("not an address of this machine")
        );
        assert!(listen(io::ErrorKind::PermissionDenied, "127.0.0.1:80").contains("CAP_NET_BIND_SERVICE"));
        let config = ConfigError::new("dataDir is not set", "Add it.").at(Some("zoo.cfg".as_ref()), Some(3));
        assert_eq!(StartError::from(config.clone()).to_string(), "zoo.cfg:3: dataDir is not set. Add it.");
        assert_eq!(StartError::from(config).exit_code(), 2);
        assert_eq!(StartError::new("a lock is held.", "").to_string(), "a lock is held.");
    }
}
