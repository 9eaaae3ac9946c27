//! The keys of ZooKeeper 3.10 that zkfast does not obey.
//!
//! - A `Moot` key tunes a part of Apache that zkfast does not have, and is accepted without a warning.
//! - An `absent` key enables a feature that zkfast lacks. Any value but the harmless one causes the warning
//!   "zkfast has no FEATURE".
//!
//! A name that ends in `*` is never `Moot`, because it would hide the keys of later versions.

use super::Treatment::{self, Moot};

const fn absent(harmless: &'static str, feature: &'static str) -> Treatment {
    Treatment::Absent { harmless, feature }
}

const OBSERVER_LOG: &str = "observer without a log; observers here always write log and snapshots";

/// The keys that Apache reads only from `zoo.cfg`.
pub(super) const FILE_KEYS: &[(&str, Treatment)] = &[
    ("syncEnabled", absent("true", OBSERVER_LOG)),
    ("sslQuorumReloadCertFiles", Moot),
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
    ("quorum.cnxn.threads.size", Moot),
];

/// System properties `zookeeper.<key>`, which a line of `zoo.cfg` sets without the prefix.
pub(super) const PROPERTIES: &[(&str, Treatment)] = &[
    ("multiAddress.reachabilityCheckEnabled", Moot),
    ("multiAddress.reachabilityCheckTimeoutMs", Moot),
    ("observer.syncEnabled", absent("true", OBSERVER_LOG)),
    ("txnLogWritesInFlight", Moot),
    (
        "serializeLastProcessedZxid.enabled",
        absent("false", "last zxid after its snapshots; one that is there does no harm"),
    ),
    (
        "closeSessionTxn.enabled",
        absent("true", "closeSession transactions that do not name the nodes that end"),
    ),
    ("jute.maxbuffer.extrasize", Moot),
    ("emulate353TTLNodes", absent("false", "3.5.3 layout of TTL nodes")),
    ("leader.maxTimeToWaitForEpoch", Moot),
    ("leader.ackLoggingFrequency", Moot),
    ("leader.closeSocketAsync", Moot),
    ("learner.closeSocketAsync", Moot),
    ("learner.asyncSending", Moot),
    ("follower.skipLearnerRequestToNextProcessor", Moot),
    ("forward_learner_requests_to_commit_processor_disabled", Moot),
    ("observerMaster.sizeLimit", Moot),
    ("commitProcessor.maxCommitBatchSize", Moot),
    ("commitProcessor.maxReadBatchSize", Moot),
    ("commitProcessor.numWorkerThreads", Moot),
    ("commitProcessor.shutdownTimeout", Moot),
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
    ("request_throttle_stall_time", Moot),
    // A closed connection's requests are dropped regardless of this key.
    ("request_stale_connection_check", Moot),
    ("request_throttler.shutdownTimeout", Moot),
    ("maxResponseCacheSize", Moot),
    ("maxGetChildrenResponseCacheSize", Moot),
    ("watchManagerName", Moot),
    ("watcherCleanThreadsNum", Moot),
    ("watcherCleanThreshold", Moot),
    ("watcherCleanIntervalInSeconds", Moot),
    ("maxInProcessingDeadWatchers", Moot),
    ("bitHashCacheSize", Moot),
    ("enableEagerACLCheck", Moot),
    ("kerberos.minReLoginTimeMs", Moot),
    ("kerberos.shutdownTimeoutMs", Moot),
    ("kinit", Moot),
    ("ssl.authProvider", absent("x509", "other way to verify certificates")),
    ("ssl.ocsp", absent("false", "OCSP")),
    ("ssl.context.supplier.class", absent("", "way to load a class of Java")),
    ("ssl.quorum.ocsp", absent("false", "OCSP")),
    ("ssl.quorum.context.supplier.class", absent("", "way to load a class of Java")),
    ("ssl.sslProvider", Moot),
    ("ssl.quorum.sslProvider", Moot),
    ("client.certReload", Moot),
    ("admin.httpVersion", Moot),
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
    ("test.allowDiscontinuousProposals", Moot),
    // The keys of Apache's logging, and of its clients and shells, which get the same JVMFLAGS as the server.
    ("log.dir", Moot),
    ("log.file", Moot),
    ("log.maxbackupindex", Moot),
    ("log.maxfilesize", Moot),
    ("log.threshold", Moot),
    ("root.logger", Moot),
    ("console.threshold", Moot),
    ("tracelog.dir", Moot),
    ("tracelog.file", Moot),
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

/// The Java properties without the prefix `zookeeper.`.
pub(super) const JAVA_PROPERTIES: &[(&str, Treatment)] = &[
    ("leader.nodelay", Moot),
    ("follower.nodelay", Moot),
    ("java.security.krb5.*", absent("", "settings of Kerberos outside krb5.conf")),
    ("com.sun.net.ssl.checkRevocation", absent("false", "such switch; see ssl.crl")),
    ("com.sun.security.enableCRLDP", absent("false", "such switch; see ssl.crl")),
    (
        "javax.net.ssl.*",
        absent("", "default stores of Java's; see ssl.keyStore.location and ssl.trustStore.location"),
    ),
    ("jdk.tls.server.*", absent("", "such setting; see ssl.enabledProtocols and ssl.ciphersuites")),
    ("jdk.tls.client.*", absent("", "such setting; see ssl.quorum.enabledProtocols")),
    (
        "java.security.properties",
        absent("", "security properties of Java's; see ssl.enabledProtocols and ssl.ciphersuites"),
    ),
    (
        "sun.security.krb5.rcache",
        absent("", "such setting; the replay cache is that of MIT Kerberos, see KRB5RCACHENAME"),
    ),
    ("jdk.net.hosts.file", absent("", "resolver but the system's")),
];
