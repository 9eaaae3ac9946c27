//! Starts servers for the rows with TLS. Both products get TLS 1.3, AES-128-GCM, keys on P-256, and client
//! certificates.

use crate::{
    group::Group,
    servers::{Product, Server, free_ports},
};
use anyhow::{Context, ensure};
use loadgen::connection::{access::AccessArgs, client::Client, hosts::Hosts};
use std::{
    fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

/// How much later than its plain port a server may open the secure one.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Makes certificates in `directory`, and starts a server with them.
pub fn start(product: &Product, directory: &Path) -> anyhow::Result<Group> {
    let ports = free_ports(2)?;
    let (lines, hosts) = configure(directory, &ports[1..])?;
    let server = Server::start(product, &std::path::absolute(directory)?, ports[0], lines.concat())?;
    wait(&hosts)?;
    Ok(Group::standalone(server, hosts))
}

/// Restarts a group with secure client ports. Its later loads send one TLS record for each message.
pub fn restart(group: &mut Group, directory: &Path) -> anyhow::Result<()> {
    let (lines, mut hosts) = configure(directory, &free_ports(group.hosts.list.len())?)?;
    hosts.list.iter_mut().for_each(|host| host.access.use_record_per_message());
    group.restart(&lines)?;
    group.hosts = hosts;
    wait(&group.hosts)
}

/// Creates certificates. Returns the lines of `zoo.cfg` for each secure port, and the hosts for clients.
fn configure(directory: &Path, ports: &[u16]) -> anyhow::Result<(Vec<String>, Hosts)> {
    fs::create_dir_all(directory)?;
    let directory = &std::path::absolute(directory)?;
    create_certificate(directory, "ca", "")?;
    create_certificate(
        directory,
        "own",
        "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false -addext subjectAltName=IP:127.0.0.1",
    )?;
    let (authority, own) = (directory.join("ca.crt"), directory.join("own.pem"));
    fs::write(&own, [fs::read(directory.join("own.key"))?, fs::read(directory.join("own.crt"))?].concat())?;
    let lines = ports.iter().map(|port| {
        format!(
            "secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
         ssl.keyStore.location={}\nssl.trustStore.location={}\nssl.trustStore.type=PEM\n\
         ssl.protocol=TLSv1.3\nssl.ciphersuites=TLS_AES_128_GCM_SHA256\n",
            own.display(),
            authority.display()
        )
    });
    let lines = lines.collect();
    let options =
        AccessArgs { tls: true, tls_ca: Some(authority), tls_cert: Some(own), ..AccessArgs::default() };
    let hosts: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    Ok((lines, Hosts::parse(&hosts.join(","))?.secured(&options)?))
}

fn wait(hosts: &Hosts) -> anyhow::Result<()> {
    for host in &hosts.list {
        let began = Instant::now();
        while let Err(error) = Client::connect(host, 30_000).map(Client::close) {
            ensure!(began.elapsed() < TIMEOUT, error);
            thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}

/// Creates `NAME.key` and `NAME.crt` with openssl.
fn create_certificate(directory: &Path, name: &str, extra_arguments: &str) -> anyhow::Result<()> {
    let words = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={name} -keyout {name}.key \
         -out {name}.crt {extra_arguments}"
    );
    let output = Command::new("openssl").args(words.split_whitespace()).current_dir(directory).output();
    let output = output.context("cannot make certificates; run: apt-get install openssl")?;
    ensure!(output.status.success(), "openssl {words}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
