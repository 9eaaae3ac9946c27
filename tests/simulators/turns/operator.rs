//! A client that repeatedly changes the membership, and the checks that all servers agree on it.

use super::{
    network::id_of,
    session::{Answer, Heard, Session},
    world::World,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use zkfast::internals::MembersListener;
use zkfast_wire::{
    Ensemble, ErrorCode, Request, Zxid,
    request::{PathWatch, ReconfigRequest},
};
use zkfast_zab::Quorum;

/// A server's line.
pub fn line(server: usize, port: u16, role: &str) -> String {
    format!("server.{id}=s{id}:{port}:3888:{role};2181", id = id_of(server))
}

/// The configurations that servers have stored, by version.
#[derive(Clone, Default)]
pub struct Configurations {
    committed: Arc<Mutex<BTreeMap<i64, Ensemble>>>,
    pending: Arc<Mutex<BTreeMap<i64, Ensemble>>>,
}

impl Configurations {
    fn with<T>(&self, act: impl FnOnce(&mut BTreeMap<i64, Ensemble>) -> T) -> T {
        act(&mut self.committed.lock().expect("one thread"))
    }

    /// For a server's pipeline.
    pub fn listener(&self) -> MembersListener {
        let all = self.clone();
        Box::new(move |stored| {
            all.note(&stored.committed);
            let pending = stored.pending.clone().map(|pending| (pending.version, pending));
            all.pending.lock().expect("one thread").extend(pending);
        })
    }

    /// The configurations that may yet be committed.
    pub fn undecided(&self) -> Vec<Ensemble> {
        let last = self.with(|all| all.keys().next_back().copied().unwrap_or(0));
        self.pending.lock().expect("one thread").range(last + 1..).map(|(_, next)| next.clone()).collect()
    }

    /// The configurations of which a leader may need a quorum. The survivors may not know that the last one is committed.
    pub fn at_stake(&self) -> Vec<Ensemble> {
        self.with(|all| all.values().rev().take(2).cloned().collect::<Vec<_>>())
            .into_iter()
            .chain(self.undecided())
            .collect()
    }

    fn note(&self, committed: &Ensemble) {
        if committed.version != 0 {
            let known =
                self.with(|all| all.entry(committed.version).or_insert_with(|| committed.clone()).clone());
            assert_eq!(&known, committed, "two configurations have one version");
        }
    }

    /// Whether these servers are a quorum of the members before `zxid`, and of those that it makes. `None` where members are fixed.
    pub fn is_quorum(&self, zxid: Zxid, has: impl Fn(usize) -> bool) -> Option<bool> {
        self.with(|all| {
            let in_force = all.range(..zxid.0).next_back()?.1;
            let is_met = |members| {
                Quorum::new(members).expect("it was committed").is_met_by(|id| has(id.0 as usize - 1))
            };
            Some(is_met(in_force) && all.get(&zxid.0).is_none_or(is_met))
        })
    }
}

#[derive(Debug)]
enum Asked {
    Members,
    /// With the version that it names.
    Change(i64),
}

pub struct Operator {
    session: Session<Asked>,
    /// The newest that it was shown, in this session.
    version: i64,
    pub changes: u64,
}

impl Operator {
    pub fn new(timeout_ms: u64) -> Self {
        Self { session: Session::new(timeout_ms), version: 0, changes: 0 }
    }

    pub fn hear(&mut self, world: &mut World) {
        for heard in self.session.hear(world) {
            match heard {
                Heard::Answer(asked, answer) => self.answered(world, &asked, &answer),
                Heard::Connected { .. } | Heard::Lost | Heard::Ended | Heard::Event => {}
            }
        }
    }

    fn answered(&mut self, world: &World, asked: &Asked, answer: &Answer) {
        if answer.code != ErrorCode::OK {
            let expected = [
                ErrorCode::NEW_CONFIG_NO_QUORUM,
                ErrorCode::RECONFIG_IN_PROGRESS,
                ErrorCode::BAD_VERSION,
                ErrorCode::SESSION_EXPIRED,
            ];
            let is_expected =
                expected.contains(&answer.code) || world.was_full && answer.code == ErrorCode::SYSTEM_ERROR;
            return assert!(is_expected && matches!(asked, Asked::Change(_)), "{asked:?}: {}", answer.code);
        }
        let shown = Ensemble::parse(str::from_utf8(&answer.data).expect("text")).expect("a configuration");
        assert_eq!(answer.stat.map(|stat| stat.mzxid), Some(Zxid(shown.version)));
        world.configurations.note(&shown);
        let is_change = Zxid(self.version).counter() != 0;
        assert!(
            shown.version >= self.version || !is_change,
            "members of {:x} after {:x}",
            shown.version,
            self.version
        );
        if let Asked::Change(named) = *asked {
            assert!(shown.version > self.version, "a change to {:x} after {:x}", shown.version, self.version);
            let before = world
                .configurations
                .with(|all| all.range(..shown.version).next_back().map(|(version, _)| *version));
            assert!(named == -1 || before == Some(named), "a change of {named:x} is made to {before:x?}");
            self.changes += 1;
        }
        self.version = shown.version;
    }

    /// Requests a random membership, and sometimes two changes at once.
    pub fn act(&mut self, world: &mut World) {
        if !self.session.is_connected(world.now_ms) || self.session.outstanding() > 1 {
            return;
        }
        if world.chance(4) {
            let read = Request::GetData(PathWatch { path: "/zookeeper/config".into(), watch: true });
            return self.session.ask(world, &read, Asked::Members);
        }
        // Where a machine stays broken, or clients must notice nothing, the ensemble must be able to do without any one server.
        let (is_careful, servers) =
            (world.plan.is_calm || world.plan.lasting.is_some(), world.plan.shape.servers);
        let roles: Vec<Option<&str>> = (0..servers)
            .map(|_| match world.random.below(6) {
                0 => None,
                1 if world.plan.lasting.is_none() => Some("observer"),
                _ => Some("participant"),
            })
            .collect();
        if roles.iter().filter(|role| **role == Some("participant")).count() < if is_careful { 3 } else { 1 }
        {
            return;
        }
        let mut line_of =
            |server: usize| Some(line(server, 2888 + u16::from(world.chance(8)), roles[server]?));
        let lines: Vec<String> = (0..servers).filter_map(&mut line_of).collect();
        let leaving: Vec<String> = (0..servers)
            .filter(|server| roles[*server].is_none())
            .map(|server| id_of(server).to_string())
            .collect();
        let config_id = if world.chance(2) { self.version } else { -1 };
        let (lines, leaving) = (Some(lines.join(",").into()), Some(leaving.join(",").into()));
        let request = match world.chance(2) {
            true => ReconfigRequest { joining: None, leaving: None, members: lines, config_id },
            false => ReconfigRequest { joining: lines, leaving, members: None, config_id },
        };
        self.session.ask(world, &Request::Reconfig(request), Asked::Change(config_id));
    }
}
