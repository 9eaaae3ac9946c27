//! The rows `replay-*`: logs that Apache wrote under real applications, sent as fast as their order allows.

use crate::{group::Group, rows::show_failures, table::Sample};
use anyhow::{Context, ensure};
use clap::Parser;
use loadgen::{args::Invocation, measure::record::Measured, output::live::Live, replay::Recording};
use std::{
    path::Path,
    process::Command,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

/// The directory with an archive for each application, relative to the root of the repository.
const ARCHIVES: &str = "tests/golden/applications";

/// Unpacks the log of an application into `directory`, and reads it.
pub fn open(application: &str, directory: &Path) -> anyhow::Result<Recording> {
    let archive = format!("{ARCHIVES}/{application}.tar.gz");
    let status = Command::new("tar").args(["-xzf", &archive, "-C"]).arg(directory).status();
    ensure!(
        status.context("cannot run tar")?.success(),
        "cannot unpack {archive}; run versus in the root of the repository"
    );
    Recording::open(directory, None, None, &AtomicBool::new(false), &mut Live::Quiet)
}

/// Replays the whole log until the replays add up to `length`. Removing the tree between them is not counted.
pub fn load(recording: &Recording, group: &Group, length: Duration) -> anyhow::Result<Sample> {
    let words = ["loadgen", "--hosts", &group.hosts.connect_string()];
    let mut settings = Invocation::parse_from(words).run.replay_settings()?;
    settings.pids = group.pids();
    let before_mb = group.resident_mb()?;
    let mut measured = Measured::default();
    let (mut seconds, mut writes, mut cpu_ns, mut client_cpu_ns) = (0.0, 0, 0, 0);
    while seconds < length.as_secs_f64() {
        let (outcome, report) = recording.run(&settings, None, &Arc::default(), &mut Live::Quiet)?;
        ensure!(
            report.failures.is_empty() && outcome.errors.is_empty(),
            "the replay has failed on {}: {} {}; see {}",
            group.product.name(),
            show_failures(&report.failures, &report.losses.reasons),
            outcome.errors.join(" "),
            group.logs()
        );
        seconds += report.seconds;
        writes += report.total.succeeded;
        cpu_ns += outcome.spent.server_cpu.unwrap_or(0);
        client_cpu_ns += outcome.spent.client_cpu;
        measured.add(outcome.measured);
    }
    let per_write_us = |nanos: u64| nanos as f64 / 1e3 / writes as f64;
    let latency_ms = |quantile| measured.response_at(quantile) as f64 / 1e6;
    Ok(Sample {
        rate: writes as f64 / seconds,
        cpu_us: per_write_us(cpu_ns),
        cpu_ns,
        writes,
        p50_ms: latency_ms(0.5),
        p99_ms: latency_ms(0.99),
        p999_ms: latency_ms(0.999),
        max_ms: latency_ms(1.0),
        client_cpu_us: per_write_us(client_cpu_ns),
        resident_mb: [before_mb, group.resident_mb()?],
        ..Sample::default()
    })
}
