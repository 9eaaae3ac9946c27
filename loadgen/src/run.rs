//! One measured run: it creates the znodes, sends the load, reads the results back with `--verify`, and
//! deletes the znodes. A *core* is one of the generator's sending threads.

use crate::{
    connection::{client::Client, engine::Engine, hosts::Hosts, link::Link},
    measure::{
        clock::{Clock, MILLISECOND, Nanos, SECOND},
        facts::ServerFacts,
        process::{self, Usage},
        record::{CoreSecond, Measured, Recorder, empty_second},
        timeline::{self, Timeline},
    },
    workload::{
        claim::Claim,
        layout,
        mix::{Mix, Pace, Plan},
        operation::{Operation, literal, put_path},
        traffic::{Phases, SharedByCores, Traffic},
        verify::Findings,
    },
};
use anyhow::{Context, anyhow};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    thread,
    time::Duration,
};
use zkfast_wire::OpCode;

/// The most one-second intervals, from all cores, that may wait for [`collect`]. Each takes 250 KB.
pub(crate) const INTERVALS_LIMIT: usize = 64;

/// Before it creates so many znodes, which takes long, a run checks that the servers accept all its sessions.
const LARGE_TREE: u64 = 100_000;

const DEFAULT_MAX_CLIENT_CNXNS: usize = 60;

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The servers.
    pub hosts: Arc<Hosts>,
    /// The operations, their pace and their znodes.
    pub plan: Arc<Plan>,
    /// The lengths of the warm-up, the measurement and the drain.
    pub phases: Phases,
    /// Threads that send.
    pub cores: usize,
    /// Wanted session timeout in milliseconds.
    pub timeout_ms: i32,
    /// Children of the node that `children` lists.
    pub list_children: u64,
    /// The local server processes whose CPU time and memory are reported.
    pub pids: Vec<u32>,
    /// Leave the nodes on the server.
    pub keep: bool,
}

impl Settings {
    /// Runs `act` in a new session on the first server that gives one. The session is closed if `act`
    /// succeeds.
    pub fn in_session<T>(&self, act: impl FnOnce(&mut Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut client = connect_any(&self.hosts, self.timeout_ms)?;
        act(&mut client).inspect(|_| client.close())
    }
}

/// CPU time of server and generator over the measured part.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spent {
    /// The CPU time of all threads of the generator.
    pub client_cpu: Nanos,
    /// The CPU time of the server, if `--pid` names it.
    pub server_cpu: Option<Nanos>,
    /// Resident memory of the server at the end, bytes.
    pub(crate) server_resident_bytes: Option<u64>,
    /// The wall time over which the CPU times were measured, nanoseconds.
    pub elapsed: Nanos,
}

/// The raw results of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The measurements of all cores.
    pub measured: Measured,
    /// Second by second.
    pub timeline: Timeline,
    /// CPU and memory.
    pub spent: Spent,
    /// With `--verify`: what was checked.
    pub findings: Option<Findings>,
    /// `mntr` of the servers before the load.
    pub(crate) server_before: ServerFacts,
    /// `mntr` of the servers after it.
    pub server_after: ServerFacts,
    /// The time within the measured part without a connection to any server.
    pub(crate) without_server: Nanos,
    /// No connection was left at the end, and no server could be reached.
    pub server_gone: bool,
    /// Ended by Ctrl-C.
    pub interrupted: bool,
    /// The steps after the load that failed, as whole sentences.
    pub errors: Vec<String>,
}

/// Receives the progress of a run.
pub trait Watcher {
    /// A second is over.
    fn second(&mut self, _second: &timeline::Second) {}
    /// The run begins a new step, which `text` describes.
    fn step(&mut self, _text: &str) {}
}

/// Runs a load. Setting `stop` ends it early, with the results so far.
pub fn run(settings: &Settings, stop: Arc<AtomicBool>, watcher: &mut dyn Watcher) -> anyhow::Result<Outcome> {
    process::raise_open_files_limit();
    process::usage_of_all(&settings.pids)?;
    let mut client = connect_any(&settings.hosts, settings.timeout_ms)?;
    layout::ensure_root(&mut client, &settings.plan.root)?;
    lay_out_and_run(client, settings, stop, watcher).map_err(|error| {
        match settings.keep || remove_znodes(settings).is_ok() {
            true => error,
            false => anyhow!("{error:#}\nThe nodes under {} are left on the server.", settings.plan.root),
        }
    })
}

fn lay_out_and_run(
    mut client: Client,
    settings: &Settings,
    stop: Arc<AtomicBool>,
    watcher: &mut dyn Watcher,
) -> anyhow::Result<Outcome> {
    if settings.plan.keys.count >= LARGE_TREE && settings.plan.connections > DEFAULT_MAX_CLIENT_CNXNS {
        client.close();
        watcher.step("checking that the servers accept all sessions");
        run_laid_out(&trial(settings), stop.clone(), &mut Unwatched)?;
        client = connect_any(&settings.hosts, settings.timeout_ms)?;
    }
    watcher.step("laying out the nodes");
    layout::prepare(&mut client, &settings.plan, settings.list_children, &stop)?;
    client.close();
    run_laid_out(settings, stop, watcher)
}

/// Settings for 10 ms of pings from the same number of sessions, which need no znodes.
fn trial(settings: &Settings) -> Settings {
    let mut plan = Plan::clone(&settings.plan);
    plan.pace = Pace::Closed { mix: Mix::only(Operation::Ping), in_flight: 1 };
    plan.verify = false;
    let phases = Phases { warmup: 0, duration: SECOND / 100, ..settings.phases };
    Settings { plan: Arc::new(plan), phases, keep: true, ..settings.clone() }
}

struct Unwatched;

impl Watcher for Unwatched {}

/// Like [`run`], after [`layout::prepare`] has created the znodes.
pub fn run_laid_out(
    settings: &Settings,
    stop: Arc<AtomicBool>,
    watcher: &mut dyn Watcher,
) -> anyhow::Result<Outcome> {
    let plan = &settings.plan;
    sync_servers(settings);
    let server_before = ServerFacts::query(&settings.hosts);

    let clock = Clock::start();
    let shared = Arc::new(SharedByCores::new(settings.cores, stop.clone()));
    let (intervals, received) = sync_channel(INTERVALS_LIMIT);
    let mut threads = Vec::new();
    for core in 0..settings.cores {
        let recorder = Recorder::new(core, matches!(plan.pace, Pace::Open { .. }), intervals.clone());
        let engine = engine(settings, clock, shared.clone(), core, recorder)?;
        let shared = shared.clone();
        let body = move || {
            reduce_timer_slack();
            // Finish on this thread: `collect` returns only when every core has dropped its sender.
            engine.run().map(Traffic::finish).inspect_err(|error| shared.fail(format!("{error:#}")))
        };
        threads.push(thread::Builder::new().name(format!("loadgen-{core}")).spawn(body)?);
    }
    drop(intervals);
    watcher.step(&format!("connecting {} sessions", plan.connections));
    let (timeline, spent) = collect(settings, clock, &shared, &received, watcher)?;
    let mut results = Vec::new();
    for thread in threads {
        results.push(thread.join().map_err(|_| anyhow!("a core of the generator panicked"))??);
    }
    shared.ensure_no_failure()?;
    let mut results = results.into_iter();
    let (mut measured, mut witness) = results.next().context("no core ran")?;
    for (other_measured, other_witness) in results {
        measured.add(other_measured);
        if let (Some(witness), Some(other)) = (&mut witness, other_witness) {
            witness.add(*other);
        }
    }
    let mut outcome = Outcome { measured, timeline, spent, server_before, ..Outcome::default() };
    outcome.server_after = ServerFacts::query(&settings.hosts);
    outcome.without_server = shared.presence.outage_time(outcome.measured.window);
    // The links may still be reconnecting, so try one more connection.
    outcome.server_gone =
        shared.presence.has_lost_all_connections() && settings.in_session(|_| Ok(())).is_err();
    if let Some(witness) = witness {
        watcher.step("reading back what was acknowledged");
        let read_back = |client: &mut Client| {
            let findings = witness.read_back(client, &plan.root, &plan.keys);
            findings.context("the connection was lost while reading back")
        };
        match settings.in_session(read_back) {
            Ok(findings) => outcome.findings = Some(findings),
            Err(error) => {
                outcome.errors.push(format!("What was acknowledged cannot be read back: {error:#}."))
            }
        }
    }
    if !settings.keep {
        watcher.step("deleting the nodes");
        if let Err(error) = remove_znodes(settings) {
            outcome.errors.push(format!("The nodes of the load are left on the server: {error:#}."));
        }
    }
    outcome.interrupted = stop.load(Ordering::Relaxed);
    Ok(outcome)
}

/// Lets the timers of this thread fire within 1 us, instead of Linux's default of 50 us.
pub(crate) fn reduce_timer_slack() {
    let _ = rustix::thread::set_current_timer_slack(Some(1_000.try_into().expect("not zero")));
}

pub(crate) fn remove_znodes(settings: &Settings) -> anyhow::Result<()> {
    settings.in_session(|client| layout::remove_root(client, &settings.plan.root))
}

/// Syncs every server, so that no read of the load misses a znode that was created through another server.
fn sync_servers(settings: &Settings) {
    if settings.hosts.list.len() < 2 {
        return;
    }
    for host in &settings.hosts.list {
        // The load itself reports a server that is down.
        let Ok(mut client) = Client::connect(host, settings.timeout_ms) else { continue };
        let _ = client.call(OpCode::Sync, |out| put_path(out, literal(&settings.plan.root)));
        client.close();
    }
}

/// A session on the first server that gives one.
/// If all refuse, the error is the last server's.
pub fn connect_any(hosts: &Hosts, timeout_ms: i32) -> anyhow::Result<Client> {
    let mut last = anyhow!("no server is named");
    for host in &hosts.list {
        match Client::connect(host, timeout_ms) {
            Ok(client) => return Ok(client),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn engine(
    settings: &Settings,
    clock: Clock,
    shared: Arc<SharedByCores>,
    core: usize,
    recorder: Recorder,
) -> anyhow::Result<Engine<Traffic>> {
    let plan = &settings.plan;
    let numbers = (core..plan.connections).step_by(settings.cores);
    let regular = numbers.len();
    // A mix that opens and closes sessions gets a second link for each regular one.
    let session_links = if plan.pace.has(Operation::Session) { regular } else { 0 };
    let session_numbers = (plan.connections + core..).step_by(settings.cores).take(session_links);
    let mut links = Link::numbered(numbers.chain(session_numbers));
    if core == 0
        && let Some(first) = links.first_mut()
    {
        first.claim = Some(Claim::of(&plan.root));
    }
    let traffic = Traffic::new(plan.clone(), shared, settings.phases, core, regular, links.len(), recorder);
    Engine::new(clock, settings.hosts.clone(), settings.timeout_ms, links, traffic)
}

/// Merges the cores' intervals into the timeline, and reads the CPU times at both ends of the measured part.
pub(crate) fn collect(
    settings: &Settings,
    clock: Clock,
    shared: &SharedByCores,
    received: &Receiver<CoreSecond>,
    watcher: &mut dyn Watcher,
) -> anyhow::Result<(Timeline, Spent)> {
    // The measured part begins with a whole second, so the warm-up's first second may be short.
    let first_counted = settings.phases.warmup.div_ceil(SECOND);
    let end = first_counted + settings.phases.duration.div_ceil(SECOND);
    let mut timeline = Timeline::new(first_counted);
    let mut incomplete: BTreeMap<u64, timeline::Second> = BTreeMap::new();
    // The next second that each core will send. A second is complete when all cores are past it.
    let mut next_of_core = vec![0; settings.cores];
    let mut started: Option<Clocks> = None;
    let mut spent = None;
    // The last reading before the measured part. It is used if the run ends before this thread wakes again.
    let mut before = None;
    let read_clocks = || Clocks {
        wall: clock.now(),
        client_cpu: process::own_cpu_time(),
        server: process::usage_of_all(&settings.pids).ok().flatten(),
    };
    loop {
        let begin = shared.begin.load(Ordering::Acquire);
        let from = begin.saturating_add(settings.phases.warmup);
        let until = from.saturating_add(settings.phases.duration);
        let now = clock.now();
        if started.is_none() && now >= from {
            started = Some(read_clocks());
        } else if started.is_none() {
            before = Some(read_clocks());
        }
        if let (Some(start), None) = (&started, &spent)
            && (now >= until || shared.stop.load(Ordering::Relaxed))
        {
            spent = Some(spent_between(start, &read_clocks()));
        }
        let next = if started.is_none() { from } else { until };
        let wait = next.saturating_sub(now).clamp(MILLISECOND, SECOND / 20);
        match received.recv_timeout(Duration::from_nanos(wait)) {
            Ok((core, part)) => {
                let second = incomplete.entry(part.index).or_insert_with(|| empty_second(part.index));
                second.warmup = part.index < first_counted;
                second.response.add(&part.response).expect("equal bounds");
                second.succeeded += part.succeeded;
                second.failed += part.failed;
                second.in_flight += part.in_flight;
                next_of_core[core] = part.index + 1;
                let complete = next_of_core.iter().copied().min().unwrap_or(0);
                while let Some(entry) = incomplete.first_entry().filter(|entry| *entry.key() < complete) {
                    let second = entry.remove();
                    // The last replies arrive just after the end, and would look like a second in which the rate collapsed.
                    if second.index < end || second.in_flight > 0 || second.failed > 0 {
                        watcher.second(&second);
                    }
                    timeline.push(&second)?;
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    for second in incomplete.into_values() {
        timeline.push(&second)?;
    }
    // The cores may have finished before this thread read the clocks at the end.
    let spent =
        spent.or_else(|| started.or(before).as_ref().map(|start| spent_between(start, &read_clocks())));
    Ok((timeline, spent.unwrap_or_default()))
}

struct Clocks {
    wall: Nanos,
    client_cpu: Nanos,
    server: Option<Usage>,
}

fn spent_between(start: &Clocks, end: &Clocks) -> Spent {
    Spent {
        client_cpu: end.client_cpu - start.client_cpu,
        server_cpu: start.server.zip(end.server).map(|(start, end)| end.cpu.saturating_sub(start.cpu)),
        server_resident_bytes: end.server.map(|usage| usage.resident_bytes),
        elapsed: end.wall - start.wall,
    }
}
