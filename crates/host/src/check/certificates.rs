//! Checks of key stores, trust stores and logins. The server's own code loads them, and each warning or error
//! that it logs becomes a finding.

use std::{
    net::TcpStream,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use log::{Level, LevelFilter, Log, Metadata, Record};

use super::diagnosis::Diagnosis;
use crate::launch::kerberos;
use zkfast_config::{Config, Member};
use zkfast_tls::{
    Credentials, SharedStream,
    quorum::{exchange::Exchange, security::LinkSecurity},
};

/// How long a member has to complete a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The logger of `zkfast check`: it keeps warnings and errors.
struct Collector(Mutex<Vec<(Level, String)>>);

static COLLECTOR: Collector = Collector(Mutex::new(Vec::new()));

impl Log for Collector {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push((record.level(), record.args().to_string()));
    }

    fn flush(&self) {}
}

/// The messages logged since the last call. Each already ends with its suggested fix.
fn logged(topic: &'static str) -> Vec<Diagnosis> {
    let lines = std::mem::take(&mut *COLLECTOR.0.lock().unwrap_or_else(PoisonError::into_inner));
    let finding = |(level, line)| match level {
        Level::Error => Diagnosis::error(topic, line, ""),
        _ => Diagnosis::warning(topic, line, ""),
    };
    lines.into_iter().map(finding).collect()
}

/// Loads all stores and logins that `cfg` names. Installs the process's logger.
pub(super) fn examine(cfg: &Config) -> (Vec<Diagnosis>, LinkSecurity) {
    if log::set_logger(&COLLECTOR).is_ok() {
        log::set_max_level(LevelFilter::Warn);
    }
    let mut findings = Vec::new();
    let mut loaded = vec![
        cfg.tls.is_on().then(|| Credentials::load(&cfg.tls.keys)).transpose(),
        zkfast_tls::admin::credentials(cfg).map(|(own, _)| own),
        cfg.admin.secure_metrics.as_ref().map(|metrics| Credentials::load(&metrics.keys)).transpose(),
    ];
    let security = cfg.is_distributed().then(|| LinkSecurity::load(cfg)).transpose();
    let security = security.map_err(|error| loaded.push(Err(error))).ok().flatten().unwrap_or_default();
    findings.extend(rejected_by_peers(cfg, &security));
    loaded.extend([security.credentials(), security.separate_credentials()].map(|found| Ok(found.cloned())));
    for outcome in loaded {
        match outcome {
            Ok(credentials) => {
                let days =
                    credentials.iter().flat_map(Credentials::days_left).filter(|(_, days)| *days > 0.0);
                for (subject, days) in days {
                    let what = format!("{subject} is valid for {} more days", days.floor());
                    findings.push(Diagnosis::ok("certificates", what));
                }
            }
            Err(error) => findings.push(Diagnosis::refusal("certificates", error)),
        }
    }
    findings.extend(logged("certificates"));
    kerberos::check(cfg);
    findings
        .extend(zkfast_config::access::logins(cfg).err().map(|error| Diagnosis::refusal("logins", error)));
    findings.extend(logged("logins"));
    // Several ports may use one store.
    let mut seen = std::collections::BTreeSet::new();
    findings.retain(|finding| seen.insert(finding.what.clone()));
    (findings, security)
}

/// A warning if members with this server's trust store would reject its certificate for the host of its
/// `server` line.
pub(super) fn rejected_by_peers(cfg: &Config, security: &LinkSecurity) -> Option<Diagnosis> {
    let own = cfg.ensemble.member(cfg.server_id?)?;
    let reason = security.refusal()?;
    Some(Diagnosis::warning(
        "certificates",
        format!(
            "members with the same ssl.quorum.trustStore refuse this server: {}",
            reason.trim_end_matches('.')
        ),
        format!(
            "Point ssl.quorum.keyStore.location at the certificate of server.{}, and ssl.quorum.trustStore.location at its authority. \
             zkfast secure makes both.",
            own.id
        ),
    ))
}

/// The finding if this server and the running `member` do not accept each other's certificates.
pub(super) fn handshake(security: &LinkSecurity, socket: TcpStream, member: &Member) -> Option<Diagnosis> {
    let hosts: Vec<_> = member.addresses.iter().map(|address| address.host.clone()).collect();
    let (stream, scratch) = (&SharedStream::new(socket), &mut vec![0; SharedStream::READ_BYTES_MIN]);
    let mut exchange =
        Exchange { stream, deadline: Instant::now() + HANDSHAKE_TIMEOUT, received: Vec::new(), scratch };
    let error =
        stream.socket().set_nonblocking(true).and_then(|()| security.probe(&mut exchange, &hosts)).err()?;
    Some(Diagnosis::warning(
        "network",
        format!(
            "the TLS handshake with server.{} fails, so the two cannot form a quorum: {error}",
            member.id
        ),
        "Compare the certificates and ssl.quorum.* on both servers before you restart this one.",
    ))
}
