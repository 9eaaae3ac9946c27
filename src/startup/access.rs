//! Logs the authentication that each client port requires.

use crate::clients::ClientPort;
use zkfast_config::{Config, access::Logins, tls::ClientAuth};
use zkfast_tls::Opening;

/// Logs the weakest authentication that each port accepts.
pub(super) fn log_requirements(cfg: &Config, ports: &[ClientPort], logins: Option<&Logins>) {
    let enforced = &cfg.protection.enforced_schemes;
    // The schemes `ip` and `digest` accept every client.
    let is_open =
        enforced.is_empty() || ["ip", "digest"].iter().any(|scheme| cfg.protection.enforces(scheme));
    let mechanism =
        logins.map(|logins| if logins.acceptor.is_kerberos() { "Kerberos" } else { "DIGEST-MD5" });
    let mechanism = mechanism.map(|name| format!("; SASL with {name}")).unwrap_or_default();
    for port in ports {
        let Ok(address) = port.listener.local_addr() else { continue };
        let transport = match port.opening {
            None => "plain text",
            Some(Opening::Either) => "plain text or TLS",
            Some(Opening::Secure) => "TLS",
        };
        let needs_certificate =
            port.opening == Some(Opening::Secure) && cfg.tls.keys.client_auth == ClientAuth::Need;
        let requirement = match (needs_certificate, is_open) {
            (false, true) => "no authentication".to_owned(),
            (false, false) => format!("{} required", enforced.join(" or ")),
            (true, false) if !cfg.protection.enforces("x509") => "certificate and sasl required".to_owned(),
            (true, _) => "certificate required".to_owned(),
        };
        let reach = match address.ip() {
            ip if ip.is_unspecified() => "all addresses".to_owned(),
            ip if ip.is_loopback() => "this machine only".to_owned(),
            ip => format!("address {ip}"),
        };
        log::info!("clients: {transport}, {requirement}, {reach} (port {}{mechanism})", address.port());
    }
}
