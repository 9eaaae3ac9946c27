//! The ports for clients: bound at the start, moved by a reconfiguration (row Q69), closed at the stop.

use crate::{
    clients::{ClientPort, MovablePorts},
    metrics::MetricsRegistry,
};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, mpsc},
    thread,
};
use zkfast_config::{Config, StartError, ensemble::HostPort, zoo_cfg};
use zkfast_host::launch::{address, options::ServeOptions};
use zkfast_tls::Opening;
use zkfast_wire::Ensemble;

pub(super) fn bind(options: &ServeOptions) -> Result<Vec<ClientPort>, StartError> {
    let plain = if options.cfg.tls.is_unified { Some(Opening::Either) } else { None };
    let wanted = [(options.client_address, plain), (options.secure_address, Some(Opening::Secure))];
    let wanted = wanted.into_iter().filter_map(|(address, opening)| Some((address?, opening)));
    let listen = |(address, opening)| {
        let listener = address::listen(address, options.cfg.listen.backlog)
            .map_err(|error| StartError::listen(address, opening == Some(Opening::Secure), error))?;
        Ok(ClientPort { listener: Arc::new(listener), opening })
    };
    wanted.map(listen).collect()
}

/// The address of the TLS port, or of the port that takes plain text.
pub(super) fn bound_address(ports: &[ClientPort], is_secure: bool) -> Option<SocketAddr> {
    ports.iter().find(|port| (port.opening == Some(Opening::Secure)) == is_secure)?.listener.local_addr().ok()
}

/// Describes a port for the log: its address, TLS, and whether other hosts can reach it. A member gets no
/// advice on a loopback port: `zkfast check` warns a voter, and an observer may be meant for its own host.
pub(super) fn describe(port: &ClientPort, is_member: bool) -> String {
    let Ok(address) = port.listener.local_addr() else { return "a port".to_owned() };
    let transport = match port.opening {
        None => "",
        Some(Opening::Secure) => " (TLS)",
        Some(Opening::Either) => " (TLS or plain)",
    };
    let reach = match address.ip().is_loopback() && port.opening != Some(Opening::Secure) {
        true if is_member => " (this machine only)",
        true => " (this machine only; --client-address 0.0.0.0 or clientPortAddress opens it to other hosts)",
        false => "",
    };
    format!("{address}{transport}{reach}")
}

/// Logs the lines of Apache's `ServerCnxnFactory`. Test harnesses connect when they see them, so call this once the ports are served.
pub(super) fn log_as_apache(cfg: &Config, ports: &[ClientPort]) {
    for port in ports {
        let Ok(address) = port.listener.local_addr() else { continue };
        let host = if port.opening == Some(Opening::Secure) { &cfg.tls.host } else { &cfg.listen.host };
        log::info!("binding to port {}", java_text(host.as_deref(), address));
        log::info!("bound to port {}", address.port());
    }
}

/// Formats the address of the configured `host` as Java's `InetSocketAddress` does: the name, unless it is a literal, and `/IP:PORT`.
fn java_text(host: Option<&str>, bound: SocketAddr) -> String {
    let (name, ip) = match (host, host.and_then(zoo_cfg::ip_literal)) {
        (None, _) if bound.ip().is_unspecified() => ("0.0.0.0", Ipv4Addr::UNSPECIFIED.into()),
        (_, Some(any)) if any.is_unspecified() && bound.ip().is_unspecified() => ("", any),
        (Some(name), None) => (name, bound.ip()),
        _ => ("", bound.ip()),
    };
    let ip = match ip {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{}]", ip.segments().map(|part| format!("{part:x}")).join(":")),
    };
    format!("{name}/{ip}:{}", bound.port())
}

/// Moves the listeners when a reconfig changes the client addresses in this server's line (after the `;`). It
/// resolves names, so it has a thread of its own.
pub(super) struct PortMover {
    cfg: Config,
    ports: Arc<MovablePorts>,
    registry: Arc<MetricsRegistry>,
}

impl PortMover {
    /// Starts the thread, and returns a function that takes each committed configuration without blocking.
    /// The thread ends when that function is dropped.
    pub(super) fn start(
        cfg: &Config,
        ports: Arc<MovablePorts>,
        registry: Arc<MetricsRegistry>,
    ) -> io::Result<impl FnMut(&Ensemble) + Send + use<>> {
        let (sender, receiver) = mpsc::channel();
        let mover = Self { cfg: cfg.clone(), ports, registry };
        let me = cfg.server_id;
        let own_line = move |ensemble: &Ensemble| {
            ensemble.member(me?).map(|own| [own.client.clone(), own.secure.clone()])
        };
        // `--client-port` stays in effect until the address in the server line changes.
        let mut last = own_line(&cfg.ensemble).unwrap_or_default();
        thread::Builder::new().name("port-mover".to_owned()).spawn(move || {
            while let Ok(first) = receiver.recv() {
                let line: [Option<HostPort>; 2] = receiver.try_iter().last().unwrap_or(first);
                for ((wanted, last), is_secure) in line.into_iter().zip(&mut last).zip([false, true]) {
                    if std::mem::replace(last, wanted.clone()) != wanted {
                        mover.follow(wanted.as_ref(), is_secure);
                    }
                }
                let bound = |is_secure| Some(bound_address(&mover.ports.current(), is_secure)?.port());
                mover.registry.set_client_ports([false, true].map(bound));
            }
        })?;
        Ok(move |committed: &Ensemble| {
            // A line without any port for clients, or no line at all, leaves the listeners where they are.
            if let Some(line) = own_line(committed).filter(|line| *line != [None, None]) {
                let _ = sender.send(line);
            }
        })
    }

    /// Applies one changed address of the server line, or logs why that needs a restart.
    fn follow(&self, wanted: Option<&HostPort>, is_secure: bool) {
        let (old, wanted) = match (bound_address(&self.ports.current(), is_secure), wanted) {
            (Some(old), _) if is_secure && self.cfg.member.tls.has_secure_port_key => {
                return log::warn!(
                    "The TLS port stays at {old}: secureClientPort overrides this server's new line. Remove that key and restart"
                );
            }
            (Some(old), Some(wanted)) => (old, wanted),
            (None, None) => return,
            (Some(old), None) => {
                let when = if self.ports.remove(old) { "now" } else { "only at the next start" };
                return log::warn!(
                    "The client port {old} was removed from this server's line, and closes {when}. Its open connections stay until \
                     you restart this server"
                );
            }
            (None, Some(wanted)) => {
                let [new, only] = if is_secure { ["TLS", "plain text"] } else { ["client", "TLS"] };
                return log::warn!(
                    "This server's line now names the {new} port {wanted}, but the server accepts only {only}. That port is opened at the \
                     next start; remove it from the line if clients must use {only}"
                );
            }
        };
        if let Err(error) = self.move_listener(old, wanted, is_secure) {
            log::error!(
                "Cannot move the client port to {wanted}, which this server's line now names: {error}. Clients still connect to {old}, \
                 but the next start needs the new address. Free it and restart, or change the line again with zkfast members add"
            );
        }
    }

    fn move_listener(&self, old: SocketAddr, wanted: &HostPort, is_secure: bool) -> io::Result<()> {
        let new = address::named(&self.cfg.listen, &wanted.host, wanted.port).map_err(io::Error::other)?;
        if new != old {
            let backlog = address::backlog(self.cfg.listen.backlog);
            self.ports.replace(old, backlog, new.port() == old.port(), || address::listen(new, backlog))?;
            let now = bound_address(&self.ports.current(), is_secure).unwrap_or(new);
            log::info!("Moved the client port from {old} to {now}. Open connections stay");
        }
        Ok(())
    }
}
