//! The server of the rows `limit-*`. It answers ZooKeeper's frames without a tree, a log or sessions, and so
//! shows the highest rate (the *limit*) that any server could reach.
//!
//! It pays only what every server must: one read and one write per ready connection, and replies of the real size. Its rate is
//! therefore what the kernel and the load generator allow. Writes block, so it suits only clients that read their replies.

use rustix::{
    buffer::spare_capacity,
    event::epoll::{self, EventData, EventFlags},
    fd::{AsRawFd, OwnedFd},
    io::Errno,
    net::{RecvFlags, recv},
};
use std::{
    io::{self, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, mpsc},
    thread,
};
use zkfast_wire::{ConnectResponse, Decoder, ErrorCode, OpCode, SessionId, Stat, frame, jute};

/// The data of every znode: loadgen's default size.
const VALUE: [u8; 100] = [b'.'; 100];
const STAT: [u8; Stat::ENCODED_BYTES] = [0; Stat::ENCODED_BYTES];
/// The largest read, and the largest frame. A four-letter command decodes as a longer frame, which closes its
/// connection.
pub const BYTES_MAX: usize = 64 << 10;
pub const EPOLL_EVENTS_MAX: usize = 1024;

/// The protocol state of one connection.
#[derive(Default)]
struct Responder {
    has_session: bool,
    /// The start of an incomplete frame.
    unread: Vec<u8>,
}

impl Responder {
    /// Appends the replies to all complete frames; `None` if a frame is malformed.
    fn receive(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let mut joined = std::mem::take(&mut self.unread);
        let mut rest = bytes;
        if !joined.is_empty() {
            joined.extend_from_slice(bytes);
            rest = &joined;
        }
        while let Some(request) = frame::cut(rest, BYTES_MAX).ok()? {
            put_reply(request, std::mem::replace(&mut self.has_session, true), out)?;
            rest = &rest[frame::LENGTH_BYTES + request.len()..];
        }
        self.unread = rest.to_vec();
        Some(())
    }
}

/// Appends the frame that answers a request, or a handshake; `None` if the request is malformed.
pub fn put_reply(request: &[u8], has_session: bool, out: &mut Vec<u8>) -> Option<()> {
    let start = frame::begin(out);
    if has_session {
        answer(request, out)?;
    } else {
        let (session, read_only) = (SessionId(1), Some(false));
        ConnectResponse { timeout_ms: 30_000, session, password: [0; 16], read_only }.encode(out);
    }
    frame::end(out, start);
    Some(())
}

fn answer(request: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut request = Decoder::new(request);
    let (xid, op) = (request.i32("xid").ok()?, request.i32("type").ok()?);
    let (code, buffer, stat): (_, _, &[u8]) = match OpCode::from_i32(op) {
        Some(OpCode::GetData) => (ErrorCode::OK, Some(&VALUE[..]), &STAT),
        Some(OpCode::SetData) => (ErrorCode::OK, None, &STAT),
        Some(OpCode::Create) => (ErrorCode::OK, request.buffer("path").ok()?, &[]),
        Some(OpCode::Ping | OpCode::CloseSession) => (ErrorCode::OK, None, &[]),
        _ => (ErrorCode::UNIMPLEMENTED, None, &[]),
    };
    out.extend(xid.to_be_bytes());
    out.extend(1_i64.to_be_bytes());
    out.extend(code.0.to_be_bytes());
    if buffer.is_some() {
        jute::put_buffer(out, buffer);
    }
    out.extend_from_slice(stat);
    Some(())
}

/// Serves until the process ends, with as many threads for clients as zkfast has with `cores`.
pub fn serve(listener: &TcpListener, cores: usize) -> io::Result<()> {
    loadgen::measure::process::raise_open_files_limit();
    // The default backlog would make most of 1,000 clients wait for a retransmission.
    rustix::net::listen(listener, 4096)?;
    let mut threads = Vec::new();
    for _ in 1..cores.max(2) {
        let (epoll, (sender, accepted)) = (epoll::create(epoll::CreateFlags::CLOEXEC)?, mpsc::channel());
        threads.push((epoll.try_clone()?, sender));
        thread::spawn(move || serve_clients(&epoll, &accepted));
    }
    for (socket, (epoll, sender)) in listener.incoming().zip(threads.iter().cycle()) {
        let socket = Arc::new(socket?);
        socket.set_nodelay(true)?;
        // The thread must have the socket before its first event.
        sender.send(socket.clone()).map_err(io::Error::other)?;
        let flags = EventFlags::IN | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(epoll, &socket, EventData::new_u64(socket.as_raw_fd() as u64), flags)?;
    }
    Ok(())
}

fn serve_clients(epoll: &OwnedFd, accepted: &mpsc::Receiver<Arc<TcpStream>>) {
    let (mut events, mut input, mut out) =
        (Vec::with_capacity(EPOLL_EVENTS_MAX), vec![0; BYTES_MAX], Vec::new());
    let mut by_descriptor = Vec::new();
    // A process that was suspended gets EINTR.
    while let Ok(_) | Err(Errno::INTR) = epoll::wait(epoll, spare_capacity(&mut events), None) {
        for socket in accepted.try_iter() {
            let at = socket.as_raw_fd() as usize;
            by_descriptor.resize_with(by_descriptor.len().max(at + 1), || None);
            by_descriptor[at] = Some((socket, Responder::default()));
        }
        for epoll::Event { flags, data, .. } in events.drain(..) {
            by_descriptor[data.u64() as usize].take_if(|(socket, responder)| {
                exchange(socket, responder, &mut input, &mut out).is_none()
                    || flags.contains(EventFlags::RDHUP)
            });
        }
    }
}

/// Answers all that has arrived; `None` if the connection must be closed.
fn exchange(
    mut socket: &TcpStream,
    responder: &mut Responder,
    input: &mut [u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    loop {
        let (received, _) = match recv(socket, &mut *input, RecvFlags::DONTWAIT) {
            Err(Errno::AGAIN) => return Some(()),
            result => result.ok()?,
        };
        out.clear();
        responder.receive(&input[..received], out)?;
        socket.write_all(out).ok()?;
        if received < input.len() {
            return Some(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen::connection::{client::Client, hosts::Hosts};

    /// Danger: the limit is too high, because its replies are shorter than a real server's.
    #[test]
    fn clients_of_every_thread_get_replies_of_the_real_size() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let hosts = Hosts::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        thread::spawn(move || serve(&listener, 3));
        let value_bytes = crate::rows::settings_of("--closed").unwrap().plan.values.most;
        for (op, expected) in [
            (OpCode::GetData, (ErrorCode::OK, 4 + value_bytes + 68)),
            (OpCode::SetData, (ErrorCode::OK, 68)),
            (OpCode::Create, (ErrorCode::OK, 4 + 2)),
            (OpCode::Multi, (ErrorCode::UNIMPLEMENTED, 0)),
        ] {
            let timeout = std::time::Duration::from_secs(60);
            let mut client = Client::connect_within(&hosts.list[0], 30_000, timeout).unwrap();
            let (code, body) = client.call(op, |out| jute::put_text(out, "/a")).unwrap();
            assert_eq!((code, body.len()), expected, "{op:?}");
        }
    }

    #[test]
    fn frames_may_arrive_in_any_pieces() {
        // An empty handshake, a getData and a setData.
        let requests = [0, 8, 1, 4, 8, 2, 5].map(i32::to_be_bytes).concat();
        let replies = |piece_bytes| {
            let (mut responder, mut out) = (Responder::default(), Vec::new());
            requests.chunks(piece_bytes).for_each(|piece| responder.receive(piece, &mut out).unwrap());
            out
        };
        let whole = replies(requests.len());
        assert_eq!(whole.len(), 41 + 192 + 88);
        assert!((1..requests.len()).all(|piece_bytes| replies(piece_bytes) == whole));
        assert_eq!(Responder::default().receive(b"mntr", &mut Vec::new()), None);
    }
}
