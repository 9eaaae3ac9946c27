//! One simulated server. The world decides when its pipeline and each of its client cores take a turn.

use super::{
    network::{Network, SimulatedLinks, id_of},
    operator::{self, Configurations},
    store::{self, Mount, Room},
};
use crate::simulated::disk::{Random, SimulatedFlusher};
use std::{
    cell::RefCell,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use zkfast::internals::{
    Backlog, Core, CoreConfig, CoreSetup, HealthRules, IntegrityOptions, MemberOptions, MemberSetup, Phase,
    Pipeline, PipelineLanes, PipelineOptions, PipelineSetup, ReapPolicy, SharedCoreState, SnapshotPolicy,
    StopFlag, Work, examine, or_empty,
};
use zkfast_config::keys::storage::FlushDelay;
use zkfast_config::{JavaFlags, MemoryBudget, Whitelist, ensemble::reconfig::ReconfigRules};
use zkfast_runtime::{
    metrics::{MetricsRegistry, four_letter::Word, snapshot::Mode},
    runtime::{
        clock::{Clock, ManualTime},
        handover::{HandoverReply, HandoverRequests},
        lanes::{self, BellEnd},
        lease::Lease,
        read_handle::{ReadHandle, ReadHandleKind, ReadHandleRequest},
        reply_address::ConnectionId,
    },
};
use zkfast_storage::{DataDirs, LogConfig, member_lines, proven, purge::PurgeMark, recovery::recover};
use zkfast_tree::Tree;
use zkfast_wire::{Ensemble, Zxid};
use zkfast_zab::{Condition, Config, Extensions, MembersOnDisk, ObserverMasters, ProtocolKeys};

/// tickTime of most runs.
pub const TICK_MS: u32 = 1000;

/// tickTime of the sample configuration. Runs with it have its initLimit and syncLimit too.
pub const SHIPPED_TICK_MS: u32 = 2000;

/// minSessionTimeout of all runs.
const TIMEOUT_MS_MIN: u32 = 4000;

/// The interval at which the log's helper checks its disk without a request.
const HELPER_SLEEP_MS: u64 = 100;

/// The settings that all servers of a run share.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub servers: usize,
    pub tick_ms: u32,
    /// Client cores of each.
    pub cores: usize,
    /// Few, so that a core that does not run soon has a full lane.
    pub lane_slots: usize,
    /// A snapshot after about so many transactions.
    pub snapshot_every: u64,
    /// The size of each write buffer of the log.
    pub log_buffer_kib: usize,
    /// `forceSnapshotSync`, and a log that reaches back only to the snapshot from which the server started.
    pub sends_snapshots: bool,
    /// With `reconfigEnabled`: how many of the servers are members at first.
    pub first_members: Option<usize>,
    /// The last so many servers begin as observers. With any, `observerMasterPort` is set.
    pub observers: usize,
    pub flush_delay: FlushDelay,
}

/// An operator's changes to one host's configuration.
#[derive(Clone, Default, Debug)]
pub struct HostConfig {
    /// The server lines, in place of those of the [`Shape`].
    pub lines: Option<Ensemble>,
    pub is_standalone: bool,
    /// `readonlymode.enabled`.
    pub has_read_only_mode: bool,
}

/// Takes a server's client cores, to run their real turns over sockets.
#[derive(Default)]
pub struct SocketCores(pub Vec<(CoreSetup, BellEnd)>);

/// A process's time. Its background work ends with it.
struct ProcessTime(&'static ManualTime);

impl Drop for ProcessTime {
    fn drop(&mut self) {
        self.0.cancel_work();
    }
}

/// A server, from one start to the next crash.
pub struct Server {
    time: ProcessTime,
    clock: Clock,
    pipeline: Pipeline<SimulatedFlusher>,
    cores: Vec<Core>,
    /// When each client core sweeps its connections next, milliseconds of the server's clock.
    sweeps_ms: Vec<u64>,
    /// When each client core, the pipeline and the log's helper wake by themselves; 0 while they are awake.
    cores_wake_ms: Vec<u64>,
    pipeline_wakes_ms: u64,
    helper_wakes_ms: u64,
    /// Writes of the log may be under way.
    is_writing: bool,
    mount: Rc<Mount>,
    ids: Vec<ConnectionId>,
    registry: Arc<MetricsRegistry>,
    stop: StopFlag,
    handovers: Arc<HandoverRequests>,
    dirs: DataDirs,
    /// The pipeline's, then those of the client cores.
    bells: Vec<BellEnd>,
    has_read_only_mode: bool,
    /// At its start.
    pub found_damage: bool,
}

impl Server {
    /// Starts on the files in `dirs`, at the wall clock time `wall_ms`. With `socket_cores`, the caller runs
    /// the client cores.
    pub fn start(
        index: usize,
        (shape, host): (Shape, &HostConfig),
        dirs: DataDirs,
        network: &Rc<RefCell<Network>>,
        configurations: &Configurations,
        wall_ms: u64,
        mut socket_cores: Option<&mut SocketCores>,
    ) -> Self {
        let time = ManualTime::begin();
        time.leap(wall_ms.cast_signed());
        let clock = Clock::manual(time);
        let cfg = zkfast_config::Config::standalone(Path::new("/nowhere"), 0, &JavaFlags::default())
            .expect("defaults");
        let is_alone = shape.servers == 1 || host.is_standalone;
        let registry = Arc::new(MetricsRegistry::new(shape.cores, &cfg, 0));
        registry.set_serving(is_alone);
        let mut config = CoreConfig::new(&cfg, shape.cores, false, clock);
        config.tick_ms = shape.tick_ms;
        config.timeouts.session_ms_min = TIMEOUT_MS_MIN as i32;
        config.serves_from_start = is_alone;
        let (throttle, lease) =
            (cfg.protection.connection_throttle.clone(), Arc::new(Lease::new(TIMEOUT_MS_MIN)));
        let shared = Arc::new(SharedCoreState::new(Arc::clone(&registry), throttle, Arc::clone(&lease)));

        let outcome = recover(&dirs, &store::tree_config(), &store::recovery());
        let (recovered, damage) = or_empty(outcome, &store::tree_config()).expect("files of ours");
        let rules = HealthRules {
            has_peers: !is_alone,
            repairs: true,
            is_durable: true,
            has_digests: true,
            has_local_sessions: true,
        };
        let (was_intact, was_recovering) = (store::condition(&dirs).is_intact(), store::is_recovering(&dirs));
        let (mut history, start) =
            examine((&recovered, damage), &dirs, rules).expect("a crash is never damage");
        assert!(!was_recovering || start.health.condition.is_recovering(), "a restart has ended a recovery");
        if host.is_standalone {
            proven::write(&dirs.snapshots, proven::ALL).expect("room");
        }
        if let Some(snapshot) = recovered.snapshot.as_ref().filter(|_| shape.sends_snapshots) {
            history.tail.purge(snapshot.zxid);
        }
        let mut tree = recovered.tree;
        let log = store::open(&dirs.logs, recovered.last, shape.log_buffer_kib);

        let (bell, bell_end) = lanes::mute_doorbell();
        let (mut bells, mut cores, mut core_lanes) = (vec![bell_end], Vec::new(), Vec::new());
        for index in 0..shape.cores {
            let (core_bell, core_end) = match socket_cores {
                Some(_) => lanes::doorbell().expect("a free descriptor"),
                None => lanes::mute_doorbell(),
            };
            let (up, submissions) = lanes::lane(shape.lane_slots, bell.clone());
            let (deliveries, down) = lanes::lane(shape.lane_slots, core_bell);
            let (touched, touches) = lanes::lane(4, bell.clone());
            core_lanes.push(PipelineLanes { touches, submissions, deliveries });
            let setup = CoreSetup {
                index: index as u16,
                config: config.clone(),
                shared: Arc::clone(&shared),
                reader: tree.reader_of(index as u16),
                submissions: up,
                touches: touched,
                deliveries: down,
            };
            if let Some(SocketCores(setups)) = &mut socket_cores {
                setups.push((setup, core_end));
            } else {
                bells.push(core_end);
                cores.push(Core::new(setup));
            }
        }
        let options = PipelineOptions {
            server_id: id_of(index),
            tick_ms: shape.tick_ms,
            standalone_sync_limit_ticks: 0,
            flush_warning_ms: u32::MAX,
            flush_delay: shape.flush_delay,
            busy_polls: false,
            reaping: ReapPolicy { interval_ms: 60_000, per_minute_max: 100, never_used_ms: 0 },
            snapshots: SnapshotPolicy {
                transactions: shape.snapshot_every,
                loaded_zxid: recovered.snapshot.as_ref().map_or(Zxid::ZERO, |used| used.zxid),
                ..SnapshotPolicy::default()
            },
            dirs: dirs.clone(),
            lease,
            audit: None,
            stage_times: None,
        };
        let member = (!is_alone).then(|| {
            let first = shape.first_members.unwrap_or(shape.servers);
            let known = (0..first).chain((index >= first).then_some(index));
            let role =
                |server| if server + shape.observers < shape.servers { "participant" } else { "observer" };
            let masters = ObserverMasters { seed: wall_ms + index as u64, ..ObserverMasters::default() };
            let lines: String =
                known.map(|server| operator::line(server, 2888, role(server)) + "\n").collect();
            let lines = host.lines.clone().unwrap_or_else(|| Ensemble::parse(&lines).expect("good lines"));
            let mut config = Config {
                is_reconfig_enabled: shape.first_members.is_some(),
                extensions: Extensions::ALL,
                observer_masters: (shape.observers > 0).then_some(masters),
                is_repair_enabled: true,
                health: start,
                keys: ProtocolKeys {
                    tick_ms: shape.tick_ms.into(),
                    init_limit_ticks: (10_000 / u64::from(shape.tick_ms)).max(3),
                    connect_limit_ticks: (10_000 / u64::from(shape.tick_ms)).max(3),
                    sync_limit_ticks: (5000 / u64::from(shape.tick_ms)).max(2),
                    force_snapshot: shape.sends_snapshots,
                    ..ProtocolKeys::default()
                },
                ..Config::new(id_of(index), lines)
            };
            if shape.tick_ms == SHIPPED_TICK_MS {
                config.keys =
                    ProtocolKeys { force_snapshot: shape.sends_snapshots, ..ProtocolKeys::default() };
            }
            let logged = config.settle_members(MembersOnDisk {
                stored: member_lines::read(&dirs.snapshots),
                announced: member_lines::read_announced(&dirs.snapshots),
                next_file: None,
                logged: tree.members(),
                start_lines: config.is_reconfig_enabled.then(|| config.ensemble.clone()),
            });
            history.members = logged.expect("its own files").map(|members| members.to_string().into());
            let options = MemberOptions {
                config,
                recovered: history,
                log: LogConfig::new(dirs.logs.clone()),
                tree: store::tree_config(),
                recovery: store::recovery(),
                leader_serves: true,
                local_sessions: None,
                read_only: host.has_read_only_mode,
                snapshot_size_factor: 0.33,
                log_files: Vec::new(),
                purged: Arc::new(PurgeMark::default()),
            };
            let logs = dirs.logs.clone();
            let lay_down = move || store::lay_down(&logs, &store::mount(&logs).disk.contents());
            let links = SimulatedLinks::new(index, Rc::clone(network), Box::new(lay_down));
            network.borrow_mut().start(index);
            MemberSetup {
                options,
                links,
                doorbell: bell,
                reconfig_rules: ReconfigRules::default(),
                members_listener: configurations.listener(),
            }
        });
        let handovers = Arc::<HandoverRequests>::default();
        let mut pipeline = Pipeline::new(PipelineSetup {
            options,
            budget: MemoryBudget::UNLIMITED,
            clock,
            registry: Arc::clone(&registry),
            tree,
            log,
            cores: core_lanes,
            reloads: Default::default(),
            departures: Arc::default(),
            handovers: Arc::clone(&handovers),
            integrity: (!is_alone)
                .then(|| IntegrityOptions { auto_repair: true, tree: store::tree_config() }),
            member,
        })
        .expect("servers that can agree");
        if !is_alone {
            pipeline.begin();
        }
        let sweeps_ms = vec![0; shape.cores];
        Self {
            time: ProcessTime(time),
            clock,
            pipeline,
            cores,
            cores_wake_ms: sweeps_ms.clone(),
            sweeps_ms,
            pipeline_wakes_ms: 0,
            helper_wakes_ms: 0,
            is_writing: false,
            mount: store::mount(&dirs.logs),
            ids: Vec::new(),
            registry,
            stop: StopFlag::default(),
            handovers,
            dirs,
            bells,
            has_read_only_mode: host.has_read_only_mode,
            found_damage: was_intact && start.health.condition != Condition::Intact,
        }
    }

    /// Simulates a power loss, and leaves the surviving data in the directory.
    pub fn crash(self, random: &mut Random) {
        store::lose_power(&self.dirs.logs, random);
    }

    /// The last step after SIGTERM. If the disk `hangs`, the process is killed while it waits for its log.
    pub fn terminate(self, hangs: bool, random: &mut Random) {
        let Self { pipeline, mount, dirs, .. } = self;
        if !hangs || !pipeline.is_writing() {
            mount.help(self.clock.now_ms(), Room::Plenty);
            pipeline.finish().expect("the simulated disk does not fail");
            return store::lose_power(&dirs.logs, random);
        }
        let left = mount.disk.crash(random);
        // Unwinding stands for the kill, so that nothing more is written.
        mount.disk.while_waited_for(|| std::panic::resume_unwind(Box::new("SIGKILL")));
        assert_eq!(super::caught(|| drop(pipeline.finish())), Err("SIGKILL".to_owned()));
        store::lay_down(&dirs.logs, &left);
    }

    pub fn tree(&self) -> &Tree {
        self.pipeline.state()
    }

    /// Whether it serves, and not in read-only mode.
    pub fn takes_writes(&self) -> bool {
        self.is_serving()
            && !(self.has_read_only_mode && self.registry.status(Word::Ruok).mode == Mode::ReadOnly)
    }

    /// Makes all later snapshots hang.
    pub fn hang_snapshots(&self) {
        self.time.0.hang_work();
    }

    pub fn is_serving(&self) -> bool {
        self.registry.is_serving()
    }

    /// Why the server waits, as its log and `status` report it.
    pub fn notice(&self) -> Option<String> {
        self.registry.notice()
    }

    pub fn leads(&self) -> bool {
        self.is_serving() && self.registry.status(Word::Ruok).mode == Mode::Leader
    }

    /// As the pipeline does when it finds an operator's request.
    pub fn hand_over(&mut self) {
        self.pipeline.hand_over();
        self.pipeline_wakes_ms = 0;
    }

    /// As the AdminServer does for `handover_to`.
    pub fn request_handover(&self, successor: usize, reply: HandoverReply) {
        self.handovers.push(Some(id_of(successor)), reply);
    }

    /// As the AdminServer does for a backup.
    pub fn lend(&mut self, kind: ReadHandleKind) -> Option<ReadHandle> {
        let request = Arc::new(ReadHandleRequest::new(kind, Box::new(|| ())));
        self.pipeline.lend(Arc::clone(&request));
        self.pipeline_wakes_ms = 0;
        request.take()
    }

    pub fn backlog(&self) -> Backlog {
        self.pipeline.backlog()
    }

    pub fn pass(&self, time: Duration) {
        self.time.0.pass(time);
    }

    /// From now on each reading of the clock takes so long.
    pub fn set_reading_ns(&self, ns: u64) {
        self.time.0.set_reading_ns(ns);
    }

    /// The answer to `mntr`.
    pub fn metrics(&self) -> String {
        zkfast_admin::output::four_letter::render(
            Word::Mntr,
            &self.registry.status(Word::Mntr),
            &Default::default(),
            &Whitelist::parse(Some("*"), false),
        )
    }

    /// Steps the wall clock.
    pub fn leap(&self, by_ms: i64) {
        self.time.0.leap(by_ms);
    }

    // Which threads are awake. The others sleep until their bell rings or their timer expires.

    pub fn is_pipeline_awake(&self) -> bool {
        self.clock.now_ms() >= self.pipeline_wakes_ms || !self.bells[0].is_asleep()
    }

    pub fn is_core_awake(&self, index: usize) -> bool {
        self.clock.now_ms() >= self.cores_wake_ms[index] || !self.bells[1 + index].is_asleep()
    }

    pub fn is_helper_awake(&self) -> bool {
        self.clock.now_ms() >= self.helper_wakes_ms
    }

    pub fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// A client core begins a turn.
    pub fn activate(&mut self, index: usize) {
        self.cores_wake_ms[index] = 0;
        self.cores[index].activate();
    }

    /// Takes a turn of the pipeline, and returns whether the process survives it. A process exits if it must
    /// truncate its log on a disk without any space.
    pub fn take_pipeline_turn(&mut self) -> bool {
        let work =
            super::caught(|| self.pipeline.work(&self.stop).expect("the simulated disk does not fail"));
        if self.mount.is_replaced.get() {
            (self.mount, self.helper_wakes_ms) = (store::mount(&self.dirs.logs), 0);
        }
        match work {
            Ok(Work::Idle) => {
                std::mem::forget(self.bells[0].fall_asleep(|| self.pipeline.may_sleep(&self.stop)));
                self.pipeline_wakes_ms =
                    self.clock.now_ms() + u64::from(self.pipeline.sleep_limit().subsec_millis());
            }
            Ok(Work::Busy | Work::Stopped) => self.pipeline_wakes_ms = 0,
            Err(why) if why.contains("no storage space") && self.mount.room.get() == Room::None => {
                return false;
            }
            Err(why) => panic!("{why}"),
        }
        assert_eq!(self.pipeline.state().digest_mismatches(), (0, None), "the tree is not the leader's");
        self.pipeline.check();
        self.is_writing = self.pipeline.is_writing();
        true
    }

    pub fn durable(&self) -> Zxid {
        self.pipeline.durable()
    }

    /// The log write in flight reaches the disk.
    pub fn complete_write(&mut self, random: &mut Random) {
        let count = self.mount.disk.complete_any(random);
        self.is_writing = false;
        // Without one the log waits for the name of its file.
        *(if count > 0 { &mut self.pipeline_wakes_ms } else { &mut self.helper_wakes_ms }) = 0;
    }

    /// Takes a turn of the log's helper.
    pub fn help_log(&mut self, room: Room) {
        let now_ms = self.clock.now_ms();
        if self.mount.help(now_ms, room) {
            self.pipeline_wakes_ms = 0;
        } else {
            self.helper_wakes_ms = now_ms + HELPER_SLEEP_MS;
        }
    }

    // Connections of clients.

    pub fn accept(&mut self, core: usize) -> ConnectionId {
        self.cores[core].accepted(SocketAddr::from((Ipv4Addr::LOCALHOST, 4000)))
    }

    /// Passes a connection's input to its core, as the event loop does after a read. Returns false if the
    /// core accepts no input now.
    pub fn deliver(&mut self, id: ConnectionId, bytes: &[u8], is_over: bool) -> bool {
        let core = &mut self.cores[usize::from(id.core)];
        if !core.wants_input(id) {
            return false;
        }
        self.cores_wake_ms[usize::from(id.core)] = 0;
        core.activate();
        core.drain();
        if !bytes.is_empty() {
            core.received(id, bytes);
        } else if is_over {
            core.hung_up(id);
        }
        true
    }

    /// Takes a turn of a client core. `send` gets a connection's output and whether the connection closes
    /// after it, and returns how many bytes the socket accepts. With `may_idle`, the core becomes idle if it
    /// has no work left.
    pub fn take_core_turn(
        &mut self,
        index: usize,
        may_idle: bool,
        mut send: impl FnMut(ConnectionId, &[u8], bool) -> usize,
    ) {
        let (core, now_ms) = (&mut self.cores[index], self.clock.now_ms());
        core.activate();
        core.drain();
        if now_ms >= self.sweeps_ms[index] {
            core.sweep();
            self.sweeps_ms[index] = now_ms + core.sweep_interval_ms();
        }
        core.end_turn();
        // Each connection is asked whether it wants input.
        core.take_ready_for_input(&mut self.ids);
        self.ids.clear();
        let mut goes_on = core.take_dirty(&mut self.ids) || !may_idle;
        for id in self.ids.drain(..) {
            let Some((unsent, phase)) = core.output(id) else { continue };
            let unsent = if phase == Phase::Dead { &[] } else { unsent };
            let (wanted, is_over) = (unsent.len(), matches!(phase, Phase::Finishing | Phase::Dead));
            let sent = send(id, unsent, is_over);
            if sent > 0 {
                core.sent(id, sent);
                goes_on |= core.has_retries_due();
            }
            if sent < wanted {
                core.mark_dirty(id);
                goes_on = true;
            } else if is_over {
                core.closed(id);
            }
        }
        core.publish();
        self.cores_wake_ms[index] = if goes_on { 0 } else { self.sweeps_ms[index] };
        if !goes_on {
            std::mem::forget(self.bells[1 + index].fall_asleep(|| !core.has_deliveries()));
            core.idle();
        }
    }
}
