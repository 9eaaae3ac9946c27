//! A socket with or without TLS, blocking or not. Without TLS each call is the socket's own.

use crate::access::Access;
use rustls::ClientConnection;
use std::{
    io::{self, Read, Write},
    net::TcpStream,
};

/// The least room for a read: a third takes what comes, the rest what is in it and in a record that had begun before.
pub(crate) const READ_BYTES_MIN: usize = 64 << 10;

/// One connection. A read leaves nothing behind of which the socket would not tell. What was written has left when `flush`
/// succeeds; during the handshake of TLS it leaves with the read that ends it.
#[derive(Debug)]
pub(crate) struct Carrier {
    pub(crate) socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Carrier {
    pub(crate) fn new(socket: TcpStream, access: &Access) -> Result<Self, rustls::Error> {
        Ok(Self { socket, tls: access.tls()?.map(Box::new) })
    }

    pub(crate) fn is_secure(&self) -> bool {
        self.tls.is_some()
    }
}

impl Read for Carrier {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.read(buffer),
            Some(tls) => receive(tls, &mut self.socket, buffer),
        }
    }
}

impl Write for Carrier {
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

fn send(tls: &mut ClientConnection, socket: &mut TcpStream) -> io::Result<()> {
    while tls.wants_write() {
        match tls.write_tls(socket) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Not from the socket by rustls itself, which asks it for 4 KiB at a time.
fn receive(tls: &mut ClientConnection, socket: &mut TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    assert!(buffer.len() >= READ_BYTES_MIN);
    let (sealed, plain) = buffer.split_at_mut(buffer.len() / 3);
    let (begin, mut filled) = (sealed.len(), 0);
    while filled == 0 {
        let count = socket.read(sealed)?;
        if count == 0 {
            return Ok(0);
        }
        let mut rest = &sealed[..count];
        // It takes nothing behind the server's last word.
        while !rest.is_empty() && tls.read_tls(&mut rest)? > 0 {
            let opened = tls
                .process_new_packets()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            let end = filled + opened.plaintext_bytes_to_read();
            tls.reader().read_exact(&mut plain[filled..end])?;
            filled = end;
        }
        // The handshake's answers. A socket that is full or broken shows at its next use.
        let _ = send(tls, socket);
    }
    buffer.copy_within(begin..begin + filled, 0);
    Ok(filled)
}
