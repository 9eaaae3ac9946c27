//! The keys of the HTTP endpoints: the AdminServer and Apache's metrics provider for Prometheus.

use crate::{
    ConfigError,
    keys::tls::TlsKeys,
    sources::properties::{self, Property},
    sources::secrets::{key_without_secret, without_secret},
    sources::settings::Settings,
};

/// Apache's name for the provider that answers Prometheus.
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
/// The default port of Apache's AdminServer.
const PORT: u16 = 8080;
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
    pub(crate) fn read(set: &mut Settings) -> Self {
        let host = set.text("admin.serverAddress").map(str::to_owned);
        let port = set.property_number("admin.serverPort", PORT.into(), 0, u16::MAX.into()) as u16;
        let is_asked_for = host.is_some() || port != PORT;
        // Apache 3.9 turns it off only for "false", and 3.10 turns it on only for "true".
        let is_off = !set.or_warn("admin.enableServer", true, Settings::switch);
        let commands = set.text("admin.commandURL").unwrap_or("/commands").trim_end_matches('/');
        let commands = if commands.is_empty() || commands.starts_with('/') {
            commands.to_owned()
        } else {
            format!("/{commands}")
        };
        let https =
            match ["admin.forceHttps", "admin.portUnification"].map(|key| set.property_switch(key, false)) {
                [true, _] => Https::Forced,
                [false, true] => Https::Offered,
                [false, false] => Https::Off,
            };
        let needs_certificate = set.property_switch("admin.needClientAuth", false);
        if needs_certificate && https != Https::Forced && !is_off {
            set.warn(
                "admin.needClientAuth=true protects nothing: plain HTTP is answered too. Add admin.forceHttps=true.",
            );
        }
        let (metrics, secure_metrics) = metrics(set);
        let allowed_hosts = set.text("admin.allowedHosts").unwrap_or_default().split([',', ' ']);
        Self {
            allowed_hosts: allowed_hosts.filter(|name| !name.is_empty()).map(str::to_owned).collect(),
            uses_forwarded_for: set.property_switch("IPAuthenticationProvider.usexforwardedfor", false),
            https,
            needs_certificate,
            accepts_clients: set.property_switch("admin.acceptClientCertificates", true),
            is_writable: set.property_switch("admin.console.writable", false),
            server: (!is_off).then_some(HttpAddress { host, port, is_asked_for }),
            commands,
            idle_timeout_ms: set.property_u32("admin.idleTimeout", 30_000, 1),
            may_snapshot: set.property_switch("admin.snapshot.enabled", true),
            may_restore: set.property_switch("admin.restore.enabled", true),
            restore_interval_ms: set.property_u32("admin.rateLimiterIntervalInMS", 300_000, 0),
            metrics,
            secure_metrics,
        }
    }
}

/// The plain port and the HTTPS port of the metrics provider.
type MetricsPorts = (Option<HttpAddress>, Option<SecureMetrics>);

fn metrics(set: &mut Settings) -> MetricsPorts {
    let key = "metricsProvider.className";
    match set.text(key) {
        Some(PROMETHEUS) => prometheus_ports(set).unwrap_or_else(|ConfigError { what, cure, .. }| {
            set.warn(format!("{what}; the ports of metricsProvider stay closed. {cure}"));
            (None, None)
        }),
        Some(name) if !SILENT.contains(&name) => {
            set.warn(format!(
                "{key}={name}: there is no such provider here. Metrics are available from mntr and at /metrics of the AdminServer."
            ));
            (None, None)
        }
        _ => (None, None),
    }
}

/// As in Apache, the default is all addresses, and the port -1 is no port.
fn prometheus_ports(set: &mut Settings) -> Result<MetricsPorts, ConfigError> {
    let host = set.text("metricsProvider.httpHost").unwrap_or("0.0.0.0").to_owned();
    let address = |port| HttpAddress { host: Some(host.clone()), port, is_asked_for: true };
    let port = |key| if set.text(key) == Some("-1") { Ok(None) } else { set.port(key) };
    let Some(secure) = port("metricsProvider.httpsPort")? else {
        if set.text("metricsProvider.ssl.keyStore.location").is_some() {
            set.warn(
                "metricsProvider.ssl.keyStore.location has no effect without metricsProvider.httpsPort: metrics are not encrypted.",
            );
        }
        return Ok((Some(address(set.port("metricsProvider.httpPort")?.unwrap_or(7000))), None));
    };
    let mut plain = port("metricsProvider.httpPort")?;
    if plain.is_some() {
        set.warn(
            "Metrics are also served in plain text, to any caller. Remove metricsProvider.httpPort to serve only HTTPS.",
        );
    }
    let is_shared = plain.take_if(|port| *port == secure && secure != 0).is_some();
    let https = if is_shared { Https::Offered } else { Https::Forced };
    let keys = TlsKeys::read_for_metrics(set).inspect_err(|error| {
        set.warn(format!("metricsProvider.httpsPort stays closed; clients are served without it: {error}"));
    });
    Ok((plain.map(address), keys.ok().map(|keys| SecureMetrics { address: address(secure), https, keys })))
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
    use crate::{JavaFlags, ZooCfg};

    fn keys(lines: &str) -> AdminKeys {
        let text = format!("dataDir=/d\nclientPort=1\n{lines}");
        ZooCfg::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("good").admin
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
