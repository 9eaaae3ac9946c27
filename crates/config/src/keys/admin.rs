//! The keys of the HTTP endpoints: the AdminServer and Apache's metrics provider for Prometheus. `row.rs`
//! explains the syntax of `rows!`.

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

/// The class of Apache's metrics provider for Prometheus.
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
/// The default port of Apache's AdminServer.
const PORT_DEFAULT: u16 = 8080;
/// Metrics providers that have no HTTP endpoint.
const PORTLESS: [&str; 2] = [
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

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdminKeys {
    /// `admin.serverAddress`, `admin.serverPort`; `None` with `admin.enableServer=false`.
    pub server: Option<HttpAddress>,
    pub https: Https,
    /// `admin.needClientAuth`: TLS clients must present a certificate. If false, none is requested.
    pub needs_certificate: bool,
    /// `admin.acceptClientCertificates`: the certificate may also be signed by an authority of
    /// `ssl.trustStore.*`, and not only by one of the quorum's trust store.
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
    /// `admin.idleTimeout`: milliseconds until an idle connection is closed.
    pub idle_timeout_ms: u32,
    pub may_snapshot: bool,
    pub may_restore: bool,
    /// `admin.rateLimiterIntervalInMS`: milliseconds between two restores.
    pub restore_interval_ms: u32,
    /// `metricsProvider.httpHost`, `metricsProvider.httpPort`, if `metricsProvider.className` is Prometheus'.
    pub metrics: Option<HttpAddress>,
    /// That provider's HTTPS port, `metricsProvider.httpsPort`.
    pub secure_metrics: Option<SecureMetrics>,
}

impl AdminKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        let (host, port, is_on) = (reader.get(HOST), reader.get(PORT), reader.get(ENABLED));
        let is_asked_for = host.is_some() || port != PORT_DEFAULT;
        if is_on {
            reader.record_default(HOST.name, "127.0.0.1");
        }
        let https = match (reader.get(FORCE_HTTPS), reader.get(UNIFIED)) {
            (true, _) => Https::Forced,
            (false, true) => Https::Offered,
            (false, false) => Https::Off,
        };
        let needs_certificate = reader.get(NEEDS_CERTIFICATE);
        if needs_certificate && https != Https::Forced && is_on {
            let text = "admin.needClientAuth=true protects nothing: plain HTTP is answered too. Add admin.forceHttps=true.";
            reader.warn(NEEDS_CERTIFICATE.name, text);
        }
        let (metrics, secure_metrics) =
            reader.get(HAS_PROMETHEUS).then(|| prometheus_ports(reader)).flatten().unwrap_or_default();
        Self {
            allowed_hosts: reader.get(ALLOWED_HOSTS),
            uses_forwarded_for: reader.get(FORWARDED_FOR),
            https,
            needs_certificate,
            accepts_clients: reader.get(ACCEPTS_CLIENTS),
            is_writable: reader.get(WRITABLE),
            trusts_root_acl: reader.get(TRUSTS_ROOT_ACL),
            server: is_on.then_some(HttpAddress { host, port, is_asked_for }),
            commands: reader.get(COMMAND_URL),
            idle_timeout_ms: reader.get(IDLE_MS),
            may_snapshot: reader.get(SNAPSHOT),
            may_restore: reader.get(RESTORE),
            restore_interval_ms: reader.get(RESTORE_INTERVAL_MS),
            metrics,
            secure_metrics,
        }
    }
}

fn names(reader: &KeyReader, key: &str) -> Vec<String> {
    text_or(reader, key, "").split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn url_prefix(reader: &KeyReader, key: &str, default: &str) -> String {
    let prefix = reader.text(key).unwrap_or(default).trim_end_matches('/');
    if prefix.is_empty() || prefix.starts_with('/') { prefix.to_owned() } else { format!("/{prefix}") }
}

fn is_prometheus(reader: &KeyReader, key: &str) -> bool {
    if let Some(name) = reader.text(key).filter(|name| *name != PROMETHEUS && !PORTLESS.contains(name)) {
        reader.warn(key, format!(
            "{key}={name}: there is no such provider here. Metrics are available from mntr and at /metrics of the AdminServer."
        ));
    }
    exactly(reader, key, PROMETHEUS)
}

/// The plain port and the HTTPS port of the metrics provider, unless one is invalid. As in Apache, the port -1 is no port.
fn prometheus_ports(reader: &KeyReader) -> Option<(Option<HttpAddress>, Option<SecureMetrics>)> {
    let address = |port| HttpAddress { host: Some(reader.get(METRICS_HOST)), port, is_asked_for: true };
    let valid_port = |key: ConfigKey<_>| {
        reader.or_warn(key.name, reader.get(key), "the ports of metricsProvider stay closed")
    };
    let explicit_port = |key: ConfigKey<_>| match reader.text(key.name) {
        None | Some("-1") => Some(None),
        Some(_) => valid_port(key),
    };
    let Some(secure) = explicit_port(METRICS_TLS_PORT)? else {
        let key = "metricsProvider.ssl.keyStore.location";
        if reader.text(key).is_some() {
            let text = "has no effect without metricsProvider.httpsPort: metrics are not encrypted.";
            reader.warn(key, format!("{key} {text}"));
        }
        return Some((valid_port(METRICS_PORT)?.map(address), None));
    };
    let mut plain = explicit_port(METRICS_PORT)?;
    if plain.is_some() {
        reader.warn(
            None,
            "Metrics are also served in plain text, to any caller. Remove metricsProvider.httpPort to serve only HTTPS.",
        );
    }
    let is_shared = plain.take_if(|port| *port == secure && secure != 0).is_some();
    let https = if is_shared { Https::Offered } else { Https::Forced };
    let keys = TlsKeys::read_for_metrics(reader).inspect_err(|error| {
        let key = METRICS_TLS_PORT.name;
        reader.warn(key, format!("{key} stays closed; clients are served without it: {error}"));
    });
    Some((plain.map(address), keys.ok().map(|keys| SecureMetrics { address: address(secure), https, keys })))
}

/// The parsed lines of a `zoo.cfg` for display, without comments and secrets.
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

    /// Danger: a public port opens although it is not configured, or a configured port stays closed.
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
        for prefix in ["/zk", "zk", "/zk/"] {
            assert_eq!(keys(&format!("admin.commandURL={prefix}")).commands, "/zk");
        }
    }
}
