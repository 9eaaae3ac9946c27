//! A seeded property test: a variable or an empty volume of another image is added to a container that
//! serves.
//!
//! `ZOO_CFG_EXTRA` and Java's own variables are zkfast's way to set any key in any image. So the additions
//! include them only with values that are not meant to widen access.

use super::{TestContainer, admin_server};
use crate::container::{
    Translation,
    images::{Meaning, Vendor},
};
use fastrand::Rng;
use std::collections::BTreeSet;
use zkfast_config::{Config, zoo_cfg::is_wildcard};

/// The parts from which containers for one image are put together. The first part is always present.
fn parts(vendor: Vendor) -> &'static [&'static str] {
    match vendor {
        Vendor::Official => &[
            "ZOO_MY_ID=1",
            "ZOO_SERVERS=server.1=a:1:2;2181",
            "ZOO_SERVERS=server.1=a:1:2;127.0.0.1:2181",
            "ZOO_SERVERS=server.1=a:1:2 server.2=b:1:2",
            "ZOO_SERVERS=server.1=a:1:2 | ZOO_CFG_EXTRA=secureClientPort=2281 ssl.keyStore.location=/k.pem \
             ssl.trustStore.location=/t.pem",
            "ZOO_CFG_EXTRA=enforce.auth.enabled=true enforce.auth.schemes=digest",
            "ZOO_CFG_EXTRA=admin.serverPort=9",
            "ZOO_CFG_EXTRA=dataDir=/other",
            "ZOO_ADMINSERVER_ENABLED=false",
            "JVMFLAGS=-Dzookeeper.admin.serverAddress=10.0.0.1",
            "mount /data | mount /datalog",
        ],
        Vendor::Bitnami => &[
            "ALLOW_ANONYMOUS_LOGIN=yes",
            "ZOO_SERVERS=a:1:2,b:1:2 | ZOO_SERVER_ID=1",
            "ZOO_ENABLE_AUTH=yes | ZOO_SERVER_USERS=a | ZOO_SERVER_PASSWORDS=b",
            "ZOO_ENABLE_AUTH=yes | ZOO_CFG_sessionRequireClientSASLAuth=true",
            "ZOO_TLS_CLIENT_ENABLE=yes | ZOO_TLS_CLIENT_KEYSTORE_FILE=/k.pem | \
             ZOO_TLS_CLIENT_TRUSTSTORE_FILE=/t.pem",
            "ZOO_TLS_QUORUM_ENABLE=yes | ZOO_TLS_QUORUM_KEYSTORE_FILE=/k.pem | \
             ZOO_TLS_QUORUM_TRUSTSTORE_FILE=/t.pem",
            "ZOO_CFG_clientPortAddress=127.0.0.1",
            "ZOO_CFG_skipACL=yes",
            "ZOO_CFG_dataLogDir=/other",
            "ZOO_ENABLE_ADMIN_SERVER=yes",
            "mount /bitnami",
            "mount /bitnami/zookeeper | ZOO_DATA_LOG_DIR=/bitnami/zookeeper/log",
        ],
        Vendor::Confluent => &[
            "ZOOKEEPER_CLIENT_PORT=2181",
            "ZOOKEEPER_SERVERS=a:1:2;b:1:2 | ZOOKEEPER_SERVER_ID=1",
            "ZOOKEEPER_CLIENT_PORT= | ZOOKEEPER_SECURE_CLIENT_PORT=2281 | \
             ZOOKEEPER_SSL_KEYSTORE_LOCATION=/k.pem | ZOOKEEPER_SSL_TRUSTSTORE_LOCATION=/t.pem",
            "KAFKA_OPTS=-Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes=digest",
            "KAFKA_OPTS=-Dzookeeper.skipACL=yes -Dzookeeper.4lw.commands.whitelist=*",
            "EXTRA_ARGS=-Dzookeeper.DigestAuthenticationProvider.superDigest=a:b",
            "EXTRA_ARGS=-Dzookeeper.enforce.auth.enabled=false -Dzookeeper.admin.serverAddress=0.0.0.0",
            "ZOOKEEPER_CLIENT_PORT_ADDRESS=localhost",
            "ZOOKEEPER_ADMIN_ENABLE_SERVER=false",
            "ZOOKEEPER_ADMIN_SERVER_ADDRESS=10.0.0.1",
            "mount /var/lib/zookeeper/data",
            "mount /var/lib/zookeeper/data | mount /var/lib/zookeeper/log",
        ],
    }
}

/// Each item of the image's parts, and each variable of its table with the values that could do harm.
fn additions(vendor: Vendor) -> Vec<String> {
    let items = parts(vendor).iter().flat_map(|part| part.split(" | "));
    let mut additions: Vec<_> =
        items.filter(|item| !item.starts_with("JVMFLAGS")).map(str::to_owned).collect();
    for row in vendor.rows() {
        let values: &[&str] = match row.meaning {
            Meaning::Key(key) if key.ends_with("Dir") => &["/other", "/bitnami/zookeeper/data"],
            Meaning::Key(key) if key.ends_with("Address") => &["0.0.0.0"],
            Meaning::Key(key) if key.ends_with("Auth") => &["none"],
            Meaning::Key(key) if key.ends_with("whitelist") => &["*"],
            Meaning::Key(key) if key.ends_with("Port") => &["2182"],
            Meaning::Key(_) => &["yes", "true", "false"],
            Meaning::Switch(_) | Meaning::Feature(_) | Meaning::Login | Meaning::ServerId => &["1", "0"],
            _ => &[],
        };
        additions.extend(
            row.name.iter().flat_map(|name| values.iter().map(move |value| format!("{name}={value}"))),
        );
    }
    additions
}

/// The ways in which the server is open.
fn openings(live: &Config, translation: &Translation) -> BTreeSet<&'static str> {
    let (cfg, settings) = (&live, &live.reading.settings);
    let admin = admin_server(cfg);
    let is = |key, value| settings.text(key) == Some(value);
    let ways = [
        ("plain port", cfg.listen.port.is_some()),
        (
            "plain port on all addresses",
            cfg.listen.port.is_some() && cfg.listen.host.as_deref().is_none_or(is_wildcard),
        ),
        ("no login", !cfg.protection.enforces("sasl") && !cfg.protection.enforces("digest")),
        ("no client certificate", is("ssl.clientAuth", "none")),
        ("no member certificate", is("ssl.quorum.clientAuth", "none")),
        ("any member name", is("ssl.quorum.hostnameVerification", "false")),
        ("plain members", !settings.is_true("sslQuorum")),
        (
            "open root",
            translation.logins.users.is_empty() || !translation.is_first_server && !cfg.is_distributed(),
        ),
        ("no ACLs", cfg.access.skip_acl),
        (
            "super user",
            cfg.access.super_digest.is_some()
                || settings.text("X509AuthenticationProvider.superUser").is_some(),
        ),
        ("session ids", cfg.whitelist.allows("dump")),
        ("AdminServer", admin != "off"),
        ("remote AdminServer", admin != "off" && admin != "127.0.0.1"),
        ("AdminServer on all addresses", is_wildcard(admin)),
    ];
    ways.into_iter().filter(|way| way.1).map(|way| way.0).collect()
}

/// Returns how many of the changed containers served.
fn run(seed: u64) -> usize {
    let mut rng = Rng::with_seed(seed);
    let mut vendors = Vendor::ALL;
    rng.shuffle(&mut vendors);
    let (own, other) = (&vendors[..rng.usize(1..=2)], vendors[2]);
    let mut items = Vec::new();
    for parts in own.iter().copied().map(parts) {
        items.push(parts[0]);
        items.extend(parts[1..].iter().filter(|_| rng.u8(..5) == 0));
    }
    let items = items.join(" | ");
    let original = TestContainer::new(&items);
    let Ok(before) = original.start() else { return 0 };
    let was_open = openings(&before, &original.translate());
    let (data, logs) = (&before.data_dir, &before.data_log_dir);
    let items = format!("{items} | snapshot {} | log {}", data.display(), logs.display());
    let is_own = |addition: &String| {
        let name = addition.split('=').next().expect("a name");
        let has_row = own.iter().flat_map(|vendor| vendor.rows()).any(|row| row.name == Some(name));
        // The two images give ZOO_SERVERS different forms.
        items.contains(&format!("{name}=")) || has_row && name != "ZOO_SERVERS"
    };
    let mut served = 0;
    for addition in rng.choose_multiple(additions(other).into_iter().filter(|one| !is_own(one)), 12) {
        let changed = TestContainer::new(&format!("{items} | {addition}"));
        let Ok(after) = changed.start() else { continue };
        let case = format!("seed {seed}: {addition} added to {items}");
        let widened = &openings(&after, &changed.translate()) - &was_open;
        assert!(widened.is_empty(), "{widened:?} with {case}");
        assert_eq!((&after.data_dir, &after.data_log_dir), (data, logs), "{case}");
        assert!(after.is_distributed() || !before.is_distributed(), "standalone with {case}");
        served += 1;
    }
    served
}

/// Danger: the property holds only because the restricted containers are invalid.
#[test]
fn each_part_serves() {
    for parts in Vendor::ALL.map(parts) {
        for part in parts {
            TestContainer::new(&format!("{} | {part}", parts[0])).start().expect(part);
        }
    }
}

#[test]
#[ignore = "slow"]
fn another_images_variable_neither_widens_access_nor_leaves_data_behind() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let (first, count): (u64, u64) = (number("ZKFAST_SEED", 1), number("ZKFAST_CONTAINER_SEEDS", 100));
    let served: usize = (first..first + count).map(run).sum();
    assert!(served as u64 > 6 * count, "only {served} served, so refusals hide the property");
}
