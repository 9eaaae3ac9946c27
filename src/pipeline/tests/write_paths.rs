//! The fast and the general write path, from a submission to the log and the client core. The tree's own
//! tests (`crates/tree/tests/against_naive/write_paths.rs`) cover each kind of request and refusal.

use super::fixture::{Fixture, reply_address};
use crate::{
    pipeline::StopFlag,
    runtime::{
        delivery::Delivery,
        submission::{Submission, Write},
    },
};
use bytes::Bytes;
use fastrand::Rng;
use zkfast_storage::history::LogReader;
use zkfast_tree::{Answer, Changes, Tree, TreeConfig};
use zkfast_wire::{
    Acl, OpCode, Request, SessionId, Zxid,
    request::{CreateRequest, PathVersion, SetDataRequest},
};
use zkfast_zab::Event;

/// The record in the log, and the answer and the changes that the client core receives.
type Committed = (Bytes, Answer, Changes);

fn tree() -> Tree {
    Tree::new(TreeConfig { local_sessions: true, has_digests: true, ..TreeConfig::default() })
}

fn create(op: OpCode, path: &'static str, flags: i32) -> Request<'static> {
    let (data, acl) = (Some("old".as_bytes()), Some(vec![Acl::OPEN]));
    Request::Create(op, CreateRequest { path: path.into(), data, acl, flags, ttl_ms: None })
}

fn set(path: &'static str, version: i32) -> Request<'static> {
    Request::SetData(SetDataRequest { path: path.into(), data: Some("new".as_bytes()), version })
}

fn delete(path: &'static str, version: i32) -> Request<'static> {
    Request::Delete(PathVersion { path: path.into(), version })
}

fn random_write(random: &mut Rng, may_nest: bool) -> Request<'static> {
    let (path, version) = (["/a", "/b", "/a/a"][random.usize(..3)], random.i32(-1..1));
    match random.u8(..if may_nest { 7 } else { 5 }) {
        0 => create(OpCode::Create, path, random.i32(0..3)),
        1 => create(OpCode::Create2, path, 0),
        2 => create(OpCode::CreateContainer, path, 4),
        3 => set(path, version),
        4 => delete(path, version),
        _ => Request::Multi((0..2).map(|_| random_write(random, false)).collect()),
    }
}

/// The write as a client core submits it: with a draft, if the tree makes one.
fn drafted(fixture: &Fixture, xid: i32, request: &Request<'_>) -> Write {
    let mut body = Vec::new();
    request.encode(&mut body);
    let (op, body) = (request.op(), Bytes::from(body));
    let draft = fixture.pipeline.state().draft(op, &body, &[]);
    Write { reply_to: reply_address(xid), session: SessionId(9), op, body, identities: [].into(), draft }
}

/// Flushes and commits all pending transactions. Their requests must have been numbered from 0.
fn commit(fixture: &mut Fixture) -> Vec<Committed> {
    let pipeline = &mut fixture.pipeline;
    let (after, zxid) = (pipeline.state().last_applied(), pipeline.owners.store.state.last_ordered());
    pipeline.owners.log.flush().expect("a disk");
    pipeline.owners.log.await_flushes().expect("a disk");
    let epoch = pipeline.owners.store.replication.node().epoch();
    pipeline.step(Event::Durable { epoch, zxid });
    pipeline.role.send_batch(&mut pipeline.owners);
    let mut log = LogReader::new(&fixture.dirs, after, zxid).expect("a directory");
    let mut committed = Vec::new();
    for delivery in fixture.take_deliveries() {
        let Delivery::Batch(batch) = delivery else { continue };
        for step in &batch.steps {
            let (logged, record) = log.next_record().expect("a good log").expect("a record for each step");
            let (reply_to, answer) = step.answer.clone().expect("an answer");
            assert_eq!((step.zxid, reply_to), (logged, reply_address(committed.len() as i32)));
            committed.push((Bytes::copy_from_slice(record), answer, step.changes.clone()));
        }
    }
    assert_eq!(committed.len() as i64, zxid.0 - after.0);
    committed
}

/// A standalone server whose time stands still, and the record of its first write. Only later writes get
/// drafts.
fn standalone() -> (Fixture, Bytes) {
    let mut fixture = Fixture::new(0);
    fixture.stop_time(1000);
    fixture.pipeline.owners.store.state.replace(tree());
    fixture.alone();
    let first = drafted(&fixture, 0, &create(OpCode::Create, "/first", 0));
    fixture.pipeline.submit(0, Submission::Write(first));
    let (record, ..) = commit(&mut fixture).remove(0);
    assert_eq!(fixture.pipeline.state().last_applied(), Zxid(1));
    (fixture, record)
}

/// Danger: a batched write gets another header, zxid or reply than a single one, or another outcome than on a
/// follower.
#[test]
fn batched_and_single_writes_give_the_same_log_and_replies() {
    for seed in 0..4 {
        let ((mut fast, first), (mut general, _)) = (standalone(), standalone());
        let (mut follower, mut random) = (tree(), Rng::with_seed(seed));
        follower.apply(&first).expect("a good record");
        let mut changed = [false; 2];
        for _ in 0..10 {
            for xid in 0..random.i32(1..12) {
                let write = drafted(&fast, xid, &random_write(&mut random, true));
                general.pipeline.submit(0, Submission::Write(Write { draft: None, ..write.clone() }));
                let (pipeline, mut slot) = (&mut fast.pipeline, Some(Submission::Write(write)));
                let is_batched =
                    pipeline.role.submit_fast(&mut pipeline.owners, 0, &mut slot, |_, _| panic!("a forward"));
                assert!(is_batched, "seed {seed}: {slot:?}");
            }
            fast.pipeline.propose_batch();
            let committed = commit(&mut fast);
            assert_eq!(format!("{committed:?}"), format!("{:?}", commit(&mut general)), "seed {seed}");
            for (record, answer, changes) in committed {
                let applied = follower.apply(&record).expect("a good record");
                assert_eq!(answer, applied.answer, "seed {seed}");
                assert_eq!(format!("{changes:?}"), format!("{:?}", applied.changes), "seed {seed}");
                changed[usize::from(!changes.is_empty())] = true;
            }
            let digests = [&fast, &general].map(|fixture| fixture.pipeline.state().digest());
            assert_eq!(digests, [follower.digest(); 2], "seed {seed}");
        }
        assert_eq!(changed, [true; 2], "seed {seed}: some writes are refused, and some succeed");
    }
}

/// Danger: a turn silently takes the general path for every write, which only a benchmark would show.
///
/// Only a draft and then its plan pass a path from the request to the client core without copying it.
#[test]
fn a_turn_takes_the_fast_path_for_drafted_writes() {
    for has_drafts in [true, false] {
        let (mut fixture, _) = standalone();
        let multi = Request::Multi(vec![create(OpCode::Create2, "/b", 0), set("/b", 0)]);
        let requests = [create(OpCode::Create, "/a", 0), set("/a", 0), delete("/a", 1), multi];
        let mut bodies = Vec::new();
        for (xid, request) in (0..).zip(&requests) {
            let mut write = drafted(&fixture, xid, request);
            write.draft = write.draft.filter(|_| has_drafts);
            bodies.push(write.body.clone());
            fixture.submissions.push(Submission::Write(write)).expect("space");
        }
        fixture.pipeline.work(&StopFlag::default()).expect("a disk");
        let committed = commit(&mut fixture);
        assert_eq!(committed.len(), requests.len());
        for (body, (_, answer, changes)) in bodies.iter().zip(&committed) {
            let path: &str = &changes[0].path;
            assert_eq!(body.as_ptr_range().contains(&path.as_ptr()), has_drafts, "{answer:?}");
        }
    }
}
