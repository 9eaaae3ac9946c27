//! One connection, plain or TLS, and the readiness state of its socket.
//!
//! Sockets are watched edge-triggered: the kernel reports readability or writability once, and that state is kept here
//! until a call finds otherwise. So a connection whose input is held back costs nothing, and system calls are made only
//! to transfer bytes.

use crate::{
    channel::{Channel, ChannelState, ENCRYPTED_BYTES_MAX, RECORD_BYTES_MAX},
    reasons::reason,
    scratch::Scratch,
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, epoll::EventFlags, poll},
    io::Errno,
    net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, send, sendmsg},
};
use std::{
    cell::RefCell,
    io::IoSlice,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

/// The events watched on each socket.
pub const WATCHED: EventFlags =
    EventFlags::IN.union(EventFlags::OUT).union(EventFlags::RDHUP).union(EventFlags::ET);

const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

thread_local! {
    /// The record buffer shared by all TLS connections of a thread.
    static RECORDS: RefCell<Scratch> = RefCell::new(Scratch::new(ENCRYPTED_BYTES_MAX));
}

/// One connection.
#[derive(Debug)]
pub struct Stream {
    socket: Descriptor,
    /// `None` for a plain connection.
    channel: Option<Box<Channel>>,
}

/// A non-blocking socket and its readiness state.
#[derive(Debug)]
pub(crate) struct Descriptor<S = OwnedFd> {
    socket: S,
    /// There may be something to read.
    pub(crate) has_input: bool,
    /// The kernel has reported a hangup or half-close. EOF follows the last byte, and no further event will announce it.
    has_end: bool,
    /// The send buffer is full; the kernel will report when the socket is writable again.
    is_full: bool,
}

/// The result of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Received {
    /// The number of bytes read, at least one.
    Bytes(usize),
    /// No data now. With TLS there may still be more to read: check [`Stream::has_input`].
    Nothing,
    /// The peer has closed the connection, or it is broken.
    End,
}

/// The result of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sent {
    /// The number of bytes accepted. After a short write, the kernel reports when the socket is writable again.
    Bytes(usize),
    /// The connection is broken.
    Broken,
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.socket.as_fd()
    }
}

impl Stream {
    /// A connection without TLS. The socket must be non-blocking.
    pub fn plain(socket: OwnedFd) -> Self {
        Self { socket: Descriptor::new(socket), channel: None }
    }

    /// A connection whose handshake is over.
    pub(crate) fn secure(socket: OwnedFd, channel: Box<Channel>) -> Self {
        let mut socket = Descriptor::new(socket);
        // The kernel sends no event for input that the handshake has already read.
        socket.has_input = channel.has_early() || channel.state == ChannelState::Closed;
        Self { socket, channel: Some(channel) }
    }

    /// Ends a TLS record after each message, as Apache does. A message is a 4-byte length and a body; other output is still sent
    /// unchanged. Call this before the first send.
    ///
    /// kazoo and the C client read one message and then wait on the socket, while OpenSSL holds the rest of the record.
    pub fn end_records_at_messages(&mut self) {
        if let Some(channel) = &mut self.channel {
            channel.messages.get_or_insert_default();
        }
    }

    /// Whether the connection uses TLS.
    pub fn is_secure(&self) -> bool {
        self.channel.is_some()
    }

    /// Records readiness events. Returns whether a full socket has become writable.
    pub fn note_ready(&mut self, flags: EventFlags) -> bool {
        let (socket, ends) = (&mut self.socket, EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR);
        socket.has_end |= flags.intersects(ends);
        socket.has_input |= flags.intersects(ends | EventFlags::IN);
        flags.contains(EventFlags::OUT) && std::mem::take(&mut socket.is_full)
    }

    /// Whether there may be something to read.
    pub fn has_input(&self) -> bool {
        self.socket.has_input
    }

    /// Whether the last write found the send buffer full.
    pub fn is_full(&self) -> bool {
        self.socket.is_full
    }

    /// Whether accepted bytes still wait for space in the socket. [`Self::send`] flushes them, even if given no new bytes.
    pub fn holds_back(&self) -> bool {
        self.channel.as_ref().is_some_and(|channel| !channel.unsent.is_empty())
    }

    /// Asks the kernel whether the socket is writable. If not, it is full, and the kernel will report when that ends.
    pub fn poll_writable(&mut self) -> bool {
        let mut polled = [PollFd::new(&self.socket.socket, PollFlags::OUT)];
        let is_full = poll(&mut polled, Some(&Timespec::default())) == Ok(0);
        self.socket.is_full = is_full;
        !is_full
    }

    /// The memory of TLS records that are partly sent or received, bytes.
    pub fn buffered_bytes(&self) -> usize {
        self.channel.as_ref().map_or(0, |channel| channel.buffered_bytes())
    }

    /// Reads once. With TLS `buffer` must have space for a record.
    pub fn receive(&mut self, buffer: &mut [u8]) -> Received {
        if !self.socket.has_input {
            return Received::Nothing;
        }
        match &mut self.channel {
            None => self.socket.receive(buffer),
            Some(channel) => receive_decrypted(&mut self.socket, channel, buffer),
        }
    }

    /// Writes once. With TLS, encrypts piece by piece until the socket is full. The unsent rest of the last
    /// piece counts as accepted, and is buffered.
    pub fn send(&mut self, bytes: &[u8]) -> Sent {
        match &mut self.channel {
            None => self.socket.send(bytes),
            Some(channel) => send_encrypted(&mut self.socket, channel, bytes),
        }
    }

    /// Writes several slices at once. `None` with TLS, which needs its bytes in one piece.
    pub fn send_slices(&mut self, slices: &[IoSlice<'_>]) -> Option<Sent> {
        let bytes = slices.iter().map(|slice| slice.len()).sum();
        let write =
            |socket: &OwnedFd| sendmsg(socket, slices, &mut SendAncillaryBuffer::default(), SEND_FLAGS);
        self.channel.is_none().then(|| self.socket.send_with(bytes, write))
    }

    /// With TLS, sends close_notify if the socket accepts it at once. Drop the stream afterwards.
    pub fn finish(&mut self) {
        let Some(channel) = &mut self.channel else { return };
        if channel.unsent.is_empty() && !self.socket.is_full {
            let mut alert = [0; 64];
            if let Ok(count @ 1..) = channel.encrypt_close_notify(&mut alert) {
                // If the alert cannot be sent, closing the connection signals the end anyway.
                self.socket.send(&alert[..count]);
            }
        }
    }
}

/// Reads records and decrypts them into `buffer`.
pub(crate) fn receive_decrypted(
    socket: &mut Descriptor<impl AsFd>,
    channel: &mut Channel,
    buffer: &mut [u8],
) -> Received {
    assert!(buffer.len() >= RECORD_BYTES_MAX, "room for a record");
    if channel.has_early() {
        return Received::Bytes(channel.take_early(buffer));
    }
    if channel.state == ChannelState::Closed {
        return Received::End;
    }
    RECORDS.with_borrow_mut(|scratch| {
        let records = scratch.bytes();
        // Plaintext is shorter than its records, so it fits into the buffer.
        let capacity = records.len().min(buffer.len());
        let kept = channel.restore(&mut records[..capacity]);
        let received = socket.receive(&mut records[kept..capacity]);
        let end = kept + if let Received::Bytes(count) = received { count } else { 0 };
        let mut taken = 0;
        let decrypted = channel.decrypt(&records[..end], |bytes| {
            buffer[taken..taken + bytes.len()].copy_from_slice(bytes);
            taken += bytes.len();
        });
        // Send any pending alert or response to a key update.
        let is_sent = send_unsent(socket, channel);
        if let Err(error) = decrypted {
            log::debug!("a TLS connection ends: {}", reason(&error));
            channel.failure = Some(error);
            return Received::End;
        }
        if !is_sent {
            return Received::End;
        }
        if taken > 0 {
            // The kernel sends no event for a close_notify that was read with the data.
            socket.has_input |= channel.state == ChannelState::Closed;
            return Received::Bytes(taken);
        }
        match received {
            _ if channel.state == ChannelState::Closed => Received::End,
            Received::Bytes(_) => Received::Nothing,
            other => other,
        }
    })
}

/// Encrypts and sends `bytes` until the socket is full.
pub(crate) fn send_encrypted(
    socket: &mut Descriptor<impl AsFd>,
    channel: &mut Channel,
    bytes: &[u8],
) -> Sent {
    if !send_unsent(socket, channel) {
        return Sent::Broken;
    }
    let mut taken = 0;
    RECORDS.with_borrow_mut(|scratch| {
        let records = scratch.bytes();
        while taken < bytes.len() && channel.unsent.is_empty() {
            let (plain_bytes, encrypted) = match channel.encrypt(&bytes[taken..], records) {
                Ok((plain_bytes, count)) => (plain_bytes, &records[..count]),
                Err(error) => {
                    log::debug!("a TLS connection ends: {}", reason(&error));
                    return Sent::Broken;
                }
            };
            match socket.send(encrypted) {
                Sent::Bytes(count) => channel.unsent.extend_from_slice(&encrypted[count..]),
                Sent::Broken => return Sent::Broken,
            }
            taken += plain_bytes;
        }
        Sent::Bytes(taken)
    })
}

/// Sends as much pending output as the socket accepts. False if the connection is broken.
#[inline]
pub(crate) fn send_unsent(socket: &mut Descriptor<impl AsFd>, channel: &mut Channel) -> bool {
    if !channel.unsent.is_empty() {
        let Sent::Bytes(count) = socket.send(&channel.unsent) else { return false };
        channel.unsent.drain(..count);
        if channel.unsent.is_empty() {
            channel.unsent = Vec::new();
        }
    }
    true
}

impl<S: AsFd> Descriptor<S> {
    pub(crate) fn new(socket: S) -> Self {
        Self { socket, has_input: false, has_end: false, is_full: false }
    }

    fn receive(&mut self, buffer: &mut [u8]) -> Received {
        loop {
            match recv(&self.socket, &mut *buffer, RecvFlags::DONTWAIT) {
                Ok((0, _)) => return Received::End,
                Ok((count, _)) => {
                    // A short read has drained the socket, and new data will trigger a new event (epoll(7)).
                    self.has_input = count == buffer.len() || self.has_end;
                    return Received::Bytes(count);
                }
                Err(Errno::AGAIN) => {
                    self.has_input = false;
                    return Received::Nothing;
                }
                Err(Errno::INTR) => {}
                Err(_) => return Received::End,
            }
        }
    }

    fn send(&mut self, bytes: &[u8]) -> Sent {
        self.send_with(bytes.len(), |socket| send(socket, bytes, SEND_FLAGS))
    }

    /// `write` is the system call that sends so many `bytes`.
    #[inline(always)]
    fn send_with(&mut self, bytes: usize, write: impl Fn(&S) -> Result<usize, Errno>) -> Sent {
        loop {
            match write(&self.socket) {
                Ok(0) => return Sent::Broken,
                Ok(count) => {
                    // A short write finds the buffer full just as EAGAIN does, so the kernel will report when
                    // the socket is writable.
                    self.is_full = count < bytes;
                    return Sent::Bytes(count);
                }
                Err(Errno::AGAIN) => {
                    self.is_full = true;
                    return Sent::Bytes(0);
                }
                Err(Errno::INTR) => {}
                Err(_) => return Sent::Broken,
            }
        }
    }
}
