//! `zkfast ensemble start` sets up no server that is less protected than the others.

use super::{
    site::{OPERATOR, Site},
    ssh::site_with_sshd,
};

/// Makes the server whose `conf` is the working directory require a login.
const REQUIRE_LOGIN: &str = r#"
echo 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_a="pw"; };' > jaas.conf
echo 'SERVER_JVMFLAGS="-Djava.security.auth.login.config=$ZOOCFGDIR/jaas.conf -Dzookeeper.sessionRequireClientSASLAuth=true
    -Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"' > java.env
chown --reference=zoo.cfg jaas.conf java.env
chmod 600 zoo.cfg jaas.conf java.env
"#;

/// Rebuilds server 3, which has lost `dir` on `host`, and whose clients connect to `address`.
fn rebuilt_server_requires_a_login(site: &Site, options: &str, (host, dir): (usize, &str), address: &str) {
    let start = format!("zkfast ensemble start {options}");
    site.ok(OPERATOR, &format!("{start}; zkfast ensemble stop {options}"));
    site.ok(host, &format!("rm -r {dir}"));
    let refusal = site.run(OPERATOR, &start).expect(1, &["has no conf/java.env", "Nothing was changed."]).err;
    site.ok(host, &format!("test ! -e {dir}"));
    let copy = refusal.lines().find_map(|line| line.split_once("run: ")).expect("a command").1;
    site.ok(OPERATOR, copy);

    // A file that java.env names is still missing.
    site.ok(host, &format!("rm {dir}/conf/jaas.conf"));
    site.run(OPERATOR, &start).expect(1, &["jaas.conf", "Nothing was changed."]);
    site.ok(OPERATOR, &format!("{copy}; {start}"));
    site.run(OPERATOR, &format!("zkfast cli -server {address} ls /")).fails(1, "authenticate");
    assert_eq!(site.ok(host, &format!("stat -c %a {dir}/conf/*")).out, "600\n600\n600\n");
}

/// Danger: a wiped member returns without the flags that require a login, and serves anyone.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn rebuilt_local_member_needs_the_flags_of_the_others() {
    let Some(site) = Site::new() else { return };
    site.ok(OPERATOR, "zkfast ensemble start; zkfast ensemble stop");
    // Servers that are in use may differ.
    site.ok(OPERATOR, "echo JVMFLAGS=-Xmx1g > zkfast-ensemble/1/conf/java.env; zkfast ensemble --dry-run");
    for id in 1..=3 {
        site.ok(OPERATOR, &format!("cd zkfast-ensemble/{id}/conf{REQUIRE_LOGIN}"));
    }
    rebuilt_server_requires_a_login(&site, "", (OPERATOR, "zkfast-ensemble/3"), "127.0.0.1:2193");

    // A member with data has lost the file, or has got another one.
    site.ok(OPERATOR, "zkfast ensemble stop; mv zkfast-ensemble/3/conf/java.env saved");
    for flags in ["", "JVMFLAGS=-Xmx1g", "# JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=true"] {
        site.ok(OPERATOR, &format!("[ -z '{flags}' ] || echo '{flags}' > zkfast-ensemble/3/conf/java.env"));
        site.run(OPERATOR, "zkfast ensemble start").expect(1, &["without -Dzookeeper.sessionRequireClient"]);
    }
    site.ok(OPERATOR, "cat saved >> zkfast-ensemble/3/conf/java.env; zkfast ensemble start");
}

/// The same over ssh.
#[test]
#[ignore = "needs iproute2, namespaces, nftables, root, ssh"]
fn rebuilt_host_needs_the_flags_of_the_others() {
    let Some(site) = site_with_sshd() else { return };
    site.ok(OPERATOR, "zkfast ensemble start --hosts hosts.txt; zkfast ensemble stop --hosts hosts.txt");
    for host in 1..=3 {
        site.ok(host, &format!("cd zkfast-ensemble/conf{REQUIRE_LOGIN}"));
    }
    rebuilt_server_requires_a_login(&site, "--hosts hosts.txt", (3, "zkfast-ensemble"), "zoo3:2181");
}
