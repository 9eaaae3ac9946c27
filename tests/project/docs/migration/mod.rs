//! An operator follows `docs/migration.md` on three Debian hosts and a spare one: trial, switch and rollback.
//!
//! The hosts start with Debian's Apache, which has no Prometheus provider. With `ZKFAST_APACHE_CLASS_PATH`,
//! they start with those jars, the provider and a dynamic configuration file. The operator starts the first
//! member by hand, and systemd runs the others.

mod hosts;
mod monitor;

use super::{MIGRATION, page::Page, session};
use hosts::Host;
use monitor::Monitor;
use std::{collections::BTreeSet, time::Instant};
use support::{Client, await_ok, script};

const MEMBERS: [usize; 3] = [0, 1, 2];
/// The member that no service runs.
const BY_HAND: usize = 0;
const SPARE: usize = 3;

struct Operator<'a> {
    page: &'a Page,
    hosts: Vec<Host>,
    /// The lines of the blocks that have not been run.
    unread: BTreeSet<usize>,
    /// The hosts that run zkfast.
    switched: BTreeSet<usize>,
    apache_has_metrics: bool,
    /// The znodes that the stages have created.
    written: Vec<String>,
    begun: Instant,
}

impl<'a> Operator<'a> {
    /// Boots the hosts and starts Apache. `None` if the machine cannot do that.
    fn new(page: &'a Page) -> Option<Self> {
        let class_path = std::env::var("ZKFAST_APACHE_CLASS_PATH").ok();
        let operator = Self {
            page,
            begun: Instant::now(),
            hosts: hosts::boot()?,
            unread: page.blocks().iter().filter(|block| block.is_run()).map(|block| block.line).collect(),
            switched: BTreeSet::new(),
            apache_has_metrics: class_path.is_some(),
            written: Vec::new(),
        };
        let flags = script::JVM_FLAGS.join(" ");
        let mut setup = format!(
            "cd /etc/zookeeper/conf
            echo 'JAVA_OPTS=\"{flags}\" JVMFLAGS=\"{flags}\"' >> environment
            sed -i 's|^dataDir=.*|dataDir=/var/lib/zookeeper|' zoo.cfg
            echo 4lw.commands.whitelist=hash >> zoo.cfg
            for id in 1 2 3; do echo server.$id=zk$id.example.org:2888:3888; done >> zoo.cfg\n"
        );
        if let Some(class_path) = class_path {
            setup += &format!(
                "echo 'CLASSPATH=\"{class_path}:$CLASSPATH\"' >> environment
                echo '{}reconfigEnabled=true' >> zoo.cfg
                chown zookeeper . zoo.cfg\n",
                monitor::printed("text")
            );
        }
        for member in MEMBERS {
            operator.hosts[member].run(&format!("{setup}echo {} > myid", member + 1));
            operator.control(member, "start");
        }
        Some(operator)
    }

    /// The blocks of a section that are commands, each as a script.
    fn blocks(&mut self, section: &str) -> Vec<String> {
        let lines = self.page.section(section);
        self.unread.retain(|line| !lines.contains(line));
        let blocks =
            self.page.blocks().into_iter().filter(|block| block.is_run() && lines.contains(&block.line));
        blocks.map(|block| session::script_of(self.page, &[block])).collect()
    }

    /// The same for a section whose blocks are alternatives, or are run at different times.
    fn steps<const COUNT: usize>(&mut self, section: &str) -> [String; COUNT] {
        self.blocks(section).try_into().unwrap_or_else(|_| panic!("{section:?} needs {COUNT} blocks"))
    }

    fn follow(&mut self, host: usize, section: &str) -> String {
        let commands = self.blocks(section).concat();
        self.hosts[host].run(&commands)
    }

    /// The code spans of a section that begin with one of these texts.
    fn spans(&self, section: &str, starts: &[&str]) -> Vec<&'a str> {
        let lines = self.page.section(section);
        let spans = self.page.code_spans().filter(|(line, _)| lines.contains(line)).map(|(_, span)| span);
        let spans = Vec::from_iter(spans.filter(|span| starts.iter().any(|start| span.starts_with(start))));
        assert_eq!(spans.len(), starts.len(), "{section}: {spans:?}");
        spans
    }

    /// Starts or stops a member's server.
    fn control(&self, member: usize, command: &str) {
        self.hosts[member].run(&match (member, self.switched.contains(&member)) {
            (BY_HAND, false) => format!("sudo -u zookeeper /usr/share/zookeeper/bin/zkServer.sh {command}"),
            (BY_HAND, true) => format!("sudo -u zookeeper zkfast {command} /etc/zookeeper/conf/zoo.cfg"),
            (_, false) => format!("systemctl {command} zookeeper"),
            (_, true) => format!("systemctl {command} zkfast"),
        });
    }

    /// Waits until all members serve, and returns them with the leader last.
    fn members(&self) -> [usize; 3] {
        await_ok("one member leads", || {
            let mut roles = MEMBERS.map(|member| (self.hosts[member].leads(), member));
            roles.sort_unstable();
            match roles {
                [_, (false, _), (true, _)] => Ok(roles.map(|(_, member)| member)),
                _ => Err(roles),
            }
        })
    }

    fn client(&self, member: usize) -> Client {
        Client::connect(self.hosts[member].client_address(), 40_000)
    }

    fn write(&mut self, member: usize, paths: impl IntoIterator<Item = String>) {
        let mut client = self.client(member);
        for path in paths {
            client.create(&path, b"", 0).expect("a znode");
            self.written.push(path);
        }
        client.close();
    }

    /// Takes the `step` after which the hosts `switched` run zkfast, under a Prometheus with the targets that
    /// the page then asks for. Checks the alerts and panels, and again without a quorum.
    ///
    /// Each stage has a new Prometheus, so that no panel shows an earlier stage, and the outages count as no
    /// frequent leader changes.
    fn stage(&mut self, name: &str, switched: &[usize], step: impl FnOnce(&mut Self)) {
        println!("{:.0?}: {name}", self.begun.elapsed());
        let mut targets = BTreeSet::from_iter(switched.iter().copied());
        targets.extend(MEMBERS.iter().filter(|_| self.apache_has_metrics));
        if targets.is_empty() {
            return step(self);
        }
        let monitor = Monitor::start(&Vec::from_iter(targets.iter().map(|host| &self.hosts[*host])));
        step(self);
        let members @ [.., leader] = self.members();
        self.write(leader, [format!("/{name}")]);

        monitor.expect_no_alert();
        monitor.expect_panel("Servers that serve", targets.len() as f64);
        monitor.expect_panel("Leaders", 1.0);
        // The panel shows -1 as "Leader not scraped".
        monitor.expect_panel("Followers in step", if targets.contains(&leader) { 2.0 } else { -1.0 });
        if !switched.is_empty() {
            monitor.expect_no_empty_panel();
        }

        let survivor = members.into_iter().find(|member| switched.contains(member)).unwrap_or(members[0]);
        let lost = members.into_iter().filter(|member| *member != survivor);
        lost.clone().for_each(|member| self.control(member, "stop"));
        monitor.expect_lost_quorum();
        lost.for_each(|member| self.control(member, "start"));
        self.members();
    }

    fn try_an_observer(&mut self) {
        let files = self.hosts[self.members()[0]].run("tar -cC /etc/zookeeper/conf/ . | base64");
        self.hosts[SPARE].run(&format!("base64 -d <<< '{files}' | tar -xC /etc/zookeeper/conf/"));
        self.stage("trial", &[SPARE], |operator| drop(operator.follow(SPARE, "Start the observer")));

        // The stage has ended with a leader change. `hash` lists the digest of every 128th zxid.
        self.hosts[SPARE].run("until zkfast status trial/zoo.cfg; do sleep 0.2; done");
        self.write(BY_HAND, (0..130).map(|number| format!("/app{number}")));
        self.hosts[SPARE].run(
            r#"digests() { exec 3<> "/dev/tcp/$1/2181"; echo hash >&3; cat <&3; }
            until [[ $(digests 127.0.0.1) = *000080:* ]]; do sleep 0.2; done
            diff <(digests 127.0.0.1) <(digests zk1)
            [[ $(zkfast status trial/zoo.cfg) = *'Mode: observer'* ]]
            if grep -E 'WARN.*(zoo.cfg|configuration|db.autocreate)' trial/data/*.out; then exit 1; fi"#,
        );
        let proof = self.follow(SPARE, "Compare the data");
        let compared = proof.split_once("\"digest_mismatches_count\": 0\n\"digests_compared\": ");
        let compared = compared.and_then(|(_, count)| count.trim().parse::<u64>().ok());
        assert!(compared >= Some(128), "{proof}");
        self.follow(SPARE, "Use the observer");
        self.follow(SPARE, "Remove the observer");
    }

    fn prepare(&mut self) {
        let [backup, restart, move_data, check] = self.steps("Before you start");
        let limits =
            self.spans("Before you start", &["autopurge.purgeInterval=", "historyRetention="]).join(" ");
        let members @ [.., leader] = self.members();
        self.hosts[leader].run(&backup);
        for member in members {
            // The comment of a command has the alternative for a server that no service runs.
            let choose = |line: &str| match line.split_once("# or: ") {
                Some((_, by_hand)) if member == BY_HAND => format!("{by_hand}\n"),
                _ => format!("{line}\n"),
            };
            let [restart, move_data] =
                [&restart, &move_data].map(|block| String::from_iter(block.lines().map(choose)));
            self.hosts[member].run(&format!(
                "printf '%s\\n' {limits} >> /etc/zookeeper/conf/zoo.cfg
                before=$(pgrep -nx java)
                {restart}
                grep -x db.autocreate=false /etc/zookeeper/conf/zoo.cfg
                [ $(pgrep -nx java) != $before ]"
            ));
            self.members();
            self.hosts[member].run(&format!(
                "[[ $(zkfast check /etc/zookeeper/conf/zoo.cfg) = *'dpkg --purge zookeeper would delete'* ]]
                {move_data}"
            ));
            self.members();
        }
        self.hosts[..SPARE].iter().for_each(|host| drop(host.run(&check)));
    }

    fn switch(&mut self, member: usize) {
        let directory = if member == BY_HAND { "/etc/zookeeper/conf" } else { "/etc/zkfast" };
        let lines = if self.apache_has_metrics { String::new() } else { monitor::printed("text") };
        let metrics = format!("printf %s '{lines}' >> {directory}/zoo.cfg\n");
        let commands = if member == BY_HAND {
            metrics + &self.blocks("Migrate one server").concat()
        } else {
            let [copy, check, switch] = self.steps("Migrate a systemd service");
            let is_confined =
                "grep -q '^Seccomp:.2' /proc/$(systemctl show --value -p MainPID zkfast)/status";
            let hide = "chmod o= /etc/zookeeper/conf/zoo.cfg; chgrp zookeeper /etc/zookeeper/conf/zoo.cfg\n";
            let is_hidden = "test -z \"$(find /etc/zkfast/zoo.cfg -perm /o=rwx)\"\n";
            [hide, &copy, is_hidden, &check, &metrics, &switch, is_confined].concat()
        };
        self.hosts[member].run(&commands);
        self.switched.insert(member);
        self.members();
        let checks = self.spans("Check the data", &["zkfast verify ", "zkfast status --cluster "]).join("\n");
        self.hosts[member].run(&format!("cd {directory}\n{checks}"));
    }

    fn roll_back(&mut self, member: usize) {
        let [backup, no_metrics, by_hand, service] = self.steps("Roll back");
        self.hosts[member].run(&backup);
        if member == BY_HAND && !self.apache_has_metrics {
            self.hosts[member].run(&no_metrics);
        }
        self.hosts[member].run(if member == BY_HAND { &by_hand } else { &service });
        self.switched.remove(&member);
    }
}

/// Danger: each part of the guide works alone, but a printed command, the unit, an alert or a panel fails
/// during a migration. Or no alert fires when the quorum is really lost. `tests/long.sh` adds Apache 3.9.
#[test]
#[ignore = "needs curl, iproute2, java, namespaces, procps, prometheus, root, systemd"]
fn guide_leads_from_apache_to_zkfast_and_back_without_a_false_alert() {
    let page = Page::read(MIGRATION);
    let Some(mut operator) = Operator::new(&page) else { return };
    operator.try_an_observer();
    operator.follow(SPARE, "Migrate Kafka's ZooKeeper");
    operator.prepare();

    let first = operator.members()[0];
    operator.stage("mixed", &[first], |operator| operator.switch(first));
    let mut others = operator.members().into_iter().filter(|member| *member != first);
    let [second, last] = [(); 2].map(|()| others.next().expect("a member"));
    operator.switch(second);
    operator.stage("switched", &MEMBERS, |operator| operator.switch(last));

    let [first, second, leader] = operator.members();
    // An empty member would be refilled, so the files are checked too.
    operator.hosts[leader]
        .run("sh /var/lib/dpkg/info/zookeeper.postrm; ls /var/lib/zookeeper-data/version-2/log.*");
    operator.roll_back(first);
    operator.stage("rollback", &[leader], |operator| operator.roll_back(second));
    operator.stage("returned", &[], |operator| operator.roll_back(leader));

    for member in operator.members() {
        let mut client = operator.client(member);
        operator
            .written
            .iter()
            .for_each(|path| assert!(client.exists(path, false).is_ok(), "{path} is lost"));
    }
    assert!(operator.unread.is_empty(), "{MIGRATION}: the blocks at {:?} were not run", operator.unread);
}
