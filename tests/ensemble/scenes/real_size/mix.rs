//! The generator: rounds of creates, sets, ACLs, deletes, watches and stalled backups, chosen by a seed.
//!
//! A write may be refused before the tree is full, and a connection may be closed, only while a server is
//! above 70 % of its limit.

use super::{
    peak::Peak,
    requests::{Closed, acl_of, call, reply, send, set_acls, stalled_backup},
    session::Session,
};
use crate::scenes::{MIB, QUOTA_EXCEEDED, is_full, probe::anonymous_bytes};
use std::{
    net::TcpStream,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};
use support::{Dice, Server, await_ok, client, variable};
use zkfast_wire::{Acl, OpCode};

const VALUE_BYTES_MAX: usize = 1_000_000;

/// In one round, at full size.
const CREATES_MAX: usize = 500_000;

pub fn shuffled(dice: &mut Dice, numbers: &[usize]) -> Vec<usize> {
    let mut numbers = numbers.to_vec();
    (1..numbers.len()).rev().for_each(|last| numbers.swap(last, dice.below(last + 1)));
    numbers
}

fn metric(server: &Server, name: &str) -> Result<u64, Closed> {
    Ok(server.monitor(name).ok_or(Closed)?.parse().expect("a number"))
}

/// The znodes `/ID/NUMBER` that one round has created.
struct Group {
    id: usize,
    /// The digits of a name.
    width: usize,
    numbers: Vec<usize>,
    /// The session of ephemerals.
    owner: Option<Session>,
}

fn path(id: usize, width: usize, number: usize) -> String {
    format!("/{id}/{number:0width$}")
}

impl Group {
    fn path(&self, number: usize) -> String {
        path(self.id, self.width, number)
    }
}

/// The lengths of a group's values: all the same, or any up to the largest.
#[derive(Clone, Copy, Debug)]
struct Lengths {
    largest: usize,
    is_fixed: bool,
}

impl Lengths {
    fn draw(dice: &mut Dice) -> Self {
        let scale = [100, 1000, 4000, 30_000, 200_000, VALUE_BYTES_MAX][dice.below(6)];
        Self { largest: dice.below(scale + 1), is_fixed: dice.one_in(2) }
    }

    fn next(self, dice: &mut Dice) -> usize {
        if self.is_fixed { self.largest } else { dice.below(self.largest + 1) }
    }
}

/// What the servers have done to clients near the limit.
#[derive(Debug, Default)]
struct Harm {
    early_refusals: usize,
    closed_watchers: usize,
    closed_others: usize,
}

/// The clients and readers of the generator.
pub struct Mix {
    dice: Dice,
    limit_mib: u64,
    peak: Arc<Peak>,
    /// The peak of the round before. A follower that fell behind then loses its clients only later.
    earlier_bytes: u64,
    /// Incompressible, so that a compressed snapshot is slow.
    value: Vec<u8>,
    writer: Session,
    groups: Vec<Group>,
    watchers: Vec<Session>,
    backups: Vec<TcpStream>,
    round: usize,
    harm: Harm,
}

impl Mix {
    /// The writer connects to `server`.
    pub fn new(mut dice: Dice, limit_mib: u64, peak: Arc<Peak>, server: &Server) -> Self {
        let mut value = vec![0; VALUE_BYTES_MAX];
        dice.fill(&mut value);
        let writer = Session::open(server).expect("a session");
        let (earlier_bytes, groups, watchers, backups, round, harm) = Default::default();
        Self { dice, limit_mib, peak, earlier_bytes, value, writer, groups, watchers, backups, round, harm }
    }

    /// Plays all rounds. `disturb` acts on the learners before each, and returns the server and AdminServer
    /// that the round's new clients use.
    pub fn play<T>(
        mut self,
        servers: &mut T,
        mut disturb: impl for<'a> FnMut(&'a mut T, &mut Dice) -> (&'a Server, u16),
    ) {
        let (begun, seconds) = (Instant::now(), variable("ZKFAST_MEMORY_SECONDS"));
        // A round draws a number for each znode, and how many fit varies from run to run.
        let mut seeds = Dice::new(self.dice.next());
        while seconds.map_or(self.round < 20, |seconds| begun.elapsed().as_secs() < seconds) {
            self.round += 1;
            self.dice = Dice::new(seeds.next());
            let (server, admin_port) = disturb(servers, &mut self.dice);
            let outcome = self.act(server, admin_port).and_then(|action| self.touch_all().map(|()| action));
            let action = outcome.as_deref().unwrap_or("a connection is closed");
            let what = format!("seed {}, round {}, {action}", Dice::seed(), self.round);
            let recent_mib = self.peak.recent_bytes.load(Relaxed) / MIB;
            println!("{what}: {recent_mib} MiB at most, after {} s", begun.elapsed().as_secs());
            self.peak.assert_below(self.limit_mib, &what);
            if outcome.is_err() {
                assert!(self.peak.are_all_running(), "{what}: a server has ended");
                self.assert_near_limit("a connection is closed");
                self.harm.closed_others += 1;
                await_ok("the clients are back", || self.recover());
            }
            self.earlier_bytes = self.peak.recent_bytes.swap(anonymous_bytes(server.pid()), Relaxed);
        }
        let percent = self.peak.kib().into_iter().fold(0, u64::max) * 100 / (self.limit_mib << 10);
        let Harm { early_refusals, closed_watchers, closed_others } = self.harm;
        println!(
            "{} rounds: a peak of {percent} %, {early_refusals} early refusals, {closed_watchers} closed \
             watchers, {closed_others} other disconnections",
            self.round
        );
        assert!(percent >= 60, "the load is too small: {percent} %");
    }

    /// Resumes the sessions, and reads which znodes exist.
    fn recover(&mut self) -> Result<(), Closed> {
        self.groups.iter().filter_map(|group| group.owner.as_ref()).for_each(Session::resume);
        self.writer.resume();
        let writer = &mut self.writer.client();
        call(writer, OpCode::Sync, &client::path_alone("/"))?.expect("a sync");
        let exists = |path: &str| client::path_watch(path, false);
        for index in (0..self.groups.len()).rev() {
            let group = &mut self.groups[index];
            let Ok(root) = call(writer, OpCode::GetData, &exists(&format!("/{}", group.id)))? else {
                self.groups.swap_remove(index);
                continue;
            };
            // A list of the children may not fit into the server's memory.
            let (count, mut numbers) = (client::data_and_stat(&root).1.num_children as usize, Vec::new());
            for first in (0..CREATES_MAX).step_by(1000) {
                if numbers.len() == count {
                    break;
                }
                (first..first + 1000)
                    .for_each(|at| _ = writer.submit(OpCode::Exists, &exists(&group.path(at))));
                for number in first..first + 1000 {
                    numbers.extend(reply(writer)?.map(|_| number));
                }
            }
            group.numbers = numbers;
        }
        Ok(())
    }

    /// Returns what it has done.
    fn act(&mut self, server: &Server, admin_port: u16) -> Result<String, Closed> {
        let has_room =
            metric(server, "zk_memory_tree_bytes")? < metric(server, "zk_memory_tree_limit_bytes")? / 2;
        if self.groups.is_empty() || has_room && !self.dice.one_in(4) {
            return self.fill(server);
        }
        // The larger of two, because most groups are remnants.
        let [one, other] = [(); 2].map(|()| self.dice.below(self.groups.len()));
        let index =
            if self.groups[one].numbers.len() > self.groups[other].numbers.len() { one } else { other };
        // Each round touches the sessions of all groups.
        match if self.groups.len() > 12 { 8 } else { self.dice.below(12) } {
            0 | 1 => self.fill(server),
            2..=4 => self.resize(index, server),
            5 => self.change_acls(index, server),
            6 | 7 => self.thin_out(index),
            8 => self.remove(one),
            9 => self.watch(server),
            _ => {
                self.backups.truncate(self.dice.below(2));
                let percent = self.dice.below(100) as u64;
                let bytes = metric(server, "zk_approximate_data_size")? * percent / 100;
                self.backups.push(stalled_backup(admin_port, bytes)?);
                Ok(format!("a backup stalls at {percent} %; {}", self.resize(index, server)?))
            }
        }
    }

    fn fill(&mut self, server: &Server) -> Result<String, Closed> {
        let (dice, id) = (&mut self.dice, self.round);
        let (lengths, width) = (Lengths::draw(dice), [1, 20, 200][dice.below(3)]);
        let (entries, sharers) = ([0, 0, 1, 5, 20][dice.below(5)], [1, 1, 2, 1000][dice.below(4)]);
        let owner = dice.one_in(4).then(|| Session::open(server)).transpose()?;
        let flags = owner.is_some().into();
        let group = self.groups.push_mut(Group { id, width, numbers: Vec::new(), owner });
        let session = group.owner.as_ref().unwrap_or(&self.writer);
        let root = client::create(&format!("/{id}"), None, &[Acl::OPEN], 0);
        let created = call(&mut session.client(), OpCode::Create, &root)?;
        if let Err(code) = created {
            assert_eq!(code, QUOTA_EXCEEDED);
            self.groups.pop();
            self.note_refusal(server)?;
            return self.thin_out(id % self.groups.len());
        }
        let create = |number: usize| {
            let acl = acl_of(&format!("{id}-{}", number / sharers), entries);
            let value = &self.value[..lengths.next(dice)];
            (number, (OpCode::Create, client::create(&path(id, width, number), Some(value), &acl, flags)))
        };
        let count = if is_full() { CREATES_MAX } else { CREATES_MAX / 10 };
        let (numbers, is_complete) = send(&mut session.client(), (0..count).map(create))?;
        let what = format!(
            "{} creates, {lengths:?}, names of {width}, flags {flags}, ACLs of {entries} for {sharers}",
            numbers.len()
        );
        group.numbers = numbers;
        if !is_complete {
            self.note_refusal(server)?;
        }
        Ok(what)
    }

    /// Sets each znode once, in random order. Mostly the values shrink a little, so that none is refused.
    fn resize(&mut self, index: usize, server: &Server) -> Result<String, Closed> {
        let (dice, group, writer) = (&mut self.dice, &self.groups[index], &self.writer);
        let Some(first) = group.numbers.first() else { return Ok("an empty group".to_owned()) };
        let body =
            call(&mut writer.client(), OpCode::GetData, &client::path_watch(&group.path(*first), false))?;
        let length = client::data_and_stat(&body.expect("a znode")).1.data_length as usize;
        let lengths = match dice.one_in(3) {
            true => Lengths::draw(dice),
            false => Lengths { largest: length * (50 + dice.below(51)) / 100, is_fixed: true },
        };
        let sets = shuffled(dice, &group.numbers).into_iter().map(|number| {
            let value = &self.value[..lengths.next(dice)];
            (number, (OpCode::SetData, client::set(&group.path(number), Some(value), -1)))
        });
        let (numbers, is_complete) = send(&mut writer.client(), sets)?;
        if !is_complete {
            self.note_refusal(server)?;
        }
        Ok(format!("{} sets, {lengths:?}", numbers.len()))
    }

    fn change_acls(&mut self, index: usize, server: &Server) -> Result<String, Closed> {
        let (entries, group) = (self.dice.below(8), &self.groups[index]);
        let changes = shuffled(&mut self.dice, &group.numbers)
            .into_iter()
            .map(|number| (group.path(number), acl_of(&format!("{}-{number}", self.round), entries)));
        let is_complete = set_acls(&mut self.writer.client(), changes)?;
        if !is_complete {
            self.note_refusal(server)?;
        }
        Ok(format!("ACLs of {entries}"))
    }

    fn thin_out(&mut self, index: usize) -> Result<String, Closed> {
        let percent = [30, 50, 80, 95, 99][self.dice.below(5)];
        self.delete(index, percent)?;
        Ok(format!("{percent} % are deleted"))
    }

    fn delete(&mut self, index: usize, percent: usize) -> Result<(), Closed> {
        let group = &mut self.groups[index];
        let doomed = Vec::from_iter(group.numbers.extract_if(.., |_| self.dice.below(100) < percent));
        let delete = |number| (number, (OpCode::Delete, client::path_version(&group.path(number), -1)));
        assert!(send(&mut self.writer.client(), doomed.into_iter().map(delete))?.1, "a delete is refused");
        Ok(())
    }

    fn remove(&mut self, index: usize) -> Result<String, Closed> {
        // If the connection is closed first, nobody knows whether the session has ended. So it is left alone.
        let root = match self.groups[index].owner.is_some() {
            true => {
                let group = self.groups.swap_remove(index);
                let owner = group.owner.as_ref().expect("an owner");
                call(&mut owner.client(), OpCode::CloseSession, &[])?.expect("a session");
                group.id
            }
            false => {
                self.delete(index, 100)?;
                self.groups.swap_remove(index).id
            }
        };
        let body = client::path_version(&format!("/{root}"), -1);
        call(&mut self.writer.client(), OpCode::Delete, &body)?.expect("an empty group");
        Ok("a group is removed".to_owned())
    }

    /// A new client sets watches of up to 30 % of the limit.
    fn watch(&mut self, server: &Server) -> Result<String, Closed> {
        self.watchers.truncate(self.dice.below(3));
        let (width, percent) = ([100, 1000][self.dice.below(2)], 1 + self.dice.below(30));
        let watcher = &mut self.watchers.push_mut(Session::open(server)?).client();
        for first in (0..(self.limit_mib * MIB) as usize * percent / 100 / (width + 80)).step_by(100) {
            for number in first..first + 100 {
                let path = format!("/{}-{number:0width$}", self.round);
                watcher.submit(OpCode::Exists, &client::path_watch(&path, true));
            }
            if (0..100).any(|_| reply(watcher).is_err()) {
                break;
            }
        }
        Ok(format!("watches of {percent} %"))
    }

    fn touch_all(&mut self) -> Result<(), Closed> {
        let closed = self.watchers.extract_if(.., |watcher| watcher.touch().is_err()).count();
        if closed > 0 {
            self.assert_near_limit("a watcher is closed");
            self.harm.closed_watchers += closed;
        }
        self.groups.iter().filter_map(|group| group.owner.as_ref()).try_for_each(Session::touch)?;
        // The writer's server may not have applied the writes of another session yet.
        call(&mut self.writer.client(), OpCode::Sync, &client::path_alone("/")).map(drop)
    }

    fn note_refusal(&mut self, server: &Server) -> Result<(), Closed> {
        // The tree's share of these limits is at least 60 %, and writes in flight may have shrunk the tree.
        if metric(server, "zk_memory_tree_bytes")? < self.limit_mib * MIB * 55 / 100 {
            self.assert_near_limit("a write is refused");
            self.harm.early_refusals += 1;
        }
        Ok(())
    }

    fn assert_near_limit(&self, what: &str) {
        let percent =
            self.peak.recent_bytes.load(Relaxed).max(self.earlier_bytes) * 100 / (self.limit_mib * MIB);
        assert!(percent >= 70, "seed {}, round {}: {what} at {percent} %", Dice::seed(), self.round);
    }
}
