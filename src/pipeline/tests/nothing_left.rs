//! After any history, once the tree is emptied and the server idle, nothing is left waiting to be freed.

use super::fixture::{Fixture, reply_address};
use crate::{
    pipeline::{StopFlag, Work, replication::admission::LARGE_SESSION_EPHEMERALS, store::state::Proposal},
    runtime::clock::ManualTime,
};
use std::time::Duration;
use zkfast_config::MemoryBudget;
use zkfast_tree::{Reader, SnapshotWriter, Tree, TreeConfig};
use zkfast_wire::{
    Acl, Id, OpCode, Perms, Request, SessionId,
    request::{CreateRequest, PathVersion, SetAclRequest, SetDataRequest},
};
use zkfast_zab::Event;

const SESSIONS: std::ops::Range<i64> = 1..4;

static VALUE: [u8; 20_000] = [7; 20_000];

/// A standalone server, with the test as its client core and as a thread that writes snapshots.
struct Server {
    fixture: Fixture,
    time: &'static ManualTime,
    reader: Reader,
    snapshot: Option<SnapshotWriter>,
}

impl Server {
    fn new() -> Self {
        let mut fixture = Fixture::new(0);
        // No session expires.
        let time = fixture.stop_time(10_000_000);
        let owners = &mut fixture.alone().owners;
        owners.store.state.replace(Tree::new(TreeConfig {
            extended_types: true,
            has_digests: true,
            ..TreeConfig::default()
        }));
        owners.context.budget = MemoryBudget::of(64 << 20);
        let reader = owners.store.state.moving_reader();
        Self { fixture, time, reader, snapshot: None }
    }

    fn order(&mut self, session: i64, request: &Request<'_>) {
        for attempt in 0.. {
            if !self.fixture.pipeline.is_paused() {
                break;
            }
            assert!(attempt < 1_000_000, "the pipeline takes no more requests");
            self.commit();
        }
        let owners = &mut self.fixture.pipeline.owners;
        let zxid = owners.store.replication.node().next_zxid().expect("few");
        let proposal =
            Proposal { reply_to: Some(reply_address(1)), ..Proposal::internal(SessionId(session), request) };
        let record = owners.store.prepare(&owners.context, &proposal, zxid);
        owners.store.replication.deliver(&owners.context, Event::Submit { zxid, record });
        self.fixture.pipeline.finish_effects();
    }

    fn turn(&mut self) -> Work {
        let work = self.fixture.pipeline.work(&StopFlag::default()).expect("a disk");
        if let Some(due) = self.fixture.pipeline.owners.log.take_due() {
            due.perform();
        }
        self.fixture.take_deliveries();
        work
    }

    /// Takes turns until everything is applied.
    fn commit(&mut self) {
        let is_applied = |_: &u32| {
            self.turn();
            self.fixture.pipeline.owners.store.state.pending_count() == 0
        };
        (0..10_000_000).find(is_applied).expect("the disk takes it");
    }

    fn catch_up(&mut self) {
        self.reader.set_view(self.fixture.pipeline.state().last_applied());
        self.reader.publish();
    }

    /// The sessions end, the rest is deleted children first, and some seconds pass.
    fn empty_and_idle(&mut self) {
        SESSIONS.for_each(|session| self.order(session, &Request::CloseSession));
        self.commit();
        let (tree, mut paths) = (self.fixture.pipeline.state(), vec![String::new()]);
        for index in 0.. {
            let Some(path) = paths.get(index).cloned() else { break };
            let node = tree.node(if index == 0 { "/" } else { &path }).expect("it is listed");
            paths.extend(
                node.children().filter(|name| *name != "zookeeper").map(|name| format!("{path}/{name}")),
            );
        }
        for path in paths[1..].iter().rev() {
            self.order(0, &Request::DeleteContainer(path.as_bytes()));
        }
        self.commit();
        self.snapshot = None;
        for _ in 0..60 {
            self.catch_up();
            self.time.pass(Duration::from_millis(50));
            (0..1000).find(|_| self.turn() == Work::Idle).expect("it becomes idle");
        }
    }
}

fn create(path: String, flags: i32, data: &'static [u8], acl: Vec<Acl<'static>>) -> Request<'static> {
    let op =
        [OpCode::CreateContainer, OpCode::CreateTtl, OpCode::CreateTtl].get((flags as usize).wrapping_sub(4));
    let (data, acl, ttl_ms) = (Some(data), Some(acl), (flags > 4).then_some(1 << 30));
    Request::Create(
        *op.unwrap_or(&OpCode::Create2),
        CreateRequest { path: path.into(), data, acl, flags, ttl_ms },
    )
}

fn random_write(random: &mut fastrand::Rng, may_nest: bool) -> Request<'static> {
    let path: String = (0..random.usize(1..3)).map(|_| ["/a", "/b", "/c"][random.usize(..3)]).collect();
    let data = &VALUE[..[0, 100, VALUE.len()][random.usize(..3)]];
    let id = Id { scheme: "digest".into(), id: format!("user{}:x", random.u8(..)).into() };
    let acl = [Acl::OPEN, Acl { perms: Perms::READ, id }][..random.usize(1..3)].to_vec();
    match random.u8(..if may_nest { 12 } else { 8 }) {
        0..=2 => create(path, random.i32(0..7), data, acl),
        3..=4 => Request::SetData(SetDataRequest { path: path.into(), data: Some(data), version: -1 }),
        5..=6 => Request::Delete(PathVersion { path: path.into(), version: -1 }),
        7 => Request::Check(PathVersion { path: path.into(), version: -1 }),
        8..=9 => Request::SetAcl(SetAclRequest { path: path.into(), acl: Some(acl), version: -1 }),
        _ => Request::Multi((0..random.usize(..5)).map(|_| random_write(random, false)).collect()),
    }
}

/// Danger: some operation, or some order of readers, leaves old versions, ACLs, batches or counts behind for ever.
#[test]
fn after_any_history_an_emptied_idle_server_holds_nothing() {
    for seed in 0..12 {
        let (mut random, mut server) = (fastrand::Rng::with_seed(seed), Server::new());
        let held =
            |tree: &Tree| (tree.memory_bytes(), tree.acl_count(), tree.node_count(), tree.reapable_count());
        let fresh = held(server.fixture.pipeline.state());
        SESSIONS.for_each(|session| server.order(session, &Request::CreateSession(1000)));
        if seed % 4 == 0 {
            let ephemeral = || create("/many-".to_owned(), 3, &[], vec![Acl::OPEN]);
            server.order(1, &Request::Multi((0..LARGE_SESSION_EPHEMERALS).map(|_| ephemeral()).collect()));
        }
        for _ in 0..400 {
            let session = random.i64(SESSIONS);
            match random.u8(..40) {
                0..=1 => server.commit(),
                2 => server.catch_up(),
                3 => {
                    server.snapshot =
                        random.bool().then(|| server.fixture.pipeline.owners.store.state.snapshot())
                }
                4 => {
                    server.order(session, &Request::CloseSession);
                    server.order(session, &Request::CreateSession(1000));
                }
                _ => server.order(session, &random_write(&mut random, true)),
            }
        }
        server.empty_and_idle();
        let pipeline = &server.fixture.pipeline;
        let tree = pipeline.state();
        assert_eq!((tree.waiting_count(), tree.pending_count()), (0, 0), "seed {seed}");
        assert_eq!(held(tree), fresh, "seed {seed}");
        assert_eq!(tree.digest_mismatches().0, 0, "seed {seed}");
        assert!(!pipeline.is_paused(), "seed {seed}");
        assert_eq!(pipeline.owners.clients.fanout.sent_step_count(), 0, "seed {seed}");
    }
}
