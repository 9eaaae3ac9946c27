//! Which writes the memory limit refuses, and what happens to readers that retain too much.

use super::fixture::{Fixture, author, zxid};
use crate::pipeline::{
    memory::{
        ladder::{Ladder, Measurement},
        memory_guard::{MemoryGuard, REFUSAL},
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
            let is_far_above = before / 32 * 31 > limits_mib[0].min(limits_mib[1]) * MIB;
            let must_refuse = is_full && !is_malformed && copy.would_grow(&request);
            if !must_refuse && is_far_above && copy.allocates_outside_heap(&request) {
                // It is refused, or has an error of its own.
                assert_eq!(store.state.tree().memory_bytes(), before, "seed {seed}, write {counter}");
            } else {
                assert_eq!(is_refused, must_refuse, "seed {seed}, write {counter}");
            }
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

fn size(percent: u64) -> Measurement {
    Measurement { bytes: 64 * MIB / 100 * percent, limit_bytes: 64 * MIB, is_address_space: false }
}

/// A tree of 10 MB.
fn filled() -> Tree {
    let mut tree = author();
    (0..100).for_each(|number| write(&mut tree, &create(format!("/{number}"), VALUE.len(), None)));
    tree
}

/// Danger: a slow backup slows the writes; a snapshot that the server needs is cancelled at once, or never;
/// or a reader is cancelled although that frees nothing.
#[test]
fn ladder_cancels_a_backup_and_then_a_snapshot_if_they_hold_memory() {
    let (mut tree, mut ladder) = (filled(), Ladder::default());
    let (backup, mut snapshot) = (tree.snapshot(), tree.snapshot());
    backup.make_optional();
    Ladder::default().step(size(99), &tree, 0, 0);
    assert_eq!(tree.pins().count(), 2, "they retain nothing");
    (0..50).for_each(|number| write(&mut tree, &set(format!("/{number}"), VALUE.len())));
    tree.settle();
    let mut step = |tree: &Tree, percent| {
        ladder.step(size(percent), tree, percent * MIB, percent * 1000);
        (Vec::from_iter(tree.pins().map(|pin| pin.is_optional())), ladder.is_paused(percent * 1000))
    };
    assert_eq!(step(&tree, 84), (vec![true, false], false));
    assert_eq!(step(&tree, 86), (vec![false], false));
    assert_eq!(step(&tree, 89), (vec![false], true));
    assert_eq!(step(&tree, 90), (vec![], false));
    tree.settle();
    assert_eq!(tree.waiting_count(), 0, "their old versions are freed while they still exist");
    assert!(!snapshot.next_chunk(&mut Vec::new()));
    assert!(verify_content(&snapshot).expect_err("it is incomplete").to_string().contains("cancelled"));
}

/// Danger: a cancelled backup slows the writes while its memory is being freed, or excuses any growth.
#[test]
fn ladder_gives_a_cancellation_time_before_it_slows_writes() {
    for (has_snapshot, now_ms, percent, is_paused) in
        [(false, 50, 88, false), (false, 50, 90, true), (false, 1000, 88, true), (true, 50, 88, true)]
    {
        let (mut tree, mut ladder) = (filled(), Ladder::default());
        let (backup, _snapshot) = (tree.snapshot(), has_snapshot.then(|| tree.snapshot()));
        backup.make_optional();
        (0..50).for_each(|number| write(&mut tree, &set(format!("/{number}"), VALUE.len())));
        tree.settle();
        ladder.step(size(86), &tree, 0, 0);
        ladder.step(size(percent), &tree, 10 * MIB, now_ms);
        assert_eq!(ladder.is_paused(now_ms), is_paused, "{percent} % after {now_ms} ms, {has_snapshot}");
    }
}

/// Danger: a large process that does not grow is slow for good, a follower pauses for so long that it loses
/// its leader, or the last step comes too early or never ends.
#[test]
fn ladder_pauses_only_for_growth_and_limits_the_tree_last() {
    let (tree, mut ladder) = (filled(), Ladder::default());
    let full = Some(tree.memory_bytes() / 16 * 15);
    for (now_ms, percent, applied_mib, is_paused, tree_bytes_max) in [
        (0, 84, 10, false, None),
        (10, 89, 20, true, None),
        (200, 90, 30, true, None),
        // The pause was not extended.
        (260, 89, 30, false, None),
        (300, 89, 40, false, None),
        // The writes did not cause this growth.
        (400, 91, 40, false, None),
        (500, 93, 50, true, None),
        (1400, 93, 60, false, None),
        (1500, 93, 70, false, full),
        (1600, 91, 80, false, full),
        (1700, 89, 90, false, None),
    ] {
        ladder.step(size(percent), &tree, applied_mib * MIB, now_ms);
        assert_eq!(
            (ladder.is_paused(now_ms), ladder.tree_bytes_max()),
            (is_paused, tree_bytes_max),
            "{now_ms}"
        );
    }
}

/// Danger: a follower that cannot free memory is killed, because its leader goes on growing the tree.
#[test]
fn lowered_limit_of_a_follower_makes_its_leader_refuse() {
    let [mut follower, mut leader] = [(); 2].map(|()| MemoryGuard::new(BUDGET, Arc::default()));
    for lowered in [Some(10 * MIB), None] {
        let mut report = BytesMut::new();
        follower.lower_limit(lowered);
        follower.put_report(&mut report);
        leader.note_report(ServerId(2), &report);
        leader.watch_tree(10 * MIB);
        assert_eq!(leader.is_refusing(), lowered.is_some());
    }
}

/// Danger: the originals of large ACLs pile up behind a reader, because only their small znodes count.
#[test]
fn moved_acls_count_towards_the_memory_that_waits_for_readers() {
    let mut tree = author();
    let path = |number| format!("/{number}");
    (0..900).for_each(|at| write(&mut tree, &create(path(at), 0, acl(format!("{at:010000}")))));
    (300..900).for_each(|at| write(&mut tree, &delete(path(at))));
    while tree.reclaim(usize::MAX) > 0 {}
    let address = |tree: &Tree, at| tree.node(&path(at)).unwrap().acl().as_ptr();
    let before = Vec::from_iter((0..300).map(|at| address(&tree, at)));
    let _stalled = tree.reader();
    assert!(tree.begin_defragment(1000));
    while tree.defragment(4096).steps > 0 {}
    let moved = (0..300).filter(|at| address(&tree, *at) != before[*at]).count();
    assert!((1..=110).contains(&moved), "{moved} ACLs of 10 kB wait");
}

/// Danger: an ACL that compaction has moved is counted twice, is missing from a snapshot, or is never freed.
#[test]
fn moving_acls_changes_neither_the_estimate_nor_a_snapshot() {
    let (mut tree, mut random) = (author(), Rng::with_seed(1));
    let addresses =
        |tree: &Tree| Vec::from_iter((0..10).map(|at| tree.node(&format!("/{at}")).unwrap().acl().as_ptr()));
    (0..10).for_each(|at| write(&mut tree, &create(format!("/{at}"), 10, acl((at / 2).to_string()))));
    for round in 0..20 {
        let doomed = || (0..100).map(|number| format!("/doomed-{number}"));
        doomed().for_each(|path| write(&mut tree, &create(path.clone(), 0, acl(path))));
        doomed().for_each(|path| write(&mut tree, &delete(path)));
        while tree.reclaim(usize::MAX) > 0 {}
        let (before, bytes, earlier) = (addresses(&tree), tree.memory_bytes(), tree.snapshot());
        assert!(tree.begin_defragment(1000), "round {round}");
        let mut later = Vec::new();
        while !tree.defragment(random.usize(1..200)).is_pass_over {
            // A znode leaves its list, and joins it again, before or after the move.
            let at = random.u8(2..10);
            write(&mut tree, &delete(format!("/{at}")));
            write(&mut tree, &create(format!("/{at}"), 10, acl((at / 2).to_string())));
            later.truncate(1);
            later.push(tree.snapshot());
        }
        assert_ne!(addresses(&tree)[0], before[0], "round {round}");
        assert_eq!((tree.memory_bytes(), tree.acl_count(), tree.acl_gap_bytes()), (bytes, 6, 0));
        for copy in later.into_iter().chain([earlier, tree.snapshot()]).map(copy_of) {
            assert_eq!(copy.memory_bytes(), bytes);
            assert_eq!(Some(copy.node("/7").unwrap().acl()), acl("3".to_owned()).as_deref());
        }
    }
    (0..10).for_each(|at| write(&mut tree, &delete(format!("/{at}"))));
    while tree.reclaim(usize::MAX) > 0 {}
    assert_eq!((tree.memory_bytes(), tree.acl_count()), (author().memory_bytes(), 1));
}
