//! `zkfast reload` takes the users of the JAAS file.

use super::{
    USERS,
    passwords::{exchange, log_in, user},
};
use std::{fs, path::Path};
use support::{
    Kind, Ran, Server, Settings,
    cluster::{Cluster, Shape},
    script, server,
};
use zkfast_sasl::{Audience, Initiator};

fn reload(zoo_cfg: &Path, home: &Path, jaas: &str) -> Ran {
    fs::write(home.join("jaas.conf"), jaas).expect("a file");
    script::run(support::zkfast(&["reload"]).arg(zoo_cfg))
}

/// Danger: a removed user logs in or stays connected; or the other users are disconnected.
#[test]
fn reload_replaces_the_users() {
    let home = support::directory();
    let settings = Settings::with_sasl(home.path(), USERS, &["allowSaslFailedClients=true"]);
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let reload =
        |jaas: &str| reload(&server::config_path(home.path(), server.address.port()), home.path(), jaas);
    let logs_in = |name: &str, password: &str| log_in(&mut server.client(30_000), name, password) == Ok(true);
    let [mut alice, mut bob, mut root] = ["alice", "bob", "root"].map(|name| user(&server, name));
    // A further token must not hide the user of a connection.
    assert_eq!(exchange(&mut alice, b"again"), Ok(None));
    let mut late = server.client(30_000);
    let (mut login, first) =
        Initiator::with_password("alice", "alice-secret", Audience::CLIENTS).begin("").unwrap();
    let challenge = exchange(&mut late, &first).unwrap().expect("a challenge");
    assert_eq!(reload(USERS).ok(), "No change was applied.\n");

    let changed = USERS.replace("user_alice", "user_carol").replace("bob-secret", "other-secret");
    let without_users = "Server { org.apache.zookeeper.server.auth.DigestLoginModule required; };";
    for broken in [&changed[..changed.len() - 5], "", without_users] {
        reload(broken).fails(1, "jaas.conf");
        assert!(logs_in("alice", "alice-secret") && !logs_in("carol", "alice-secret"));
    }
    alice.ping();

    assert_eq!(
        reload(&changed).ok(),
        "Applied: JAAS user alice: present -> removed\nApplied: JAAS user bob: old password -> new password\n\
         Applied: JAAS user carol: absent -> added\n"
    );
    assert!(!logs_in("alice", "alice-secret") && !logs_in("bob", "bob-secret"));
    assert!(logs_in("carol", "alice-secret") && logs_in("bob", "other-secret"));
    assert_eq!(exchange(&mut late, &login.step(&challenge).unwrap().expect("a response")), Ok(None));
    assert!(alice.next().is_none());
    server.await_log(&[&alice.session.to_string(), "its user was removed"]);
    bob.ping();
    root.ping();
    assert_eq!(reload(&changed).ok(), "No change was applied.\n");
    assert!(!server.log_text().contains("-secret"));
}

/// Danger: the password of the members has changed, and `reload` reports no change.
#[test]
fn changed_login_between_servers_needs_a_restart() {
    let home = support::directory();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let jaas = format!("QuorumServer {{ {module} user_member=old; }};");
    let Settings { java_flags, .. } = Settings::with_sasl(home.path(), &jaas, &[]);
    let shape = Shape { java_flags, ..Shape::with(&["quorum.auth.enableSasl=true"]) };
    let cluster = Cluster::start(&[Kind::Zkfast; 2], shape);
    assert_eq!(reload(&cluster.zoo_cfg(0), home.path(), &jaas).ok(), "No change was applied.\n");
    for _ in 0..2 {
        reload(&cluster.zoo_cfg(0), home.path(), &jaas.replace("old", "new"))
            .expect(3, &["Needs a restart: JAAS section QuorumServer"]);
    }
}
