//! Why a connection ended, and why a request failed.

use rustls::CertificateError;
use std::{io, time::Duration};
use zkfast_wire::{DecodeError, ErrorCode};

/// Why a connection could not be made, or ended.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectionError {
    /// The system or TLS reported an error: its kind and its text.
    #[error("{1}")]
    Io(io::ErrorKind, String),
    /// The server closed the connection.
    #[error("the server closed the connection")]
    Closed,
    /// The server sent nothing for too long.
    #[error("no reply within {:.1} s", waited.as_secs_f64())]
    Timeout {
        /// How long the client waited.
        waited: Duration,
        /// Bytes of an incomplete reply that had arrived.
        partial_bytes: usize,
    },
    /// The server sent something that is not the ZooKeeper protocol.
    #[error("not a ZooKeeper reply: {0}")]
    Protocol(String),
    /// The server replied to the handshake with this code. A read-only server without local sessions does
    /// that.
    #[error("the server opens no session: {0}")]
    NoSession(ErrorCode),
    /// The server no longer knows the session. The session is over.
    #[error("the session has expired")]
    SessionExpired,
    /// A SASL login failed or credentials were refused. The session is over.
    #[error("authentication failed: {0}")]
    AuthFailed(String),
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> Self {
        // rustls would print a custom verifier's error in its debug form.
        let text = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(CertificateError::Other(refusal))) => {
                refusal.0.to_string()
            }
            _ => error.to_string(),
        };
        Self::Io(error.kind(), text)
    }
}

impl From<DecodeError> for ConnectionError {
    fn from(error: DecodeError) -> Self {
        Self::Protocol(error.to_string())
    }
}

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The server replied with this code.
    #[error("the server replied {0}")]
    Refused(ErrorCode),
    /// The request was not sent, because no server would accept its path. The text is that of Apache's Java client.
    #[error("{0}")]
    InvalidPath(String),
    /// The connection ended before the reply arrived. A write may or may not have been applied.
    #[error("{0}")]
    Connection(ConnectionError),
    /// The request was not sent, because no server accepted the session: each address, and why.
    #[error("cannot connect to {}", attempts_text(.0))]
    Unreachable(Vec<(String, ConnectionError)>),
    /// The request was not sent, because the session is not connected or has ended.
    #[error("not connected")]
    NotConnected,
}

impl ClientError {
    /// The server's code, if the server replied.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(code) => Some(*code),
            _ => None,
        }
    }
}

impl From<DecodeError> for ClientError {
    fn from(error: DecodeError) -> Self {
        Self::Connection(error.into())
    }
}

fn attempts_text(attempts: &[(String, ConnectionError)]) -> String {
    let attempts: Vec<_> = attempts.iter().map(|(server, error)| format!("{server}: {error}")).collect();
    attempts.join("; ")
}
