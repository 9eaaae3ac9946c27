//! Where Apache reads its settings differently from zkfast: the settings that it ignores, and the lines that
//! stop its start. The sources are `QuorumPeerConfig` and the readers of its system properties, from 3.6.0
//! on. A version such as "3.8.2 3.9.0" lists the first release with a change on each branch.

use super::ApacheVersion;
use zkfast_config::{
    JavaFlags,
    keys::{self, log_writes, member, purging, sasl, server},
    limits,
    properties::{self, Property},
    settings::{Origin, Settings},
};

/// The keys that no version of Apache has. A name matches the end of a key.
const ZKFAST_ONLY: &[&str] = &[
    "admin.acceptClientCertificates",
    "admin.allowedHosts",
    "admin.console.writable",
    "answerOversizedRequests",
    "autoRepair",
    "crl.location",
    "expireClientsAhead",
    "historyRetention",
    "keepClientConnections",
    "keeperAvailabilityZone",
    "keeperExtensions",
    "leaderTimeout",
    "linearizableSync",
    "logLevel",
    "maxClientRequestsPerSecond",
    "maxSessionEphemerals",
    "maxSessionWatches",
    "memoryLimit",
    "request.warningthresholdms",
    log_writes::LOG_WRITER.name,
];

/// The first releases that have `fips-mode`.
const FIPS_MODE_SINCE: &str = "3.8.2 3.9.0";

/// A part of the name of each key that 3.6.0 lacks, and the first releases that have the key.
const LATER_KEYS: &[(&str, &str)] = &[
    ("admin.forceHttps", "3.6.3 3.7.1 3.8.0"),
    ("DigestAuthenticationProvider.digestAlg", "3.7.0"),
    ("DigestAuthenticationProvider.enabled", "3.7.0"),
    ("enforce.auth.", "3.7.0"),
    ("enforceQuota", "3.7.0"),
    ("kerberos.canonicalizeHostNames", "3.7.0"),
    ("superUser.", "3.7.0"),
    ("throttled_op_wait_time", "3.7.0"),
    ("metricsProvider.httpHost", "3.8.0"),
    ("Store.passwordPath", "3.8.0"),
    (sasl::FIPS_MODE.name, FIPS_MODE_SINCE),
    ("allowReverseDnsLookup", "3.8.6 3.9.5"),
    ("admin.needClientAuth", "3.9.0"),
    ("admin.rateLimiterIntervalInMS", "3.9.0"),
    ("admin.restore.enabled", "3.9.0"),
    ("admin.snapshot.enabled", "3.9.0"),
    ("usexforwardedfor", "3.9.3"),
    ("clientHostnameVerification", "3.9.4"),
    ("multiRead.", "3.8.8 3.9.7"),
    ("client.keyStore.", "3.10.0"),
    ("server.trustStore.", "3.10.0"),
    ("metricsProvider.httpsPort", "3.10.0"),
    ("metricsProvider.ssl.", "3.10.0"),
];

/// The keys that Apache reads with `Integer.getInteger`, which returns the default for a larger number.
const INT_PROPERTIES: [&str; 4] = [
    server::CONNECTIONS_MAX.name,
    server::CONTAINER_CHECK_MS.name,
    server::CONTAINER_DELETES_MAX.name,
    server::FRAME_BYTES.name,
];

/// The lines that zkfast tolerates with any value, and Apache only with a decimal number.
const NUMBERS: [&str; 8] = [
    member::CONNECT_TICKS.name,
    member::INIT_TICKS.name,
    member::OBSERVER_MASTER_PORT.name,
    member::SYNC_TICKS.name,
    purging::INTERVAL_MS.name,
    purging::RETAINED.name,
    server::HOST_CONNECTIONS_MAX.name,
    server::LISTEN_BACKLOG.name,
];

/// The lines that zkfast tolerates with any value, and Apache from 3.7.0 on only with `true` or `false`
/// (ZOOKEEPER-3721).
const SWITCHES: [&str; 4] = [
    member::LISTENS_ON_ALL.name,
    member::LOCAL_SESSIONS.name,
    member::MULTI_ADDRESS.name,
    member::UPGRADES_SESSIONS.name,
];

/// The keys whose values in effect the command `conf` prints, and that a restart would change.
pub(super) const REPORTED: [&str; 6] = [
    member::INIT_TICKS.name,
    member::SYNC_TICKS.name,
    server::HOST_CONNECTIONS_MAX.name,
    server::SESSION_MS_MAX.name,
    server::SESSION_MS_MIN.name,
    server::TICK_MS.name,
];

const EXTRA_BYTES: &str = "jute.maxbuffer.extrasize";

/// How Apache verifies the host names of its peers, unless a key turns that off.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerCheck {
    /// FIPS mode turns the verification off.
    Off,
    /// In FIPS mode, Java verifies them, and never looks an address up (`SSLContextAndOptions`).
    ByJava,
    /// Outside FIPS mode, `ZKTrustManager` verifies them.
    ByApache,
}

impl PeerCheck {
    pub(super) fn of(settings: &Settings, version: ApacheVersion) -> Self {
        match (is_in_fips_mode(settings, version), version.is_at_least("3.8.7 3.9.6")) {
            (false, _) => Self::ByApache,
            (true, false) => Self::Off,
            (true, true) => Self::ByJava,
        }
    }
}

/// Whether Apache runs in FIPS mode. That is off by default in every 3.8, and on from 3.9.0 (`X509Util`).
pub(super) fn is_in_fips_mode(settings: &Settings, version: ApacheVersion) -> bool {
    match settings.text(sasl::FIPS_MODE.name) {
        Some(value) => version.is_at_least(FIPS_MODE_SINCE) && value.eq_ignore_ascii_case("true"),
        None => version.is_at_least("3.9.0"),
    }
}

/// The lines of a `zoo.cfg` with these `bytes`, and those of the `flags`, that Apache's `version` obeys.
pub(super) fn obeyed(bytes: &[u8], flags: &JavaFlags, version: ApacheVersion) -> (Vec<Property>, JavaFlags) {
    let mut lines = properties::parse(bytes).unwrap_or_default();
    let written = Settings::new(None, &lines, flags);
    let has_netty = uses_netty(&written);
    let never_looks_up = PeerCheck::of(&written, version) == PeerCheck::ByJava;
    let knows = |key: &str| {
        !ZKFAST_ONLY.iter().any(|end| key.ends_with(end))
            && LATER_KEYS.iter().all(|(part, first)| !key.contains(part) || version.is_at_least(first))
            && (has_netty || key != "client.portUnification")
            && !(never_looks_up && key.ends_with(".allowReverseDnsLookup"))
    };
    // Java takes a byte order mark for a part of the first key.
    let has_bom = bytes.starts_with("\u{feff}".as_bytes());
    lines.retain(|Property { key, value, line }| {
        knows(key) && key != keys::FRAME_LIMIT && !(has_bom && *line == 1) && is_usable(key, value)
    });
    let flags = flags.retaining(|name, value| match name.strip_prefix("zookeeper.") {
        Some(key) if key == keys::FRAME_LIMIT || keys::in_java(key).is_some() => false,
        Some(key) => knows(key) && is_usable(key, value),
        None => is_usable(name, value),
    });
    (lines, flags)
}

/// With a TLS port, Apache either chooses Netty itself or does not start.
fn uses_netty(settings: &Settings) -> bool {
    settings.text("serverCnxnFactory").is_some_and(|class| class.contains("Netty"))
        || settings.text("secureClientPort").is_some()
}

/// Whether Java parses `value` as zkfast does. Java does not trim a flag, and the last flag in a `java.env`
/// with Windows line ends has a trailing carriage return.
fn is_usable(key: &str, value: &str) -> bool {
    let trimmed = value.trim();
    let number = keys::java_long(trimmed);
    let is_typed = number.is_some() || trimmed.eq_ignore_ascii_case("true") && !key.starts_with("ssl.");
    let overflows = INT_PROPERTIES.contains(&key) && number.is_some_and(|number| number > i32::MAX.into());
    !(is_typed && trimmed != value || overflows)
}

/// Why Apache's `version` might not start again with these `settings`, each with the fix.
pub(super) fn restart_failures(settings: &Settings, version: ApacheVersion) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for line in settings.all().filter(|setting| matches!(setting.origin, Origin::Line(_))) {
        let (key, value) = (line.key.as_str(), line.value.to_ascii_lowercase());
        let has_units = key == purging::INTERVAL_MS.name && version.is_at_least("3.10.0");
        let needed = if NUMBERS.contains(&key) && !has_units && value.parse::<i32>().is_err() {
            "a whole number and nothing else"
        } else if SWITCHES.contains(&key) && version.is_at_least("3.7.0") && value.parse::<bool>().is_err() {
            "true or false"
        } else {
            continue;
        };
        let fix = format!("In Apache's zoo.cfg, write {needed}.");
        found.push((format!("Apache cannot start again with {line}"), fix));
    }
    // Apache reads a record of up to the sum of the two keys, and zkfast writes up to twice the first.
    let number = |key: &str| keys::java_long(settings.text(key)?);
    let frame_bytes = number(keys::FRAME_LIMIT).unwrap_or(limits::FRAME_BYTES_DEFAULT.into());
    if let Some(extra_bytes) = number(EXTRA_BYTES).filter(|bytes| *bytes < frame_bytes) {
        found.push((
            format!(
                "with {EXTRA_BYTES}={extra_bytes}, Apache cannot load the largest records that zkfast writes"
            ),
            format!("In Apache's zoo.cfg, write {EXTRA_BYTES}={frame_bytes}."),
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a key is renamed or misspelt here, and its rule no longer applies.
    #[test]
    fn every_rule_names_a_key() {
        let parts = ZKFAST_ONLY.iter().chain(LATER_KEYS.iter().map(|(part, _)| part));
        for part in parts {
            assert!(keys::all().any(|(key, ..)| key.contains(part)), "{part}");
        }
    }
}
