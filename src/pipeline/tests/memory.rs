//! Which writes the memory limit refuses, and what happens to readers that retain too much.

use super::fixture::{Fixture, author, zxid};
use crate::pipeline::{
    memory::{
        memory_guard::{MemoryGuard, REFUSAL},
        readers::PinWatch,
    },
    store::state::Proposal,
};
use bytes::BytesMut;
use fastrand::Rng;
use std::sync::Arc;
use zkfast_config::MemoryBudget;
use zkfast_storage::snapshot::verify_content;
use zkfast_tree::{Answer, Ask, SnapshotWriter, Tree, snapshot};
use zkfast_wire::{
    Acl, Id, OpCode, Perms, Request, ServerId, SessionId,
    quorum::put_touch,
    request::{CreateRequest, PathVersion, SetAclRequest, SetDataRequest},
};

const MIB: u64 = 1 << 20;
const BUDGET: MemoryBudget = MemoryBudget::of(64 * MIB);

static VALUE: [u8; 100_000] = [7; 100_000];

fn acl(name: String) -> Option<Vec<Acl<'static>>> {
    let id = Id { scheme: "digest".into(), id: format!("{name}:x").into() };
    Some(vec![Acl::OPEN, Acl { perms: Perms::READ, id }])
}

fn create(path: String, bytes: usize, acl: Option<Vec<Acl<'static>>>) -> Request<'static> {
    let acl = acl.or_else(|| Some(vec![Acl::OPEN]));
    Request::Create(
        OpCode::Create,
        CreateRequest { path: path.into(), data: Some(&VALUE[..bytes]), acl, flags: 0, ttl_ms: None },
    )
}

fn set(path: String, bytes: usize) -> Request<'static> {
    Request::SetData(SetDataRequest { path: path.into(), data: Some(&VALUE[..bytes]), version: -1 })
}

fn delete(path: String) -> Request<'static> {
    Request::Delete(PathVersion { path: path.into(), version: -1 })
}

fn random_write(random: &mut Rng, may_nest: bool) -> Request<'static> {
    let (path, bytes) = (format!("/{}", random.u8(..60)), [0, 40_000, VALUE.len()][random.usize(..3)]);
    let private = acl(random.u8(..40).to_string().repeat(3000));
    match random.u8(..if may_nest { 10 } else { 8 }) {
        0..=2 => create(path, bytes, private.filter(|_| random.bool())),
        3..=5 => set(path, bytes),
        6 => delete(path),
        7 => Request::SetAcl(SetAclRequest { path: path.into(), acl: private, version: -1 }),
        8 => Request::Multi(vec![delete(path.clone()), create(path, 0, private)]),
        _ => Request::Multi((0..3).map(|_| random_write(random, false)).collect()),
    }
}

/// A tree with the same content and no history.
fn copy_of(mut writer: SnapshotWriter) -> Tree {
    let mut bytes = Vec::new();
    while writer.next_chunk(&mut bytes) {}
    snapshot::load(Default::default(), &bytes).expect("a snapshot").0
}

/// Danger: a write is refused because of the size of a process, an observer, a reader or the past; or one that grows a full tree is not.
#[test]
fn refusal_depends_only_on_the_tree_and_the_voters_limits() {
    // The process is larger than the server's limit.
    let ballast = std::hint::black_box(vec![1_u8; 70 << 20]);
    for seed in 0..3 {
        let (mut fixture, mut random) = (Fixture::new(0), Rng::with_seed(seed));
        let owners = &mut fixture.pipeline.owners;
        let (context, store) = (&mut owners.context, &mut owners.store);
        context.budget = BUDGET;
        store.memory = MemoryGuard::new(BUDGET, Arc::clone(&context.counters));
        store.state.replace(author());
        let (mut limits_mib, mut pins, mut refusals) = ([BUDGET.tree_bytes() / MIB; 2], Vec::new(), 0);
        for counter in 1..500 {
            // Servers 2 and 3 vote, and server 4 observes. Earlier releases report the pressure of their process in two bits.
            let (server, mib, mut report) = (random.usize(2..40), random.u64(1..4), BytesMut::new());
            if server <= 4 {
                let mib = if server == 4 { 0 } else { mib };
                put_touch(SessionId(i64::MIN), (mib as i32) << 2 | random.i32(0..3), &mut report);
                store.note_report(ServerId(server as _), &report);
                limits_mib.get_mut(server - 2).into_iter().for_each(|limit| *limit = mib);
            }
            if random.u8(..10) == 0 {
                pins.truncate(random.usize(..3));
                pins.push(store.state.snapshot());
            }
            context.now_ms += random.u64(..100_000);
            store.watch_budgets(context, true);

            let (copy, request) = (copy_of(store.state.snapshot()), random_write(&mut random, true));
            let before = copy.memory_bytes();
            assert_eq!(store.state.tree().memory_bytes(), before, "seed {seed}, write {counter}");
            let is_full = before >= limits_mib[0].min(limits_mib[1]) * MIB;
            store.prepare(context, &Proposal::internal(SessionId(9), &request), zxid(counter));
            let is_refused = matches!(store.state.apply_next().answer, Answer::Error(REFUSAL));
            let is_malformed = matches!(&request, Request::Multi(parts) if parts.iter().any(|part| !part.op().is_multi_part()));
            assert_eq!(
                is_refused,
                is_full && !is_malformed && copy.would_grow(&request),
                "seed {seed}, write {counter}"
            );
            // The estimate rounds, and adds an eighth to the data.
            let grown = store.state.tree().memory_bytes().saturating_sub(before);
            assert!(
                !is_full || grown < 100,
                "seed {seed}, write {counter}: a full tree grew by {grown} bytes"
            );
            refusals += usize::from(is_refused);
        }
        assert!((20..400).contains(&refusals), "seed {seed}: {refusals} refusals");
    }
    drop(ballast);
}

fn write(tree: &mut Tree, request: &Request<'_>) {
    let (zxid, mut record) = (tree.last_applied().next().expect("few"), Vec::new());
    let ask =
        Ask { session: SessionId(9), cxid: 1, zxid, time_ms: 1, op: request.op(), request, identities: &[] };
    tree.prepare(&ask, &mut record);
    tree.apply(&record.into()).expect("what was prepared");
}

/// Danger: a multi that frees a little is used to store ACLs, or to count one delete many times.
#[test]
fn growth_of_a_multi_counts_acls_and_each_delete_once() {
    let (mut tree, name) = (author(), || "/a".to_owned());
    write(&mut tree, &create(name(), 1000, acl("old".repeat(1000))));
    let replace = |acl| tree.would_grow(&Request::Multi(vec![delete(name()), create(name(), 1000, acl)]));
    assert!(replace(acl("new".repeat(10_000))));
    assert!(!replace(acl("old".repeat(1000))) && !replace(None));
    let twice = vec![delete(name()), create(name(), 0, None), delete(name()), create(name(), 1800, None)];
    assert!(tree.would_grow(&Request::Multi(twice)));
}

/// Danger: a slow backup slows the writes; a snapshot that the server needs is cancelled at once, or stops the writes for good.
#[test]
fn backup_is_cancelled_and_snapshot_slows_writes() {
    const ZNODES: usize = 185;
    for is_optional in [true, false] {
        let (mut tree, mut watch) = (author(), PinWatch::default());
        (0..ZNODES).for_each(|number| write(&mut tree, &create(format!("/{number}"), VALUE.len(), None)));
        let mut snapshot = tree.snapshot();
        if is_optional {
            snapshot.make_optional();
        }
        let (mut now_ms, mut written) = (0, 0);
        while tree.pins().count() > 0 {
            write(&mut tree, &set(format!("/{written}"), VALUE.len()));
            written += 1;
            let begun_ms = now_ms;
            loop {
                watch.watch(&mut tree, BUDGET, (2 * written * VALUE.len()) as u64, now_ms);
                if !watch.is_paused() {
                    break;
                }
                now_ms += 1;
            }
            assert!(now_ms - begun_ms <= 1000 && written < ZNODES);
        }
        let mib = written * VALUE.len() / MIB as usize;
        match is_optional {
            true => assert!(now_ms == 0 && (8..10).contains(&mib), "{mib} MiB, {now_ms} ms"),
            false => assert!(now_ms > 4000 && (16..18).contains(&mib), "{mib} MiB, {now_ms} ms"),
        }
        tree.settle();
        assert_eq!(tree.waiting_count(), 0, "its old versions are freed while it still exists");
        assert!(!snapshot.next_chunk(&mut Vec::new()));
        assert!(verify_content(&snapshot).expect_err("it is incomplete").to_string().contains("cancelled"));
    }
}
