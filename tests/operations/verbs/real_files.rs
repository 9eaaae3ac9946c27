//! `zoo.cfg` as distributions, container images and operators write it: each starts and serves as it is. Rewritten from their
//! keys; only directories, ports and hosts are those of the test.

use super::{await_mode, last_line, server};
use std::fs;
use support::{Client, Daemon, Kind, Ran};

struct File {
    /// Whose.
    name: &'static str,
    text: &'static str,
    /// What belongs beside it, in the data directory.
    beside: &'static [(&'static str, &'static str)],
    /// What it then says that it is.
    mode: &'static str,
    /// What its operator is told has no effect.
    warned: &'static [&'static str],
}

/// `DATA`, `PORT`, `QUORUM` and `ELECTION` are the test's.
const FILES: &[File] = &[
    File {
        name: "the official Docker image",
        text: "dataDir=DATA\ndataLogDir=DATA/log\ntickTime=2000\ninitLimit=5\nsyncLimit=2\nautopurge.snapRetainCount=3\n\
               autopurge.purgeInterval=0\nmaxClientCnxns=60\nstandaloneEnabled=true\nadmin.enableServer=true\n\
               server.1=localhost:QUORUM:ELECTION;PORT\n",
        beside: &[("myid", "1\n")],
        mode: "standalone",
        warned: &[],
    },
    File {
        name: "Bitnami's image",
        text: "# The number of milliseconds of each tick\ntickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=DATA\n\
               dataLogDir=\nclientPort=PORT\nmaxClientCnxns=60\nautopurge.snapRetainCount=3\nautopurge.purgeInterval=0\n\
               #metricsProvider.className=none\npreAllocSize=65536\nsnapCount=100000\nmaxCnxns=0\nreconfigEnabled=false\n\
               quorumListenOnAllIPs=false\n4lw.commands.whitelist=srvr, mntr, ruok\nmaxSessionTimeout=40000\n\
               admin.serverPort=8080\nadmin.enableServer=true\n",
        beside: &[],
        mode: "standalone",
        warned: &[],
    },
    File {
        name: "Confluent's package",
        text: "dataDir=DATA\nclientPort=PORT\nmaxClientCnxns=0\nadmin.enableServer=false\ntickTime=2000\ninitLimit=5\n\
               syncLimit=2\nautopurge.snapRetainCount=10\nautopurge.purgeInterval=1\n\
               authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
               requireClientAuthScheme=sasl\njaasLoginRenew=3600000\n",
        beside: &[],
        mode: "standalone",
        warned: &["requireClientAuthScheme", "jaasLoginRenew"],
    },
    File {
        name: "Vespa",
        text: "tickTime=2000\ninitLimit=20\nsyncLimit=15\nmaxClientCnxns=0\nsnapCount=50000\ndataDir=DATA\n\
               autopurge.purgeInterval=1\nautopurge.snapRetainCount=15\n\
               4lw.commands.whitelist=conf,cons,crst,dirs,dump,envi,mntr,ruok,srst,srvr,stat,wchs\n\
               admin.enableServer=false\nserverCnxnFactory=org.apache.zookeeper.server.VespaNettyServerCnxnFactory\n\
               quorumListenOnAllIPs=true\nstandaloneEnabled=false\nreconfigEnabled=true\nskipACL=yes\n\
               server.0=localhost:QUORUM:ELECTION;PORT\nsslQuorum=false\nportUnification=false\n\
               client.portUnification=false\n",
        beside: &[("myid", "0\n")],
        mode: "leader",
        warned: &[],
    },
    File {
        name: "MapR",
        text: "# The number of milliseconds of each tick\ntickTime=2000\ninitLimit=20\nsyncLimit=10\ndataDir=DATA\n\
               clientPort=PORT\nmaxClientCnxns=1000\nautopurge.purgeInterval=24\nsuperUser=mapr\nreadUser=anyone\n\
               mapr.cldbkeyfile.location=/opt/mapr/conf/cldb.key\nauthMech=SIMPLE-SECURITY\n\
               authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
               mapr.usemaprserverticket=true\nquorum.auth.enableSasl=false\nquorum.auth.learnerRequireSasl=false\n\
               quorum.auth.serverRequireSasl=false\nquorum.auth.learner.loginContext=QuorumLearner\n\
               quorum.cnxn.threads.size=20\n",
        beside: &[("myid", "0")],
        mode: "standalone",
        warned: &["readUser", "authMech"],
    },
    File {
        name: "an Ansible role",
        text: "tickTime=2000\ndataDir=DATA\ndataLogDir=DATA/log\nclientPort=PORT\ninitLimit=5\nsyncLimit=2\n\
               maxClientCnxns=60\nautopurge.purgeInterval=1\nautopurge.snapRetainCount=10\n\npreAllocSize=65536\n\
               snapCount=10000\nleaderServes=yes\n\nserver.1=localhost:QUORUM:ELECTION\n",
        beside: &[("myid", "1")],
        mode: "standalone",
        warned: &[],
    },
    File {
        name: "a guide for Windows",
        text: "\u{feff}# The number of milliseconds of each tick\r\ntickTime=2000\r\ninitLimit=10 \r\nsyncLimit=5\r\n\
               dataDir=DATA\r\nclientPort=PORT\r\n#maxClientCnxns=60\r\nadmin.serverPort=8081\r\n",
        beside: &[("myid", "\u{feff}1\r\n")],
        mode: "standalone",
        warned: &[],
    },
    File {
        name: "Pravega's operator",
        text: "4lw.commands.whitelist=cons, envi, conf, crst, srvr, stat, mntr, ruok\ndataDir=DATA\n\
               standaloneEnabled=false\nreconfigEnabled=true\nskipACL=yes\n\
               metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
               metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort=7000\n\
               metricsProvider.exportJvmInfo=true\ninitLimit=10\nsyncLimit=2\n\
               tickTime=2000\nglobalOutstandingLimit=1000\npreAllocSize=65536\nsnapCount=10000\ncommitLogCount=500\n\
               snapSizeLimitInKb=4194304\nmaxCnxns=0\nmaxClientCnxns=60\nminSessionTimeout=4000\n\
               maxSessionTimeout=40000\nautopurge.snapRetainCount=3\nautopurge.purgeInterval=1\n\
               quorumListenOnAllIPs=false\ndynamicConfigFile=DATA/zoo.cfg.dynamic\n",
        beside: &[
            ("myid", "1\n"),
            ("zoo.cfg.dynamic", "server.1=localhost:QUORUM:ELECTION:participant;PORT\n"),
        ],
        mode: "leader",
        warned: &[],
    },
];

/// G28. Danger: a server that Apache starts for years does not start, or serves otherwise than its file says.
#[test]
fn files_that_people_have_start_and_serve() {
    for File { name, text, beside, mode, warned } in FILES {
        let site = Daemon::standalone();
        let data = site.home.path().join("data");
        let ports = [server::free_port(), server::free_port()].map(|port| port.to_string());
        let own = |text: &str| {
            text.replace("DATA", &data.display().to_string())
                .replace("PORT", &site.port.to_string())
                .replace("QUORUM", &ports[0])
                .replace("ELECTION", &ports[1])
        };
        fs::write(&site.config, own(text)).expect("zoo.cfg");
        for (file, text) in *beside {
            fs::write(data.join(file), own(text)).expect("a file beside");
        }
        let Ran { code, out, err } = site.verb(Kind::Zkfast, "start");
        assert_eq!((code, last_line(&out)), (0, "Starting zookeeper ... STARTED"), "{name}: {err}");
        assert_eq!(last_line(&await_mode(&site, Kind::Zkfast)), format!("Mode: {mode}"), "{name}");
        let mut client = Client::connect(site.address(), 5_000);
        client.create("/a", b"served", 0).unwrap_or_else(|error| panic!("{name}: {error}"));
        client.close();
        let log = site.output();
        let told: Vec<&str> = log.lines().filter(|line| line.contains("no effect")).collect();
        assert!(told.len() >= warned.len(), "{name}: {told:#?}");
        for key in *warned {
            assert!(
                told.iter().any(|line| line.contains(key)),
                "{name}: nobody says that {key} does nothing: {log}"
            );
        }
        assert!(warned.is_empty() == told.is_empty(), "{name}: {told:#?}");
        let Ran { code, err, .. } = site.verb(Kind::Zkfast, "stop");
        assert_eq!(code, 0, "{name}: {err}");
    }
}

/// S16. Danger: an operator learns only during an outage that read-only mode accepts no new client.
#[test]
fn read_only_mode_without_local_sessions_causes_a_warning() {
    let site = Daemon::standalone();
    fs::write(site.home.path().join("java.env"), "JVMFLAGS=-Dreadonlymode.enabled=true").expect("java.env");
    fs::write(site.home.path().join("data/myid"), "1").expect("myid");
    let mut text = fs::read_to_string(&site.config).expect("zoo.cfg");
    let member = format!(
        "standaloneEnabled=false\nserver.1=127.0.0.1:{}:{}\n",
        server::free_port(),
        server::free_port()
    );
    for (lines, warns) in [("", false), (&*member, true), ("localSessionsEnabled=true\n", false)] {
        text += lines;
        fs::write(&site.config, &text).expect("zoo.cfg");
        let Ran { out, .. } = site.verb(Kind::Zkfast, "check");
        assert_eq!(out.contains("Set localSessionsEnabled=true"), warns, "{out}");
    }
}
