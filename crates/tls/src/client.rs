//! TLS for the program's own clients, such as the shell: the same stores and certificate rules as the server's.

use crate::{
    credentials::{own_keys, trust},
    provider::{provider, versions},
    suites,
    verifier::{ExpectedServer, Verifier},
};
use rustls::{ClientConfig, ConfigBuilder, client::WantsClientCert};
use std::sync::Arc;
use zkfast_config::{ConfigError, tls::TlsKeys};

/// The configuration of a client with these stores; without a key store it presents no certificate. With
/// `verifies_host` the server's certificate must name the host that was dialled.
pub fn client_config(keys: &TlsKeys, verifies_host: bool) -> Result<Arc<ClientConfig>, ConfigError> {
    let prefix = keys.prefix;
    let mut provider = provider();
    if let Some(names) = &keys.cipher_suites {
        provider.cipher_suites = suites::named(names).0;
    }
    let trust_store = keys.trust_store.as_ref().ok_or_else(|| {
        ConfigError::new("no authority is trusted", format!("Set {prefix}trustStore.location."))
    })?;
    let trust = Arc::new(trust(trust_store, keys)?);
    let verifier =
        Verifier { trust, needs_certificate: true, host: None, checks_name: verifies_host, refusal: None };
    let own = keys.key_store.as_ref().map(own_keys).transpose()?;
    let versions = versions(keys);
    let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(&versions);
    let builder = builder.map_err(|_| {
        ConfigError::new(
            format!("{prefix}ciphersuites names no suite that can be used"),
            "Remove the setting.",
        )
    })?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    Ok(Arc::new(match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(own)),
        None => builder.with_no_client_auth(),
    }))
}

/// A client that accepts any certificate. Only for a server on this host that the caller identifies in
/// another way before it sends a secret or trusts a reply.
pub fn unverified_client_config() -> Arc<ClientConfig> {
    Arc::new(expecting(ExpectedServer::Any).with_no_client_auth())
}

/// A client for the server that has these `keys`. It presents that server's certificate, and accepts no
/// other in return.
///
/// # Panics
/// If `keys` have no key store: a configuration with TLS has one.
pub fn own_server_config(keys: &TlsKeys) -> Result<Arc<ClientConfig>, ConfigError> {
    let store = keys.key_store.as_ref().expect("the configuration is checked: TLS has a key store");
    let own = Arc::new(own_keys(store)?);
    Ok(Arc::new(expecting(ExpectedServer::WithKeys(Arc::clone(&own))).with_client_cert_resolver(own)))
}

fn expecting(server: ExpectedServer) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(provider().into())
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(server))
}
