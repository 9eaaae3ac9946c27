//! One run: servers, client cores and clients take turns in the order that the seed decides, until all
//! clients have ended.

use super::{
    client::{Client, Surroundings},
    oracle,
    plan::Plan,
};
use crate::{
    simulated::disk::Random,
    turns::{
        network::Network,
        operator::Configurations,
        server::{HostConfig, Server, SocketCores},
        store::{self, Disks, Room},
        story,
    },
};
use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, rc::Rc, sync::Arc, time::Duration};
use zkfast::internals::{ClientCore, ClientInbox};
use zkfast_mutation::{Mutation, client_core};
use zkfast_runtime::runtime::inquiry::{Inquiry, LocalConnection};
use zkfast_storage::{DataDirs, history::LogReader};
use zkfast_wire::Zxid;

/// How often connections waited, by reason.
pub type WaitCounts = BTreeMap<String, u64>;

/// The calendar begins later than the clocks of the servers.
const BEGIN_MS: u64 = 1_000_000;

const ROUNDS_MAX: usize = 100_000;

/// After so many rounds in which no client had anything new, time passes faster, so that timeouts come soon.
const QUIET_ROUNDS: usize = 200;

/// The pipelines, disks and links. They also run in the middle of a client core's turn.
struct Servers {
    all: Vec<Server>,
    network: Rc<RefCell<Network>>,
    random: Random,
    disk_turns: u64,
    now_ms: u64,
}

impl Servers {
    /// Gives each part of each server one chance to run.
    fn step(&mut self) {
        for (index, server) in self.all.iter_mut().enumerate() {
            story::note(self.now_ms, index);
            if server.is_helper_awake() {
                server.help_log(Room::Plenty);
            }
            if server.is_writing() && self.random.pick(self.disk_turns) == 0 {
                server.complete_write(&mut self.random);
            }
            let is_awake = server.is_pipeline_awake() || self.network.borrow().has_news(index);
            if is_awake && self.random.pick(4) > 0 {
                assert!(server.take_pipeline_turn());
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        self.all.iter().for_each(|server| server.pass(Duration::from_millis(ms)));
        let mut network = self.network.borrow_mut();
        network.now_ms = self.now_ms;
        network.tend();
    }

    /// Usually does nothing, and sometimes enough to commit a write.
    fn interleave(&mut self) {
        let steps = [0, 0, 1, 8][self.random.pick(4) as usize];
        (0..steps).for_each(|_| self.step());
    }
}

struct World {
    servers: Rc<RefCell<Servers>>,
    /// Those of the first server, then of the second, and so on.
    cores: Vec<(ClientCore, ClientInbox)>,
    dirs: Vec<DataDirs>,
    random: Random,
    _disks: Disks,
}

impl Drop for World {
    fn drop(&mut self) {
        client_core::set_other_threads(None);
    }
}

impl World {
    /// Starts the servers, and runs them until all serve.
    fn start(plan: &Plan) -> Self {
        let (mut random, disks) = (Random::new(!plan.seed), Disks::new());
        let network = Rc::new(RefCell::new(Network::new(plan.shape.servers, random.next())));
        let dirs = Vec::from_iter((0..plan.shape.servers).map(|index| disks.directories(index)));
        let (host, configurations, mut parts) =
            (HostConfig::default(), Configurations::default(), SocketCores::default());
        let start = |(index, dirs): (usize, &DataDirs)| {
            let config = (plan.shape, &host);
            Server::start(index, config, dirs.clone(), &network, &configurations, BEGIN_MS, Some(&mut parts))
        };
        let all = Vec::from_iter(dirs.iter().enumerate().map(start));
        all.iter().for_each(|server| server.set_reading_ns(100));
        let cores = parts.0.into_iter().map(|(mut setup, bell)| {
            plan.configure(&mut setup.config);
            let inbox = ClientInbox::default();
            (ClientCore::new(setup, inbox.clone(), bell).expect("free descriptors"), inbox)
        });
        let (disk_turns, own_random) = (plan.disk_turns, Random::new(random.next()));
        let servers =
            Rc::new(RefCell::new(Servers { all, network, random: own_random, disk_turns, now_ms: BEGIN_MS }));
        let others = Rc::clone(&servers);
        client_core::set_other_threads(Some(Box::new(move || others.borrow_mut().interleave())));
        let mut world = Self { servers, cores: cores.collect(), dirs, random, _disks: disks };
        let is_serving = |world: &Self| world.servers.borrow().all.iter().all(Server::is_serving);
        let rounds = (0..ROUNDS_MAX).take_while(|_| {
            world.round(10);
            !is_serving(&world)
        });
        assert!(rounds.count() < ROUNDS_MAX, "the servers elect no leader");
        // The cores learn that they serve, and the leases begin.
        (0..20).for_each(|_| world.round(10));
        world
    }

    fn round(&mut self, ms: u64) {
        self.servers.borrow_mut().pass(ms);
        self.servers.borrow_mut().step();
        for (core, _) in &mut self.cores {
            for _ in 0..self.random.pick(3) {
                core.turn(Duration::ZERO, || true);
            }
        }
    }

    fn connect(&mut self, plan: &Plan) -> Vec<Client> {
        let connect = |own| {
            let (client, socket) = Client::new(plan, own, &mut self.random);
            let peer = SocketAddr::from(([127, 0, 0, 1], 4000));
            let connection = Arc::new(LocalConnection { socket, peer, subject: None, is_operator: false });
            let (_, inbox) = &self.cores[own.server * plan.shape.cores + own.core];
            assert!(inbox.inquire(&Inquiry::Connection(connection)));
            client
        };
        plan.clients.iter().map(connect).collect()
    }

    fn serve(&mut self, plan: &Plan, clients: &mut [Client]) {
        let mut around = Surroundings { now_ms: 0, newest_seen: Zxid::ZERO, open_clients: clients.len() };
        let (mut progress, mut quiet_rounds) = (0, 0);
        for _ in 0..ROUNDS_MAX {
            for client in clients.iter_mut() {
                client.step(&mut around);
            }
            around.open_clients = clients.iter().filter(|client| client.is_open()).count();
            if around.open_clients == 0 {
                return;
            }
            let before = std::mem::replace(&mut progress, clients.iter().map(Client::progress).sum());
            quiet_rounds = if progress == before { quiet_rounds + 1 } else { 0 };
            // A rate limit needs time to pass.
            let ms_max = plan.round_ms_max.max(if plan.requests_per_second.is_some() { 10 } else { 0 });
            let ms = if quiet_rounds > QUIET_ROUNDS { 40 } else { self.random.pick(ms_max + 1) };
            around.now_ms += ms;
            self.round(ms);
        }
        panic!("some requests are never answered");
    }

    /// The records of the longest log.
    fn history(&self) -> Vec<Vec<u8>> {
        let servers = self.servers.borrow();
        let logs = servers.all.iter().map(Server::durable).zip(&self.dirs);
        let (last, dirs) = logs.max_by_key(|(last, _)| *last).expect("a server");
        store::lay_down(&dirs.logs, &store::mount(&dirs.logs).disk.contents());
        let mut log = LogReader::new(dirs, Zxid::ZERO, last).expect("files of ours");
        std::iter::from_fn(|| Some(log.next_record().expect("a whole log")?.1.to_vec())).collect()
    }

    fn waits(&self) -> WaitCounts {
        let mut counts = WaitCounts::new();
        for metrics in self.servers.borrow().all.iter().map(Server::metrics) {
            for (name, count) in metrics.lines().filter_map(|line| line.split_once("_client_waits\t")) {
                let name = name.trim_start_matches("zk_").to_owned();
                *counts.entry(name).or_default() += count.parse::<u64>().expect("a number");
            }
        }
        counts
    }
}

/// Runs a plan, and panics if a promise was broken.
pub fn run(plan: &Plan) -> WaitCounts {
    Mutation::choose(None);
    plan.apply();
    let mut world = World::start(plan);
    let mut clients = world.connect(plan);
    world.serve(plan, &mut clients);
    oracle::check(&clients, world.history());
    world.waits()
}
