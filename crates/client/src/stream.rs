//! A socket with or without TLS, blocking or not. Without TLS each call is the socket's own.

use rustls::ClientConnection;
use std::{
    io::{self, Read, Write},
    net::TcpStream,
};

/// The smallest buffer for a read. With TLS, one third holds the ciphertext. The rest holds its plaintext,
/// and that of a record which began in an earlier read.
pub const READ_BYTES_MIN: usize = 64 << 10;

/// One connection.
///
/// A read leaves no plaintext buffered, so polling the socket is enough. Written bytes have left when `flush` succeeds; during the
/// TLS handshake they leave with the read that ends it. With TLS, reading into fewer than [`READ_BYTES_MIN`] bytes panics.
#[derive(Debug)]
pub struct ClientStream<S = TcpStream> {
    /// For polling and options. Do not read or write it directly.
    pub socket: S,
    tls: Option<Box<ClientConnection>>,
}

impl<S> ClientStream<S> {
    /// Speaks `tls` over `socket`, or plain text without it.
    pub fn new(socket: S, tls: Option<ClientConnection>) -> Self {
        Self { socket, tls: tls.map(Box::new) }
    }
}

impl<S: Read + Write> Read for ClientStream<S> {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.read(buffer),
            Some(tls) => receive(tls, &mut self.socket, buffer),
        }
    }
}

impl<S: Write> Write for ClientStream<S> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.write(bytes),
            Some(tls) => send(tls, &mut self.socket).and_then(|()| tls.writer().write(bytes)),
        }
    }

    #[inline]
    fn flush(&mut self) -> io::Result<()> {
        self.tls.as_mut().map_or(Ok(()), |tls| send(tls, &mut self.socket))
    }
}

fn send(tls: &mut ClientConnection, socket: &mut impl Write) -> io::Result<()> {
    while tls.wants_write() {
        match tls.write_tls(socket) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Reads and decrypts. The socket is read here, because rustls would read only 4 KiB at a time.
fn receive(
    tls: &mut ClientConnection,
    socket: &mut (impl Read + Write),
    buffer: &mut [u8],
) -> io::Result<usize> {
    assert!(buffer.len() >= READ_BYTES_MIN);
    let (ciphertext, plain) = buffer.split_at_mut(buffer.len() / 3);
    let (begin, mut filled) = (ciphertext.len(), 0);
    while filled == 0 {
        let count = socket.read(ciphertext)?;
        if count == 0 {
            return Ok(0);
        }
        let mut rest = &ciphertext[..count];
        // rustls takes nothing after the server's close_notify.
        while !rest.is_empty() && tls.read_tls(&mut rest)? > 0 {
            let state = tls
                .process_new_packets()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            let end = filled + state.plaintext_bytes_to_read();
            tls.reader().read_exact(&mut plain[filled..end])?;
            filled = end;
        }
        // Send the replies of the TLS handshake. A full or broken socket is noticed at its next use.
        let _ = send(tls, socket);
    }
    buffer.copy_within(begin..begin + filled, 0);
    Ok(filled)
}
