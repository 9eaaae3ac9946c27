//! `zkfast check` names each broken set-up, the server reports the same at its start, and the cure works.

use super::site::{HOSTS, STOCK, ServerTable, Site};

/// A mistake on zoo1, while zoo2 and zoo3 serve.
#[derive(Default)]
struct Case {
    /// Makes the mistake.
    mistake: &'static str,
    /// What `zkfast` is run under meanwhile.
    launcher: &'static str,
    /// Severity and topic of the finding.
    finding: &'static str,
    /// In its message, and in its cure.
    words: [&'static str; 2],
    /// What `start` prints last, and words of its output or the server's log.
    start: [&'static str; 2],
    /// Follows the cure. Empty: the cure has the command.
    cure: &'static str,
}

/// A stand-in for the kernel's files: a test must not change the machine's control groups.
macro_rules! cgroup {
    ($script:literal) => {
        concat!("mount -t tmpfs none /sys/fs/cgroup; (cd /sys/fs/cgroup; mkdir cpu memory; ", $script, ")")
    };
}

fn of_names_and_ports() -> Vec<Case> {
    vec![
        Case {
            mistake: "rm -r data",
            finding: "error myid",
            words: ["myid is missing", "This host is server.1"],
            start: ["FAILED TO START", "myid is missing"],
            ..Case::default()
        },
        Case {
            mistake: "echo 2 > data/myid",
            finding: "error myid",
            words: ["myid says 2, but server.2 is zoo2 (10.99.0.2)", "This host is server.1"],
            start: ["FAILED TO START", "This host is server.1"],
            ..Case::default()
        },
        Case {
            mistake: "sed s/10.99.0.1/127.0.1.1/ /etc/hosts > hosts; cat hosts > /etc/hosts",
            finding: "error host names",
            words: [
                "zoo1 of server.1 resolves to the loopback address 127.0.1.1",
                "In /etc/hosts, replace 127.0.1.1",
            ],
            start: ["STARTED", "loopback address 127.0.1.1"],
            cure: "sed s/127.0.1.1/10.99.0.1/ hosts > /etc/hosts",
            ..Case::default()
        },
        Case {
            mistake: "sed -i s/zoo3/zoo-3/ zoo.cfg",
            finding: "warning host names",
            words: ["zoo-3 of server.3 does not resolve", "/etc/hosts"],
            start: ["STARTED", "does not resolve"],
            cure: "echo 10.99.0.3 zoo-3 >> /etc/hosts",
            ..Case::default()
        },
        Case {
            mistake: "ip route add prohibit 10.99.0.3",
            finding: "warning network",
            words: ["server.3 cannot be reached on its election port 3888", "route"],
            start: ["STARTED", "server 3 cannot be reached"],
            cure: "ip route del prohibit 10.99.0.3",
            ..Case::default()
        },
        Case {
            mistake: "printf 'dataDir=other\\nclientPort=2888\\nadmin.enableServer=false\\n' > other.cfg; zkfast start other.cfg",
            finding: "error ports",
            words: ["10.99.0.1:2888, the quorum port: address already in use", "Stop it"],
            start: ["FAILED TO START", "2888"],
            cure: "zkfast stop other.cfg",
            ..Case::default()
        },
        Case {
            mistake: "printf '%s\\n' secureClientPort=2281 ssl.keyStore.location=tls/server-1.pem ssl.trustStore.location=tls/trusted.pem >> zoo.cfg",
            finding: "error certificates",
            words: ["tls/server-1.pem", "path"],
            start: ["FAILED TO START", "tls/server-1.pem"],
            cure: "zkfast secure zoo.cfg",
            ..Case::default()
        },
        Case {
            mistake: "printf '%s\\n' portUnification=true fips-mode=false ssl.quorum.keyStore.location=tls/server-2.pem \
                      ssl.quorum.trustStore.location=tls/ca.pem >> zoo.cfg",
            finding: "warning certificates",
            words: ["does not name zoo1", "the certificate of server.1"],
            start: ["STARTED", "does not name zoo1"],
            cure: "sed -i s/server-2.pem/server-1.pem/ zoo.cfg",
            ..Case::default()
        },
        Case {
            mistake: "rm -r tls; zkfast secure --days 5 zoo.cfg; printf '%s\\n' secureClientPort=2281 \
                      ssl.keyStore.location=tls/server-1.pem ssl.trustStore.location=tls/trusted.pem >> zoo.cfg",
            finding: "warning certificates",
            words: ["ends in 4 days", "Renew it"],
            start: ["STARTED", "ends in 4 days"],
            cure: "rm tls/server-1.pem; zkfast secure zoo.cfg",
            ..Case::default()
        },
    ]
}

fn of_the_machine() -> Vec<Case> {
    vec![
        Case {
            mistake: "mkdir slow; echo dataLogDir=$PWD/slow >> zoo.cfg",
            // The disk is slow for the file that is measured. Under -D the process keeps the shell's id.
            launcher: "sh -c 'exec strace -D -o /dev/null -P $PWD/slow/.zkfast-write-test-$$ -P \"$PWD/slow/.zkfast-write-test-$$ (deleted)\" \
                       -e inject=fsync,fdatasync:delay_enter=30000 \"$0\" \"$@\"'",
            finding: "warning fsync",
            words: ["fsync takes", "Set dataLogDir"],
            start: ["", "fsync takes"],
            cure: "mkdir fast; mount -t tmpfs none fast; sed -i s/slow$/fast/ zoo.cfg",
        },
        Case {
            mistake: "mount -t tmpfs -o size=40m none data; echo 1 > data/myid",
            finding: "warning free space",
            words: ["MiB free for dataDir", "Enlarge the disk"],
            start: ["STARTED", "MiB free for dataDir"],
            cure: "mount -o remount,size=1g data",
            ..Case::default()
        },
        Case {
            mistake: "mount -t tmpfs none data; echo 1 > data/myid",
            finding: "warning durability",
            words: ["is in memory (tmpfs)", "a directory on a disk"],
            start: ["STARTED", "a reboot loses the data"],
            cure: "cp -a data moved; umount data; cp -a moved/. data",
            ..Case::default()
        },
        Case {
            mistake: "chown 4242 data",
            launcher: "setpriv --bounding-set=-dac_override",
            finding: "error directories",
            words: ["cannot write to dataDir", "chown"],
            start: ["SERVER DID NOT START", "cannot write"],
            cure: "chown 0 data",
        },
        Case {
            mistake: "echo 1024 > files",
            launcher: "prlimit --nofile=$(cat files)",
            finding: "warning open files",
            words: ["only 1024 open files are allowed", "Raise the hard limit"],
            start: ["STARTED", "only 1024 open files"],
            cure: "echo 4096 > files",
        },
        Case {
            mistake: cgroup!(
                "echo 50000 100000 > cpu.max; echo 50000 > cpu/cpu.cfs_quota_us; echo 100000 > cpu/cpu.cfs_period_us"
            ),
            finding: "warning CPU",
            words: ["quota is 0.50 CPUs", "or remove it"],
            start: ["STARTED", "quota is 0.50 CPUs"],
            cure: "cd /sys/fs/cgroup; echo max 100000 > cpu.max; echo -1 > cpu/cpu.cfs_quota_us",
            ..Case::default()
        },
        Case {
            mistake: cgroup!("echo 104857600 | tee memory.max > memory/memory.limit_in_bytes"),
            finding: "warning memory",
            words: ["memory limit is 100 MiB (from the cgroup)", "Raise it"],
            start: ["STARTED", "memory limit is 100 MiB (from the cgroup)"],
            cure: "cd /sys/fs/cgroup; echo 1073741824 | tee memory.max > memory/memory.limit_in_bytes",
            ..Case::default()
        },
        Case {
            mistake: "echo maxClientCnxn=500 >> zoo.cfg",
            finding: "warning zoo.cfg",
            words: ["unknown key", "Did you mean maxClientCnxns?"],
            start: ["STARTED", "Did you mean maxClientCnxns?"],
            cure: "sed -i s/maxClientCnxn=/maxClientCnxns=/ zoo.cfg",
            ..Case::default()
        },
    ]
}

/// The text of the findings with this severity and topic.
fn findings(site: &Site, case: &Case) -> (i32, String) {
    let ran = site.run(1, &format!("{} zkfast check --json zoo.cfg", case.launcher));
    let text = |finding: &serde_json::Value, names: [&str; 2]| {
        names.map(|name| finding[name].as_str().expect(name)).join(" ")
    };
    let report = ran.json();
    let all = report["findings"].as_array().expect("findings").iter();
    let meant = all.filter(|finding| text(finding, ["severity", "topic"]) == case.finding);
    (ran.code, meant.map(|finding| text(finding, ["message", "cure"])).collect())
}

fn try_each(cases: &[Case]) {
    let Some(site) = Site::new() else { return };
    for host in [2, 3] {
        site.configure(host, STOCK);
        site.ok(host, "zkfast start --cores 1 zoo.cfg");
    }
    for case in cases {
        println!("== {}", case.mistake);
        site.ok(1, &format!("umount data 2> /dev/null || true; printf '{HOSTS}' > /etc/hosts"));
        site.configure(1, STOCK);
        site.ok(1, case.mistake);
        let (code, found) = findings(&site, case);
        assert!(case.words.iter().all(|word| found.contains(word)), "{:?} in {found:?}", case.words);
        assert_eq!(code, i32::from(case.finding.starts_with("error")), "{found}");

        let (launcher, [verdict, warning]) = (case.launcher, case.start);
        let logged = |file: &str| format!("await grep -qF '{warning}' {file}");
        match verdict {
            "" => site.ok(
                1,
                &format!(
                    "{launcher} zkfast zoo.cfg > log 2>&1 &\n{}; await grep -q looking log; kill $!; wait",
                    logged("log")
                ),
            ),
            "STARTED" => site
                .run(
                    1,
                    &format!(
                        "{launcher} zkfast start zoo.cfg; {}; zkfast stop zoo.cfg",
                        logged("data/*.out")
                    ),
                )
                .expect(0, &["... STARTED\n"]),
            _ => site.run(1, &format!("{launcher} zkfast start zoo.cfg")).expect(1, &[verdict, warning]),
        };

        site.ok(
            1,
            if case.cure.is_empty() { found.split_once("Run: ").expect("a command").1 } else { case.cure },
        );
        assert_eq!(findings(&site, case), (0, String::new()));
        let cured = site.ok(1, "zkfast start zoo.cfg; await zkfast status --cluster zoo.cfg; zkfast status --cluster zoo.cfg; zkfast stop zoo.cfg");
        cured.leader();
        assert!(!cured.err.contains(warning), "{}", cured.err);
    }
}

/// Danger: an operator is left to find a mistake in the logs of three hosts, or follows advice that does not help.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn mistakes_in_names_ports_and_certificates_are_named_and_cured() {
    try_each(&of_names_and_ports());
}

/// The same for disks and limits.
#[test]
#[ignore = "needs iproute2, namespaces, nftables, root, strace"]
fn shortcomings_of_the_machine_are_named_and_cured() {
    if !support::skip::is_root_to("give files to another user") {
        return;
    }
    try_each(&of_the_machine());
}

/// Danger: `check` creates what it was asked about, shows a password, or takes the running server's ports for another's.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn check_shows_the_values_in_force_and_changes_nothing() {
    let Some(site) = Site::new() else { return };
    site.ok(1, "printf '%s\\n' dataDir=$PWD/new/data clientPort=2181 ssl.keyStore.password=hunter2 > zoo.cfg; echo SERVER_JVMFLAGS=-Dzookeeper.snapCount=500 > java.env");
    let ran = site.ok(1, "zkfast check --client-port 2999 zoo.cfg | tr -s ' '; ls -A");
    let lines = [
        " clientPort 2999 --client-port\n",
        " tickTime 3000 default\n",
        " memoryLimit ",
        " snapCount 500 -Dzookeeper.snapCount in ",
        "/new/data zoo.cfg:1\n",
    ];
    let ran = ran.expect(0, &lines).expect(0, &["will be created", "\n0 errors, ", "\njava.env\nzoo.cfg\n"]);
    assert!(!ran.out.contains("hunter2") && !ran.out.contains("cnxTimeout"), "{}", ran.out);
    site.run(1, "zkfast start zoo.cfg; zkfast check --all zoo.cfg")
        .expect(0, &["the server runs as process", "cnxTimeout"]);
    site.run(1, "echo forceSync=no >> zoo.cfg; zkfast check --strict zoo.cfg")
        .expect(1, &["Fix: Remove forceSync=no."]);
    site.run(1, "echo tickTime=2s >> zoo.cfg; zkfast check zoo.cfg")
        .expect(1, &["zoo.cfg:5: tickTime=2s", "1 error, 0 warnings"]);
}
