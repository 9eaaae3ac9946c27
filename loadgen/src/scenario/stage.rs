//! Runs the scenarios that have a load of their own: fan-out, locks, and the two storms of reconnects and
//! expiries.

use super::{SESSION_TIMEOUT_MS, ScenarioOutcome};
use crate::{
    args::{Invocation, ScenarioArgs},
    connection::{
        client::Client,
        engine::{Engine, Load},
        hosts::Hosts,
        link::Link,
    },
    measure::{
        clock::{Clock, SECOND, nanos},
        record::histogram,
    },
    output::report::Report,
    run::{self, Watcher},
    scenario::{
        fan_out::{Extent, FanOut, Rereads, Watched},
        recipe::Recipe,
        storm::{Aftermath, Storm},
    },
    workload::claim::Claim,
};
use anyhow::anyhow;
use clap::Parser;
use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

/// A plain run with loadgen's arguments in `line`. The servers and the duration are the scenario's.
/// Returns its report, and the errors of the steps after its load.
pub(super) fn plain_run(
    line: &str,
    arguments: &ScenarioArgs,
    stop: &Arc<AtomicBool>,
    watcher: &mut dyn Watcher,
) -> anyhow::Result<(Report, Vec<String>)> {
    let words = std::iter::once("loadgen").chain(line.split(' '));
    let mut parsed = Invocation::try_parse_from(words)?.run;
    parsed.hosts = Some(arguments.hosts.clone());
    parsed.access.clone_from(&arguments.access);
    parsed.duration = arguments.duration;
    parsed.warmup = arguments.warmup;
    parsed.seed = arguments.seed;
    parsed.znodes = arguments.znodes.unwrap_or(parsed.znodes);
    parsed.pid.clone_from(&arguments.pid);
    let settings = parsed.settings()?;
    let outcome = run::run(&settings, stop.clone(), watcher)?;
    Ok((Report::new(&settings, &outcome), outcome.errors))
}

/// The servers, znodes and arguments of a scenario that has a load of its own.
pub(super) struct ScenarioRun<'a> {
    pub(super) hosts: Arc<Hosts>,
    /// The root that this process locks against other generators.
    pub(super) claimed_root: String,
    /// The parent of the scenario's znodes.
    pub(super) root: String,
    pub(super) sessions: usize,
    pub(super) arguments: &'a ScenarioArgs,
    pub(super) stop: &'a Arc<AtomicBool>,
}

impl ScenarioRun<'_> {
    fn engine<L: Load>(&self, timeout_ms: i32, load: L) -> anyhow::Result<Engine<L>> {
        let mut links = Link::numbered(0..self.sessions);
        links[0].claim = Some(Claim::of(&self.claimed_root));
        Engine::new(Clock::start(), self.hosts.clone(), timeout_ms, links, load)
    }

    pub(super) fn fan_out(
        &self,
        watched: Watched,
        rereads: Rereads,
        outcome: &mut ScenarioOutcome,
    ) -> anyhow::Result<()> {
        let (began, connect_time) = (Instant::now(), Cell::new(Duration::ZERO));
        let on_connected = || connect_time.set(began.elapsed());
        let extent = Extent::Time(nanos(self.arguments.duration));
        let (path, stop) = (self.root.clone(), self.stop.clone());
        let load = FanOut::new(path, watched, rereads, extent, &on_connected, stop);
        let load = self.engine(SESSION_TIMEOUT_MS, load)?.run()?;
        outcome.add_failures(load.failure);
        outcome.add_failures(load.missing.failure());
        if load.rounds.is_empty() {
            return Ok(());
        }
        outcome.add_measurement("rounds", load.rounds.len() as f64, "");
        outcome.add_latency("from the change to an event", &load.event_times);
        let (mut last_events, mut last_reads) = (histogram(), histogram());
        for round in &load.rounds {
            last_events.saturating_record(round.last_event.max(1));
            last_reads.saturating_record(round.last_read.max(1));
        }
        outcome.add_latency("from the change to the last event", &last_events);
        outcome.add_latency("from the change until all have read it", &last_reads);
        let connects = self.sessions as f64 / connect_time.get().as_secs_f64();
        outcome.add_measurement("sessions opened", connects, "a second");
        Ok(())
    }

    pub(super) fn recipe(
        &self,
        contenders: usize,
        client: &mut Client,
        outcome: &mut ScenarioOutcome,
    ) -> anyhow::Result<()> {
        let groups = self.sessions.checked_div(contenders).unwrap_or(1).max(1);
        for group in 0..groups {
            client.ensure_node(&Recipe::group_path(&self.root, group))?;
        }
        let duration = nanos(self.arguments.duration);
        let load = Recipe::new(self.root.clone(), self.sessions, groups, duration, self.stop.clone());
        let load = self.engine(SESSION_TIMEOUT_MS, load)?.run()?;
        let seconds = load.run_time.max(1) as f64 / SECOND as f64;
        outcome.add_latency("from the wish to the hold", &load.waits);
        outcome.add_latency("from the release to the next hold", &load.hand_overs);
        outcome.add_measurement("held", load.holds as f64 / seconds, "times a second");
        if load.overlaps > 0 {
            outcome.add_failures([format!("two held one lock at the same time, {} times", load.overlaps)]);
        }
        outcome.add_failures(load.missing.failure());
        outcome.add_failures(load.failures);
        Ok(())
    }

    pub(super) fn reconnect(&self, outcome: &mut ScenarioOutcome) -> anyhow::Result<()> {
        let mut engine =
            self.engine(SESSION_TIMEOUT_MS, Storm::new(Aftermath::Reconnect, self.stop.clone()))?;
        engine.connecting_limit = usize::MAX;
        let load = engine.run()?;
        if !load.reconnect_times.is_empty() {
            outcome.add_latency("from the cut to the return of a session", &load.reconnect_times);
        }
        if load.failure.is_none() && !self.stop.load(Ordering::Relaxed) {
            outcome.add_measurement("all were back after", load.reconnect_times.max() as f64 / 1e6, "ms");
        }
        if load.expired > 0 {
            outcome.add_failures([format!("{} sessions were lost", load.expired)]);
        }
        outcome.add_failures(load.failure);
        Ok(())
    }

    pub(super) fn expiry(
        &self,
        outcome: &mut ScenarioOutcome,
        watcher: &mut dyn Watcher,
    ) -> anyhow::Result<()> {
        /// The shortest session timeout that Apache allows with its default tick of 2 s.
        const TIMEOUT_MS: i32 = 4_000;
        let aftermath = Aftermath::Abandon { parent: self.root.clone() };
        let load = self.engine(TIMEOUT_MS, Storm::new(aftermath, self.stop.clone()))?.run()?;
        outcome.add_failures(load.failure);
        if self.stop.load(Ordering::Relaxed) {
            return Ok(());
        }
        let abandoned_at = Instant::now();
        let (hosts, root, stop) = (self.hosts.clone(), self.root.clone(), self.stop.clone());
        let expiry_watcher = thread::spawn(move || -> anyhow::Result<Option<(Duration, Duration)>> {
            let mut client = run::connect_any(&hosts, SESSION_TIMEOUT_MS)?;
            let initial_count = client.get(&root)?.map_or(0, |(_, stat)| stat.num_children);
            let mut first = None;
            while abandoned_at.elapsed() < Duration::from_secs(60) && !stop.load(Ordering::Relaxed) {
                let count = client.get(&root)?.map_or(0, |(_, stat)| stat.num_children);
                if count < initial_count && first.is_none() {
                    first = Some(abandoned_at.elapsed());
                }
                if count == 0 {
                    client.close();
                    return Ok(Some((first.unwrap_or_default(), abandoned_at.elapsed())));
                }
                thread::sleep(Duration::from_millis(20));
            }
            Ok(None)
        });
        let line = "-c 16 --writes 500/s";
        outcome.add_run("the others", plain_run(line, self.arguments, self.stop, watcher)?);
        match expiry_watcher.join().map_err(|_| anyhow!("the thread that counts panicked"))?? {
            Some((first, last)) => {
                outcome.add_measurement("the first expired after", first.as_secs_f64(), "s");
                outcome.add_measurement("the last expired after", last.as_secs_f64(), "s");
            }
            None if self.stop.load(Ordering::Relaxed) => {}
            None => outcome
                .add_failures(["ephemeral nodes of dead sessions were there after a minute".to_owned()]),
        }
        Ok(())
    }
}
