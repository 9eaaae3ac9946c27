//! Every key of ZooKeeper 3.10, and how zkfast treats it.
//!
//! Apache never rejects a key: an unknown key becomes a Java system property, so a misspelt key is silently ignored (row
//! O2). Here each key has a treatment, and a key that will not have its intended effect causes a warning at startup. Each
//! key also has its sources: Apache reads some keys only from `zoo.cfg`, some only from a Java flag, and most from both.
//! Keys of the last kind mean the same here from either source.

pub mod admin;
pub mod client;
pub(crate) mod client_limits;
pub(crate) mod keeper;
pub mod log_writes;
pub mod protection;
pub(crate) mod purging;
pub(crate) mod quorum_security;
pub(crate) mod reports;
pub mod sasl;
pub mod tls;
pub mod whitelist;

/// The way zkfast treats a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Treatment {
    /// Read, and acted on.
    Obeyed,
    /// Tunes a part of Apache (JVM, thread pools, caches) that has no counterpart here. Accepted in silence.
    Moot,
    /// Enables a feature that this version lacks. Causes a warning unless the value matches zkfast's behaviour.
    Absent {
        /// The value that leaves the feature off; `""` if every value enables it.
        harmless: &'static str,
        /// The missing feature, in words that complete "zkfast has no ...".
        feature: &'static str,
    },
}

/// How a key reaches Apache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    /// A line of `zoo.cfg` is equivalent to `-Dzookeeper.<key>`, and overrides it.
    Either,
    /// Read by Apache's parser of `zoo.cfg`: `-Dzookeeper.<key>` does nothing.
    File,
    /// A Java property without the prefix, `-D<key>`: a line of `zoo.cfg` does nothing (row O3).
    Flag,
}

use Treatment::{Moot, Obeyed};

const fn absent(harmless: &'static str, feature: &'static str) -> Treatment {
    Treatment::Absent { harmless, feature }
}

const REVOCATION: &str = "OCSP";

/// Keys that Apache's parser reads and a flag does not set. Names are as written in `zoo.cfg`. In all three tables, a name that
/// ends in `*` matches by prefix, and the first match wins. No such name is `Moot`: it would hide the keys of later versions.
const FILE_KEYS: &[(&str, Treatment)] = &[
    ("dataDir", Obeyed),
    ("dataLogDir", Obeyed),
    ("clientPort", Obeyed),
    ("clientPortAddress", Obeyed),
    ("secureClientPort", Obeyed),
    ("secureClientPortAddress", Obeyed),
    ("clientPortListenBacklog", Obeyed),
    ("tickTime", Obeyed),
    ("initLimit", Obeyed),
    ("syncLimit", Obeyed),
    ("connectToLearnerMasterLimit", Obeyed),
    ("minSessionTimeout", Obeyed),
    ("maxSessionTimeout", Obeyed),
    ("maxClientCnxns", Obeyed),
    ("server.*", Obeyed),
    ("group*", Obeyed),
    ("weight*", Obeyed),
    ("peerType", Obeyed),
    ("electionAlg", Obeyed),
    ("quorumListenOnAllIPs", Obeyed),
    ("dynamicConfigFile", Obeyed),
    ("standaloneEnabled", Obeyed),
    ("reconfigEnabled", Obeyed),
    ("syncEnabled", absent("true", "observer without a log; observers here always write log and snapshots")),
    ("observerMasterPort", Obeyed),
    ("localSessionsEnabled", Obeyed),
    ("localSessionsUpgradingEnabled", Obeyed),
    ("autopurge.snapRetainCount", Obeyed),
    ("autopurge.purgeInterval", Obeyed),
    ("sslQuorum", Obeyed),
    ("portUnification", Obeyed),
    ("sslQuorumReloadCertFiles", Moot),
    ("metricsProvider.className", Obeyed),
    ("metricsProvider.httpHost", Obeyed),
    ("metricsProvider.httpPort", Obeyed),
    ("metricsProvider.httpsPort", Obeyed),
    ("metricsProvider.ssl.keyStore.location", Obeyed),
    ("metricsProvider.ssl.keyStore.password", Obeyed),
    ("metricsProvider.ssl.keyStore.passwordPath", Obeyed),
    ("metricsProvider.ssl.keyStore.type", Obeyed),
    ("metricsProvider.ssl.trustStore.location", Obeyed),
    ("metricsProvider.ssl.trustStore.password", Obeyed),
    ("metricsProvider.ssl.trustStore.passwordPath", Obeyed),
    ("metricsProvider.ssl.trustStore.type", Obeyed),
    ("metricsProvider.ssl.need.client.auth", Obeyed),
    ("metricsProvider.ssl.want.client.auth", Obeyed),
    ("metricsProvider.ssl.enabledProtocols", Obeyed),
    ("metricsProvider.ssl.ciphersuites", Obeyed),
    ("metricsProvider.exportJvmInfo", Moot),
    ("metricsProvider.httpVersion", Moot),
    ("metricsProvider.maxQueueSize", Moot),
    ("metricsProvider.numWorkerThreads", Moot),
    ("metricsProvider.prometheusMetricsSummaryRotateIntervalSeconds", Moot),
    ("metricsProvider.workerShutdownTimeoutMs", Moot),
    ("oraclePath", absent("", "quorum oracle")),
    ("jvm.pause.info-threshold.ms", Moot),
    ("jvm.pause.monitor", Moot),
    ("jvm.pause.sleep.time.ms", Moot),
    ("jvm.pause.warn-threshold.ms", Moot),
    ("quorum.auth.enableSasl", Obeyed),
    ("quorum.auth.serverRequireSasl", Obeyed),
    ("quorum.auth.learnerRequireSasl", Obeyed),
    ("quorum.auth.kerberos.servicePrincipal", Obeyed),
    ("quorum.auth.learner.saslLoginContext", Obeyed),
    ("quorum.auth.server.saslLoginContext", Obeyed),
    ("quorum.cnxn.threads.size", Moot),
];

/// System properties `zookeeper.<key>`, which a line of `zoo.cfg` sets without the prefix.
const PROPERTIES: &[(&str, Treatment)] = &[
    ("multiAddress.enabled", Obeyed),
    ("multiAddress.reachabilityCheckEnabled", Moot),
    ("multiAddress.reachabilityCheckTimeoutMs", Moot),
    (
        "observer.syncEnabled",
        absent("true", "observer without a log; observers here always write log and snapshots"),
    ),
    ("snapCount", Obeyed),
    ("snapSizeLimitInKb", Obeyed),
    ("commitLogCount", Obeyed),
    ("snapshotSizeFactor", Obeyed),
    ("preAllocSize", Obeyed),
    ("txnLogSizeLimitInKb", Obeyed),
    ("forceSync", Obeyed),
    ("fsync.warningthresholdms", Obeyed),
    // Specific to zkfast; Apache treats it as an unknown system property.
    ("request.warningthresholdms", Obeyed),
    ("memoryLimit", Obeyed),
    ("logLevel", Obeyed),
    ("historyRetention", Obeyed),
    ("maxClientRequestsPerSecond", Obeyed),
    ("maxSessionEphemerals", Obeyed),
    ("maxSessionWatches", Obeyed),
    ("autoRepair", Obeyed),
    ("txnLogWriter", Obeyed),
    ("txnLogWritesInFlight", Moot),
    ("keepClientConnections", Obeyed),
    ("linearizableSync", Obeyed),
    ("keeperExtensions", Obeyed),
    ("keeperAvailabilityZone", Obeyed),
    ("leaderTimeout", Obeyed),
    ("flushDelay", Moot),
    ("maxWriteQueuePollTime", Moot),
    ("maxBatchSize", Moot),
    ("snapshot.compression.method", Obeyed),
    ("snapshot.trust.empty", Obeyed),
    (
        "serializeLastProcessedZxid.enabled",
        absent("false", "last zxid after its snapshots; one that is there does no harm"),
    ),
    ("digest.enabled", Obeyed),
    (
        "closeSessionTxn.enabled",
        absent("true", "closeSession transactions that do not name the nodes that end"),
    ),
    ("datadir.autocreate", Obeyed),
    ("db.autocreate", Obeyed),
    ("globalOutstandingLimit", Obeyed),
    ("maxCnxns", Obeyed),
    // Apache's property has no prefix; zkfast accepts it in the file or as a flag, with or without the prefix.
    ("jute.maxbuffer", Obeyed),
    ("jute.maxbuffer.extrasize", Moot),
    ("4lw.commands.whitelist", Obeyed),
    ("extendedTypesEnabled", Obeyed),
    ("emulate353TTLNodes", absent("false", "3.5.3 layout of TTL nodes")),
    ("leaderServes", Obeyed),
    ("leader.maxConcurrentSnapSyncs", Obeyed),
    ("leader.maxConcurrentDiffSyncs", Obeyed),
    ("leader.maxTimeToWaitForEpoch", Moot),
    ("leader.ackLoggingFrequency", Moot),
    ("leader.closeSocketAsync", Moot),
    ("learner.closeSocketAsync", Moot),
    ("learner.asyncSending", Moot),
    ("forceSnapshotSync", Obeyed),
    ("leaderConnectDelayDuringRetryMs", Obeyed),
    ("follower.skipLearnerRequestToNextProcessor", Moot),
    ("forward_learner_requests_to_commit_processor_disabled", Moot),
    ("fastleader.minNotificationInterval", Obeyed),
    ("fastleader.maxNotificationInterval", Obeyed),
    ("cnxTimeout", Obeyed),
    ("quorumCnxnTimeoutMs", Obeyed),
    ("electionPortBindRetry", Obeyed),
    ("tcpKeepAlive", Obeyed),
    ("observer.reconnectDelayMs", Obeyed),
    ("observer.election.DelayMs", Obeyed),
    ("observerMaster.sizeLimit", Moot),
    ("commitProcessor.maxCommitBatchSize", Moot),
    ("commitProcessor.maxReadBatchSize", Moot),
    ("commitProcessor.numWorkerThreads", Moot),
    ("commitProcessor.shutdownTimeout", Moot),
    ("nio.sessionlessCnxnTimeout", Obeyed),
    ("nio.directBufferBytes", Moot),
    ("nio.numSelectorThreads", Moot),
    ("nio.numWorkerThreads", Moot),
    ("nio.shutdownTimeout", Moot),
    ("serverCnxnFactory", Moot),
    ("netty.advancedFlowControl.enabled", Moot),
    ("netty.server.earlyDropSecureConnectionHandshakes", Moot),
    ("netty.server.outstandingHandshake.limit", Moot),
    ("clientTcpKeepAlive", Moot),
    ("intBufferStartingSizeBytes", Moot),
    ("request_throttle_max_requests", Obeyed),
    ("throttled_op_wait_time", Obeyed),
    ("request_throttle_drop_stale", Obeyed),
    ("request_throttle_stall_time", Moot),
    ("request_stale_latency_check", Obeyed),
    // A closed connection's requests are dropped regardless of this key.
    ("request_stale_connection_check", Moot),
    ("request_throttler.shutdownTimeout", Moot),
    ("connection_throttle_tokens", Obeyed),
    ("connection_throttle_fill_time", Obeyed),
    ("connection_throttle_fill_count", Obeyed),
    ("connection_throttle_freeze_time", Obeyed),
    ("connection_throttle_drop_increase", Obeyed),
    ("connection_throttle_drop_decrease", Obeyed),
    ("connection_throttle_decrease_ratio", Obeyed),
    ("connection_throttle_weight_enabled", Obeyed),
    ("connection_throttle_global_session_weight", Obeyed),
    ("connection_throttle_local_session_weight", Obeyed),
    ("connection_throttle_renew_session_weight", Obeyed),
    ("largeRequestThreshold", Obeyed),
    ("largeRequestMaxBytes", Obeyed),
    ("multiRead.maxOps", Obeyed),
    ("multiRead.maxResponseBytes", Obeyed),
    ("maxResponseCacheSize", Moot),
    ("maxGetChildrenResponseCacheSize", Moot),
    ("watchManagerName", Moot),
    ("watcherCleanThreadsNum", Moot),
    ("watcherCleanThreshold", Moot),
    ("watcherCleanIntervalInSeconds", Moot),
    ("maxInProcessingDeadWatchers", Moot),
    ("bitHashCacheSize", Moot),
    ("enforceQuota", Obeyed),
    ("skipACL", Obeyed),
    ("enableEagerACLCheck", Moot),
    ("DigestAuthenticationProvider.superDigest", Obeyed),
    ("DigestAuthenticationProvider.enabled", Obeyed),
    ("DigestAuthenticationProvider.digestAlg", Obeyed),
    ("authProvider.*", Obeyed),
    ("superUser", Obeyed),
    ("superUser.*", Obeyed),
    ("X509AuthenticationProvider.superUser", Obeyed),
    ("letAnySaslUserDoX", Obeyed),
    ("ensembleAuthName", Obeyed),
    ("IPAuthenticationProvider.usexforwardedfor", Obeyed),
    ("enforce.auth.enabled", Obeyed),
    ("enforce.auth.schemes", Obeyed),
    ("sessionRequireClientSASLAuth", Obeyed),
    ("allowSaslFailedClients", Obeyed),
    ("sasl.serverconfig", Obeyed),
    ("SASLAuthenticationProvider.superPassword", Obeyed),
    ("kerberos.removeHostFromPrincipal", Obeyed),
    ("kerberos.removeRealmFromPrincipal", Obeyed),
    ("kerberos.canonicalizeHostNames", Obeyed),
    ("kerberos.minReLoginTimeMs", Moot),
    ("kerberos.shutdownTimeoutMs", Moot),
    ("security.auth_to_local", Obeyed),
    ("requireKerberosConfig", Obeyed),
    ("kinit", Moot),
    ("ssl.protocol", Obeyed),
    ("ssl.enabledProtocols", Obeyed),
    ("ssl.ciphersuites", Obeyed),
    ("ssl.clientAuth", Obeyed),
    ("ssl.keyStore.location", Obeyed),
    ("ssl.keyStore.password", Obeyed),
    ("ssl.keyStore.passwordPath", Obeyed),
    ("ssl.keyStore.type", Obeyed),
    ("ssl.trustStore.location", Obeyed),
    ("ssl.trustStore.password", Obeyed),
    ("ssl.trustStore.passwordPath", Obeyed),
    ("ssl.trustStore.type", Obeyed),
    ("ssl.client.keyStore.location", Obeyed),
    ("ssl.client.keyStore.password", Obeyed),
    ("ssl.client.keyStore.passwordPath", Obeyed),
    ("ssl.client.keyStore.type", Obeyed),
    ("ssl.server.trustStore.location", Obeyed),
    ("ssl.server.trustStore.password", Obeyed),
    ("ssl.server.trustStore.passwordPath", Obeyed),
    ("ssl.server.trustStore.type", Obeyed),
    ("ssl.handshakeDetectionTimeoutMillis", Obeyed),
    ("ssl.authProvider", absent("x509", "other way to verify certificates")),
    ("ssl.crl", Obeyed),
    ("ssl.crl.location", Obeyed),
    ("ssl.hostnameVerification", Obeyed),
    ("ssl.clientHostnameVerification", Obeyed),
    ("ssl.allowReverseDnsLookup", Obeyed),
    ("ssl.ocsp", absent("false", REVOCATION)),
    ("ssl.context.supplier.class", absent("", "way to load a class of Java")),
    ("ssl.quorum.protocol", Obeyed),
    ("ssl.quorum.enabledProtocols", Obeyed),
    ("ssl.quorum.ciphersuites", Obeyed),
    ("ssl.quorum.clientAuth", Obeyed),
    ("ssl.quorum.handshakeDetectionTimeoutMillis", Obeyed),
    ("ssl.quorum.keyStore.location", Obeyed),
    ("ssl.quorum.keyStore.password", Obeyed),
    ("ssl.quorum.keyStore.passwordPath", Obeyed),
    ("ssl.quorum.keyStore.type", Obeyed),
    ("ssl.quorum.trustStore.location", Obeyed),
    ("ssl.quorum.trustStore.password", Obeyed),
    ("ssl.quorum.trustStore.passwordPath", Obeyed),
    ("ssl.quorum.trustStore.type", Obeyed),
    ("ssl.quorum.client.keyStore.location", Obeyed),
    ("ssl.quorum.client.keyStore.password", Obeyed),
    ("ssl.quorum.client.keyStore.passwordPath", Obeyed),
    ("ssl.quorum.client.keyStore.type", Obeyed),
    ("ssl.quorum.server.trustStore.location", Obeyed),
    ("ssl.quorum.server.trustStore.password", Obeyed),
    ("ssl.quorum.server.trustStore.passwordPath", Obeyed),
    ("ssl.quorum.server.trustStore.type", Obeyed),
    ("ssl.quorum.crl", Obeyed),
    ("ssl.quorum.crl.location", Obeyed),
    ("ssl.quorum.hostnameVerification", Obeyed),
    ("ssl.quorum.clientHostnameVerification", Obeyed),
    ("ssl.quorum.allowReverseDnsLookup", Obeyed),
    ("ssl.quorum.ocsp", absent("false", REVOCATION)),
    ("ssl.quorum.context.supplier.class", absent("", "way to load a class of Java")),
    ("ssl.sslProvider", Moot),
    ("ssl.quorum.sslProvider", Moot),
    ("client.portUnification", Obeyed),
    ("client.certReload", Moot),
    ("fips-mode", Obeyed),
    ("admin.enableServer", Obeyed),
    ("admin.serverAddress", Obeyed),
    ("admin.serverPort", Obeyed),
    ("admin.allowedHosts", Obeyed),
    ("admin.commandURL", Obeyed),
    ("admin.idleTimeout", Obeyed),
    ("admin.portUnification", Obeyed),
    ("admin.forceHttps", Obeyed),
    ("admin.needClientAuth", Obeyed),
    ("admin.acceptClientCertificates", Obeyed),
    ("admin.console.writable", Obeyed),
    ("admin.snapshot.enabled", Obeyed),
    ("admin.restore.enabled", Obeyed),
    ("admin.rateLimiterIntervalInMS", Obeyed),
    ("admin.httpVersion", Moot),
    ("audit.enable", Obeyed),
    ("audit.impl.class", Moot),
    ("messageTracker.BufferSize", Moot),
    ("messageTracker.Enabled", Moot),
    ("pathStats.delay", Moot),
    ("pathStats.enabled", Moot),
    ("pathStats.initialDelay", Moot),
    ("pathStats.maxDepth", Moot),
    ("pathStats.sampleRate", Moot),
    ("pathStats.slotCapacity", Moot),
    ("pathStats.slotDuration", Moot),
    ("pathStats.topPathMax", Moot),
    ("jmx.log4j.disable", Moot),
    ("controllerPort", Moot),
    ("testingonly.initialZxid", Obeyed),
    ("test.allowDiscontinuousProposals", Moot),
    // Of Apache's logging, and of its clients and shells, which are started with the same JVMFLAGS.
    ("log.dir", Moot),
    ("log.file", Moot),
    ("log.maxbackupindex", Moot),
    ("log.maxfilesize", Moot),
    ("log.threshold", Moot),
    ("root.logger", Moot),
    ("console.threshold", Moot),
    ("tracelog.dir", Moot),
    ("tracelog.file", Moot),
    ("auditlog.file", Obeyed),
    ("auditlog.threshold", Moot),
    ("jmx.log4j.mbean", Moot),
    ("sasl.client", Moot),
    ("sasl.client.allowReverseDnsLookup", Moot),
    ("sasl.client.canonicalize.hostname", Moot),
    ("sasl.client.username", Moot),
    ("sasl.clientconfig", Moot),
    ("server.principal", Moot),
    ("server.realm", Moot),
    ("client.secure", Moot),
    ("clientCnxnSocket", Moot),
    ("config.path", Moot),
    ("disableAutoWatchReset", Moot),
    ("request.timeout", Moot),
    ("shuffleDnsResponse", Moot),
    ("hostProvider.dnsSrvRefreshIntervalSeconds", Moot),
];

/// Java properties with a name of their own.
const JAVA_PROPERTIES: &[(&str, Treatment)] = &[
    ("readonlymode.enabled", Obeyed),
    ("znode.container.checkIntervalMs", Obeyed),
    ("znode.container.maxPerMinute", Obeyed),
    ("znode.container.maxNeverUsedIntervalMs", Obeyed),
    ("leader.nodelay", Moot),
    ("follower.nodelay", Moot),
    ("java.security.auth.login.config", Obeyed),
    ("java.security.krb5.conf", Obeyed),
    ("java.security.krb5.*", absent("", "settings of Kerberos outside krb5.conf")),
    ("com.sun.net.ssl.checkRevocation", absent("false", "such switch; see ssl.crl")),
    ("com.sun.security.enableCRLDP", absent("false", "such switch; see ssl.crl")),
    (
        "javax.net.ssl.*",
        absent("", "default stores of Java's; see ssl.keyStore.location and ssl.trustStore.location"),
    ),
    ("jdk.tls.server.*", absent("", "such setting; see ssl.enabledProtocols and ssl.ciphersuites")),
    ("jdk.tls.client.*", absent("", "such setting; see ssl.quorum.enabledProtocols")),
    ("jdk.tls.namedGroups", absent("", "choice of groups for the key exchange")),
    (
        "java.security.properties",
        absent("", "security properties of Java's; see ssl.enabledProtocols and ssl.ciphersuites"),
    ),
    (
        "sun.security.krb5.rcache",
        absent("", "such setting; the replay cache is that of MIT Kerberos, see KRB5RCACHENAME"),
    ),
    ("jdk.net.hosts.file", absent("", "resolver but the system's")),
    ("java.net.preferIPv4Stack", Obeyed),
    ("java.net.preferIPv6Addresses", Obeyed),
];

/// The one key that Apache takes only as a flag without the prefix, and zkfast by every way: `-Djute.maxbuffer` wins.
pub const FRAME_LIMIT: &str = "jute.maxbuffer";

/// Keys of [`Way::Either`] that also count as `-D<key>`, without the prefix, if nothing else sets them
/// (`FileTxnLog`, `ConfigUtils.getPropertyBackwardCompatibleWay`).
pub const WITHOUT_PREFIX_TOO: &[&str] = &["fsync.warningthresholdms"];

/// Security switches for which, as in Java, every value except `true` means off.
pub const PROTECTING: &[&str] = &[
    "sessionRequireClientSASLAuth",
    "enforce.auth.enabled",
    "audit.enable",
    "ssl.crl",
    "ssl.quorum.crl",
    "ssl.clientHostnameVerification",
    "ssl.quorum.hostnameVerification",
    "ssl.quorum.clientHostnameVerification",
    "admin.forceHttps",
    "admin.needClientAuth",
    "metricsProvider.ssl.need.client.auth",
    "kerberos.canonicalizeHostNames",
    "IPAuthenticationProvider.usexforwardedfor",
];

/// Treatment and way of a key that stands in `zoo.cfg`; `None` if neither ZooKeeper nor zkfast knows it.
pub fn in_file(key: &str) -> Option<(Treatment, Way)> {
    find(&[(FILE_KEYS, Way::File), (PROPERTIES, Way::Either), (JAVA_PROPERTIES, Way::Flag)], key)
}

/// The same of a key that is set by `-Dzookeeper.<key>`.
pub fn in_flag(key: &str) -> Option<(Treatment, Way)> {
    find(&[(PROPERTIES, Way::Either), (FILE_KEYS, Way::File)], key)
}

/// Whether Apache's parser makes a line with this key the Java property `zookeeper.<key>`.
pub fn is_property(key: &str) -> bool {
    !matches!(in_file(key), Some((_, Way::File)))
}

/// The same of a Java property that is set by `-D<name>`. Most of those are Java's own and `None`.
pub fn in_java(name: &str) -> Option<Treatment> {
    find(&[(JAVA_PROPERTIES, Way::Flag)], name).map(|(treatment, _)| treatment)
}

fn find(tables: &[(&[(&str, Treatment)], Way)], key: &str) -> Option<(Treatment, Way)> {
    let is_meant = |name: &str| name.strip_suffix('*').map_or(key == name, |start| key.starts_with(start));
    tables.iter().find_map(|(table, way)| {
        let (_, treatment) = table.iter().find(|(name, _)| is_meant(name))?;
        Some((*treatment, *way))
    })
}

/// The known key that `key` was probably meant to be: equal but for case, prefix or one or two letters.
pub fn likely_meant(key: &str) -> Option<&'static str> {
    let bare = key.strip_prefix("zookeeper.").unwrap_or(key).to_ascii_lowercase();
    let known = FILE_KEYS.iter().chain(PROPERTIES).chain(JAVA_PROPERTIES);
    known
        .map(|(name, _)| *name)
        .filter(|name| !name.ends_with('*'))
        .map(|name| (strsim::levenshtein(&bare, &name.to_ascii_lowercase()), name))
        .min_by_key(|(edits, _)| *edits)
        .filter(|(edits, name)| *edits <= 2 && *edits * 3 < name.len())
        .map(|(_, name)| name)
}

/// Every table entry with its source, for exhaustive tests; `*` is not expanded.
#[cfg(test)]
pub fn all() -> impl Iterator<Item = (&'static str, Treatment, Way)> {
    let tables = [(FILE_KEYS, Way::File), (PROPERTIES, Way::Either), (JAVA_PROPERTIES, Way::Flag)];
    tables
        .into_iter()
        .flat_map(|(table, way)| table.iter().map(move |(name, treatment)| (*name, *treatment, way)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_match_counts_and_no_name_is_shadowed() {
        assert_eq!(in_file("nio.sessionlessCnxnTimeout"), Some((Obeyed, Way::Either)));
        assert_eq!(in_file("nio.numWorkerThreads"), Some((Moot, Way::Either)));
        assert_eq!(in_file("server.12"), Some((Obeyed, Way::File)));
        assert_eq!(in_flag("server.principal"), Some((Moot, Way::Either)));
        assert_eq!((in_file("tickTimes"), in_java("user.name")), (None, None));
        for table in [FILE_KEYS, PROPERTIES, JAVA_PROPERTIES] {
            for (index, (name, wanted)) in table.iter().enumerate() {
                let probe = name.strip_suffix('*').map_or((*name).to_owned(), |start| format!("{start}x"));
                let earlier = table[..index].iter().any(|(other, _)| other == name);
                let found = find(&[(table, Way::Either)], &probe).map(|(treatment, _)| treatment);
                assert!(!earlier && found == Some(*wanted), "{name} is shadowed");
            }
        }
    }

    /// Danger: a later version of Apache adds a key that restricts access, and zkfast ignores it without a warning.
    #[test]
    fn no_wildcard_is_accepted_in_silence() {
        assert_eq!(all().find(|(name, treatment, _)| name.ends_with('*') && *treatment == Moot), None);
    }

    #[test]
    fn a_misspelt_key_is_recognised() {
        assert_eq!(likely_meant("tickTimes"), Some("tickTime"));
        assert_eq!(likely_meant("clientport"), Some("clientPort"));
        assert_eq!(likely_meant("zookeeper.snapCount"), Some("snapCount"));
        assert_eq!(likely_meant("autopurge.snapRetaincounts"), Some("autopurge.snapRetainCount"));
        assert_eq!(likely_meant("something.else"), None);
    }
}
