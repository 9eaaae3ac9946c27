//! The AdminServer's TLS credentials.

use crate::Credentials;
use zkfast_config::{
    Config, ConfigError,
    admin::Https,
    tls::{ClientAuth, TlsKeys},
};

/// Loads the AdminServer's TLS credentials. Both results are `None` without TLS.
///
/// A certificate's subject is an identity in ACLs, so the first credentials verify callers against the
/// clients' trust store, if there is one. Only then are there second credentials, with the quorum's trust
/// store, which admits callers too.
pub fn credentials(cfg: &Config) -> Result<(Option<Credentials>, Option<Credentials>), ConfigError> {
    let key = match (&cfg.admin.server, cfg.admin.https) {
        (None, _) | (_, Https::Off) => return Ok((None, None)),
        (_, Https::Offered) => "admin.portUnification",
        (_, Https::Forced) => "admin.forceHttps",
    };
    let client_auth = if cfg.admin.needs_certificate { ClientAuth::Need } else { ClientAuth::None };
    let load = |keys: TlsKeys| {
        let keys = TlsKeys { client_auth, ..keys };
        if let Some(store) = keys.trust_store.as_ref().filter(|_| cfg.admin.needs_certificate) {
            log::info!("The AdminServer accepts callers whose certificate {}.location trusts.", store.name);
        }
        Credentials::load(&keys)
    };
    let clients = &cfg.tls.keys;
    if !(cfg.admin.needs_certificate && cfg.admin.accepts_clients && clients.trust_store.is_some()) {
        return Ok((Some(load(cfg.member.tls.keys_for_admin(key, client_auth)?)?), None));
    }
    let quorum = cfg.member.tls.keys_for_admin(key, ClientAuth::None)?;
    let (trust_store, revocations) = (clients.trust_store.clone(), clients.revocations.clone());
    let first = load(TlsKeys { trust_store, revocations, ..quorum.clone() })?;
    Ok((Some(first), quorum.trust_store.is_some().then(|| load(quorum)).transpose()?))
}
