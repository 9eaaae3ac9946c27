//! Which writes the memory limit refuses, and what happens to readers that retain too much.

use super::fixture::{Fixture, author, zxid};
use crate::memory::{brake::Moment, gauge::Measurement};
use crate::pipeline::{
    memory::{
        memory_guard::{MemoryGuard, MemoryRole, REFUSAL},
        quorum::WriteSums,
        readers::PinnedReaders,
    },
    store::state::Proposal,
};
use bytes::BytesMut;
use fastrand::Rng;
use std::sync::Arc;
use zkfast_config::MemoryBudget;
use zkfast_storage::snapshot::verify_content;
use zkfast_tree::{Answer, SnapshotWriter, Tree, WriteRequest, snapshot};
use zkfast_wire::{
    Acl, Id, OpCode, Perms, Request, ServerId, SessionId,
    extension::MemoryReport,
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

fn guard(budget: MemoryBudget) -> MemoryGuard {
    MemoryGuard::new(ServerId(0), budget, Arc::default(), Arc::default())
}

/// A tree with the same content and no history.
fn copy_of(mut writer: SnapshotWriter) -> Tree {
    let mut bytes = Vec::new();
    while writer.next_chunk(&mut bytes) {}
    snapshot::load(Default::default(), &bytes).expect("a snapshot").0
}

/// Danger: a write is refused because of the size of a process, a reader or the past; or one that grows a
/// full tree is not.
#[test]
fn refusal_depends_only_on_the_tree_and_the_limit() {
    // The process is larger than the server's limit.
    let ballast = std::hint::black_box(vec![1_u8; 70 << 20]);
    for seed in 0..3 {
        let (mut fixture, mut random) = (Fixture::new(0), Rng::with_seed(seed));
        let owners = &mut fixture.pipeline.owners;
        let (context, store) = (&mut owners.context, &mut owners.store);
        store.state.replace(author());
        let (mut limit_bytes, mut pins, mut refusals) = (MIB, Vec::new(), 0);
        for counter in 1..500 {
            if random.u8(..15) == 0 {
                limit_bytes = random.u64(1..4) * MIB / 2;
            }
            // The tree's share of a tiny limit is 25 %.
            store.memory = guard(MemoryBudget::of(4 * limit_bytes));
            if random.u8(..10) == 0 {
                pins.truncate(random.usize(..3));
                pins.push(store.state.snapshot());
            }
            context.now_ms += random.u64(..100_000);
            store.judge_memory(context, true, None);
            store.memory.watch_tree(store.state.tree().memory_bytes());

            let (copy, request) = (copy_of(store.state.snapshot()), random_write(&mut random, true));
            let before = copy.memory_bytes();
            assert_eq!(store.state.tree().memory_bytes(), before, "seed {seed}, write {counter}");
            let is_full = before >= limit_bytes;
            store.prepare(context, &Proposal::internal(SessionId(9), &request), zxid(counter));
            let is_refused = matches!(store.state.apply_next().answer, Answer::Error(REFUSAL));
            let is_malformed = matches!(&request, Request::Multi(parts) if parts.iter().any(|part| !part.op().is_multi_part()));
            let is_far_above = before >= limit_bytes + 2 * MIB;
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
    let (zxid, mut record) = (tree.last_applied().next().expect("few"), BytesMut::new());
    let write_request = WriteRequest {
        session: SessionId(9),
        cxid: 1,
        zxid,
        time_ms: 1,
        op: request.op(),
        request,
        identities: &[],
    };
    tree.prepare(&write_request, &mut record);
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
    Measurement { bytes: 64 * MIB / 100 * percent, limit_bytes: 64 * MIB, ..Measurement::default() }
}

/// A tree of 10 MB.
fn filled() -> Tree {
    let mut tree = author();
    (0..100).for_each(|number| write(&mut tree, &create(format!("/{number}"), VALUE.len(), None)));
    tree
}

const SYNC_LIMIT_MS: u64 = 10_000;

const fn at(now_ms: u64) -> Moment {
    Moment { now_ms, written_bytes: 0 }
}

/// Replaces the values of these znodes.
fn rewrite(tree: &mut Tree, numbers: impl Iterator<Item = usize>) {
    numbers.for_each(|number| write(tree, &set(format!("/{number}"), VALUE.len())));
    tree.settle();
}

/// The size of a process that had `percent` of its limit before its readers retained anything.
fn size_with_readers(percent: u64, tree: &Tree) -> Measurement {
    let retained: u64 = tree.pins().map(|pin| pin.retained_bytes()).sum();
    Measurement { bytes: size(percent).bytes + retained, ..size(percent) }
}

/// Danger: a backup slows the writes, fills the memory, or is cancelled although that frees nothing.
#[test]
fn backup_is_cancelled_only_when_its_versions_have_used_the_free_memory() {
    let (mut tree, mut readers) = (filled(), PinnedReaders::default());
    let mut backup = tree.snapshot();
    backup.make_optional();
    let mut step = |tree: &Tree, percent| {
        readers.step(size(percent), tree, SYNC_LIMIT_MS, at(0));
        assert_eq!(readers.brake.credit(), None);
        tree.pins().count()
    };
    assert_eq!(step(&tree, 99), 1, "it retains nothing");
    rewrite(&mut tree, 0..50);
    assert_eq!([89, 90].map(|percent| step(&tree, percent)), [1, 0]);
    tree.settle();
    assert_eq!(tree.waiting_count(), 0, "its old versions are freed while it still exists");
    assert!(!backup.next_chunk(&mut Vec::new()));
    assert!(verify_content(&backup).expect_err("it is incomplete").to_string().contains("cancelled"));
}

/// Danger: a slow snapshot is cancelled and starts again for ever, takes more than the free memory, or stops
/// all writes until it ends.
#[test]
fn writes_keep_pace_with_a_slow_snapshot() {
    // Also when other memory has already passed the mark, or is full.
    for percent in [75, 85, 90] {
        let (mut tree, mut readers) = (filled(), PinnedReaders::default());
        (100..300).for_each(|number| write(&mut tree, &create(format!("/{number}"), VALUE.len(), None)));
        let mut snapshot = tree.snapshot();
        // The writer begins at the end of the tree, so each write retains a version.
        let (mut numbers, mut now, mut late_writes) = ((0..300).rev(), at(0), 0);
        while snapshot.next_chunk(&mut Vec::new()) {
            now.now_ms += 200;
            readers.step(size_with_readers(percent, &tree), &tree, SYNC_LIMIT_MS, now);
            while readers.brake.credit() != Some(0)
                && let Some(number) = numbers.next()
            {
                rewrite(&mut tree, number..=number);
                now.written_bytes += VALUE.len() as u64;
                late_writes += usize::from(now.now_ms > SYNC_LIMIT_MS);
                readers.step(size_with_readers(percent, &tree), &tree, SYNC_LIMIT_MS, now);
            }
            let bytes = size_with_readers(percent, &tree).bytes;
            assert!(bytes < size((percent + 10).min(95)).bytes, "{percent} %: {bytes}");
            assert!(snapshot.is_hurried() && !readers.brake.is_overrun());
        }
        verify_content(&snapshot).expect("it is complete");
        assert!(late_writes >= 5, "{percent} %: {late_writes} writes");
    }
}

/// Danger: all writes and new sessions stand still while a slow disk flushes a part of the snapshot.
#[test]
fn small_writes_trickle_between_two_steps_of_a_snapshot() {
    let (mut tree, mut readers, mut now) = (filled(), PinnedReaders::default(), at(0));
    let _snapshot = tree.snapshot();
    readers.step(size(85), &tree, SYNC_LIMIT_MS, now);
    rewrite(&mut tree, 0..50);
    for second in 0..5 {
        let before = now.written_bytes;
        for _ in 0..50 {
            now.now_ms += 20;
            readers.step(size(92), &tree, SYNC_LIMIT_MS, now);
            now.written_bytes += if readers.brake.credit() > Some(0) { 10_000 } else { 0 };
        }
        assert!((50_000..=80_000).contains(&(now.written_bytes - before)), "second {second}: {now:?}");
    }
}

/// Danger: the room for old versions is gone when a snapshot has barely begun, and all writes and new
/// sessions stand still until it ends.
#[test]
fn progress_earns_credit_after_the_room_is_overdrawn() {
    let (mut tree, mut readers) = (filled(), PinnedReaders::default());
    let mut snapshot = tree.snapshot();
    readers.step(size(86), &tree, SYNC_LIMIT_MS, at(0));
    // As on a follower whose leader had already sent them.
    rewrite(&mut tree, 40..100);
    let (mut numbers, mut has_credit) = ((0..40).rev(), Vec::new());
    while snapshot.next_chunk(&mut Vec::new()) {
        readers.step(size(92), &tree, SYNC_LIMIT_MS, at(0));
        has_credit.push(readers.brake.credit() > Some(0));
        if readers.brake.credit() > Some(0) {
            rewrite(&mut tree, numbers.next().into_iter());
        }
    }
    let longest_pause = has_credit.split(|has_credit| *has_credit).map(<[bool]>::len).max();
    assert!(longest_pause <= Some(has_credit.len() / 5), "{has_credit:?}");
}

/// Danger: writes wait for ever for a snapshot whose disk hangs, or a backup outlasts the snapshot.
#[test]
fn snapshot_without_progress_is_cancelled_after_the_backup_and_sync_limit() {
    let (mut tree, mut readers) = (filled(), PinnedReaders::default());
    let (backup, _snapshot) = (tree.snapshot(), tree.snapshot());
    backup.make_optional();
    readers.step(size(80), &tree, SYNC_LIMIT_MS, at(0));
    rewrite(&mut tree, 0..60);
    for (now_ms, left) in [(1, vec![false]), (SYNC_LIMIT_MS - 1, vec![false]), (SYNC_LIMIT_MS, vec![])] {
        readers.step(size(96), &tree, SYNC_LIMIT_MS, at(now_ms));
        assert_eq!(Vec::from_iter(tree.pins().map(|pin| pin.is_optional())), left, "{now_ms}");
        assert_eq!(readers.brake.credit(), Some(0));
        assert!(now_ms > 1 || readers.brake.is_overrun(), "the writes have ignored their credit");
    }
    readers.step(size(89), &tree, SYNC_LIMIT_MS, at(SYNC_LIMIT_MS));
    assert!(readers.brake.credit().is_none() && !readers.brake.is_overrun());
}

/// Danger: the deletes that would free a full server wait for its snapshot.
#[test]
fn deletes_use_no_credit() {
    let (mut tree, mut readers) = (filled(), PinnedReaders::default());
    let _snapshot = tree.snapshot();
    for number in 0..100 {
        readers.step(size(91), &tree, SYNC_LIMIT_MS, at(0));
        assert!(readers.brake.credit() > Some(0), "delete {number}");
        write(&mut tree, &delete(format!("/{number}")));
        tree.settle();
    }
}

/// Danger: a full tree stops every lock and election, or a leak of ephemerals has no end.
#[test]
fn small_ephemerals_and_containers_fit_into_a_full_tree() {
    let (mut tree, mut guard) = (author(), guard(MemoryBudget::of(40 * MIB)));
    let lock = |flags, bytes| {
        let Request::Create(op, request) = create("/lock".to_owned(), bytes, None) else { unreachable!() };
        Request::Create(op, CreateRequest { flags, ..request })
    };
    let claim = |other| Request::Multi(vec![lock(1, 10), other]);
    let mut refused_at = |bytes, requests: &[Request<'_>]| {
        while tree.memory_bytes() < bytes {
            let path = format!("/{}", tree.node_count());
            write(&mut tree, &create(path, VALUE.len(), None));
        }
        guard.judge(MemoryRole::Decides, bytes, [&[ServerId(0)], &[]], |_| false, 0);
        guard.watch_tree(tree.memory_bytes());
        Vec::from_iter(requests.iter().map(|request| guard.lacks_room_for(&tree, request)))
    };
    let locks = [lock(1, 1024), lock(3, 0), lock(4, 0), claim(set("/7".to_owned(), VALUE.len()))];
    let others =
        [lock(0, 0), lock(2, 0), lock(5, 0), lock(1, 1025), claim(create("/new".to_owned(), 0, None))];
    assert_eq!(refused_at(10 * MIB, &others), [true; 5]);
    assert_eq!(refused_at(11 * MIB, &locks), [false; 4]);
    assert_eq!(refused_at(12 * MIB, &locks), [true; 4]);
}

/// Danger: the leader misreads a follower's limit, or takes a tiny credit for 0.
#[test]
fn report_survives_its_encoding() {
    let facts = Arc::<crate::memory::facts::SharedFacts>::default();
    facts.pipeline.is_full.store(true, std::sync::atomic::Ordering::Relaxed);
    let (mut follower, mut data) =
        (MemoryGuard::new(ServerId(0), BUDGET, facts, Arc::default()), BytesMut::new());
    follower.note_own(0, Some(1), WriteSums::default(), 0);
    follower.report().put(&mut data);
    put_touch(SessionId(7), 4000, &mut data);
    let expected = MemoryReport { share: Some(20 * MIB), lowered: Some(4 * MIB), credit: Some(1024) };
    assert_eq!(MemoryReport::read(&data), expected);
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
