//! Reports the Java flags that have no effect on zkfast, apart from those that set ZooKeeper's keys. Flags
//! that only tune the JVM are harmless, and are not reported.

use std::path::Path;
use zkfast_config::{
    JavaFlags,
    keys::{self, sasl::JAAS_KEY},
    read_small_file,
    secrets::key_without_secret,
};

/// The starts of the properties that only configure the JVM, its logging or its libraries. Without a port,
/// JMX serves only local tools, and Apache's scripts enable it by default.
const HARMLESS_PROPERTIES: &[&str] = &[
    "com.sun.management.jmxremote",
    "file.encoding",
    "io.netty.",
    "java.awt.headless",
    "java.class.path",
    "java.io.tmpdir",
    "java.library.path",
    "java.rmi.",
    "java.security.egd",
    "java.util.logging.",
    "javax.net.debug",
    "jdk.nio.",
    "jdk.tls.ephemeralDHKeySize",
    "jdk.tls.rejectClientInitiatedRenegotiation",
    "kafka.logs.dir",
    "log4j",
    "logback.",
    "networkaddress.cache.",
    "org.slf4j.",
    "org.xerial.snappy.",
    "stderr.encoding",
    "stdout.encoding",
    "sun.jnu.encoding",
    "sun.net.inetaddr.",
    "sun.rmi.",
    "sun.security.krb5.debug",
    "user.",
];

/// The starts of the options for the JVM's memory, compiler, logging, assertions and class path.
const HARMLESS_OPTIONS: &[&str] = &[
    "--add-",
    "--class-path",
    "--enable-native-access",
    "--illegal-access",
    "--module-path",
    "-XX:",
    "-Xbatch",
    "-Xcomp",
    "-Xint",
    "-Xlog",
    "-Xmixed",
    "-Xmn",
    "-Xms",
    "-Xmx",
    "-Xnoclassgc",
    "-Xrs",
    "-Xshare",
    "-Xss",
    "-Xverify",
    "-classpath",
    "-client",
    "-cp",
    "-d64",
    "-da",
    "-disableassertions",
    "-dsa",
    "-ea",
    "-enableassertions",
    "-esa",
    "-noverify",
    "-server",
    "-showversion",
    "-verbose",
];

const AGENTS: [&str; 4] = ["-javaagent:", "-agentlib:", "-agentpath:", "-Xrun"];
const JMX_PORT: &str = "com.sun.management.jmxremote.port";
const MONITORING: &str = "Monitor it through /metrics or mntr instead; see docs/monitoring.md.";

pub(super) struct IgnoredFlag {
    /// The flag without its value, which may be a secret.
    pub(super) name: String,
    pub(super) message: String,
}

/// A warning for each flag that zkfast neither obeys nor knows to be harmless. The flags that set ZooKeeper's
/// keys are left to the configuration's own warnings. No warning contains a value.
pub fn ignored_flags(flags: &JavaFlags) -> Vec<String> {
    ignored(flags, Path::new("")).into_iter().map(|flag| flag.message).collect()
}

/// The flags of [`ignored_flags`], for a process whose working directory is `directory`.
pub(super) fn ignored(flags: &JavaFlags, directory: &Path) -> Vec<IgnoredFlag> {
    let mut found = Vec::new();
    let mut report = |name: String, origin: &Path, reason: &str| {
        let message = format!("{name} in {} has no effect: {reason}", origin.display());
        found.push(IgnoredFlag { name, message });
    };
    let in_jaas = used_by_jaas(flags, directory);
    for (name, _, origin) in flags.iter() {
        let is_key = name.starts_with("zookeeper.")
            || name == keys::FRAME_LIMIT
            || keys::WITHOUT_PREFIX_TOO.contains(&name)
            || keys::in_java(name).is_some();
        let flag = format!("-D{}", key_without_secret(name));
        if name == JMX_PORT {
            report(flag, origin, &format!("zkfast has no JMX. {MONITORING}"));
        } else if !is_key && !in_jaas.contains(&name) && !starts_with_any(name, HARMLESS_PROPERTIES) {
            report(flag, origin, "zkfast does not know this property.");
        }
    }
    for (word, origin) in flags.options().filter(|(word, _)| !starts_with_any(word, HARMLESS_OPTIONS)) {
        let name = word.split('=').next().unwrap_or_default().to_owned();
        if starts_with_any(word, &AGENTS) {
            report(name, origin, &format!("zkfast runs no Java agents. {MONITORING}"));
        } else if word.starts_with('-') {
            report(name, origin, "zkfast does not know this option of Java.");
        } else {
            // The word is not shown, because it may be the second half of a password.
            report("text".to_owned(), origin, "it is not a Java flag. Look for a value with a space.");
        }
    }
    found
}

/// The names of the properties that the JAAS file expands.
pub(super) fn used_by_jaas<'a>(flags: &'a JavaFlags, directory: &Path) -> Vec<&'a str> {
    let Some(file) = flags.get(JAAS_KEY) else { return Vec::new() };
    let bytes = read_small_file(&directory.join(keys::sasl::jaas_path(file))).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    flags.iter().map(|(name, ..)| name).filter(|name| text.contains(&format!("${{{name}}}"))).collect()
}

fn starts_with_any(word: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| word.starts_with(start))
}
