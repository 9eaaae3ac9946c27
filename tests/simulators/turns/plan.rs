//! The parameters of a run, which its seed decides. Each seed enables a different subset of the faults, so a
//! fault that masks another does so only for some seeds.

use super::server::{SHIPPED_TICK_MS, Shape, TICK_MS};
use crate::simulated::disk::Random;
use zkfast_config::keys::storage::FlushDelay;
use zkfast_mutation::Mutation;

/// A limping pipeline alternately runs and stalls for this long.
pub const LIMPS_MS: [u64; 2] = [200, 1500];

/// A tick that is longer than the shortest sessions, and than half of all.
const LONG_TICK_MS: u32 = 6000;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// A machine loses power.
    Crash,
    /// All of them do, one right after the other.
    CrashAll,
    /// One server is cut off from the others, not from its clients.
    Partition,
    /// One server's packets do not reach another server.
    OneWay,
    /// A connection between two servers breaks.
    BreakLink,
    /// A minority is cut off, and the others' connections to it are reset. It may notice that, or not.
    Reset,
    /// One server's links carry a few kilobytes a second, in one direction or both.
    Throttle,
    /// A disk completes nothing for a while.
    HangingDisk,
    /// From now on a disk takes longer, or works well again.
    SlowDisk,
    /// From now on each flush of one disk takes the time that was drawn for the fault.
    SlowFlushes,
    /// The same for all disks.
    SlowFlushesEverywhere,
    /// A disk is full for a while.
    FullDisk,
    /// A client core gets no CPU for a while.
    StalledCore,
    /// The pipeline gets none.
    StalledPipeline,
    /// A whole process gets none.
    StoppedProcess,
    /// A server's wall clock is stepped.
    Calendar,
    /// The leader gets a request to hand over.
    Handover,
    /// The same, to the server that was drawn for the fault.
    HandoverTo,
    /// The same, and that server crashes or stops as soon as it is named.
    HandoverToFailing,
    /// The leader is killed, if all servers serve.
    KillLeader,
    /// A cleanup job deletes files of a server that serves.
    DeleteFiles,
    /// A machine loses power and has damaged files, if all servers are intact.
    Damage,
}

impl Fault {
    /// But for those that need a leader, which plans add.
    const ALL: [Self; 14] = [
        Self::Crash,
        Self::CrashAll,
        Self::Partition,
        Self::OneWay,
        Self::BreakLink,
        Self::Reset,
        Self::Throttle,
        Self::HangingDisk,
        Self::SlowDisk,
        Self::FullDisk,
        Self::StalledCore,
        Self::StalledPipeline,
        Self::StoppedProcess,
        Self::Calendar,
    ];

    pub const PAUSES: [Self; 3] = [Self::StalledCore, Self::StalledPipeline, Self::StoppedProcess];

    /// Whether it takes more than one server.
    const fn is_between_servers(self) -> bool {
        matches!(self, Self::Partition | Self::OneWay | Self::BreakLink | Self::Reset | Self::Throttle)
    }

    /// Whether this fault can end a learner's link while the leader keeps leading.
    const fn ends_links(self) -> bool {
        matches!(
            self,
            Self::Crash
                | Self::BreakLink
                | Self::HangingDisk
                | Self::SlowFlushes
                | Self::SlowFlushesEverywhere
                | Self::FullDisk
                | Self::KillLeader
                | Self::DeleteFiles
                | Self::Damage
        )
    }

    /// Whether a server's messages to its leader may be lost while it still serves clients.
    const fn silences(self) -> bool {
        matches!(self, Self::Partition | Self::OneWay | Self::StalledPipeline | Self::Reset | Self::Throttle)
    }
}

/// A fault of the first machine that lasts until the end. All clients must still make progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lasting {
    /// The disk completes nothing.
    HangingDisk,
    /// Snapshots never complete.
    HangingSnapshots,
    /// The first client core gets no CPU.
    StalledCore,
    /// The pipeline gets some CPU every other second.
    LimpingPipeline,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub left_out: Option<Mutation>,
    pub shape: Shape,
    pub writers: usize,
    pub lockers: usize,
    /// Slow backups run, while a client creates and deletes subtrees.
    pub has_backups: bool,
    /// The first so many writers only sync and read: a write that cannot commit would hold their syncs up.
    pub readers: usize,
    /// Of the node that all writers share. Long values fill blocks of the log.
    pub value_bytes: usize,
    /// Of all sessions.
    pub timeout_ms: u64,
    /// A writer acts in one of this many rounds. Near a fault, and just after it has connected, it acts in
    /// every second round.
    pub acts_one_in: u64,
    /// The most requests that a writer has in flight.
    pub outstanding_max: u64,
    /// From the start, a disk completes a write in one of this many rounds.
    pub disk_rounds: u64,
    /// A client core skips one of this many turns.
    pub skips_one_in: u64,
    /// A client drops its connection in one of this many actions.
    pub moves_one_in: u64,
    /// The longest time for which a client holds the lock.
    pub holds_ms_max: u64,
    pub faults: Vec<Fault>,
    pub lasting: Option<Lasting>,
    /// In the end a minority dies for good, and the others must serve without it.
    pub leaves_down: bool,
    /// No client moves and nothing fails but for leader changes or short pauses, so no server that lives may disconnect a client.
    pub is_calm: bool,
    /// Clients wait for a handshake as the Java client does: for their timeout divided by the number of
    /// servers.
    pub has_short_handshakes: bool,
    /// Mean time between two faults, and how long one lasts at most.
    pub fault_every_ms: u64,
    pub fault_ms_max: u64,
    /// Faults are injected for this long.
    pub active_ms: u64,
    /// Time that passes between two rounds at most.
    pub round_ms_max: u64,
    /// A message between servers takes so long at most.
    pub latency_ms_max: u64,
}

impl Plan {
    pub fn from_seed(seed: u64) -> Self {
        // Another sequence than that of the run itself.
        let random = &mut Random::new(!seed);
        let servers = [1, 3, 3, 3][random.below(4) as usize];
        let shape = Shape {
            servers,
            tick_ms: TICK_MS,
            cores: 1 + random.below(3) as usize,
            lane_slots: [4, 64][random.below(2) as usize],
            snapshot_every: [60, 300, u64::MAX / 8][random.below(3) as usize],
            log_buffer_kib: [24, 32, 40, 40][random.below(4) as usize],
            sends_snapshots: false,
            first_members: None,
            observers: 0,
            flush_delay: match seed % 5 {
                4 => FlushDelay { delay_ms: 30, poll_ms: 10, batch_records_max: 8 },
                _ => FlushDelay::OFF,
            },
        };
        let lasting = match random.below(12) {
            0 if servers > 1 => Some(Lasting::HangingDisk),
            // Work that waits for a snapshot, such as a truncation of the log, would wait forever.
            1 if servers == 1 => Some(Lasting::HangingSnapshots),
            2 if shape.cores > 1 || servers > 1 => Some(Lasting::StalledCore),
            3 => Some(Lasting::LimpingPipeline),
            _ => None,
        };
        let shape = match lasting {
            Some(Lasting::HangingSnapshots) => Shape { snapshot_every: 100, ..shape },
            None if random.below(6) == 0 => Shape { tick_ms: LONG_TICK_MS, ..shape },
            _ => shape,
        };
        let kinds = [0, 1, 1, 2, 2, 2, 3, 3][random.below(8) as usize];
        let possible: Vec<Fault> =
            Fault::ALL.into_iter().filter(|fault| servers > 1 || !fault.is_between_servers()).collect();
        let faults = (0..kinds).map(|_| possible[random.below(possible.len() as u64) as usize]).collect();
        let round_ms_max = [10, 40, 80][random.below(3) as usize];
        let plan = Self {
            seed,
            left_out: None,
            shape,
            writers: 1 + random.below(4) as usize,
            lockers: random.below(4) as usize,
            readers: 0,
            has_backups: false,
            timeout_ms: [4000, 6000, 10_000][random.below(3) as usize],
            moves_one_in: [20, 200, 1000][random.below(3) as usize],
            holds_ms_max: [100, 2000, 20_000][random.below(3) as usize],
            faults,
            lasting,
            leaves_down: false,
            has_short_handshakes: false,
            is_calm: false,
            fault_every_ms: [1000, 4000, 10_000][random.below(3) as usize],
            fault_ms_max: [2000, 10_000, 30_000][random.below(3) as usize],
            active_ms: [80, 250, 500][random.below(3) as usize] * round_ms_max,
            round_ms_max,
            acts_one_in: if random.below(if lasting.is_some() { 12 } else { 32 }) == 0 { 2 } else { 64 },
            outstanding_max: 5,
            disk_rounds: 1,
            skips_one_in: 5,
            value_bytes: [1, 1, 1, 4000][random.below(4) as usize],
            latency_ms_max: [0, 5, 50][random.below(3) as usize],
        };
        match random.below(24) {
            0..3 if servers > 1 => plan.with_long_locks(),
            3 if lasting.is_none() => plan.with_long_values(),
            4 if lasting.is_none() => plan.with_full_lanes(),
            5 => plan.with_stalls(),
            6 if servers > 1 => plan.with_resets(3),
            7 if servers > 1 && lasting.is_none() => plan.with_resets(5),
            8 if servers > 1 => plan.with_slow_links(),
            9 => plan.calm(),
            10 if servers > 1 => plan.with_leader_changes(),
            11 if servers > 1 => plan.with_moves_at_leader_changes(),
            12..18 if servers > 1 => plan.with_fault(Fault::Handover),
            _ => plan,
        }
    }

    /// An operator changes the members all the time, among them one or two servers that are none at first. Leaders hand over, too.
    pub fn with_changes(self) -> Self {
        let servers = 5.min(self.shape.servers + 1 + (self.seed % 2) as usize);
        let shape = Shape { servers, first_members: Some(self.shape.servers), ..self.shape };
        let plan = Self { shape, ..self }.with_fault(Fault::Handover);
        match plan.is_calm {
            // Leader changes come in a row. Where each takes half a second, leases end, and clients are rightly disconnected.
            true => Self { round_ms_max: 10, latency_ms_max: plan.latency_ms_max.min(5), ..plan },
            false => plan,
        }
    }

    /// The same for five of six ensembles. Two of five leave servers dead, unless a machine stays broken or clients must notice nothing.
    pub fn mostly_with_changes(self) -> Self {
        let leaves_down =
            self.shape.servers > 1 && self.lasting.is_none() && !self.is_calm && self.seed % 5 < 2;
        let plan = Self { leaves_down, ..self };
        if plan.shape.servers > 1 && plan.seed % 6 != 5 { plan.with_changes() } else { plan }
    }

    /// Backups, frequent snapshots and cleanup jobs. Ensembles have observers that learn from followers, and every other one reconfigs.
    pub fn with_all_features(self) -> Self {
        let (servers, observers) = if self.shape.servers == 1 { (1, 0) } else { (5, 2) };
        let first_members = (servers > 1 && self.seed % 2 == 1).then_some(servers);
        Self {
            shape: Shape {
                servers,
                observers,
                first_members,
                snapshot_every: self.shape.snapshot_every.min(300),
                ..self.shape
            },
            has_backups: true,
            lasting: None,
            is_calm: false,
            acts_one_in: 32,
            disk_rounds: 1,
            fault_every_ms: 2000,
            fault_ms_max: self.fault_ms_max.min(4000),
            active_ms: 20_000,
            round_ms_max: 40,
            ..self.with_fault(Fault::DeleteFiles)
        }
    }

    /// Servers come back with damaged files, while others crash.
    pub fn with_damage(self) -> Self {
        Self {
            shape: Shape { servers: self.shape.servers.max(3), ..self.shape },
            lasting: None,
            is_calm: false,
            fault_every_ms: self.active_ms / 12,
            fault_ms_max: self.active_ms / 8,
            ..self.with_fault(Fault::Damage).with_fault(Fault::Damage).with_fault(Fault::Crash)
        }
    }

    /// Five hosts for the steps of an operator. Every third ensemble has `reconfigEnabled`.
    pub fn with_operator(self) -> Self {
        let first_members = self.seed.is_multiple_of(3).then_some(5);
        let (sends_snapshots, snapshot_every) = (self.seed % 5 == 1, self.shape.snapshot_every / 10);
        Self {
            shape: Shape {
                servers: 5,
                cores: 1,
                tick_ms: SHIPPED_TICK_MS,
                first_members,
                sends_snapshots,
                snapshot_every,
                ..self.shape
            },
            lasting: None,
            disk_rounds: 1,
            skips_one_in: 5,
            fault_every_ms: 2000,
            fault_ms_max: 3000,
            round_ms_max: 40,
            latency_ms_max: self.latency_ms_max.min(5),
            ..self
        }
    }

    /// Pipelines stand still for about as long as sessions last, whose clients move, or only ping.
    pub fn with_stalls(self) -> Self {
        let (faults, moves_one_in) = (vec![Fault::StalledPipeline], self.moves_one_in.min(200));
        Self { faults, moves_one_in, fault_every_ms: 3000, fault_ms_max: 8000, ..self.with_long_locks() }
    }

    /// Minorities of so many servers are cut off while locks are held.
    pub fn with_resets(self, servers: usize) -> Self {
        let shape = Shape { servers, ..self.shape };
        Self { shape, faults: vec![Fault::Reset], fault_every_ms: 6000, ..self.with_long_locks() }
    }

    /// The same with clients that mostly ping and move now and then, and leaders that go on for longer than sessions last.
    pub fn with_lasting_resets(self) -> Self {
        let shape = Shape { tick_ms: LONG_TICK_MS, ..self.shape };
        Self {
            lockers: 6,
            writers: 0,
            moves_one_in: 100,
            ..Self { shape, lasting: None, ..self }.with_resets(3)
        }
    }

    /// Long values fill slow links while locks are held.
    pub fn with_slow_links(self) -> Self {
        let (shape, faults) = (Shape { servers: 3, ..self.shape }, vec![Fault::Throttle]);
        Self { shape, faults, writers: 3, value_bytes: 4000, acts_one_in: 8, ..self.with_long_locks() }
    }

    /// Short sessions of healthy clients on healthy servers.
    pub fn calm(self) -> Self {
        let shape = Shape { tick_ms: LONG_TICK_MS, ..self.shape };
        Self {
            shape,
            is_calm: true,
            faults: Vec::new(),
            lasting: None,
            moves_one_in: 1 << 40,
            ..self.with_long_locks()
        }
    }

    /// Leaders hand over and die under healthy clients, who must not notice.
    pub fn with_leader_changes(self) -> Self {
        Self {
            shape: Shape { servers: 3, tick_ms: TICK_MS, ..self.shape },
            faults: vec![Fault::Handover, Fault::KillLeader],
            writers: 3,
            lockers: 2,
            acts_one_in: 16,
            fault_every_ms: 400,
            fault_ms_max: 200,
            active_ms: 2000,
            round_ms_max: 10,
            latency_ms_max: self.latency_ms_max.min(5),
            ..self.calm()
        }
    }

    /// Clients leave servers that stand still, and the leader changes before those run again.
    pub fn with_moves_at_leader_changes(self) -> Self {
        let faults = vec![Fault::Handover, Fault::StalledPipeline, Fault::StalledPipeline];
        let plan = self.with_leader_changes();
        Self {
            faults,
            is_calm: false,
            moves_one_in: 10,
            lockers: 0,
            fault_every_ms: 200,
            fault_ms_max: 600,
            ..plan
        }
    }

    /// Leaders are cut off unawares, while clients of all servers write, sync and read.
    pub fn with_deposed_leaders(self) -> Self {
        let plan = self.with_leader_changes();
        Self {
            faults: vec![Fault::Reset],
            readers: 2,
            is_calm: false,
            lockers: 0,
            fault_every_ms: 1000,
            fault_ms_max: 2000,
            ..plan
        }
    }

    pub fn with_fault(mut self, fault: Fault) -> Self {
        self.faults.push(fault);
        self
    }

    /// Everybody writes all the time on a standalone server of which a part stays broken.
    pub fn busy_despite(self, lasting: Lasting) -> Self {
        let shape = Shape { servers: 1, cores: 2, lane_slots: 4, snapshot_every: 100, ..self.shape };
        Self {
            shape,
            lasting: Some(lasting),
            faults: Vec::new(),
            is_calm: false,
            writers: 4,
            acts_one_in: 2,
            ..self
        }
    }

    /// Long values come faster than the disks take them, and power is lost.
    fn with_long_values(self) -> Self {
        Self { value_bytes: 4000, outstanding_max: 16, disk_rounds: 12, ..self.crowded(Fault::Crash) }
    }

    /// Client cores fall behind, again and again.
    pub fn with_full_lanes(self) -> Self {
        let shape = Shape { cores: 3, lane_slots: 2, ..self.shape };
        Self {
            shape,
            value_bytes: 1,
            fault_every_ms: 100,
            skips_one_in: 2,
            ..self.crowded(Fault::StalledCore)
        }
    }

    /// A short run in which everybody writes all the time, with this fault among others.
    fn crowded(mut self, fault: Fault) -> Self {
        self.faults.push(fault);
        Self {
            is_calm: false,
            writers: 4,
            lockers: 0,
            acts_one_in: 2,
            fault_every_ms: 400,
            fault_ms_max: 200,
            active_ms: 800,
            round_ms_max: 10,
            latency_ms_max: 0,
            ..self
        }
    }

    /// Locks that are held, and faults that last, for longer than a session does: by chance alone these seldom meet.
    fn with_long_locks(self) -> Self {
        Self {
            is_calm: false,
            writers: 1,
            lockers: 3,
            timeout_ms: 4000,
            moves_one_in: 1000,
            holds_ms_max: 20_000,
            fault_every_ms: 10_000,
            fault_ms_max: 15_000,
            active_ms: 25_000,
            round_ms_max: 80,
            ..self
        }
    }

    /// The longest time until a leader learns of a touch that another server has received, milliseconds.
    pub fn reports_ms(&self) -> u64 {
        let limps_ms = if self.lasting == Some(Lasting::LimpingPipeline) { LIMPS_MS.iter().sum() } else { 0 };
        // A server that nobody hears of tells nobody for longer that all is well.
        let silent_ms =
            if self.faults.iter().any(|fault| fault.silences()) { self.timeout_ms / 2 } else { 0 };
        // A core that stops right behind an answer has told of the word before.
        let stalls =
            self.faults.iter().any(|fault| matches!(fault, Fault::StalledCore | Fault::StoppedProcess));
        // So has a learner that loses its link right behind one: the quorum protocol has no last word.
        let parts = self.shape.servers > 1 && self.faults.iter().any(|fault| fault.ends_links());
        let stalled_ms = if stalls || parts { self.timeout_ms * 3 / 8 } else { 0 };
        // Before that, the last word that it has told of may be as old as the time between two pings.
        let before_ms = u64::from(TICK_MS).max(if silent_ms > 0 { self.timeout_ms / 3 } else { 0 });
        before_ms + limps_ms + silent_ms.max(stalled_ms)
    }

    /// The plans that are smaller than this one in one parameter, for shrinking.
    pub fn smaller(&self) -> Vec<Self> {
        let mut plans = Vec::new();
        let mut add = |change: &dyn Fn(&mut Self)| {
            let mut plan = self.clone();
            change(&mut plan);
            plans.push(plan);
        };
        for index in 0..self.faults.len() {
            add(&|plan| _ = plan.faults.remove(index));
        }
        if self.lasting.is_some() {
            add(&|plan| plan.lasting = None);
        }
        if self.lockers > 0 {
            add(&|plan| plan.lockers -= 1);
        }
        if self.writers > 0 && self.writers + self.lockers > 1 {
            add(&|plan| plan.writers -= 1);
        }
        let has_core = self.lasting != Some(Lasting::StalledCore) || self.shape.servers > 1;
        if self.shape.cores > if has_core { 1 } else { 2 } {
            add(&|plan| plan.shape.cores -= 1);
        }
        if self.active_ms > 100 {
            add(&|plan| plan.active_ms /= 2);
            add(&|plan| plan.active_ms = plan.active_ms * 9 / 10);
        }
        plans
    }
}
