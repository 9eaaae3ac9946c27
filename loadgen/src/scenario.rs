//! `loadgen scenario`: named loads, which reproduce published benchmarks and common uses of ZooKeeper.

use crate::{
    args::{CONNECTIONS_LIMIT, ScenarioArgs},
    connection::hosts::Hosts,
    measure::process,
    run::{self, Watcher},
    scenario::fan_out::{Rereads, Watched},
    workload::layout,
};
use anyhow::{anyhow, bail};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

pub mod fan_out;
mod outcome;
pub mod recipe;
mod stage;
pub(crate) mod storm;

pub use outcome::ScenarioOutcome;
use stage::{ScenarioRun, plain_run};

/// The timeout of the sessions that must not expire.
const SESSION_TIMEOUT_MS: i32 = 30_000;

#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Plain runs, one after the other: a label and the arguments of `loadgen`.
    Runs(&'static [(&'static str, &'static str)]),
    /// Sessions watch one node.
    FanOut(Watched, Rereads),
    /// Sessions compete for locks. So many share one lock; 0 means that all do.
    Recipe(usize),
    /// All sessions are cut and come back.
    ReconnectStorm,
    /// All sessions are abandoned and expire.
    ExpiryStorm,
}

/// A scenario.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name on the command line.
    pub name: &'static str,
    /// The description in the list of scenarios.
    pub about: &'static str,
    /// Sessions if the user names no number; 0 if the runs have fixed numbers.
    sessions: usize,
    kind: Kind,
}

/// Every scenario.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "lock",
        about: "Locks as Curator's InterProcessMutex takes them: 4 contenders a lock, ephemeral sequential nodes, each \
                watches the one in front; the holder releases it at once",
        sessions: 48,
        kind: Kind::Recipe(4),
    },
    Scenario {
        name: "election",
        about: "Leader election among all sessions: the leader resigns at once, the next one in line takes over",
        sessions: 32,
        kind: Kind::Recipe(0),
    },
    Scenario {
        name: "config-push",
        about: "A configuration node that every session watches: set, event, read of the new value, watch again",
        sessions: 1000,
        kind: Kind::FanOut(Watched::Data, Rereads::AtOnce),
    },
    Scenario {
        name: "fan-out",
        about: "Events alone: a node that every session watches is set; when all have the event, they watch again",
        sessions: 1000,
        kind: Kind::FanOut(Watched::Data, Rereads::AfterLastEvent),
    },
    Scenario {
        name: "service-discovery",
        about: "An instance registers (ephemeral node) and leaves; every session watches the list and reads it again",
        sessions: 1000,
        kind: Kind::FanOut(Watched::Children, Rereads::AtOnce),
    },
    Scenario {
        name: "service-latency-overview",
        about: "The operations of ZooKeeper's own service latency overview (smoketest), asynchronously, from 1, 10 and 20 \
                clients: 50 writes (create, set, delete, ephemeral nodes) to 60 reads, as there; mixed instead of one \
                kind after the other, and one watched read with its event where it has five",
        sessions: 0,
        kind: Kind::Runs(&[
            (
                "1 client",
                "--closed -c 1 --in-flight 100 --mix create=10,get=50,delete=10,ephemeral=20,watch=10",
            ),
            (
                "10 clients",
                "--closed -c 10 --in-flight 100 --mix create=10,get=50,delete=10,ephemeral=20,watch=10",
            ),
            (
                "20 clients",
                "--closed -c 20 --in-flight 100 --mix create=10,get=50,delete=10,ephemeral=20,watch=10",
            ),
        ]),
    },
    Scenario {
        name: "atc10",
        about: "Figure 5 of the USENIX ATC 2010 paper: 1 KB values, read ratio from 0 to 100%, 250 clients with 100 \
                requests in flight each",
        sessions: 0,
        kind: Kind::Runs(&[
            ("0% reads", "--closed -c 250 --in-flight 100 --value 1k --mix set=100"),
            ("20% reads", "--closed -c 250 --in-flight 100 --value 1k --mix set=80,get=20"),
            ("40% reads", "--closed -c 250 --in-flight 100 --value 1k --mix set=60,get=40"),
            ("60% reads", "--closed -c 250 --in-flight 100 --value 1k --mix set=40,get=60"),
            ("80% reads", "--closed -c 250 --in-flight 100 --value 1k --mix set=20,get=80"),
            ("100% reads", "--closed -c 250 --in-flight 100 --value 1k --mix get=100"),
        ]),
    },
    Scenario {
        name: "raftkeeper-create",
        about: "raftkeeper-bench, mode create: 100-byte creates from 10 to 300 threads, one request at a time",
        sessions: 0,
        kind: Kind::Runs(&[
            ("10 threads", "--closed -c 10 --mix create"),
            ("50 threads", "--closed -c 50 --mix create"),
            ("100 threads", "--closed -c 100 --mix create"),
            ("200 threads", "--closed -c 200 --mix create"),
            ("300 threads", "--closed -c 300 --mix create"),
        ]),
    },
    Scenario {
        name: "raftkeeper-mixed",
        about: "raftkeeper-bench 2.1, mode mix: create 1, set 8, get 45, list 45 (100 children of 50 bytes), delete 1",
        sessions: 0,
        kind: Kind::Runs(&[
            ("10 threads", "--closed -c 10 --value 50 --mix create=1,set=8,get=45,children=45,delete=1"),
            ("80 threads", "--closed -c 80 --value 50 --mix create=1,set=8,get=45,children=45,delete=1"),
            ("280 threads", "--closed -c 280 --value 50 --mix create=1,set=8,get=45,children=45,delete=1"),
        ]),
    },
    Scenario {
        name: "keeper-multi70",
        about: "keeper-benchmark of ClickHouse Keeper, the write mix: 70% multi, 5% create, 5% set, 20% list",
        sessions: 0,
        kind: Kind::Runs(&[
            ("10 clients", "--closed -c 10 --mix multi=70,create=5,set=5,children=20"),
            ("100 clients", "--closed -c 100 --mix multi=70,create=5,set=5,children=20"),
        ]),
    },
    Scenario {
        name: "keeper-production",
        about: "keeper-bench of ClickHouse Keeper, the production mix: get 38, create or delete 34, multi 11 (5 parts), set 9, \
                list 4; values of up to 162 bytes",
        sessions: 0,
        kind: Kind::Runs(&[(
            "mix",
            "--closed -c 50 --in-flight 4 --value 1..162 --multi-parts 5 --mix get=38,create=17,delete=17,multi=11,set=9,children=4",
        )]),
    },
    Scenario {
        name: "clickhouse-inserts",
        about: "What inserts into a replicated table of ClickHouse 18.16 ask, merges included: for each 9.4 gets, 7.8 lists, \
                6.2 multis of 420 bytes, 4.4 exists, 2.4 deletes, 1.2 creates and a watch that fires; one request at a time",
        sessions: 0,
        kind: Kind::Runs(&[(
            "mix",
            "--closed -c 50 --value 60 --multi-parts 4 \
             --mix get=9.4,children=7.8,multi=6.2,exists=4.4,delete=2.4,create=1.2,watch=1",
        )]),
    },
    Scenario {
        name: "ycsb",
        about: "YCSB A to D as in Oxia's benchmark: a million keys of 64 bytes, chosen by Zipf; D reads those, not the latest",
        sessions: 0,
        kind: Kind::Runs(&[
            ("A", "--closed -c 50 --in-flight 16 --znodes 1M --value 64 --keys zipf --mix get=50,set=50"),
            ("B", "--closed -c 50 --in-flight 16 --znodes 1M --value 64 --keys zipf --mix get=95,set=5"),
            ("C", "--closed -c 50 --in-flight 16 --znodes 1M --value 64 --keys zipf --mix get"),
            ("D", "--closed -c 50 --in-flight 16 --znodes 1M --value 64 --keys zipf --mix get=95,create=5"),
        ]),
    },
    Scenario {
        name: "large-requests",
        about: "Requests that are more than one small value: multis of 10 sets, sets of 1 KB and of 64 KB, and lists of 1,000 \
                children of which one in twenty requests changes one",
        sessions: 0,
        kind: Kind::Runs(&[
            ("multi", "--closed -c 64 --in-flight 4 --multi-parts 10 --mix multi"),
            ("1 KB", "--closed -c 64 --in-flight 16 --value 1k --mix set"),
            ("64 KB", "--closed -c 16 --in-flight 2 --value 64k --znodes 100 --mix set"),
            ("list", "--closed -c 16 --in-flight 4 --list-children 1000 --mix children=95,churn=5"),
        ]),
    },
    Scenario {
        name: "production",
        about: "A large installation: znodes of 10 to 1,000 bytes in 5 levels (default: a million), chosen by Zipf; sessions \
                (default: 1,000) with one request at a time, watches and ephemeral znodes",
        sessions: 1000,
        kind: Kind::Runs(&[(
            "mix",
            "--closed -c 1000 --znodes 1M --depth 5 --value 10..1k --keys zipf --multi-parts 4 --list-children 20 \
             --mix get=55,exists=10,children=5,set=13,multi=3,create=2,delete=2,ephemeral=5,watch=5",
        )]),
    },
    Scenario {
        name: "reconnect-storm",
        about: "Every session loses its connection at the same moment and comes back with its id and password, as after \
                the loss of a server",
        sessions: 1000,
        kind: Kind::ReconnectStorm,
    },
    Scenario {
        name: "expiry-storm",
        about: "Every session is abandoned with an ephemeral node of its own; sets at 500/s from others show what they \
                feel while all of them expire",
        sessions: 1000,
        kind: Kind::ExpiryStorm,
    },
];

impl Scenario {
    /// The arguments of `loadgen` for its run with this label, if it has such a run.
    pub fn arguments_of(&self, label: &str) -> Option<&'static str> {
        let Kind::Runs(runs) = self.kind else { return None };
        runs.iter().find(|(own, _)| *own == label).map(|(_, line)| *line)
    }
}

/// The scenario of this name.
pub fn find(name: &str) -> anyhow::Result<&'static Scenario> {
    SCENARIOS.iter().find(|scenario| scenario.name == name).ok_or_else(|| {
        let names: Vec<&str> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
        anyhow!("`{name}` is not a scenario; there are {}", names.join(", "))
    })
}

/// The arguments `line`, with `count` as their `--znodes`.
fn with_znodes(line: &str, count: u64) -> String {
    let mut words: Vec<&str> = line.split(' ').collect();
    if let Some(at) = words.iter().position(|word| *word == "--znodes") {
        words.drain(at..at + 2);
    }
    format!("{} --znodes {count}", words.join(" "))
}

/// Runs a scenario.
pub fn run(
    scenario: &'static Scenario,
    arguments: &ScenarioArgs,
    stop: &Arc<AtomicBool>,
    watcher: &mut dyn Watcher,
) -> anyhow::Result<ScenarioOutcome> {
    process::raise_open_files_limit();
    let hosts = Arc::new(Hosts::parse(&arguments.hosts)?.secured(&arguments.access)?);
    let sessions = arguments.sessions.map_or(Ok(scenario.sessions), usize::try_from)?;
    if arguments.sessions.is_some_and(|count| !(1..=CONNECTIONS_LIMIT).contains(&count))
        && scenario.sessions > 0
    {
        bail!("--sessions must be between 1 and {CONNECTIONS_LIMIT}");
    }
    let reported_sessions = if matches!(scenario.kind, Kind::Runs(_)) { 0 } else { sessions };
    let mut outcome = ScenarioOutcome::new(scenario.name, scenario.about, reported_sessions);
    if let Kind::Runs(runs) = scenario.kind {
        for (label, line) in runs {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let line = &line.replace(&format!("-c {} ", scenario.sessions), &format!("-c {sessions} "));
            let line = &arguments.znodes.map_or(line.clone(), |count| with_znodes(line, count));
            watcher.step(&format!("{label}: loadgen {line}"));
            outcome.add_run(label, plain_run(line, arguments, stop, watcher)?);
        }
        outcome.interrupted = stop.load(Ordering::Relaxed);
        return Ok(outcome);
    }
    if sessions < 2 {
        bail!("--sessions is at least 2 here");
    }
    let root = format!("{}/loadgen-{}", hosts.chroot, scenario.name);
    let mut client = run::connect_any(&hosts, SESSION_TIMEOUT_MS)?;
    layout::remove_root(&mut client, &root)?;
    layout::ensure_root(&mut client, &root)?;
    let nodes = format!("{root}/nodes");
    client.ensure_node(&nodes)?;
    let scenario_run =
        ScenarioRun { hosts, claimed_root: root.clone(), root: nodes, sessions, arguments, stop };
    let done = match scenario.kind {
        Kind::FanOut(watched, rereads) => scenario_run.fan_out(watched, rereads, &mut outcome),
        Kind::Recipe(contenders) => scenario_run.recipe(contenders, &mut client, &mut outcome),
        Kind::ReconnectStorm => scenario_run.reconnect(&mut outcome),
        Kind::ExpiryStorm => scenario_run.expiry(&mut outcome, watcher),
        Kind::Runs(_) => Ok(()),
    };
    // Delete the znodes also if the scenario has failed or was interrupted.
    let removed = run::connect_any(&scenario_run.hosts, SESSION_TIMEOUT_MS)
        .and_then(|mut client| layout::remove_root(&mut client, &root).map(|()| client.close()));
    done?;
    if let Err(error) = removed {
        outcome.add_failures([format!("the nodes of the scenario are left on the server: {error:#}")]);
    }
    outcome.interrupted = stop.load(Ordering::Relaxed);
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Invocation;
    use clap::Parser;

    /// A preset that does not parse would be found by a user.
    #[test]
    fn every_published_run_is_a_valid_command_line() {
        for scenario in SCENARIOS {
            if let Kind::Runs(runs) = scenario.kind {
                for (label, line) in runs {
                    let words = std::iter::once("loadgen").chain(line.split(' '));
                    let parsed = Invocation::try_parse_from(words);
                    let settings = parsed.unwrap_or_else(|error| panic!("{label}: {error}")).run.settings();
                    settings.unwrap_or_else(|error| panic!("{label}: {error}"));
                }
            }
            assert!(find(scenario.name).is_ok());
        }
        assert!(find("latency").unwrap_err().to_string().contains("atc10"));
    }
}
