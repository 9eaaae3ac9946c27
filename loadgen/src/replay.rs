//! `loadgen replay`: sends the writes of a transaction log again, below the root of the load.
//!
//! `source` reads the files, and `outline` tracks the source's tree without its values. On a thread of its
//! own, `script` turns both into *cues*: requests, each with its connection and its due time. `sender` is the
//! load of one engine, and sends the cues as `order` allows. Memory grows with the tree and the open
//! sessions, never with the log.

mod order;
mod outline;
mod own_server;
mod script;
mod sender;
mod source;

use crate::{
    connection::{client::Client, engine::Engine, link::Link},
    measure::{
        clock::{Clock, MILLISECOND, Nanos},
        facts::ServerFacts,
        process,
        record::Recorder,
        timeline::Second,
    },
    output::report::{LoadFacts, RECORDED, Report, load_facts},
    run::{self, Outcome, Settings, Watcher},
    units::{show_count, three_digits},
    workload::{
        claim::Claim,
        layout,
        operation::{literal, put_read},
        traffic::SharedByCores,
        verify::Findings,
    },
};
use anyhow::{Context, anyhow, ensure};
use outline::Outline;
use script::ScriptFacts;
use sender::{CueSender, Signals};
use source::{Period, Source};
use std::{
    ops::ControlFlow,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::sync_channel,
    },
    thread,
    time::{Duration, Instant},
};
use zkfast_wire::{OpCode, Stat, jute::Decoder};

/// Batches of cues that the script may be ahead of the sender.
const BATCHES_LIMIT: usize = 16;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const EXAMPLES_PER_KIND_MAX: usize = 3;

/// A source, and the part of it that is replayed.
pub struct Recording {
    source: Source,
    period: Period,
    /// A warning for each place where a log file may be missing.
    gaps: Vec<String>,
}

/// Adds lines of progress to those of a run.
struct Progress<'a> {
    watcher: &'a mut dyn Watcher,
    signals: Arc<Signals>,
    shown: Instant,
}

impl<'a> Progress<'a> {
    fn new(watcher: &'a mut dyn Watcher) -> Self {
        Self { watcher, signals: Arc::default(), shown: Instant::now() }
    }

    fn show(&mut self, what: &str) {
        if self.shown.elapsed() >= PROGRESS_INTERVAL {
            self.shown = Instant::now();
            self.watcher.step(&format!("{what}: {} %", self.signals.percent.load(Ordering::Relaxed)));
        }
    }
}

impl Watcher for Progress<'_> {
    fn second(&mut self, second: &Second) {
        self.show("replaying");
        self.watcher.second(second);
    }

    fn step(&mut self, text: &str) {
        self.watcher.step(text);
    }
}

impl Recording {
    /// Reads the whole source once, so that damage is found before anything is sent.
    pub fn open(
        path: &Path,
        log_dir: Option<&Path>,
        busiest: Option<Duration>,
        stop: &AtomicBool,
        watcher: &mut dyn Watcher,
    ) -> anyhow::Result<Self> {
        watcher.step(&format!("reading {}", path.display()));
        let source = Source::open(path, log_dir)?;
        let mut progress = Progress::new(watcher);
        let surveyed = source.survey(busiest, |percent| {
            if progress.signals.percent.swap(percent, Ordering::Relaxed) != percent {
                progress.show("reading the log");
            }
            if stop.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        ensure!(!stop.load(Ordering::Relaxed), "interrupted while reading {}", path.display());
        let (period, gaps) = surveyed?;
        gaps.iter().for_each(|gap| watcher.step(gap));
        let recording = Self { source, period, gaps };
        watcher.step(&recording.description());
        Ok(recording)
    }

    /// Fails if a server in `settings` writes the source's log: a replay would add its writes to production.
    pub(crate) fn refuse_own_server(&self, settings: &Settings) -> anyhow::Result<()> {
        let Some(dirs) = self.source.dirs() else { return Ok(()) };
        own_server::refuse(settings, &self.source.path, dirs, self.period.last)
    }

    /// Whether a log may be missing between the source's other logs.
    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// The length of the period at the recorded pace.
    pub(crate) fn seconds(&self) -> f64 {
        self.period.seconds()
    }

    /// Transactions a second at the recorded pace.
    pub(crate) fn rate(&self) -> f64 {
        self.period.transactions as f64 / self.seconds()
    }

    /// Describes the period without its path, so that `compare` can check that two runs replayed the same
    /// log.
    pub(crate) fn description(&self) -> String {
        let Period { first, last, transactions, .. } = self.period;
        format!(
            "{} transactions of {} s ({first} to {last})",
            show_count(transactions),
            three_digits(self.seconds())
        )
    }

    /// Creates the initial tree, replays the period, and deletes the tree. Without `speed`, the writes are
    /// sent as fast as their order allows. Fails if no server can be reached, or the tree cannot be created.
    /// Failed writes are only reported.
    pub fn run(
        &self,
        settings: &Settings,
        speed: Option<f64>,
        stop: &Arc<AtomicBool>,
        watcher: &mut dyn Watcher,
    ) -> anyhow::Result<(Outcome, Report)> {
        process::raise_open_files_limit();
        process::usage_of_all(&settings.pids)?;
        let mut client = run::connect_any(&settings.hosts, settings.timeout_ms)?;
        layout::ensure_root(&mut client, &settings.plan.root)?;
        watcher.step("laying out the nodes");
        client.delete_tree(&replay_root(settings))?;
        client.close();
        let played = self.play(settings, speed, stop, &mut Progress::new(watcher));
        let mut cleanup_error = None;
        if !settings.keep {
            watcher.step("deleting the nodes");
            let root = &settings.plan.root;
            cleanup_error = run::remove_znodes(settings)
                .err()
                .map(|error| format!("The nodes under {root} are left on the server: {error:#}."));
        }
        let (mut outcome, facts) = played.map_err(|error| match &cleanup_error {
            Some(cleanup_error) => anyhow!("{error:#}\n{cleanup_error}"),
            None => error,
        })?;
        outcome.errors.extend(cleanup_error);
        let report = self.report(settings, speed, &outcome, facts);
        Ok((outcome, report))
    }

    fn play(
        &self,
        settings: &Settings,
        speed: Option<f64>,
        stop: &Arc<AtomicBool>,
        progress: &mut Progress<'_>,
    ) -> anyhow::Result<(Outcome, ScriptFacts)> {
        let (hosts, connections) = (&settings.hosts, settings.plan.connections);
        let (shared, signals) = (Arc::new(SharedByCores::new(1, stop.clone())), progress.signals.clone());
        let (clock, server_before) = (Clock::start(), ServerFacts::query(hosts));
        let ((cues, batches), (intervals, received)) =
            (sync_channel(BATCHES_LIMIT), sync_channel(run::INTERVALS_LIMIT));
        let mut links = Link::numbered(0..=connections);
        links[0].claim = Some(Claim::of(&settings.plan.root));
        let stall_timeout = Nanos::from(settings.timeout_ms.unsigned_abs()) * MILLISECOND;
        let (root, recorder) = (replay_root(settings), Recorder::new(0, speed.is_some(), intervals));
        let state = (shared.clone(), signals.clone());
        let sender = CueSender::new(state, root, speed, stall_timeout, links.len(), batches, recorder);
        let engine = Engine::new(clock, hosts.clone(), settings.timeout_ms, links, sender)?;
        let fail = |error: &anyhow::Error| shared.fail(format!("{error:#}"));
        thread::scope(|scope| {
            let script = scope.spawn(|| {
                // Keep the channel open until a failure is reported, or the sender would take the script for
                // complete.
                let out = cues;
                script::write(&self.source, self.period, connections, out.clone(), || {
                    stop.load(Ordering::Relaxed)
                })
                .inspect_err(fail)
            });
            let sender = scope.spawn(|| {
                run::reduce_timer_slack();
                engine.run().map(|sender| sender.measured).inspect_err(fail)
            });
            while shared.begin.load(Ordering::Acquire) == Nanos::MAX
                && !stop.load(Ordering::Relaxed)
                && !sender.is_finished()
            {
                progress.show("laying out the nodes");
                thread::sleep(Duration::from_millis(1));
            }
            let collected = run::collect(settings, clock, &shared, &received, progress).inspect_err(fail);
            let is_complete = signals.is_complete.load(Ordering::Acquire);
            let mut outcome =
                Outcome { server_before, server_after: ServerFacts::query(hosts), ..Outcome::default() };
            // The script of an incomplete replay may be blocked on its channel until the sender ends.
            signals.may_close_sessions.store(!is_complete, Ordering::Release);
            let written = script.join().map_err(|_| anyhow!("the reader of the source panicked")).flatten();
            if let (Ok((outline, _)), true) = (&written, is_complete && settings.plan.verify) {
                progress.step("reading back the nodes");
                match settings.in_session(|client| read_back(client, &replay_root(settings), outline)) {
                    Ok(findings) => outcome.findings = Some(findings),
                    Err(error) => outcome.errors.push(format!("The nodes cannot be read back: {error:#}.")),
                }
            }
            signals.may_close_sessions.store(true, Ordering::Release);
            outcome.measured = sender.join().map_err(|_| anyhow!("the sender panicked"))??;
            shared.ensure_no_failure()?;
            // The sender's connections are closed now, so they do not count against maxClientCnxns.
            outcome.server_gone = !is_complete && settings.in_session(|_| Ok(())).is_err();
            (outcome.timeline, outcome.spent) = collected?;
            outcome.without_server = shared.presence.outage_time(outcome.measured.window);
            outcome.interrupted = !is_complete && stop.load(Ordering::Relaxed);
            if !is_complete && !outcome.interrupted {
                outcome.errors.push("Only a part of the log was replayed.".to_owned());
            }
            Ok((outcome, written?.1))
        })
    }

    fn report(
        &self,
        settings: &Settings,
        speed: Option<f64>,
        outcome: &Outcome,
        facts: ScriptFacts,
    ) -> Report {
        let pace = match speed {
            Some(speed) => format!("at {} times the recorded pace", three_digits(speed)),
            None => "as fast as their order allows".to_owned(),
        };
        let load = LoadFacts {
            loop_kind: if speed.is_some() { "open" } else { "closed" }.to_owned(),
            mixes: vec![(format!("replay of {} {pace}", self.description()), None)],
            in_flight: sender::IN_FLIGHT_LIMIT,
            value_bytes: facts.value_bytes.unwrap_or_default(),
            znodes: facts.znodes,
            keys: RECORDED.to_owned(),
            depth: 0,
            seed: 0,
            ..load_facts(settings)
        };
        let mut report = Report::of(load, settings, outcome);
        report.remarks.extend_from_slice(&self.gaps);
        if facts.sessions_max > settings.plan.connections {
            report.remarks.push(format!(
                "Up to {} sessions shared the connections (--connections {}). To give each its own, raise \
                 that option, and the server's maxClientCnxns above it.",
                show_count(facts.sessions_max as u64),
                settings.plan.connections
            ));
        }
        report
    }
}

/// The znode that takes the place of the source's root.
fn replay_root(settings: &Settings) -> String {
    format!("{}/replay", settings.plan.root)
}

/// Compares the server's znodes with the source's. Equal numbers of children show that the server has no
/// others.
fn read_back(client: &mut Client, replay_root: &str, outline: &Outline) -> anyhow::Result<Findings> {
    client.call(OpCode::Sync, |out| zkfast_wire::jute::put_text(out, replay_root)).context("cannot sync")?;
    let mut findings = Findings::default();
    client.pipeline(
        &outline.nodes,
        OpCode::Exists,
        |(path, _), out| put_read(out, literal(&format!("{replay_root}{path}")), false),
        |(path, node), _, body| {
            let version = node.version.wrapping_sub(node.first_version);
            let expected = (node.bytes, version, node.children, node.owner.is_some());
            let found = Stat::decode(&mut Decoder::new(body)).ok().map(|stat| {
                (stat.data_length as usize, stat.version, stat.num_children as usize, stat.ephemeral_owner.0 != 0)
            });
            findings.checks += 1;
            if found != Some(expected) {
                let (count, examples) = findings.violations.entry("a znode differs from the source".into()).or_default();
                *count += 1;
                if examples.len() < EXAMPLES_PER_KIND_MAX {
                    let found = found.map_or("no znode".to_owned(), |found| format!("{found:?}"));
                    examples.push(format!(
                        "{path:?}: expected (length, version, children, ephemeral) {expected:?}, found {found}"
                    ));
                }
            }
        },
    )?;
    Ok(findings)
}
