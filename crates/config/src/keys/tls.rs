//! The keys of TLS for clients (rows A7, A24, O10, O61, O64, O66): ports, the server certificate and client
//! authentication. The files that they name are not read here. `row.rs` explains the syntax of `rows!`.

use super::parse::{
    Checked, bare_host, boolean, int, non_empty, one_of, or_refuse, port, suggested_boolean, text_or,
};
use super::row::{ConfigKey, EITHER, FILE, FLAG, KeyReader, KeyScope, rows};
use super::{Way, sasl::PROVIDERS};
use crate::{ConfigError, sources::settings::Settings};
use std::{fmt, path::PathBuf};
use zkfast_wire::Ensemble;

rows! {
    SECURE_PORT: Option<u16> = FILE "secureClientPort", or_refuse(port, None);
    SECURE_HOST: Option<String> = FILE "secureClientPortAddress", bare_host(), binds, needs "secureClientPort";
    UNIFIED: bool = EITHER "client.portUnification", boolean(false), protects_if false;
    // An empty value must not match the certificates that have an empty subject.
    SUPER_USER: Option<String> = EITHER "X509AuthenticationProvider.superUser", non_empty();
    PROTOCOL: Option<String> = SSL "protocol", non_empty();
    VERSIONS: Option<String> = SSL_AND_METRICS "enabledProtocols", non_empty(), limits;
    CIPHER_SUITES: Option<Vec<String>> = SSL_AND_METRICS "ciphersuites", list(), limits;
    NAMED_GROUPS: Option<Vec<String>> = FLAG "jdk.tls.namedGroups", groups();
    CLIENT_AUTH: ClientAuth = SSL "clientAuth",
        one_of(CLIENT_AUTHS, "unknown; need is used instead. Write need, want or none.");
    DETECTION_MS: u32 = SSL "handshakeDetectionTimeoutMillis", int(5000, 1);
    CRL: bool = SSL "crl", boolean(false), protects_if true;
    CRL_FILE: Option<PathBuf> = SSL "crl.location", non_empty();
    VERIFIES_SERVERS: bool = SSL "hostnameVerification", boolean(true), protects_if true;
    VERIFIES_CLIENTS: bool = SSL "clientHostnameVerification", verifies_callers(), protects_if true;
    REVERSE_LOOKUP: bool = SSL "allowReverseDnsLookup", quorum_boolean(), protects_if false;
    NEEDS_CERTIFICATE: bool = METRICS "need.client.auth", boolean(true), protects_if true, spares_clients;
    WANTS_CERTIFICATE: bool = METRICS "want.client.auth", boolean(true);
    // Only `server.trustStore.location` is guarded: if it is misspelt, the general trust store silently
    // applies. Any other missing store is an error already.
    LOCATION: Option<PathBuf> = STORES ".location", non_empty(), limits_as "server.trustStore.location";
    PASSWORD: String = STORES ".password", text_or("");
    PASSWORD_PATH: Option<PathBuf> = STORES ".passwordPath", non_empty();
    STORE_TYPE: () = STORES ".type", store_type();
}

/// Apache's class for the scheme `x509`.
pub(crate) const X509_PROVIDER: &str = "org.apache.zookeeper.server.auth.X509AuthenticationProvider";

/// The prefix of the keys for TLS between servers.
pub(crate) const QUORUM_PREFIX: &str = "ssl.quorum.";
const METRICS_PREFIX: &str = "metricsProvider.ssl.";

const METRICS: KeyScope = &[(METRICS_PREFIX, Way::File)];
const SSL: KeyScope = &[("ssl.", Way::Either), (QUORUM_PREFIX, Way::Either)];
const SSL_AND_METRICS: KeyScope = &[SSL[0], SSL[1], METRICS[0]];
const STORES: KeyScope = &[
    ("ssl.keyStore", Way::Either),
    ("ssl.trustStore", Way::Either),
    ("ssl.client.keyStore", Way::Either),
    ("ssl.server.trustStore", Way::Either),
    ("ssl.quorum.keyStore", Way::Either),
    ("ssl.quorum.trustStore", Way::Either),
    ("ssl.quorum.client.keyStore", Way::Either),
    ("ssl.quorum.server.trustStore", Way::Either),
    ("metricsProvider.ssl.keyStore", Way::File),
    ("metricsProvider.ssl.trustStore", Way::File),
];

const CLIENT_AUTHS: &[(&str, ClientAuth)] = &[
    ("need", ClientAuth::Need),
    ("", ClientAuth::Need),
    ("want", ClientAuth::Want),
    ("none", ClientAuth::None),
];

/// A password. Its `Debug` output shows only whether it is empty.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Password(String);

impl Password {
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "***" })
    }
}

/// A key store or a trust store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreKeys {
    /// The store's key prefix, such as `ssl.keyStore`, for messages.
    pub name: String,
    pub location: PathBuf,
    /// `.password`, empty if there is none.
    pub password: Password,
    /// `.passwordPath`: a file with the password. It overrides `.password`.
    pub password_path: Option<PathBuf>,
}

/// `ssl.clientAuth`: whether a client shows a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientAuth {
    /// A certificate is required; the default.
    #[default]
    Need,
    /// A certificate is optional.
    Want,
    /// No certificate is requested.
    None,
}

/// Hostname verification: the peers whose certificate must match their host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HostChecks {
    /// `ssl.hostnameVerification`: verify the peer's host on outgoing connections.
    pub of_called: bool,
    /// `ssl.clientHostnameVerification`: verify the peer's host on incoming connections.
    pub of_callers: bool,
    /// `ssl.allowReverseDnsLookup`: if only an address is known, its reverse DNS name may match too.
    pub looks_up: bool,
}

impl HostChecks {
    fn read(reader: &KeyReader, prefix: &str) -> Self {
        let (of_called, of_callers) =
            (reader.under(prefix, VERIFIES_SERVERS), reader.under(prefix, VERIFIES_CLIENTS));
        if of_callers && !of_called {
            let key = [prefix, VERIFIES_CLIENTS.name].concat();
            reader
                .warn(&*key, format!("{key}=true has no effect without {prefix}hostnameVerification=true."));
        }
        let looks_up = reader.under(prefix, REVERSE_LOOKUP);
        Self { of_called, of_callers: of_called && of_callers, looks_up }
    }
}

/// The TLS settings of one kind of port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsKeys {
    /// The key prefix: `ssl.`, `ssl.quorum.` or `metricsProvider.ssl.`.
    pub prefix: &'static str,
    /// `ssl.keyStore.*`: the server's own key and certificate.
    pub key_store: Option<StoreKeys>,
    /// `ssl.trustStore.*`: the trusted certificates.
    pub trust_store: Option<StoreKeys>,
    pub client_auth: ClientAuth,
    pub speaks_1_2: bool,
    pub speaks_1_3: bool,
    /// `ssl.ciphersuites`: names as Java spells them, the best first; `None` for all.
    pub cipher_suites: Option<Vec<String>>,
    /// `ssl.handshakeDetectionTimeoutMillis`: the timeout for a client's first byte on a port where TLS is optional.
    pub detection_timeout_ms: u32,
    pub hosts: HostChecks,
    /// `ssl.crl.location`, where `ssl.crl` is true: a file with the authorities' lists of revoked certificates.
    pub revocations: Option<PathBuf>,
}

/// The TLS ports for clients, and the settings for certificate authentication.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientTls {
    /// `secureClientPort`: accepts only TLS.
    pub port: Option<u16>,
    /// `secureClientPortAddress`; `None` stands for all addresses.
    pub host: Option<String>,
    /// `client.portUnification`: `clientPort` accepts TLS too.
    pub is_unified: bool,
    /// The stores and protocol settings.
    pub keys: TlsKeys,
    /// `X509AuthenticationProvider.superUser`: the certificate subject of the super user.
    pub super_user: Option<String>,
    /// Whether access lists know the scheme `x509`.
    pub has_x509: bool,
    /// `-Djdk.tls.namedGroups`: the groups for the key exchange, on all ports; `None` for all.
    pub named_groups: Option<Vec<String>>,
}

impl ClientTls {
    pub fn is_on(&self) -> bool {
        self.port.is_some() || self.is_unified
    }

    pub(crate) fn read(reader: &KeyReader, ensemble: &Ensemble) -> Checked<Self> {
        // As in Apache, 0 means no port.
        let port = reader.get(SECURE_PORT).filter(|port| *port != 0);
        let (host, is_unified, is_in_lines) =
            (reader.get(SECURE_HOST), reader.get(UNIFIED), ensemble.has_secure_ports());
        if host.is_some() && port.is_none() && !is_in_lines {
            reader.warn(
                SECURE_HOST.name,
                "secureClientPortAddress has no effect without secureClientPort. Add secureClientPort=2281, or remove the line.",
            );
        }
        let keys = TlsKeys::read(reader, "ssl.").incoming(reader);
        let is_on = port.is_some() || is_unified || is_in_lines && keys.key_store.is_some();
        if is_on {
            keys.check_for_clients(reader)?;
        } else if keys.key_store.is_some() {
            reader.warn(
                "ssl.keyStore.location",
                "ssl.keyStore.location has no effect on this server without secureClientPort=2281 or \
                 client.portUnification=true: no port speaks TLS.",
            );
        }
        let (super_user, has_x509) = (reader.get(SUPER_USER), has_x509(reader, ensemble));
        let named_groups = reader.get(NAMED_GROUPS);
        Ok(Self { port, host, is_unified, keys, super_user, has_x509, named_groups })
    }
}

/// Whether the scheme `x509` exists (A2): if TLS is enabled, or `authProvider.<anything>` adds it. Another member of the ensemble
/// may use TLS even if this one does not.
pub(crate) fn has_x509(reader: &KeyReader, ensemble: &Ensemble) -> bool {
    let has_provider = reader.get(PROVIDERS).iter().any(|class| class == X509_PROVIDER);
    has_secure_port_key(reader) || ensemble.has_secure_ports() || reader.get(UNIFIED) || has_provider
}

/// Whether a port can speak TLS with the keys under `prefix`.
pub(super) fn has_key_store(settings: &Settings, prefix: &str) -> bool {
    settings.non_empty(&format!("{prefix}keyStore{}", LOCATION.name)).is_some()
}

pub(super) fn has_secure_port_key(reader: &KeyReader) -> bool {
    reader.text(SECURE_PORT.name).is_some_and(|port| port != "0")
}

impl TlsKeys {
    /// Reads the keys under `prefix`, which ends with a dot.
    pub(crate) fn read(reader: &KeyReader, prefix: &'static str) -> Self {
        let client_auth = reader.under(prefix, CLIENT_AUTH);
        let (speaks_1_2, speaks_1_3) = versions(reader, prefix);
        let detection_timeout_ms = reader.under(prefix, DETECTION_MS);
        let mut revocations = reader.under(prefix, CRL_FILE);
        if !reader.under(prefix, CRL) && revocations.take().is_some() {
            let key = [prefix, CRL_FILE.name].concat();
            reader.warn(&*key, format!("{key} has no effect without {prefix}crl=true."));
        }
        Self {
            prefix,
            hosts: HostChecks::read(reader, prefix),
            revocations,
            key_store: store(reader, prefix, "keyStore"),
            trust_store: store(reader, prefix, "trustStore"),
            client_auth,
            speaks_1_2,
            speaks_1_3,
            cipher_suites: reader.under(prefix, CIPHER_SUITES),
            detection_timeout_ms,
        }
    }

    /// The settings for incoming connections: `server.trustStore.*` replaces the trust store (`X509Util`, since 3.10).
    pub(crate) fn incoming(self, reader: &KeyReader) -> Self {
        Self { trust_store: store(reader, self.prefix, "server.trustStore").or(self.trust_store), ..self }
    }

    /// The settings for outgoing connections: `client.keyStore.*` replaces the key store.
    pub(crate) fn outgoing(self, reader: &KeyReader) -> Self {
        Self { key_store: store(reader, self.prefix, "client.keyStore").or(self.key_store), ..self }
    }

    /// The keys `metricsProvider.ssl.*` (`PrometheusMetricsProvider`).
    pub(crate) fn read_for_metrics(reader: &KeyReader) -> Result<Self, ConfigError> {
        let prefix = METRICS_PREFIX;
        let client_auth = match [NEEDS_CERTIFICATE, WANTS_CERTIFICATE].map(|key| reader.under(prefix, key)) {
            [true, _] => ClientAuth::Need,
            [false, true] => ClientAuth::Want,
            [false, false] => ClientAuth::None,
        };
        let (speaks_1_2, speaks_1_3) = versions(reader, prefix);
        let keys = Self {
            prefix,
            key_store: store(reader, prefix, "keyStore"),
            trust_store: store(reader, prefix, "trustStore"),
            client_auth,
            speaks_1_2,
            speaks_1_3,
            cipher_suites: reader.under(prefix, CIPHER_SUITES),
            // HTTP ports use admin.idleTimeout instead.
            detection_timeout_ms: 0,
            hosts: HostChecks { of_called: false, of_callers: false, looks_up: false },
            revocations: None,
        };
        keys.check_key_store("metricsProvider.httpsPort")?;
        if client_auth == ClientAuth::Need && keys.trust_store.is_none() {
            return Err(ConfigError::new(
                format!("callers need a certificate, and {prefix}trustStore.location is not set"),
                format!("Set that key, or {prefix}need.client.auth=false."),
            ));
        }
        Ok(keys)
    }

    pub fn is_quorum(&self) -> bool {
        self.prefix == QUORUM_PREFIX
    }

    /// Checks that a key store is configured. `enabled_by` is the key that enables TLS.
    pub(crate) fn check_key_store(&self, enabled_by: &str) -> Result<(), ConfigError> {
        if self.key_store.is_some() {
            return Ok(());
        }
        let name = format!("{}keyStore.location", self.prefix);
        Err(ConfigError::new(
            format!("{enabled_by} asks for TLS, and {name} is not set"),
            format!("Name the file with the server's key and certificate: {name}=/etc/zookeeper/server.p12."),
        ))
    }

    /// Fails if a revocation check is configured that would not be performed.
    pub(crate) fn check_revocation(&self, reader: &KeyReader) -> Result<(), ConfigError> {
        let [crl, ocsp] = ["crl", "ocsp"].map(|name| format!("{}{name}", self.prefix));
        if boolean(reader, &ocsp, false) || reader.text(&ocsp).and_then(suggested_boolean) == Some(true) {
            return Err(reader.error(
                &ocsp,
                format!("{ocsp}=true asks for a check of revoked certificates that zkfast does not have"),
                format!(
                    "Set {ocsp}=false, and use the authorities' lists: {crl}=true and {crl}.location=FILE."
                ),
            ));
        }
        if reader.under(self.prefix, CRL) && self.revocations.is_none() {
            return Err(reader.error(
                &crl,
                format!("{crl}=true needs lists of revoked certificates, and zkfast does not download them"),
                format!(
                    "Keep the current list of each authority in a file, and name it: {crl}.location=FILE."
                ),
            ));
        }
        Ok(())
    }

    /// Checks the settings that TLS for clients requires.
    fn check_for_clients(&self, reader: &KeyReader) -> Result<(), ConfigError> {
        let key = |name: &str| format!("{}{name}", self.prefix);
        let candidates = [SECURE_PORT.name, UNIFIED.name];
        let enabled_by = candidates.into_iter().find(|key| reader.text(key).is_some()).unwrap_or_default();
        self.check_key_store(enabled_by).map_err(|error| reader.at_key(enabled_by, error))?;
        if self.client_auth != ClientAuth::None && self.trust_store.is_none() {
            let (name, auth) = (key("trustStore.location"), key("clientAuth"));
            let what =
                format!("clients are asked for certificates, and {name} does not say whose are trusted");
            let fix = format!("Set {name}, or {auth}=none if clients need no certificate.");
            if self.client_auth == ClientAuth::Need {
                return Err(reader.error(enabled_by, what, fix));
            }
            reader.warn(None, format!("{what}; no certificate counts. {fix}"));
        }
        self.check_revocation(reader)?;
        let name = key("authProvider");
        if let Some(provider) = reader.text(&name).filter(|provider| *provider != "x509") {
            let fix = "Remove the line: certificates prove identities of the scheme x509.";
            return Err(reader.error(
                &name,
                format!("{name}={provider}: there is no such provider here"),
                fix,
            ));
        }
        Ok(())
    }
}

/// A [`boolean`] that is true by default between servers.
fn quorum_boolean(reader: &KeyReader, key: &str) -> bool {
    boolean(reader, key, key.starts_with(QUORUM_PREFIX))
}

/// A [`boolean`] that is true by default between servers, unless `hostnameVerification` is off there.
fn verifies_callers(reader: &KeyReader, key: &str) -> bool {
    boolean(reader, key, key.starts_with(QUORUM_PREFIX) && reader.under(QUORUM_PREFIX, VERIFIES_SERVERS))
}

fn list(reader: &KeyReader, key: &str) -> Option<Vec<String>> {
    Some(reader.non_empty(key)?.split(',').map(|name| name.trim().to_owned()).collect())
}

/// The supported groups among those named, in lower case. Java accepts the list in quotes.
fn groups(reader: &KeyReader, key: &str) -> Option<Vec<String>> {
    const SUPPORTED: [&str; 4] = ["x25519", "secp256r1", "secp384r1", "secp521r1"];
    let names = list(reader, key)?.into_iter().map(|name| name.trim_matches('"').to_ascii_lowercase());
    let groups = Vec::from_iter(names.filter(|name| SUPPORTED.contains(&name.as_str())));
    if groups.is_empty() {
        let fix = format!("Add one of {}.", SUPPORTED.join(", "));
        reader.warn(key, format!("{key} names no supported group, so all are used. {fix}"));
        return None;
    }
    Some(groups)
}

/// Whether TLS 1.2 and 1.3 are enabled: by `ssl.enabledProtocols`, else by `ssl.protocol`, else both, as in Apache 3.8 and the
/// newest 3.9. Between servers Apache uses Java's own sockets, for which the protocol TLSv1.3 includes 1.2.
fn versions(reader: &KeyReader, prefix: &str) -> (bool, bool) {
    let named =
        |key: ConfigKey<Option<String>>| Some(([prefix, key.name].concat(), reader.under(prefix, key)?));
    let is_quorum = prefix == QUORUM_PREFIX;
    let Some((key, names)) = named(VERSIONS).or(named(PROTOCOL)) else { return (true, true) };
    let mut versions = (false, false);
    for name in names.split(',').map(str::trim) {
        match name {
            "TLSv1.2" => versions.0 = true,
            "TLSv1.3" if is_quorum && key.ends_with(".protocol") => versions = (true, true),
            "TLSv1.3" => versions.1 = true,
            // Java's name for all supported versions.
            "TLS" => versions = (true, true),
            _ => reader.warn(
                &*key,
                format!("{key} names {name}, which is not spoken: only TLSv1.2 and TLSv1.3 are safe."),
            ),
        }
    }
    if versions == (false, false) {
        // A list of only outdated versions gets a warning. Any other name may be a misspelt TLSv1.3, and must
        // not enable 1.2.
        let is_old = |name: &str| name.starts_with("SSL") || ["TLSv1", "TLSv1.0", "TLSv1.1"].contains(&name);
        if has_key_store(reader, prefix) && !names.split(',').map(str::trim).all(is_old) {
            let what = format!("{key}={names} names no version of TLS, so all would be allowed");
            reader.or_refuse::<()>(Err(reader.error(&key, what, "Write TLSv1.2 or TLSv1.3.")));
        }
        reader.warn(&*key, format!(
            "{key}={names} leaves no version of TLS; TLSv1.2 and TLSv1.3 are used. Write {prefix}enabledProtocols=TLSv1.2,TLSv1.3."
        ));
        return (true, true);
    }
    versions
}

/// The store of this `kind`, such as `keyStore`, if there is one.
fn store(reader: &KeyReader, prefix: &str, kind: &str) -> Option<StoreKeys> {
    let name = [prefix, kind].concat();
    let location = reader.under(&name, LOCATION)?;
    reader.under(&name, STORE_TYPE);
    let password = Password(reader.under(&name, PASSWORD));
    Some(StoreKeys { location, password, password_path: reader.under(&name, PASSWORD_PATH), name })
}

fn store_type(reader: &KeyReader, key: &str) {
    let is_known = |kind: &str| ["JKS", "PEM", "PKCS12"].contains(&kind.to_ascii_uppercase().as_str());
    if let Some(kind) = reader.non_empty(key).filter(|kind| !is_known(kind)) {
        reader.warn(key, format!(
            "{key}={kind} has no effect: the file is read as JKS, PEM or PKCS12. keytool -importkeystore converts other stores."
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, JavaFlags};

    const SECURE: &str = "secureClientPort=2281\nssl.keyStore.location=/k\nssl.keyStore.password=hidden\n";

    fn read(lines: &str, flags: &str) -> Result<Config, String> {
        let text = format!("dataDir=/d\nclientPort=1\n{lines}");
        Config::parse(None, text.as_bytes(), &JavaFlags::parse("", flags), None)
            .map_err(|error| error.to_string())
    }

    fn tls(lines: &str) -> ClientTls {
        read(lines, "").expect("good").tls
    }

    /// A24, O64. Danger: zkfast accepts clients that Apache rejects, or the reverse.
    #[test]
    fn defaults_are_those_of_apache() {
        assert!(!tls("").is_on() && !tls("").has_x509 && !tls("secureClientPort=0").is_on());
        let on = tls(&format!("{SECURE}ssl.trustStore.location=/t\n"));
        assert_eq!((on.port, on.is_unified, on.has_x509), (Some(2281), false, true));
        assert_eq!(
            (on.keys.client_auth, on.keys.speaks_1_2, on.keys.speaks_1_3),
            (ClientAuth::Need, true, true)
        );
        assert_eq!(on.keys.cipher_suites, None);
        let versions = |lines: &str| {
            let keys = tls(&format!("{SECURE}ssl.clientAuth=none\n{lines}")).keys;
            (keys.speaks_1_2, keys.speaks_1_3)
        };
        assert_eq!(versions("ssl.protocol=TLSv1.2"), (true, false));
        assert_eq!(versions("ssl.protocol=TLSv1.3"), (false, true));
        assert_eq!(versions("ssl.protocol=TLSv1.2\nssl.enabledProtocols=TLSv1.2, TLSv1.3"), (true, true));
        assert_eq!(versions("ssl.enabledProtocols=TLSv1.1,TLSv1.2"), (true, false));
    }

    /// Danger: a server starts and serves nobody, or everybody.
    #[test]
    fn invalid_tls_settings_fail_startup() {
        let check = |lines: &str, words: &[&str]| {
            let error = read(lines, "").expect_err(lines);
            assert!(words.iter().all(|word| error.contains(word)) && !error.contains("hidden"), "{error}");
        };
        check("secureClientPort=2281", &["ssl.keyStore.location"]);
        check("client.portUnification=true", &["client.portUnification", "ssl.keyStore.location"]);
        check(SECURE, &["ssl.trustStore.location", "ssl.clientAuth=none"]);
        let open = format!("{SECURE}ssl.clientAuth=none\n");
        check(&format!("{open}ssl.crl=true"), &["ssl.crl=true", "revoked"]);
        check(&format!("{open}ssl.ocsp=true"), &["ssl.ocsp=true", "ssl.crl.location"]);
        check(&format!("{open}ssl.authProvider=own"), &["ssl.authProvider=own"]);
    }

    /// Danger: a server does not start although a mistake has a safe interpretation, or it chooses the unsafe
    /// one.
    #[test]
    fn harmless_mistakes_warn_and_take_the_strict_reading() {
        let check = |lines: &str, word: &str| {
            let cfg = read(lines, "").expect(lines);
            assert!(cfg.warnings.iter().any(|warning| warning.contains(word)), "{lines}: {:?}", cfg.warnings);
            cfg.tls.keys
        };
        let trusting = format!("{SECURE}ssl.trustStore.location=/t\n");
        check("secureClientPortAddress=127.0.0.1", "without secureClientPort");
        check(&format!("{SECURE}ssl.clientAuth=want"), "no certificate counts");
        assert!(check(&format!("{trusting}ssl.keyStore.type=BCFKS"), "BCFKS").key_store.is_some());
        assert_eq!(check(&format!("{trusting}ssl.clientAuth=maybe"), "=maybe").client_auth, ClientAuth::Need);
        let keys = check(&format!("{trusting}ssl.enabledProtocols=TLSv1.1"), "leaves no version");
        assert!(keys.speaks_1_2 && keys.speaks_1_3);
    }

    /// Danger: a password appears in a log.
    #[test]
    fn password_is_never_printed() {
        let tls = tls(&format!("{SECURE}ssl.clientAuth=none"));
        assert_eq!(tls.keys.key_store.as_ref().map(|store| store.password.reveal()), Some("hidden"));
        assert!(!format!("{tls:?}").contains("hidden"));
    }

    /// O3: `-Dzookeeper.ssl.*` is equivalent to a line of the file. Danger: an operator who forgot the port gets no warning.
    #[test]
    fn flags_apply_and_store_without_a_port_warns() {
        let flags = "-Dzookeeper.ssl.keyStore.location=/k -Dzookeeper.ssl.clientAuth=none";
        let cfg = read("secureClientPort=2281\n", flags).expect("good");
        assert_eq!(cfg.tls.keys.key_store.map(|store| store.location), Some("/k".into()));
        assert_eq!(cfg.warnings, Vec::<String>::new());
        let warnings = read("", flags).expect("good").warnings;
        assert!(warnings.len() == 1 && warnings[0].contains("secureClientPort"), "{warnings:?}");
    }
}
