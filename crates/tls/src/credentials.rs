//! The TLS keys and certificates: loaded at startup, and reloaded when a file changes.
//!
//! A connection keeps the credentials that it started with, so no client is disconnected. The files are checked on use, at
//! most once a second. If they are unusable, the reason is logged and the previous credentials stay in use.

use crate::{
    channel::Channel,
    either::EitherStore,
    hello::choose_group,
    hosts::{HostCheck, MemberHosts, names_any},
    identity::{hosts::is_named, names, pkix::TlsRole, x509::Certificate},
    own_keys::OwnKeys,
    provider::{groups, provider, versions},
    revocations::Revocations,
    stores::{self, Store, StoreError},
    suites,
    trust::Trust,
    verifier::Verifier,
};
use rustls::{
    ClientConfig, ClientConnection, ConfigBuilder, Error, NamedGroup, ServerConfig, WantsVerifier,
    client::Resumption,
    crypto::{CryptoProvider, SupportedKxGroup},
    server::{NoServerSessionStorage, danger::ClientCertVerifier},
    sign::CertifiedKey,
};
use std::{
    fs,
    net::IpAddr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, TryLockError},
    task::Poll,
    time::{Duration, Instant},
};
use time::OffsetDateTime;
use zkfast_config::{
    ConfigError,
    tls::{ClientAuth, StoreKeys, TlsKeys},
};

/// The interval between checks for changed files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A warning is logged if a certificate expires within this many days.
const NOTICE_DAYS: i64 = 30;

/// The current TLS credentials. Usable from any thread; clones share the loaded data.
#[derive(Clone, Debug)]
pub struct Credentials {
    keys: TlsKeys,
    current: Arc<RwLock<Arc<LoadedFiles>>>,
    files: Arc<Mutex<FileCheck>>,
    members: MemberHosts,
    /// The only group for the key exchange in a server's configuration; `None` for all.
    group: Option<NamedGroup>,
}

/// The content of the files when they were last read.
#[derive(Debug)]
struct LoadedFiles {
    own: Arc<OwnKeys>,
    /// `None` without a trust store.
    trust: Option<Arc<Trust>>,
    /// A configuration builder with the TLS versions and cipher suites set.
    server_builder: ConfigBuilder<ServerConfig, WantsVerifier>,
    /// A builder for each key exchange group, which allows only that group.
    server_builders_by_group: Vec<(NamedGroup, ConfigBuilder<ServerConfig, WantsVerifier>)>,
    client_builder: ConfigBuilder<ClientConfig, WantsVerifier>,
}

/// The state of the files at the last successful load, and of the periodic check.
#[derive(Debug)]
struct FileCheck {
    /// One for each store, password file and CRL file. `None` for a file that cannot be found.
    stamps: Vec<Option<FileStamp>>,
    last_check: Instant,
    /// The last message logged about unusable files.
    last_error: String,
}

/// Detects a changed file: inode, size, and the time of the last change in seconds and nanoseconds.
type FileStamp = (u64, u64, i64, i64);

impl Credentials {
    /// Reads the files that `keys` name.
    ///
    /// # Errors
    /// A wrong password, an unknown store type, or a key that is missing or does not match its certificate.
    /// The error names the file, the entry's alias and the fix.
    pub fn load(keys: &TlsKeys) -> Result<Self, ConfigError> {
        let stamps = stamps(keys);
        let current = Arc::new(RwLock::new(Arc::new(read(keys, false)?)));
        let files =
            Arc::new(Mutex::new(FileCheck { stamps, last_check: Instant::now(), last_error: String::new() }));
        Ok(Self { keys: keys.clone(), current, files, members: MemberHosts::default(), group: None })
    }

    /// The same credentials for a connection whose peer's certificate may name one of the `members`.
    /// With `skips_checks`, it need not name any host.
    pub(crate) fn for_member(&self, members: MemberHosts, skips_checks: bool) -> Self {
        let mut credentials = Self { members, ..self.clone() };
        credentials.keys.hosts.of_called &= !skips_checks;
        credentials.keys.hosts.of_callers &= !skips_checks;
        credentials
    }

    /// The same credentials for a connection that begins with `received`. If those bytes contain the whole
    /// ClientHello, the key exchange uses one of the client's key shares, which saves a round trip.
    #[must_use]
    pub fn for_client_hello(&self, received: &[u8]) -> Self {
        match choose_group(received) {
            Poll::Ready(group) => Self { group, ..self.clone() },
            Poll::Pending => self.clone(),
        }
    }

    /// The check of the peer at `address`, which was dialled as one of the `called` hosts.
    pub(crate) fn host_check(&self, address: IpAddr, called: &[String]) -> HostCheck {
        let TlsKeys { prefix, hosts, .. } = self.keys;
        let members = self.members.clone();
        HostCheck { address, called: called.to_vec(), looks_up: hosts.looks_up, prefix, members }
    }

    /// Whether each certificate that this server may present names one of `hosts`.
    pub(crate) fn names_any(&self, hosts: &[String]) -> bool {
        let names =
            |der| Certificate::parse(der).is_some_and(|leaf| hosts.iter().any(|host| is_named(&leaf, host)));
        let loaded = self.loaded();
        loaded.own.in_use().into_iter().map(|key| &key.cert[0][..]).all(names)
    }

    /// The settings that the credentials were loaded from.
    pub fn keys(&self) -> &TlsKeys {
        &self.keys
    }

    /// The subject of each certificate in use, and the days until it expires: negative if it has. Renewed files are read first.
    pub fn days_left(&self) -> Vec<(String, f64)> {
        let (loaded, now) = (self.loaded(), OffsetDateTime::now_utc());
        let days = |certificate: Certificate<'_>| {
            (certificate.subject_name().unwrap_or_default(), (certificate.end - now) / time::Duration::DAY)
        };
        loaded.in_use().into_iter().map(days).collect()
    }

    /// Why a peer with the trust store of `peer` would refuse the certificate that this server presents in
    /// `role`, if the peer calls this server by one of `hosts`.
    pub(crate) fn refusal_by(&self, peer: &Self, role: TlsRole, hosts: &[&str]) -> Option<String> {
        let (loaded, trust) = (self.loaded(), peer.loaded().trust.clone()?);
        let refusal = |key: &Arc<CertifiedKey>| {
            let (leaf, others) = key.cert.split_first()?;
            if let Err(rejection) = trust.verify(leaf, others, role, OffsetDateTime::now_utc()) {
                return Some(rejection.text);
            }
            let certificate = Certificate::parse(leaf)?;
            let is_named = |host: &str| names_any(&certificate, &[host.to_owned()]);
            let host = hosts.iter().find(|host| self.keys.hosts.of_called && !is_named(host))?;
            Some(format!("the certificate {} does not name {host}", names::logged(certificate.subject)))
        };
        // Each handshake takes the key that suits the peer, so one accepted key is enough.
        loaded.own.in_use().into_iter().map(refusal).collect::<Option<Vec<_>>>()?.into_iter().next()
    }

    /// The configuration for a newly accepted connection. Checks the files at most once a second, and reloads them if they
    /// changed.
    pub fn current(&self) -> Arc<ServerConfig> {
        let loaded = self.loaded();
        let verifier =
            self.verifier(&loaded, None).map(|verifier| Arc::new(Verifier { refusal: None, ..verifier }));
        loaded.server_config(verifier, self.keys.client_auth, self.group)
    }

    /// Like [`Self::current`], for one connection whose peer may also be one that `other` trusts; `None`
    /// unless both have a trust store.
    pub fn or_trusted_by(&self, other: &Self) -> Option<(Arc<ServerConfig>, Arc<EitherStore>)> {
        let loaded = self.loaded();
        let either = EitherStore::new(self.verifier(&loaded, None)?, other.verifier(&other.loaded(), None)?);
        let either = Arc::new(either);
        Some((loaded.server_config(Some(either.clone()), self.keys.client_auth, self.group), either))
    }

    /// The server side of one connection, with its own verifier, which records why the peer is refused.
    pub(crate) fn accept(&self, host: Option<HostCheck>) -> Result<Channel, Error> {
        let loaded = self.loaded();
        let verifier = self.verifier(&loaded, host).map(Arc::new);
        let (shared, client_auth) = (verifier.clone(), self.keys.client_auth);
        let configure = move |group| loaded.server_config(shared.clone(), client_auth, group);
        Channel::accepting(Box::new(configure), verifier)
    }

    /// The client side of a connection to `address`, which was dialled as one of `hosts`. The client sends first, so start the
    /// handshake with empty input.
    pub(crate) fn call(&self, address: IpAddr, hosts: &[String]) -> Result<Channel, Error> {
        let loaded = self.loaded();
        let host = self.keys.hosts.of_called.then(|| self.host_check(address, hosts));
        let verifier = self.verifier(&loaded, host).map(Arc::new);
        let verifier = verifier.ok_or_else(|| Error::General("there is no trust store".to_owned()))?;
        let builder =
            loaded.client_builder.clone().dangerous().with_custom_certificate_verifier(verifier.clone());
        let mut config = builder.with_client_cert_resolver(loaded.own.clone());
        config.resumption = Resumption::disabled();
        Ok(Channel::new(ClientConnection::new(Arc::new(config), address.into())?.into(), Some(verifier)))
    }

    fn verifier(&self, loaded: &LoadedFiles, host: Option<HostCheck>) -> Option<Verifier> {
        let needs_certificate = self.keys.client_auth == ClientAuth::Need;
        let trust = loaded.trust.clone()?;
        Some(Verifier { trust, needs_certificate, host, checks_name: false, refusal: Some(OnceLock::new()) })
    }

    fn loaded(&self) -> Arc<LoadedFiles> {
        match self.files.try_lock() {
            Ok(mut files) => self.reload_if_changed(&mut files),
            Err(TryLockError::Poisoned(files)) => self.reload_if_changed(&mut files.into_inner()),
            // Another thread is checking the files; use the previous credentials meanwhile.
            Err(TryLockError::WouldBlock) => {}
        }
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn reload_if_changed(&self, files: &mut FileCheck) {
        if files.last_check.elapsed() < CHECK_INTERVAL {
            return;
        }
        files.last_check = Instant::now();
        // Take the stamps before reading, so that a concurrent change causes another reload.
        let stamps = stamps(&self.keys);
        if stamps == files.stamps {
            return;
        }
        // A valid certificate is never replaced by one that has expired or is not valid yet.
        let has_valid = self.current.read().unwrap_or_else(PoisonError::into_inner).own.has_valid();
        match read(&self.keys, has_valid) {
            Ok(loaded) => {
                *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
                files.stamps = stamps;
                files.last_error.clear();
            }
            // The file may be partly written; the next check reads it again.
            Err(error) => {
                let last_error = error.to_string();
                if last_error != files.last_error {
                    log::error!(
                        "Cannot reload the certificates: {last_error}. The previous ones stay in use; a corrected file is read again"
                    );
                    files.last_error = last_error;
                }
            }
        }
    }
}

fn stamps(keys: &TlsKeys) -> Vec<Option<FileStamp>> {
    let stores = keys.key_store.iter().chain(&keys.trust_store);
    let files = stores.flat_map(|store| [Some(&store.location), store.password_path.as_ref()]).flatten();
    let stamp = |path: &PathBuf| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.ino(), metadata.len(), metadata.mtime(), metadata.mtime_nsec()))
    };
    files.chain(&keys.revocations).map(stamp).collect()
}

fn read(keys: &TlsKeys, must_be_valid: bool) -> Result<LoadedFiles, ConfigError> {
    let prefix = keys.prefix;
    let versions = versions(keys);
    let mut provider = provider();
    if let Some(names) = &keys.cipher_suites {
        let (known, unknown) = suites::named(names);
        if !unknown.is_empty() {
            log::warn!(
                "{prefix}ciphersuites: {} are left out: only suites with AES-GCM or CHACHA20, and in TLS 1.2 with ECDHE, are supported. \
                 Write Java's names, such as TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384.",
                unknown.join(", ")
            );
        }
        if known.iter().any(|suite| versions.contains(&suite.version())) {
            provider.cipher_suites = known;
        } else {
            log::warn!(
                "{prefix}ciphersuites leaves no suite for the enabled versions of TLS, so all supported suites are used. Remove the \
                 line, or add TLS_AES_256_GCM_SHA384 for TLSv1.3 and TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 for TLSv1.2."
            );
        }
    }
    if keys.is_quorum() {
        provider.cipher_suites = provider.cipher_suites.into_iter().map(suites::long_lived).collect();
    }
    let provider = Arc::new(provider);
    let server_builder =
        ServerConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&versions);
    let server_builder = server_builder.map_err(|error| {
        ConfigError::new(format!("cannot set up TLS: {error}"), format!("Check {prefix}enabledProtocols."))
    })?;
    let with_group = |group: &'static dyn SupportedKxGroup| {
        let provider = CryptoProvider { kx_groups: vec![group], ..CryptoProvider::clone(&provider) };
        let builder = ServerConfig::builder_with_provider(provider.into()).with_protocol_versions(&versions);
        (group.name(), builder.expect("each suite works with each group"))
    };
    let server_builders_by_group = groups().iter().copied().map(with_group).collect();
    let client_builder =
        ClientConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&versions);
    let client_builder = client_builder.expect("the other side was made of the same");
    let key_store = keys.key_store.as_ref().expect("the configuration is checked: TLS has a key store");
    let own = Arc::new(OwnKeys::new(key_store, open(key_store)?.keys, must_be_valid)?);
    let mut enabled = provider.cipher_suites.iter().filter(|suite| versions.contains(&suite.version()));
    if !enabled.any(|suite| own.supports_suite(*suite)) {
        log::error!(
            "{prefix}ciphersuites names no suite for the key in {}, so no peer can connect with TLS. Add suites with ECDHE_RSA for \
             an RSA key, and with ECDHE_ECDSA for any other.",
            key_store.location.display()
        );
    }
    let store =
        keys.trust_store.as_ref().filter(|_| keys.client_auth != ClientAuth::None || keys.is_quorum());
    let trust = store.map(|store| trust(store, keys)).transpose()?.map(Arc::new);
    let loaded = LoadedFiles { own, trust, server_builder, server_builders_by_group, client_builder };
    loaded.log_certificates(&key_store.location);
    Ok(loaded)
}

impl LoadedFiles {
    fn server_config(
        &self,
        verifier: Option<Arc<impl ClientCertVerifier + 'static>>,
        client_auth: ClientAuth,
        group: Option<NamedGroup>,
    ) -> Arc<ServerConfig> {
        let narrowed = self.server_builders_by_group.iter().find(|(name, _)| Some(*name) == group);
        let builder = narrowed.map_or(&self.server_builder, |(_, builder)| builder).clone();
        let builder = match verifier.filter(|_| client_auth != ClientAuth::None) {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(self.own.clone());
        // No TLS session resumption: each connection authenticates both ends again.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Arc::new(config)
    }

    /// The certificates in use, each once: the server's own, the rest of their chains, and their authority in
    /// the trust store.
    fn in_use(&self) -> Vec<Certificate<'_>> {
        let mut all: Vec<Certificate<'_>> = Vec::new();
        for key in self.own.in_use() {
            let shown: Vec<_> = key.cert.iter().filter_map(|der| Certificate::parse(der)).collect();
            let anchor = self.trust.as_ref().zip(shown.last()).and_then(|(trust, top)| trust.issuer_of(top));
            for certificate in shown.into_iter().chain(anchor) {
                if all.iter().all(|other| other.signed != certificate.signed) {
                    all.push(certificate);
                }
            }
        }
        all
    }

    /// Logs the server's certificates, and warns of those that expire soon.
    fn log_certificates(&self, file: &Path) {
        let file = file.display();
        for leaf in self.own.in_use().into_iter().filter_map(|key| Certificate::parse(&key.cert[0])) {
            let (subject, end) = (leaf.subject_name().unwrap_or_default(), leaf.end.date());
            log::info!("TLS: the server's certificate is {subject}, valid until {end} ({file}).");
        }
        for certificate in self.in_use() {
            let (subject, end) = (names::logged(certificate.subject), certificate.end.date());
            let left = certificate.end - OffsetDateTime::now_utc();
            if left.is_negative() {
                log::warn!(
                    "{file}: the certificate {subject} expired on {end}, so peers may refuse this server. Renew it."
                );
            } else if left.whole_days() < NOTICE_DAYS {
                let days = left.whole_days();
                log::warn!(
                    "{file}: the certificate {subject} ends in {days} days, on {end}. Renew it, or peers will refuse this server."
                );
            }
        }
    }
}

pub(crate) fn trust(store: &StoreKeys, keys: &TlsKeys) -> Result<Trust, ConfigError> {
    let found = open(store)?;
    if found.trusted.is_empty() {
        return Err(no_trusted_certificate(store, &found));
    }
    let lists = keys.revocations.as_ref().map(|path| Revocations::read(path, keys.prefix)).transpose()?;
    Ok(Trust::new(store, found.trusted, lists))
}

/// The server's own keys and certificates.
pub(crate) fn own_keys(store: &StoreKeys) -> Result<OwnKeys, ConfigError> {
    OwnKeys::new(store, open(store)?.keys, false)
}

fn no_trusted_certificate(store: &StoreKeys, found: &Store) -> ConfigError {
    let fix = match found.unmarked {
        0 => "Import those of the authorities that made the other side's certificates.",
        _ => {
            "Java sees none either: OpenSSL does not mark those that are trusted. Import them with keytool -importcert, or name a \
             PEM file."
        }
    };
    stores::unusable(store, "has no trusted certificate", fix)
}

fn open(store: &StoreKeys) -> Result<Store, ConfigError> {
    let password = match &store.password_path {
        None => store.password.reveal().to_owned(),
        Some(path) => password_in(path).map_err(StoreError::Unreadable).map_err(|error| {
            let what = format!("the file of {}.passwordPath {error}", store.name);
            ConfigError::new(what, error.fix()).at(Some(path), None)
        })?,
    };
    stores::read(&store.location, &password).map_err(|error| match error {
        StoreError::WrongPassword if password.ends_with(char::is_whitespace) => {
            let fix = "In the file of passwordPath all but the last line feed counts: remove a carriage return or an empty line.";
            stores::unusable(store, &format!("{error}, which ends in white space"), fix)
        }
        _ => error.of(store),
    })
}

/// The content of a password file, without its final line feed (`SecretUtils.readSecret`).
fn password_in(path: &Path) -> std::io::Result<String> {
    let text = fs::read_to_string(path)?;
    Ok(text.strip_suffix('\n').unwrap_or(&text).to_owned())
}
