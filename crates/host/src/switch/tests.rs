//! Comparisons of two configurations, without a process.

use super::{
    SwitchRisk::{AccessOrData, Behaviour, Usual},
    *,
};
use std::{fs, path::Path};
use zkfast_config::{Environment, JavaFlags};

const QUORUM_TLS: &str = "server.1=a:1:2\nserver.2=b:1:2\nsslQuorum=true\nssl.quorum.keyStore.location=/k.pem\n\
                          ssl.quorum.trustStore.location=/t.pem\n";

/// A zoo.cfg of zkfast's in a directory of its own, and an Apache that runs in that directory.
struct Host(tempfile::TempDir);

impl Host {
    fn new(apaches_lines: &str, own_lines: &str) -> Self {
        let host = Self(tempfile::tempdir().expect("a directory"));
        host.append("apache.cfg", &format!("dataDir=/d\nclientPort=1\n{apaches_lines}"));
        host.append("zoo.cfg", &format!("dataDir=/d\nclientPort=1\n{own_lines}"));
        host
    }

    fn append(&self, file: &str, line: &str) {
        let path = self.0.path().join(file);
        fs::write(&path, fs::read_to_string(&path).unwrap_or_default() + line + "\n").expect("a file");
    }

    /// The changes beside an Apache with these flags in `JAVA_TOOL_OPTIONS`, apart from the usual ones.
    fn changes(&self, flags: &str, version: &str) -> Vec<SwitchChange> {
        let (directory, file) = (self.0.path(), self.0.path().join("zoo.cfg"));
        let flags = JavaFlags::of(&Environment::of(&[("JAVA_TOOL_OPTIONS", flags)]));
        let apache = SwitchSide::read_as_apache(
            &directory.join("apache.cfg"),
            &flags,
            ApacheVersion::parse(version).expect(version),
        )
        .expect("a file");
        let own_flags = JavaFlags::of(&Environment::default().with_files_beside(&file));
        let own = SwitchSide::read(&file, &own_flags, None).expect("a file");
        let mut changes = own.changes_from(&apache, directory, Some(version));
        changes.retain(|change| change.risk != Usual);
        changes
    }

    /// Asserts that the only change has this risk and these words, and that its fix removes it.
    #[track_caller]
    fn assert_fixed(&self, flags: &str, version: &str, risk: SwitchRisk, words: &str) {
        let changes = self.changes(flags, version);
        let [change] = &changes[..] else { panic!("{flags}: {changes:?}") };
        assert!(change.risk == risk && change.what.contains(words), "{flags}: {change:?}");
        match &change.fix {
            SwitchFix::ConfigLine(line) => self.append("zoo.cfg", line),
            SwitchFix::EnvironmentLine(line) => self.append("java.env", line),
            SwitchFix::Advice(advice) => panic!("{flags}: {advice}"),
        }
        let left = self.changes(flags, version);
        assert!(left.is_empty(), "{flags}: {left:?}");
    }
}

/// Danger: operators learn to skip the warnings, because every installation has some.
#[test]
fn ordinary_command_lines_are_quiet() {
    for flags in [
        // zkServer.sh, which Bitnami's image runs too.
        "-Dzookeeper.log.dir=/l -Dzookeeper.log.file=z.log -Dzookeeper.root.logger=INFO,CONSOLE \
         -XX:+HeapDumpOnOutOfMemoryError '-XX:OnOutOfMemoryError=kill -9 %p' -cp /a:/b -Xmx1000m -Xms1024m \
         -Dcom.sun.management.jmxremote -Dcom.sun.management.jmxremote.local.only=false",
        // Debian.
        "-cp /c -Dcom.sun.management.jmxremote -Dcom.sun.management.jmxremote.local.only=true \
         -Dzookeeper.log.dir=/l -Dzookeeper.root.logger=INFO,ROLLINGFILE",
        // Kafka and Confluent.
        "-Xmx512M -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -Djava.awt.headless=true -verbose:gc -Xloggc:/l \
         -Xlog:gc*:file=/l:time,tags -Dcom.sun.management.jmxremote=true -Dcom.sun.management.jmxremote.ssl=false \
         -Dcom.sun.management.jmxremote.authenticate=false -Dkafka.logs.dir=/l -Dlog4j.configuration=file:/p -cp /c",
        // Defaults that are written out.
        "-Dzookeeper.skipACL=no -Dzookeeper.forceSync=yes -Dzookeeper.admin.enableServer=TRUE -Djute.maxbuffer=0xfffff \
         --add-opens java.base/java.lang=ALL-UNNAMED",
    ] {
        let own_lines = "historyRetention=24h\nautopurge.purgeInterval=1\nadmin.serverPort=8081";
        let changes = Host::new("", own_lines).changes(flags, "3.9.3");
        assert!(changes.is_empty(), "{flags}: {changes:?}");
    }
}

/// Danger: a setting is lost without a word, or the printed line does not restore it.
#[test]
fn lost_flag_is_restored_by_its_fix() {
    for (flag, risk) in [
        ("zookeeper.extendedTypesEnabled=true", AccessOrData),
        ("zookeeper.DigestAuthenticationProvider.enabled=false", AccessOrData),
        ("zookeeper.4lw.commands.whitelist=ruok, mntr", AccessOrData),
        ("zookeeper.X509AuthenticationProvider.superUser=CN=a\\, é", AccessOrData),
        ("zookeeper.ssl.quorum.hostnameVerification=true", AccessOrData),
        ("zookeeper.ssl.trustStore.location=relative.pem", AccessOrData),
        ("java.security.auth.login.config=/a b/$c`d\"", AccessOrData),
        ("jute.maxbuffer=0x400000", AccessOrData),
        ("zookeeper.forceSync=no", Behaviour),
        ("zookeeper.electionPortBindRetry=0", Behaviour),
        ("znode.container.checkIntervalMs=5", Behaviour),
    ] {
        Host::new("", "").assert_fixed(
            &format!("'-D{flag}'"),
            "3.9.3",
            risk,
            flag.trim_start_matches("zookeeper."),
        );
    }
    // zkfast's file is refused without the flag.
    let lines = "sessionRequireClientSASLAuth=true";
    Host::new(lines, lines).assert_fixed(
        "-Djava.security.auth.login.config=/j",
        "3.9.3",
        AccessOrData,
        "=/j",
    );
}

/// Danger: nobody wrote the protection down, because it is Apache's default.
#[test]
fn stricter_default_of_the_running_version_is_kept() {
    let host = Host::new(QUORUM_TLS, QUORUM_TLS);
    assert!(host.changes("", "3.9.3-c26634f").is_empty());
    host.assert_fixed("", "3.8.4", AccessOrData, "hostnameVerification=true (its default)");
    host.assert_fixed("", "3.10.0-abc", AccessOrData, "allowReverseDnsLookup=false (its default)");
    // In FIPS mode, this line has no effect on Apache.
    let lines =
        format!("{QUORUM_TLS}ssl.quorum.hostnameVerification=true\nssl.quorum.allowReverseDnsLookup=true");
    Host::new(&lines, &lines).assert_fixed("", "3.9.7", AccessOrData, "allowReverseDnsLookup=false");
}

/// Danger: a range of versions is off by one release, and `check` passes a switch that admits more. Each row
/// is what those releases did with a wrong certificate, a certificate without an address, TLS 1.2 and a
/// login.
#[test]
fn errors_match_what_each_release_refuses() {
    const HOST: &str = "ssl.quorum.hostnameVerification=true";
    const LOOKUP: &str = "ssl.quorum.allowReverseDnsLookup=false";
    const TLS_1_2: &str = "ssl.enabledProtocols=TLSv1.3";
    const PASSWORD: &str = "refuses the passwords";
    for (mode, versions, refused) in [
        ("", "3.6.4 3.7.2 3.8.1 3.8.2 3.8.6 3.8.7", &[HOST][..]),
        ("", "3.9.0 3.9.1", &[]),
        ("", "3.9.2 3.9.3 3.9.4 3.9.5", &[TLS_1_2]),
        ("", "3.9.6 3.9.7 3.10.0", &[HOST, LOOKUP, PASSWORD]),
        ("fips-mode=true", "3.8.1", &[HOST]),
        ("fips-mode=true", "3.8.2 3.8.6", &[]),
        ("fips-mode=true", "3.8.7", &[HOST, LOOKUP]),
        ("fips-mode=true", "3.9.6", &[HOST, LOOKUP, PASSWORD]),
        // With this line, zkfast verifies host names strictly too.
        ("fips-mode=false", "3.9.5", &[TLS_1_2]),
        ("fips-mode=false", "3.9.0 3.9.6 3.9.7", &[]),
        ("fips-mode=false", "3.10.0", &[LOOKUP]),
    ] {
        let lines = format!(
            "{QUORUM_TLS}{mode}\nsecureClientPort=2\nssl.keyStore.location=/k.pem\n\
             ssl.trustStore.location=/t.pem"
        );
        let host = Host::new(&lines, &lines);
        host.append("jaas", "Server { a.DigestLoginModule required user_a=b; };");
        let flag = format!("-Djava.security.auth.login.config={}", host.0.path().join("jaas").display());
        host.append("java.env", &format!("JVMFLAGS={flag}"));
        for version in versions.split(' ') {
            let mut errors = host.changes(&flag, version);
            errors.retain(|change| change.risk == AccessOrData);
            let is_reported = |words: &&str| errors.iter().any(|change| change.what.contains(words));
            let is_exact = errors.len() == refused.len() && refused.iter().all(is_reported);
            assert!(is_exact, "{version} {mode}: {errors:#?}");
        }
    }
}

/// Danger: zkfast trusts a store that Apache 3.9 has never read.
#[test]
fn separate_stores_count_from_3_10() {
    for key in ["ssl.quorum.server.trustStore", "ssl.quorum.client.keyStore"] {
        let lines = format!("{QUORUM_TLS}{key}.location=/other.pem");
        let host = Host::new(&lines, &lines);
        let is_reported = |version| host.changes("", version).iter().any(|change| change.what.contains(key));
        assert_eq!(["3.9.7", "3.10.0"].map(is_reported), [true, false], "{key}");
    }
}

/// Danger: a limit that Apache 3.8.8 obeys is reported as new.
#[test]
fn multi_read_limits_count_from_3_8_8() {
    let host = Host::new("multiRead.maxOps=5", "multiRead.maxOps=5");
    let is_reported =
        |version| host.changes("", version).iter().any(|change| change.what.contains("multiRead"));
    assert_eq!(["3.8.7", "3.8.8", "3.9.6", "3.9.7"].map(is_reported), [true, false, true, false]);
}

/// Danger: zkfast obeys a setting that Apache has always ignored, and then accepts writes that Apache
/// cannot load.
#[test]
fn setting_that_apache_ignores_is_neither_adopted_nor_obeyed() {
    for flags in [
        "-Dzookeeper.jute.maxbuffer=4194304",
        "-Djute.maxbuffer=4294967296",
        "'-Djute.maxbuffer=4194304\r'",
        "-Dzookeeper.readonlymode.enabled=true",
        "-Dzookeeper.enforceQuota=true",
    ] {
        let changes = Host::new("", "").changes(flags, "3.6.4");
        assert!(changes.is_empty(), "{flags}: {changes:?}");
    }
    for (line, risk) in [
        ("jute.maxbuffer=4194304", AccessOrData),
        ("enforceQuota=true", Behaviour),
        ("maxSessionWatches=5", Behaviour),
    ] {
        Host::new(line, line).assert_fixed("", "3.6.4", risk, "Apache does not use that setting");
    }
    Host::new("", "extendedTypesEnabled=true").assert_fixed("", "3.9.3", AccessOrData, "may not start again");
    let host = Host::new("", "");
    host.append("java.env", "JVMFLAGS=-Dzookeeper.znode.container.checkIntervalMs=5");
    host.assert_fixed("", "3.9.3", Behaviour, "znode.container.checkIntervalMs=5");
}

#[test]
fn weaker_or_unsupported_settings_are_errors() {
    for (flags, own_lines, words) in [
        ("", "skipACL=yes", "zkfast has skipACL=yes"),
        ("", "dataDir=/other", "zkfast has dataDir=/other"),
        ("-Dzookeeper.enforceQuota=true", "enforceQuota=false", "zkfast has enforceQuota=false"),
        ("-Dzookeeper.DigestAuthenticationProvider.digestAlg=MD5", "", "would refuse Apache's settings"),
    ] {
        let changes = Host::new("", own_lines).changes(flags, "3.9.3");
        let is_found =
            changes.iter().any(|change| change.risk == AccessOrData && change.what.contains(words));
        assert!(is_found, "{words}: {changes:?}");
    }
}

/// Danger: monitoring stops without a word, or the report shows a password.
#[test]
fn every_flag_is_reported_without_its_secret() {
    let host = Host::new("", "ssl.trustStore.password=hidden2");
    host.append("jaas", "Server { a.DigestLoginModule required user_a=\"${word}\"; };");
    for (flags, words) in [
        (
            "-javaagent:/x/exporter.jar=7071:hidden",
            "-javaagent:/x/exporter.jar in JAVA_TOOL_OPTIONS has no effect",
        ),
        ("-Dcom.sun.management.jmxremote.port=9999", "zkfast has no JMX"),
        ("-Dvendor.token=hidden", "-Dvendor.token in"),
        ("--patch-module hidden", "--patch-module in"),
        ("-Da=b hidden", "not a Java flag"),
        ("-Dzookeeper.laterKey=hidden", "laterKey=***"),
        ("-Djavax.net.ssl.keyStorePassword=hidden", "javax.net.ssl.keyStorePassword=***"),
        ("-Dzookeeper.ssl.keyStore.password=hidden", "ssl.keyStore.password=VALUE"),
        ("-Dzookeeper.ssl.trustStore.password=hidden", "to Apache's value"),
        ("-Djava.security.auth.login.config=jaas -Dword=hidden", "JAAS file uses -Dword"),
    ] {
        let text = format!("{:?}", host.changes(flags, "3.9.3"));
        assert!(text.contains(words) && !text.contains("hidden"), "{flags}: {text}");
    }
    let with_jaas = |name: &str| {
        let mut flags = JavaFlags::parse(&format!("-D{name}=hidden"), "");
        let file = host.0.path().join("jaas");
        flags.define(zkfast_config::sasl::JAAS_KEY, &file.to_string_lossy(), Path::new("JVMFLAGS"));
        ignored_flags(&flags).len()
    };
    assert_eq!([with_jaas("word"), with_jaas("other")], [0, 1]);
}
