//! Four-letter commands, such as `srvr`, which need no session.

use crate::stream::{ClientStream, READ_BYTES_MIN};
use rustls::ClientConnection;
use std::{
    io::{self, Read, Write},
    net::TcpStream,
    time::Duration,
};

/// Sends `command` over a connected socket, and returns the reply, cut at `bytes_max`. The reply is empty if
/// the server closes the connection without one. `timeout` holds for each read and write.
///
/// # Errors
/// If the connection fails before the first byte of a reply.
pub fn four_letter_command_over(
    socket: TcpStream,
    tls: Option<ClientConnection>,
    command: &str,
    timeout: Duration,
    bytes_max: usize,
) -> io::Result<String> {
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))?;
    let mut stream = ClientStream::new(socket, tls);
    stream.write_all(command.as_bytes())?;
    let (mut reply, mut chunk) = (Vec::new(), vec![0; READ_BYTES_MIN]);
    while reply.len() < bytes_max {
        match stream.read(&mut chunk) {
            Ok(count @ 1..) => reply.extend_from_slice(&chunk[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if reply.is_empty() => return Err(error),
            // A server that resets the connection after its reply has still replied.
            Ok(0) | Err(_) => break,
        }
    }
    reply.truncate(bytes_max);
    Ok(String::from_utf8_lossy(&reply).into_owned())
}
