//! The keys of access control and throttling (rows A2, A4, A6, A18, R2, R7, R8; O54-O56, O60, O62). `row.rs`
//! explains the syntax of `rows!`.

use super::parse::{Checked, boolean, int, or_refuse, or_warn, real, switch, text, text_or, yes_or_no};
use super::row::{ConfigKey, EITHER, KeyReader, rows};
use super::sasl::{self, SASL_PROVIDER};
use super::tls::X509_PROVIDER;
pub use crate::keys::client_limits::{ClientLimits, MultiReadLimits};

rows! {
    SKIP_ACL: bool = EITHER "skipACL", yes_or_no(false);
    SUPER_DIGEST: Option<String> = EITHER "DigestAuthenticationProvider.superDigest", text();
    DIGEST_SCHEME: bool = EITHER "DigestAuthenticationProvider.enabled", boolean(true), protects_if false;
    DIGEST_ALGORITHM: DigestAlgorithm = EITHER "DigestAuthenticationProvider.digestAlg", or_refuse(algorithm, DigestAlgorithm::Sha1);
    ENSEMBLE_NAMES: EnsembleNames = EITHER "ensembleAuthName", ensemble_names();
    REQUIRE_SASL: bool = EITHER "sessionRequireClientSASLAuth", boolean(false), protects_if true;
    ENFORCE: bool = EITHER "enforce.auth.enabled", boolean_if(false, REQUIRE_SASL, false), protects_if true;
    SCHEMES: String = EITHER "enforce.auth.schemes", text_or(""), permits;
    EXPIRES_AHEAD: bool = EITHER "expireClientsAhead", or_warn(switch, false);
    LARGE_BYTES: i32 = EITHER "largeRequestThreshold", int(-1, -1);
    LARGE_BYTES_MAX: usize = EITHER "largeRequestMaxBytes", int(100 << 20, 0);
    REQUESTS_MAX: usize = EITHER "request_throttle_max_requests", int(0, 0), reloads;
    THROTTLED_WAIT_MS: u64 = EITHER "throttled_op_wait_time", int(0, 0);
    CHECKS_STALE: bool = EITHER "request_stale_latency_check", boolean(false);
    DROPS_STALE: bool = EITHER "request_throttle_drop_stale", boolean_if(true, CHECKS_STALE, true);
    TOKENS: i64 = EITHER "connection_throttle_tokens", int(0, 0);
    FILL_MS: i64 = EITHER "connection_throttle_fill_time", int(1, 1);
    FILL_COUNT: i64 = EITHER "connection_throttle_fill_count", int(1, 0);
    FREEZE_MS: i64 = EITHER "connection_throttle_freeze_time", int(-1, -1);
    DROP_INCREASE: f64 = EITHER "connection_throttle_drop_increase", real(0.02, Some(0.0..=1.0));
    DROP_DECREASE: f64 = EITHER "connection_throttle_drop_decrease", real(0.002, Some(0.0..=1.0));
    DECREASE_RATIO: f64 = EITHER "connection_throttle_decrease_ratio", real(0.0, Some(0.0..=1.0));
    WEIGHS: bool = EITHER "connection_throttle_weight_enabled", boolean(false);
    GLOBAL_WEIGHT: i64 = EITHER "connection_throttle_global_session_weight", int(3, 1);
    LOCAL_WEIGHT: i64 = EITHER "connection_throttle_local_session_weight", int(1, 1);
    RENEW_WEIGHT: i64 = EITHER "connection_throttle_renew_session_weight", int(2, 1);
}

/// Algorithms for the digests of scheme `digest` (`DigestAuthenticationProvider.digestAlg`, A4).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DigestAlgorithm {
    #[default]
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
    Sha512To224,
    Sha512To256,
    Sha3To224,
    Sha3To256,
    Sha3To384,
    Sha3To512,
}

impl DigestAlgorithm {
    /// Every algorithm, with Java's names for it.
    pub(crate) const ALL: [(Self, &[&str]); 11] = [
        (Self::Sha1, &["SHA", "SHA1", "SHA-1"]),
        (Self::Sha224, &["SHA224", "SHA-224"]),
        (Self::Sha256, &["SHA256", "SHA-256"]),
        (Self::Sha384, &["SHA384", "SHA-384"]),
        (Self::Sha512, &["SHA512", "SHA-512"]),
        (Self::Sha512To224, &["SHA512/224", "SHA-512/224"]),
        (Self::Sha512To256, &["SHA512/256", "SHA-512/256"]),
        (Self::Sha3To224, &["SHA3-224"]),
        (Self::Sha3To256, &["SHA3-256"]),
        (Self::Sha3To384, &["SHA3-384"]),
        (Self::Sha3To512, &["SHA3-512"]),
    ];
}

/// Limits the rate at which new connections get sessions (R7): a token bucket, and a drop probability that grows while the bucket
/// is empty.
#[derive(Clone, PartialEq, Debug)]
pub struct ConnectionThrottle {
    /// `connection_throttle_tokens`: the bucket's capacity; 0 disables throttling. Already multiplied by the weight of a new
    /// session, if weights are enabled.
    pub tokens: i64,
    /// `connection_throttle_fill_time`: milliseconds in which `fill_count` tokens come back, at least 1.
    pub fill_time_ms: i64,
    /// `connection_throttle_fill_count`, multiplied by the same weight as `tokens`.
    pub fill_count: i64,
    /// `connection_throttle_freeze_time`: milliseconds between updates of the drop probability; -1 keeps it at 0.
    pub freeze_time_ms: i64,
    /// `connection_throttle_drop_increase`: added to the drop probability when the bucket is empty.
    pub drop_increase: f64,
    /// `connection_throttle_drop_decrease`: subtracted from the drop probability when the bucket is full.
    pub drop_decrease: f64,
    /// `connection_throttle_decrease_ratio`: the part of the bucket that may be missing for it to count as full.
    pub decrease_ratio: f64,
    /// Tokens that a new session costs: `connection_throttle_global_session_weight`, or 1 where weights do not count.
    pub new_session_tokens: i64,
    /// Tokens that a reconnecting session costs: `connection_throttle_renew_session_weight`, or 1.
    pub renewed_session_tokens: i64,
}

/// Scheme `ensemble` (A11, `EnsembleAuthenticationProvider`): a client sends the name of the ensemble that it expects. A server
/// of another ensemble closes the connection, so that the client tries its next address. The scheme grants no identity.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum EnsembleNames {
    /// No `authProvider.*` enables the scheme.
    #[default]
    NoScheme,
    /// `ensembleAuthName` is not set, so any name is accepted.
    Any,
    /// `ensembleAuthName`, names with commas between them.
    These(Vec<String>),
}

/// The result of checking the ensemble name that a client sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameVerdict {
    NoScheme,
    /// There was nothing to compare.
    Skipped,
    Right,
    Wrong,
}

impl EnsembleNames {
    /// Compares the name that a client sent as its proof.
    pub fn judge(&self, name: Option<&[u8]>) -> NameVerdict {
        match (self, name) {
            (Self::NoScheme, _) => NameVerdict::NoScheme,
            (Self::Any, _) | (_, None | Some([])) => NameVerdict::Skipped,
            (Self::These(names), Some(name)) => {
                let name = String::from_utf8_lossy(name);
                if names.iter().any(|one| *one == name) { NameVerdict::Right } else { NameVerdict::Wrong }
            }
        }
    }
}

/// The exemptions from ACL checks.
#[derive(Clone, Debug)]
pub struct AccessKeys {
    /// `skipACL`: only the value `yes` turns checks off.
    pub skip_acl: bool,
    /// `DigestAuthenticationProvider.superDigest`: `super:<base64 of sha1>`.
    pub super_digest: Option<String>,
}

impl AccessKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        Self { skip_acl: reader.get(SKIP_ACL), super_digest: reader.get(SUPER_DIGEST) }
    }
}

/// The access checks and throttles applied to clients.
#[derive(Clone, PartialEq, Debug)]
pub struct Protection {
    /// `enforce.auth.schemes` with `enforce.auth.enabled`: a client must authenticate with one of these before any other request
    /// (A18). Empty: authentication is optional.
    pub enforced_schemes: Vec<String>,
    /// `DigestAuthenticationProvider.enabled`: whether scheme `digest` exists (A2).
    pub digest_enabled: bool,
    pub digest_algorithm: DigestAlgorithm,
    /// `ensembleAuthName`: the accepted ensemble names.
    pub ensemble_names: EnsembleNames,
    /// `largeRequestThreshold`: requests of more bytes count as large (R2); `None` for none.
    pub(crate) large_request_bytes: Option<usize>,
    /// `largeRequestMaxBytes`: bytes of large requests that the server holds at once.
    pub large_requests_bytes_max: usize,
    /// `request_throttle_max_requests`: requests in the server at once (R8); `None` for the server's own bound.
    pub requests_max: Option<usize>,
    /// `throttled_op_wait_time`: a request that was held back for longer gets THROTTLEDOP (-127) (R8); `None`
    /// for never.
    pub throttled_wait_ms: Option<u64>,
    /// `request_stale_latency_check` with `request_throttle_drop_stale`: a connection whose requests were held back for
    /// longer than its session's timeout is closed, and they are dropped (R8).
    pub drops_stale: bool,
    pub connection_throttle: ConnectionThrottle,
    pub client_limits: ClientLimits,
}

impl Protection {
    /// Whether a request of so many bytes is a large one (R2).
    #[inline]
    pub fn is_large(&self, bytes: usize) -> bool {
        self.large_request_bytes.is_some_and(|max| bytes > max)
    }

    /// Whether `scheme` is one of the enforced authentication schemes (A18).
    pub fn enforces(&self, scheme: &str) -> bool {
        self.enforced_schemes.iter().any(|one| one == scheme)
    }

    pub(crate) fn read(reader: &KeyReader, has_x509: bool) -> Checked<Self> {
        Ok(Self {
            digest_enabled: reader.get(DIGEST_SCHEME),
            digest_algorithm: reader.get(DIGEST_ALGORITHM),
            large_request_bytes: usize::try_from(reader.get(LARGE_BYTES)).ok(),
            large_requests_bytes_max: reader.get(LARGE_BYTES_MAX),
            requests_max: Some(reader.get(REQUESTS_MAX)).filter(|max| *max > 0),
            throttled_wait_ms: Some(reader.get(THROTTLED_WAIT_MS)).filter(|ms| *ms > 0),
            enforced_schemes: enforced_schemes(reader, has_x509)?,
            ensemble_names: reader.get(ENSEMBLE_NAMES),
            drops_stale: reader.get(DROPS_STALE),
            client_limits: ClientLimits::read(reader),
            connection_throttle: connection_throttle(reader),
        })
    }
}

/// A [`boolean`] that is false unless the key `other` has the value `needed`.
fn boolean_if(reader: &KeyReader, key: &str, default: bool, other: ConfigKey<bool>, needed: bool) -> bool {
    reader.get(other) == needed && boolean(reader, key, default)
}

fn algorithm(reader: &KeyReader, key: &str, default: DigestAlgorithm) -> Checked<DigestAlgorithm> {
    let Some(name) = reader.text(key) else { return Ok(default) };
    let fix = "Write SHA1, SHA-224, SHA-256, SHA-384, SHA-512, SHA-512/224, SHA-512/256 or one of SHA3-224 to SHA3-512.";
    let is_meant = |known: &&str| known.eq_ignore_ascii_case(name);
    match DigestAlgorithm::ALL.into_iter().find(|(_, names)| names.iter().any(is_meant)) {
        Some((algorithm, _)) => Ok(algorithm),
        None => Err(reader.error(key, format!("{key}={name} is unknown"), fix)),
    }
}

/// Reads `ensembleAuthName`, and warns of unknown providers. `authProvider.<anything>=<class>` adds a scheme
/// (A2). The schemes of the other known classes exist without it.
fn ensemble_names(reader: &KeyReader, key: &str) -> EnsembleNames {
    const PACKAGE: &str = "org.apache.zookeeper.server.auth.";
    let mut has_scheme = false;
    for setting in reader.matching(sasl::PROVIDERS.name) {
        match setting.value.strip_prefix(PACKAGE) {
            _ if setting.value == X509_PROVIDER || setting.value == SASL_PROVIDER => {}
            Some("EnsembleAuthenticationProvider") => has_scheme = true,
            Some("DigestAuthenticationProvider" | "IPAuthenticationProvider") => {}
            _ => reader.warn(&*setting.key, format!(
                "{setting} has no effect: zkfast has no authentication provider but those of world, ip, digest, auth, \
                 sasl, x509 and ensemble."
            )),
        }
    }
    let names = reader.text(key).map(|names| names.split(',').map(|name| name.trim().to_owned()));
    let names = names.map(Iterator::collect);
    if names.is_some() && !has_scheme {
        reader.warn(key, format!(
            "{key} has no effect, as with Apache, without authProvider.1={PACKAGE}EnsembleAuthenticationProvider."
        ));
    }
    match names {
        _ if !has_scheme => EnsembleNames::NoScheme,
        None => EnsembleNames::Any,
        Some(names) => EnsembleNames::These(names),
    }
}

/// The schemes of which a client must authenticate with one (A18). A scheme that does not exist is left out,
/// which admits no further client. If no scheme is left, the start fails.
fn enforced_schemes(reader: &KeyReader, has_x509: bool) -> Checked<Vec<String>> {
    // This key overrides `enforce.auth.enabled` and `enforce.auth.schemes` (`AuthenticationHelper`).
    if reader.get(REQUIRE_SASL) {
        sasl::require_jaas(reader, REQUIRE_SASL.name)?;
        return Ok(vec!["sasl".to_owned()]);
    }
    if !reader.get(ENFORCE) {
        return Ok(Vec::new());
    }
    let fix = "List those that clients may prove, such as enforce.auth.schemes=digest.";
    let (key, text) = (SCHEMES.name, reader.get(SCHEMES));
    let schemes: Vec<String> =
        text.split(',').map(str::trim).filter(|scheme| !scheme.is_empty()).map(str::to_owned).collect();
    if schemes.is_empty() {
        let what = "enforce.auth.enabled=true without enforce.auth.schemes would reject every client";
        return Err(reader.error(ENFORCE.name, what, fix));
    }
    let check = |scheme: &String| match scheme.as_str() {
        "ip" => Ok(()),
        "digest" if reader.get(DIGEST_SCHEME) => Ok(()),
        "sasl" => sasl::require_jaas(reader, key),
        "x509" if has_x509 => Ok(()),
        _ => Err(reader.error(key, format!("{key}={text}: there is no scheme {scheme} here"), fix)),
    };
    let usable: Vec<String> = schemes.iter().filter(|scheme| check(scheme).is_ok()).cloned().collect();
    for error in schemes.iter().filter_map(|scheme| check(scheme).err()) {
        if usable.is_empty() {
            return Err(error);
        }
        reader
            .warn(key, format!("{}; clients must prove {}. {}", error.what, usable.join(" or "), error.fix));
    }
    Ok(usable)
}

pub(crate) fn warn_of_unenforced_schemes(reader: &KeyReader) {
    if reader.has(SCHEMES) && !reader.has(ENFORCE) {
        reader.warn(SCHEMES.name, "enforce.auth.schemes has no effect without enforce.auth.enabled=true.");
    }
}

fn connection_throttle(reader: &KeyReader) -> ConnectionThrottle {
    let [tokens, fill_time_ms, fill_count, freeze_time_ms] =
        [TOKENS, FILL_MS, FILL_COUNT, FREEZE_MS].map(|key| reader.get(key));
    let [local, global, renewed] = [LOCAL_WEIGHT, GLOBAL_WEIGHT, RENEW_WEIGHT].map(|key| reader.get(key));
    let (global, renewed) = if reader.get(WEIGHS) { (global.max(local), renewed.max(local)) } else { (1, 1) };
    ConnectionThrottle {
        tokens: tokens * global,
        fill_time_ms,
        fill_count: fill_count * global,
        freeze_time_ms,
        drop_increase: reader.get(DROP_INCREASE),
        drop_decrease: reader.get(DROP_DECREASE),
        decrease_ratio: reader.get(DECREASE_RATIO),
        new_session_tokens: global,
        renewed_session_tokens: renewed,
    }
}
