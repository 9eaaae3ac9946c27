//! Who gets in at the client ports: the logins that the configuration asks for, and the line that says what is open.

use crate::{
    config::{
        ConfigError, ZooCfg,
        sasl::{JAAS_KEY, SASL_PROVIDER},
        tls::ClientAuth,
    },
    edge::{ClientPort, Logins},
    transport::Opening,
};
use zkfast_sasl::{Acceptor, Audience};

/// How clients log in by SASL, `None` if they cannot.
///
/// # Errors
/// If they must and cannot. Where they need not, a JAAS file that is of no use is told of and lets nobody log in: that opens
/// nothing, and servers without SASL were started with such flags.
pub(super) fn logins(cfg: &ZooCfg) -> Result<Option<Logins>, ConfigError> {
    if cfg.protection.enforces("sasl") {
        return prepare(cfg).map(Some);
    }
    let section = &cfg.sasl.server_section;
    Ok(match &cfg.sasl.jaas {
        None if cfg.sasl.has_scheme => {
            log::warn!(
                "No client can log in by SASL: authProvider names {SASL_PROVIDER}, but no JAAS file is named. Add -D{JAAS_KEY}=FILE \
                 to SERVER_JVMFLAGS, in the environment or in java.env beside zoo.cfg."
            );
            None
        }
        None => None,
        Some((_, Ok(jaas)))
            if jaas.section(section).is_none()
                && jaas.unusable(section).is_none()
                && !cfg.sasl.has_scheme =>
        {
            None
        }
        Some(_) => {
            prepare(cfg).inspect_err(|error| log::error!("No client can log in by SASL: {error}")).ok()
        }
    })
}

fn prepare(cfg: &ZooCfg) -> Result<Logins, ConfigError> {
    let keys = &cfg.sasl;
    let file = keys.jaas.as_ref().map(|(path, _)| path.as_path());
    let acceptor = Acceptor::new(keys.section(&keys.server_section)?, Audience::CLIENTS)
        .map_err(|unfit| ConfigError::new(unfit.what, unfit.cure).at(file, None))?;
    if !keys.has_scheme {
        log::warn!(
            "Access lists cannot name SASL users, as with Apache, without authProvider.sasl={SASL_PROVIDER}."
        );
    }
    let mut naming = keys.naming.clone()?;
    naming.default_realm = acceptor.is_kerberos().then(zkfast_sasl::default_realm).flatten();
    if acceptor.is_kerberos() && naming.default_realm.is_none() {
        let cure = "Set default_realm in krb5.conf, and name that file with -Djava.security.krb5.conf.";
        if keys.requires_realm {
            return Err(ConfigError::new(
                "requireKerberosConfig is true, and Kerberos has no default realm",
                cure,
            ));
        }
        log::warn!(
            "Kerberos has no default realm, so principals are not shortened by the rule DEFAULT and may match no ACL. {cure}"
        );
    }
    Ok(Logins { acceptor, naming, super_users: keys.super_users.clone(), allows_failed: keys.allows_failed })
}

/// Logs for each port what it takes to be served there, in the easiest way that it allows.
pub(super) fn tell(cfg: &ZooCfg, entrances: &[ClientPort], logins: Option<&Logins>) {
    let enforced = &cfg.protection.enforced_schemes;
    // Everybody has an address, and any password makes a digest.
    let is_open =
        enforced.is_empty() || ["ip", "digest"].iter().any(|scheme| cfg.protection.enforces(scheme));
    let mechanism =
        logins.map(|logins| if logins.acceptor.is_kerberos() { "Kerberos" } else { "DIGEST-MD5" });
    let mechanism = mechanism.map(|name| format!("; SASL with {name}")).unwrap_or_default();
    for entrance in entrances {
        let Ok(address) = entrance.listener.local_addr() else { continue };
        let speech = match entrance.opening {
            None => "plain text",
            Some(Opening::Either) => "plain text or TLS",
            Some(Opening::Secure) => "TLS",
        };
        let needs_certificate =
            entrance.opening == Some(Opening::Secure) && cfg.tls.keys.client_auth == ClientAuth::Need;
        let proof = match (needs_certificate, is_open) {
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
        log::info!("clients: {speech}, {proof}, {reach} (port {}{mechanism})", address.port());
    }
}
