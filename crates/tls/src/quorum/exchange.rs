//! A blocking exchange of messages on a connection that is not authenticated yet, under a single deadline.

use crate::SharedStream;
use std::{
    io,
    net::Shutdown,
    time::{Duration, Instant},
};
use zkfast_wire::DecodeError;

/// How long the peer has to read the final message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection, and the buffers for its first messages.
pub struct Exchange<'a> {
    /// The connection.
    pub stream: &'a SharedStream,
    /// Reads and writes fail after this time.
    pub deadline: Instant,
    /// The bytes that are received but not decoded yet. After the exchange, the connection's next user must
    /// take them.
    pub received: Vec<u8>,
    /// A read buffer of at least [`SharedStream::READ_BYTES_MIN`].
    pub scratch: &'a mut [u8],
}

impl Exchange<'_> {
    pub(crate) fn send(&self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_by(bytes, self.deadline)
    }

    /// Reads until `decode` returns a value and the number of bytes consumed. `decode` must limit how much input it waits for.
    pub(crate) fn receive<T>(
        &mut self,
        decode: impl Fn(&[u8]) -> Result<Option<(T, usize)>, DecodeError>,
    ) -> io::Result<T> {
        loop {
            if let Some((value, taken)) = decode(&self.received).map_err(io::Error::other)? {
                self.received.drain(..taken);
                return Ok(value);
            }
            match self.stream.read_by(self.scratch, self.deadline)? {
                0 => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection")),
                count => self.received.extend_from_slice(&self.scratch[..count]),
            }
        }
    }

    /// Shuts down the sending side and waits for the peer to close. Closing with unread input, such as Java's session ticket,
    /// would reset the connection and could lose the last message. Fails if the peer responds with a TLS alert.
    pub fn leave(&mut self) -> io::Result<()> {
        // This fails if the peer has already closed the connection.
        let _ = self.stream.socket().shutdown(Shutdown::Write);
        let deadline = self.deadline.min(Instant::now() + CLOSE_TIMEOUT);
        loop {
            match self.stream.read_by(self.scratch, deadline) {
                Ok(1..) => {}
                Err(error) if error.kind() == io::ErrorKind::Other => return Err(error),
                Ok(0) | Err(_) => return Ok(()),
            }
        }
    }
}
