//! With which key and certificates TLS is spoken: read at the start, and again when a file has changed.
//!
//! A connection keeps what it began with, so nobody is disconnected. Files are looked at when a client comes, once a second at
//! most; if they cannot be used, a log line says why, and what was good stays.

use super::{
    judge::Judge,
    revocations,
    stores::{self, KeyEntry, Store},
    suites,
};
use crate::{
    config::{
        ConfigError,
        tls::{ClientAuth, StoreKeys, TlsKeys},
    },
    identity::{
        der::{Elements, tag},
        x509::Certificate,
    },
};
use rustls::{
    ClientConfig, ServerConfig,
    client::Resumption,
    crypto::{
        CryptoProvider,
        ring::{
            self,
            kx_group::{SECP256R1, SECP384R1, X25519},
        },
    },
    server::NoServerSessionStorage,
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, RwLock, TryLockError},
    time::{Duration, Instant},
};
use time::OffsetDateTime;

/// Between two looks at the files.
const LOOK: Duration = Duration::from_secs(1);

/// Days before its end from which on a certificate is warned of.
const NOTICE_DAYS: i64 = 30;

/// What TLS is spoken with, always up to date. Any thread may ask.
#[derive(Debug)]
pub struct Credentials {
    keys: TlsKeys,
    current: RwLock<Sides>,
    files: Mutex<Files>,
}

/// What the two ends of a connection begin with.
#[derive(Clone, Debug)]
struct Sides {
    called: Arc<ServerConfig>,
    /// `None` without a trust store.
    calling: Option<Arc<ClientConfig>>,
}

/// The files that `current` was made of.
#[derive(Debug)]
struct Files {
    marks: Vec<Option<Mark>>,
    looked: Instant,
    /// What was last said of files that cannot be used.
    complaint: String,
}

/// By what a file is told from what it was: inode, bytes, and its last change in seconds and nanoseconds.
type Mark = (u64, u64, i64, i64);

impl Credentials {
    /// Reads the files that `keys` name.
    ///
    /// # Errors
    /// With the file, the alias of the entry and what to do: a password that is wrong, a store of an unknown kind, a key that
    /// is missing or does not belong to its certificate, a certificate that is over.
    pub fn load(keys: &TlsKeys) -> Result<Self, ConfigError> {
        let marks = marks(keys);
        let current = RwLock::new(read(keys)?);
        let files = Mutex::new(Files { marks, looked: Instant::now(), complaint: String::new() });
        Ok(Self { keys: keys.clone(), current, files })
    }

    /// What they were loaded by.
    pub fn keys(&self) -> &TlsKeys {
        &self.keys
    }

    /// With what a connection that was accepted begins now. Once a second this looks at the files, and reads them if they changed.
    pub fn current(&self) -> Arc<ServerConfig> {
        self.sides().called
    }

    /// The same for one that this server opens; `None` without a trust store.
    pub(super) fn current_for_calls(&self) -> Option<Arc<ClientConfig>> {
        self.sides().calling
    }

    fn sides(&self) -> Sides {
        match self.files.try_lock() {
            Ok(mut files) => self.look(&mut files),
            Err(TryLockError::Poisoned(files)) => self.look(&mut files.into_inner()),
            // Somebody looks; until that is over, what was good is.
            Err(TryLockError::WouldBlock) => {}
        }
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn look(&self, files: &mut Files) {
        if files.looked.elapsed() < LOOK {
            return;
        }
        files.looked = Instant::now();
        // Before they are read: what changes meanwhile is read again.
        let marks = marks(&self.keys);
        if marks == files.marks {
            return;
        }
        match read(&self.keys) {
            Ok(sides) => {
                *self.current.write().unwrap_or_else(PoisonError::into_inner) = sides;
                files.marks = marks;
                files.complaint.clear();
            }
            // Perhaps it is not written to its end: it is read again at the next look.
            Err(error) => {
                let complaint = error.to_string();
                if complaint != files.complaint {
                    log::error!("New certificates are not used, those before stay: {complaint}");
                    files.complaint = complaint;
                }
            }
        }
    }
}

fn marks(keys: &TlsKeys) -> Vec<Option<Mark>> {
    let stores = keys.key_store.iter().chain(&keys.trust_store);
    let files = stores.flat_map(|store| [Some(&store.location), store.password_path.as_ref()]).flatten();
    let mark = |path: &PathBuf| {
        let facts = fs::metadata(path).ok()?;
        Some((facts.ino(), facts.len(), facts.mtime(), facts.mtime_nsec()))
    };
    files.chain(&keys.revocations).map(mark).collect()
}

/// What rustls encrypts and signs with.
pub(super) fn provider() -> CryptoProvider {
    #[expect(
        deprecated,
        reason = "of the providers the one that a C compiler alone builds; no client of ZooKeeper speaks what it lacks"
    )]
    let provider = ring::default_provider();
    // The fastest first: one of P-384 takes as long as the rest of a handshake.
    CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..provider }
}

fn read(keys: &TlsKeys) -> Result<Sides, ConfigError> {
    let prefix = keys.prefix;
    let mut provider = provider();
    if let Some(names) = &keys.cipher_suites {
        let (known, unknown) = suites::named(names);
        if !unknown.is_empty() {
            log::warn!(
                "{prefix}ciphersuites: {} cannot be had; suites with CBC are unsafe.",
                unknown.join(", ")
            );
        }
        provider.cipher_suites = known;
    }
    if keys.is_quorum() {
        provider.cipher_suites = provider.cipher_suites.into_iter().map(suites::lasting).collect();
    }
    let provider = Arc::new(provider);
    let versions: Vec<_> = [(keys.speaks_1_3, &TLS13), (keys.speaks_1_2, &TLS12)]
        .into_iter()
        .filter(|(speaks, _)| *speaks)
        .collect();
    let versions: Vec<_> = versions.into_iter().map(|(_, version)| version).collect();
    let builder =
        ServerConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&versions);
    let builder = builder.map_err(|_| {
        ConfigError::new(
            format!("{prefix}ciphersuites names no suite that the versions of {prefix}enabledProtocols have here"),
            "Remove the line, or add TLS_AES_256_GCM_SHA384 for TLSv1.3 and TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 for TLSv1.2.",
        )
    })?;
    let store = keys.key_store.as_ref().expect("the configuration is checked: TLS has a key store");
    let own = Arc::new(SingleCertAndKey::from(own_key(store, &provider)?));
    let asks = keys.client_auth != ClientAuth::None;
    let store = keys.trust_store.as_ref().filter(|_| asks || keys.is_quorum());
    let judge = store.map(|store| judge(store, keys, &provider)).transpose()?;
    let builder = match &judge {
        Some(judge) if asks => builder.with_client_cert_verifier(judge.clone()),
        _ => builder.with_no_client_auth(),
    };
    let mut called = builder.with_cert_resolver(own.clone());
    // Nobody resumes a session of TLS: each connection proves anew who is at its ends.
    called.send_tls13_tickets = 0;
    called.session_storage = Arc::new(NoServerSessionStorage {});
    let calling = judge.map(|judge| {
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions);
        let builder = builder.expect("the other side was made of the same").dangerous();
        let mut calling = builder.with_custom_certificate_verifier(judge).with_client_cert_resolver(own);
        calling.resumption = Resumption::disabled();
        Arc::new(calling)
    });
    Ok(Sides { called: Arc::new(called), calling })
}

fn judge(store: &StoreKeys, keys: &TlsKeys, provider: &CryptoProvider) -> Result<Arc<Judge>, ConfigError> {
    let found = open(store)?;
    if found.trusted.is_empty() {
        return Err(nobody_trusted(store, &found));
    }
    let lists = keys.revocations.as_ref().map(|path| revocations::read(path, keys.prefix)).transpose()?;
    let is_needed = keys.client_auth == ClientAuth::Need;
    Ok(Arc::new(Judge::new(found.trusted, lists.unwrap_or_default(), provider, is_needed)))
}

/// The server's own key and certificates.
pub(super) fn own_key(store: &StoreKeys, provider: &CryptoProvider) -> Result<CertifiedKey, ConfigError> {
    let refused = |what: String, cure: &str| ConfigError::new(what, cure).at(Some(&store.location), None);
    let Store { mut keys, .. } = open(store)?;
    if keys.is_empty() {
        let cure = "Put the server's key and its certificate into it; a trust store has none.";
        return Err(refused(format!("the store of {}.location has no private key", store.name), cure));
    }
    if keys.len() > 1 {
        let others: Vec<&str> = keys[1..].iter().map(|entry| entry.alias.as_str()).collect();
        log::info!(
            "{} has several keys: '{}' is used, not '{}'.",
            store.location.display(),
            keys[0].alias,
            others.join("', '")
        );
    }
    let KeyEntry { alias, key, chain } = keys.swap_remove(0);
    let Some(leaf) = chain.first() else {
        let cure = "Import the certificate that its authority has made of it, under the same alias.";
        return Err(refused(format!("the key '{alias}' has no certificate"), cure));
    };
    let key = provider.key_provider.load_private_key(key).map_err(|error| {
        let cure = "Make a new key: RSA of 2048 to 4096 bits, EC on P-256 or P-384, or Ed25519.";
        refused(format!("the key '{alias}' cannot be used ({error})"), cure)
    })?;
    let Some(certificate) = Certificate::parse(leaf) else {
        return Err(refused(format!("the certificate of '{alias}' cannot be read"), "Import it anew."));
    };
    let subject = certificate.subject_name().unwrap_or_default();
    // Only the key itself is compared: its algorithm has more than one spelling.
    let is_own = key.public_key().is_none_or(|info| {
        let mut fields = Elements::new(&info).open(tag::SEQUENCE);
        let bits = fields.as_mut().and_then(|fields| fields.next().and(fields.content(tag::BIT_STRING)));
        bits.and_then(<[u8]>::split_first).is_some_and(|(_, key)| key == certificate.key)
    });
    if !is_own {
        let cure = "Put both together again: in a PEM file the server's own certificate stands before those of authorities.";
        return Err(refused(format!("the key '{alias}' does not belong to the certificate {subject}"), cure));
    }
    let now = OffsetDateTime::now_utc();
    let (begin, end) = (certificate.begin.date(), certificate.end.date());
    if now > certificate.end {
        let what = format!("the certificate {subject} ('{alias}') was valid until {end}");
        return Err(refused(what, "Renew it: no client would connect."));
    }
    if now < certificate.begin {
        let what = format!("the certificate {subject} ('{alias}') is valid from {begin} on");
        return Err(refused(what, "Check the clock of this machine: no client would connect."));
    }
    let days = (certificate.end - now).whole_days();
    if days < NOTICE_DAYS {
        log::warn!("{}: the certificate {subject} ends in {days} days, on {end}.", store.location.display());
    }
    log::info!(
        "TLS: the server's certificate is {subject}, valid until {end} ({}).",
        store.location.display()
    );
    Ok(CertifiedKey::new(chain, key))
}

fn nobody_trusted(store: &StoreKeys, found: &Store) -> ConfigError {
    let cure = match found.unmarked {
        0 => "Import those of the authorities that made the other side's certificates.",
        _ => {
            "Java sees none either: OpenSSL does not mark those that are trusted. Import them with keytool -importcert, or name a \
             PEM file."
        }
    };
    let what = format!("the store of {}.location has no trusted certificate", store.name);
    ConfigError::new(what, cure).at(Some(&store.location), None)
}

fn open(store: &StoreKeys) -> Result<Store, ConfigError> {
    let password = match &store.password_path {
        None => store.password.reveal().to_owned(),
        Some(path) => password_in(path).map_err(|error| {
            let what = format!("the file of {}.passwordPath cannot be read: {error}", store.name);
            ConfigError::new(what, "Check the path, and that the user of the server may read it.")
                .at(Some(path), None)
        })?,
    };
    stores::read(&store.location, &password).map_err(|error| {
        let what = format!("the store of {}.location {error}", store.name);
        ConfigError::new(what, error.cure()).at(Some(&store.location), None)
    })
}

/// All of the file but the end of its last line (`SecretUtils.readSecret`).
fn password_in(path: &Path) -> std::io::Result<String> {
    let text = fs::read_to_string(path)?;
    Ok(text.strip_suffix('\n').unwrap_or(&text).to_owned())
}
