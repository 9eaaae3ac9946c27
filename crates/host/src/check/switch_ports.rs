//! Compares the sockets on which Apache listens with those that zkfast would open.

use std::net::SocketAddr;

use super::apache_process::overlap;
use crate::launch::{address, options::ServeOptions};
use crate::switch::{SwitchChange, SwitchFix, SwitchRisk, SwitchSide};
use zkfast_config::{
    HttpAddress,
    keys::{admin, member},
};

/// The kernel's default start of `ip_local_port_range`.
const EPHEMERAL_PORT_MIN: u16 = 32_768;

/// The line that keeps the AdminServer of both servers on this host.
const LOCAL_ADMIN: &str = "admin.serverAddress=127.0.0.1";

/// What zkfast serves on a port.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    Clients,
    SecureClients,
    /// `is_asked_for` is true with an explicit `admin.enableServer`, or an explicit loopback address.
    Admin {
        is_asked_for: bool,
    },
    Metrics,
}

impl Service {
    /// Its name, and the key of its address.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Clients => ("client port", "clientPortAddress"),
            Self::SecureClients => ("TLS client port", "secureClientPortAddress"),
            Self::Admin { .. } => ("AdminServer", admin::HOST.name),
            Self::Metrics => ("metrics provider", admin::METRICS_HOST.name),
        }
    }
}

/// The changes if a server with `options` and the settings `own` replaces one with these `listeners`.
pub(super) fn changes(
    listeners: &[SocketAddr],
    options: &ServeOptions,
    own: &SwitchSide,
) -> Vec<SwitchChange> {
    if listeners.is_empty() {
        let what = "Apache's ports were not checked: no listening socket of its process is visible";
        return vec![SwitchChange::advised(SwitchRisk::Behaviour, what, "")];
    }
    let cfg = &options.cfg;
    let http = |wanted: Option<&HttpAddress>| address::of_http(&cfg.listen, wanted?).ok();
    let admin_address = http(cfg.admin.server.as_ref());
    let is_local = admin_address.is_some_and(|address| address.ip().is_loopback());
    let is_asked_for =
        own.text(admin::ENABLED.name).is_some() || is_local && own.text(admin::HOST.name).is_some();
    let services: Vec<_> = [
        (Service::Clients, options.client_address),
        (Service::SecureClients, options.secure_address),
        (Service::Admin { is_asked_for }, admin_address),
        (Service::Metrics, http(cfg.admin.metrics.as_ref())),
        (Service::Metrics, http(cfg.admin.secure_metrics.as_ref().map(|metrics| &metrics.address))),
    ]
    .into_iter()
    .filter_map(|(service, address)| Some((service, address.filter(|address| address.port() != 0)?)))
    .collect();
    // The ports between servers depend on the role. Their settings are compared instead.
    let lines = cfg.ensemble.members.iter().flat_map(|line| &line.addresses);
    let mut quorum_ports: Vec<u16> = lines.flat_map(|peer| [peer.quorum_port, peer.election_port]).collect();
    quorum_ports
        .extend(own.text(member::OBSERVER_MASTER_PORT.name).and_then(|port| port.parse::<u16>().ok()));
    let range = zkfast_procfs::sysctl("net/ipv4/ip_local_port_range").unwrap_or_default();
    let ephemeral_min = range.split_whitespace().next().and_then(|port| port.parse::<u16>().ok());
    // Local JMX, which Apache's scripts enable, listens on a port that the kernel chooses. If the kernel may
    // choose almost any port, a needless warning is better than a missing one.
    let ephemeral_min = ephemeral_min.unwrap_or(EPHEMERAL_PORT_MIN).max(10_000);
    compare(listeners, &services, |port| port >= ephemeral_min || quorum_ports.contains(&port))
}

fn compare(
    listeners: &[SocketAddr],
    services: &[(Service, SocketAddr)],
    is_skipped: impl Fn(u16) -> bool,
) -> Vec<SwitchChange> {
    let mut changes = Vec::new();
    for &(service, own) in services {
        let on_port = listeners.iter().filter(|apache| apache.port() == own.port());
        changes.extend(match on_port.max_by_key(|apache| overlap(**apache, own)) {
            Some(apache) => changed_address(service, *apache, own),
            None => new_port(service, own),
        });
    }
    let is_kept = |port: u16| is_skipped(port) || services.iter().any(|(_, own)| own.port() == port);
    for apache in listeners.iter().filter(|apache| !is_kept(apache.port())) {
        let what = format!("Apache listens on {apache}, but zkfast would not");
        let advice =
            "Find out what connects to this port. For JMX or a metrics agent, see docs/monitoring.md.";
        changes.push(SwitchChange::advised(SwitchRisk::Behaviour, what, advice));
    }
    changes
}

/// The change for a port that both servers have.
fn changed_address(service: Service, apache: SocketAddr, own: SocketAddr) -> Option<SwitchChange> {
    let (name, key) = service.names();
    let (old, new) = (apache.ip(), own.ip().to_canonical());
    if old == new || old.is_unspecified() && new.is_unspecified() {
        return None;
    }
    let what = format!("Apache listens on {apache}, but zkfast's {name} would listen on {own}");
    if !old.is_unspecified() && !new.is_loopback() {
        let (what, fix) =
            (what + ", so new hosts could connect", SwitchFix::ConfigLine(format!("{key}={old}")));
        return Some(SwitchChange { risk: SwitchRisk::AccessOrData, what, fix });
    }
    let old = if old.is_unspecified() { "0.0.0.0".to_owned() } else { old.to_string() };
    let what = what + ", so clients and probes of another address would fail";
    Some(SwitchChange::advised(
        SwitchRisk::Behaviour,
        what,
        format!("If they need this port, set {key}={old}."),
    ))
}

/// The change for a port that only zkfast has.
fn new_port(service: Service, own: SocketAddr) -> Option<SwitchChange> {
    let what = format!("zkfast would open its {} on {own}, where Apache does not listen", service.names().0);
    let risk = if own.ip().is_loopback() { SwitchRisk::Behaviour } else { SwitchRisk::AccessOrData };
    match service {
        // The operator has configured these ports explicitly, for example to replace a metrics agent.
        Service::Admin { is_asked_for: true } | Service::Metrics => None,
        // On loopback, the AdminServer gives local users no more access than the client port does.
        Service::Admin { .. } if own.ip().is_loopback() => None,
        // The fix does not set admin.enableServer: false would stop backups, and true would open Apache's
        // AdminServer to all hosts.
        Service::Admin { is_asked_for: false } => {
            Some(SwitchChange { risk, what, fix: SwitchFix::ConfigLine(LOCAL_ADMIN.to_owned()) })
        }
        Service::Clients | Service::SecureClients => {
            Some(SwitchChange::advised(risk, what, "Use Apache's ports for the switch."))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a remote probe of port 8080 fails after the switch, or a port opens to new hosts.
    #[test]
    fn each_difference_in_ports_is_reported() {
        use SwitchRisk::{AccessOrData, Behaviour};
        let admin = Service::Admin { is_asked_for: false };
        for (apache, service, own, expected) in [
            ("0.0.0.0:2181 [::]:40000", Service::Clients, "[::]:2181", None),
            (
                "127.0.0.1:2181",
                Service::Clients,
                "[::]:2181",
                Some((AccessOrData, "clientPortAddress=127.0.0.1")),
            ),
            (
                "[::]:2181 [::]:7071",
                Service::Clients,
                "[::]:2181",
                Some((Behaviour, "[::]:7071, but zkfast would not")),
            ),
            (
                "[::]:40000",
                Service::Clients,
                "[::]:2181",
                Some((AccessOrData, "where Apache does not listen")),
            ),
            ("[::]:8080", admin, "127.0.0.1:8080", Some((Behaviour, "set admin.serverAddress=0.0.0.0"))),
            ("[::]:40000", admin, "127.0.0.1:8080", None),
            ("[::]:40000", admin, "[::]:8080", Some((AccessOrData, LOCAL_ADMIN))),
            ("[::]:40000", Service::Admin { is_asked_for: true }, "127.0.0.1:8080", None),
            ("[::]:7071", Service::Metrics, "[::]:7071", None),
        ] {
            let listeners: Vec<SocketAddr> =
                apache.split(' ').map(|text| text.parse().expect(text)).collect();
            let changes = compare(&listeners, &[(service, own.parse().expect(own))], |port| port == 40_000);
            let is_right = match (&changes[..], expected) {
                ([], None) => true,
                ([one], Some((risk, words))) => one.risk == risk && format!("{one:?}").contains(words),
                _ => false,
            };
            assert!(is_right, "{apache} and {own}: {changes:?}");
        }
    }
}
