//! The TLS layer of a stream: encrypts and decrypts records with rustls. It does no socket I/O.
//!
//! rustls is given whole records only. So the plaintext of one call is never longer than its input, and fits the caller's buffer.
//! Handshake messages that span records are joined by rustls, in a buffer of its own of 64 KiB at most.

use crate::{hello::choose_group, messages::MessageCursor, verifier::Verifier};
use rustls::{
    Connection, Error, InvalidMessage, NamedGroup, ServerConfig, ServerConnection, pki_types::CertificateDer,
};
use std::{
    fmt,
    io::{self, BufRead, Write},
    sync::Arc,
    task::Poll,
};

/// Bytes of a record's header: content type, version, length.
const HEADER_BYTES: usize = 5;

/// Bytes of the longest record (RFC 8446, 5.2; RFC 5246, 6.2.3).
pub(crate) const RECORD_BYTES_MAX: usize = HEADER_BYTES + (16 << 10) + 2048;

/// The most plain bytes that are sealed for one send.
pub(crate) const SEALED_AT_ONCE: usize = 64 << 10;

/// The size of these bytes after encryption: five records at most, with head, nonce and tag, and a message or two of TLS
/// itself.
pub(crate) const SEALED_BYTES_MAX: usize = SEALED_AT_ONCE + 2048;

/// How far a connection has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ChannelState {
    /// The handshake needs more data from the peer.
    Shaking,
    /// Both sides may send application data.
    Open,
    /// The peer has sent close_notify.
    Over,
}

/// Returns the server's configuration with one group for the key exchange, or with all.
type Configure = Box<dyn Fn(Option<NamedGroup>) -> Arc<ServerConfig> + Send + Sync>;

/// A connection's TLS state and buffers.
pub(crate) struct Channel {
    connection: Connection,
    /// Set on the server side until the ClientHello is complete. `connection` is unused until then.
    configure: Option<Configure>,
    /// Knows why the peer's certificate was refused; kept until the handshake is over.
    verifier: Option<Arc<Verifier>>,
    /// Received bytes of an incomplete record or ClientHello; shorter than [`RECORD_BYTES_MAX`].
    partial: Vec<u8>,
    /// The data that the peer sent right after its handshake.
    early: Vec<u8>,
    /// Sealed, and not yet taken by the socket.
    pub(crate) unsent: Vec<u8>,
    /// Set if each message must end a record.
    pub(crate) messages: Option<MessageCursor>,
    pub(crate) state: ChannelState,
    /// Why records could not be opened, for the log.
    pub(crate) failure: Option<Error>,
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Channel({:?})", self.state)
    }
}

impl Channel {
    /// A channel before its first byte.
    pub(crate) fn new(mut connection: Connection, verifier: Option<Arc<Verifier>>) -> Self {
        // `seal` is given a bounded piece, and takes all of it out again.
        connection.set_buffer_limit(None);
        let (partial, early, unsent, messages) = Default::default();
        Self {
            connection,
            configure: None,
            verifier,
            partial,
            early,
            unsent,
            messages,
            state: ChannelState::Shaking,
            failure: None,
        }
    }

    /// The server side of a channel, whose group for the key exchange depends on the ClientHello.
    pub(crate) fn accepting(configure: Configure, verifier: Option<Arc<Verifier>>) -> Result<Self, Error> {
        let connection = ServerConnection::new(configure(None))?.into();
        Ok(Self { configure: Some(configure), ..Self::new(connection, verifier) })
    }

    /// The other side's certificate, if it has shown one, which was accepted.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.connection.peer_certificates()?.first()
    }

    /// Continues the handshake with the received bytes. The output to send is in `unsent`, also after an error.
    pub(crate) fn shake(&mut self, received: &[u8]) -> Result<ChannelState, Error> {
        let mut records = std::mem::take(&mut self.partial);
        records.extend_from_slice(received);
        if let Some(configure) = &self.configure {
            let Poll::Ready(group) = choose_group(&records) else {
                self.partial = records;
                return Ok(self.state);
            };
            *self = Self::new(ServerConnection::new(configure(group))?.into(), self.verifier.take());
        }
        let mut early = std::mem::take(&mut self.early);
        let opened = self.open(&records, |bytes| early.extend_from_slice(bytes));
        self.early = early;
        match (opened, &self.verifier) {
            (Err(error), Some(verifier)) => return Err(verifier.explain(error)),
            (opened, _) => opened?,
        }
        if self.state != ChannelState::Shaking {
            self.verifier = None;
        }
        Ok(self.state)
    }

    /// Returns, once, the data that the peer sent right after its handshake.
    pub(crate) fn take_early(&mut self, buffer: &mut [u8]) -> usize {
        let early = std::mem::take(&mut self.early);
        let (now, later) = early.split_at(early.len().min(buffer.len()));
        buffer[..now.len()].copy_from_slice(now);
        self.early = later.to_vec();
        now.len()
    }

    /// Whether data received right after the handshake is still unread.
    pub(crate) fn has_early(&self) -> bool {
        !self.early.is_empty()
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.partial.capacity() + self.early.capacity() + self.unsent.capacity()
    }

    /// Moves the saved partial record to the start of `buffer` and returns its length.
    pub(crate) fn restore(&mut self, buffer: &mut [u8]) -> usize {
        let partial = std::mem::take(&mut self.partial);
        buffer[..partial.len()].copy_from_slice(&partial);
        partial.len()
    }

    /// Decrypts the records in `incoming` and passes the plaintext to `take`. A trailing partial record is saved. TLS messages to
    /// send are left in `unsent`, also after an error.
    pub(crate) fn open(&mut self, incoming: &[u8], take: impl FnMut(&[u8])) -> Result<(), Error> {
        let opened = match whole_records(incoming) {
            Some(length) => {
                self.partial = incoming[length..].to_vec();
                self.feed(&incoming[..length], take)
            }
            // rustls detects the same error and generates the alert.
            None => self.feed(incoming, take).and(Err(InvalidMessage::InvalidContentType.into())),
        };
        while self.connection.wants_write() {
            self.connection.write_tls(&mut self.unsent).map_err(general)?;
        }
        opened
    }

    fn feed(&mut self, mut records: &[u8], mut take: impl FnMut(&[u8])) -> Result<(), Error> {
        while !records.is_empty() && self.state != ChannelState::Over {
            // It fails only where its buffer is full.
            self.connection.read_tls(&mut records).map_err(|_| InvalidMessage::HandshakePayloadTooLarge)?;
            let progress = self.connection.process_new_packets()?;
            let (mut reader, mut left) = (self.connection.reader(), progress.plaintext_bytes_to_read());
            while left > 0 {
                let bytes = reader.fill_buf().map_err(general)?;
                let count = bytes.len();
                take(bytes);
                reader.consume(count);
                left -= count;
            }
            if progress.peer_has_closed() {
                self.state = ChannelState::Over;
            } else if self.state == ChannelState::Shaking && !self.connection.is_handshaking() {
                self.state = ChannelState::Open;
            }
        }
        // A close_notify during the handshake must not count as a completed handshake.
        match self.state == ChannelState::Over && self.connection.is_handshaking() {
            true => Err(Error::HandshakeNotComplete),
            false => Ok(()),
        }
    }

    /// Encrypts the start of `bytes` into `room` of size [`SEALED_BYTES_MAX`]. Returns the plain and the encrypted length.
    pub(crate) fn seal(&mut self, bytes: &[u8], room: &mut [u8]) -> Result<(usize, usize), Error> {
        let (mut taken, mut sealed) = (0, 0);
        while taken < bytes.len() && sealed < SEALED_AT_ONCE {
            let piece = &bytes[taken..bytes.len().min(taken + SEALED_AT_ONCE - sealed)];
            let count = self.messages.as_mut().map_or(piece.len(), |messages| messages.advance(piece));
            // Each write ends a record.
            self.connection.writer().write_all(&piece[..count]).map_err(general)?;
            taken += count;
            sealed += self.take_sealed(&mut room[sealed..])?;
        }
        Ok((taken, sealed))
    }

    /// Encrypts the final close_notify alert.
    pub(crate) fn seal_end(&mut self, room: &mut [u8]) -> Result<usize, Error> {
        self.connection.send_close_notify();
        self.take_sealed(room)
    }

    fn take_sealed(&mut self, mut room: &mut [u8]) -> Result<usize, Error> {
        let mut count = 0;
        while self.connection.wants_write() {
            if room.is_empty() {
                return Err(Error::EncryptError);
            }
            count += self.connection.write_tls(&mut room).map_err(general)?;
        }
        Ok(count)
    }
}

fn general(error: io::Error) -> Error {
    Error::General(error.to_string())
}

/// How many of the first bytes are whole records; `None` if a header is impossible, so that waiting for more is of no use.
fn whole_records(bytes: &[u8]) -> Option<usize> {
    let mut end = 0;
    while let [kind, _, _, high, low, ..] = bytes[end..] {
        let length = HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
        if length > RECORD_BYTES_MAX || !(20..=24).contains(&kind) {
            return None;
        }
        if length > bytes.len() - end {
            break;
        }
        end += length;
    }
    Some(end)
}
