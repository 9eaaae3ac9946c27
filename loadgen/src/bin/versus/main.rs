//! zkfast against Apache ZooKeeper on this machine: both are started and loaded alternately, A B A B, and the tables of
//! docs/reference/benchmarks.md come out. `cargo run --release -p loadgen --bin versus`.
//!
//! A *row* is one kind of measurement, and a *side* is one of the two servers. Only the ratio between the
//! sides is meaningful, because machines differ and are noisy. So each measurement of one side is paired with
//! the next of the other, and the idle side is suspended.

use anyhow::ensure;
use clap::Parser;
use loadgen::units::duration;
use std::{
    net::TcpListener,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

mod admin;
mod bystander;
mod curve;
mod etcd;
mod faults;
mod files;
mod floor;
mod group;
mod limit;
mod long;
mod metered;
mod records;
mod replay;
mod rows;
mod scale;
mod secure;
mod servers;
mod table;
mod warmup;

use group::Group;
use rows::{Compared, Lengths, ROWS, Row, RowKind};
use servers::Product;
use table::{Spread, verdict};

/// Ids of the rows that are not loads.
const OTHER_ROWS: [&str; 6] =
    ["admin", "bystander", "znodes", "sessions", "three-leader-kill", "three-follower-kill"];

const DEFAULT_LENGTH: Duration = Duration::from_secs(2);
/// The default length in the rows that must include snapshots and garbage collections.
const LONG_DEFAULT_LENGTH: Duration = Duration::from_secs(20);

/// Compare zkfast with Apache ZooKeeper
#[derive(Debug, Parser)]
#[command(name = "versus", version, max_term_width = 110)]
struct Arguments {
    /// Rows to measure, separated by commas: an id or the beginning of one [default: all but tmpfs-*, limit-*, etcd-*,
    /// floor-*, long-*, growth-* and p99-*]
    #[arg(long, value_delimiter = ',')]
    rows: Vec<String>,
    /// List the rows
    #[arg(long)]
    list: bool,
    /// Measurements of each server and load row
    #[arg(long, default_value_t = 5)]
    pairs: usize,
    /// Length of a measurement in seconds [default: 2s; 20s for long-*, growth-* and p99-*]
    #[arg(long, value_parser = duration)]
    seconds: Option<Duration>,
    /// Shortest warm-up of Apache for each load; both servers are warmed until their rates are flat
    #[arg(long, default_value = "10s", value_parser = duration)]
    warmup: Duration,
    /// Longest warm-up, unless --warmup is longer; the table reports a rate that is not flat by then
    #[arg(long, default_value = "120s", value_parser = duration)]
    max_warmup: Duration,
    /// The zkfast binary
    #[arg(long, default_value = "target/release/zkfast")]
    zkfast: PathBuf,
    /// A directory with the jars of Apache ZooKeeper, such as lib/ of its release [default: the jars that
    /// `tests/run --install` downloads, or else Debian's package]
    #[arg(long, value_name = "DIRECTORY")]
    apache: Option<PathBuf>,
    /// Cores of zkfast
    #[arg(long, default_value_t = 2)]
    cores: usize,
    /// Compare Apache with itself, to see how far the measurements can be trusted
    #[arg(long)]
    self_test: bool,
    /// Another zkfast binary that takes Apache's place: how a change does beside the state before it
    #[arg(long, value_name = "ZKFAST", conflicts_with = "self_test")]
    before: Option<PathBuf>,
    /// Nodes of the row `znodes` and of the large trees of long-*; growth-* have 0.1, 1 and 10 times as many
    #[arg(long, default_value_t = 1_000_000)]
    znodes: u64,
    /// Sessions of the row `sessions`
    #[arg(long, default_value_t = 10_000)]
    sessions: usize,
    /// What the row `admin` asks for, one after the other
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "/metrics,/readyz,/commands/ruok,/commands/srvr,/commands/mntr"
    )]
    admin_paths: Vec<String>,
    /// Sets a second of that row
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..))]
    admin_sets: u32,
    /// Repetitions of the rows about size
    #[arg(long, default_value_t = 1)]
    scale_pairs: usize,
    /// Where the servers keep their data: a directory on the disk that is meant
    #[arg(long, default_value = "/tmp")]
    directory: PathBuf,
    /// Where the rows p99-* draw their plot
    #[arg(long, value_name = "FILE", default_value = "p99.svg")]
    svg: PathBuf,
    /// Where the servers of the rows tmpfs-* keep their data
    #[arg(long, value_name = "DIRECTORY", default_value = "/dev/shm")]
    tmpfs: PathBuf,
    /// The programs for the rows etcd-*, which benches/etcd/build builds
    #[arg(long, value_name = "DIRECTORY", default_value = "target/etcd")]
    etcd: PathBuf,
    /// Measure each side of long-* until it has written a snapshot per server, for at most this long in all
    #[arg(long, value_name = "TIME", value_parser = duration)]
    until_snapshots: Option<Duration>,
    /// Keep the servers' logs here [default: in --directory, and only if a row fails or has errors]
    #[arg(long, value_name = "DIRECTORY")]
    logs: Option<PathBuf>,
    /// Append the measurements to this file as lines of JSON, for benches/results
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Be the server of the rows limit-*
    #[arg(long, value_name = "PORT", hide = true)]
    serve_limit: Option<u16>,
    /// Be a server of the rows floor-*. A member also gets its id and its leader's port
    #[arg(long, value_name = "PORT", num_args = 1..=3, hide = true)]
    serve_floor: Vec<u16>,
}

fn main() -> ExitCode {
    let outcome = measure_all(&Arguments::parse());
    records::close(matches!(outcome, Ok(true)));
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("versus: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn ids() -> impl Iterator<Item = String> {
    let short = ROWS.iter().map(|row| row.id).chain(OTHER_ROWS).map(String::from);
    short.chain(long::ids()).chain(curve::CURVES.map(|(id, ..)| id.to_owned()))
}

/// Measures the selected rows. Returns `false` if a goal is missed.
fn measure_all(arguments: &Arguments) -> anyhow::Result<bool> {
    if let Some(port) = arguments.serve_limit {
        limit::serve(&TcpListener::bind(("127.0.0.1", port))?, arguments.cores)?;
        return Ok(true);
    }
    if let [port, member @ ..] = &arguments.serve_floor[..] {
        let listener = TcpListener::bind(("127.0.0.1", *port))?;
        let id = u8::try_from(member.first().copied().unwrap_or(1))?;
        let peers = member.get(1).map(|leader_port| floor::connect(id, *leader_port)).transpose()?;
        floor::serve(&listener, Path::new("."), id, peers.unwrap_or_default())?;
        return Ok(true);
    }
    if arguments.list {
        ids().for_each(|id| println!("{id}"));
        return Ok(true);
    }
    for wanted in &arguments.rows {
        ensure!(
            ids().any(|id| id.starts_with(wanted.as_str())),
            "there is no row `{wanted}`; --list shows all of them"
        );
    }
    ensure!(arguments.pairs > 0 && arguments.scale_pairs > 0, "at least one pair is needed");
    let named = |id: &str| arguments.rows.iter().any(|row| id.starts_with(row.as_str()));
    let wanted = |id: &str| arguments.rows.is_empty() || named(id);
    let zkfast = |binary: &Path| -> anyhow::Result<Product> {
        Ok(Product::Zkfast { binary: std::path::absolute(binary)?, cores: arguments.cores })
    };
    let downloaded = Some(Path::new(servers::DOWNLOADED_JARS)).filter(|jars| jars.exists());
    let apache = Product::Apache {
        jars: arguments.apache.as_deref().or(downloaded).map(std::path::absolute).transpose()?,
        heap_mb: None,
    };
    let (products, names) = match (&arguments.before, arguments.self_test) {
        (Some(before), _) => ([zkfast(before)?, zkfast(&arguments.zkfast)?], ["before", "zkfast"]),
        (None, true) => ([apache.clone(), apache], ["Apache", "Apache again"]),
        (None, false) => ([apache, zkfast(&arguments.zkfast)?], ["Apache", "zkfast"]),
    };
    let (limit, etcd) = (
        Product::Limit { cores: arguments.cores },
        Product::Etcd { programs: std::path::absolute(&arguments.etcd)? },
    );
    let baseline = |row: &Row| match row.kind {
        RowKind::Disk | RowKind::Tmpfs => None,
        RowKind::Limit => Some(&limit),
        RowKind::Floor => Some(&Product::Floor),
        RowKind::Etcd => Some(&etcd),
    };
    let chosen = ROWS.iter().filter(|row| named(row.id) || (row.kind == RowKind::Disk && wanted(row.id)));
    for row in chosen.clone() {
        baseline(row).unwrap_or(&products[0]).check()?;
        ensure!(
            row.kind != RowKind::Tmpfs || is_tmpfs(&arguments.tmpfs),
            "{} is not a tmpfs; name one with --tmpfs",
            arguments.tmpfs.display()
        );
    }
    // The rows that are not in `ROWS` need the first product too, except `growth-*`.
    if ids().skip(ROWS.len()).any(|id| wanted(&id) && long::GROWTH.iter().all(|(alone, _)| id != *alone)) {
        products[0].check()?;
    }
    products[1].check()?;
    ensure!(arguments.directory.is_dir(), "{} is not a directory", arguments.directory.display());
    records::open(&arguments.directory, arguments.logs.as_deref(), arguments.json.as_deref())?;
    // The servers inherit the limit.
    loadgen::measure::process::raise_open_files_limit();
    let lengths = Lengths {
        pairs: arguments.pairs,
        measure: arguments.seconds.unwrap_or(DEFAULT_LENGTH),
        warmup_min: arguments.warmup,
        warmup_max: arguments.max_warmup,
    };
    let mut meets_goals = true;
    let (mut has_heading, mut kept) = (false, None);
    for row in chosen {
        records::begin(row.id);
        let products = [baseline(row).unwrap_or(&products[0]).clone(), products[1].clone()];
        let names = [baseline(row).map_or(names[0], Product::name), names[1]];
        let parent = if row.kind == RowKind::Tmpfs { &arguments.tmpfs } else { &arguments.directory };
        let compared = match rows::measure(row, &products, scratch(parent)?, lengths, &mut kept) {
            Ok(compared) => compared,
            // A server that cannot form an ensemble or use TLS must not prevent the other rows.
            Err(error) if row.servers > 1 || row.tls => {
                records::report(&error);
                meets_goals = false;
                continue;
            }
            Err(error) => return Err(error),
        };
        if !has_heading {
            println!("{}", table::LOAD_ROWS_HEADING);
            has_heading = true;
        }
        table::record(names, &compared);
        let goal = if matches!(products[0], Product::Zkfast { .. }) { rows::NO_GOAL } else { row.goal };
        let (lines, row_meets_goals) =
            table::show_row(&table::title(row), &Row { goal, ..*row }, names, &compared);
        print!("{lines}");
        meets_goals &= row_meets_goals;
    }
    drop(kept);
    let begin_if_wanted = |id: &str| {
        records::begin(id);
        wanted(id)
    };
    // The row `admin` compares zkfast with itself, so `--self-test` skips it.
    if begin_if_wanted("admin") && !arguments.self_test {
        meets_goals &= admin_row(arguments, &products[1], lengths)?;
    }
    if begin_if_wanted("bystander") {
        meets_goals &= bystander_row(arguments, &products, names, lengths)?;
    }
    if begin_if_wanted("znodes") {
        meets_goals &= znodes_row(arguments, &products, names)?;
    }
    if begin_if_wanted("sessions") {
        meets_goals &= sessions_row(arguments, &products, names)?;
    }
    if begin_if_wanted("three-leader-kill") {
        meets_goals &= leader_kill_row(arguments, &products, names)?;
    }
    if begin_if_wanted("three-follower-kill") {
        meets_goals &= follower_kill_row(arguments, &products, names)?;
    }
    let long = long::LongRun {
        products: &products,
        names,
        lengths: Lengths { measure: arguments.seconds.unwrap_or(LONG_DEFAULT_LENGTH), ..lengths },
        znodes: arguments.znodes,
        until_snapshots: arguments.until_snapshots.unwrap_or_default(),
        wanted: &named,
        scratch: &|| scratch(&arguments.directory),
    };
    meets_goals &= long.compare();
    meets_goals &= long.growth()?;
    meets_goals &= curve::measure(&long, &arguments.svg)?;
    Ok(meets_goals)
}

fn scratch(parent: &Path) -> anyhow::Result<tempfile::TempDir> {
    Ok(tempfile::Builder::new().prefix("versus-").tempdir_in(parent)?)
}

fn is_tmpfs(directory: &Path) -> bool {
    // TMPFS_MAGIC in statfs(2).
    rustix::fs::statfs(directory).is_ok_and(|mount| mount.f_type == 0x0102_1994)
}

/// One value from each measurement, for the first two sides in `samples`.
fn column<T>(samples: &[Vec<T>], value: impl Fn(&T) -> f64) -> [Vec<f64>; 2] {
    [0, 1].map(|side| samples[side].iter().map(&value).collect())
}

/// Prints a table line with the values of both sides. Returns whether the second side's median is at most
/// `goal`. A goal of 0 means that there is none.
fn print_line(label: &str, names: [&str; 2], values: &[Vec<f64>; 2], unit: &str, goal: f64) -> bool {
    let spreads = [0, 1].map(|at| Spread::of(values[at].iter().copied()));
    records::write(&records::Record::Medians { label, medians: spreads.map(|spread| spread.median), unit });
    let holds = goal == 0.0 || spreads[1].median <= goal;
    let result = if goal == 0.0 { String::new() } else { format!("<= {goal} {unit}: {}", verdict(holds)) };
    let [first, second] = [0, 1].map(|at| format!("{} {} {unit}", names[at], spreads[at].show()));
    println!("| {label} | {first} | {second} | {result} |");
    holds
}

/// Resident memory at the start and at the end of a row, of each side, MB.
type Memory = [[Vec<f64>; 2]; 2];

fn show_memory(names: [&str; 2], [start, end]: &Memory) {
    print_line("RSS at start", names, start, "MB", 0.0);
    print_line("RSS at end", names, end, "MB", 0.0);
}

fn admin_row(arguments: &Arguments, product: &Product, lengths: Lengths) -> anyhow::Result<bool> {
    /// The p99 of two identical measurements differ by up to this factor.
    const NOISE_FACTOR: f64 = 2.0;
    let directory = scratch(&arguments.directory)?;
    let (all, rates) =
        admin::measure(product, directory.path(), &arguments.admin_paths, arguments.admin_sets, lengths)?;
    let names = ["without", "with"];
    println!(
        "\n| {} sets a second, and requests to the admin port | | | goal |\n|---|---|---|---|",
        arguments.admin_sets
    );
    print_line("p50 of sets", names, &column(&all, |s| s.p50_ms), "ms", 0.0);
    print_line("p99 of sets", names, &column(&all, |s| s.p99_ms), "ms", 0.0);
    print_line("CPU beside the cores", names, &column(&all, |s| s.threads_us[2] * s.rate / 1e4), "%", 0.0);
    let (first, last) = (all[0][0], all[0][all[0].len() - 1]);
    let memory = [vec![first.resident_mb[0]], vec![last.resident_mb[1]]];
    print_line("memory", ["at start", "at end"], &memory, "MB", 0.0);
    let rate = Spread::of(rates);
    let [times, at_neighbour] = [1, 2].map(|at| {
        Spread::of(all[0].iter().zip(&all[at]).map(|(without, with)| with.p99_ms / without.p99_ms.max(1e-3)))
    });
    let least = 0.95 * admin::REQUESTS_PER_SECOND;
    let holds = [rate.median >= least, times.median <= NOISE_FACTOR];
    let [kept_up, unmoved] = holds.map(verdict);
    println!("| requests answered a second | | {} | >= {least}: {kept_up} |", rate.show());
    println!("| p99 with / p99 without | | {} | <= {NOISE_FACTOR}: {unmoved} |", times.show());
    println!("| the same where a neighbour is asked | | {} | |", at_neighbour.show());
    Ok(holds == [true; 2])
}

/// The median write of one client beside others that saturate writes. It must be at most 25 % slower than on the first server.
fn bystander_row(
    arguments: &Arguments,
    products: &[Product; 2],
    names: [&str; 2],
    lengths: Lengths,
) -> anyhow::Result<bool> {
    println!("\n| one set at a time, beside clients that saturate writes | | | goal |\n|---|---|---|---|");
    let mut meets_goals = true;
    let directory = scratch(&arguments.directory)?;
    let start = |at: usize, name| Group::start(&products[at], &directory.path().join(name), 1, "");
    let mut groups = [start(0, "a")?, start(1, "b")?];
    for (clients, in_flight) in bystander::LOADS {
        let Compared { samples: all, warmups } =
            bystander::measure(&mut groups, (clients, in_flight), lengths)?;
        let medians = column(&all, |b| b.median_ms);
        let goal = (Spread::of(medians[0].iter().copied()).median * 1.25 * 1e3).ceil() / 1e3;
        meets_goals &=
            print_line(&format!("p50 beside {clients} x {in_flight}"), names, &medians, "ms", goal);
        let ratio = Spread::of(medians[0].iter().zip(&medians[1]).map(|(first, second)| first / second));
        println!("| - ratio | | p50 / {} | |", ratio.show());
        print_line("- their sets a second", names, &column(&all, |b| b.rate), "/s", 0.0);
        println!("| - warm-up | {} {} | {} {} | |", names[0], warmups[0], names[1], warmups[1]);
    }
    Ok(meets_goals)
}

/// Measures each side `--scale-pairs` times, each time in a fresh directory. The sides alternate in going
/// first, because each leaves the machine's memory and disk in another state for the next.
fn measure_fresh<T>(
    arguments: &Arguments,
    products: &[Product; 2],
    measure: impl Fn(&Product, &Path) -> anyhow::Result<T>,
) -> anyhow::Result<[Vec<T>; 2]> {
    let mut all = [Vec::new(), Vec::new()];
    for pair in 0..arguments.scale_pairs {
        for at in [pair % 2, 1 - pair % 2] {
            all[at].push(measure(&products[at], scratch(&arguments.directory)?.path())?);
        }
    }
    Ok(all)
}

fn znodes_row(arguments: &Arguments, products: &[Product; 2], names: [&str; 2]) -> anyhow::Result<bool> {
    let all = measure_fresh(arguments, products, |product, directory| {
        scale::nodes(product, directory, arguments.znodes)
    })?;
    println!("\n| {} znodes of 100 bytes | | | goal |\n|---|---|---|---|", arguments.znodes);
    print_line("RSS at start", names, &column(&all, |n| n.empty_mb), "MB", 0.0);
    let mut meets_goals = print_line("RSS when loaded", names, &column(&all, |n| n.loaded_mb), "MB", 360.0);
    meets_goals &= print_line("RSS after restart", names, &column(&all, |n| n.restarted_mb), "MB", 360.0);
    meets_goals &= print_line("restart to first read", names, &column(&all, |n| n.restart_s), "s", 2.5);
    meets_goals &= print_line("loading through one connection", names, &column(&all, |n| n.load_s), "s", 8.0);
    Ok(meets_goals)
}

fn sessions_row(arguments: &Arguments, products: &[Product; 2], names: [&str; 2]) -> anyhow::Result<bool> {
    let all = measure_fresh(arguments, products, |product, directory| {
        scale::sessions(product, directory, arguments.sessions)
    })?;
    println!("\n| {} sessions | | | goal |\n|---|---|---|---|", arguments.sessions);
    let mut meets_goals = true;
    let alone = "set to last event, sessions watch again after it";
    let with_rereads = "set to last event, sessions read and watch again at once";
    let print_events = |label, times: fn(&scale::SessionsResult) -> Spread, goal| {
        let holds = print_line(label, names, &column(&all, |s| times(s).median), "ms", goal);
        print_line("- fastest round", names, &column(&all, |s| times(s).least), "ms", 0.0);
        print_line("- slowest round", names, &column(&all, |s| times(s).most), "ms", 0.0);
        holds
    };
    meets_goals &= print_events(alone, |s| s.events_alone, 300.0);
    meets_goals &= print_events(with_rereads, |s| s.with_rereads, 0.0);
    meets_goals &= print_line("memory per idle session", names, &column(&all, |s| s.idle_kb), "KB", 8.0);
    print_line("sessions opened a second", names, &column(&all, |s| s.connects_per_s), "/s", 0.0);
    show_memory(names, &[column(&all, |s| s.resident_mb[0]), column(&all, |s| s.resident_mb[1])]);
    Ok(meets_goals)
}

/// Starts three servers for each side, and runs `act` on the sides alternately, `--pairs` times.
fn alternate<T>(
    arguments: &Arguments,
    products: &[Product; 2],
    act: impl Fn(&mut Group, usize) -> anyhow::Result<T>,
) -> anyhow::Result<([Vec<T>; 2], Memory)> {
    let directories = [scratch(&arguments.directory)?, scratch(&arguments.directory)?];
    let start = |at: usize| Group::start(&products[at], directories[at].path(), 3, "");
    let (mut groups, mut all) = ([start(0)?, start(1)?], [Vec::new(), Vec::new()]);
    let resident = |[a, b]: &[Group; 2]| anyhow::Ok([vec![a.resident_mb()?], vec![b.resident_mb()?]]);
    let at_start = resident(&groups)?;
    for round in 0..arguments.pairs {
        for (group, all) in groups.iter_mut().zip(&mut all) {
            all.push(act(group, round)?);
        }
    }
    Ok((all, [at_start, resident(&groups)?]))
}

fn leader_kill_row(arguments: &Arguments, products: &[Product; 2], names: [&str; 2]) -> anyhow::Result<bool> {
    let (all, memory) =
        alternate(arguments, products, |group, round| Ok(group.lose_leader(round)?.as_secs_f64() * 1e3))?;
    println!("\n| three servers | | | goal |\n|---|---|---|---|");
    show_memory(names, &memory);
    Ok(print_line("kill -9 of the leader to the first accepted write", names, &all, "ms", 300.0))
}

fn follower_kill_row(
    arguments: &Arguments,
    products: &[Product; 2],
    names: [&str; 2],
) -> anyhow::Result<bool> {
    let (all, memory) = alternate(arguments, products, faults::lose_follower)?;
    println!("\n| three servers, 1000 sets a second through two of them | | | goal |\n|---|---|---|---|");
    print_line(
        "p99 before kill -9 of the third, a follower",
        names,
        &column(&all, |d| d.before_ms),
        "ms",
        0.0,
    );
    print_line("p99 after it", names, &column(&all, |d| d.after_ms), "ms", 0.0);
    show_memory(names, &memory);
    let times = column(&all, |d| d.after_ms / d.before_ms.max(1e-3));
    Ok(print_line("p99 after / p99 before", names, &times, "", 3.0))
}
