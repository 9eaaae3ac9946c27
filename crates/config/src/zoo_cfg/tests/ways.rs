//! A setting means the same whichever way it comes: every key of the tables, with values of every kind.

use super::*;
use crate::keys::{self, Treatment, Way};

/// Values of every kind: some are good for one key, the others are nonsense for it.
const VALUES: &[&str] =
    &["true", "false", "yes", "no", "7", "0", "-1", "x", "0.5", "digest", "SHA-256", "1000000", "*", ""];

/// Other settings that some keys need in order to take effect.
const BESIDE: &[(&str, &str)] = &[
    ("dataDir", "/d"),
    ("clientPort", "2181"),
    ("connection_throttle_tokens", "50"),
    ("connection_throttle_weight_enabled", "true"),
    ("request_stale_latency_check", "true"),
    ("enforce.auth.enabled", "true"),
    ("enforce.auth.schemes", "digest"),
    ("audit.enable", "true"),
    ("ssl.keyStore.location", "/k"),
    ("ssl.trustStore.location", "/t"),
    ("ssl.quorum.keyStore.location", "/k"),
    ("ssl.quorum.trustStore.location", "/t"),
    ("ssl.client.keyStore.location", "/ck"),
    ("ssl.server.trustStore.location", "/st"),
    ("ssl.quorum.client.keyStore.location", "/ck"),
    ("ssl.quorum.server.trustStore.location", "/st"),
    ("ssl.crl.location", "/r"),
    ("fips-mode", "false"),
];

/// The parsed configuration or the error, and the warnings, all without source locations.
#[derive(Debug, PartialEq)]
struct Outcome {
    whole: String,
    warnings: Vec<String>,
}

/// With `key` unset but for `line` and `flags`.
fn outcome(key: &str, line: &str, flags: &JavaFlags) -> Outcome {
    let beside = BESIDE.iter().filter(|(other, _)| *other != key);
    let mut text: String = beside.map(|(key, value)| format!("{key}={value}\n")).collect();
    text += line;
    let without_place = |text: String| match (text.find(" ("), text.find(')')) {
        (Some(start), Some(end))
            if text[start..].starts_with(" (line") || text[start..].starts_with(" (-D") =>
        {
            text[..start].to_owned() + &text[end + 1..]
        }
        _ => text,
    };
    match Config::parse(None, text.as_bytes(), flags, None) {
        Ok(mut cfg) => {
            let warnings = std::mem::take(&mut cfg.warnings).into_iter().map(without_place).collect();
            Outcome { whole: format!("{cfg:?}"), warnings }
        }
        Err(error) => {
            Outcome { whole: format!("{}. {}", without_place(error.what), error.fix), warnings: Vec::new() }
        }
    }
}

/// O2, O3. Danger: a protection is asked for in JVMFLAGS, nobody obeys or refuses it, and the server is open.
#[test]
#[ignore = "slow"]
fn keys_mean_the_same_from_every_source() {
    let none = JavaFlags::default();
    let mut tried = 0;
    for (name, treatment, way) in keys::all() {
        let key = &name.replace('*', "1");
        let unset = outcome(key, "", &none);
        let mut has_effect = false;
        for value in VALUES {
            let by_line = outcome(key, &format!("{key}={value}\n"), &none);
            let prefix = if way == Way::Flag { "" } else { "zookeeper." };
            let word = format!("-D{prefix}{key}={value}");
            let by_flag = outcome(key, "", &JavaFlags::parse("", &word));
            assert_eq!(by_flag, outcome(key, "", &JavaFlags::parse(&word, "")), "{word} in either variable");
            has_effect |= by_flag != unset || (way == Way::File && by_line != unset);
            tried += 1;
            match (way, treatment) {
                // In the file, this key would be an invalid member line.
                (Way::Either, _) if ensemble::is_member_key(key) => assert_eq!(by_flag, unset, "{word}"),
                (Way::Either, _) | (Way::File, Treatment::Absent { .. } | Treatment::Moot) => {
                    assert_eq!(by_line, by_flag, "{key}={value}");
                }
                // Apache reads these keys from one source only. In the other source they only cause a warning.
                // A protection in the wrong source is refused or obeyed: see guards.rs.
                (Way::File, Treatment::Obeyed) if guard::GuardedKey::named(key).is_some() => {}
                (Way::File, Treatment::Obeyed) => {
                    assert_eq!(by_flag.whole, unset.whole, "{word}");
                    let warned = by_flag
                        .warnings
                        .iter()
                        .any(|warning| warning.contains("write") && warning.contains(key));
                    // If dataDir is missing, only that error is reported.
                    assert!(warned || key == "dataDir", "{word}: {:?}", by_flag.warnings);
                }
                (Way::Flag, _) => {
                    assert_eq!(by_line.whole, unset.whole, "{key}={value}");
                    let is_told =
                        treatment == Treatment::Moot || value.is_empty() || !by_line.warnings.is_empty();
                    assert!(is_told, "{key}={value}");
                }
            }
        }
        assert_eq!(
            has_effect,
            treatment != Treatment::Moot,
            "{name} is {treatment:?}: is anything done about it?"
        );
    }
    assert!(tried > 2_000, "{tried}");
}

/// Tests precedence, which the tables do not describe.
#[test]
fn config_line_overrides_flag_with_a_warning() {
    let flags = JavaFlags::parse("-Dzookeeper.snapCount=77 -Dfsync.warningthresholdms=5", "");
    let cfg = Config::parse(None, b"dataDir=/d\nsnapCount=88\n", &flags, None).expect("good");
    assert_eq!((cfg.storage.snap_count, cfg.storage.flush_warning_ms), (88, 5));
    let [warning] = cfg.warnings.as_slice() else { panic!("{:?}", cfg.warnings) };
    assert!(
        warning.contains("SERVER_JVMFLAGS") && warning.contains("line 2") && warning.contains("88"),
        "{warning}"
    );
    let refused = JavaFlags::parse("", "-Dzookeeper.sessionRequireClientSASLAuth=true");
    let error =
        Config::parse(Some(Path::new("zoo.cfg")), b"dataDir=/d\n", &refused, None).expect_err("a lock");
    assert!(error.to_string().starts_with("JVMFLAGS: sessionRequireClientSASLAuth=true asks for"), "{error}");
}

/// Danger: the password of a key store can be read in the log.
#[test]
fn passwords_are_not_printed() {
    let flags = JavaFlags::parse("", "-Dzookeeper.ssl.quorum.keyStore.password=secret");
    let text = b"dataDir=/d\nssl.quorum.trustStore.password=secret\nssl.quorum.trustStore.password=secret2\n";
    let cfg = Config::parse(None, text, &flags, None).expect("good");
    assert!(cfg.warnings.len() == 1 && !cfg.warnings.concat().contains("secret"), "{:?}", cfg.warnings);
}
