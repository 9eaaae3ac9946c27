//! Who can reach a server, and whether `start` and `check` report that truly.

use super::site::{OPERATOR, STOCK, Site};
use support::{authority::Authority, script};

fn start_all(site: &Site) {
    for host in 1..=3 {
        site.ok(host, "zkfast restart --cores 1 zoo.cfg");
    }
    site.ok(1, "await zkfast status --cluster zoo.cfg");
}

/// Danger: the usual installation gives an ensemble that no other host can reach.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn sample_configuration_serves_other_hosts() {
    let Some(site) = Site::new() else { return };
    let sample =
        std::fs::read_to_string(support::repository().join("packaging/zoo_sample.cfg")).expect("the sample");
    let edited = sample
        .replace("/var/lib/zookeeper", "$PWD/data")
        .replace("#server", "server")
        .replace(".example.org", "");
    (1..=3).for_each(|host| site.configure(host, &edited));
    start_all(&site);
    site.ok(OPERATOR, "zkfast cli --server zoo1:2181 create /reached");
    let warning = "only this host can reach the client port";
    assert!(!site.ok(1, "zkfast check zoo.cfg").out.contains(warning));
    site.run(1, "sed -i s/^#client/client/ zoo.cfg; zkfast check zoo.cfg").expect(0, &[warning]);
    site.run(1, "zkfast restart zoo.cfg").expect(0, &[warning]);
}

/// Danger: Apache required a login through Kafka's or Puppet's variable, and zkfast admits everybody without a warning.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn flags_in_unread_variables_are_reported_without_their_values() {
    let Some(site) = Site::new() else { return };
    site.configure(1, "dataDir=$PWD/data\nclientPort=2181\n");
    site.ok(1, "echo 'Server { a.DigestLoginModule required user_kafka=word; };' > hidden");
    let flags = "'-Djava.security.auth.login.config=hidden -Dzookeeper.sessionRequireClientSASLAuth=true'";
    for (command, code, message) in [
        ("JAVA_OPTS=-Dzookeeper.snapCount=5 zkfast check zoo.cfg", 0, "affect neither access nor data"),
        ("KAFKA_OPTS=$flags zkfast check zoo.cfg", 1, "KAFKA_OPTS holds flags"),
        ("KAFKA_OPTS=$flags zkfast start zoo.cfg", 0, "Warning: KAFKA_OPTS holds flags"),
        ("zkfast check zoo.cfg", 1, "in the running server, KAFKA_OPTS holds flags"),
        ("echo $flags > options; EXTRA_ARGS=@options zkfast check zoo.cfg", 1, "EXTRA_ARGS holds flags"),
        (
            "JVMFLAGS=-javaagent:a.jar=hidden zkfast restart zoo.cfg",
            0,
            "-javaagent:a.jar in JVMFLAGS has no effect",
        ),
        ("JVMFLAGS=-Dvendor.key=hidden zkfast check zoo.cfg", 0, "-Dvendor.key in JVMFLAGS has no effect"),
        ("JVMFLAGS=-XX:VMOptionsFile=options zkfast restart zoo.cfg", 0, "the file options is not read"),
        ("echo \"JAVA_OPTS='$flags'\" > environment; zkfast check zoo.cfg", 1, "environment holds flags"),
        ("mv environment java.env; zkfast check zoo.cfg", 1, "java.env holds flags"),
    ] {
        let ran = site.run(1, &format!("flags={flags}; {command}")).expect(code, &[message]);
        assert!(!(ran.out + &ran.err).contains("hidden"), "{command}");
    }
    site.ok(
        1,
        "zkfast cli create /before; echo 'SERVER_JVMFLAGS=$JAVA_OPTS' >> java.env; zkfast restart zoo.cfg",
    );
    assert!(!site.ok(1, "zkfast check zoo.cfg").out.contains("holds flags"));
    site.run(1, "zkfast cli create /after").fails(1, "Session closed because client failed to authenticate");
}

/// Danger: `check` runs without the flags and limits that an entry point or a service gave the server, and approves of its own.
#[test]
#[ignore = "needs curl, iproute2, namespaces, nftables"]
fn checklist_describes_the_running_server() {
    let Some(site) = Site::new() else { return };
    site.configure(1, &STOCK.replace("zoo3:2888:3888", "10.99.0.2:2889:3889"));
    let check = "zkfast check --production zoo.cfg";
    site.run(1, check).expect(0, &["not met: at least 3 voters", "HTTPS (as configured; no running server"]);
    site.ok(
        1,
        "ulimit -n 2000; JVMFLAGS=-Dzookeeper.forceSync=no ZKFAST_DEFAULT_FLAGS=-Dzookeeper.admin.serverAddress=0.0.0.0 zkfast start zoo.cfg",
    );
    site.ok(OPERATOR, "curl --noproxy '*' zoo1:8080/commands/ruok");
    let ran = site.run(1, check).expect(
        0,
        &[
            "running server, not met: the AdminServer",
            "running server, only 2000 open files",
            "running server, forceSync=no",
        ],
    );
    let is_approved = |line: &str| {
        line.starts_with("  ok") && (line.contains("AdminServer is local") || line.contains("open files"))
    };
    assert!(!ran.out.lines().any(is_approved), "{}", ran.out);
    site.ok(1, &format!("zkfast restart zoo.cfg; {check} | grep 'ok .*AdminServer.*HTTPS$'"));
    site.ok(1, &format!("unshare --net {check} | grep 'unknown .*AdminServer'"));
}

/// Danger: verifying host names by default stops an ensemble that shares one certificate, or that has no reverse DNS.
#[test]
#[ignore = "needs iproute2, namespaces, nftables, openssl"]
fn default_host_verification_keeps_released_ensembles_working() {
    let Some(site) = Site::new() else { return };
    let authority = Authority::new(site.root());
    for name in ["zoo1", "zoo2", "zoo3", "shared"] {
        authority.issue(name, &format!("/CN={name}"), "");
    }
    let tls =
        "sslQuorum=true\nssl.quorum.keyStore.location=own.pem\nssl.quorum.trustStore.location=../ca.pem\n";
    for names in [["shared"; 3], ["zoo1"; 3], ["zoo1", "zoo2", "zoo3"]] {
        for (host, name) in (1..).zip(names) {
            site.ok(host, "[ ! -e zoo.cfg ] || zkfast stop zoo.cfg");
            site.configure(host, &[STOCK, tls].concat());
            site.ok(host, &format!("cp ../{name}.pem own.pem; for n in 1 2 3; do echo 10.99.0.$n node$n zoo$n; done > /etc/hosts"));
        }
        start_all(&site);
        for (host, name) in (1..).zip(names) {
            let report = site.ok(host, "zkfast check --production zoo.cfg; cat data/*.out").out;
            let is_open = name != format!("zoo{host}");
            assert_eq!(
                report.contains("not met: servers verify each other's host names"),
                is_open,
                "{report}"
            );
            assert_eq!(report.contains("] - Host names are not verified"), is_open, "{report}");
        }
    }
    let handshake = "TLS handshake with server.2 fails";
    assert!(!site.ok(1, "zkfast check zoo.cfg").out.contains(handshake));
    site.run(1, "sed s/zoo2/node2/ zoo.cfg > alias.cfg; zkfast check alias.cfg")
        .expect(0, &[handshake, "node2"]);
    // A renewal must have the same effect as a restart, or the next election fails.
    for host in 1..=3 {
        site.ok(host, "cp ../shared.pem own.pem; await grep -q 'certificate is CN=shared' data/*.out");
    }
    site.ok(1, "zkfast restart zoo.cfg; await zkfast status --cluster zoo.cfg");
    site.ok(2, "await grep -q 'Host names are not verified' data/*.out");
    for host in 1..=3 {
        site.ok(host, &format!("cp ../zoo{host}.pem own.pem"));
        site.ok(host, "echo ssl.quorum.hostnameVerification=true >> zoo.cfg");
    }
    start_all(&site);
}

/// Danger: the shell comes from ::1 where Apache's comes from 127.0.0.1, and an ACL refuses it.
#[test]
#[ignore = "needs iproute2, ipv6, namespaces, nftables"]
fn tools_choose_the_address_of_localhost_as_java_does() {
    let Some(site) = Site::new() else { return };
    if site.run(1, "ip -6 address show dev lo | grep ::1").code != 0 {
        return support::skip::because("this machine has no IPv6");
    }
    site.configure(1, "dataDir=$PWD/data\nclientPort=2181\nadmin.serverAddress=::\n");
    site.ok(1, "printf '%s localhost\\n' ::1 127.0.0.1 > /etc/hosts; zkfast start zoo.cfg");
    let run = |flags: &str, command: &str| {
        site.run(1, &format!("RESOLV_MULTI=on CLIENT_JVMFLAGS='{flags}' zkfast {command}"))
    };
    let (ipv4, ipv6) = ("-Djava.net.preferIPv4Stack=true", "-Djava.net.preferIPv6Addresses=true");
    let both = format!("{ipv4} {ipv6}");
    run("", "cli setAcl / ip:127.0.0.1:cdrwa").ok();
    for command in
        ["cli ls /", "lock /lock -- true", "backup --admin-server http://localhost:8080 all.backup"]
    {
        run("", command).ok();
    }
    for command in ["cli ls /", "lock /other -- true"] {
        assert_ne!(run(ipv6, command).code, 0, "{command}");
        run(&both, command).ok();
    }
    run("", "cli --server [::1]:2181 ls /").fails(1, "Insufficient permission");

    // Without the flag, the shell falls back on IPv6.
    site.ok(1, "echo clientPortAddress=::1 >> zoo.cfg; zkfast restart zoo.cfg");
    run("", "cli whoami").ok();
    assert_ne!(run(ipv4, "cli whoami").code, 0);
}

/// Danger: Apache dials only the IPv6 address of a dual-stack name, and a migrated member listens only on IPv4.
#[test]
#[ignore = "needs iproute2, ipv6, java, namespaces, nftables"]
fn member_that_prefers_ipv6_joins_apache() {
    let Some(site) = Site::new() else { return };
    if site.run(1, "ip -6 address show dev lo | grep ::1").code != 0 {
        return support::skip::because("this machine has no IPv6");
    }
    let flag = "-Djava.net.preferIPv6Addresses=true";
    let apache = script::java_words(&[flag, "org.apache.zookeeper.server.quorum.QuorumPeerMain"]).join("' '");
    site.ok(
        1,
        &format!(
            "printf '%s dual\\n' 127.0.0.1 ::1 >> /etc/hosts
            for n in 1 2; do
                mkdir $n; echo $n > $n/myid
                printf '%s\\n' dataDir=$PWD/$n clientPort=218$n initLimit=10 syncLimit=5 admin.enableServer=false \
                    server.1=dual:2881:3881 server.2=dual:2882:3882 > $n.cfg
            done
            export RESOLV_MULTI=on
            '{apache}' 2.cfg > log 2>&1 &
            JVMFLAGS={flag} zkfast start 1.cfg
            await grep -q LOOKING log
            await zkfast status 1.cfg"
        ),
    );
}
