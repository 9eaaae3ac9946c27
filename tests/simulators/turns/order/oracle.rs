//! Replays the transaction log, and holds each client's packets against it.
//!
//! - Replies come in the order of their requests, and their zxids never decrease.
//! - A write is executed once, and its reply has its zxid.
//! - A read shows the tree at the zxid of its reply, which lies between the session's neighbouring writes.
//! - After a `sync`, that zxid is at least the newest that any client had received when the `sync` was sent.
//! - Each event comes once, in order, and before any reply that shows its change.
//!
//! `client` checks that every request is answered, and that no connection is closed early.

use super::{
    answers::{Event, SessionModel},
    client::{Client, Packet, Sent},
};
use crate::turns::store;
use std::collections::{HashMap, VecDeque};
use zkfast_tree::{Answer, Applied, Tree};
use zkfast_wire::{
    Decoder, ErrorCode, OpCode, SessionId, Txn, WatcherEvent, Xid, Zxid,
    keeper::{OPERATION_NUMBERS, plain_op},
};

const SHOWS_LATER_WRITE: &str = "shows a later write of its session";

/// The zxid of each request that became a transaction.
type Writes = HashMap<(SessionId, i32), Zxid>;

/// The packets of one client that are not checked yet.
struct Session<'a> {
    id: SessionId,
    requests: VecDeque<&'a Sent>,
    packets: VecDeque<&'a Packet>,
    model: SessionModel,
    /// The least zxid for the next reply.
    floor: Zxid,
}

pub fn check(clients: &[Client], records: Vec<Vec<u8>>) {
    let mut writes = Writes::new();
    for record in &records {
        let header = Txn::decode_record(record).expect("a record").0;
        let earlier = writes.insert((header.session, header.cxid), header.zxid);
        assert!(header.cxid <= 0 || earlier.is_none(), "{header:?} was executed twice");
    }
    let mut sessions = Vec::from_iter(clients.iter().map(Session::new));
    let mut tree = Tree::new(store::tree_config());
    for record in records {
        let applied = tree.apply(&record.into()).expect("a record of this history");
        for session in &mut sessions {
            session.model.fire(&applied.changes);
            session.check_packets(&tree, &applied, &writes);
        }
    }
    for session in sessions {
        let left = session.packets.front().map(|packet| packet.header);
        assert_eq!(left, None, "{} received a zxid that is not in the log", session.id);
    }
}

fn number(request: &Sent) -> i32 {
    i32::from_be_bytes(*request.bytes.first_chunk().expect("an operation"))
}

fn op(request: &Sent) -> OpCode {
    plain_op(number(request)).expect("a known operation")
}

impl<'a> Session<'a> {
    fn new(client: &'a Client) -> Self {
        // Authentication is answered ahead of earlier requests, as by Apache.
        let packets = client.received.iter().filter(|packet| packet.header.xid != Xid::AUTH);
        Self {
            id: client.session,
            requests: client.sent.iter().collect(),
            packets: packets.collect(),
            model: SessionModel::new(client.session, client.plan.is_keeper),
            floor: Zxid::ZERO,
        }
    }

    /// Checks the packets up to the last reply with the zxid of `applied`. After the last reply, checks
    /// events.
    fn check_packets(&mut self, tree: &Tree, applied: &Applied, writes: &Writes) {
        let is_event = |packet: &&Packet| packet.header.xid == Xid::NOTIFICATION;
        while let Some(events) = self.packets.iter().position(|packet| !is_event(packet)) {
            let reply = self.packets[events];
            if reply.header.zxid > applied.header.zxid {
                return;
            }
            let request = self.next_request();
            let what = format!("the reply to {:?} {:?} of {}", op(request), request.xid, self.id);
            assert_eq!(reply.header.xid, request.xid, "{what} is out of order");
            assert_eq!(
                reply.header.zxid, applied.header.zxid,
                "{what} has an older zxid than the one before"
            );
            if op(request) == OpCode::Sync {
                self.floor = request.newest_seen;
            }
            assert!(reply.header.zxid >= self.floor, "{what} misses a write that preceded a sync");
            match writes.get(&(self.id, request.xid.0)) {
                Some(zxid) => check_write(request, reply, (*zxid, applied), &what),
                None => self.check_read(request, reply, (tree, writes), &what),
            }
            let received = Vec::from_iter(self.packets.drain(..=events).take(events).map(event_of));
            assert_eq!(received, std::mem::take(&mut self.model.due), "the events before {what}");
        }
        // The connection has ended above the cap, so that any number of events may be missing.
        while !self.model.due.is_empty()
            && let Some(packet) = self.packets.pop_front()
        {
            assert_eq!(event_of(packet), self.model.due.remove(0), "an event of {}", self.id);
        }
        // Those that a setWatches causes may precede a reply that never came.
        self.packets.retain(|packet| packet.header.zxid != Zxid(-1));
    }

    fn next_request(&mut self) -> &'a Sent {
        while let Some(auth) = self.requests.pop_front_if(|request| request.xid == Xid::AUTH) {
            self.model.identities.insert(auth.bytes.clone());
        }
        self.requests.pop_front().expect("a reply has a request")
    }

    fn check_read(&mut self, request: &Sent, reply: &Packet, (tree, writes): (&Tree, &Writes), what: &str) {
        assert!(!op(request).is_write(), "{what} is for a write that is not in the log");
        let next_write = self.requests.iter().find_map(|later| writes.get(&(self.id, later.xid.0)));
        assert!(next_write.is_none_or(|zxid| reply.header.zxid < *zxid), "{what} {SHOWS_LATER_WRITE}");
        let Some(expected) = self.model.answer(tree, &request.bytes) else { return };
        let (code, body) = expected.map_or_else(|code| (code, Vec::new()), |body| (ErrorCode::OK, body));
        assert_eq!(reply.header.err, code, "{what}");
        let compared = if op(request) == OpCode::WhoAmI { &reply.body[..body.len()] } else { &reply.body };
        assert!(compared == body, "{what} differs from the tree at {}", reply.header.zxid);
    }
}

fn check_write(request: &Sent, reply: &Packet, (zxid, applied): (Zxid, &Applied), what: &str) {
    assert_eq!(reply.header.zxid, zxid, "{what} lacks the zxid of its transaction");
    // Keeper's writes are logged as multis, whose results differ from the reply's.
    if !OPERATION_NUMBERS.contains(&number(request)) {
        let code = if let Answer::Error(code) = applied.answer { code } else { ErrorCode::OK };
        assert_eq!(reply.header.err, code, "{what}");
    }
}

fn event_of(packet: &Packet) -> Event {
    let event = WatcherEvent::decode(&mut Decoder::new(&packet.body)).expect("an event");
    (event.kind, event.path.into_owned())
}
