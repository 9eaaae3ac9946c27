//! Settings for access control and throttling (rows A2, A4, A6, A18, R2, R7, R8; O54-O56, O60, O62).

pub use crate::keys::client_limits::{ClientLimits, MultiReadLimits};
use crate::{
    ConfigError,
    keys::sasl::{self, SASL_PROVIDER},
    keys::tls::{self, X509_PROVIDER},
    sources::settings::Settings,
};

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
    /// Parses one of Java's names for the algorithm.
    fn parse(name: &str) -> Option<Self> {
        Some(match name.to_ascii_uppercase().as_str() {
            "SHA" | "SHA1" | "SHA-1" => Self::Sha1,
            "SHA224" | "SHA-224" => Self::Sha224,
            "SHA256" | "SHA-256" => Self::Sha256,
            "SHA384" | "SHA-384" => Self::Sha384,
            "SHA512" | "SHA-512" => Self::Sha512,
            "SHA512/224" | "SHA-512/224" => Self::Sha512To224,
            "SHA512/256" | "SHA-512/256" => Self::Sha512To256,
            "SHA3-224" => Self::Sha3To224,
            "SHA3-256" => Self::Sha3To256,
            "SHA3-384" => Self::Sha3To384,
            "SHA3-512" => Self::Sha3To512,
            _ => return None,
        })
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
    pub large_request_bytes: Option<usize>,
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
    #[doc(hidden)]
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

    pub(crate) fn read(set: &mut Settings) -> Result<Self, ConfigError> {
        let digest_enabled = set.property_switch("DigestAuthenticationProvider.enabled", true);
        let digest_algorithm = match set.text("DigestAuthenticationProvider.digestAlg") {
            None => DigestAlgorithm::default(),
            Some(name) => DigestAlgorithm::parse(name.trim()).ok_or_else(|| {
                set.error(
                    "DigestAuthenticationProvider.digestAlg",
                    format!("DigestAuthenticationProvider.digestAlg={name} is unknown"),
                    "Write SHA1, SHA-224, SHA-256, SHA-384, SHA-512, SHA-512/224, SHA-512/256 or one of SHA3-224 to SHA3-512.",
                )
            })?,
        };
        let most = i64::from(i32::MAX);
        let large_request_bytes = set.property_number("largeRequestThreshold", -1, -1, most);
        let large_requests_bytes_max =
            set.property_number("largeRequestMaxBytes", 100 << 20, 0, most) as usize;
        let requests_max = set.property_number("request_throttle_max_requests", 0, 0, most);
        let throttled_wait_ms = set.property_number("throttled_op_wait_time", 0, 0, most);
        // For its warnings. `LiveConfig` has the values.
        MultiReadLimits::read(set);
        Ok(Self {
            enforced_schemes: enforced_schemes(set, digest_enabled)?,
            digest_enabled,
            digest_algorithm,
            ensemble_names: ensemble_names(set),
            large_request_bytes: usize::try_from(large_request_bytes).ok(),
            large_requests_bytes_max,
            requests_max: (requests_max > 0).then_some(requests_max as usize),
            throttled_wait_ms: (throttled_wait_ms > 0).then_some(throttled_wait_ms as u64),
            drops_stale: drops_stale(set),
            client_limits: ClientLimits::read(set),
            connection_throttle: connection_throttle(set),
        })
    }
}

/// A2: `authProvider.<anything>=<class>` adds a scheme. Those of the classes below are there anyway.
fn ensemble_names(set: &mut Settings) -> EnsembleNames {
    const PACKAGE: &str = "org.apache.zookeeper.server.auth.";
    let mut has_scheme = false;
    let mut warnings = Vec::new();
    for setting in set.all().filter(|setting| setting.key.starts_with("authProvider.")) {
        match setting.value.strip_prefix(PACKAGE) {
            _ if setting.value == X509_PROVIDER || setting.value == SASL_PROVIDER => {}
            Some("EnsembleAuthenticationProvider") => has_scheme = true,
            Some("DigestAuthenticationProvider" | "IPAuthenticationProvider") => {}
            _ => warnings.push(format!(
                "{setting} has no effect: zkfast has no authentication provider but those of world, ip, digest, auth, \
                 sasl, x509 and ensemble."
            )),
        }
    }
    let names = set.text("ensembleAuthName").map(|names| names.split(',').map(|name| name.trim().to_owned()));
    let names = names.map(Iterator::collect);
    if names.is_some() && !has_scheme {
        warnings.push(format!(
            "ensembleAuthName has no effect, as with Apache, without authProvider.1={PACKAGE}EnsembleAuthenticationProvider."
        ));
    }
    set.warnings.extend(warnings);
    match names {
        _ if !has_scheme => EnsembleNames::NoScheme,
        None => EnsembleNames::Any,
        Some(names) => EnsembleNames::These(names),
    }
}

/// A18: a client must prove one of these schemes. One that does not exist is left out, which admits nobody more; if none is left,
/// the start fails.
fn enforced_schemes(set: &mut Settings, digest_enabled: bool) -> Result<Vec<String>, ConfigError> {
    // It takes the place of the other two keys (`AuthenticationHelper`).
    if set.property_switch("sessionRequireClientSASLAuth", false) {
        sasl::require_jaas(set, "sessionRequireClientSASLAuth")?;
        return Ok(vec!["sasl".to_owned()]);
    }
    if !set.property_switch("enforce.auth.enabled", false) {
        return Ok(Vec::new());
    }
    let cure = "List those that clients may prove, such as enforce.auth.schemes=digest.";
    let text = set.text("enforce.auth.schemes").unwrap_or_default();
    let schemes: Vec<String> =
        text.split(',').map(str::trim).filter(|scheme| !scheme.is_empty()).map(str::to_owned).collect();
    if schemes.is_empty() {
        let what = "enforce.auth.enabled=true without enforce.auth.schemes would reject every client";
        return Err(set.error("enforce.auth.enabled", what, cure));
    }
    let check = |scheme: &String| match scheme.as_str() {
        "ip" => Ok(()),
        "digest" if digest_enabled => Ok(()),
        "sasl" => sasl::require_jaas(set, "enforce.auth.schemes"),
        "x509" if tls::has_x509(set) => Ok(()),
        _ => {
            let what = format!("enforce.auth.schemes={text}: there is no scheme {scheme} here");
            Err(set.error("enforce.auth.schemes", what, cure))
        }
    };
    let errors: Vec<ConfigError> = schemes.iter().filter_map(|scheme| check(scheme).err()).collect();
    let usable: Vec<String> = schemes.iter().filter(|scheme| check(scheme).is_ok()).cloned().collect();
    for error in errors {
        if usable.is_empty() {
            return Err(error);
        }
        set.warn(format!("{}; clients must prove {}. {}", error.what, usable.join(" or "), error.cure));
    }
    Ok(usable)
}

fn drops_stale(set: &Settings) -> bool {
    set.property_switch("request_stale_latency_check", false)
        && set.property_switch("request_throttle_drop_stale", true)
}

fn connection_throttle(set: &mut Settings) -> ConnectionThrottle {
    let most = i64::from(i32::MAX);
    let mut number = |key: &str, default: i64, least: i64| {
        set.property_number(&format!("connection_throttle_{key}"), default, least, most)
    };
    let (tokens, fill_time_ms, fill_count) =
        (number("tokens", 0, 0), number("fill_time", 1, 1), number("fill_count", 1, 0));
    let freeze_time_ms = number("freeze_time", -1, -1);
    let local = number("local_session_weight", 1, 1);
    let global = number("global_session_weight", 3, 1).max(local);
    let renewed = number("renew_session_weight", 2, 1).max(local);
    let weighs = set.property_switch("connection_throttle_weight_enabled", false);
    let (global, renewed) = if weighs { (global, renewed) } else { (1, 1) };
    let mut share = |key: &str, default: f64| {
        let key = format!("connection_throttle_{key}");
        match set.text(&key).map(str::parse::<f64>) {
            None => default,
            Some(Ok(share)) if (0.0..=1.0).contains(&share) => share,
            Some(_) => {
                set.warn(format!("{key} is not a number from 0 to 1; {default} is used instead."));
                default
            }
        }
    };
    ConnectionThrottle {
        tokens: tokens * global,
        fill_time_ms,
        fill_count: fill_count * global,
        freeze_time_ms,
        drop_increase: share("drop_increase", 0.02),
        drop_decrease: share("drop_decrease", 0.002),
        decrease_ratio: share("decrease_ratio", 0.0),
        new_session_tokens: global,
        renewed_session_tokens: renewed,
    }
}
