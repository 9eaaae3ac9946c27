//! Settings for access control and throttling (rows A2, A4, A6, A18, R2, R7, R8; O54-O56, O60, O62).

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
    ENFORCE: bool = EITHER "enforce.auth.enabled", boolean_if(false, (REQUIRE_SASL, false)), protects_if true;
    SCHEMES: String = EITHER "enforce.auth.schemes", text_or(""), permits;
    EXPIRES_AHEAD: bool = EITHER "expireClientsAhead", or_warn(switch, false);
    LARGE_BYTES: i32 = EITHER "largeRequestThreshold", int(-1, -1);
    LARGE_BYTES_MAX: usize = EITHER "largeRequestMaxBytes", int(100 << 20, 0);
    REQUESTS_MAX: usize = EITHER "request_throttle_max_requests", int(0, 0), reloads;
    THROTTLED_WAIT_MS: u64 = EITHER "throttled_op_wait_time", int(0, 0);
    CHECKS_STALE: bool = EITHER "request_stale_latency_check", boolean(false);
    DROPS_STALE: bool = EITHER "request_throttle_drop_stale", boolean_if(true, (CHECKS_STALE, true));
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
    /// Java's `SHA1`, the default.
    #[default]
    Sha1,
    /// `SHA-224`.
    Sha224,
    /// `SHA-256`.
    Sha256,
    /// `SHA-384`.
    Sha384,
    /// `SHA-512`.
    Sha512,
    /// `SHA-512/224`.
    Sha512To224,
    /// `SHA-512/256`.
    Sha512To256,
    /// `SHA3-224`.
    Sha3To224,
    /// `SHA3-256`.
    Sha3To256,
    /// `SHA3-384`.
    Sha3To384,
    /// `SHA3-512`.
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

    /// Parses one of Java's names for the algorithm.
    fn parse(name: &str) -> Option<Self> {
        let is_meant = |known: &&str| known.eq_ignore_ascii_case(name);
        Self::ALL.into_iter().find_map(|(algorithm, names)| names.iter().any(is_meant).then_some(algorithm))
    }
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
    /// `connection_throttle_fill_count`, weighed as `tokens`.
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
    /// No `authProvider.*` asks for the scheme: there is none.
    #[default]
    NoScheme,
    /// `ensembleAuthName` is not set: any name will do.
    Any,
    /// `ensembleAuthName`, names with commas between them.
    These(Vec<String>),
}

/// The result of checking the ensemble name that a client sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameVerdict {
    /// The scheme does not exist.
    NoScheme,
    /// There was nothing to compare.
    Skipped,
    /// The name matches this ensemble.
    Right,
    /// The name does not match this ensemble.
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
    pub(crate) fn read(set: &KeyReader) -> Self {
        Self { skip_acl: set.get(SKIP_ACL), super_digest: set.get(SUPER_DIGEST) }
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
    /// `DigestAuthenticationProvider.digestAlg`.
    pub digest_algorithm: DigestAlgorithm,
    /// `ensembleAuthName`: the accepted ensemble names.
    pub ensemble_names: EnsembleNames,
    /// `largeRequestThreshold`: requests of more bytes count as large (R2); `None` for none.
    pub(crate) large_request_bytes: Option<usize>,
    /// `largeRequestMaxBytes`: bytes of large requests that the server holds at once.
    pub large_requests_bytes_max: usize,
    /// `request_throttle_max_requests`: requests in the server at once (R8); `None` for the server's own bound.
    pub requests_max: Option<usize>,
    /// `throttled_op_wait_time`: a request that was held back for longer is answered -127 (R8); `None` for never.
    pub throttled_wait_ms: Option<u64>,
    /// `request_stale_latency_check` with `request_throttle_drop_stale`: a connection whose requests were held back for
    /// longer than its session's timeout is closed, and they are dropped (R8).
    pub drops_stale: bool,
    /// The throttle of new connections.
    pub connection_throttle: ConnectionThrottle,
    /// The limits for each client.
    pub client_limits: ClientLimits,
}

impl Protection {
    /// Whether a request of so many bytes is a large one (R2).
    #[inline]
    pub fn is_large(&self, bytes: usize) -> bool {
        self.large_request_bytes.is_some_and(|most| bytes > most)
    }

    /// Whether `scheme` is one of the enforced authentication schemes (A18).
    pub fn enforces(&self, scheme: &str) -> bool {
        self.enforced_schemes.iter().any(|one| one == scheme)
    }

    pub(crate) fn read(set: &KeyReader, has_x509: bool) -> Checked<Self> {
        Ok(Self {
            digest_enabled: set.get(DIGEST_SCHEME),
            digest_algorithm: set.get(DIGEST_ALGORITHM),
            large_request_bytes: usize::try_from(set.get(LARGE_BYTES)).ok(),
            large_requests_bytes_max: set.get(LARGE_BYTES_MAX),
            requests_max: Some(set.get(REQUESTS_MAX)).filter(|most| *most > 0),
            throttled_wait_ms: Some(set.get(THROTTLED_WAIT_MS)).filter(|ms| *ms > 0),
            enforced_schemes: enforced_schemes(set, has_x509)?,
            ensemble_names: set.get(ENSEMBLE_NAMES),
            drops_stale: set.get(DROPS_STALE),
            client_limits: ClientLimits::read(set),
            connection_throttle: connection_throttle(set),
        })
    }
}

/// A [`boolean`] that is false unless the key `other` has the value `needed`.
fn boolean_if(set: &KeyReader, key: &str, default: bool, (other, needed): (ConfigKey<bool>, bool)) -> bool {
    set.get(other) == needed && boolean(set, key, default)
}

fn algorithm(set: &KeyReader, key: &str, default: DigestAlgorithm) -> Checked<DigestAlgorithm> {
    let Some(name) = set.text(key) else { return Ok(default) };
    let fix = "Write SHA1, SHA-224, SHA-256, SHA-384, SHA-512, SHA-512/224, SHA-512/256 or one of SHA3-224 to SHA3-512.";
    DigestAlgorithm::parse(name).ok_or_else(|| set.error(key, format!("{key}={name} is unknown"), fix))
}

/// A2: `authProvider.<anything>=<class>` adds a scheme. Those of the classes below are there anyway.
fn ensemble_names(set: &KeyReader, key: &str) -> EnsembleNames {
    const PACKAGE: &str = "org.apache.zookeeper.server.auth.";
    let mut has_scheme = false;
    for setting in set.matching(sasl::PROVIDERS.name) {
        match setting.value.strip_prefix(PACKAGE) {
            _ if setting.value == X509_PROVIDER || setting.value == SASL_PROVIDER => {}
            Some("EnsembleAuthenticationProvider") => has_scheme = true,
            Some("DigestAuthenticationProvider" | "IPAuthenticationProvider") => {}
            _ => set.warn(&*setting.key, format!(
                "{setting} has no effect: zkfast has no authentication provider but those of world, ip, digest, auth, \
                 sasl, x509 and ensemble."
            )),
        }
    }
    let names = set.text(key).map(|names| names.split(',').map(|name| name.trim().to_owned()));
    let names = names.map(Iterator::collect);
    if names.is_some() && !has_scheme {
        set.warn(key, format!(
            "{key} has no effect, as with Apache, without authProvider.1={PACKAGE}EnsembleAuthenticationProvider."
        ));
    }
    match names {
        _ if !has_scheme => EnsembleNames::NoScheme,
        None => EnsembleNames::Any,
        Some(names) => EnsembleNames::These(names),
    }
}

/// A18: a client must prove one of these schemes. One that does not exist is left out, which admits nobody more; if none is left,
/// the start fails.
fn enforced_schemes(set: &KeyReader, has_x509: bool) -> Checked<Vec<String>> {
    // It takes the place of the other two keys (`AuthenticationHelper`).
    if set.get(REQUIRE_SASL) {
        sasl::require_jaas(set, REQUIRE_SASL.name)?;
        return Ok(vec!["sasl".to_owned()]);
    }
    if !set.get(ENFORCE) {
        return Ok(Vec::new());
    }
    let fix = "List those that clients may prove, such as enforce.auth.schemes=digest.";
    let (key, text) = (SCHEMES.name, set.get(SCHEMES));
    let schemes: Vec<String> =
        text.split(',').map(str::trim).filter(|scheme| !scheme.is_empty()).map(str::to_owned).collect();
    if schemes.is_empty() {
        let what = "enforce.auth.enabled=true without enforce.auth.schemes would reject every client";
        return Err(set.error(ENFORCE.name, what, fix));
    }
    let check = |scheme: &String| match scheme.as_str() {
        "ip" => Ok(()),
        "digest" if set.get(DIGEST_SCHEME) => Ok(()),
        "sasl" => sasl::require_jaas(set, key),
        "x509" if has_x509 => Ok(()),
        _ => Err(set.error(key, format!("{key}={text}: there is no scheme {scheme} here"), fix)),
    };
    let errors: Vec<_> = schemes.iter().filter_map(|scheme| check(scheme).err()).collect();
    let usable: Vec<String> = schemes.iter().filter(|scheme| check(scheme).is_ok()).cloned().collect();
    for error in errors {
        if usable.is_empty() {
            return Err(error);
        }
        set.warn(key, format!("{}; clients must prove {}. {}", error.what, usable.join(" or "), error.fix));
    }
    Ok(usable)
}

pub(crate) fn warn_of_unenforced_schemes(set: &KeyReader) {
    if set.has(SCHEMES) && !set.has(ENFORCE) {
        set.warn(SCHEMES.name, "enforce.auth.schemes has no effect without enforce.auth.enabled=true.");
    }
}

fn connection_throttle(set: &KeyReader) -> ConnectionThrottle {
    let [tokens, fill_time_ms, fill_count, freeze_time_ms] =
        [TOKENS, FILL_MS, FILL_COUNT, FREEZE_MS].map(|key| set.get(key));
    let [local, global, renewed] = [LOCAL_WEIGHT, GLOBAL_WEIGHT, RENEW_WEIGHT].map(|key| set.get(key));
    let (global, renewed) = if set.get(WEIGHS) { (global.max(local), renewed.max(local)) } else { (1, 1) };
    ConnectionThrottle {
        tokens: tokens * global,
        fill_time_ms,
        fill_count: fill_count * global,
        freeze_time_ms,
        drop_increase: set.get(DROP_INCREASE),
        drop_decrease: set.get(DROP_DECREASE),
        decrease_ratio: set.get(DECREASE_RATIO),
        new_session_tokens: global,
        renewed_session_tokens: renewed,
    }
}
