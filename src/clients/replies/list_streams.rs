//! Sends a list of children that is too long for the buffer pool as a *stream*, one piece at a time.
//!
//! A placeholder block keeps the reply's position in the output, and each piece goes in front of it once the
//! last one is sent. The list is read twice at the view of its request: for the length of its frame, and for
//! its names. The tree keeps old versions meanwhile.

use crate::{
    clients::{
        connection::{
            Connection, Connections,
            output::{
                blocks::{BlockId, Blocks},
                lists,
            },
        },
        flow::bounds,
    },
    runtime::reply_address::ConnectionId,
};
use bytes::BufMut;
use std::collections::VecDeque;
use zkfast_tree::{NodeRef, Reader};
use zkfast_wire::{ErrorCode, ReplyHeader, Stat, Zxid, jute, reply};

#[derive(Debug)]
enum Stage {
    /// The first pass, with the length of the names so far.
    Measuring(usize),
    Sending,
    Done,
}

#[derive(Debug)]
struct ListStream {
    connection: ConnectionId,
    /// The placeholder in the connection's output. The stream retains it.
    position: BlockId,
    /// Its zxid is the view of the list.
    header: ReplyHeader,
    path: Box<str>,
    count: usize,
    stat: Option<Stat>,
    stage: Stage,
    /// The path of the last child that this stage has read.
    last_child: Option<String>,
    /// The smallest size of the process since the stream began.
    process_bytes: u64,
}

impl ListStream {
    /// Does one step. Returns the next bytes of the reply, which may be none yet.
    fn next_piece(&mut self, reader: &Reader) -> Vec<u8> {
        let mut piece = Vec::new();
        let list = (self.header.zxid, &*self.path);
        match self.stage {
            Stage::Measuring(mut bytes) => {
                let is_complete = lists::read_names(reader, list, &mut self.last_child, |name| {
                    bytes += size_of::<i32>() + name.len();
                    true
                });
                self.stage =
                    if is_complete { self.begin_frame(bytes, &mut piece) } else { Stage::Measuring(bytes) };
            }
            Stage::Sending => {
                let is_complete = lists::read_names(reader, list, &mut self.last_child, |name| {
                    jute::put_text(&mut piece, name);
                    piece.len() < bounds::half_send_bytes()
                });
                if is_complete {
                    self.stat.iter().for_each(|stat| stat.encode(&mut piece));
                    self.stage = Stage::Done;
                }
            }
            Stage::Done => {}
        }
        piece
    }

    /// Writes all that precedes the names. Returns the next stage.
    fn begin_frame(&self, names_bytes: usize, out: &mut Vec<u8>) -> Stage {
        let stat_bytes = self.stat.map_or(0, |_| Stat::ENCODED_BYTES);
        let frame_bytes = ReplyHeader::ENCODED_BYTES + size_of::<i32>() + names_bytes + stat_bytes;
        let Ok(frame_bytes) = i32::try_from(frame_bytes) else {
            // The protocol has no frame of 2 GiB.
            reply::write(out, ReplyHeader { err: ErrorCode::MARSHALLING_ERROR, ..self.header }, |_| {});
            return Stage::Done;
        };
        out.put_i32(frame_bytes);
        self.header.encode(out);
        jute::put_count(out, self.count);
        Stage::Sending
    }
}

#[derive(Debug, Default)]
pub(super) struct ListStreams {
    /// Served round-robin.
    streams: VecDeque<ListStream>,
    /// A stream can go on without waiting for its client.
    has_work_left: bool,
}

impl ListStreams {
    /// The memory that one stream is charged beside its current piece.
    pub(super) fn charge_bytes() -> usize {
        bounds::half_send_bytes()
    }

    /// Takes the next position in the output for the reply to a getChildren, or with `stat` a getChildren2.
    pub(super) fn begin(
        &mut self,
        connection: &mut Connection,
        header: ReplyHeader,
        node: &NodeRef<'_>,
        stat: Option<Stat>,
        blocks: &mut Blocks,
    ) {
        let position = blocks.reserve_position(Self::charge_bytes());
        blocks.retain(position.block);
        connection.output.push_shared(position, blocks);
        self.has_work_left = true;
        self.streams.push_back(ListStream {
            connection: connection.id,
            position: position.block,
            header,
            path: node.path().into(),
            count: lists::child_count(node),
            stat,
            stage: Stage::Measuring(0),
            last_child: None,
            process_bytes: u64::MAX,
        });
    }

    /// The view that the core's reader must hold.
    pub(super) fn needed_view(&self) -> Option<Zxid> {
        self.streams.iter().map(|stream| stream.header.zxid).min()
    }

    /// Records the present size of the process. Returns its smallest size during the present streams, if
    /// there are any.
    pub(super) fn least_process_bytes(&mut self, bytes: u64) -> Option<u64> {
        self.streams.iter_mut().for_each(|stream| stream.process_bytes = stream.process_bytes.min(bytes));
        self.streams.iter().map(|stream| stream.process_bytes).min()
    }

    pub(super) fn has_work_left(&self) -> bool {
        self.has_work_left && !self.streams.is_empty()
    }

    /// Does a step of the next stream whose client has taken all earlier output. Returns its connection.
    pub(super) fn step<'a>(
        &mut self,
        reader: &Reader,
        connections: &'a mut Connections,
        blocks: &mut Blocks,
    ) -> Option<&'a mut Connection> {
        self.streams.retain(|stream| {
            let is_open = connections.get(stream.connection).is_some_and(|connection| !connection.is_dead());
            if !is_open {
                blocks.release(stream.position);
            }
            is_open
        });
        let next = self.streams.iter().position(|stream| {
            let connection = connections.get(stream.connection);
            connection.is_some_and(|connection| connection.output.first_block() == Some(stream.position))
        });
        self.has_work_left = next.is_some();
        let mut stream = self.streams.remove(next?)?;
        let connection = connections.get(stream.connection)?;
        let piece = stream.next_piece(reader);
        if let Stage::Done = stream.stage {
            connection.output.drop_first(blocks);
            blocks.release(stream.position);
        } else {
            self.streams.push_back(stream);
        }
        connection.output.push_first(piece, blocks);
        Some(connection)
    }

    /// Drops the streams that `must_end` selects by their view. Returns their connections, which must be
    /// closed.
    pub(super) fn cancel(
        &mut self,
        blocks: &mut Blocks,
        must_end: impl Fn(Zxid) -> bool,
    ) -> Vec<ConnectionId> {
        let (ended, kept): (VecDeque<_>, _) =
            self.streams.drain(..).partition(|stream| must_end(stream.header.zxid));
        self.streams = kept;
        ended.iter().for_each(|stream| blocks.release(stream.position));
        ended.iter().map(|stream| stream.connection).collect()
    }
}
