//! Checks of the `server` lines against this host: which line is its own, what the names resolve to, its ports, and the peers.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use super::{certificates, diagnosis::Diagnosis};
use crate::{
    launch::{address, options::ServeOptions},
    parallel::in_parallel,
    status::cluster,
    text::shell_word,
};
use zkfast_config::{
    Config, ConfigError, Member, PeerAddress, StartError,
    ensemble::HostPort,
    my_id,
    zoo_cfg::{EXTENDED_TYPES_IDS, ip_literal},
};
use zkfast_tls::quorum::security::LinkSecurity;

/// The topic of a peer whose host replies, but which does not run. That is normal before the first start.
pub const PEER_DOWN: &str = "peer down";

/// How long a peer has to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The addresses of the hosts in the `server` lines. A name that does not resolve has an empty list. A name
/// whose lookup timed out has no entry.
pub(super) struct Hosts(BTreeMap<String, Vec<SocketAddr>>);

impl Hosts {
    /// Looks all names up at once.
    pub(super) fn resolve(cfg: &Config, timeout: Duration) -> Self {
        let deadline = Instant::now() + timeout;
        let (sender, receiver) = mpsc::channel();
        let mut found = BTreeMap::new();
        for host in peer_addresses(cfg).map(|(_, address)| address.host.clone()) {
            if let Some(address) = ip_literal(&host) {
                found.insert(host, vec![SocketAddr::new(address, 0)]);
                continue;
            }
            let sender = sender.clone();
            // If the thread cannot be spawned, the name is not checked.
            let _ = thread::Builder::new().name("lookup".to_owned()).spawn(move || {
                let addresses = address::look_up(&host, 0).unwrap_or_default();
                let _ = sender.send((host, addresses));
            });
        }
        drop(sender);
        let next = || receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok();
        found.extend(std::iter::from_fn(next));
        Self(found)
    }

    fn resolved(&self, address: &PeerAddress) -> &[SocketAddr] {
        self.0.get(&address.host).map_or(&[], Vec::as_slice)
    }

    fn is_local(&self, member: &Member) -> bool {
        member.addresses.iter().flat_map(|address| self.resolved(address)).any(is_own_address)
    }

    /// The one line that names this host, if there is exactly one.
    fn only_line_here<'a>(&self, cfg: &'a Config) -> Option<&'a Member> {
        let mut here = members(cfg).filter(|member| self.is_local(member));
        here.next().filter(|_| here.next().is_none())
    }

    /// The command that writes the right `myid`.
    fn myid_fix(&self, cfg: &Config) -> Option<String> {
        let id = self.only_line_here(cfg)?.id;
        let path = cfg.data_dir.display().to_string();
        if !cfg.data_dir.is_dir() && (path.contains(" #") || path.starts_with(['"', '\''])) {
            return Some("Remove the comment or the quotes from the dataDir line.".to_owned());
        }
        let dir = shell_word(&path);
        let make = if cfg.data_dir.is_dir() { String::new() } else { format!("mkdir -p {dir} && ") };
        Some(format!("This host is server.{id}. Run: {make}echo {id} > {dir}/myid"))
    }

    /// If `myid` is the cause of the refusal, adds the id that this host should have.
    pub(super) fn with_myid_fix(&self, cfg: &Config, refusal: Diagnosis) -> Diagnosis {
        let is_wrong = match my_id::read(&cfg.data_dir) {
            Ok(Some(id)) if cfg.tree.extended_types && !EXTENDED_TYPES_IDS.contains(&id.0) => true,
            Ok(Some(id)) if cfg.ensemble.member(id).is_some() => return refusal,
            _ if !cfg.is_distributed() => return refusal,
            // A file that cannot be read may hold the right id.
            Err(ConfigError { line: None, .. }) => false,
            Ok(_) | Err(_) => true,
        };
        let fix = self.myid_fix(cfg).filter(|_| is_wrong && !cfg.tree.extended_types);
        Diagnosis { topic: "myid", fix: fix.unwrap_or(refusal.fix), ..refusal }
    }

    /// Whether the line that `myid` selects names this host.
    pub(super) fn check_myid(&self, cfg: &Config) -> Option<Diagnosis> {
        let own = own_line(cfg)?;
        let (id, host) = (own.id, &own.addresses[0].host);
        if self.is_local(own) {
            return Some(Diagnosis::ok("myid", format!("{id}: {host} is this host")));
        }
        let address = self.resolved(&own.addresses[0]).first()?.ip();
        let host = if ip_literal(host).is_some() { host.clone() } else { format!("{host} ({address})") };
        let what = format!("myid says {id}, but server.{id} is {host}, which is no address of this host");
        Some(match (self.myid_fix(cfg), cfg.member.listens_on_all) {
            (Some(fix), false) => Diagnosis::error("myid", what, fix),
            (Some(fix), true) => Diagnosis::warning("myid", what, fix),
            (None, true) => {
                let what = format!("{id}: {host} is taken to lead here (quorumListenOnAllIPs)");
                Diagnosis::unknown(
                    "myid",
                    what,
                    "Make sure that the other members reach this host at that address.",
                )
            }
            (None, false) => Diagnosis::error(
                "myid",
                what,
                "Correct myid or that line. If the address leads here through NAT, add quorumListenOnAllIPs=true.",
            ),
        })
    }

    /// The findings for names that do not resolve, or that resolve to a loopback address.
    pub(super) fn check_names(&self, cfg: &Config) -> Vec<Diagnosis> {
        let mut findings = self.check_loopback(cfg);
        for (member, address) in peer_addresses(cfg).filter(|(_, address)| self.resolved(address).is_empty())
        {
            let what = format!("{} of server.{} does not resolve", address.host, member.id);
            let fix = format!("Correct the name, or add {} to DNS or to /etc/hosts.", address.host);
            findings.push(match cfg.server_id == Some(member.id) && !cfg.member.listens_on_all {
                true => Diagnosis::error("host names", what + ", so this server cannot open its ports", fix),
                false => Diagnosis::warning("host names", what, fix),
            });
        }
        findings
    }

    /// The findings for loopback hosts in an ensemble that has members on other hosts.
    pub(super) fn check_loopback(&self, cfg: &Config) -> Vec<Diagnosis> {
        let is_elsewhere = |address: &SocketAddr| !address.ip().is_loopback() && !is_own_address(address);
        if !peer_addresses(cfg).any(|(_, address)| self.resolved(address).iter().any(is_elsewhere)) {
            return Vec::new();
        }
        let finding = |(&Member { id, .. }, address): (&Member, &PeerAddress)| {
            // The server binds the first address that it can.
            let ip = self.resolved(address).first().map(SocketAddr::ip).filter(IpAddr::is_loopback)?;
            let host = &address.host;
            let (what, fix) = match ip_literal(host).is_some() || host == "localhost" {
                true => (
                    format!("server.{id} is {host}, a loopback address"),
                    format!("Write its real address in server.{id}"),
                ),
                false => (
                    format!("{host} of server.{id} resolves to the loopback address {ip}"),
                    format!("In /etc/hosts, replace {ip} with the real address of {host}"),
                ),
            };
            if cfg.server_id != Some(id) {
                return Some(Diagnosis::warning(
                    "host names",
                    what + ", which leads to this host",
                    fix + ".",
                ));
            }
            (!cfg.member.listens_on_all).then(|| {
                let what = format!("{what}, so this server listens where the others cannot reach it");
                Diagnosis::error("host names", what, fix + ", or add quorumListenOnAllIPs=true.")
            })
        };
        peer_addresses(cfg).filter_map(finding).collect()
    }

    /// Whether all voters resolve, no two to the same address, and at most one to this host.
    pub(super) fn are_voters_apart(&self, cfg: &Config) -> bool {
        let mut owners = BTreeMap::new();
        cfg.ensemble.voters().filter(|voter| self.is_local(voter)).count() <= 1
            && cfg.ensemble.voters().all(|voter| {
                let mut found = voter.addresses.iter().flat_map(|address| self.resolved(address)).peekable();
                found.peek().is_some()
                    && found.all(|address| *owners.entry(address).or_insert(voter.id) == voter.id)
            })
    }

    /// A warning if a voter's client ports are all on loopback, although the ensemble has members on other
    /// hosts. An observer often serves only its own host on purpose.
    pub(super) fn unreachable_client_port(&self, options: &ServeOptions) -> Option<Diagnosis> {
        members(&options.cfg).find(|member| !self.is_local(member) && !cluster::is_observer(&options.cfg))?;
        let ports = options.client_address.iter().chain(&options.secure_address);
        let address = ports.min_by_key(|address| address.ip().is_loopback())?;
        address.ip().is_loopback().then(|| {
            Diagnosis::warning(
                "ports",
                format!("the ensemble has members on other hosts, but only this host can reach the client port {address}"),
                "Remove the loopback address from clientPortAddress, secureClientPortAddress or this server's line.",
            )
        })
    }

    /// Whether the server's ports are free. `running` is the PID of the server if it is running, and so holds the ports.
    pub(super) fn check_ports(&self, options: &ServeOptions, running: Option<i32>) -> Vec<Diagnosis> {
        if let Some(pid) = running {
            return vec![Diagnosis::ok("ports", format!("not tried: the server runs as process {pid}"))];
        }
        let cfg = &options.cfg;
        let (mut findings, held) = (Vec::new(), RefCell::new(Vec::new()));
        // The sockets stay bound until the check ends, so that a port used in two settings is detected.
        let bind = |address: SocketAddr| {
            address::listen(address, 1).map(|listener| held.borrow_mut().push((address.port(), listener)))
        };
        for (address, is_secure) in [(options.client_address, false), (options.secure_address, true)] {
            let Some(address) = address else { continue };
            let refused = bind(address).err().map(|error| StartError::listen(address, is_secure, error));
            findings.extend(refused.map(|error| Diagnosis::refusal("ports", error)));
        }
        let bind_failure = |what: &str, address: SocketAddr, error, setting: &str| {
            let port = address.port();
            if held.borrow().iter().any(|(own, _)| *own == port) {
                return (
                    format!("port {port}, the {what}, is also another port of this server"),
                    format!("Choose another port in {setting}."),
                );
            }
            (
                format!("cannot listen on {address}, the {what}: {}", cluster::reason(&error)),
                format!(
                    "Find the process with: ss -ltnp 'sport = :{port}'. Stop it, or choose another port in {setting}."
                ),
            )
        };
        for own in own_line(cfg).into_iter().flat_map(|own| &own.addresses) {
            let here = self.resolved(own).iter().copied().find(is_own_address);
            let everywhere = cfg.member.listens_on_all.then(|| SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
            let Some(mut address) = everywhere.or(here) else { continue };
            for (what, port) in [("quorum port", own.quorum_port), ("election port", own.election_port)] {
                address.set_port(port);
                if let Err(error) = bind(address) {
                    let (what, fix) = bind_failure(what, address, error, "the server lines of all members");
                    findings.push(Diagnosis::error("ports", what, fix));
                }
            }
        }
        let secure_metrics = cfg.admin.secure_metrics.as_ref().map(|metrics| metrics.address.clone());
        let http = [
            (&cfg.admin.server, "AdminServer", "admin.serverPort"),
            (&cfg.admin.metrics, "metrics provider", "metricsProvider.httpPort"),
            (&secure_metrics, "metrics provider", "metricsProvider.httpsPort"),
        ];
        for (wanted, name, key) in http {
            let Some(wanted) = wanted else { continue };
            let (what, fix) = match address::of_http(&cfg.listen, wanted) {
                Ok(address) => match bind(address) {
                    Ok(()) => continue,
                    Err(error) => bind_failure(&format!("port of the {name}"), address, error, key),
                },
                Err(reason) => (reason, format!("Correct the address of the {name}.")),
            };
            findings.push(Diagnosis::warning("ports", what + "; the server would run without it", fix));
        }
        if findings.is_empty() {
            let ports: Vec<_> = held.borrow().iter().map(|(port, _)| port.to_string()).collect();
            findings.push(Diagnosis::ok("ports", format!("free: {}", ports.join(", "))));
        }
        findings
    }

    /// Connects to both ports of every other member, all at once.
    pub(super) fn check_peers(&self, cfg: &Config, security: &LinkSecurity) -> Vec<Diagnosis> {
        let Some(own) = own_line(cfg).filter(|own| self.is_local(own) || cfg.member.listens_on_all) else {
            return Vec::new();
        };
        let others = peer_addresses(cfg).filter(|(member, _)| member.id != own.id);
        let resolved = others.filter(|(_, address)| !self.resolved(address).is_empty());
        in_parallel(resolved, |(member, address)| connect_to_peer(member, address, security))
    }
}

fn connect_to_peer(member: &Member, address: &PeerAddress, security: &LinkSecurity) -> Diagnosis {
    let (id, host) = (member.id, &address.host);
    let mut is_listening = true;
    for (name, port) in [("election", address.election_port), ("quorum", address.quorum_port)] {
        match cluster::connect(&HostPort { host: host.clone(), port }, Instant::now() + CONNECT_TIMEOUT) {
            Ok(socket) if name == "election" => {
                if let Some(refusal) = certificates::handshake(security, socket, member) {
                    return refusal;
                }
            }
            Ok(_) => {}
            // Apache opens its quorum port only while it leads.
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => is_listening &= name == "quorum",
            Err(error) => {
                return Diagnosis::warning(
                    "network",
                    format!(
                        "server.{id} cannot be reached on its {name} port {port} at {host}: {}",
                        cluster::reason(&error)
                    ),
                    format!(
                        "Check that the host is up and has a route, and open ports {} and {} in the firewalls between the members.",
                        address.quorum_port, address.election_port
                    ),
                );
            }
        }
    }
    if is_listening {
        return Diagnosis::ok("network", format!("server.{id} accepts connections at {host}"));
    }
    Diagnosis::warning(
        PEER_DOWN,
        format!("server.{id} does not listen on its election port {} at {host}", address.election_port),
        "Start it. If it runs, run zkfast check there: it may listen on another address.",
    )
}

/// The members, unless the server is standalone: it then uses no `server` line.
fn members(cfg: &Config) -> impl Iterator<Item = &Member> {
    cfg.ensemble.members.iter().filter(|_| cfg.is_distributed())
}

/// Each address in the `server` lines, with its member.
fn peer_addresses(cfg: &Config) -> impl Iterator<Item = (&Member, &PeerAddress)> {
    members(cfg).flat_map(|member| member.addresses.iter().map(move |address| (member, address)))
}

/// Only an address of this host can be bound.
fn is_own_address(address: &SocketAddr) -> bool {
    UdpSocket::bind(address).is_ok()
}

fn own_line(cfg: &Config) -> Option<&Member> {
    members(cfg).find(|member| Some(member.id) == cfg.server_id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launch::arguments::Arguments;
    use zkfast_config::JavaFlags;

    /// Danger: the operator is advised to open the port of an observer that only tests zkfast, and that has
    /// all data and no TLS.
    #[test]
    fn loopback_client_port_is_reported_only_for_a_voter() {
        for (role, is_reported) in [("participant", true), ("observer", false)] {
            let home = tempfile::tempdir().expect("a directory");
            let (path, data) = (home.path().join("zoo.cfg"), home.path().display());
            let lines = format!("server.1=a:1:2\nserver.2=b:1:2\nserver.3=127.0.0.1:1:2:{role};127.0.0.1:9");
            std::fs::write(&path, format!("dataDir={data}\ninitLimit=5\nsyncLimit=2\n{lines}"))
                .expect("a file");
            std::fs::write(home.path().join("myid"), "3").expect("a file");
            let cfg = Config::load(&path, &JavaFlags::default(), None).expect("a member");
            let options = ServeOptions::of(&Arguments::default(), cfg).expect("options");
            let finding = Hosts(BTreeMap::new()).unreachable_client_port(&options);
            assert_eq!(finding.is_some(), is_reported, "{role}");
        }
    }
}
