//! The ensemble, the actions that can happen to it, and its deterministic run between two actions.

use super::{
    disk::{Damage, Write},
    network::{Id, Message, Network, SERVERS, others},
    safety::{Check, Finding, Promises},
    server::{INIT_LIMIT_MS, Server},
};
use std::hash::{DefaultHasher, Hash, Hasher};
use zkfast_wire::{Epoch, Zxid};
use zkfast_zab::{Condition, Event, Node, Role};

/// Time passes only while no message can be delivered, and then by this much.
const TICK_MS: u64 = 100;

/// A run rests after this time even if roles still change, as they do while a leader is visible but unreachable.
const RUN_MS_MAX: u64 = 3000;

/// An election and two synchronisations take about 100 messages.
const MESSAGES_PER_TICK_MAX: u32 = 5000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// This leader proposes a write.
    Write(Id),
    /// The leader proposes a write, which this follower applies wrongly.
    Misapply(Id),
    HandOver(Id),
    Crash(Id),
    /// The server starts, after a crash if it runs.
    Start(Id),
    /// The same with damaged files.
    StartWith(Id, Damage),
    AcceptLoss(Id),
    /// The connections between two servers break, and the messages in flight are lost.
    Cut(Id, Id),
    /// Messages from the first server to the second wait, and no connection closes.
    Stall(Id, Id),
    /// The same for all messages to and from this server.
    Isolate(Id),
    Heal,
    /// All other channels overtake the channel of the next message.
    Delay,
}

impl Action {
    /// Whether this action is tried directly after a step of `server`.
    pub fn concerns(self, server: Id) -> bool {
        match self {
            Self::Write(id)
            | Self::Misapply(id)
            | Self::HandOver(id)
            | Self::Crash(id)
            | Self::Start(id)
            | Self::StartWith(id, _)
            | Self::AcceptLoss(id)
            | Self::Stall(_, id)
            | Self::Isolate(id) => id == server,
            Self::Cut(one, other) => one == server || other == server,
            Self::Heal | Self::Delay => true,
        }
    }
}

#[derive(Clone, Debug)]
pub struct World {
    pub servers: [Server; SERVERS.len()],
    pub network: Network,
    pub votes_empty: bool,
    pub now_ms: u64,
    /// The events delivered so far.
    pub step_count: u64,
    /// The actions so far, each with the `step_count` at which it happened.
    pub trace: Vec<(u64, Action)>,
    /// Print each step.
    pub is_verbose: bool,
    /// The highest zxid that was proposed.
    pub proposed: Zxid,
    /// A leader was elected with the vote of a server whose loss an operator had accepted.
    pub was_forced: bool,
    promises: Promises,
    elected_after: [u64; SERVERS.len()],
    /// The established epochs, as long as a majority of the disks was never lost at once.
    epochs: Vec<Epoch>,
    /// Whether each server, in an election since its start, has received a vote from a server that is not empty.
    has_met_data: [bool; SERVERS.len()],
    write_count: u8,
    flaw_count: u8,
    acted_ms: u64,
    changed_ms: u64,
    ticked_at_step: u64,
}

impl World {
    /// Empty servers, all stopped.
    pub fn new() -> Self {
        Self {
            servers: SERVERS.map(Server::new),
            network: Network::default(),
            votes_empty: true,
            now_ms: 0,
            step_count: 0,
            trace: Vec::new(),
            is_verbose: false,
            proposed: Zxid::ZERO,
            was_forced: false,
            promises: Promises::default(),
            elected_after: Default::default(),
            epochs: Vec::new(),
            has_met_data: Default::default(),
            write_count: 0,
            flaw_count: 0,
            acted_ms: 0,
            changed_ms: 0,
            ticked_at_step: 0,
        }
    }

    pub fn server(&self, id: Id) -> &Server {
        &self.servers[id - 1]
    }

    pub fn running(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| server.node.is_some())
    }

    /// A leader that takes writes.
    pub fn writer(&self) -> Option<Id> {
        SERVERS.into_iter().find(|id| self.allows(Action::Write(*id)))
    }

    pub fn starts_stopped_server(&self, action: Action) -> bool {
        matches!(action, Action::Start(id) | Action::StartWith(id, _) if self.server(id).node.is_none())
    }

    pub fn allows(&self, action: Action) -> bool {
        let node = |id| self.server(id).node.as_ref();
        match action {
            Action::Write(id) => node(id).and_then(Node::next_zxid).is_some(),
            Action::Misapply(id) => {
                self.server(id).follows() && self.server(id).disk.data.flaw == 0 && self.writer().is_some()
            }
            Action::HandOver(id) => node(id).is_some_and(|node| node.leader().can_hand_over()),
            Action::Crash(id) => node(id).is_some(),
            Action::Start(_) => true,
            Action::StartWith(id, damage) => self.server(id).disk.can_suffer(damage),
            Action::AcceptLoss(id) => {
                let disk = &self.server(id).disk;
                disk.health.is_some_and(|health| !health.condition.is_intact()) && !disk.is_loss_accepted
            }
            Action::Cut(one, other) => !self.network.cut.has(one, other),
            Action::Stall(from, to) => !self.network.stalled.has(from, to),
            Action::Isolate(id) => others(id).any(|other| !self.network.stalled.has(id, other)),
            Action::Heal => !self.network.is_healthy(),
            Action::Delay => self.network.can_delay(),
        }
    }

    pub fn act(&mut self, action: Action) {
        assert!(self.allows(action), "{action:?} is possible");
        if self.is_verbose {
            println!("{action:?}");
        }
        self.trace.push((self.step_count, action));
        (self.acted_ms, self.changed_ms) = (self.now_ms, self.now_ms);
        match action {
            Action::Write(id) => self.write(id),
            Action::Misapply(id) => {
                self.flaw_count += 1;
                self.servers[id - 1].next_flaw = Some(self.flaw_count);
                self.write(self.writer().expect("it is allowed"));
            }
            Action::HandOver(id) => {
                self.servers[id - 1].step(Event::HandOver, self.now_ms, &mut self.network)
            }
            Action::Crash(id) => self.crash(id),
            Action::Start(id) => self.restart(id, None),
            Action::StartWith(id, damage) => self.restart(id, Some(damage)),
            Action::AcceptLoss(id) => self.servers[id - 1].disk.is_loss_accepted = true,
            Action::Cut(one, other) => {
                for (from, to) in [(one, other), (other, one)] {
                    self.network.cut.add(from, to);
                    self.network.discard(|message| {
                        (message.from, message.to) == (from, to)
                            && matches!(message.event, Event::Packet { .. } | Event::Notification { .. })
                    });
                }
                self.network.disconnect(one, other);
            }
            Action::Stall(from, to) => self.network.stalled.add(from, to),
            Action::Isolate(id) => others(id).for_each(|other| {
                self.network.stalled.add(id, other);
                self.network.stalled.add(other, id);
            }),
            Action::Heal => {
                self.network.heal();
                SERVERS.into_iter().for_each(|id| self.connect(id));
            }
            Action::Delay => self.network.delay_next(),
        }
    }

    fn write(&mut self, id: Id) {
        let leader = &mut self.servers[id - 1];
        let zxid = leader.node.as_ref().and_then(Node::next_zxid).expect("it leads");
        (self.write_count, self.proposed) = (self.write_count + 1, self.proposed.max(zxid));
        let record = Write { zxid, id: self.write_count, digest: leader.disk.data.flaw }.record();
        leader.step(Event::Submit { zxid, record }, self.now_ms, &mut self.network);
    }

    fn crash(&mut self, id: Id) {
        self.servers[id - 1].crash();
        self.network.crash(id);
        self.has_met_data[id - 1] = false;
    }

    fn restart(&mut self, id: Id, damage: Option<Damage>) {
        self.crash(id);
        if let Some(damage) = damage {
            self.flaw_count += u8::from(matches!(damage, Damage::WrongTree | Damage::HiddenWrongTree));
            self.servers[id - 1].disk.suffer(damage, self.flaw_count);
            self.promises.note_fault(&self.servers);
            if is_majority(self.servers.iter().filter(|server| server.disk.has_lost_files).count()) {
                self.epochs.clear();
            }
        }
        self.servers[id - 1].start(self.votes_empty, self.now_ms, &mut self.network);
        self.connect(id);
    }

    fn connect(&mut self, id: Id) {
        for other in others(id) {
            if self.server(id).node.is_some() && self.server(other).node.is_some() {
                self.network.connect(id, other);
            }
        }
    }

    /// Runs until a server has taken a step other than a heartbeat or an idle tick, and returns that server. `None` at rest.
    pub fn advance(&mut self) -> Result<Option<Id>, Finding> {
        loop {
            let Some(message) = self.network.take() else {
                if self.is_at_rest() {
                    return Ok(None);
                }
                self.tick();
                continue;
            };
            let (id, is_routine) =
                (message.to, message.is_heartbeat() || matches!(message.event, Event::Tick));
            if self.deliver(message, is_routine)? || !is_routine {
                return Ok(Some(id));
            }
        }
    }

    pub fn run_to_rest(&mut self) -> Check {
        while self.advance()?.is_some() {}
        Ok(())
    }

    /// Lets time pass until the next rest.
    pub fn wait(&mut self) -> Check {
        (self.acted_ms, self.changed_ms) = (self.now_ms, self.now_ms);
        self.run_to_rest()
    }

    fn tick(&mut self) {
        (self.now_ms, self.ticked_at_step) = (self.now_ms + TICK_MS, self.step_count);
        for server in self.servers.iter().filter(|server| server.node.is_some()) {
            self.network.post(server.id, server.id, Event::Tick);
        }
    }

    /// Whether the running servers are a majority, and serve under one leader.
    pub fn do_all_serve(&self) -> bool {
        let count = self.running().count();
        let leading = Some(Role::Leading { established: true, synced_followers: count.saturating_sub(1) });
        is_majority(count)
            && self.running().any(|server| server.role() == leading)
            && self.running().filter(|server| server.follows()).count() == count - 1
    }

    fn is_at_rest(&self) -> bool {
        let is_calm = self.network.is_healthy()
            && self.do_all_serve()
            && self.running().all(|server| server.comparison.difference.is_none());
        let quiet_ms = if is_calm { TICK_MS } else { INIT_LIMIT_MS + TICK_MS };
        self.now_ms >= (self.changed_ms + quiet_ms).min(self.acted_ms + RUN_MS_MAX)
    }

    /// Delivers a message and checks the invariants. Returns whether the recipient's role has changed.
    fn deliver(&mut self, message: Message, is_routine: bool) -> Result<bool, Finding> {
        self.step_count += 1;
        if self.step_count > self.ticked_at_step + u64::from(MESSAGES_PER_TICK_MAX) {
            return Err(Finding::MessageLoop);
        }
        if self.is_verbose && !is_routine {
            println!("{} ms, {} to {}: {:?}", self.now_ms, message.from, message.to, message.event);
        }
        let (from, id, is_vote) =
            (message.from, message.to, matches!(message.event, Event::Notification { .. }));
        let before = self.server(id).role();
        if before == Some(Role::Looking) {
            self.elected_after[id - 1] = self.promises.committed_ids();
            self.has_met_data[id - 1] |= is_vote && !self.server(message.from).disk.is_empty();
        }
        let server = &mut self.servers[id - 1];
        let (accepted, was_wrong) = (server.disk.accepted, server.disk.contradicts_log);
        let had_proof = message.data.is_some() && server.disk.disproves_a_leader();
        server.receive(message, self.now_ms, &mut self.network);
        let (after, has_promised) = (server.role(), server.disk.accepted != accepted);
        if server.disk.contradicts_log && server.condition() == Condition::Dissenting {
            return Err(Finding::WrongTreeDissents);
        }
        if server.disk.contradicts_log && !was_wrong {
            self.promises.note_fault(&self.servers);
        }
        if let (true, Some(Role::Following { leader, .. })) = (has_promised, after) {
            self.note_promise([id, leader.0 as Id])?;
        }
        if after != before {
            self.changed_ms = self.now_ms;
            if self.is_verbose {
                println!("    {}", self.server(id));
            }
        }
        if after != before || !is_routine && !is_vote {
            let outcome = self.promises.check(&self.servers, &self.elected_after);
            outcome.map_err(|finding| self.known_limit(finding, [from, id], had_proof).unwrap_or(finding))?;
        }
        if matches!(before, Some(Role::Leading { established: false, .. })) && self.server(id).leads() {
            let epoch = self.server(id).disk.current.expect("a leader has stored it");
            if self.epochs.contains(&epoch) {
                return Err(Finding::TwoLeadersInEpoch);
            }
            self.epochs.push(epoch);
        }
        Ok(after != before)
    }

    /// The limit that explains a finding after a message between these servers. `had_proof`: see `Disk::disproves_a_leader`.
    fn known_limit(&self, finding: Finding, pair: [Id; 2], had_proof: bool) -> Option<Finding> {
        let [sender, recipient] = pair.map(|id| self.server(id));
        let is_copy = recipient.disk.data.flaw != 0 && !sender.disk.contradicts_log;
        match (finding, recipient.condition()) {
            // Only a repair skips the driver's comparison of the two trees, which this model lacks.
            (Finding::LastCopyReplaced, Condition::Wrong) if had_proof => None,
            (Finding::LastCopyReplaced, _) if is_copy => Some(Finding::HiddenFlawSpreads),
            _ => None,
        }
    }

    /// A follower has accepted its leader's epoch.
    fn note_promise(&mut self, pair @ [_, leader]: [Id; 2]) -> Check {
        let disks = pair.map(|id| &self.servers[id - 1].disk);
        if self.server(leader).leads() {
            return Ok(());
        }
        // One consent is enough for all members that wait.
        let is_recovering = pair.iter().any(|id| !self.server(*id).condition().is_intact());
        if is_recovering && self.running().any(|server| server.disk.is_loss_accepted) {
            self.was_forced = true;
            self.promises.note_accepted_loss(&self.servers[leader - 1]);
        } else if self.votes_empty
            && disks.iter().all(|disk| disk.is_empty())
            && disks.iter().any(|disk| disk.has_lost_files)
            && pair.iter().all(|id| !self.has_met_data[id - 1])
            && self.servers.iter().any(|server| !server.disk.is_empty())
        {
            return Err(Finding::SecondEnsemble);
        }
        Ok(())
    }

    /// Worlds at rest with equal fingerprints are explored once.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.servers.iter().for_each(|server| server.fingerprint(&mut hasher));
        self.network.fingerprint(&mut hasher);
        (&self.promises, self.was_forced).hash(&mut hasher);
        hasher.finish()
    }
}

pub const fn is_majority(count: usize) -> bool {
    2 * count > SERVERS.len()
}
