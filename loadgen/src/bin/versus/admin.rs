//! The row `admin`: the effect of AdminServer requests on the latency of writes. One server under a steady
//! load is measured alternately with and without those requests.
//!
//! The HTTP client and the HTTP server need CPU time too. So a third variant sends the same requests to a
//! second, idle server. It shows the effect that any neighbour on the machine would have.

use crate::{
    group::Group,
    rows::{Lengths, WARMUP, load, settings_of},
    servers::{Product, Server, free_ports},
    table::Sample,
};
use anyhow::{Context, ensure};
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

pub const REQUESTS_PER_SECOND: f64 = 1000.0;
/// Rounds for each of `--pairs`. A p99 is far noisier than a rate.
const ROUNDS_A_PAIR: usize = 6;

/// Returns the samples of the three variants: without requests for `paths`, with them, and with them sent to
/// the neighbour. Also returns the HTTP responses per second of the second variant.
pub fn measure(
    product: &Product,
    directory: &Path,
    paths: &[String],
    sets_a_second: u32,
    lengths: Lengths,
) -> anyhow::Result<([Vec<Sample>; 3], Vec<f64>)> {
    let ports = free_ports(4)?;
    let start = |name, port, admin_port| {
        let lines = format!(
            "admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin_port}\n"
        );
        Server::start(product, &directory.join(name), port, lines)
    };
    let (server, _neighbour) = (start("a", ports[0], ports[1])?, start("b", ports[2], ports[3])?);
    let hosts = server.hosts.clone();
    let group = Group::standalone(server, hosts);
    let settings = settings_of(&format!("--writes {sets_a_second}/s --poisson --in-flight 100 -c 32"))?;
    let sets = |pair, measure| {
        let sample = load(&settings, &group, pair, WARMUP, measure)?;
        ensure!(sample.unanswered == 0, "{} sets were not answered; see {}", sample.unanswered, group.logs());
        Ok(sample)
    };
    sets(0, lengths.warmup_min.max(WARMUP))?;
    let (mut samples, mut rates) = ([const { Vec::new() }; 3], Vec::new());
    for pair in 1..=ROUNDS_A_PAIR * lengths.pairs {
        // Rotate the order, so that each variant comes first equally often.
        for variant in (pair..pair + 3).map(|variant| variant % 3) {
            let (is_over, port) = (&AtomicBool::new(false), [None, Some(ports[1]), Some(ports[3])][variant]);
            let (sample, rate) = thread::scope(|scope| {
                let requester = port.map(|port| scope.spawn(move || request_until(port, paths, is_over)));
                let sample = sets(pair, lengths.measure);
                is_over.store(true, Relaxed);
                (sample, requester.map(|requester| requester.join().expect("who asks does not panic")))
            });
            samples[variant].push(sample?);
            rates.extend(rate.transpose()?.filter(|_| variant == 1));
        }
    }
    Ok((samples, rates))
}

/// Requests `paths` in turn at a fixed rate, and catches up when it is late. Returns the responses per
/// second.
fn request_until(port: u16, paths: &[String], is_over: &AtomicBool) -> anyhow::Result<f64> {
    let socket = TcpStream::connect(("127.0.0.1", port)).context("the AdminServer cannot be reached")?;
    socket.set_read_timeout(Some(Duration::from_secs(20)))?;
    let mut answers = BufReader::with_capacity(64 << 10, &socket);
    let (began, mut answered) = (Instant::now(), 0.0);
    for path in paths.iter().cycle().take_while(|_| !is_over.load(Relaxed)) {
        thread::sleep(
            Duration::from_secs_f64(answered / REQUESTS_PER_SECOND).saturating_sub(began.elapsed()),
        );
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
