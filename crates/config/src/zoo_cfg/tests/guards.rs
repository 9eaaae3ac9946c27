//! Every key that protects, mistyped in every way; and ordinary files, which must not notice.

use super::*;
use crate::keys::{self, Way, guard::guarded_keys, row::Guard};

/// A member that uses every port. The line under test is the first, and these follow if they set other keys.
const MEMBER: &str = "dataDir=/d\nclientPort=2181\ninitLimit=5\nsyncLimit=2\nserver.1=a:1:2\nserver.2=b:1:2\n\
    secureClientPort=2281\nssl.keyStore.location=/k\nssl.trustStore.location=/t\n\
    ssl.quorum.keyStore.location=/k\nssl.quorum.trustStore.location=/t\n\
    metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
    metricsProvider.httpsPort=7001\nmetricsProvider.ssl.keyStore.location=/k\n\
    metricsProvider.ssl.trustStore.location=/t\n";

fn read(text: &str, flags: &str) -> Result<Config, ConfigError> {
    let flags = JavaFlags::parse("-Djava.security.auth.login.config=/jaas", flags);
    Config::parse(Some(Path::new("zoo.cfg")), text.as_bytes(), &flags, None)
}

/// The values of a configuration, without its messages.
fn values(cfg: Config) -> String {
    format!("{:?}", Config { warnings: Vec::new(), typos: Vec::new(), ..cfg })
}

/// Danger: a slip in a key or its value leaves a protection off.
#[test]
fn mistyped_protection_is_obeyed_or_refused() {
    let mut refused = 0;
    for key in guarded_keys() {
        let (name, way) = (key.name, keys::in_file(key.name).expect("a key").1);
        let (good, bad): (&str, &[&str]) = match key.guard {
            Guard::Switch(true) => {
                ("true", &["yes", "on", "1", "ture", "", "true # a", "true#a", "'true'", "true;"])
            }
            Guard::Switch(false) => {
                ("false", &["no", "off", "0", "flase", "", "false # a", "\"false\"", "false;"])
            }
            // Its default is loopback, so only a wildcard from elsewhere makes a mistyped key matter.
            Guard::Address if name == "admin.serverAddress" => continue,
            Guard::Address => ("127.0.0.2", &["127.0.0.2 # a", "\"127.0.0.2\"", "127.0.0.2;"]),
            Guard::Limit => ("TLSv1.3", &["TLSv1.3 # a,TLSv1.2", "\"TLSv1.3\"", "TLSv1.3;"]),
            Guard::Permit => ("sasl", &["sasl # not,ip,dump,*", "sasl#,*"]),
        };
        let mut lines = Vec::from_iter(bad.iter().map(|value| (format!("{name}={value}"), String::new())));
        if key.guard != Guard::Permit {
            let short = &name[..name.len() - 1];
            let names =
                [short, &name.to_uppercase(), &format!("zookeeper.{name}"), &format!("-Dzookeeper.{name}")];
            lines.extend(names.map(|name| (format!("{name}={good}"), String::new())));
            let mut flags = vec![name.to_owned(), format!("zookeper.{name}"), format!("zookeeper.{short}")];
            flags.extend((way == Way::File).then(|| format!("zookeeper.{name}")));
            lines.extend(flags.iter().map(|name| (String::new(), format!("-D{name}={good}"))));
        }
        let beside = match name {
            "enforce.auth.schemes" => "enforce.auth.enabled=true",
            _ => "",
        };
        let with = |line: &str, flags: &str| read(&format!("{line}\n{MEMBER}{beside}"), flags);
        let meant = with(&format!("{name}={good}"), "").map(values);
        for (line, flag) in lines {
            match with(&line, &flag) {
                Ok(cfg) => assert_eq!(Ok(values(cfg)), meant, "{line}{flag} starts open"),
                Err(error) => {
                    let place = if flag.is_empty() { "zoo.cfg:1: " } else { "JVMFLAGS: " };
                    assert!(error.to_string().starts_with(place), "{line}{flag}: {error}");
                    assert!(error.fix.starts_with(&format!("Write {name}={good} ")), "{line}{flag}: {error}");
                    assert!(key.safe_value().is_none(), "{line}{flag} could be obeyed: {error}");
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 150, "{refused}");
}

/// Danger: a new switch of a security topic has no guard, so the test above never tries it.
#[test]
fn every_security_switch_has_a_guard() {
    // These neither admit nor refuse anybody by themselves.
    let exempt = ["kerberos.canonicalizeHostNames", "metricsProvider.ssl.want.client.auth", "fips-mode"];
    let words = ["auth", "sasl", "ssl", "admin.", "unification", "audit"];
    for value in crate::effective::values(
        &Config::parse(None, MEMBER.as_bytes(), &JavaFlags::default(), None).unwrap(),
    ) {
        let (key, is_switch) = (&*value.key, value.value.parse::<bool>().is_ok());
        let is_obeyed = keys::in_file(key).is_some_and(|(treatment, _)| treatment == keys::Treatment::Obeyed);
        if is_switch && is_obeyed && words.iter().any(|word| key.to_lowercase().contains(word)) {
            assert!(exempt.contains(&key) || guarded_keys().any(|one| one.name == key), "{key}");
        }
    }
}

/// Danger: other slips of the same kind start open.
#[test]
fn other_slips_are_refused() {
    for line in [
        "clientPortAddress=",
        "sessionRequireClientSASL=true",
        "session_require_client_sasl_auth=true",
        "\"sessionRequireClientSASLAuth\": true,",
        "sessionRequireClientSASLAuth\u{ff1d}true",
        "ssl.enabledProtocols=TLS1.3",
        "ssl.ocsp=yes",
        "sessionRequireSASLAuth=true",
        "requireClientSASLAuth=true",
        "enforce.auth=true",
        "clientPortAddr=127.0.0.1",
        "clientPortBindAddress=127.0.0.1",
        "clientAddress=127.0.0.1",
    ] {
        let error = read(&format!("{line}\n{MEMBER}"), "").expect_err(line);
        assert_eq!(error.line, Some(1), "{line}: {error}");
    }
    for line in ["admin.enabled=false", "admin.enable=false", "admin.serverEnabled=false"] {
        assert_eq!(read(&format!("{line}\n{MEMBER}"), "").unwrap().admin.server, None, "{line}");
    }
    let (wildcard, admin) = ("-Dzookeeper.admin.serverAddress=0.0.0.0", "admin.serverAddress=127.0.0.2 # a");
    read(&format!("admin.serverAdress=127.0.0.1\n{MEMBER}"), wildcard).expect_err("a refusal");
    let host = read(&format!("{admin}\n{MEMBER}"), "").unwrap().admin.server.unwrap().host;
    assert_eq!(host.as_deref(), Some("127.0.0.2"));
    let cfg = read(&format!("skipACL=no # a\nssl.clientAuth=need # a\n{MEMBER}"), "").unwrap();
    assert!(!cfg.access.skip_acl && cfg.tls.keys.client_auth == tls::ClientAuth::Need);
}

/// Danger: a file that Apache has run for years does not start, or an obeyed slip is never mentioned.
#[test]
fn ordinary_settings_start_unchanged() {
    const ALONE: &str = "dataDir=/d\nclientPort=2181\n";
    let check = |base: &str, line: &str, flags: &str| {
        let cfg =
            read(&format!("{base}{line}"), flags).unwrap_or_else(|error| panic!("{line}{flags}: {error}"));
        assert_eq!(values(cfg), values(read(base, "").unwrap()), "{line}{flags}");
    };
    for line in [
        "requireClientAuthScheme=sasl\njaasLoginRenew=3600000\nquorum.auth.learner.loginContext=QuorumLearner",
        "zookeeper.connect=a:2181\nzookeeper.set.acl=true\nzookeeper.ssl.client.enable=true",
        "zookeeper.ssl.truststore.location=/t\nzookeeper.ssl.crl.enable=false\nssl.client.auth=required",
        "leaderServes=yes\nskipAcl=no\nadmin.console.writeable=false\nssl.hostnameVerificaton=true",
        "sessionRequireClientSASLAuth=no\nenforce.auth.enabled=false # later\nsslQuorum=off\nssl.crl=0",
        "sessionRequireClientSaslAuth=false\nclientPortAdress=0.0.0.0\nadmin.enableServer=yes\nssl.crt=/a.crt",
        "4lw.command.whitelist=*\nssl.ciphersuites=\nadmin.portUnification=no",
    ] {
        check(ALONE, line, "");
        check(MEMBER, line, "");
    }
    check(
        MEMBER,
        "",
        "-Dfile.encoding=UTF-8 -Daudit.enabled=true -Dkafka.logs.dir=/l -DrequireClientAuthScheme=sasl",
    );
    assert!(!read(&format!("{ALONE}4lw.commands.whitelist=* # all"), "").unwrap().whitelist.allows("dump"));
    // These protect ports that a standalone server without TLS does not have.
    check(
        ALONE,
        "",
        "-Dquorum.auth.enableSasl=true -Dzookeeper.sslQuorum=true -Dssl.enabled.protocols=TLSv1.2",
    );
    check(
        ALONE,
        "admin.serverAdress=127.0.0.1\nsecureClientPortAddress=\nmetricsProvider.host=127.0.0.1",
        "",
    );
    check(MEMBER, "admin.enabled=true\nssl.enabled=true\nsasl.enabled=true\nport.client=2181", "");
    check(&format!("{ALONE}clientPortAddress=127.0.0.1\n"), "clientportaddress=127.0.0.1", "");

    let cfg = read(&format!("{ALONE}admin.enableServer=no"), "").unwrap();
    let [warning] = &cfg.warnings[..] else { panic!("{:?}", cfg.warnings) };
    assert!(cfg.admin.server.is_none() && warning.contains("(line 3) is read as admin.enableServer=false"));
}
