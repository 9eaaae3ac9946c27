//! A connection between two servers, plain or TLS, with `Read` and `Write`. It shares its TLS code with
//! [`Stream`](crate::Stream).
//!
//! The socket is non-blocking and is watched level-triggered, so a read never leaves a whole record buffered.
//! One thread may read a snapshot while another writes. With TLS they share a lock; a plain connection has
//! none. The methods with a deadline block, so only helper threads may call them.

use crate::{
    Credentials, HandshakeError, Received, Sent,
    channel::{Channel, ChannelState, ENCRYPTED_BYTES_MAX, PLAIN_BYTES_MAX, RECORD_BYTES_MAX},
    hello::HANDSHAKE,
    scratch::Scratch,
    stream::{Descriptor, receive_decrypted, send_encrypted, send_unsent},
};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::{
    cell::RefCell,
    io::{self, ErrorKind, IoSlice, Read, Write},
    net::{Shutdown, TcpStream},
    os::fd::{AsFd, BorrowedFd},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::Instant,
};

/// The most bytes that one write encrypts, so that a turn stays short.
const WRITE_BYTES_MAX: usize = 1 << 20;

thread_local! {
    /// The slices of a write are gathered here, so that they share TLS records.
    static GATHERED: RefCell<Scratch> = RefCell::new(Scratch::new(PLAIN_BYTES_MAX));
}

/// One connection with another server.
#[derive(Debug)]
pub struct SharedStream {
    socket: TcpStream,
    /// Set when a handshake is over.
    channel: OnceLock<Box<Mutex<Channel>>>,
}

impl SharedStream {
    /// The minimum size of a read buffer.
    pub const READ_BYTES_MIN: usize = ENCRYPTED_BYTES_MAX;

    /// Creates a stream that is plain until a TLS handshake completes. The socket must be non-blocking.
    pub fn new(socket: TcpStream) -> Self {
        Self { socket, channel: OnceLock::new() }
    }

    /// The socket, for its options. Read or write it directly only if the stream is not [secure](Self::is_secure).
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether the connection uses TLS.
    pub fn is_secure(&self) -> bool {
        self.channel.get().is_some()
    }

    /// Shuts the connection down for all threads that share it.
    pub fn close(&self) {
        // This fails if the connection is already closed.
        let _ = self.socket.shutdown(Shutdown::Both);
    }

    fn channel(&self) -> Option<MutexGuard<'_, Channel>> {
        self.channel.get().map(|channel| channel.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sends encrypted bytes left over from an earlier write. Returns whether any are still pending.
    pub fn push(&self) -> io::Result<bool> {
        let Some(mut channel) = self.channel() else { return Ok(false) };
        if !send_unsent(&mut Descriptor::new(&self.socket), &mut channel) {
            return Err(ErrorKind::BrokenPipe.into());
        }
        Ok(!channel.unsent.is_empty())
    }

    /// Repeats `attempt` whenever the socket is ready, until it returns something other than `WouldBlock`.
    fn retry_until<T>(
        &self,
        flags: PollFlags,
        deadline: Instant,
        mut attempt: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            // Check the deadline first, so that a peer cannot extend it by sending continuously.
            let left = deadline.checked_duration_since(Instant::now()).ok_or(ErrorKind::TimedOut)?;
            match attempt() {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                outcome => return outcome,
            }
            let left = Timespec::try_from(left).map_err(io::Error::other)?;
            match poll(&mut [PollFd::new(&self.socket, flags)], Some(&left)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Reads at least one byte, or returns 0 at the end of the stream.
    ///
    /// # Errors
    /// `TimedOut` at the deadline, or an error of the connection.
    pub fn read_by(&self, buffer: &mut [u8], deadline: Instant) -> io::Result<usize> {
        self.retry_until(PollFlags::IN, deadline, || { self }.read(buffer))
    }

    /// Writes all of `bytes`. Fails with `TimedOut` at the deadline.
    pub fn write_by(&self, mut bytes: &[u8], deadline: Instant) -> io::Result<()> {
        self.retry_until(PollFlags::OUT, deadline, || {
            while !bytes.is_empty() {
                bytes = &bytes[{ self }.write(bytes)?..];
            }
            { self }.flush()
        })
    }

    /// Whether the peer starts with a TLS handshake; `None` if it disconnects without sending anything.
    pub(crate) fn begins_with_tls(&self, deadline: Instant) -> io::Result<Option<bool>> {
        let mut first = [0];
        let count = self.retry_until(PollFlags::IN, deadline, || self.socket.peek(&mut first))?;
        Ok((count > 0).then_some(first == [HANDSHAKE]))
    }

    /// Performs the server side of a handshake, and verifies the peer's host if configured. Returns the data received after the
    /// handshake.
    ///
    /// # Errors
    /// As [`Self::read_by`], or with a [`HandshakeError`] in it.
    pub fn accept_tls(&self, credentials: &Credentials, deadline: Instant) -> io::Result<Vec<u8>> {
        let host = credentials.host_check(self.socket.peer_addr()?.ip(), &[]);
        let channel = credentials.accept(credentials.keys().hosts.of_callers.then_some(host));
        self.handshake(channel.map_err(refused)?, deadline)
    }

    /// Performs the client side of a handshake with a server that was dialled as one of `hosts`.
    ///
    /// # Errors
    /// As [`Self::accept_tls`]. With TLS 1.3, a rejection of this server's certificate is only reported by the first read.
    pub fn call_tls(
        &self,
        credentials: &Credentials,
        hosts: &[String],
        deadline: Instant,
    ) -> io::Result<Vec<u8>> {
        let channel = credentials.call(self.socket.peer_addr()?.ip(), hosts);
        self.handshake(channel.map_err(refused)?, deadline)
    }

    fn handshake(&self, mut channel: Channel, deadline: Instant) -> io::Result<Vec<u8>> {
        let (mut buffer, mut count) = (vec![0; RECORD_BYTES_MAX], 0);
        loop {
            let state = channel.handshake(&buffer[..count]);
            let sent = self.write_by(&std::mem::take(&mut channel.unsent), deadline);
            let state = state.map_err(refused)?;
            sent?;
            if state != ChannelState::Handshaking {
                break;
            }
            count = self.read_by(&mut buffer, deadline)?;
            if count == 0 {
                return Err(io::Error::other("it went away during the handshake of TLS"));
            }
        }
        let mut early = Vec::new();
        while let count @ 1.. = channel.take_early(&mut buffer) {
            early.extend_from_slice(&buffer[..count]);
        }
        self.channel.set(Box::new(Mutex::new(channel))).expect("hands are shaken once");
        Ok(early)
    }
}

fn refused(error: rustls::Error) -> io::Error {
    io::Error::other(HandshakeError::Refused(error))
}

impl AsFd for SharedStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Read for &SharedStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(mut channel) = self.channel() else { return (&self.socket).read(buffer) };
        assert!(buffer.len() >= SharedStream::READ_BYTES_MIN, "room for what one read opens");
        let mut socket = Descriptor::new(&self.socket);
        let mut taken = 0;
        while channel.failure.is_none() {
            match receive_decrypted(&mut socket, &mut channel, &mut buffer[taken..]) {
                Received::Bytes(count) => taken += count,
                Received::Nothing if taken == 0 => return Err(ErrorKind::WouldBlock.into()),
                Received::Nothing | Received::End => break,
            }
            if !socket.has_input || buffer.len() - taken < SharedStream::READ_BYTES_MIN {
                break;
            }
        }
        if channel.state == ChannelState::Closed {
            // Make the kernel report this end of the stream as an event too.
            let _ = self.socket.shutdown(Shutdown::Read);
        }
        channel.failure.clone().map_or(Ok(taken), |error| Err(refused(error)))
    }
}

/// With TLS, a write may leave encrypted bytes buffered. [`SharedStream::push`] or `flush` sends them.
impl Write for &SharedStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_secure() {
            self.write_vectored(&[IoSlice::new(bytes)])
        } else {
            (&self.socket).write(bytes)
        }
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(mut channel) = self.channel() else { return (&self.socket).write_vectored(slices) };
        let mut socket = Descriptor::new(&self.socket);
        let mut pieces = slices.iter().flat_map(|slice| slice.chunks(PLAIN_BYTES_MAX)).peekable();
        let mut taken = 0;
        GATHERED.with_borrow_mut(|scratch| {
            let gathered = scratch.bytes();
            while pieces.peek().is_some() && taken < WRITE_BYTES_MAX {
                let mut length = 0;
                while let Some(piece) = pieces.next_if(|piece| length + piece.len() <= PLAIN_BYTES_MAX) {
                    gathered[length..][..piece.len()].copy_from_slice(piece);
                    length += piece.len();
                }
                // A chunk of this size is accepted entirely or not at all.
                match send_encrypted(&mut socket, &mut channel, &gathered[..length]) {
                    Sent::Bytes(0) if taken == 0 => return Err(ErrorKind::WouldBlock.into()),
                    Sent::Bytes(0) => break,
                    Sent::Bytes(count) => taken += count,
                    Sent::Broken => return Err(ErrorKind::BrokenPipe.into()),
                }
            }
            Ok(taken)
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.push()? { Err(ErrorKind::WouldBlock.into()) } else { Ok(()) }
    }
}
