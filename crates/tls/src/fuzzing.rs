//! Entry points for the fuzzers in tests/fuzz: the checks that run at startup and in a handshake, without a
//! socket. Each error is the message that the server would log.

use crate::{identity::pkix::TlsRole, own_keys::OwnKeys, revocations::Revocations, stores, trust::Trust};
use rustls::pki_types::CertificateDer;
use std::path::Path;
use time::OffsetDateTime;
use zkfast_config::tls::{Password, StoreKeys};

fn store_keys() -> StoreKeys {
    StoreKeys {
        name: "ssl.keyStore".to_owned(),
        location: "store".into(),
        password: Password::default(),
        password_path: None,
    }
}

/// Loads `bytes` as a trust store and as a key store. Returns the leaf certificates of the keys in use.
pub fn load_store(bytes: &[u8], password: &str) -> Result<Vec<Vec<u8>>, String> {
    let store = stores::parse(bytes, password).map_err(|error| error.to_string())?;
    Trust::new(&store_keys(), store.trusted, None);
    let keys = OwnKeys::new(&store_keys(), store.keys, false).map_err(|error| error.to_string())?;
    Ok(keys.in_use().iter().map(|key| key.cert[0].to_vec()).collect())
}

/// The certificates that a peer presents, and the settings against which they are verified.
pub struct PresentedChain<'a> {
    /// The peer's own certificate, in DER.
    pub leaf: &'a [u8],
    /// The other certificates that it sends, in DER.
    pub intermediates: &'a [&'a [u8]],
    /// Whether the peer is the server of the connection.
    pub is_server: bool,
    /// The only certificate in the trust store.
    pub anchor: &'a [u8],
    /// A file with lists of revoked certificates.
    pub crl_file: Option<&'a Path>,
}

impl PresentedChain<'_> {
    /// Verifies the chain as a handshake at the time `now` does.
    pub fn verify(&self, now: OffsetDateTime) -> Result<(), String> {
        let lists = self.crl_file.map(|path| Revocations::read(path, "ssl."));
        let lists = lists.transpose().map_err(|error| error.to_string())?;
        let trust = Trust::new(&store_keys(), vec![self.anchor.to_vec().into()], lists);
        let others: Vec<_> = self.intermediates.iter().copied().map(CertificateDer::from).collect();
        let role = if self.is_server { TlsRole::Server } else { TlsRole::Client };
        trust.verify(self.leaf, &others, role, now).map_err(|rejection| rejection.text)
    }
}
