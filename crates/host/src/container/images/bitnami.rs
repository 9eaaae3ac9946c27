//! The variables and defaults of the image `bitnami/zookeeper`, from `zookeeper-env.sh` and `libzookeeper.sh`
//! of its newest build of 3.9. `row.rs` explains the rows.

use super::row::{Meaning::*, VariableRow, constant, key, variable};

const METRICS: &str = "ZOO_ENABLE_PROMETHEUS_METRICS";
const CLIENT_TLS: &str = "ZOO_TLS_CLIENT_ENABLE";
const QUORUM_TLS: &str = "ZOO_TLS_QUORUM_ENABLE";
pub(crate) const CLIENT_SASL: &str = "ZOO_ENABLE_AUTH";
pub(crate) const QUORUM_SASL: &str = "ZOO_ENABLE_QUORUM_AUTH";

const PROMETHEUS: &str =
    "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
const SASL_PROVIDER: &str = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
const QUORUM_SASL_LINES: &[&str] = &[
    "quorum.auth.enableSasl=true",
    "quorum.auth.learnerRequireSasl=true",
    "quorum.auth.serverRequireSasl=true",
];

pub(super) const ROWS: &[VariableRow] = &[
    constant("dataDir", "/bitnami/zookeeper/data"),
    key("ZOO_DATA_LOG_DIR", "dataLogDir").or("/bitnami/zookeeper/data"),
    key("ZOO_PORT_NUMBER", "clientPort").or("2181"),
    key("ZOO_TICK_TIME", "tickTime").or("2000"),
    key("ZOO_INIT_LIMIT", "initLimit").or("10"),
    key("ZOO_SYNC_LIMIT", "syncLimit").or("5"),
    key("ZOO_MAX_SESSION_TIMEOUT", "maxSessionTimeout").or("40000"),
    key("ZOO_MAX_CNXNS", "maxCnxns").or("0"),
    key("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns").or("60"),
    key("ZOO_AUTOPURGE_INTERVAL", "autopurge.purgeInterval").or("0"),
    key("ZOO_AUTOPURGE_RETAIN_COUNT", "autopurge.snapRetainCount").or("3"),
    key("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist").or("srvr,mntr"),
    // The defaults of these three rows only repeat Apache's, so zkfast's own defaults take their place.
    key("ZOO_PRE_ALLOC_SIZE", "preAllocSize"),
    key("ZOO_SNAPCOUNT", "snapCount"),
    variable("ZOO_FIPS_MODE", Switch("fips-mode")),
    // In older builds, the AdminServer is on and listens on all addresses.
    variable("ZOO_ENABLE_ADMIN_SERVER", Switch("admin.enableServer")).or("false"),
    key("ZOO_ADMIN_SERVER_ADDRESS", "admin.serverAddress").or("127.0.0.1"),
    key("ZOO_ADMIN_SERVER_PORT_NUMBER", "admin.serverPort").or("8080"),
    variable("ZOO_SERVERS", Servers),
    variable("ZOO_SERVER_ID", ServerId),
    key("ZOO_PEER_TYPE", "peerType"),
    variable("ZOO_RECONFIG_ENABLED", Switch("reconfigEnabled")).or("false"),
    variable("ZOO_LISTEN_ALLIPS_ENABLED", Switch("quorumListenOnAllIPs")).or("false"),
    // A new pod waits until its name no longer resolves to the old pod's address.
    constant("electionPortBindRetry", "0"),
    variable(METRICS, Feature(&[PROMETHEUS])),
    key("ZOO_PROMETHEUS_METRICS_PORT_NUMBER", "metricsProvider.httpPort").or("7000").with(METRICS),
    variable(CLIENT_TLS, Feature(&[])),
    key("ZOO_TLS_PORT_NUMBER", "secureClientPort").or("3181").with(CLIENT_TLS),
    key("ZOO_TLS_CLIENT_AUTH", "ssl.clientAuth").or("need").with(CLIENT_TLS),
    key("ZOO_TLS_CLIENT_KEYSTORE_FILE", "ssl.keyStore.location").with(CLIENT_TLS),
    key("ZOO_TLS_CLIENT_KEYSTORE_PASSWORD", "ssl.keyStore.password").with(CLIENT_TLS),
    key("ZOO_TLS_CLIENT_KEYSTORE_TYPE", "ssl.keyStore.type").with(CLIENT_TLS),
    key("ZOO_TLS_CLIENT_TRUSTSTORE_FILE", "ssl.trustStore.location").with(CLIENT_TLS),
    key("ZOO_TLS_CLIENT_TRUSTSTORE_PASSWORD", "ssl.trustStore.password").with(CLIENT_TLS),
    key("ZOO_TLS_CLIENT_TRUSTSTORE_TYPE", "ssl.trustStore.type").with(CLIENT_TLS),
    variable(QUORUM_TLS, Feature(&["sslQuorum=true"])),
    key("ZOO_TLS_QUORUM_CLIENT_AUTH", "ssl.quorum.clientAuth").or("need").with(QUORUM_TLS),
    key("ZOO_TLS_QUORUM_KEYSTORE_FILE", "ssl.quorum.keyStore.location").with(QUORUM_TLS),
    key("ZOO_TLS_QUORUM_KEYSTORE_PASSWORD", "ssl.quorum.keyStore.password").with(QUORUM_TLS),
    key("ZOO_TLS_QUORUM_KEYSTORE_TYPE", "ssl.quorum.keyStore.type").with(QUORUM_TLS),
    key("ZOO_TLS_QUORUM_TRUSTSTORE_FILE", "ssl.quorum.trustStore.location").with(QUORUM_TLS),
    key("ZOO_TLS_QUORUM_TRUSTSTORE_PASSWORD", "ssl.quorum.trustStore.password").with(QUORUM_TLS),
    key("ZOO_TLS_QUORUM_TRUSTSTORE_TYPE", "ssl.quorum.trustStore.type").with(QUORUM_TLS),
    variable("ALLOW_ANONYMOUS_LOGIN", Login),
    variable("ALLOW_EMPTY_PASSWORD", Login),
    variable(CLIENT_SASL, Feature(&[SASL_PROVIDER])),
    variable("ZOO_SERVER_USERS", Login).with(CLIENT_SASL),
    variable("ZOO_SERVER_PASSWORDS", Login).with(CLIENT_SASL),
    variable("ZOO_CLIENT_USER", Login).with(CLIENT_SASL),
    variable("ZOO_CLIENT_PASSWORD", Login).with(CLIENT_SASL),
    variable(QUORUM_SASL, Feature(QUORUM_SASL_LINES)),
    variable("ZOO_QUORUM_SERVER_USERS", Login).with(QUORUM_SASL),
    variable("ZOO_QUORUM_SERVER_PASSWORDS", Login).with(QUORUM_SASL),
    variable("ZOO_QUORUM_LEARNER_USER", Login).with(QUORUM_SASL),
    variable("ZOO_QUORUM_LEARNER_PASSWORD", Login).with(QUORUM_SASL),
    variable("ZOO_LOG_LEVEL", LogLevel),
    variable("ZOO_HC_TIMEOUT", Untranslated),
    variable("ZOO_HEAP_SIZE", Ignored("zkfast has no Java heap, and follows the container's memory limit")),
    // This row exists for JVMFLAGS_FILE. zkfast reads JVMFLAGS itself, also outside a container.
    variable("JVMFLAGS", Flags),
    variable("ZOO_CFG_", KeyInName),
];
