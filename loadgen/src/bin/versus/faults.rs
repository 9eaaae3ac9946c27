//! The row `three-follower-kill`: the effect of a follower's death on the clients of the other servers.

use crate::{
    group::Group,
    rows::{settings_of, show_failures},
};
use anyhow::{Context, ensure};
use loadgen::{
    connection::hosts::Hosts,
    measure::timeline::Second,
    output::report::Report,
    run::{self, Watcher},
};
use std::sync::Arc;

/// The load, spread over the survivors. Its rate is far below the capacity of three servers on two CPUs, so
/// that the row measures the failure instead of CPU contention.
const LOAD: &str = "--writes 1000/s --in-flight 100 -c 32";
/// The seconds of the warm-up, of the measurement before the kill, and of the measurement after it.
const SECONDS: [u64; 3] = [2, 4, 4];

/// The p99 response times of the writes through the survivors, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Disturbance {
    /// While all members run.
    pub before_ms: f64,
    /// From the second of the kill on.
    pub after_ms: f64,
}

/// Kills a member at the end of a second.
struct Killer<'a> {
    group: &'a mut Group,
    victim: usize,
    last_second: u64,
    is_done: bool,
}

impl Watcher for Killer<'_> {
    fn second(&mut self, second: &Second) {
        if !self.is_done && second.index >= self.last_second {
            self.group.kill(self.victim);
            self.is_done = true;
        }
    }
}

/// Kills a follower with SIGKILL while clients of the other two servers write at a steady rate, and then
/// restarts it.
pub fn lose_follower(group: &mut Group, round: usize) -> anyhow::Result<Disturbance> {
    let leader = group.leader_index()?;
    let victim = (leader + 1) % group.hosts.list.len();
    let list = group.hosts.list.iter().enumerate().filter(|(at, _)| *at != victim);
    let hosts = Hosts { list: list.map(|(_, host)| host.clone()).collect(), ..group.hosts.clone() };
    let [warmup, before, after] = SECONDS;
    let mut settings =
        settings_of(&format!("{LOAD} --seed {round} --warmup {warmup}s -d {}s", before + after))?;
    settings.hosts = Arc::new(hosts);
    let mut killer = Killer { group, victim, last_second: warmup + before - 1, is_done: false };
    let outcome = run::run(&settings, Arc::default(), &mut killer)?;
    ensure!(killer.is_done, "the load ended before the follower was killed");
    let failed: u64 = outcome.timeline.entries().iter().map(|second| second.failed).sum();
    let report = Report::new(&settings, &outcome);
    let failures = show_failures(&report.failures, &report.losses.reasons);
    ensure!(failed == 0, "{failed} writes failed through servers that live: {failures}");
    group.revive(victim)?;
    let p99_ms = |from: u64, to: u64| {
        let seconds = outcome.timeline.entries().iter();
        let mut chosen = seconds.filter(|second| (from..to).contains(&second.second));
        let mut all = chosen.next().context("a second of the load is missing")?.response()?;
        chosen.try_for_each(|second| anyhow::Ok(all.add(&second.response()?)?))?;
        anyhow::Ok(all.value_at_quantile(0.99) as f64 / 1e6)
    };
    let death = warmup + before;
    Ok(Disturbance { before_ms: p99_ms(warmup, death)?, after_ms: p99_ms(death, death + after)? })
}
