//! The test fixture: a client core and a scripted pipeline.

use super::*;
use crate::{
    clients::{
        context::config::BufferLimits,
        core::CoreSetup,
        memory::{account::MemoryAccount, ledger::SocketMemory},
    },
    memory::facts::Charge,
    metrics::four_letter::Word,
    runtime::clock::ManualTime,
};
use bytes::BytesMut;
use zkfast_config::MemoryBudget;

/// A core, and the pipeline that the test plays.
pub(super) struct Story {
    pub(super) core: Core,
    pub(super) tree: Tree,
    pub(super) submissions: LaneReceiver<Submission>,
    pub(super) touches: LaneReceiver<Vec<Touched>>,
    pub(super) deliveries: LaneSender<Delivery>,
    pub(super) last: Zxid,
    /// The pipeline's, and the core's.
    pub(super) bells: Vec<lanes::BellEnd>,
}

/// A packet that a client got.
#[derive(Debug, PartialEq)]
pub(super) enum Got {
    Event(EventKind, String, Zxid),
    Reply(i32, ErrorCode, Zxid, Bytes),
}

impl Got {
    pub(super) fn decode_all(bytes: &[u8]) -> Vec<Self> {
        frame::decoders(bytes, usize::MAX)
            .map(|decoder| {
                let mut decoder = decoder.unwrap();
                let header = ReplyHeader::decode(&mut decoder).unwrap();
                if header.xid == Xid::NOTIFICATION {
                    let event = WatcherEvent::decode(&mut decoder).unwrap();
                    Self::Event(event.kind, event.path.into_owned(), header.zxid)
                } else {
                    let body = Bytes::copy_from_slice(decoder.rest());
                    Self::Reply(header.xid.0, header.err, header.zxid, body)
                }
            })
            .collect()
    }

    pub(super) fn reply(&self) -> (i32, ErrorCode) {
        match self {
            Self::Reply(xid, err, ..) => (*xid, *err),
            Self::Event(..) => panic!("a reply was expected: {self:?}"),
        }
    }

    pub(super) fn body(&self, op: OpCode) -> Reply<'_> {
        match self {
            Self::Reply(_, ErrorCode::OK, _, body) => Reply::decode(op, &mut Decoder::new(body)).unwrap(),
            _ => panic!("a good reply was expected: {self:?}"),
        }
    }
}

impl Story {
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(super) fn with(change: impl FnOnce(&mut CoreConfig)) -> Self {
        Self::with_lane(64, change)
    }

    /// With a lane for so many submissions.
    pub(super) fn with_lane(slots: usize, change: impl FnOnce(&mut CoreConfig)) -> Self {
        let cfg = Config::standalone(Path::new("/nowhere"), 0, &JavaFlags::default()).unwrap();
        let mut config = CoreConfig::new(&cfg, 1, false, Clock::manual(ManualTime::begin()));
        change(&mut config);
        let throttle = cfg.protection.connection_throttle.clone();
        let registry = Arc::new(MetricsRegistry::new(2, &cfg, 0));
        registry.set_serving(true);
        let (to_pipeline, pipeline_end) = lanes::doorbell().unwrap();
        let (to_core, core_end) = lanes::doorbell().unwrap();
        let bell = to_pipeline.clone();
        let (up, submissions) = lanes::lane(slots, to_pipeline);
        let (touched, touches) = lanes::lane(64, bell);
        let (deliveries, down) = lanes::lane(64, to_core);
        let mut tree = Tree::new(TreeConfig::default());
        let core = Core::new(CoreSetup {
            index: 0,
            config,
            shared: Arc::new(SharedCoreState::new(registry, throttle, Arc::default())),
            reader: tree.reader(),
            submissions: up,
            touches: touched,
            deliveries: down,
        });
        Self {
            core,
            tree,
            submissions,
            touches,
            deliveries,
            last: Zxid::ZERO,
            bells: vec![pipeline_end, core_end],
        }
    }

    /// With a memory limit of 64 MiB, of which a second core holds so much that `bytes` are left before memory is low.
    pub(super) fn with_free_memory(bytes: usize) -> Self {
        let budget = MemoryBudget::of(64 << 20);
        let story = Self::with_lane(1024, |config| {
            config.buffers.budget = budget;
            config.buffers.request_bytes_min = BufferLimits::new(budget, 1).request_bytes_min;
        });
        let context = &story.core.context;
        let other = MemoryAccount::new(
            Arc::clone(&context.shared.ledger),
            1,
            budget,
            context.config.clock,
            Arc::default(),
        );
        other.set_charge(Charge { output: other.capacity_bytes() - bytes, ..Charge::default() });
        context.memory.report();
        story
    }

    /// Lets `ms` pass, ends a turn, and reviews the memory as a sweep does. Returns the evicted connections, which it closes.
    pub(super) fn review_after(&mut self, ms: u64) -> Vec<ConnectionId> {
        self.core.context.config.clock.manual_time().unwrap().pass(std::time::Duration::from_millis(ms));
        self.core.end_turn();
        self.core.context.clock.refresh();
        let evicted =
            self.core.review_memory(true, |_| SocketMemory { is_full: true, ..SocketMemory::default() });
        evicted.iter().for_each(|id| self.core.closed(*id));
        evicted
    }

    /// A connection with a session.
    pub(super) fn client(&mut self) -> ConnectionId {
        let id = self.core.accepted("127.0.0.1:4000".parse().unwrap());
        self.core.received(id, &connect(SessionId(0), &[], Zxid::ZERO));
        self.commit();
        let response = self.take_bytes(id);
        assert_eq!(response.len(), 4 + 37);
        id
    }

    /// Sends one request.
    pub(super) fn ask(&mut self, id: ConnectionId, xid: i32, request: &Request<'_>) {
        let mut out = Vec::new();
        request.write(Xid(xid), &mut out);
        self.core.received(id, &out);
    }

    /// Everything submitted so far becomes one batch; what is no transaction is answered after it.
    pub(super) fn commit(&mut self) {
        let mut steps = Vec::new();
        let mut later = Vec::new();
        while let Some(submission) = self.submissions.pop() {
            match submission {
                Submission::OpenSession { connection, timeout_ms } => {
                    let session = SessionId(0x100 + self.last.0 + 1);
                    let reply_to = ReplyAddress { connection, xid: Xid(0) };
                    let request = Request::CreateSession(timeout_ms);
                    let mut step = self.step(reply_to, session, OpCode::CreateSession, &request, &[]);
                    step.opened_session = Some(session);
                    steps.push(step);
                }
                Submission::Write(Write { reply_to, session, op, body, identities, .. }) => {
                    let request = Request::decode(op, &mut Decoder::new(&body)).unwrap();
                    let mut step = self.step(reply_to, session, op, &request, &identities);
                    step.closed_session = (op == OpCode::CloseSession).then_some(session);
                    steps.push(step);
                }
                Submission::Sync { reply_to, .. } => later.push(Delivery::Synced { reply_to }),
                Submission::ResumeSession { connection, session, password, timeout_ms } => {
                    later.push(if password == session::password(session) {
                        Delivery::Resumed { connection, session, timeout_ms }
                    } else {
                        Delivery::Refused { connection }
                    });
                }
                Submission::CheckStranded { connection, .. } => later.push(Delivery::Refused { connection }),
                Submission::GetEphemerals { reply_to, .. } => {
                    later.push(Delivery::Ephemerals { reply_to, paths: Arc::from([Box::from("/e")]) });
                }
                Submission::Gather(gather) => later.push(Delivery::Gather(gather)),
                Submission::Gathered(gather) => later.push(Delivery::Gathered(gather)),
                Submission::Touch(_)
                | Submission::Gone { .. }
                | Submission::Closed { .. }
                | Submission::ReadHandle(_)
                | Submission::StartedOver
                | Submission::StopAck => {}
            }
        }
        if !steps.is_empty() {
            self.deliver(Delivery::Batch(Arc::new(CommitBatch { steps })));
        }
        later.into_iter().for_each(|delivery| self.deliver(delivery));
        self.core.drain();
        self.core.end_turn();
        self.core.publish();
    }

    pub(super) fn deliver(&mut self, delivery: Delivery) {
        assert!(self.deliveries.push(delivery).is_ok(), "the test's lane is full");
    }

    pub(super) fn step(
        &mut self,
        reply_to: ReplyAddress,
        session: SessionId,
        op: OpCode,
        request: &Request<'_>,
        identities: &[Id<'static>],
    ) -> Step {
        self.last = self.last.next().unwrap();
        let zxid = self.last;
        let mut record = BytesMut::new();
        let write = WriteRequest { session, cxid: reply_to.xid.0, zxid, time_ms: 1, op, request, identities };
        self.tree.prepare(&write, &mut record);
        let applied = self.tree.apply(&Bytes::from(record)).unwrap();
        Step {
            zxid,
            changes: applied.changes,
            answer: Some((reply_to, applied.answer)),
            opened_session: None,
            closed_session: None,
        }
    }

    pub(super) fn take_bytes(&mut self, id: ConnectionId) -> Vec<u8> {
        let mut bytes = Vec::new();
        while self.take_piece(id, usize::MAX, &mut bytes) > 0 {}
        bytes
    }

    /// The client's socket takes one piece of its output, of at most `most` bytes. Returns how many.
    pub(super) fn take_piece(&mut self, id: ConnectionId, most: usize, bytes: &mut Vec<u8>) -> usize {
        let piece = self.core.output(id).unwrap().0;
        let count = piece.len().min(most);
        bytes.extend_from_slice(&piece[..count]);
        self.core.sent(id, count);
        count
    }

    /// Bytes that wait for the client.
    pub(super) fn unsent(&mut self, id: ConnectionId) -> usize {
        self.core.connections.get(id).unwrap().output.len()
    }

    /// The packets that the client has received since the last call.
    pub(super) fn got(&mut self, id: ConnectionId) -> Vec<Got> {
        let bytes = self.take_bytes(id);
        Got::decode_all(&bytes)
    }

    pub(super) fn phase(&mut self, id: ConnectionId) -> Phase {
        self.core.output(id).unwrap().1
    }

    /// The keys of `client_disconnects` that have moved, and their counts.
    pub(super) fn disconnects(&self) -> Vec<(&'static str, u64)> {
        let counts = self.core.context.registry().status(Word::Mntr).totals.disconnects;
        counts.into_iter().filter(|(_, count)| *count > 0).collect()
    }

    pub(super) fn data(&mut self, id: ConnectionId, path: &str) -> Vec<u8> {
        self.ask(id, 99, &get(path, false));
        let got = self.got(id);
        match got[0].body(OpCode::GetData) {
            Reply::Data(data, _) => data.unwrap().to_vec(),
            other => panic!("{other:?}"),
        }
    }
}

pub(super) fn connect(session: SessionId, password: &[u8], last_zxid_seen: Zxid) -> Vec<u8> {
    let request = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen,
        timeout_ms: 10_000,
        session,
        password,
        read_only: Some(false),
    };
    let mut out = Vec::new();
    frame::write(&mut out, |out| request.encode(out));
    out
}

pub(super) fn create(path: &str) -> Request<'_> {
    create_with(path, vec![Acl::OPEN])
}

pub(super) fn create_with<'a>(path: &'a str, acl: Vec<Acl<'a>>) -> Request<'a> {
    Request::Create(
        OpCode::Create,
        CreateRequest { path: path.into(), data: Some(b"0"), acl: Some(acl), flags: 0, ttl_ms: None },
    )
}

pub(super) fn set<'a>(path: &'a str, data: &'a [u8]) -> Request<'a> {
    Request::SetData(SetDataRequest { path: path.into(), data: Some(data), version: -1 })
}

pub(super) fn get(path: &str, watch: bool) -> Request<'_> {
    Request::GetData(PathWatch { path: path.into(), watch })
}

pub(super) fn exists(path: &str, watch: bool) -> Request<'_> {
    Request::Exists(PathWatch { path: path.into(), watch })
}

pub(super) fn children(path: &str, watch: bool) -> Request<'_> {
    Request::GetChildren(PathWatch { path: path.into(), watch })
}

pub(super) fn delete(path: &str) -> Request<'_> {
    Request::Delete(PathVersion { path: path.into(), version: -1 })
}
