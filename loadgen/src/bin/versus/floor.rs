//! The server of the rows `floor-*`. It shows the least CPU time (the *floor*) that a durable write can take.
//! It is the server of [`crate::limit`] with a durable log, alone or as one of three processes.
//!
//! It has Zab's messages and flushes, but no tree, no elections and no second thread. A turn reads the ready
//! sockets, sends proposals, writes the log, and sends acknowledgements, commits and replies. Nothing is
//! served during a log write.

use crate::limit::{BYTES_MAX, EPOLL_EVENTS_MAX, put_reply};
use anyhow::{Context, bail};
use rustix::{
    buffer::spare_capacity,
    event::{
        Timespec,
        epoll::{self, EventData, EventFlags},
    },
    fd::OwnedFd,
    io::Errno,
};
use std::{
    collections::VecDeque,
    io::{self, ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
    thread,
    time::Duration,
};
use zkfast_storage::{
    disk::{Directory, Durability, LogDirectory, SegmentFile, ZERO_CHUNK_BYTES},
    segment::block_floor,
    window::{HALF_BYTES, Half},
};
use zkfast_wire::{OpCode, Zxid, frame};

/// The size of the log's only file, which is overwritten in a circle.
const FILE_BYTES: u64 = 32 << 20;

/// A record is the id of the server that has its client, this filler, and the request. The filler stands for
/// the rest of a transaction's header and for its digest.
const FILLER: [u8; 35] = [1; 35];

const LEADER_ID: u8 = 1;

/// The first byte of a message between servers. A record is a request on its way to the leader, and a
/// proposal on its way back. A count of records is likewise an acknowledgement or a commit.
const RECORD: u8 = 0;
const COUNT: u8 = 1;

const LISTENER_TOKEN: u64 = u64::MAX;

const FULL_SOCKET_RETRY: Timespec = Timespec { tv_sec: 0, tv_nsec: 1_000_000 };

/// A preallocated file, written with the same calls and buffers as zkfast's log.
struct CircularLog {
    file: Arc<SegmentFile>,
    /// Two write buffers. The first collects the records for the next flush.
    halves: [Half; 2],
    /// The position of the first record that is not durable.
    begin: u64,
    appended: u64,
    durable: u64,
}

impl CircularLog {
    fn create(directory: &Path) -> anyhow::Result<Self> {
        let mut directory = LogDirectory::open(directory, Durability::Dsync)?;
        let file = directory.create("log")?;
        for offset in (0..FILE_BYTES + HALF_BYTES as u64).step_by(ZERO_CHUNK_BYTES as usize) {
            directory.write_zeros(&file, offset, ZERO_CHUNK_BYTES)?;
        }
        directory.sync(&file)?;
        let halves = [Half::new(HALF_BYTES)?, Half::new(HALF_BYTES)?];
        Ok(Self { file, halves, begin: 0, appended: 0, durable: 0 })
    }

    fn append(&mut self, record: &[u8]) -> io::Result<()> {
        if !self.halves[0].fits(record.len()) {
            self.flush()?;
        }
        self.halves[0].append(record);
        self.appended += 1;
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.durable == self.appended {
            return Ok(());
        }
        let ([full, next], offset) = (&mut self.halves, block_floor(self.begin));
        let length = full.seal(offset, self.begin, Zxid::ZERO);
        self.file.batches.write_all_at(&full.memory()[..length], offset)?;
        self.begin = (offset + full.filled_bytes() as u64) % FILE_BYTES;
        self.durable = self.appended;
        next.begin_behind(full);
        self.halves.reverse();
        Ok(())
    }
}

/// A connection of a client or of another server.
#[derive(Default)]
struct FloorConnection {
    /// `None` when it is closed.
    socket: Option<TcpStream>,
    unread: Vec<u8>,
    unsent: Vec<u8>,
    has_session: bool,
    unanswered: usize,
    /// The last count that another server has sent.
    count: u64,
}

struct FloorServer {
    id: u8,
    epoll: OwnedFd,
    /// The other servers come first.
    connections: Vec<FloorConnection>,
    peers: usize,
    /// The connections with unsent bytes.
    dirty: Vec<usize>,
    log: CircularLog,
    /// The last count that was sent to the other servers.
    announced: u64,
    /// The numbers of the uncommitted records of this server's clients.
    own_records: VecDeque<u64>,
    /// The connection and the reply of each such record, and then of each forwarded request.
    replies: VecDeque<(usize, Vec<u8>)>,
}

/// The connections of the member `id` to the other servers.
/// Fails if the leader cannot listen at `leader_port`, or does not within 10 s.
pub fn connect(id: u8, leader_port: u16) -> anyhow::Result<Vec<TcpStream>> {
    let address = ("127.0.0.1", leader_port);
    if id == LEADER_ID {
        return Ok(TcpListener::bind(address)?.incoming().take(2).collect::<io::Result<_>>()?);
    }
    for _ in 0..1000 {
        match TcpStream::connect(address) {
            Ok(socket) => return Ok(vec![socket]),
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
    bail!("the leader does not listen")
}

/// Serves until the process ends. A standalone server is a leader without `peers`.
pub fn serve(listener: &TcpListener, directory: &Path, id: u8, peers: Vec<TcpStream>) -> anyhow::Result<()> {
    loadgen::measure::process::raise_open_files_limit();
    rustix::net::listen(listener, 4096)?;
    let mut server = FloorServer {
        id,
        epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
        connections: Vec::new(),
        peers: peers.len(),
        dirty: Vec::new(),
        log: CircularLog::create(directory)?,
        announced: 0,
        own_records: VecDeque::new(),
        replies: VecDeque::new(),
    };
    peers.into_iter().try_for_each(|socket| server.add(socket))?;
    epoll::add(&server.epoll, listener, EventData::new_u64(LISTENER_TOKEN), EventFlags::IN)?;
    let (mut events, mut input) = (Vec::with_capacity(EPOLL_EVENTS_MAX), vec![0; BYTES_MAX]);
    loop {
        let limit = (!server.dirty.is_empty()).then_some(&FULL_SOCKET_RETRY);
        match epoll::wait(&server.epoll, spare_capacity(&mut events), limit) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        for event in events.drain(..) {
            match event.data.u64() {
                LISTENER_TOKEN => server.add(listener.accept()?.0)?,
                index => server.read(index as usize, &mut input)?,
            }
        }
        server.commit_and_send();
        server.log.flush()?;
        server.commit_and_send();
    }
}

impl FloorServer {
    fn add(&mut self, socket: TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;
        epoll::add(&self.epoll, &socket, EventData::new_u64(self.connections.len() as u64), EventFlags::IN)?;
        self.connections.push(FloorConnection { socket: Some(socket), ..FloorConnection::default() });
        Ok(())
    }

    fn read(&mut self, index: usize, input: &mut [u8]) -> anyhow::Result<()> {
        let connection = &mut self.connections[index];
        let Some(Ok(received @ 1..)) = connection.socket.as_mut().map(|socket| socket.read(input)) else {
            connection.socket = None;
            return Ok(());
        };
        let (mut unread, mut used) = (std::mem::take(&mut connection.unread), 0);
        unread.extend_from_slice(&input[..received]);
        loop {
            // A four-letter command decodes as an oversized frame, which closes its connection.
            let Ok(message) = frame::cut(&unread[used..], BYTES_MAX) else {
                self.connections[index].socket = None;
                return Ok(());
            };
            let Some(message) = message else { break };
            used += frame::LENGTH_BYTES + message.len();
            match message {
                _ if index >= self.peers => self.take_request(index, message)?,
                [RECORD, record @ ..] => self.append(record)?,
                _ => self.connections[index].count = u64::from_be_bytes(message[1..].try_into()?),
            }
        }
        unread.drain(..used);
        self.connections[index].unread = unread;
        Ok(())
    }

    fn take_request(&mut self, index: usize, request: &[u8]) -> anyhow::Result<()> {
        let connection = &mut self.connections[index];
        let has_session = std::mem::replace(&mut connection.has_session, true);
        let has_op = |op: OpCode| request.get(4..8) == Some(&(op as i32).to_be_bytes());
        // A read that follows an unanswered write is logged too, which keeps the replies in order.
        if !has_session || has_op(OpCode::Ping) || has_op(OpCode::GetData) && connection.unanswered == 0 {
            return put_reply(request, has_session, self.output(index)).context("a malformed request");
        }
        connection.unanswered += 1;
        let (_, reply) = self.replies.push_back_mut((index, Vec::with_capacity(128)));
        put_reply(request, has_session, reply).context("a malformed request")?;
        let record = [&[self.id][..], &FILLER, request].concat();
        match self.id {
            LEADER_ID => self.append(&record)?,
            _ => self.send_to_peers(RECORD, &record),
        }
        Ok(())
    }

    fn append(&mut self, record: &[u8]) -> io::Result<()> {
        self.log.append(record)?;
        if record[0] == self.id {
            self.own_records.push_back(self.log.appended);
        }
        if self.id == LEADER_ID {
            self.send_to_peers(RECORD, record);
        }
        Ok(())
    }

    fn output(&mut self, index: usize) -> &mut Vec<u8> {
        let unsent = &mut self.connections[index].unsent;
        if unsent.is_empty() {
            self.dirty.push(index);
        }
        unsent
    }

    fn send_to_peers(&mut self, kind: u8, body: &[u8]) {
        for index in 0..self.peers {
            let out = self.output(index);
            let start = frame::begin(out);
            out.push(kind);
            out.extend_from_slice(body);
            frame::end(out, start);
        }
    }

    fn commit_and_send(&mut self) {
        let durable = self.log.durable;
        let committed = match &self.connections[..self.peers] {
            [] => durable,
            [leader] => leader.count,
            // The median of the three.
            [one, other, ..] => durable.clamp(one.count.min(other.count), one.count.max(other.count)),
        };
        let count = if self.id == LEADER_ID { committed } else { durable };
        if std::mem::replace(&mut self.announced, count) < count {
            self.send_to_peers(COUNT, &count.to_be_bytes());
        }
        while self.own_records.pop_front_if(|number| *number <= committed).is_some() {
            let (index, reply) = self.replies.pop_front().expect("each own record has a reply");
            self.connections[index].unanswered -= 1;
            self.output(index).extend(reply);
        }
        self.dirty.retain(|index| {
            let FloorConnection { socket, unsent, .. } = &mut self.connections[*index];
            match socket.as_mut().map(|socket| socket.write(unsent)) {
                Some(Ok(sent)) => drop(unsent.drain(..sent)),
                Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => {}
                Some(Err(_)) | None => unsent.clear(),
            }
            !unsent.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen::connection::{client::Client, hosts::Hosts};
    use zkfast_wire::jute;

    /// Danger: the floor is too low, because it answers before a quorum has logged the write.
    #[test]
    fn reply_follows_the_log_writes_of_a_quorum() {
        for count in [1, 3] {
            let leader_port = crate::servers::free_ports(1).unwrap()[0];
            let start = |id| {
                let (listener, home) =
                    (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
                let (address, path) = (listener.local_addr().unwrap(), home.path().to_owned());
                let peers = move || if count == 1 { Vec::new() } else { connect(id, leader_port).unwrap() };
                thread::spawn(move || serve(&listener, &path, id, peers()));
                (Hosts::parse(&address.to_string()).unwrap(), home)
            };
            let servers = Vec::from_iter((1..=count).map(start));
            for (index, (hosts, _)) in servers.iter().enumerate() {
                let path = format!("/through-{index}");
                let timeout = Duration::from_secs(60);
                let mut client = Client::connect_within(&hosts.list[0], 30_000, timeout).unwrap();
                assert!(client.call(OpCode::SetData, |out| jute::put_text(out, &path)).unwrap().0.is_ok());
                let logs = servers.iter().filter(|(_, home)| {
                    let mut block = [0; 4096];
                    let log = std::fs::File::open(home.path().join("log"));
                    log.and_then(|mut log| log.read_exact(&mut block)).is_ok()
                        && String::from_utf8_lossy(&block).contains(&path)
                });
                assert!(logs.count() > usize::from(count / 2), "{path} of {count} servers");
            }
        }
    }
}
