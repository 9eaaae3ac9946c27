//! A member's pipeline for tests: it takes no turns by itself and has no role until the test says so. It has a log and
//! snapshots in a directory of its own; the test plays its one client core, and the server on the other end of its link.

use crate::{
    metrics::MetricsRegistry,
    peers::{LinkOptions, Links, PeerAddresses, PeerLinks},
    pipeline::{
        MemberOptions, MemberSetup, Pipeline, PipelineLanes, PipelineOptions, PipelineSetup, ReapPolicy,
        SnapshotPolicy, context::TurnContext, disk::log_writer::LogWriter, peers::Peers,
        replication::Replication, roles::ServingRole,
    },
    runtime::{
        clock::{Clock, ManualTime},
        delivery::Delivery,
        lanes::{BellEnd, LaneReceiver, LaneSender, doorbell, lane},
        reply_address::{ConnectionId, ReplyAddress},
        submission::{Submission, Touched},
    },
};
use bytes::{Bytes, BytesMut};
use std::{
    io::Write,
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    sync::{
        Arc,
        mpsc::{Receiver, sync_channel},
    },
    time::{Duration, Instant},
};
use zkfast_config::keys::storage::FlushDelay;
use zkfast_config::{JavaFlags, MemoryBudget, ensemble::PeerAddress};
use zkfast_storage::{
    DataDirs, LogConfig, LogDevice, TxnLog,
    disk::{Durability, LogDirectory, SegmentFile},
    preparer::{self, Preparer, REQUESTS_MAX, Shared},
    purge::PurgeMark,
    recovery::{RecoveryOptions, recover},
    window::Half,
};
use zkfast_tree::{Applied, Tree, TreeConfig, WriteRequest};
use zkfast_wire::{
    Acl, Ensemble, Epoch, OpCode, Packet, Request, ServerId, SessionId, Xid, Zxid, jute,
    quorum::SNAPSHOT_SIGNATURE, request::CreateRequest,
};
use zkfast_zab::{Config, Effect, Event, Extensions, LinkId, Node, ProtocolKeys, RecoveredHistory, Tail};

/// Nothing that a test waits for takes so long.
const DEADLINE: Duration = Duration::from_secs(30);

/// Ticks of a second, ten of them for whatever the links wait for.
const TICK_MS: u32 = 1000;
const LIMIT_TICKS: u64 = 10;

/// Half of the window of a log that takes nothing.
const HALF_BYTES: usize = 1 << 16;

pub(in crate::pipeline) struct Fixture {
    pub(in crate::pipeline) pipeline: Pipeline,
    pub(in crate::pipeline) dirs: DataDirs,
    /// What the client core is told.
    pub(in crate::pipeline) deliveries: LaneReceiver<Delivery>,
    /// Prepares the records of the log's history.
    author: Tree,
    other_server: TcpListener,
    /// Of which sessions the core has heard.
    pub(in crate::pipeline) touches: LaneSender<Vec<Touched>>,
    pub(in crate::pipeline) submissions: LaneSender<Submission>,
    /// The requests to the helper of a [used-up log](Self::use_up_the_log), which nobody serves.
    helper_requests: Option<Receiver<preparer::Request<Arc<SegmentFile>>>>,
    _bells: [BellEnd; 2],
    home: tempfile::TempDir,
}

/// The zxid of epoch 1 with this counter.
pub(in crate::pipeline) const fn zxid(counter: u32) -> Zxid {
    Zxid::new(Epoch(1), counter)
}

/// A request of the client core's connection 7.
pub(in crate::pipeline) const fn reply_address(xid: i32) -> ReplyAddress {
    ReplyAddress { connection: ConnectionId { core: 0, slot: 7, generation: 0 }, xid: Xid(xid) }
}

/// The record that creates `/name` in `author`, which has applied it afterwards.
pub(in crate::pipeline) fn write_record(author: &mut Tree, zxid: Zxid, name: &str) -> Bytes {
    let path = format!("/{name}");
    let acl = Some(vec![Acl::OPEN]);
    let create = CreateRequest { path: path.into(), data: None, acl, flags: 0, ttl_ms: None };
    record(author, zxid, SessionId(9), &Request::Create(OpCode::Create, create))
}

/// A tree that takes writes of sessions that it does not know.
pub(in crate::pipeline) fn author() -> Tree {
    Tree::new(TreeConfig { local_sessions: true, ..TreeConfig::default() })
}

/// The record of `request`, which `author` has applied afterwards.
pub(in crate::pipeline) fn record(
    author: &mut Tree,
    zxid: Zxid,
    session: SessionId,
    request: &Request<'_>,
) -> Bytes {
    let op = request.op();
    let write = WriteRequest { session, cxid: 1, zxid, time_ms: 1, op, request, identities: &[] };
    let mut record = BytesMut::new();
    author.prepare(&write, &mut record);
    let record = record.into();
    author.apply(&record).expect("what was prepared");
    record
}

fn address(quorum_port: u16) -> Vec<PeerAddress> {
    vec![PeerAddress { host: "127.0.0.1".to_owned(), quorum_port, election_port: 0 }]
}

impl Fixture {
    /// Server 1 of three, started on a log that holds 1:1 to 1:`records`, each of which creates a node of the root.
    pub(in crate::pipeline) fn new(records: u32) -> Self {
        Self::started(records, Zxid::ZERO, FlushDelay::OFF)
    }

    /// The same with an empty log, and with delayed flushes.
    pub(in crate::pipeline) fn delayed(keys: FlushDelay) -> Self {
        Self::started(0, Zxid::ZERO, keys)
    }

    /// The same, and all of it is known to be committed.
    pub(in crate::pipeline) fn known_to(records: u32) -> Self {
        Self::started(records, zxid(records), FlushDelay::OFF)
    }

    fn started(records: u32, committed: Zxid, flush_delay: FlushDelay) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let dirs = DataDirs::new(home.path(), None);
        dirs.prepare(true).expect("its directories");
        let recovery = RecoveryOptions::default();
        recover(&dirs, &TreeConfig::default(), &recovery).expect("an empty disk");
        let (bell, bell_end) = doorbell().expect("a bell");
        let log_config =
            LogConfig { prealloc_kib: 64, writes_in_place: true, ..LogConfig::new(dirs.logs.clone()) };
        let mut author = author();
        let mut log = TxnLog::open(log_config.clone(), Zxid::ZERO, bell.wake_fd()).expect("a log");
        for counter in 1..=records {
            log.append(zxid(counter), &write_record(&mut author, zxid(counter), &counter.to_string()));
        }
        log.flush().expect("a disk");
        log.settle().expect("a disk");
        log.close().expect("a disk");

        let recovered = recover(&dirs, &TreeConfig::default(), &recovery).expect("a good log");
        assert_eq!(recovered.last, if records == 0 { Zxid::ZERO } else { zxid(records) });
        let log = TxnLog::open(log_config.clone(), recovered.last, bell.wake_fd()).expect("a log");
        let (core_bell, core_end) = doorbell().expect("a bell");
        let (asks, submissions) = lane(64, bell.clone());
        let (to_core, deliveries) = lane(64, core_bell);
        let other_server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = other_server.local_addr().expect("bound").port();
        let addresses = PeerAddresses::from([(ServerId(1), address(0)), (ServerId(2), address(port))]);
        let keys = ProtocolKeys {
            tick_ms: TICK_MS.into(),
            sync_limit_ticks: LIMIT_TICKS,
            ..ProtocolKeys::default()
        };
        let links = LinkOptions::new(ServerId(1), addresses, &keys);
        let links = Links::open(links, &bell_end).expect("ports");
        let cfg = zkfast_config::Config::standalone(Path::new("/nowhere"), 0, &JavaFlags::default())
            .expect("Apache's defaults");
        let registry = Arc::new(MetricsRegistry::new(1, &cfg, 0));
        let lines = "server.1=127.0.0.1:1:2\nserver.2=127.0.0.1:3:4\nserver.3=127.0.0.1:5:6\n";
        let config = Config {
            extensions: Extensions::ALL,
            ..Config::new(ServerId(1), Ensemble::parse(lines).expect("good lines"))
        };
        let tail = Tail::with_records(recovered.floor, (1..=records).map(zxid));
        let member = MemberOptions {
            config,
            recovered: RecoveredHistory {
                tail,
                accepted_epoch: None,
                current_epoch: None,
                committed,
                members: None,
            },
            log: log_config,
            tree: TreeConfig::default(),
            recovery,
            leader_serves: true,
            local_sessions: None,
            read_only: false,
            snapshot_size_factor: 0.33,
            log_files: Vec::new(),
            purged: Arc::new(PurgeMark::default()),
        };
        let options = PipelineOptions {
            server_id: ServerId(1),
            tick_ms: TICK_MS,
            standalone_sync_limit_ticks: 0,
            flush_warning_ms: 1000,
            flush_delay,
            busy_polls: false,
            reaping: ReapPolicy { interval_ms: 60_000, per_minute_max: 100, never_used_ms: 0 },
            snapshots: SnapshotPolicy { transactions: 100_000, ..SnapshotPolicy::default() },
            dirs: dirs.clone(),
            lease: Arc::default(),
            audit: None,
            stage_times: None,
        };
        let (touched, touches) = lane(4, bell.clone());
        let mut pipeline = Pipeline::new(PipelineSetup {
            options,
            budget: MemoryBudget::UNLIMITED,
            clock: Clock::start(),
            registry,
            tree: recovered.tree,
            log,
            cores: vec![PipelineLanes { touches, submissions, deliveries: to_core }],
            reloads: Default::default(),
            departures: Arc::default(),
            handovers: Arc::default(),
            integrity: None,
            member: Some(MemberSetup {
                options: member,
                links,
                doorbell: bell,
                reconfig_rules: Default::default(),
                members_listener: Box::new(|_| ()),
            }),
        })
        .expect("three servers");
        // Its first votes go nowhere.
        pipeline.owners.store.replication.take_effects();
        let bells = [bell_end, core_end];
        Self {
            pipeline,
            dirs,
            deliveries,
            touches: touched,
            author,
            other_server,
            submissions: asks,
            helper_requests: None,
            _bells: bells,
            home,
        }
    }

    /// Its pipeline as that of a server that runs alone. The rest stays with the caller: the log's directory and the ends
    /// of the lanes.
    pub(in crate::pipeline) fn alone(&mut self) -> &mut Pipeline {
        self.pipeline.peers = None;
        let owners = &mut self.pipeline.owners;
        let TurnContext { options, clock, registry, .. } = &owners.context;
        let budget = MemoryBudget::UNLIMITED;
        owners.context =
            TurnContext::new(options.clone(), budget, *clock, Arc::clone(registry), Arc::default());
        owners.store.replication =
            Replication::new(Node::alone(owners.store.state.last_applied()), Vec::new());
        self.lead();
        &mut self.pipeline
    }

    /// It serves as a leader, whatever `zab` thinks.
    pub(in crate::pipeline) fn lead(&mut self) {
        self.pipeline.role = ServingRole::standalone();
    }

    /// The same as a learner.
    pub(in crate::pipeline) fn follow(&mut self) {
        self.pipeline.role = ServingRole::Learner(Default::default());
    }

    /// From now on time passes when the test says so, in ticks of this length.
    pub(in crate::pipeline) fn stop_time(&mut self, tick_ms: u32) -> &'static ManualTime {
        let (time, owners) = (ManualTime::begin(), &mut self.pipeline.owners);
        (owners.context.clock, owners.context.options.tick_ms) = (Clock::manual(time), tick_ms);
        owners.context.read_clocks();
        owners.clients.sessions = crate::pipeline::sessions::SessionTable::new(&owners.context.options, 1);
        self.pipeline.schedule = crate::pipeline::turn::Schedule::new(0);
        time
    }

    pub(in crate::pipeline) fn peers(&mut self) -> &mut Peers<Links> {
        self.pipeline.peers.as_mut().expect("the fixture is a member")
    }

    pub(in crate::pipeline) fn links(&mut self) -> &mut Links {
        &mut self.peers().links
    }

    /// Applies the oldest record that was appended, and tells no client.
    pub(in crate::pipeline) fn apply_next(&mut self) -> Applied {
        self.pipeline.owners.store.state.apply_next()
    }

    pub(in crate::pipeline) fn add_step(&mut self, applied: Applied) {
        let step = self.pipeline.owners.clients.step_of(&self.pipeline.owners.context, None, applied);
        self.pipeline.owners.clients.fanout.add_step(step);
    }

    /// Logs the next `count` records, as a follower does with what its leader proposes, and makes them durable. They are
    /// not applied.
    pub(in crate::pipeline) fn append(&mut self, count: u32) {
        for _ in 0..count {
            let last = self.pipeline.owners.log.appended();
            let next = if last == Zxid::ZERO { zxid(1) } else { last.next().expect("few") };
            let record = write_record(&mut self.author, next, &next.counter().to_string());
            self.pipeline.carry_out(Effect::Append { zxid: next, record });
        }
        self.pipeline.owners.log.flush().expect("a disk");
        self.pipeline.owners.log.await_flushes().expect("a disk");
    }

    /// A log that has used up what is reserved for it, and a helper that does nothing but what the test says.
    pub(in crate::pipeline) fn use_up_the_log(&mut self) -> Arc<Shared<Arc<SegmentFile>>> {
        let shared = Shared::new(None);
        let elsewhere = self.home.path().join("elsewhere");
        std::fs::create_dir(&elsewhere).expect("a directory");
        let directory = LogDirectory::open(&elsewhere, Durability::None).expect("a directory");
        let mut first = Preparer::new(directory, Arc::clone(&shared), HALF_BYTES as u64)
            .first_segment(0)
            .expect("a disk");
        first.reserved_bytes = 0;
        let mut halves = [Half::new(HALF_BYTES).expect("memory"), Half::new(HALF_BYTES).expect("memory")];
        let (requests, received) = sync_channel(REQUESTS_MAX);
        self.helper_requests = Some(received);
        let (bell, _bell_end) = doorbell().expect("a bell");
        let config = LogConfig { writes_in_place: true, ..LogConfig::new(elsewhere) };
        let device = LogDevice::open(&config, bell.wake_fd(), &mut halves).expect("a thread");
        let last = self.pipeline.owners.log.appended();
        let (log, counters) = (
            TxnLog::assemble(device, halves, Arc::clone(&shared), requests, first, last, None),
            Arc::clone(&self.pipeline.owners.context.counters),
        );
        self.pipeline.owners.log = LogWriter::new(log, self.dirs.clone(), 1000, counters);
        shared
    }

    /// Makes a session after the log's end: the tree has it, and nobody knows when it expires.
    pub(in crate::pipeline) fn make_session(&mut self, session: SessionId, timeout_ms: i32) {
        let next = self.pipeline.state().last_applied().next().expect("few");
        let record = record(&mut self.author, next, session, &Request::CreateSession(timeout_ms));
        self.pipeline.owners.store.state.apply_unlogged(&record);
    }

    /// Ends a session after the log's end, as the leader's transaction does.
    pub(in crate::pipeline) fn end_session(&mut self, session: SessionId) {
        let next = self.pipeline.state().last_applied().next().expect("few");
        let record = record(&mut self.author, next, session, &Request::CloseSession);
        let applied = self.pipeline.owners.store.state.apply_unlogged(&record);
        self.add_step(applied);
    }

    /// Begins to take over a snapshot of `leader`'s state, whose bytes are all there. The next
    /// [`install_snapshot`](Pipeline::install_snapshot) finds it.
    pub(in crate::pipeline) fn receive_snapshot(&mut self, leader: &mut Tree) -> (LinkId, TcpStream) {
        let zxid = leader.last_applied();
        let (link, mut stream) = self.dial();
        let mut bytes = Vec::new();
        Packet::Snap { zxid }.encode(&mut bytes);
        let mut snapshot = leader.snapshot();
        while snapshot.next_chunk(&mut bytes) {}
        jute::put_text(&mut bytes, SNAPSHOT_SIGNATURE);
        stream.write_all(&bytes).expect("an open connection");
        self.await_event("SNAP", |event| match event {
            Event::Packet { packet: Packet::Snap { .. }, .. } => Some(()),
            _ => None,
        });
        self.pipeline.carry_out(Effect::Install { link, zxid });
        self.peers().snapshot_receiver.await_snapshot(DEADLINE);
        (link, stream)
    }

    /// A link to server 2, whose other end is the test's.
    pub(in crate::pipeline) fn dial(&mut self) -> (LinkId, TcpStream) {
        self.links().dial(ServerId(2), Duration::from_secs(60));
        let link = self.await_event("a link", |event| match event {
            Event::Up { link, .. } => Some(*link),
            _ => None,
        });
        let (stream, _) = self.other_server.accept().expect("a caller");
        stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        (link, stream)
    }

    /// Looks after the links, and nothing else, until one of their events is `wanted`. The order never hears of them.
    pub(in crate::pipeline) fn await_event<T>(
        &mut self,
        what: &str,
        wanted: impl Fn(&Event) -> Option<T>,
    ) -> T {
        let deadline = Instant::now() + DEADLINE;
        let mut events = Vec::new();
        loop {
            let links = self.links();
            links.flush();
            links.sleep(Duration::from_millis(100)).expect("epoll");
            links.receive(&mut events).expect("ports");
            if let Some(found) = events.iter().find_map(&wanted) {
                return found;
            }
            assert!(Instant::now() < deadline, "{what} does not come: {events:?}");
        }
    }

    /// What the core was told since it was asked last.
    pub(in crate::pipeline) fn take_deliveries(&self) -> Vec<Delivery> {
        std::iter::from_fn(|| self.deliveries.pop()).collect()
    }

    /// The zxids in the names of the snapshots, oldest first.
    pub(in crate::pipeline) fn snapshots(&self) -> Vec<Zxid> {
        self.dirs.snapshots().expect("a directory").into_iter().map(|file| file.zxid).collect()
    }
}

/// The events that wait for `zab`.
pub(in crate::pipeline) fn queued(pipeline: &mut Pipeline) -> Vec<Event> {
    std::iter::from_fn(|| pipeline.owners.store.replication.next_queued()).collect()
}
