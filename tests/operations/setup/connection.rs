//! The options and variables that all commands share, and how they find the AdminServer.

use super::site::{OPERATOR, STOCK, Site};

pub const START: &str = "zkfast start --overprovisioned --cores 2 zoo.cfg";
pub const STANDALONE: &str = "dataDir=$PWD/data\nclientPort=2181\npreAllocSize=1024\n";
/// Its login is `super:test`.
pub const SUPER_USER: &str = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n";

/// Danger: each command needs other options, or ignores some.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn same_options_and_same_variables_reach_a_tls_ensemble_with_logins() {
    let Some(site) = Site::new() else { return };
    let tls = site.root().join("tls").display().to_string();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let jaas =
        format!("Server {{ {module} user_ann=pw; }}; Client {{ {module} username=ann password=pw; }};");
    std::fs::write(site.root().join("jaas"), jaas).expect("a file");
    let jaas = format!("java.security.auth.login.config={}/jaas", site.root().display());
    let config = STOCK.replace("clientPort=2181\n", "")
        + "admin.serverAddress=0.0.0.0\nadmin.serverPort=9443\nreconfigEnabled=true\npreAllocSize=1024\n\
           authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
        + SUPER_USER;
    site.configure(OPERATOR, &format!("{config}secureClientPort=2281\n"));
    site.ok(OPERATOR, &format!("zkfast secure --out {tls} zoo.cfg > ../advice; rm zoo.cfg; echo super:test > digest; echo {jaas} > sasl"));
    for host in 1..=3 {
        site.configure(host, &config);
        site.ok(
            host,
            &format!("sed -n '/^# server-{host}/,/^$/p' ../advice >> zoo.cfg; JVMFLAGS=-D{jaas} {START}"),
        );
    }
    let printed = site.ok(OPERATOR, "grep '^export ZKFAST_SERVER' ../advice").out;
    site.ok(OPERATOR, &format!("{printed}await zkfast members list"));
    site.run(OPERATOR, &format!("{printed}zkfast backup denied")).expect(1, &["Not authorized"]);

    let options = format!(
        "--server zoo1:2281,zoo2:2281,zoo3:2281 --ca {tls}/ca.pem --cert {tls}/client.pem --digest-file digest \
         --client-configuration sasl --json"
    );
    let variables = format!(
        "{printed}export ZKFAST_DIGEST_FILE=digest ZKFAST_CLIENT_CONFIGURATION=sasl ZKFAST_OUTPUT=json\n"
    );
    let overridden =
        "export ZKFAST_SERVER=zoo1:1 ZKFAST_ADMIN_SERVER=zoo1:1 ZKFAST_CA=none ZKFAST_OUTPUT=text\n";
    for (variables, options) in [(overridden, &*options), (&*variables, "")] {
        let run = |command: &str| site.ok(OPERATOR, &format!("{variables}{command} {options}"));
        run("await zkfast members list");
        run("zkfast cli whoami").expect(0, &["CN=client", "\"ann\"", "\"super\""]).json();
        run("zkfast cli create -s /item").json();
        assert_eq!(run("zkfast status").out.matches(r#""role":"follower""#).count(), 2);
        assert_eq!(run("zkfast status --cluster").json()["failureTolerance"], 1);
        assert_eq!(
            site.ok(OPERATOR, &format!("{variables}zkfast {options} members list")).json()["healthy"],
            true
        );
        assert_eq!(run("zkfast members add 4=zoo3:2889:3889:observer --force").json()["members"][3]["id"], 4);
        assert_eq!(run("zkfast members remove 4").json()["outcome"], "committed");
        assert_eq!(run("zkfast members promote 3").json()["outcome"], "unchanged");
        assert_eq!(run("zkfast backup taken --force").json()["file"], "taken");
        let handover =
            format!("{variables}once() {{ zkfast handover {options} > result; }}; await once; cat result");
        assert!(site.ok(OPERATOR, &handover).json()["leader"].is_i64());
    }
    let follower = "$(zkfast status --output text | grep -m1 follower | cut -d' ' -f1)";
    let once = format!("once() {{ zkfast handover --server {follower} > result; }}");
    assert!(
        site.ok(OPERATOR, &format!("{variables}{once}; await once; cat result")).json()["leader"].is_i64()
    );
    for command in ["verify taken", "restore taken --data-dir restored", "snapshot summary restored"] {
        site.ok(OPERATOR, &format!("{variables}zkfast {command}")).json();
    }
}

/// Danger: one spelling of JSON is refused, or the variables redirect a script that checks the local server.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn local_commands_share_the_output_options_and_stay_local() {
    let Some(site) = Site::new() else { return };
    site.configure(1, STANDALONE);
    site.ok(1, &format!("{START}; await zkfast status"));
    for command in [
        "status zoo.cfg",
        "check zoo.cfg",
        "verify data",
        "cli ls / --server 127.0.0.1:2181",
        "version",
        "secure zoo.cfg",
    ] {
        for spelling in ["zkfast $c --json", "zkfast $c --output json", "ZKFAST_OUTPUT=json zkfast $c"] {
            site.run(1, &format!("c='{command}'; {spelling}")).json();
        }
    }
    let elsewhere = "export ZKFAST_SERVER=zoo2:2181\n";
    site.run(1, &format!("{elsewhere}zkfast status")).expect(1, &["zoo2:2181 Error contacting service"]);
    for command in
        ["zkfast status zoo.cfg", "ln -s ../bin/zkfast zkServer.sh; ZKFAST_OUTPUT=json ./zkServer.sh status"]
    {
        site.ok(1, &format!("{elsewhere}{command}")).expect(0, &["\nMode: standalone"]);
    }
    let variables = format!("{elsewhere}export ZKFAST_OUTPUT=json ZKFAST_CLIENT_CONFIGURATION=missing\n");
    let ensemble = "zkfast ensemble start --servers 2 >&2; zkfast ensemble status";
    assert_eq!(site.ok(3, &format!("{variables}{ensemble}")).json()["healthy"], true);
    site.run(1, "zkfast stop --server zoo2").expect(2, &["--server"]);
    site.ok(OPERATOR, "zkfast status --cluster --server zoo1").expect(0, &["The server is standalone"]);
    site.ok(OPERATOR, "zkfast --help")
        .expect(0, &["Back up and restore:\n  backup ", "Other:\n  version ", "--cores"]);
}

/// Danger: the error blames the port, or a password leaves TLS unnoticed.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn backup_names_the_setting_that_keeps_it_from_the_admin_server() {
    let Some(site) = Site::new() else { return };
    site.configure(1, &format!("{STANDALONE}admin.serverPort=9090\n{SUPER_USER}"));
    site.ok(
        1,
        "zkfast secure --name zoo1 --out $(dirname $PWD)/tls zoo.cfg | grep -E '^(ssl|secure)' >> zoo.cfg",
    );
    let restart_with = |line: &str| {
        site.ok(1, &format!("zkfast stop; echo {line} >> zoo.cfg; {START}; await zkfast status"))
    };
    let backup = |options: &str| {
        site.run(OPERATOR, &format!("ZKFAST_DIGEST=super:test zkfast backup taken --force {options}"))
    };
    let tls = "--server zoo1:2281 --ca ../tls/ca.pem --cert ../tls/client.pem";

    restart_with("");
    backup("--server zoo1:2181").expect(1, &["127.0.0.1:9090 only", "admin.serverAddress"]);
    backup("--server zoo1:9090").expect(1, &["admin.serverAddress"]);
    site.ok(1, &format!("zkfast backup first; zkfast backup second {tls}"));

    restart_with("admin.serverAddress=zoo1");
    for options in ["--server zoo1", "--server zoo1:9090", &format!("{tls} --admin-server http://zoo1:9090")]
    {
        backup(options).expect(0, &["Wrote"]);
    }
    backup(tls).expect(1, &["does not speak TLS", "--admin-server http://zoo1:9090"]);

    restart_with("admin.forceHttps=true");
    for options in ["--server zoo1:2181", "--server http://zoo1:9090"] {
        backup(options).expect(1, &["admin.forceHttps", "--ca"]);
    }
    restart_with("admin.enableServer=false");
    backup(tls).expect(1, &["admin.enableServer"]);
}
