//! What `check` reports for each release of Apache. A stand-in on the client port reports the version.

use super::Host;
use std::{
    io::{Read, Write},
    net::TcpListener,
    thread,
};
use support::{Kind, script};

/// The findings beside an Apache of this `version` that has a protected znode, with these `lines` in zoo.cfg.
fn report_beside(version: &'static str, lines: &str) -> String {
    let host = Host::new();
    let server = host.start(Kind::Zkfast);
    let address = server.address.to_string();
    script::run(&mut support::zkfast(&["cli", "--server", &address, "create", "/a", "x", "world:anyone:c"]))
        .ok();
    server.stop();
    host.append("apache/zoo.cfg", lines);
    let listener = TcpListener::bind(&address).expect("the client port");
    // The thread ends with the test program.
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten().take(10) {
            let fields = "Connections: 1\nZxid: 0x1\nMode: standalone\nNode count: 5\n";
            let reply = format!("Zookeeper version: {version}-abc, built on 2026-12-01\n{fields}");
            let _ = socket.read_exact(&mut [0; 4]).and_then(|()| socket.write_all(reply.as_bytes()));
        }
    });
    host.check().out
}

/// Danger: `check` warns of faults that 3.8.8 has fixed, and misses its new limit.
#[test]
fn release_3_8_8_has_the_changes_of_3_9_7() {
    for (version, has_changes) in [("3.8.7", false), ("3.8.8", true), ("3.9.6", false), ("3.9.7", true)] {
        let report = report_beside(version, "");
        let found = ["limits a multiRead", "pending setACL"].map(|words| report.contains(words));
        assert_eq!(found, [has_changes, !has_changes], "{report}");
    }
}

/// Danger: alerts on the counters of Apache 3.10 never fire after a switch, and nothing has said so.
#[test]
fn counter_names_of_3_10_are_reported() {
    let provider =
        "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    for (version, lines, is_reported) in
        [("3.10.0", provider, true), ("3.10.0", "", false), ("3.9.7", provider, false)]
    {
        let report = report_beside(version, lines);
        assert_eq!(report.contains("/metrics?names=apache-3.10"), is_reported, "{report}");
    }
}
