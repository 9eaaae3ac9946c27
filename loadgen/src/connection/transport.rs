//! The byte stream of a link: plain text, TLS, or TLS with one record for each message.
//!
//! A client that encrypts each request separately makes the server decrypt many small records. The records of one flush still share
//! a system call, because a call for each would take CPU time from a server on the same machine.

use rustls::ClientConnection;
use std::{
    io::{self, IoSlice, Read, Write},
    net::TcpStream,
};
use zkfast_client::ClientStream;
use zkfast_wire::frame;

/// One write encrypts no further message after this many bytes, which bounds the ciphertext that waits for the socket.
const GATHER_BYTES: usize = 64 << 10;

/// One non-blocking connection. Each write must consist of whole frames if `record_per_message` is set.
#[derive(Debug)]
pub(crate) struct Transport<S = TcpStream> {
    stream: ClientStream<GatheringSocket<S>>,
    record_per_message: bool,
}

impl<S> Transport<S> {
    pub(crate) fn new(socket: S, tls: Option<ClientConnection>, record_per_message: bool) -> Self {
        let socket = GatheringSocket { socket, gathered: Vec::new(), is_gathering: false };
        Self { stream: ClientStream::new(socket, tls), record_per_message }
    }

    /// For polling and options.
    pub(crate) fn socket(&self) -> &S {
        &self.stream.socket.socket
    }
}

impl<S: Read + Write> Read for Transport<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.read(buffer)
    }
}

impl<S: Write> Write for Transport<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.record_per_message {
            return self.stream.write(bytes);
        }
        self.flush()?;
        self.stream.socket.is_gathering = true;
        let written = write_each_frame(&mut self.stream, bytes);
        self.stream.socket.is_gathering = false;
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()?;
        self.stream.socket.flush()
    }
}

/// Writes leading frames with one call each, because rustls starts a record for each call. Returns their total length.
fn write_each_frame(stream: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
    let mut at = 0;
    while at < GATHER_BYTES
        && let Ok(Some(payload)) = frame::cut(&bytes[at..], bytes.len())
    {
        let end = at + frame::LENGTH_BYTES + payload.len();
        stream.write_all(&bytes[at..end])?;
        at = end;
    }
    stream.flush().map(|()| at)
}

/// A socket that buffers all writes while `is_gathering`, and sends them before any later bytes.
#[derive(Debug)]
struct GatheringSocket<S> {
    socket: S,
    gathered: Vec<u8>,
    is_gathering: bool,
}

impl<S: Write> GatheringSocket<S> {
    fn target(&mut self) -> io::Result<&mut dyn Write> {
        if self.is_gathering {
            return Ok(&mut self.gathered);
        }
        self.flush()?;
        Ok(&mut self.socket)
    }
}

impl<S: Read> Read for GatheringSocket<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.read(buffer)
    }
}

impl<S: Write> Write for GatheringSocket<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.target()?.write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.target()?.write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.gathered.is_empty() {
            match self.socket.write(&self.gathered) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => drop(self.gathered.drain(..sent)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records each write, and blocks when it has no room left.
    struct Calls {
        writes: Vec<Vec<u8>>,
        room: usize,
    }

    impl Write for Calls {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let taken = bytes.len().min(self.room);
            self.room -= taken;
            self.writes.push(bytes[..taken].to_vec());
            if taken == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(taken) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn frames() -> [Vec<u8>; 3] {
        [3, 100, 7].map(|length| [vec![0, 0, 0, length], vec![length; length.into()]].concat())
    }

    /// Danger: messages share a record, or each record costs a system call.
    #[test]
    fn messages_are_encrypted_separately_and_sent_together() {
        let calls = || Calls { writes: Vec::new(), room: usize::MAX };
        let (mut tls, bytes) = (calls(), frames().concat());
        assert_eq!(write_each_frame(&mut tls, &bytes).unwrap(), bytes.len());
        assert_eq!(tls.writes, frames());
        let mut transport = Transport::new(calls(), None, true);
        transport.write_all(&bytes).and_then(|()| transport.flush()).unwrap();
        assert_eq!(transport.socket().writes, [bytes]);
    }

    /// Danger: a full socket loses or repeats bytes, or lets the buffer grow.
    #[test]
    fn full_socket_blocks_and_resumes_within_a_message() {
        let bytes = frames().concat();
        let mut transport = Transport::new(Calls { writes: Vec::new(), room: 20 }, None, true);
        transport.write_all(&bytes).unwrap();
        assert_eq!(transport.write(&bytes).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        transport.stream.socket.socket.room = usize::MAX;
        transport.write_all(&bytes).and_then(|()| transport.flush()).unwrap();
        assert_eq!(transport.socket().writes.concat(), bytes.repeat(2));
    }
}
