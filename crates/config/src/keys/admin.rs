//! The keys of the HTTP endpoints: the AdminServer and Apache's metrics provider for Prometheus.

use super::parse::{Checked, boolean, exactly, int, long, or_warn, port, switch, text, text_or};
use super::row::{ConfigKey, EITHER, FILE, KeyReader, rows};
use crate::{
    properties::{self, Property},
    sources::secrets::{key_without_secret, without_secret},
    tls::TlsKeys,
};

rows! {
    // Apache 3.9 turns it off only for "false", and 3.10 turns it on only for "true".
    ENABLED: bool = EITHER "admin.enableServer", or_warn(switch, true), protects_if false, spares_clients;
    HOST: Option<String> = EITHER "admin.serverAddress", text(), listed, binds, spares_clients;
    PORT: u16 = EITHER "admin.serverPort", long(PORT_DEFAULT, 0..=u16::MAX.into()), listed;
    ALLOWED_HOSTS: Vec<String> = EITHER "admin.allowedHosts", names(), permits;
    COMMAND_URL: String = EITHER "admin.commandURL", url_prefix("/commands");
    IDLE_MS: u32 = EITHER "admin.idleTimeout", int(30_000, 1);
    UNIFIED: bool = EITHER "admin.portUnification", boolean(false), protects_if false, spares_clients;
    FORCE_HTTPS: bool = EITHER "admin.forceHttps", boolean(false), protects_if true, spares_clients;
    NEEDS_CERTIFICATE: bool = EITHER "admin.needClientAuth", boolean(false), protects_if true, spares_clients;
    ACCEPTS_CLIENTS: bool = EITHER "admin.acceptClientCertificates", boolean(true), protects_if false, spares_clients;
    WRITABLE: bool = EITHER "admin.console.writable", boolean(false), protects_if false, spares_clients;
    TRUSTS_ROOT_ACL: bool = EITHER "admin.trustRootAcl", boolean(false), protects_if false, spares_clients;
    SNAPSHOT: bool = EITHER "admin.snapshot.enabled", boolean(true), protects_if false, spares_clients;
    RESTORE: bool = EITHER "admin.restore.enabled", boolean(true), protects_if false, spares_clients;
    RESTORE_INTERVAL_MS: u32 = EITHER "admin.rateLimiterIntervalInMS", int(300_000, 0);
    FORWARDED_FOR: bool = EITHER "IPAuthenticationProvider.usexforwardedfor", boolean(false), protects_if false, spares_clients;
    HAS_PROMETHEUS: bool = FILE "metricsProvider.className", is_prometheus();
    METRICS_HOST: String = FILE "metricsProvider.httpHost", text_or("0.0.0.0"), binds, spares_clients,
        needs "metricsProvider.className";
    // The default applies only without the HTTPS port.
    METRICS_PORT: Checked<Option<u16>> = FILE "metricsProvider.httpPort", port(Some(7000));
    METRICS_TLS_PORT: Checked<Option<u16>> = FILE "metricsProvider.httpsPort", port(None);
}

/// Apache's name for the provider that answers Prometheus.
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
/// The default port of Apache's AdminServer.
const PORT_DEFAULT: u16 = 8080;
/// Metrics providers that have no HTTP endpoint.
const SILENT: [&str; 2] = [
    "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
    "org.apache.zookeeper.metrics.impl.NullMetricsProvider",
];

/// The listen address of an HTTP endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpAddress {
    /// As configured; `None` for loopback only.
    pub host: Option<String>,
    /// 0 lets the system choose.
    pub port: u16,
    /// Whether the address differs from the default; a failure to bind it is then logged as an error.
    pub is_asked_for: bool,
}

/// Whether the AdminServer speaks TLS, which it does with the stores of `ssl.quorum.*` (`JettyAdminServer`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Https {
    /// Plain HTTP only.
    Off,
    /// `admin.portUnification`: TLS if the client starts a handshake, otherwise plain HTTP.
    Offered,
    /// `admin.forceHttps`: TLS only.
    Forced,
}

/// The port that serves metrics over HTTPS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecureMetrics {
    /// `metricsProvider.httpHost`, `metricsProvider.httpsPort`.
    pub address: HttpAddress,
    /// [`Https::Offered`] if `metricsProvider.httpPort` is the same port.
    pub https: Https,
    /// `metricsProvider.ssl.*`.
    pub keys: TlsKeys,
}

/// The settings of the HTTP endpoints.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdminKeys {
    /// `admin.serverAddress`, `admin.serverPort`; `None` with `admin.enableServer=false`.
    pub server: Option<HttpAddress>,
    /// Whether it speaks TLS.
    pub https: Https,
    /// `admin.needClientAuth`: TLS clients must present a certificate. If false, none is requested.
    pub needs_certificate: bool,
    /// `admin.acceptClientCertificates`: `ssl.trustStore.*` may vouch for that certificate, beside the quorum's store.
    pub accepts_clients: bool,
    /// `admin.console.writable`: nodes can be changed in the console.
    pub is_writable: bool,
    /// `admin.trustRootAcl`: identities that the ACL of `/` names with all permissions are administrators.
    pub trusts_root_acl: bool,
    /// `admin.allowedHosts`: further names by which browsers may call it.
    pub allowed_hosts: Vec<String>,
    /// `IPAuthenticationProvider.usexforwardedfor`: a caller's address is the one that a proxy reports.
    pub uses_forwarded_for: bool,
    /// `admin.commandURL`: the URL prefix before `/` and the command name.
    pub commands: String,
    /// `admin.idleTimeout`: milliseconds until a connection that asks nothing is closed.
    pub idle_timeout_ms: u32,
    /// `admin.snapshot.enabled`.
    pub may_snapshot: bool,
    /// `admin.restore.enabled`.
    pub may_restore: bool,
    /// `admin.rateLimiterIntervalInMS`: milliseconds between two restores.
    pub restore_interval_ms: u32,
    /// `metricsProvider.httpHost`, `metricsProvider.httpPort`, if `metricsProvider.className` is Prometheus'.
    pub metrics: Option<HttpAddress>,
    /// The same for `metricsProvider.httpsPort`.
    pub secure_metrics: Option<SecureMetrics>,
}

impl AdminKeys {
    pub(crate) fn read(set: &KeyReader) -> Self {
        let (host, port, is_on) = (set.get(HOST), set.get(PORT), set.get(ENABLED));
        let is_asked_for = host.is_some() || port != PORT_DEFAULT;
        if is_on {
            set.show_default(HOST.name, "127.0.0.1");
        }
        let https = match (set.get(FORCE_HTTPS), set.get(UNIFIED)) {
            (true, _) => Https::Forced,
            (false, true) => Https::Offered,
            (false, false) => Https::Off,
        };
        let needs_certificate = set.get(NEEDS_CERTIFICATE);
        if needs_certificate && https != Https::Forced && is_on {
            let text = "admin.needClientAuth=true protects nothing: plain HTTP is answered too. Add admin.forceHttps=true.";
            set.warn(NEEDS_CERTIFICATE.name, text);
        }
        let (metrics, secure_metrics) =
            set.get(HAS_PROMETHEUS).then(|| prometheus_ports(set)).flatten().unwrap_or_default();
        Self {
            allowed_hosts: set.get(ALLOWED_HOSTS),
            uses_forwarded_for: set.get(FORWARDED_FOR),
            https,
            needs_certificate,
            accepts_clients: set.get(ACCEPTS_CLIENTS),
            is_writable: set.get(WRITABLE),
            trusts_root_acl: set.get(TRUSTS_ROOT_ACL),
            server: is_on.then_some(HttpAddress { host, port, is_asked_for }),
            commands: set.get(COMMAND_URL),
            idle_timeout_ms: set.get(IDLE_MS),
            may_snapshot: set.get(SNAPSHOT),
            may_restore: set.get(RESTORE),
            restore_interval_ms: set.get(RESTORE_INTERVAL_MS),
            metrics,
            secure_metrics,
        }
    }
}

fn names(set: &KeyReader, key: &str) -> Vec<String> {
    text_or(set, key, "").split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn url_prefix(set: &KeyReader, key: &str, default: &str) -> String {
    let prefix = set.text(key).unwrap_or(default).trim_end_matches('/');
    if prefix.is_empty() || prefix.starts_with('/') { prefix.to_owned() } else { format!("/{prefix}") }
}

fn is_prometheus(set: &KeyReader, key: &str) -> bool {
    if let Some(name) = set.text(key).filter(|name| *name != PROMETHEUS && !SILENT.contains(name)) {
        set.warn(key, format!(
            "{key}={name}: there is no such provider here. Metrics are available from mntr and at /metrics of the AdminServer."
        ));
    }
    exactly(set, key, PROMETHEUS)
}

/// The plain port and the HTTPS port of the metrics provider, unless one is invalid. As in Apache, the port -1 is no port.
fn prometheus_ports(set: &KeyReader) -> Option<(Option<HttpAddress>, Option<SecureMetrics>)> {
    let address = |port| HttpAddress { host: Some(set.get(METRICS_HOST)), port, is_asked_for: true };
    let valid =
        |key: ConfigKey<_>| set.or_warn(key.name, set.get(key), "the ports of metricsProvider stay closed");
    let written = |key: ConfigKey<_>| match set.text(key.name) {
        None | Some("-1") => Some(None),
        Some(_) => valid(key),
    };
    let Some(secure) = written(METRICS_TLS_PORT)? else {
        let key = "metricsProvider.ssl.keyStore.location";
        if set.text(key).is_some() {
            let text = "has no effect without metricsProvider.httpsPort: metrics are not encrypted.";
            set.warn(key, format!("{key} {text}"));
        }
        return Some((valid(METRICS_PORT)?.map(address), None));
    };
    let mut plain = written(METRICS_PORT)?;
    if plain.is_some() {
        set.warn(
            None,
            "Metrics are also served in plain text, to any caller. Remove metricsProvider.httpPort to serve only HTTPS.",
        );
    }
    let is_shared = plain.take_if(|port| *port == secure && secure != 0).is_some();
    let https = if is_shared { Https::Offered } else { Https::Forced };
    let keys = TlsKeys::read_for_metrics(set).inspect_err(|error| {
        let key = METRICS_TLS_PORT.name;
        set.warn(key, format!("{key} stays closed; clients are served without it: {error}"));
    });
    Some((plain.map(address), keys.ok().map(|keys| SecureMetrics { address: address(secure), https, keys })))
}

/// The lines of a `zoo.cfg` as they are read, for people to look at: without comments, and without secrets.
pub fn shown(file: &[u8]) -> String {
    let line = |property: &Property| {
        format!("{}={}\n", key_without_secret(&property.key), without_secret(&property.key, &property.value))
    };
    // A file that cannot be parsed has already failed startup.
    properties::parse(file).unwrap_or_default().iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, JavaFlags};

    fn keys(lines: &str) -> AdminKeys {
        let text = format!("dataDir=/d\nclientPort=1\n{lines}");
        Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("good").admin
    }

    /// Danger: a port that anybody can reach opens though nobody asked for it; or one that was asked for stays shut.
    #[test]
    fn http_address_is_set_only_when_configured() {
        let default = keys("").server.expect("on by default");
        assert_eq!(default, HttpAddress { host: None, port: 8080, is_asked_for: false });
        assert_eq!(keys("admin.enableServer=false").server, None);
        let asked = keys("admin.serverAddress=0.0.0.0\nadmin.serverPort=9\n").server.expect("on");
        assert_eq!(asked, HttpAddress { host: Some("0.0.0.0".into()), port: 9, is_asked_for: true });
        assert_eq!(keys("").metrics, None);
        let metrics =
            keys(&format!("metricsProvider.className={PROMETHEUS}\nmetricsProvider.httpPort=9141")).metrics;
        assert_eq!(
            metrics,
            Some(HttpAddress { host: Some("0.0.0.0".into()), port: 9141, is_asked_for: true })
        );
    }

    /// Danger: a client that can read the configuration learns secrets that grant full access.
    #[test]
    fn no_secret_is_shown() {
        let file = b"# a comment\ntickTime = 5\nssl.keyStore.password=first\nDigestAuthenticationProvider.superDigest=a:b\n";
        let expected =
            "tickTime=5\nssl.keyStore.password=***\nDigestAuthenticationProvider.superDigest=***\n";
        assert_eq!(shown(file), expected);
    }

    #[test]
    fn commands_share_one_url_prefix() {
        for written in ["/zk", "zk", "/zk/"] {
            assert_eq!(keys(&format!("admin.commandURL={written}")).commands, "/zk");
        }
    }
}
