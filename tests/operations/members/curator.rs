//! Curator replaces its connect string with the servers whose lines have a client port.

use super::fleet::{Fleet, RECONFIG, SUPER};
use crate::setup::site::{HOSTS, OPERATOR, Site};
use std::{collections::BTreeSet, fs};
use support::{Kind, Piped, script};

/// The operator's machine is also the new server's host.
const NEW_HOST: usize = OPERATOR;
const NAMES: &str = "10.99.0.1 zoo1.example.org\n10.99.0.2 zoo2.example.org\n10.99.0.3 zoo3.example.org\n\
                     10.99.0.254 zoo4.example.org\n";
const START: &str = "zkfast start --overprovisioned --cores 1 zoo.cfg";

fn read(path: &str) -> String {
    fs::read_to_string(support::repository().join(path)).expect(path)
}

/// The commands in the numbered steps of the guide.
fn guide() -> Vec<String> {
    let page = read("docs/members.md");
    let section = page.split_once("## Replace a server\n").expect("the section").1;
    let steps = section.split_once("\n1. ").expect("steps").1.split_once("\n\n").expect("their end").0;
    steps.split('`').filter(|span| span.starts_with("zkfast members ")).map(str::to_owned).collect()
}

/// The client addresses of these servers.
fn addresses(ids: &[u8]) -> BTreeSet<String> {
    ids.iter().map(|id| format!("zoo{id}.example.org:2181")).collect()
}

/// Checks the clients' sessions, and returns the addresses that they use.
fn used(clients: &mut Piped) -> BTreeSet<String> {
    clients.send("");
    let line = clients.expect("using ");
    line.strip_prefix("using ").expect("a report").split(',').map(str::to_owned).collect()
}

/// Danger: after the guide, Curator uses only the new server, and its sessions end when that server stops.
#[test]
#[ignore = "needs iproute2, java, namespaces, nftables"]
fn curator_keeps_its_servers_and_sessions_when_a_host_is_replaced() {
    let Some(site) = Site::new() else { return };
    let sample = read("packaging/zoo_sample.cfg");
    let lines =
        sample.lines().filter_map(|line| Some(format!("server.{}\n", line.strip_prefix("#server.")?)));
    let common =
        format!("initLimit=10\nsyncLimit=5\ndataDir=$PWD/data\nadmin.enableServer=false\n{RECONFIG}");
    let config = format!("{common}clientPort=2181\n{}", lines.collect::<String>());
    for host in 0..=3 {
        fs::write(site.root().join(format!("hosts{host}")), [HOSTS, NAMES].concat()).expect("a file");
    }
    for host in 1..=3 {
        site.configure(host, &config);
        site.ok(host, START);
    }
    let operator = |command: &str| {
        site.run(
            OPERATOR,
            &format!("export ZKFAST_SERVER=zoo1.example.org:2181 ZKFAST_DIGEST={SUPER}\n{command}"),
        )
    };
    operator("await zkfast members list").ok();

    let classes = support::directory();
    script::compile(&script::test_file("operations/members/Trackers.java"), classes.path());
    let (java, original) = (script::java("Trackers", classes.path()), addresses(&[1, 2, 3]));
    let mut command = site.network.hub.command("java", site.root());
    let mut clients =
        Piped::start(command.args(java.get_args()).arg(Vec::from_iter(original.clone()).join(",")));
    assert_eq!(used(&mut clients), original);

    let [remove, add, promote] = <[String; 3]>::try_from(guide()).expect("three commands");
    site.ok(3, "zkfast stop zoo.cfg");
    operator(&remove).ok();
    let with_port = "zkfast members add '4=zoo4.example.org:2888:3888;2181'";
    operator(with_port).fails(1, "Curator clients would use only server 4");
    let added = operator(&add).ok();
    let advice = added.split_once("Start server").expect("advice").1.lines();
    let advice: String = advice.filter_map(|line| Some(format!("{}\n", line.strip_prefix("  ")?))).collect();
    site.configure(NEW_HOST, &format!("{common}{advice}"));
    site.ok(NEW_HOST, &format!("echo 4 > data/myid; {START}"));
    operator(&format!("await {promote} --dry-run; {promote}; await zkfast members list")).ok();
    assert_eq!(used(&mut clients), original);
    site.ok(NEW_HOST, "zkfast stop zoo.cfg");
    assert_eq!(used(&mut clients), original);

    // The control: Curator does follow a mixed line. The guide's repair reaches the running clients.
    site.ok(NEW_HOST, START);
    operator(&format!("await zkfast members list; {with_port} --force"))
        .expect(0, &["Curator clients use only server 4"]);
    assert_eq!(used(&mut clients), addresses(&[4]));
    let page = read("docs/members.md");
    let repair = page.split('`').find(|span| span.starts_with("zkfast members add '1=")).expect("a repair");
    assert!(!operator(repair).ok().contains("Curator"));
    assert_eq!(used(&mut clients), addresses(&[1, 2, 4]));
}

/// Danger: one line with a client port, or one without, takes the other servers away from Curator's clients.
#[test]
fn uniform_lines_become_mixed_only_by_force() {
    let mut fleet = Fleet::new();
    let bare = |line: String| line.split(';').next().expect("its start").to_owned();
    let own = bare(fleet.line(1, ""));
    fleet.configure(1, &format!("{RECONFIG}clientPort={}\n{own}\n", fleet.address(1).port()));
    fleet.start(1, Kind::under_test());
    fleet.await_mode(1, &["leader"]);
    let lines = || fleet.members(1, &["list"]).out.lines().filter(|line| line.contains("server.")).count();

    let server = fleet.address(1).to_string();
    let digest = fleet.file(1, "super user");
    fs::write(&digest, SUPER).expect("a file");
    let digest = digest.to_str().expect("UTF-8");
    let second = fleet.line(2, ":observer");
    let refused = fleet
        .zkfast_as("", &["members", "add", &second, "--server", &server, "--digest-file", digest])
        .expect(1, &["Curator clients would use only server 2", "Nothing was changed", "--force"]);
    fleet.members(1, &["add", &fleet.line(1, ""), "--dry-run"]).expect(0, &["Dry run"]);
    assert_eq!(lines(), 1);
    script::follow_advice(&refused.err).expect(0, &[&format!("+ {}\n", bare(second.clone())), "Done."]);
    assert_eq!(lines(), 2);

    // The lines of members count too. All of them can get a port at once.
    fleet.members(1, &["add", &second]).expect(1, &["would use only server 2"]);
    fleet.members(1, &["add", &fleet.line(1, ""), &second]).expect(0, &["Done."]);
    let only_tls = fleet.line(3, ":observer").replace(';', ";;");
    fleet.members(1, &["add", &only_tls]).expect(1, &["would use only server 1 and server 2"]);
    fleet.members(1, &["add", &only_tls, "--force"]).expect(0, &["use only server 1 and server 2", "Done."]);
    // Lines that are mixed already need no force.
    fleet.members(1, &["add", &fleet.line(4, ":observer")]).expect(0, &["Not all lines have a client port"]);
}
