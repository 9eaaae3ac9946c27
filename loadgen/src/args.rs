//! The command line.

use crate::{
    connection::{access::AccessArgs, hosts::Hosts},
    measure::clock::nanos,
    output::compare::{Budget, budget},
    run::Settings,
    units::{ByteRange, byte_range, count, duration, rate, seed},
    workload::{
        keys::{DEPTH_LIMIT, KeySpace, Popularity, popularity},
        mix::{Mix, Pace, Plan, Stream, mix},
        operation::Operation,
        traffic::Phases,
    },
};
use anyhow::{Context, bail, ensure};
use clap::{Args, Parser, Subcommand};
use std::{path::PathBuf, sync::Arc, time::Duration};

/// The servers of a generated load without `--hosts`. A replay has no default.
const DEFAULT_HOSTS: &str = "127.0.0.1:2181";

/// A load generator for servers that speak the ZooKeeper protocol
#[derive(Debug, Parser)]
#[command(
    name = "loadgen",
    version,
    args_conflicts_with_subcommands = true,
    max_term_width = 110,
    after_help = "The exit code is 0 if all is well, 1 if a request failed (--fail-if can allow some), --verify or a budget failed, \
                  or the server was gone at the end, 2 if it could not be done, 3 if a replay has lacked a part of its log."
)]
pub struct Invocation {
    /// `None` for a plain run.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// A plain run.
    #[command(flatten)]
    pub run: RunArgs,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Find the highest rate at which a latency objective holds
    #[command(mut_args = hide_options_of_one_run)]
    FindMax(Box<SearchArgs>),
    /// Run a scenario by its name; without a name, list them
    Scenario(Box<ScenarioArgs>),
    /// Send the writes in the transaction log of a data directory or a backup again
    Replay(Box<ReplayArgs>),
    /// Compare two runs, or two sets of runs, that were written with --json
    Compare(CompareArgs),
}

/// `find-max` refuses these options, with a message that names the alternative.
fn hide_options_of_one_run(option: clap::Arg) -> clap::Arg {
    let is_refused = ["closed", "html", "hlog", "fail_if"].contains(&option.get_id().as_str());
    option.hide(is_refused)
}

/// `loadgen find-max`.
#[derive(Debug, Args)]
pub struct SearchArgs {
    /// The median response time must not be above this
    #[arg(long, value_name = "TIME", value_parser = duration, group = "objective", help_heading = "Objective")]
    pub p50: Option<Duration>,
    /// The 99th percentile must not be above this, such as 5ms
    #[arg(long, value_name = "TIME", value_parser = duration, group = "objective", help_heading = "Objective")]
    pub p99: Option<Duration>,
    /// The 99.9th percentile must not be above this
    #[arg(long, value_name = "TIME", value_parser = duration, group = "objective", help_heading = "Objective")]
    pub p999: Option<Duration>,
    /// First rate tried
    #[arg(long, default_value = "1k/s", value_name = "RATE", value_parser = rate, help_heading = "Objective")]
    pub from: f64,
    /// Never try more than this
    #[arg(long, default_value = "10M/s", value_name = "RATE", value_parser = rate, help_heading = "Objective")]
    pub most: f64,
    /// Stop when the answer is known to this many percent
    #[arg(long, default_value_t = 5.0, value_name = "PERCENT", help_heading = "Objective")]
    pub(crate) precision: f64,
    /// What to load; rates are taken as proportions. Without one: setData.
    #[command(flatten)]
    pub run: RunArgs,
    /// Replay this data directory or backup at each rate; needs --hosts
    #[arg(long, value_name = "SOURCE", help_heading = "Replay", conflicts_with_all = [
        "writes", "reads", "rate", "mix", "poisson", "closed", "in_flight", "value", "znodes", "keys", "depth",
        "multi_parts", "list_children", "duration", "warmup", "drain", "cores", "seed",
    ])]
    pub(crate) replay: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// The source's dataLogDir, if its logs are not in its dataDir
    #[arg(long, value_name = "DIR", requires = "replay", help_heading = "Replay")]
    pub(crate) data_log_dir: Option<PathBuf>,
    /// Replay only the period of this length that has the most transactions, such as 1h
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "replay", help_heading = "Replay")]
    pub(crate) busiest: Option<Duration>,
}

/// `loadgen replay`.
#[derive(Debug, Args)]
pub struct ReplayArgs {
    /// A dataDir of Apache ZooKeeper or zkfast, or a zkfast backup; it is only read
    #[arg(value_name = "SOURCE")]
    pub(crate) replay: PathBuf,
    /// The test servers, as in a ZooKeeper connect string: host:port,host:port/chroot. Required
    #[arg(long, value_name = "HOSTS")]
    hosts: Option<String>,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
    /// A multiple of the recorded pace, such as 40; or max, as fast as the order of the writes allows
    #[arg(long, default_value = "1", value_name = "FACTOR", value_parser = speed, help_heading = "Replay")]
    pub(crate) speed: Speed,
    /// Connections for the logged sessions; further sessions share them
    #[arg(long, short = 'c', default_value = "50", value_parser = count, help_heading = "Replay")]
    connections: u64,
    /// Node under which everything happens
    #[arg(long, default_value = "/loadgen", value_name = "PATH", help_heading = "Run")]
    root: String,
    /// Leave the persistent nodes on the server
    #[arg(long, help_heading = "Run")]
    keep: bool,
    /// Process ids of local servers, separated by commas, to report their CPU time and memory together
    #[arg(long, value_name = "PID", value_delimiter = ',', help_heading = "Run")]
    pid: Vec<u32>,
    /// Check at the end that paths, lengths and versions are those of the source
    #[arg(long, help_heading = "Run")]
    verify: bool,
    /// Write the results as JSON to this file; - is standard output
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    json: Option<PathBuf>,
    /// Write a report with charts to this file
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    html: Option<PathBuf>,
    /// Exit with 1 if a measurement of this run is beyond a limit, such as p99>5ms; may be repeated. No
    /// request may fail, unless a limit such as errors>10 or errors>1% allows it
    #[arg(long, value_name = "BUDGET", value_parser = budget, help_heading = "Output")]
    fail_if: Vec<Budget>,
    /// No lines while it runs
    #[arg(long, short, help_heading = "Output")]
    quiet: bool,
    #[command(flatten)]
    access: AccessArgs,
}

/// A multiple of the recorded pace; `None` is as fast as possible.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speed(pub(crate) Option<f64>);

fn speed(text: &str) -> Result<Speed, String> {
    match text.parse() {
        Ok(factor) if (1e-3..=1e9).contains(&factor) => Ok(Speed(Some(factor))),
        _ if text == "max" => Ok(Speed(None)),
        _ => Err(format!("`{text}` is not a speed; write a factor from 0.001 to 1e9, such as 40, or max")),
    }
}

impl ReplayArgs {
    /// The arguments that a replay shares with a plain run. The others have their defaults.
    pub(crate) fn run(&self) -> RunArgs {
        RunArgs {
            hosts: self.hosts.clone(),
            connections: self.connections,
            root: self.root.clone(),
            keep: self.keep,
            pid: self.pid.clone(),
            verify: self.verify,
            json: self.json.clone(),
            html: self.html.clone(),
            fail_if: self.fail_if.clone(),
            quiet: self.quiet,
            access: self.access.clone(),
            ..Invocation::parse_from(["loadgen"]).run
        }
    }
}

/// `loadgen scenario`.
#[derive(Clone, Debug, Args)]
pub struct ScenarioArgs {
    /// Which; without one, all are listed
    pub name: Option<String>,
    /// Servers, as in a ZooKeeper connect string
    #[arg(long, default_value = DEFAULT_HOSTS, value_name = "HOSTS")]
    pub hosts: String,
    /// Sessions, where the scenario leaves it open
    #[arg(long, short = 'c', value_name = "N", value_parser = count)]
    pub sessions: Option<u64>,
    /// Nodes that are read and set, in place of the scenario's own number
    #[arg(long, value_name = "N", value_parser = count)]
    pub znodes: Option<u64>,
    /// How long to measure each step
    #[arg(long, short = 'd', default_value = "10s", value_name = "TIME", value_parser = duration)]
    pub duration: Duration,
    /// How long to load before measuring
    #[arg(long, default_value = "3s", value_name = "TIME", value_parser = duration)]
    pub warmup: Duration,
    /// Start of the random numbers [default: from the clock]
    #[arg(long, allow_hyphen_values = true, value_parser = seed)]
    pub seed: Option<u64>,
    /// Process ids of local servers, separated by commas, to report their CPU time and memory together
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    pub(crate) pid: Vec<u32>,
    /// Write the results as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// No lines while it runs
    #[arg(long, short)]
    pub(crate) quiet: bool,
    /// TLS and SASL.
    #[command(flatten)]
    pub access: AccessArgs,
}

/// `loadgen compare`.
#[derive(Debug, Args)]
pub struct CompareArgs {
    /// JSON of a run, or of several, separated by commas
    pub before: String,
    /// JSON of the runs to compare with it
    pub after: String,
    /// Exit with 1 on a significant change such as p99>+10% or ops/s<-5%, or a measurement such as p99>5ms;
    /// may be repeated. No run may have a failed request, unless a limit such as errors>1% allows it
    #[arg(long, value_name = "BUDGET", value_parser = budget)]
    pub(crate) fail_if: Vec<Budget>,
    /// Let --fail-if compare changes of fewer than 4 runs a side by blocks of 5 s; identical servers may fail it
    #[arg(long)]
    pub(crate) by_blocks: bool,
}

/// What to load, how and for how long.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// Servers, as in a ZooKeeper connect string: host:port,host:port/chroot [default: 127.0.0.1:2181]
    #[arg(long, value_name = "HOSTS")]
    pub hosts: Option<String>,
    /// setData at this rate, such as 50k/s
    #[arg(long, value_name = "RATE", value_parser = rate, help_heading = "Load")]
    pub writes: Option<f64>,
    /// getData at this rate, such as 200k/s
    #[arg(long, value_name = "RATE", value_parser = rate, help_heading = "Load")]
    pub reads: Option<f64>,
    /// The operations of --mix at this rate
    #[arg(long, value_name = "RATE", value_parser = rate, help_heading = "Load")]
    pub rate: Option<f64>,
    /// Weights of operations, such as set=40,get=40,create=10,delete=10
    #[arg(long, value_name = "MIX", value_parser = mix, help_heading = "Load")]
    pub mix: Option<Mix>,
    /// Arrivals with exponential gaps instead of equal ones
    #[arg(long, help_heading = "Load")]
    pub poisson: bool,
    /// Closed loop: each connection keeps --in-flight requests in flight, as most tools do
    #[arg(long, conflicts_with_all = ["writes", "reads", "rate", "poisson"], help_heading = "Load")]
    pub closed: bool,
    /// Sessions, each on its own connection; a server takes 60 from one address unless maxClientCnxns says otherwise
    #[arg(long, short = 'c', default_value = "50", value_parser = count, help_heading = "Load")]
    pub connections: u64,
    /// Requests in flight on each connection: the number in a closed loop, the limit in an open one
    /// [default: 1 closed, 1000 open]
    #[arg(long, value_name = "N", value_parser = count, help_heading = "Load")]
    pub in_flight: Option<u64>,
    /// Bytes of a value: 100, or a range such as 100..1k
    #[arg(long, default_value = "100", value_name = "BYTES", value_parser = byte_range, help_heading = "Data")]
    pub value: ByteRange,
    /// Nodes that are read and set; they are made before the run
    #[arg(long, default_value = "1000", value_name = "N", value_parser = count, help_heading = "Data")]
    pub znodes: u64,
    /// How keys are chosen: uniform, zipf or zipf:EXPONENT
    #[arg(long, default_value = "uniform", value_name = "HOW", value_parser = popularity, help_heading = "Data")]
    pub keys: Popularity,
    /// Levels of directories: 1 puts all nodes under one parent
    #[arg(long, default_value = "1", value_name = "LEVELS", help_heading = "Data")]
    pub depth: u32,
    /// setData parts of a multi
    #[arg(long, default_value = "8", value_name = "N", value_parser = count, help_heading = "Data")]
    pub multi_parts: u64,
    /// Children of the node that `children` lists
    #[arg(long, default_value = "100", value_name = "N", value_parser = count, help_heading = "Data")]
    pub list_children: u64,
    /// Node under which everything happens
    #[arg(long, default_value = "/loadgen", value_name = "PATH", help_heading = "Data")]
    pub root: String,
    /// Leave the nodes on the server
    #[arg(long, help_heading = "Data")]
    pub keep: bool,
    /// How long to measure
    #[arg(long, short = 'd', default_value = "10s", value_name = "TIME", value_parser = duration, help_heading = "Run")]
    pub duration: Duration,
    /// How long to load before measuring
    #[arg(long, default_value = "3s", value_name = "TIME", value_parser = duration, help_heading = "Run")]
    pub warmup: Duration,
    /// How long to wait for the last replies
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = duration, help_heading = "Run")]
    pub drain: Duration,
    /// Threads that send
    #[arg(long, default_value_t = 1, value_name = "N", help_heading = "Run")]
    pub cores: usize,
    /// Wanted session timeout
    #[arg(long, default_value = "30s", value_name = "TIME", value_parser = duration, help_heading = "Run")]
    pub(crate) session_timeout: Duration,
    /// Start of the random numbers [default: from the clock]
    #[arg(long, allow_hyphen_values = true, value_parser = seed, help_heading = "Run")]
    pub seed: Option<u64>,
    /// Process ids of local servers, separated by commas, to report their CPU time and memory together
    #[arg(long, value_name = "PID", value_delimiter = ',', help_heading = "Run")]
    pub(crate) pid: Vec<u32>,
    /// Check that what is acknowledged is so and stays so
    #[arg(long, help_heading = "Run")]
    pub verify: bool,
    /// Write the results as JSON to this file; - is standard output
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub json: Option<PathBuf>,
    /// Write a report with charts to this file
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) html: Option<PathBuf>,
    /// Write response times per second as an HdrHistogram log to this file
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) hlog: Option<PathBuf>,
    /// Exit with 1 if a measurement of this run is beyond a limit, such as p99>5ms or ops/s<40k; may be
    /// repeated. No request may fail, unless a limit such as errors>10 or errors>1% allows it
    #[arg(long, value_name = "BUDGET", value_parser = budget, help_heading = "Output")]
    pub(crate) fail_if: Vec<Budget>,
    /// No lines while it runs
    #[arg(long, short, help_heading = "Output")]
    pub(crate) quiet: bool,
    /// TLS and SASL.
    #[command(flatten)]
    pub access: AccessArgs,
}

/// The most connections of a run. Each needs a file descriptor.
pub(crate) const CONNECTIONS_LIMIT: u64 = 1_000_000;

/// The most sending threads of a run. The stamp in a written value has 8 bits for the thread's number.
const CORES_LIMIT: usize = 256;

impl RunArgs {
    /// Validates the arguments, resolves the servers' names, and returns the settings of the run.
    pub fn settings(&self) -> anyhow::Result<Settings> {
        let hosts =
            Arc::new(Hosts::parse(self.hosts.as_deref().unwrap_or(DEFAULT_HOSTS))?.secured(&self.access)?);
        ensure!(
            (1..=CONNECTIONS_LIMIT).contains(&self.connections),
            "--connections lies between 1 and {CONNECTIONS_LIMIT}"
        );
        ensure!((1..=DEPTH_LIMIT).contains(&self.depth), "--depth lies between 1 and {DEPTH_LIMIT}");
        ensure!((1..=1000).contains(&self.multi_parts), "--multi-parts lies between 1 and 1000");
        ensure!((1..=999_999_999).contains(&self.znodes), "--znodes lies between 1 and 999999999");
        ensure!(
            (1..=CORES_LIMIT).contains(&self.cores),
            "--cores lies between 1 and {CORES_LIMIT}; write the number of threads that send, such as --cores 2"
        );
        ensure!(self.in_flight != Some(0), "--in-flight is at least 1");
        ensure!(!self.duration.is_zero(), "--duration is longer than nothing");
        ensure!(
            self.root.starts_with('/') && self.root.len() > 1 && !self.root.ends_with('/'),
            "--root is a path such as /loadgen"
        );
        let connections = usize::try_from(self.connections)?;
        let cores = self.cores.min(connections);
        let root = format!("{}{}", hosts.chroot, self.root);
        let plan = Plan {
            pace: self.pace()?,
            keys: KeySpace { root: format!("{root}/keys"), count: self.znodes, depth: self.depth },
            popularity: self.keys,
            values: self.value,
            multi_parts: usize::try_from(self.multi_parts)?,
            connections,
            root,
            seed: self.seed.unwrap_or_else(|| fastrand::u64(..)),
            verify: self.verify,
        };
        let phases =
            Phases { warmup: nanos(self.warmup), duration: nanos(self.duration), drain: nanos(self.drain) };
        let timeout_ms = i32::try_from(self.session_timeout.as_millis()).ok().filter(|ms| *ms > 0);
        let timeout_ms = timeout_ms.context(
            "--session-timeout lies between 1ms and 596h (the server narrows it to what it allows)",
        )?;
        Ok(Settings {
            hosts,
            plan: Arc::new(plan),
            phases,
            cores,
            timeout_ms,
            list_children: self.list_children,
            pids: self.pid.clone(),
            keep: self.keep,
        })
    }

    /// The settings of a replay, which has no warm-up and lasts as long as its log.
    pub fn replay_settings(&self) -> anyhow::Result<Settings> {
        ensure!(
            self.hosts.is_some(),
            "a replay needs --hosts, because the server on this host may be the one that has written the log. \
             Nothing was sent. Add --hosts HOST:PORT with the address of a test server"
        );
        let duration = Duration::from_secs(u32::MAX.into());
        Self { closed: true, warmup: Duration::ZERO, duration, ..self.clone() }.settings()
    }

    fn pace(&self) -> anyhow::Result<Pace> {
        let in_flight = self.in_flight.map(usize::try_from).transpose()?;
        if self.closed {
            let mix = self.mix.clone().unwrap_or_else(|| Mix::only(Operation::Set));
            return Ok(Pace::Closed { mix, in_flight: in_flight.unwrap_or(1) });
        }
        let mut streams = Vec::new();
        for (rate, operation) in [(self.writes, Operation::Set), (self.reads, Operation::Get)] {
            streams.extend(rate.map(|rate| Stream { rate, mix: Mix::only(operation) }));
        }
        match (self.rate, &self.mix) {
            (Some(rate), Some(mix)) => streams.push(Stream { rate, mix: mix.clone() }),
            (Some(_), None) => bail!("--rate needs --mix to say of what, such as --mix set=40,get=60"),
            (None, Some(_)) => {
                bail!("--mix needs --rate to say how often, such as --rate 50k/s, or --closed")
            }
            (None, None) => {}
        }
        ensure!(
            !streams.is_empty(),
            "say what to load: --writes 50k/s, --reads 200k/s, --rate 10k/s --mix set=40,get=60, or --closed"
        );
        Ok(Pace::Open { streams, poisson: self.poisson, in_flight_limit: in_flight.unwrap_or(1000) })
    }
}
