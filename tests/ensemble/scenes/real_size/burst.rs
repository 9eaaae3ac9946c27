//! A burst of large requests whose beginnings arrive early, with sizes at which the allocator wastes most.

use super::requests::{Closed, REPLY_TIMEOUT, reply};
use crate::scenes::TIMEOUT_MS;
use rustix::{
    buffer::spare_capacity,
    event::{
        Timespec,
        epoll::{self, CreateFlags, EventData, EventFlags},
    },
    io::retry_on_intr,
};
use std::io::{ErrorKind, Write};
use support::{Client, Dice, Handshake, Server, client};
use zkfast_wire::OpCode;

/// The server reserves the memory for a request when this much of it has arrived.
const EARLY_BYTES: usize = 20_000;

/// A client sends this much before the next one has its turn.
const PIECE_BYTES: usize = 32 << 10;

/// A length near the edge of one of mimalloc's classes: 4 for each doubling up to 80 KiB, and then slices of
/// 64 KiB. A block needs up to 4 KiB beside it, and a buffer may have 1/8 of spare room.
pub fn draw_length(dice: &mut Dice) -> usize {
    let edge_kib = [24, 32, 40, 64, 80, 80, 124, 128, 128, 188, 192, 256, 512, 576, 960][dice.below(15)];
    let edge = (edge_kib << 10) * [9, 8][dice.below(2)] / 9;
    edge - 100 + dice.below(300)
}

/// `count` new clients each send the beginning of a set with this body, and then the rest, all at once.
/// Returns the error code of each, or 0.
pub fn burst(server: &Server, count: usize, body: &[u8]) -> Result<Vec<i32>, Closed> {
    raise_file_limit();
    let mut clients = connect(server, count)?;
    let mut frame = Vec::new();
    for client in &mut clients {
        // Keeps the bytes that the server does not read yet out of the machine's memory for TCP.
        socket2::SockRef::from(client.stream()).set_send_buffer_size(PIECE_BYTES).expect("SO_SNDBUF");
        // Each is the first request of its client, so the frames are equal.
        client.submit(OpCode::SetData, body);
        frame = client.take_submitted();
        client.stream().write_all(&frame[..EARLY_BYTES]).map_err(|_| Closed)?;
    }
    send_rest(&clients, &frame[EARLY_BYTES..])?;
    let mut codes = Vec::new();
    for client in &mut clients {
        codes.push(reply(client)?.err().unwrap_or(0));
        client.submit(OpCode::CloseSession, &[]);
        client.flush().map_err(|_| Closed)?;
    }
    clients.iter_mut().try_for_each(|client| reply(client).map(drop))?;
    Ok(codes)
}

/// Opens 50 sessions at a time, which share their commits.
fn connect(server: &Server, count: usize) -> Result<Vec<Client>, Closed> {
    let begin = |_| {
        let mut client = Client::over(client::dial(server.address));
        client.submit_raw(&Handshake::new(TIMEOUT_MS).frame());
        client.flush().map(|()| client)
    };
    let mut clients = Vec::new();
    while clients.len() < count {
        for begun in Vec::from_iter((clients.len()..count).take(50).map(begin)) {
            clients.push(begun.map_err(|_| Closed)?.finish_handshake().map_err(|_| Closed)?);
        }
    }
    Ok(clients)
}

/// Never blocks on one client, because the server may wait for the requests of the others. A server that is
/// short of memory reads only a few at a time, so trying every socket at each step would take quadratic time.
fn send_rest(clients: &[Client], rest: &[u8]) -> Result<(), Closed> {
    let epoll = epoll::create(CreateFlags::CLOEXEC).expect("an epoll");
    for (index, client) in (0..).zip(clients) {
        client.stream().set_nonblocking(true).expect("a socket");
        epoll::add(&epoll, client.stream(), EventData::new_u64(index), EventFlags::OUT).expect("a socket");
    }
    let timeout = Timespec::try_from(REPLY_TIMEOUT).expect("a short time");
    let (mut rests, mut unsent) = (vec![rest; clients.len()], clients.len());
    let mut events = Vec::with_capacity(clients.len());
    while unsent > 0 {
        retry_on_intr(|| epoll::wait(&epoll, spare_capacity(&mut events), Some(&timeout))).expect("an epoll");
        assert!(!events.is_empty(), "the server reads none of {unsent} requests");
        for event in events.drain(..) {
            let index = event.data.u64() as usize;
            let (mut stream, rest) = (clients[index].stream(), &mut rests[index]);
            match stream.write(&rest[..rest.len().min(PIECE_BYTES)]) {
                Ok(count) => *rest = &rest[count..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return Err(Closed),
            }
            if rest.is_empty() {
                epoll::delete(&epoll, stream).expect("a watched socket");
                stream.set_nonblocking(false).expect("a socket");
                unsent -= 1;
            }
        }
    }
    Ok(())
}

fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("the hard limit");
}
