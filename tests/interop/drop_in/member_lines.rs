//! Generated `server`, `group` and `weight` lines, given to Apache's parser and to ours. `ZKFAST_MEMBER_LINES` sets how many
//! configurations there are, and `ZKFAST_SEED` which.

use std::{fs, path::Path};
use support::{dice::Dice, script, variable};
use zkfast_config::{Config, JavaFlags, ensemble::reconfig::ReconfigRules};
use zkfast_wire::{Ensemble, request::ReconfigRequest};

/// Addresses and `localhost` only, so that Apache asks no name server.
const HOSTS: [&str; 5] = ["127.0.0.1", "127.0.0.2", "localhost", "[0:0:0:0:0:0:0:1]", "0.0.0.0"];

/// The refusals of lines that Apache reads. With these Apache could elect two leaders, or none.
const REFUSED_ON_PURPOSE: [&str; 3] = ["is not a weight", "weights add up", "every voter weighs 0"];

struct Generator(Dice);

impl Generator {
    fn any(&mut self, all: &[&str]) -> String {
        all[self.0.below(all.len())].to_owned()
    }

    /// Mostly `usual`, so that most configurations have at most one oddity.
    fn rarely(&mut self, usual: &str, odd: &[&str]) -> String {
        if self.0.one_in(40) { self.any(odd) } else { usual.to_owned() }
    }

    fn id(&mut self, id: usize) -> String {
        self.rarely(
            &id.to_string(),
            &[&format!("0{id}"), &format!("+{id}"), "0", "-7", "4000000000", "x", ""],
        )
    }

    fn address(&mut self, id: usize, role: &str) -> String {
        let host = self.any(&HOSTS);
        let host = self.rarely(&host, &["", "[127.0.0.1]", "[::1", "::1"]);
        let [quorum, election] = [2000, 3000].map(|base| {
            let port = base + 10 * id + self.0.below(2);
            self.rarely(&port.to_string(), &["2010", "+2888", "02888", "0", "65536", "-1", "", "x"])
        });
        let role = self.rarely(role, &[":", "::", ":OBSERVER", ":participant:", ":boss", "::observer"]);
        format!("{host}:{quorum}:{election}{role}")
    }

    fn server(&mut self, id: usize) -> String {
        let role = self.any(&["", "", ":participant", ":observer"]);
        let mut addresses = self.address(id, &role);
        if self.0.one_in(8) {
            addresses += &format!("|{}", self.address(id, &role));
        }
        let client = self.any(&["", ";2181", ";127.0.0.1:2181", ";[0:0:0:0:0:0:0:1]:2181"]);
        let client = self.rarely(&client, &[";:2181", ";2181:", ";localhost:2181:", ";:", ";x", ";1:2:3"]);
        let bar = self.rarely("", &["|", "||"]);
        let end = self.rarely("", &[";", ";;", ";2281", ";;2281", " "]);
        format!("server.{}={addresses}{bar}{client}{end}", self.id(id))
    }

    /// Lines with commas between them, as in a reconfig.
    fn configuration(&mut self) -> String {
        let size = 1 + self.0.below(5);
        let mut lines: Vec<String> = (1..=size).map(|id| self.server(id)).collect();
        if self.0.one_in(8) {
            let again = 1 + self.0.below(size);
            lines.push(self.server(again));
        }
        if self.0.one_in(2) {
            // Sometimes with a server that was removed.
            let named = size + usize::from(self.0.one_in(4));
            let mut groups = vec![Vec::new(); 1 + self.0.below(3)];
            for id in 1..=named {
                let group = self.0.below(groups.len());
                groups[group].push(self.id(id));
                if self.0.one_in(2) {
                    let weight = self.any(&["0", "1", "1", "2"]);
                    let odd = ["-1", "+3", "9223372036854775807", "9223372036854775808", "1.5", ""];
                    let (key, weight) = (self.rarely("weight", &["weights"]), self.rarely(&weight, &odd));
                    lines.push(format!("{key}.{}={weight}", self.id(id)));
                }
            }
            for (group, ids) in groups.iter().enumerate().filter(|(_, ids)| !ids.is_empty()) {
                let (key, end) = (self.rarely("group", &["groups"]), self.rarely("", &[":", "::", ":1"]));
                lines.push(format!("{key}.{group}={}{end}", ids.join(":")));
            }
        }
        lines.join(",")
    }
}

/// For each configuration the one that Apache makes of it, or its exception.
fn read_by_apache(home: &Path, configurations: &[String]) -> Vec<Result<Ensemble, String>> {
    script::compile(&script::test_file("interop/drop_in/MemberLines.java"), home);
    let input = home.join("input");
    fs::write(&input, configurations.join("\n") + "\n").expect("the input");
    let output = script::java("MemberLines", home).stdin(fs::File::open(input).expect("the input")).output();
    let output = output.expect("java");
    let answer = |line: &str| match line.strip_prefix('+') {
        Some(text) => Ensemble::parse(&text.replace(',', "\n"))
            .map(|read| read.without_secure_ports())
            .map_err(|error| format!("+{error}")),
        None => Err(line.to_owned()),
    };
    let answers: Vec<_> = script::text(&output.stdout).lines().map(answer).collect();
    assert_eq!(answers.len(), configurations.len(), "{}", script::text(&output.stderr));
    answers
}

/// The members that a server starts with, if `lines` are its dynamic file.
fn started(home: &Path, lines: &str) -> Result<Ensemble, String> {
    let dynamic = home.join("zoo.cfg.dynamic");
    fs::write(&dynamic, lines.replace(',', "\n")).expect("a dynamic file");
    let keys = "dataDir=/d\ninitLimit=10\nsyncLimit=5\nstandaloneEnabled=false\nmultiAddress.enabled=true";
    let text = format!("{keys}\ndynamicConfigFile={}", dynamic.display());
    let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None);
    cfg.map(|cfg| cfg.ensemble.without_secure_ports()).map_err(|error| error.to_string())
}

/// The members that a leader commits, if `lines` are the full list of a reconfig.
fn committed(lines: &str) -> Option<Ensemble> {
    let request = ReconfigRequest {
        joining: None,
        leaving: None,
        members: Some(lines.to_owned().into()),
        config_id: -1,
    };
    ReconfigRules { standalone_enabled: false, multi_address: true }
        .apply(&Default::default(), &request)
        .map(|lines| lines.without_secure_ports())
        .ok()
}

/// What decides elections and commits. Apache reorders the addresses of a server that has several.
fn votes(ensemble: &Ensemble) -> String {
    let roles: Vec<_> = ensemble.members.iter().map(|member| (member.id, member.observer)).collect();
    format!("{roles:?} {:?} {:?}", ensemble.groups, ensemble.weights)
}

/// Whether a server or its weight stands under two spellings of its id. Apache takes them in the order of a hash table.
fn is_ambiguous(lines: &str) -> bool {
    let keys: Vec<_> = lines.split(',').filter_map(|line| line.split_once('=')?.0.split_once('.')).collect();
    let meaning = |(kind, id): &(&str, &str)| (kind.trim_end_matches('s').to_owned(), id.parse::<i64>().ok());
    keys.iter().any(|one| keys.iter().any(|other| one != other && meaning(one) == meaning(other)))
}

/// Q1, Q7. Danger: a server does not start with the files that Apache ran on; or a leader commits lines on which Apache's members
/// fail for good.
#[test]
#[ignore = "needs java"]
fn we_read_what_apache_reads_and_apache_reads_what_we_commit() {
    let count = variable("ZKFAST_MEMBER_LINES").unwrap_or(3000);
    let (seed, home) = (Dice::seed(), support::directory());
    let mut generator = Generator(Dice::new(seed));
    let written: Vec<String> = (0..count).map(|_| generator.configuration()).collect();
    let starts: Vec<_> = written.iter().map(|lines| started(home.path(), lines)).collect();
    let commits: Vec<_> = written.iter().filter_map(|lines| committed(lines)).collect();
    let sent = commits.iter().map(|ensemble| ensemble.to_string().replace('\n', ","));
    let answers = read_by_apache(home.path(), &written.iter().cloned().chain(sent).collect::<Vec<_>>());
    let (of_written, of_commits) = answers.split_at(count);

    let mut faults = Vec::new();
    for ((lines, ours), theirs) in written.iter().zip(&starts).zip(of_written) {
        let is_right = match (theirs, ours) {
            _ if is_ambiguous(lines) => true,
            (Err(exception), _) if exception.starts_with('-') => true,
            (_, Err(refusal)) => REFUSED_ON_PURPOSE.iter().any(|words| refusal.contains(words)),
            (Ok(theirs), Ok(ours)) => {
                // With a third part, Apache 3.8 passes over the client port too.
                let is_comparable = !lines.contains('|') && !lines.contains("2281");
                votes(theirs) == votes(ours) && (!is_comparable || theirs == ours)
            }
            // Apache can print a host's quorum port beside the election port of another address.
            (Err(printed), Ok(_)) => lines.contains('|') && printed.contains("must be different"),
        };
        if !is_right {
            let shown = |read: &Result<Ensemble, String>| read.clone().map(|read| read.to_string());
            faults.push(format!("{lines}\n  Apache: {:?}\n  zkfast: {:?}", shown(theirs), shown(ours)));
        }
    }
    for (ours, theirs) in commits.iter().zip(of_commits) {
        if !theirs.as_ref().is_ok_and(|theirs| votes(theirs) == votes(ours)) {
            faults.push(format!("committed: {:?}\n  Apache: {theirs:?}", ours.to_string()));
        }
    }
    faults.sort_by_key(String::len);
    assert!(
        faults.is_empty(),
        "seed {seed}: {} faults\n{}",
        faults.len(),
        faults[..faults.len().min(12)].join("\n")
    );
    let accepted = of_written.iter().flatten().count();
    let grouped = commits.iter().filter(|ensemble| ensemble.is_hierarchical()).count();
    assert!(
        accepted > count / 5 && grouped > count / 50,
        "seed {seed}: only {accepted} accepted, {grouped} with groups"
    );
}
