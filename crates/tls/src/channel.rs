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

/// The valid content types of a record, from change_cipher_spec to heartbeat.
const CONTENT_TYPES: std::ops::RangeInclusive<u8> = 20..=24;

/// Bytes of the longest record (RFC 8446, 5.2; RFC 5246, 6.2.3).
pub(crate) const RECORD_BYTES_MAX: usize = HEADER_BYTES + (16 << 10) + 2048;

/// The most plaintext bytes that are encrypted for one send.
pub(crate) const PLAIN_BYTES_MAX: usize = 64 << 10;

/// The size of these bytes after encryption: at most five records, each with header, nonce and tag, and up to
/// two TLS control messages.
pub(crate) const ENCRYPTED_BYTES_MAX: usize = PLAIN_BYTES_MAX + 2048;

/// The stage of a TLS connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ChannelState {
    /// The handshake needs more data from the peer.
    Handshaking,
    /// Both sides may send application data.
    Open,
    /// The peer has sent close_notify.
    Closed,
}

/// Returns the server's configuration with one group for the key exchange, or with all.
type Configure = Box<dyn Fn(Option<NamedGroup>) -> Arc<ServerConfig> + Send + Sync>;

/// A connection's TLS state and buffers.
pub(crate) struct Channel {
    connection: Connection,
    /// Set on the server side until the ClientHello is complete. `connection` is unused until then.
    configure: Option<Configure>,
    /// Holds the reason if the peer's certificate is refused. Dropped after the handshake.
    verifier: Option<Arc<Verifier>>,
    /// Received bytes of an incomplete record or ClientHello; shorter than [`RECORD_BYTES_MAX`].
    partial: Vec<u8>,
    /// The data that the peer sent right after its handshake.
    early: Vec<u8>,
    /// Encrypted bytes that the socket has not accepted yet.
    pub(crate) unsent: Vec<u8>,
    /// Set if each message must end a record.
    pub(crate) messages: Option<MessageCursor>,
    pub(crate) state: ChannelState,
    /// The error that ended the decryption, for the log.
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
        // No limit is needed: `encrypt` passes rustls a bounded piece, and takes all its output at once.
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
            state: ChannelState::Handshaking,
            failure: None,
        }
    }

    /// The server side of a channel, whose group for the key exchange depends on the ClientHello.
    pub(crate) fn accepting(configure: Configure, verifier: Option<Arc<Verifier>>) -> Result<Self, Error> {
        let connection = ServerConnection::new(configure(None))?.into();
        Ok(Self { configure: Some(configure), ..Self::new(connection, verifier) })
    }

    /// The peer's verified certificate, if it has presented one.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.connection.peer_certificates()?.first()
    }

    /// Continues the handshake with the received bytes. The output to send is in `unsent`, also after an error.
    pub(crate) fn handshake(&mut self, received: &[u8]) -> Result<ChannelState, Error> {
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
        let decrypted = self.decrypt(&records, |bytes| early.extend_from_slice(bytes));
        self.early = early;
        match (decrypted, &self.verifier) {
            (Err(error), Some(verifier)) => return Err(verifier.explain(error)),
            (decrypted, _) => decrypted?,
        }
        if self.state != ChannelState::Handshaking {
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
    pub(crate) fn decrypt(&mut self, incoming: &[u8], take: impl FnMut(&[u8])) -> Result<(), Error> {
        let decrypted = match whole_records(incoming) {
            Some(length) => {
                self.partial = incoming[length..].to_vec();
                self.feed(&incoming[..length], take)
            }
            // rustls detects the same error and generates the alert.
            None => self.feed(incoming, take).and(Err(InvalidMessage::InvalidContentType.into())),
        };
        while self.connection.wants_write() {
            self.connection.write_tls(&mut self.unsent).map_err(to_tls_error)?;
        }
        decrypted
    }

    fn feed(&mut self, mut records: &[u8], mut take: impl FnMut(&[u8])) -> Result<(), Error> {
        while !records.is_empty() && self.state != ChannelState::Closed {
            // `read_tls` fails only if the buffer of rustls is full.
            self.connection.read_tls(&mut records).map_err(|_| InvalidMessage::HandshakePayloadTooLarge)?;
            let progress = self.connection.process_new_packets()?;
            let (mut reader, mut left) = (self.connection.reader(), progress.plaintext_bytes_to_read());
            while left > 0 {
                let bytes = reader.fill_buf().map_err(to_tls_error)?;
                let count = bytes.len();
                take(bytes);
                reader.consume(count);
                left -= count;
            }
            if progress.peer_has_closed() {
                self.state = ChannelState::Closed;
            } else if self.state == ChannelState::Handshaking && !self.connection.is_handshaking() {
                self.state = ChannelState::Open;
            }
        }
        // A close_notify during the handshake must not count as a completed handshake.
        match self.state == ChannelState::Closed && self.connection.is_handshaking() {
            true => Err(Error::HandshakeNotComplete),
            false => Ok(()),
        }
    }

    /// Encrypts the start of `bytes` into `out` of size [`ENCRYPTED_BYTES_MAX`]. Returns the plain and the
    /// encrypted length.
    pub(crate) fn encrypt(&mut self, bytes: &[u8], out: &mut [u8]) -> Result<(usize, usize), Error> {
        let (mut taken, mut encrypted) = (0, 0);
        while taken < bytes.len() && encrypted < PLAIN_BYTES_MAX {
            let piece = &bytes[taken..bytes.len().min(taken + PLAIN_BYTES_MAX - encrypted)];
            let count = self.messages.as_mut().map_or(piece.len(), |messages| messages.advance(piece));
            // Each write ends a record.
            self.connection.writer().write_all(&piece[..count]).map_err(to_tls_error)?;
            taken += count;
            encrypted += self.take_encrypted(&mut out[encrypted..])?;
        }
        Ok((taken, encrypted))
    }

    /// Encrypts the final close_notify alert.
    pub(crate) fn encrypt_close_notify(&mut self, out: &mut [u8]) -> Result<usize, Error> {
        self.connection.send_close_notify();
        self.take_encrypted(out)
    }

    fn take_encrypted(&mut self, mut out: &mut [u8]) -> Result<usize, Error> {
        let mut count = 0;
        while self.connection.wants_write() {
            if out.is_empty() {
                return Err(Error::EncryptError);
            }
            count += self.connection.write_tls(&mut out).map_err(to_tls_error)?;
        }
        Ok(count)
    }
}

fn to_tls_error(error: io::Error) -> Error {
    Error::General(error.to_string())
}

/// How many of the first bytes are whole records; `None` if a header is impossible, so that waiting for more is of no use.
fn whole_records(bytes: &[u8]) -> Option<usize> {
    let mut end = 0;
    while let [kind, _, _, high, low, ..] = bytes[end..] {
        let length = HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
        if length > RECORD_BYTES_MAX || !CONTENT_TYPES.contains(&kind) {
            return None;
        }
        if length > bytes.len() - end {
            break;
        }
        end += length;
    }
    Some(end)
}
