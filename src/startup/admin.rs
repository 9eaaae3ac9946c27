//! Opens the HTTP ports of the AdminServer and the metrics, and connects them to the cores.

use crate::{
    admin::{Admin, AdminSetup, HttpPort, HttpSecurity, Identify, Offer, random_secret, start},
    clients::{ClientInbox, digest_identities},
    metrics::MetricsRegistry,
    runtime::{inquiry::Inquiry, lanes::Doorbell},
};
use std::{
    env,
    io::{self, IsTerminal, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::Arc,
};
use subtle::ConstantTimeEq;
use zkfast_config::{Config, HttpAddress, admin::Https};
use zkfast_host::{
    admin::local_login::{self, LocalLogin},
    launch::address,
};
use zkfast_tls::{Credentials, admin::credentials};
use zkfast_wire::Id;

/// Set in the environment of a server that restarts after the command `restore`.
pub(super) const RESTORED: &str = "ZKFAST_RESTORED";

/// Starts the configured HTTP listeners. A failure is logged, and does not affect ZooKeeper clients.
/// `is_embedded` means that the process and its terminal belong to another program.
pub(super) fn serve_http(cfg: &Config, setup: AdminSetup, is_embedded: bool) -> Option<Admin> {
    let registry = &setup.registry;
    // If TLS cannot be set up, the port stays closed. It never falls back to plain text.
    let (server, (credentials, quorum_trust)) = match credentials(cfg) {
        Ok(credentials) => (&cfg.admin.server, credentials),
        Err(error) => {
            log::error!(
                "no AdminServer, because its TLS set-up failed; clients are served without it: {error}"
            );
            (&None, (None, None))
        }
    };
    super::expiry::report(registry, "admin", credentials.as_ref());
    LocalLogin::remove(&cfg.data_dir);
    let (admin, login) = server.as_ref().and_then(|wanted| open_admin_server(cfg, registry, wanted)).unzip();
    let login = login.flatten();
    // Print the password only on a user's terminal. The container image sets this variable, and a container's
    // terminal is its log.
    let is_private = !is_embedded && env::var_os("ZKFAST_DEFAULT_FLAGS").is_none();
    if let Some(login) = login.as_ref().filter(|_| is_private && io::stderr().is_terminal()) {
        let _ = writeln!(io::stderr(), "{}", login.console_line());
    }
    let mut ports = Vec::from_iter(admin.map(|listener| (listener, Offer::Everything)));
    if let Some(wanted) = &cfg.admin.metrics {
        ports.extend(open_metrics(cfg, wanted, "metricsProvider.httpPort", Https::Off));
    }
    let (secure_metrics, metrics_credentials) = open_secure_metrics(cfg, registry).unzip();
    ports.extend(secure_metrics);
    if ports.is_empty() {
        return None;
    }
    let (identify, own_hosts) = (identify(cfg, login), own_hosts(cfg));
    let security = HttpSecurity { identify, credentials, quorum_trust, metrics_credentials, own_hosts };
    start(ports, cfg, setup, security)
        .inspect_err(|error| log::error!("cannot start the HTTP listener: {error}. ZooKeeper clients are not affected; fix the cause and restart"))
        .ok()
}

/// Opens the AdminServer's port, and writes its local login before any log line announces the port.
fn open_admin_server(
    cfg: &Config,
    registry: &MetricsRegistry,
    wanted: &HttpAddress,
) -> Option<(TcpListener, Option<LocalLogin>)> {
    let (listener, https) = (bind(cfg, wanted, "AdminServer", "admin.serverPort")?, cfg.admin.https);
    let address = listener.local_addr().ok()?;
    let login = write_login(cfg, address).inspect_err(|error| {
        log::warn!(
            "cannot write the local login into {}: {error}. Clients are not affected, but backups and handovers \
             need a super user. Make the directory writable for the server, and restart it",
            cfg.data_dir.display()
        )
    });
    registry.admin_server().get_or_init(|| (address, https));
    // Test harnesses wait for this line of Apache's.
    log::info!(
        "Started AdminServer on address {}, port {} and command URL {}",
        wanted.host.as_deref().unwrap_or("127.0.0.1"),
        address.port(),
        cfg.admin.commands
    );
    log_url("AdminServer", https, address, &cfg.admin.commands);
    // With admin.commandURL=/, the list of commands takes the console's place.
    if !cfg.admin.commands.is_empty() {
        let is_wildcard = address.ip().is_unspecified();
        let host = if is_wildcard { format!("localhost:{}", address.port()) } else { address.to_string() };
        log::info!("web console: {}://{host}/", scheme(https));
    }
    Some((listener, login.ok()))
}

/// Writes the local login with a new password.
fn write_login(cfg: &Config, address: SocketAddr) -> io::Result<LocalLogin> {
    let password = random_secret().ok_or_else(|| io::Error::other("the kernel gives no random numbers"))?;
    let login = LocalLogin { address, is_secure: cfg.admin.https == Https::Forced, password };
    login.write(&cfg.data_dir).map(|()| login)
}

fn open_metrics(cfg: &Config, wanted: &HttpAddress, key: &str, https: Https) -> Option<HttpPort> {
    const SERVICE: &str = "metrics for Prometheus";
    let listener = bind(cfg, wanted, SERVICE, key)?;
    log_url(SERVICE, https, listener.local_addr().ok()?, "/metrics");
    Some((listener, Offer::Metrics(https)))
}

/// Opens `metricsProvider.httpsPort`, if it is set and its stores can be used.
fn open_secure_metrics(cfg: &Config, registry: &Arc<MetricsRegistry>) -> Option<(HttpPort, Credentials)> {
    let (wanted, key) = (cfg.admin.secure_metrics.as_ref()?, "metricsProvider.httpsPort");
    let credentials = Credentials::load(&wanted.keys)
        .inspect_err(|error| log::error!("{key} stays closed; clients are served without it: {error}"))
        .ok()?;
    super::expiry::report(registry, "metrics", Some(&credentials));
    Some((open_metrics(cfg, &wanted.address, key, wanted.https)?, credentials))
}

/// The trusted host names: this machine's, and those in the configuration. An attacker cannot rebind them in DNS.
fn own_hosts(cfg: &Config) -> Vec<String> {
    let members =
        cfg.ensemble.members.iter().flat_map(|member| &member.addresses).map(|address| &address.host);
    let admin = cfg.admin.server.as_ref().and_then(|server| server.host.as_ref());
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    members.chain(admin).chain(&cfg.listen.host).chain(&cfg.tls.host).cloned().chain([machine]).collect()
}

/// Authenticates HTTP callers with the clients' schemes, as Apache does (`ServerAuthenticationProvider.handleAuthentication`).
fn identify(cfg: &Config, login: Option<LocalLogin>) -> Identify {
    let (protection, super_digest) = (cfg.protection.clone(), cfg.access.super_digest.clone());
    let super_subject = cfg.tls.super_user.clone();
    Box::new(move |scheme, data, caller| match (scheme, data) {
        ("digest", Some(credentials)) if protection.digest_enabled => {
            Some(digest_identities(credentials, protection.digest_algorithm, super_digest.as_deref()))
        }
        (local_login::SCHEME, Some(password)) => {
            bool::from(login.as_ref()?.password.as_bytes().ct_eq(password)).then(local_login::identities)
        }
        ("ip", _) => Some(vec![Id::of_address(caller.peer.ip())]),
        ("x509", _) => {
            let own = Id { scheme: "x509".into(), id: caller.subject.clone()?.into() };
            let extra = (super_subject == caller.subject).then_some(Id::new("super", ""));
            Some(extra.into_iter().chain([own]).collect())
        }
        _ => None,
    })
}

/// Sends the request to the first client core that accepts it. Returns false if none does.
pub(super) fn inquire(cores: &[(ClientInbox, Doorbell)], inquiry: &Inquiry) -> bool {
    let accepting_core = cores.iter().find(|(inbox, _)| inbox.inquire(inquiry));
    accepting_core.inspect(|(_, doorbell)| doorbell.ring()).is_some()
}

fn scheme(https: Https) -> &'static str {
    if https == Https::Off { "http" } else { "https" }
}

fn log_url(service: &str, https: Https, address: SocketAddr, path: &str) {
    let extra = if https == Https::Offered { " and in plain HTTP" } else { "" };
    log::info!("{service}: {}://{address}{path}{extra}", scheme(https));
}

fn bind(cfg: &Config, wanted: &HttpAddress, service: &str, key: &str) -> Option<TcpListener> {
    let address = match &wanted.host {
        Some(host) => address::named(&cfg.listen, host, wanted.port),
        None => Ok((Ipv4Addr::LOCALHOST, wanted.port).into()),
    };
    let opened = address
        .and_then(|address| address::listen(address, -1).map_err(|error| format!("{address}: {error}")));
    let log_failure = |reason: &String| match wanted.is_asked_for {
        true => log::error!(
            "no {service}, because {reason}. Clients are served without it; {key} names another port"
        ),
        false => log::info!(
            "no {service}, because {reason}; {key} names another port, admin.enableServer=false asks for none"
        ),
    };
    opened.inspect_err(log_failure).ok()
}
