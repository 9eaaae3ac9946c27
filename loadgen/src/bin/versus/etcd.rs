//! etcd as a side of a comparison. `benches/etcd/build` builds the server and `etcd-load`, which uses etcd's own client.

use crate::{
    group::Group,
    servers::{ANSWER_TIMEOUT, ServerConfig},
    table::Sample,
};
use anyhow::{Context, bail, ensure};
use loadgen::{
    measure::process,
    run::Settings,
    workload::{mix::Pace, operation::Operation},
};
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

/// The programs in the directory of `--etcd`.
pub const PROGRAMS: [&str; 2] = [SERVER, GENERATOR];
const SERVER: &str = "etcd";
const GENERATOR: &str = "etcd-load";

/// A member with etcd's defaults, which flush the log on a quorum before a put is answered.
pub fn command(programs: &Path, config: &ServerConfig) -> anyhow::Result<Command> {
    let member = config.member.as_ref().context("etcd runs only as three servers")?;
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let cluster: Vec<String> =
        (1..).zip(&member.peer_ports).map(|(id, [port, _])| format!("{id}={}", url(*port))).collect();
    let (client, peer) = (url(config.port), url(member.peer_ports[usize::from(member.id) - 1][0]));
    let mut command = Command::new(programs.join(SERVER));
    command
        .args(["--name", &member.id.to_string(), "--data-dir", "data"])
        .args(["--initial-cluster", &cluster.join(",")])
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        // A saturated server would otherwise spend CPU time on a warning for each slow request.
        .args(["--log-level", "error"]);
    Ok(command)
}

/// Whether the member has a leader and serves reads.
pub fn is_healthy(port: u16) -> io::Result<bool> {
    let (mut socket, mut status) = (TcpStream::connect(("127.0.0.1", port))?, [0; 12]);
    socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    socket.write_all(b"GET /health HTTP/1.0\r\n\r\n")?;
    socket.read_exact(&mut status)?;
    Ok(status.ends_with(b" 200"))
}

/// One measurement with the sizes and the concurrency of `settings`, which must be a closed loop of only sets or only gets.
pub fn load(
    programs: &Path,
    settings: &Settings,
    group: &Group,
    warmup: Duration,
    measure: Duration,
) -> anyhow::Result<Sample> {
    let plan = &settings.plan;
    let Pace::Closed { in_flight, .. } = plan.pace else { bail!("{GENERATOR} has no open loop") };
    let hosts: Vec<&str> = group.hosts.list.iter().map(|host| host.name.as_str()).collect();
    let (gets, before_mb) = (plan.pace.has(Operation::Get), group.resident_mb()?);
    let mut child = Command::new(programs.join(GENERATOR))
        .args([format!("-hosts={}", hosts.join(",")), format!("-gets={gets}")])
        .args([format!("-connections={}", plan.connections), format!("-in-flight={in_flight}")])
        .args([format!("-keys={}", plan.keys.count), format!("-value={}", plan.values.most)])
        .args([format!("-warmup={}ns", warmup.as_nanos()), format!("-duration={}ns", measure.as_nanos())])
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start {GENERATOR}"))?;
    let lines: Vec<_> = BufReader::new(child.stdout.take().expect("piped"))
        .lines()
        .map(|line| anyhow::Ok((line?, [group.cpu()?, process::usage(child.id())?.cpu])))
        .collect();
    let status = child.wait()?;
    ensure!(status.success(), "{GENERATOR} ended with {status}; see {}", group.logs());
    let lines = lines.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    // The generator prints a line at the start of the measurement, one at its end, and then the result.
    let [(_, begin), (_, end), (result, _)] = &lines[..] else { bail!("{GENERATOR} printed {lines:?}") };
    let sample = sample_of(result, [0, 1].map(|at| end[at] - begin[at]), measure)?;
    Ok(Sample { resident_mb: [before_mb, group.resident_mb()?], ..sample })
}

/// Builds a sample from the generator's last line, and the CPU times of the servers and of the generator.
fn sample_of(result: &str, [cpu_ns, client_cpu_ns]: [u64; 2], measure: Duration) -> anyhow::Result<Sample> {
    let numbers = result.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>();
    let Ok(&[count, p50, p99, p999, max]) = numbers.as_deref() else {
        bail!("{GENERATOR} printed {result:?}")
    };
    let [p50_ms, p99_ms, p999_ms, max_ms] = [p50, p99, p999, max].map(|nanos| nanos / 1e6);
    let [cpu_us, client_cpu_us] = [cpu_ns, client_cpu_ns].map(|nanos| nanos as f64 / 1e3 / count);
    let rate = count / measure.as_secs_f64();
    Ok(Sample { rate, cpu_us, cpu_ns, p50_ms, p99_ms, p999_ms, max_ms, client_cpu_us, ..Sample::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: etcd's figures have other units than zkfast's.
    #[test]
    fn sample_has_the_units_of_the_table() {
        let parse = |result| sample_of(result, [50_000_000, 20_000_000], Duration::from_secs(2));
        let sample = parse("1000 1000000 3000000 4000000 5000000").unwrap();
        assert_eq!(
            [sample.rate, sample.cpu_us, sample.client_cpu_us, sample.p99_ms],
            [500.0, 50.0, 20.0, 3.0]
        );
        assert!(parse("1000 1").is_err());
    }
}
