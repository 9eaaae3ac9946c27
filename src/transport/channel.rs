//! The TLS side of a stream: records in and out of bytes, by rustls. No socket is known here.
//!
//! Records are opened in the caller's buffer and sealed into another one, so a connection that is idle holds no buffer of its own.

use rustls::{
    ClientConfig, Error, ServerConfig,
    client::UnbufferedClientConnection,
    pki_types::CertificateDer,
    server::UnbufferedServerConnection,
    unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus},
};
use std::{fmt, net::IpAddr, sync::Arc};

/// Bytes of the longest record (RFC 8446, 5.2; RFC 5246, 6.2.3).
pub(super) const RECORD_BYTES_MAX: usize = 5 + (16 << 10) + 2048;

/// Bytes of a message of the handshake that may come before it is whole: a client's chain of certificates.
const FLIGHT_BYTES_MAX: usize = 128 << 10;

/// Plain bytes that are sealed at a time.
pub(super) const SEALED_AT_ONCE: usize = 64 << 10;

/// What these take when they are sealed: five records at most, with head, nonce and tag, and a message or two of TLS itself.
pub(super) const SEALED_BYTES_MAX: usize = SEALED_AT_ONCE + 2048;

/// How far a connection has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ChannelState {
    /// It waits for more of the other side's handshake.
    Shaking,
    /// Both may speak.
    Open,
    /// The other side has said that it sends no more.
    Over,
}

/// Which end of a connection this is.
enum End {
    Called(UnbufferedServerConnection),
    Calling(UnbufferedClientConnection),
}

/// Does the same with either end: rustls gives both the same methods, and no trait for them.
macro_rules! either {
    ($end:expr, |$connection:ident| $body:expr) => {
        match $end {
            End::Called($connection) => $body,
            End::Calling($connection) => $body,
        }
    };
}

/// A connection's keys and what is under way.
pub(super) struct Channel {
    end: End,
    /// What came and makes no whole record yet.
    partial: Vec<u8>,
    /// What the other side said right behind its handshake.
    early: Vec<u8>,
    /// Sealed, and not yet taken by the socket.
    pub(super) unsent: Vec<u8>,
    pub(super) state: ChannelState,
    /// Why records could not be opened, for whoever wants to tell.
    pub(super) failure: Option<Error>,
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Channel({:?})", self.state)
    }
}

impl Channel {
    /// A server's side, before the first byte.
    pub(super) fn accept(config: Arc<ServerConfig>) -> Result<Self, Error> {
        Ok(Self::new(End::Called(UnbufferedServerConnection::new(config)?)))
    }

    /// The side that has called `address`. It speaks first: shake hands with nothing.
    pub(super) fn call(config: Arc<ClientConfig>, address: IpAddr) -> Result<Self, Error> {
        Ok(Self::new(End::Calling(UnbufferedClientConnection::new(config, address.into())?)))
    }

    fn new(end: End) -> Self {
        let (partial, early, unsent) = Default::default();
        Self { end, partial, early, unsent, state: ChannelState::Shaking, failure: None }
    }

    /// The other side's certificate, if it has shown one, which was accepted.
    pub(super) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        either!(&self.end, |connection| connection.peer_certificates()?.first())
    }

    /// Goes on with the handshake with what has come. What is to be sent for it lies in `unsent`, also after an error.
    pub(super) fn shake(&mut self, received: &[u8]) -> Result<ChannelState, Error> {
        self.partial.extend_from_slice(received);
        if self.partial.len() > FLIGHT_BYTES_MAX {
            return Err(Error::General("a message of the handshake is too long".to_owned()));
        }
        let mut records = std::mem::take(&mut self.partial);
        let mut early = std::mem::take(&mut self.early);
        let opened = self.open(&mut records, |bytes| early.extend_from_slice(bytes));
        self.early = early;
        opened.map(|()| self.state)
    }

    /// What the other side said right behind its handshake, once. `buffer` is longer than a flight of it.
    pub(super) fn take_early(&mut self, buffer: &mut [u8]) -> usize {
        let early = std::mem::take(&mut self.early);
        let (now, later) = early.split_at(early.len().min(buffer.len()));
        buffer[..now.len()].copy_from_slice(now);
        self.early = later.to_vec();
        now.len()
    }

    /// Whether the other side has said something that nobody took yet.
    pub(super) fn has_early(&self) -> bool {
        !self.early.is_empty()
    }

    /// Puts the begin of a record that came before in front of `buffer`; how long it is.
    pub(super) fn restore(&mut self, buffer: &mut [u8]) -> usize {
        let partial = std::mem::take(&mut self.partial);
        buffer[..partial.len()].copy_from_slice(&partial);
        partial.len()
    }

    /// Opens the records in `incoming` and gives `take` what was in them. The begin of another one is kept. What TLS itself has
    /// to say lies in `unsent` then, also after an error.
    pub(super) fn open(&mut self, incoming: &mut [u8], mut take: impl FnMut(&[u8])) -> Result<(), Error> {
        let mut start = 0;
        either!(&mut self.end, |connection| loop {
            let UnbufferedStatus { mut discard, state } =
                connection.process_tls_records(&mut incoming[start..]);
            let is_last = match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record?;
                        discard += record.discard;
                        take(record.payload);
                    }
                    false
                }
                Ok(ConnectionState::EncodeTlsData(mut message)) => {
                    append(&mut self.unsent, |room| match message.encode(room) {
                        Ok(count) => Ok(count),
                        Err(EncodeError::InsufficientSize(wanted)) => Err(wanted.required_size),
                        Err(EncodeError::AlreadyEncoded) => Ok(0),
                    });
                    false
                }
                Ok(ConnectionState::TransmitTlsData(message)) => {
                    // It leaves in its order, ahead of all that is sealed from now on.
                    message.done();
                    false
                }
                Ok(ConnectionState::PeerClosed) => {
                    self.state = ChannelState::Over;
                    false
                }
                Ok(ConnectionState::BlockedHandshake | ConnectionState::Closed) => true,
                Ok(ConnectionState::WriteTraffic(_)) => {
                    if self.state == ChannelState::Shaking {
                        self.state = ChannelState::Open;
                    }
                    true
                }
                // Early data is not asked for, and other states are for other ways to use rustls.
                Ok(state) => return Err(Error::General(format!("unexpected: {state:?}"))),
                Err(error) => {
                    self.explain();
                    return Err(error);
                }
            };
            start += discard;
            if is_last {
                self.partial = incoming[start..].to_vec();
                return Ok(());
            }
        })
    }

    /// After an error: takes the alert that tells the other side of it.
    fn explain(&mut self) {
        either!(&mut self.end, |connection| if let Ok(ConnectionState::EncodeTlsData(mut alert)) =
            connection.process_tls_records(&mut []).state
        {
            append(&mut self.unsent, |room| match alert.encode(room) {
                Err(EncodeError::InsufficientSize(wanted)) => Err(wanted.required_size),
                other => Ok(other.unwrap_or(0)),
            });
        });
    }

    /// Seals `bytes`, [`SEALED_AT_ONCE`] at most, into `room`, which has [`SEALED_BYTES_MAX`]. How many bytes that makes.
    pub(super) fn seal(&mut self, bytes: &[u8], room: &mut [u8]) -> Result<usize, Error> {
        either!(&mut self.end, |connection| match connection.process_tls_records(&mut []).state? {
            ConnectionState::WriteTraffic(mut traffic) => traffic.encrypt(bytes, room).map_err(refused),
            state => Err(Error::General(format!("nothing can be sent: {state:?}"))),
        })
    }

    /// Seals the last message: nothing follows.
    pub(super) fn seal_end(&mut self, room: &mut [u8]) -> Result<usize, Error> {
        either!(&mut self.end, |connection| match connection.process_tls_records(&mut []).state? {
            ConnectionState::WriteTraffic(mut traffic) => traffic.queue_close_notify(room).map_err(refused),
            _ => Ok(0),
        })
    }
}

fn refused(error: EncryptError) -> Error {
    Error::General(error.to_string())
}

/// Lets `write` write behind `bytes`. It says how many bytes it wrote, or how many it needs.
fn append(bytes: &mut Vec<u8>, mut write: impl FnMut(&mut [u8]) -> Result<usize, usize>) {
    let end = bytes.len();
    let mut room = 0;
    while let Err(needed) = write(&mut bytes[end..]).map(|written| room = written) {
        assert!(needed > bytes.len() - end, "there was room enough");
        bytes.resize(end + needed, 0);
    }
    bytes.truncate(end + room);
}
