//! The keys of the key store, and which of them a handshake uses.
//!
//! As Java's PKIX key manager does, each handshake uses the best key that the peer can verify: valid now, and
//! meant for the role. So a store may keep the alias from before a renewal, or have one for each role or key
//! type.

use crate::{
    algorithms::{GOOD_KEYS, PublicKey, SCHEMES},
    identity::{
        der::{encode, tag},
        names,
        pkix::TlsRole,
        x509::Certificate,
    },
    provider::signing_key,
    stores::{self, KeyEntry, StoreError},
};
use rustls::{
    SignatureScheme, SupportedCipherSuite,
    client::ResolvesClientCert,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use std::{cmp::Reverse, sync::Arc};
use time::OffsetDateTime;
use zkfast_config::{ConfigError, tls::StoreKeys};

/// The usable keys of a store. There is at least one.
#[derive(Debug)]
pub(crate) struct OwnKeys(Vec<OwnKey>);

#[derive(Debug)]
struct OwnKey {
    certified: Arc<CertifiedKey>,
    begin: OffsetDateTime,
    end: OffsetDateTime,
    is_for_clients: bool,
    is_for_servers: bool,
    /// The issuer names in the chain, encoded like the trusted CA names that a server sends.
    issuers: Vec<Vec<u8>>,
}

impl OwnKeys {
    /// Loads the keys of a store. An unusable key is skipped with a warning, if another key is usable.
    ///
    /// An expired or not yet valid certificate is an error only if `must_be_valid`. It grants no access to
    /// this server, the clock may be wrong, and a peer that has it in its trust store does not check its
    /// dates.
    pub(crate) fn new(
        store: &StoreKeys,
        entries: Vec<KeyEntry>,
        must_be_valid: bool,
    ) -> Result<Self, ConfigError> {
        let now = OffsetDateTime::now_utc();
        let (mut keys, mut errors) = (Vec::new(), Vec::new());
        for entry in entries {
            match OwnKey::new(store, entry, now) {
                Ok((key, error)) => {
                    keys.push(key);
                    errors.extend(error);
                }
                Err(error) => errors.push(error),
            }
        }
        let mut errors = errors.into_iter().map(|error| error.at(Some(&store.location), None));
        if keys.iter().any(|key| key.is_valid(now)) {
            // A key that is not valid yet stays; it is used once it becomes valid.
            keys.retain(|key| now <= key.end);
        }
        let keys = Self(keys);
        if keys.0.is_empty() || must_be_valid && !keys.has_valid() {
            let fix = "Put the server's key and its certificate into it; a trust store has none.";
            return Err(errors.next().unwrap_or_else(|| stores::unusable(store, "has no private key", fix)));
        }
        let outcome = match keys.has_valid() {
            true => "TLS uses another key of the store than this one",
            false => {
                "TLS has no valid certificate, so only peers that trust this very certificate can connect"
            }
        };
        errors.for_each(|error| log::warn!("{outcome}: {error}"));
        Ok(keys)
    }

    /// Whether any key's certificate is valid now.
    pub(crate) fn has_valid(&self) -> bool {
        let now = OffsetDateTime::now_utc();
        self.0.iter().any(|key| key.is_valid(now))
    }

    /// The best key for a peer that accepts these `schemes` and `issuers`. Of equally good keys, the first in
    /// the store wins.
    fn best(&self, role: TlsRole, schemes: &[SignatureScheme], issuers: &[&[u8]]) -> &Arc<CertifiedKey> {
        let now = OffsetDateTime::now_utc();
        let rank = |key: &&OwnKey| {
            let fits_role = if role == TlsRole::Client { key.is_for_clients } else { key.is_for_servers };
            let is_trusted = key.issuers.iter().any(|issuer| issuers.contains(&&issuer[..]));
            Reverse((
                key.certified.key.choose_scheme(schemes).is_some(),
                key.is_valid(now),
                fits_role,
                is_trusted,
            ))
        };
        &self.0.iter().min_by_key(rank).expect("one at least").certified
    }

    /// The keys that handshakes use now: the best one for each role and signature scheme.
    pub(crate) fn in_use(&self) -> Vec<&Arc<CertifiedKey>> {
        let mut used: Vec<&Arc<CertifiedKey>> = Vec::new();
        for (scheme, _) in SCHEMES {
            for key in [TlsRole::Server, TlsRole::Client].map(|role| self.best(role, &[scheme], &[])) {
                if !used.iter().any(|other| Arc::ptr_eq(other, key)) {
                    used.push(key);
                }
            }
        }
        used
    }

    /// Whether any key can serve a handshake with this suite.
    pub(crate) fn supports_suite(&self, suite: SupportedCipherSuite) -> bool {
        self.0.iter().any(|key| suite.usable_for_signature_algorithm(key.certified.key.algorithm()))
    }

    /// Whether this is the certificate of one of the keys.
    pub(crate) fn has(&self, certificate: &[u8]) -> bool {
        self.0.iter().any(|key| *key.certified.cert[0] == *certificate)
    }
}

impl OwnKey {
    /// Returns the key and, if it is outside its dates, the reason.
    fn new(
        store: &StoreKeys,
        entry: KeyEntry,
        now: OffsetDateTime,
    ) -> Result<(Self, Option<ConfigError>), ConfigError> {
        let KeyEntry { alias, key, chain } = entry;
        let key = key.map_err(|error: StoreError| error.of(store))?;
        let Some(leaf) = chain.first() else {
            let fix = "Add the certificate that its authority has made of it: to the same PEM file, or under the same alias.";
            return Err(ConfigError::new(format!("the key '{alias}' has no certificate"), fix));
        };
        let Some(certificate) = Certificate::parse(leaf) else {
            return Err(ConfigError::new(
                format!("the certificate of '{alias}' cannot be read"),
                "Import it again.",
            ));
        };
        let subject = names::logged(certificate.subject);
        let public = PublicKey::of(&certificate).and_then(|public| match public {
            // ring signs only with these RSA key sizes.
            PublicKey::Rsa { modulus, .. } if ![256, 384, 512].contains(&modulus.len()) => {
                Err(format!("an RSA key of {} bits", modulus.len() * 8))
            }
            _ => Ok(public),
        });
        let public = public.map_err(|kind| {
            let what = format!("the certificate {subject} ('{alias}') has {kind}, which is not supported");
            ConfigError::new(what, format!("Make a new key: {GOOD_KEYS}."))
        })?;
        let Some(key) = signing_key(&key, public) else {
            let fix = "Put both together again: in a PEM file the server's own certificate stands before those of authorities.";
            return Err(ConfigError::new(
                format!("the key '{alias}' does not belong to the certificate {subject}"),
                fix,
            ));
        };
        let Certificate { begin, end, .. } = certificate;
        let invalid = |dates: String, fix| {
            ConfigError::new(format!("the certificate {subject} ('{alias}') {dates}"), fix)
        };
        let date_error = if now > end {
            Some(invalid(
                format!("was valid until {}", end.date()),
                "Renew it, or remove it if it is renewed.",
            ))
        } else {
            (now < begin).then(|| {
                invalid(format!("is valid from {} on", begin.date()), "Check the clock of this machine.")
            })
        };
        let uses = certificate.uses();
        let (is_for_clients, is_for_servers) =
            uses.map_or((false, false), |uses| (uses.identifies_clients, uses.identifies_servers));
        let issuers = chain
            .iter()
            .filter_map(|der| Some(encode(tag::SEQUENCE, Certificate::parse(der)?.issuer)))
            .collect();
        let certified = Arc::new(CertifiedKey::new(chain, key));
        Ok((Self { certified, begin, end, is_for_clients, is_for_servers, issuers }, date_error))
    }

    fn is_valid(&self, now: OffsetDateTime) -> bool {
        (self.begin..=self.end).contains(&now)
    }
}

impl ResolvesServerCert for OwnKeys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(self.best(TlsRole::Server, hello.signature_schemes(), &[])))
    }
}

impl ResolvesClientCert for OwnKeys {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(self.best(TlsRole::Client, schemes, issuers)))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
