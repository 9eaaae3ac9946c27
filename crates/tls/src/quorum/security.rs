//! Mutual authentication of servers before any message is trusted: TLS (row A28), then a SASL login (row A27).
//!
//! Handles one connection from its first byte until it is authenticated. All calls block; the server's `peers/authentication`
//! provides the threads.

use super::{exchange::Exchange, login::PeerLogins, port::Port};
use crate::{Credentials, hosts::MemberHosts, identity::pkix::TlsRole};
use std::{
    fmt, io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};
use zkfast_config::{Config, ConfigError, ensemble::SaslStage, tls::ClientAuth, zoo_cfg::is_wildcard};
use zkfast_sasl::hosts::addresses;
use zkfast_wire::vote::Greeting;

/// TLS between servers.
#[derive(Debug)]
struct LinkTls {
    /// For incoming connections.
    credentials: Credentials,
    /// For outgoing connections.
    outgoing: Credentials,
    /// The hosts of this server's line.
    own_hosts: Vec<String>,
    /// `own_hosts` and, if the certificates need them, their addresses. They are resolved at startup, because
    /// a handshake must not wait for DNS.
    own_names: Vec<String>,
    /// The last result of [`Self::skips_host_checks`].
    has_skipped: AtomicBool,
    /// The configuration does not explicitly require hostname verification. It must then not stop an ensemble
    /// that shares one certificate, or that runs behind NAT.
    is_lenient: bool,
    /// `sslQuorum`: outgoing connections use TLS.
    connects_with_tls: bool,
    /// `portUnification`: plain incoming connections are accepted too.
    accepts_plain: bool,
}

impl LinkTls {
    fn load(cfg: &Config) -> Result<Self, ConfigError> {
        let tls = &cfg.member.tls;
        let credentials = Credentials::load(&tls.keys_between_servers()?)?;
        let is_same = tls.outgoing == *credentials.keys();
        let outgoing = if is_same { credentials.clone() } else { Credentials::load(&tls.outgoing)? };
        let own = cfg.server_id.and_then(|id| cfg.ensemble.member(id));
        let own_hosts = own.iter().flat_map(|own| &own.addresses).map(|address| address.host.clone());
        let own_hosts: Vec<_> = own_hosts.filter(|host| !is_wildcard(host)).collect();
        let mut link = Self {
            credentials,
            outgoing,
            own_names: own_hosts.clone(),
            own_hosts,
            has_skipped: AtomicBool::new(false),
            is_lenient: !tls.requires_host_checks,
            connects_with_tls: tls.is_on,
            accepts_plain: tls.is_unified,
        };
        if link.is_lenient && link.would_fail_host_checks() {
            link.own_names
                .extend(link.own_hosts.iter().flat_map(|host| addresses(host)).map(|ip| ip.to_string()));
        }
        link.skips_host_checks();
        Ok(link)
    }

    fn would_fail_host_checks(&self) -> bool {
        let checks = self.outgoing.keys().hosts;
        checks.of_called && !self.credentials.names_any(&self.own_names)
            || checks.of_callers && !self.outgoing.names_any(&self.own_names)
    }

    /// Whether hostname verification is skipped, because this server's own certificate would fail it. Uses
    /// the current certificates, so a renewal has the same effect as a restart. Logs a warning when the
    /// skipping begins.
    fn skips_host_checks(&self) -> bool {
        let skips = self.is_lenient && self.would_fail_host_checks();
        if !self.has_skipped.swap(skips, Relaxed) && skips {
            log::warn!(
                "Host names are not verified between servers, because this server's certificate does not name the host of its server \
                 line. Any host with a trusted certificate can join the ensemble. Give each server a certificate for its host, and \
                 set ssl.quorum.hostnameVerification=true. To keep a shared certificate, set that key to false."
            );
        }
        skips
    }

    /// The `credentials` for one connection, whose peer's certificate may also name one of `hosts`.
    fn for_peer(&self, credentials: &Credentials, hosts: &[String]) -> Credentials {
        let members = MemberHosts { hosts: hosts.to_vec(), at_any_address: self.is_lenient };
        credentials.for_member(members, self.skips_host_checks())
    }

    fn call(&self, exchange: &mut Exchange<'_>, hosts: &[String]) -> io::Result<()> {
        // A shared certificate often names the one host on which it was created.
        let credentials = self.for_peer(&self.outgoing, &self.own_names);
        exchange.received = exchange.stream.call_tls(&credentials, hosts, exchange.deadline)?;
        Ok(())
    }
}

/// The protection of the election port and the quorum port; none by default. `Display` lists the missing
/// protections.
#[derive(Default)]
pub struct LinkSecurity {
    /// `None` if TLS is disabled.
    tls: Option<LinkTls>,
    /// `None` if SASL is disabled.
    logins: Option<PeerLogins>,
}

/// The parameters of an outgoing connection to a peer.
#[derive(Clone, Default)]
pub struct CallOptions {
    /// The peer's host names.
    pub hosts: Vec<String>,
    /// The bytes sent before the login: nothing on the quorum port.
    pub greeting: Vec<u8>,
    /// The connection only prompts the peer to connect back; no messages follow.
    pub is_knock: bool,
}

/// The identity of a peer whose incoming connection is authenticated.
#[derive(Default)]
pub struct Admitted {
    /// The server id and address that the peer claims. Only the election port has a greeting.
    pub greeting: Option<Greeting>,
    /// The name of its SASL login, if it has logged in.
    pub login: Option<String>,
}

/// Logs a caller's SASL login with Apache's log message.
pub fn log_login(name: &str) {
    log::info!("Successfully authenticated learner: authenticationID={name};  authorizationID={name}.");
}

impl LinkSecurity {
    /// Reads the stores and the sections of the JAAS file that `cfg` asks for.
    ///
    /// # Errors
    /// If a store or section that outgoing connections need is unusable. TLS or SASL that is merely optional for incoming
    /// connections protects nothing yet, so its error is logged and the server starts.
    pub fn load(cfg: &Config) -> Result<Self, ConfigError> {
        let (tls, sasl) = (&cfg.member.tls, &cfg.member.sasl);
        let mut security = Self::default();
        if tls.is_on || tls.is_unified {
            match LinkTls::load(cfg) {
                Ok(loaded) => security.tls = Some(loaded),
                Err(error) if tls.is_on => return Err(error),
                Err(error) => log::error!("portUnification=true has no effect: {error}"),
            }
        }
        if sasl.stage > SaslStage::Off {
            match PeerLogins::load(sasl, &cfg.sasl) {
                Ok(logins) => security.logins = Some(logins),
                Err(error) if sasl.stage >= SaslStage::Used => return Err(error),
                Err(error) => log::error!("quorum.auth.enableSasl=true has no effect: {error}"),
            }
        }
        Ok(security)
    }

    /// The TLS credentials, if TLS is enabled.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.tls.as_ref().map(|tls| &tls.credentials)
    }

    /// The credentials for outgoing connections, if they have a key store of their own.
    pub fn separate_credentials(&self) -> Option<&Credentials> {
        let LinkTls { credentials, outgoing, .. } = self.tls.as_ref()?;
        (outgoing.keys().key_store != credentials.keys().key_store).then_some(outgoing)
    }

    /// Whether incoming and outgoing connections verify the peer's host.
    pub fn verifies_hosts(&self) -> bool {
        self.tls
            .as_ref()
            .is_some_and(|tls| tls.credentials.keys().hosts.of_callers && !tls.skips_host_checks())
    }

    /// Performs only the TLS handshake with the member at one of `hosts`, if this server uses TLS, and disconnects.
    pub fn probe(&self, exchange: &mut Exchange<'_>, hosts: &[String]) -> io::Result<()> {
        let Some(tls) = self.tls.as_ref().filter(|tls| tls.connects_with_tls) else { return Ok(()) };
        tls.call(exchange, hosts).and_then(|()| exchange.leave())
    }

    /// Why a member with the same trust stores would refuse this server.
    pub fn refusal(&self) -> Option<String> {
        let tls @ LinkTls { credentials, outgoing, own_hosts, .. } = self.tls.as_ref()?;
        let hosts: Vec<_> = own_hosts.iter().map(String::as_str).filter(|_| !tls.is_lenient).collect();
        let is_requested = credentials.keys().client_auth != ClientAuth::None;
        let as_client = || outgoing.refusal_by(credentials, TlsRole::Client, &[]).filter(|_| is_requested);
        credentials.refusal_by(outgoing, TlsRole::Server, &hosts).or_else(as_client)
    }

    /// Whether incoming connections must or may authenticate.
    pub fn concerns_callers(&self) -> bool {
        self.tls.is_some() || self.logins.is_some()
    }

    /// Whether outgoing connections authenticate.
    pub fn concerns_calls(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.connects_with_tls) || self.stage() >= SaslStage::Used
    }

    fn stage(&self) -> SaslStage {
        self.logins.as_ref().map_or(SaslStage::Off, |logins| logins.stage)
    }

    /// Authenticates an incoming connection. `members` are the hosts of all `server` lines.
    ///
    /// Fails with `NotConnected` if the peer disconnects without sending anything, as a health check does.
    pub fn identify(
        &self,
        exchange: &mut Exchange<'_>,
        port: Port,
        members: &[String],
    ) -> io::Result<Admitted> {
        let mut first_byte_deadline = exchange.deadline;
        if let Some(tls) = self.tls.as_ref().filter(|tls| tls.accepts_plain) {
            let detection = Duration::from_millis(tls.credentials.keys().detection_timeout_ms.into());
            first_byte_deadline = first_byte_deadline.min(Instant::now() + detection);
        }
        match (
            exchange.stream.begins_with_tls(first_byte_deadline)?.ok_or(io::ErrorKind::NotConnected)?,
            &self.tls,
        ) {
            (true, Some(tls)) => {
                let credentials = tls.for_peer(&tls.credentials, members);
                exchange.received = exchange.stream.accept_tls(&credentials, exchange.deadline)?
            }
            (true, None) => {
                return Err(io::Error::other(
                    "it speaks TLS, and this server has neither sslQuorum nor portUnification",
                ));
            }
            (false, Some(tls)) if !tls.accepts_plain => {
                return Err(io::Error::other("it does not speak TLS, which sslQuorum asks for"));
            }
            (false, _) => {}
        }
        let greeting = match port {
            Port::Election => match exchange.receive(Greeting::decode) {
                // `zkfast check` disconnects after the TLS handshake.
                Err(error)
                    if error.kind() == io::ErrorKind::UnexpectedEof && exchange.received.is_empty() =>
                {
                    return Err(io::ErrorKind::NotConnected.into());
                }
                greeting => Some(greeting?),
            },
            Port::Quorum | Port::Observers => None,
        };
        let login = match &self.logins {
            Some(logins) => logins.admit(exchange, members)?,
            None => None,
        };
        Ok(Admitted { greeting, login })
    }

    /// Performs mutual authentication on an outgoing connection.
    pub fn call(&self, exchange: &mut Exchange<'_>, call_options: &CallOptions) -> io::Result<()> {
        if let Some(tls) = self.tls.as_ref().filter(|tls| tls.connects_with_tls) {
            tls.call(exchange, &call_options.hosts)?;
        }
        exchange.send(&call_options.greeting)?;
        if let Some(logins) = &self.logins {
            logins.log_in(exchange, call_options.hosts.first().map_or("", String::as_str))?;
        }
        if call_options.is_knock { exchange.leave() } else { Ok(()) }
    }
}

impl fmt::Display for LinkSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut is_unprotected = self.stage() < SaslStage::Required;
        match &self.tls {
            None => f.write_str("plain text")?,
            Some(LinkTls { connects_with_tls: false, .. }) => f.write_str("plain text, TLS accepted")?,
            Some(LinkTls { accepts_plain: true, .. }) => f.write_str("TLS, plain text accepted")?,
            Some(LinkTls { credentials, is_lenient, .. }) => {
                let keys = credentials.keys();
                is_unprotected &= keys.client_auth != ClientAuth::Need;
                f.write_str(match (keys.client_auth, self.verifies_hosts()) {
                    (ClientAuth::Need, true) if *is_lenient => {
                        "TLS, callers need a trusted certificate of their host or of a member's"
                    }
                    (ClientAuth::Need, true) => "TLS, callers need a trusted certificate of their host",
                    (ClientAuth::Need, false) => "TLS, callers need a trusted certificate of any host",
                    (ClientAuth::Want | ClientAuth::None, _) => "TLS, callers need no certificate",
                })?;
            }
        }
        f.write_str(match self.stage() {
            SaslStage::Off => "; no SASL",
            SaslStage::Offered => "; SASL accepted",
            SaslStage::Used => "; SASL used, not required",
            SaslStage::Required => "; SASL required",
        })?;
        f.write_str(if is_unprotected { "; any host that reaches the ports can take part" } else { "" })
    }
}
