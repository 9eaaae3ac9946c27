//! Tests of valid and invalid `zoo.cfg` files.

mod guards;
mod spelling;
mod ways;

use super::*;
use crate::limits;

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(Some(Path::new("zoo.cfg")), text.as_bytes(), &JavaFlags::default(), None)
}

fn good(text: &str) -> Config {
    parse(&format!("dataDir=/d\nclientPort=2181\n{text}")).expect(text)
}

#[test]
fn an_almost_empty_file_has_apache_s_defaults() {
    let cfg = good("");
    assert_eq!(cfg.data_dir, cfg.data_log_dir);
    assert_eq!(
        (cfg.sessions.tick_ms, cfg.sessions.timeout_ms_min, cfg.sessions.timeout_ms_max),
        (3000, 6000, 60_000)
    );
    assert_eq!(
        (cfg.limits.connections_per_host, cfg.storage.snap_count, cfg.storage.prealloc_kib),
        (60, 100_000, 65_536)
    );
    assert_eq!(
        (cfg.limits.frame_bytes, cfg.purging.retain_count, cfg.purging.interval),
        (1_048_575, 3, None)
    );
    assert!(
        cfg.storage.force_sync
            && cfg.member.leader_serves
            && !cfg.access.skip_acl
            && !cfg.tree.extended_types
    );
    assert!(cfg.whitelist.allows("srvr") && !cfg.whitelist.allows("ruok"));
    assert_eq!((cfg.listen.port, cfg.listen.host.as_deref()), (Some(2181), None));
    assert!(!cfg.is_distributed() && cfg.warnings.is_empty(), "{:?}", cfg.warnings);
}

/// O40. Danger: a server that is started on a file with all of Apache's defaults is slower than one without a file.
#[test]
fn apaches_default_outstanding_limit_counts_as_unset() {
    let limit = |text: &str| good(text).limits.outstanding;
    assert_eq!(limit("globalOutstandingLimit=1000"), limit(""));
    assert_eq!((limit("globalOutstandingLimit=999"), limit("")), (999, limits::OUTSTANDING_PER_CORE));
}

/// A2, A11. Danger: a provider that does not exist is passed over in silence.
#[test]
fn known_provider_adds_a_scheme_and_unknown_ones_warn() {
    use crate::keys::protection::EnsembleNames;
    let provider = |name: &str| format!("authProvider.1=org.apache.zookeeper.server.auth.{name}\n");
    let ensemble = provider("EnsembleAuthenticationProvider");
    let names = |text: &str| (good(text).protection.ensemble_names, good(text).warnings.len());
    assert_eq!(names(&ensemble), (EnsembleNames::Any, 0));
    let these = EnsembleNames::These(vec!["a".into(), "b".into()]);
    assert_eq!(names(&format!("{ensemble}ensembleAuthName= a,b ")), (these, 0));
    assert_eq!(names("ensembleAuthName=a"), (EnsembleNames::NoScheme, 1), "as with Apache");
    assert_eq!(names(&provider("DigestAuthenticationProvider")), (EnsembleNames::NoScheme, 0));
    assert_eq!(names(&provider("KeyAuthenticationProvider")), (EnsembleNames::NoScheme, 1));
}

#[test]
fn debian_s_sample_file_raises_no_warning() {
    let cfg = good(
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\n#server.1=zookeeper1:2888:3888\nleaderServes=yes\n\
         maxClientCnxns = 0\npreAllocSize=65536\nsnapCount=100000\nforceSync=yes\n",
    );
    assert!(cfg.warnings.is_empty(), "{:?}", cfg.warnings);
    assert_eq!((cfg.sessions.tick_ms, cfg.limits.connections_per_host), (2000, 0));
}

#[test]
fn fatal_errors_include_file_line_and_hint() {
    let check = |text: &str, words: &[&str]| {
        let error = parse(text).expect_err(text).to_string();
        for word in words {
            assert!(error.contains(word), "{text:?} gives {error:?}, without {word:?}");
        }
    };
    check("clientPort=2181\n", &["zoo.cfg: ", "dataDir is not set", "Add a line"]);
    check("dataDir=/d\n\ntickTime=fast\n", &["zoo.cfg:3: ", "tickTime=fast", "whole number"]);
    check("dataDir=/d\ntickTime=0\n", &["zoo.cfg:2: ", "tickTime=0"]);
    check("dataDir=/d\ntickTime=-5\n", &["zoo.cfg:2: ", "negative"]);
    check("dataDir=/d\nclientPort=66000\n", &["zoo.cfg:2: ", "not a port"]);
    check("dataDir=/d\nstandaloneEnabled=yes\n", &["zoo.cfg:2: ", "neither true nor false"]);
    check("dataDir=/d\nminSessionTimeout=9\nmaxSessionTimeout=8\n", &["zoo.cfg:2: ", "9 ms", "8 ms"]);
    check("dataDir=/d\nmaxSessionTimeout=8\n", &["zoo.cfg:2: ", "6000 ms", "8 ms"]);
    check("dataDir=/d\nserver.1=here:2888\n", &["zoo.cfg:2: ", "needed", "Write server.<id>"]);
    check(
        "dataDir=/d\nsslQuorum=true\ninitLimit=5\nsyncLimit=2\nserver.1=a:1:2\nserver.2=b:1:2\n",
        &["zoo.cfg:2: ", "ssl.quorum.keyStore.location"],
    );
    check("dataDir=/d\nsessionRequireClientSASLAuth=TRUE\n", &["zoo.cfg:2: ", "no JAAS file"]);
    // A18: what would reject every client stops the start, as in Apache.
    check("dataDir=/d\nenforce.auth.enabled=TRUE\n", &["zoo.cfg:2: ", "enforce.auth.schemes"]);
    let enforced = "dataDir=/d\nenforce.auth.enabled=true\nenforce.auth.schemes";
    check(&format!("{enforced}=sasl\n"), &["zoo.cfg:3: ", "no JAAS file"]);
    check(&format!("{enforced}=digest\nDigestAuthenticationProvider.enabled=false\n"), &["no scheme digest"]);
    check("dataDir=/d\nDigestAuthenticationProvider.digestAlg=MD2\n", &["zoo.cfg:2: ", "SHA-256"]);
    check("dataDir=\\u00\n", &["zoo.cfg:1: ", "\\u"]);
}

/// G28: a server that refuses an unknown key does not start with the file that Apache took for years.
#[test]
fn only_keys_without_effect_cause_warnings() {
    let check = |line: &str, words: &[&str]| {
        let cfg = good(line);
        if words.is_empty() {
            assert!(cfg.warnings.is_empty(), "{line}: {:?}", cfg.warnings);
        } else {
            let text = cfg.warnings.join("\n");
            assert!(words.iter().all(|word| text.contains(word)), "{line}: {text:?}");
        }
    };
    check("nio.numWorkerThreads=8", &[]);
    check("syncEnabled=true", &[]);
    check("admin.serverPort=8081", &[]);
    check("metricsProvider.httpPort=7000", &[]);
    check("syncEnabled=false", &["line 3", "observer without a log"]);
    check("snapcounts=5", &["line 3", "unknown key", "snapCount"]);
    check("zookeeper.snapCount=5", &["unknown key", "Did you mean snapCount?"]);
    check("readonlymode.enabled=true", &["JVMFLAGS"]);
    check("snapCount=1", &["outside 2"]);
    check("snapCount=many", &["100000 is used"]);
    check("autopurge.snapRetainCount=1", &["3 snapshots"]);
    check("tickTime=1000\ntickTime=2000", &["line 3", "line 4"]);
    check("jute.maxbuffer=5000000", &["Apache ignores"]);
    check("jute.maxbuffer=-1", &["0 is used"]);
    check("dataLogDir=logs", &["relative"]);
}

#[test]
fn java_flags_count_and_the_file_wins_over_them() {
    let flags = JavaFlags::parse(
        "-Xmx1g -Djute.maxbuffer=0x400000 -Dzookeeper.snapCount=77 -Dzookeeper.4lw.commands.whitelist=*",
        "-Dzookeeper.forceSync=no -Dzookeeper.preAllocSize=64 -Dzookeeper.skipACL=yes -Dreadonlymode.enabled=true",
    );
    let cfg = Config::parse(None, b"dataDir=/d\npreAllocSize=128\njute.maxbuffer=9999\n", &flags, None)
        .expect("good");
    assert_eq!(
        (cfg.limits.frame_bytes, cfg.storage.snap_count, cfg.storage.prealloc_kib),
        (0x40_0000, 77, 128)
    );
    assert!(!cfg.storage.force_sync && cfg.access.skip_acl && cfg.whitelist.allows("mntr"));
    let flags = JavaFlags::parse("-Djute.maxbuffer=1000", "");
    let cfg = Config::parse(None, b"dataDir=/d\n", &flags, None).unwrap();
    assert_eq!(cfg.limits.frame_bytes, 1000, "small values are obeyed");
}

fn with_my_id(text: &str, my_id: Option<&str>) -> Result<Config, ConfigError> {
    let dir = tempfile::tempdir().expect("temporary directory");
    if let Some(id) = my_id {
        fs::write(dir.path().join("myid"), id).expect("myid");
    }
    let file = dir.path().join("zoo.cfg");
    fs::write(&file, format!("dataDir={}\n{text}", dir.path().display())).expect("zoo.cfg");
    Config::load(&file, &JavaFlags::default(), None)
}

#[test]
fn one_server_line_is_a_standalone_server_with_that_line_s_client_port() {
    // The official Docker image relies on it (row Q3, G29).
    for my_id in [Some("1\n"), None] {
        let cfg = with_my_id("server.1=localhost:2888:3888;2181\n", my_id).expect("good");
        assert_eq!((cfg.listen.port, cfg.listen.host.as_deref()), (Some(2181), Some("0.0.0.0")));
        assert!(!cfg.is_distributed());
    }
    let distributed = with_my_id("server.1=localhost:2888:3888;2181\nstandaloneEnabled=false\n", Some("1"));
    assert!(distributed.expect("good").is_distributed());
}

/// Q2, Q4, Q5. Danger: a server runs with zero timeouts, uses another server's id, or votes although it is an observer.
#[test]
fn an_ensemble_needs_a_matching_my_id() {
    let servers = "server.1=a:1:2;2181\nserver.2=b:1:2;2181\nserver.3=c:1:2:observer;2182\n";
    let limits = "initLimit=10\nsyncLimit=5\n";
    let check = |text: &str, my_id: Option<&str>, word: &str| {
        let error = with_my_id(text, my_id).expect_err(word).to_string();
        assert!(error.contains(word), "{error:?} without {word:?}");
    };
    check(&format!("{servers}{limits}"), None, "myid is missing");
    check(&format!("{servers}{limits}"), Some("one"), "'one' is not a server id");
    check(&format!("{servers}{limits}"), Some("\n1"), "'' is not a server id");
    check(&format!("{servers}{limits}"), Some("7"), "no server.7 line");
    check(&format!("{servers}{limits}clientPort=2181\nclientPortAddress=127.0.0.1"), Some("1"), "differ");
    let cfg = with_my_id(&format!("{servers}{limits}"), Some("3\nthe observer")).expect("good");
    assert!(cfg.is_distributed());
    assert_eq!((cfg.peer_type, cfg.listen.port), (PeerType::Observer, Some(2182)));
    let warnings = cfg.warnings.join("\n");
    assert!(!warnings.contains("peerType") && warnings.contains("No server failure"), "{warnings}");
    for (key, id, role) in
        [("participant", "3", PeerType::Observer), ("observer", "1", PeerType::Participant)]
    {
        let cfg = with_my_id(&format!("{servers}{limits}peerType={key}"), Some(id)).expect("good");
        let warnings = cfg.warnings.join("\n");
        assert!(
            warnings.contains(&format!("peerType says {key}, but server.{id} says {role}")),
            "{warnings}"
        );
        assert_eq!(cfg.peer_type, role);
    }
}

#[test]
fn ensemble_settings_are_complete() {
    let text = "server.1=a:1:2;2181\nserver.2=[::1]:1:2;2181\nserver.3=c:1:2\ninitLimit=10\nsyncLimit=5\ntickTime=200\n";
    let settings = |more: &str| {
        with_my_id(&format!("{text}{more}"), Some("2"))
            .expect("good")
            .ensemble_settings()
            .expect("an ensemble")
    };
    let plain = settings("");
    assert_eq!((plain.me, plain.addresses.len(), plain.ensemble.version), (ServerId(2), 3, 0));
    assert_eq!(plain.addresses[&ServerId(2)][0].host, "::1");
    let plain = plain.keys;
    assert_eq!(
        (
            plain.protocol.init_limit_ticks,
            plain.protocol.sync_limit_ticks,
            plain.protocol.connect_limit_ticks
        ),
        (10, 5, 10)
    );
    assert_eq!(
        (plain.bind_tries, plain.election_handshake_timeout_ms, plain.protocol.dial_retry_ms),
        (3, 1000, 100)
    );
    assert_eq!((plain.protocol.snapshot_transfers_max, plain.protocol.history_transfers_max), (10, 100));
    assert!(
        plain.leader_serves
            && !plain.listens_on_all
            && !plain.multi_address
            && !plain.protocol.force_snapshot
    );
    let other = settings(
        "connectToLearnerMasterLimit=3\nelectionPortBindRetry=0\nquorumCnxnTimeoutMs=77\nleaderServes=no\n\
         quorumListenOnAllIPs=true\nforceSnapshotSync=true\nfastleader.minNotificationInterval=70000\n\
         leader.maxConcurrentSnapSyncs=3\nleader.maxConcurrentDiffSyncs=4\n",
    )
    .keys;
    assert_eq!((other.protocol.snapshot_transfers_max, other.protocol.history_transfers_max), (3, 4));
    assert_eq!((other.protocol.connect_limit_ticks, other.bind_tries), (3, 0));
    assert_eq!(
        (other.election_handshake_timeout_ms, other.protocol.notification_interval_ms_max),
        (77, 70_000)
    );
    assert!(!other.leader_serves && other.listens_on_all && other.protocol.force_snapshot);
    assert_eq!(good("").ensemble_settings(), None);
}

#[test]
fn invalid_server_ids_are_rejected() {
    let base = "server.1=a:1:2\nserver.300=b:1:2\ninitLimit=1\nsyncLimit=1\nclientPort=1\n";
    assert!(with_my_id(base, Some("300")).is_ok());
    let error = with_my_id(&format!("{base}extendedTypesEnabled=true\n"), Some("300"));
    assert!(error.expect_err("row T19").to_string().contains("0 to 254"));
}

/// Q67. Danger: part of an operator's configuration is ignored.
#[test]
fn dynamic_file_must_hold_all_member_lines() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let dynamic = dir.path().join("zoo.cfg.dynamic.10000001a");
    let text = |extra: &str| {
        format!(
            "dataDir={}\ninitLimit=1\nsyncLimit=1\ndynamicConfigFile={}\n{extra}",
            dir.path().display(),
            dynamic.display()
        )
    };
    assert!(parse(&text("")).expect_err("no file").to_string().contains("zoo.cfg:4: cannot read"));
    // As Apache writes it in a directory with such a name.
    let in_utf_8 = parse("dataDir=/d\ndynamicConfigFile=/zürich/zoo.cfg.dynamic.1\n").expect_err("misread");
    assert!(in_utf_8.to_string().contains("not UTF-8"), "{in_utf_8}");
    fs::write(&dynamic, "server.1=a:1:2\nserver.2=b:1:2\n").expect("dynamic file");
    let cfg = parse(&text("")).expect("good");
    assert_eq!((cfg.ensemble.members.len(), cfg.ensemble.version), (2, 0x1_0000_001a));
    let both = parse(&text("server.3=c:1:2\n")).expect("the agreed members count");
    assert!(both.ensemble == cfg.ensemble && both.warnings.concat().contains("server.3 has no effect"));
    let unversioned =
        parse("dataDir=/d\ndynamicConfigFile=/zoo.cfg.dynamic\nserver.3=c:1:2").expect_err("both");
    assert!(unversioned.to_string().contains("together with dynamicConfigFile"));
    // A container script has appended its own line to the output of `config`.
    fs::write(&dynamic, "server.1=a:1:2\nserver.2=b:1:2\nversion=5\nserver.1=0.0.0.0:1:2:;2181;\n")
        .expect("dynamic file");
    let cfg = parse(&text("")).expect("a server twice");
    assert_eq!(
        cfg.ensemble.to_string(),
        "server.1=0.0.0.0:1:2:participant;0.0.0.0:2181\nserver.2=b:1:2:participant\nversion=10000001a"
    );
    assert!(cfg.warnings.concat().contains("server.1 is set on line 1"), "{:?}", cfg.warnings);
    fs::write(&dynamic, "server.1=a:1:2\nclientPort=2181\n").expect("dynamic file");
    assert!(parse(&text("")).expect_err("foreign key").to_string().contains("10000001a:2: clientPort"));
}

/// Danger: a member stays down for a mistake that cannot lose data, elect a second leader or admit a stranger.
#[test]
fn harmless_mistakes_warn_and_the_server_goes_on() {
    let servers = "server.1=a:1:2;2181\nserver.2=b:1:2\nserver.3=c:1:2\n";
    let check = |more: &str, word: &str| {
        let cfg = with_my_id(&format!("{servers}{more}"), Some("1")).expect(more);
        assert!(cfg.warnings.concat().contains(word), "{more}: {:?}", cfg.warnings);
        cfg
    };
    for (more, word) in [("", "syncLimit is not set"), ("initLimit=ten\nsyncLimit=-1", "initLimit=ten")] {
        let limits = check(more, word).member.protocol;
        assert_eq!((limits.init_limit_ticks, limits.sync_limit_ticks), (10, 5));
    }
    assert_eq!(check("server.2=d:1:2", "the last one counts").ensemble.members[1].addresses[0].host, "d");
    assert_eq!(check("server.4=a:1:3", "same address a:1").ensemble.members.len(), 4);
    assert_eq!(check("server.2=b:1:2;;tls", "opens no TLS port").ensemble.members[1].client, None);
    assert_eq!(check("group.1=1:2:3:4", "server 4 is in a group").ensemble.groups.len(), 3);
    assert_eq!(check("clientPort=5", "the server line counts").listen.port, Some(2181));
    assert_eq!(check("maxClientCnxns=many", "60 is used").limits.connections_per_host, 60);
    assert_eq!(check("observerMasterPort=-1", "no effect").member.observer_master_port, None);
    assert!(check("linearizableSync=maybe", "true is used").member.extensions.confirms_syncs);
    let enforced = check("enforce.auth.enabled=true\nenforce.auth.schemes=own,digest", "no scheme own");
    assert_eq!(enforced.protection.enforced_schemes, ["digest"]);
    check("electionAlg=0", "electionAlg=0");
    check("peerType=boss", "peerType=boss");
    let alone = with_my_id("clientPort=2181", Some("")).expect("a standalone server");
    assert!(alone.server_id.is_none() && alone.warnings.concat().contains("myid"));
}

/// O27. Danger: `30m` is taken for hours, or a typing error deletes snapshots that were to be kept.
#[test]
fn purge_interval_takes_apaches_units() {
    for (value, ms, warnings) in [
        ("2", Some(2 * 3_600_000), 0),
        ("12h", Some(12 * 3_600_000), 0),
        ("1D", Some(24 * 3_600_000), 0),
        ("30m", Some(1_800_000), 0),
        ("90s", Some(90_000), 0),
        ("500ms", Some(500), 0),
        ("-1", None, 0),
        ("1w", None, 1),
        ("1\nautopurge.snapRetainCount=1,000", None, 1),
    ] {
        let cfg = good(&format!("autopurge.purgeInterval={value}"));
        let found = (cfg.purging.interval.map(|interval| interval.as_millis()), cfg.warnings.len());
        assert!(found == (ms, warnings) && cfg.purging.is_set, "{value}: {found:?}");
    }
}

/// Danger: the TLS port of a server line stays closed, listens on more addresses than it names, or stops a server that ran without it.
#[test]
fn server_line_opens_the_tls_port() {
    let store = "ssl.keyStore.location=/k\nssl.clientAuth=none\n";
    for (store, lines, port, host, warning) in [
        (store, "", Some(2281), Some("127.0.0.1"), ""),
        (store, "secureClientPort=2281", Some(2281), Some("127.0.0.1"), ""),
        (store, "secureClientPort=7", Some(7), None, "secureClientPort overrides"),
        ("", "", None, None, "Set ssl.keyStore.location"),
    ] {
        let text = format!("dataDir=/d\nserver.1=a:1:2;2181;127.0.0.1:2281\n{store}{lines}");
        let live = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect(lines);
        let cfg = live.with_role().expect(lines);
        assert_eq!((cfg.listen.port, cfg.tls.port, cfg.tls.host.as_deref()), (Some(2181), port, host));
        assert!(cfg.tls.has_x509 && cfg.warnings.concat().contains(warning), "{:?}", cfg.warnings);
    }
}

/// Danger: an operator relies on FIPS mode to refuse passwords, as Apache does.
#[test]
fn explicit_fips_mode_warns_about_passwords() {
    let jaas = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&jaas, "Server { a.DigestLoginModule required user_a=b; };").expect("a file");
    let flags = JavaFlags::parse("", &format!("-Djava.security.auth.login.config={}", jaas.path().display()));
    for (text, warns) in [("dataDir=/d", false), ("dataDir=/d\nfips-mode=true", true)] {
        let cfg = Config::parse(None, text.as_bytes(), &flags, None).expect(text);
        assert_eq!(cfg.warnings.concat().contains("DIGEST-MD5"), warns, "{text}");
    }
}
