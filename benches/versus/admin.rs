//! What requests to the AdminServer do to writes: one server under a steady load, by turns without them and with them.

use crate::{
    group::Group,
    rows::{Lengths, WARMUP, load},
    servers::{Make, Server, free_ports},
    table::Sample,
};
use anyhow::{Context, anyhow, ensure};
use loadgen::mix::{Pace, Stream, mix};
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

/// Sets a second: enough for a p99 in each second, and far from what the server can do.
pub const SETS: f64 = 5000.0;
/// Requests over HTTP a second.
pub const REQUESTS: f64 = 1000.0;

/// The samples without and with requests for `paths`, one after the other; and how many of these were answered a second.
///
/// # Errors
/// If the server has no AdminServer, or answers with another status than 200.
pub fn measure(
    make: &Make,
    directory: &Path,
    paths: &[String],
    lengths: Lengths,
) -> anyhow::Result<([Vec<Sample>; 2], Vec<f64>)> {
    let ports = free_ports(2)?;
    let lines =
        format!("admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={}\n", ports[1]);
    let server = Server::start_with(make, directory, ports[0], lines)?;
    let hosts = server.hosts.clone();
    let group = Group::of(server, hosts);
    let sets = |pair, measure| {
        let streams = vec![Stream { rate: SETS, mix: mix("set").map_err(anyhow::Error::msg)? }];
        load(Pace::Open { streams, poisson: true, in_flight_limit: 100 }, 32, &group, pair, WARMUP, measure)
    };
    sets(0, lengths.first_warmup.max(WARMUP))?;
    let (mut without, mut with, mut rates) = (Vec::new(), Vec::new(), Vec::new());
    for pair in 1..=lengths.pairs {
        without.push(sets(pair, lengths.measure)?);
        let is_over = AtomicBool::new(false);
        let (sample, rate) = thread::scope(|scope| {
            let asking = scope.spawn(|| ask(ports[1], paths, &is_over));
            let sample = sets(pair, lengths.measure);
            is_over.store(true, Relaxed);
            (sample, asking.join())
        });
        with.push(sample?);
        rates.push(rate.map_err(|_| anyhow!("the thread that asks over HTTP panicked"))??);
    }
    Ok(([without, with], rates))
}

/// Asks by a schedule, and catches up when it is late. Answers a second.
fn ask(port: u16, paths: &[String], is_over: &AtomicBool) -> anyhow::Result<f64> {
    let socket = TcpStream::connect(("127.0.0.1", port)).context("the AdminServer cannot be reached")?;
    socket.set_read_timeout(Some(Duration::from_secs(20)))?;
    let mut answers = BufReader::with_capacity(64 << 10, &socket);
    let (began, mut answered) = (Instant::now(), 0.0);
    for path in paths.iter().cycle().take_while(|_| !is_over.load(Relaxed)) {
        thread::sleep(Duration::from_secs_f64(answered / REQUESTS).saturating_sub(began.elapsed()));
        (&socket).write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes())?;
        let head = answers.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
        let head = head.collect::<io::Result<Vec<String>>>()?;
        ensure!(
            head.first().is_some_and(|line| line.contains(" 200 ")),
            "{path} of --admin-paths is answered with {head:?}"
        );
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        io::copy(&mut answers.by_ref().take(length.context("an answer has no length")?), &mut io::sink())?;
        answered += 1.0;
    }
    Ok(answered / began.elapsed().as_secs_f64())
}
