//! ClickHouse Keeper's writes against the naive tree, on top of pending transactions. The model states each rule directly.

use super::*;
use zkfast_wire::{
    Stat,
    keeper::{Extension, KeeperOperation},
};

/// Runs an ordinary request as the only part of a multi.
fn run_part(
    naive: &mut NaiveTree,
    caller: &Caller<'_>,
    request: &Request<'_>,
    events: &mut Events,
) -> naive::Outcome<NaiveAnswer> {
    let (NaiveAnswer::Multi(mut answers), more) = naive.run(caller, &Request::Multi(vec![request.clone()]))
    else {
        panic!("{request:?} is a valid part");
    };
    events.extend(more);
    match answers.remove(0) {
        NaiveAnswer::Error(error) => Err(error),
        answer => Ok(answer),
    }
}

fn run_operation(
    naive: &mut NaiveTree,
    caller: &Caller<'_>,
    KeeperOperation { request, extension }: &KeeperOperation<'_>,
    events: &mut Events,
) -> naive::Outcome<NaiveAnswer> {
    const NO_EFFECT: naive::Outcome<NaiveAnswer> = Ok(NaiveAnswer::Checked);
    if let (Extension::RemoveRecursive { limit }, Request::Delete(top)) = (extension, request) {
        let is_inside = |path: &&String| **path == top.path || path.starts_with(&format!("{}/", top.path));
        let paths: Vec<String> = naive.nodes.keys().rev().filter(is_inside).cloned().collect();
        // Deleting a missing child tests the permission on a node.
        let may_delete = |naive: &mut NaiveTree, path: &str| {
            let child = Request::Delete(PathVersion { path: format!("{path}/none").into(), version: -1 });
            match run_part(naive, caller, &child, &mut Vec::new()) {
                Err(ErrorCode::NO_AUTH) => Err(ErrorCode::NO_AUTH),
                _ => Ok(()),
            }
        };
        match run_part(&mut naive.clone(), caller, request, &mut Vec::new()) {
            Err(ErrorCode::NO_NODE) => return NO_EFFECT,
            Ok(_) | Err(ErrorCode::NOT_EMPTY) => may_delete(naive, &top.path)?,
            error => return error,
        }
        if paths.len() > *limit as usize {
            return Err(ErrorCode::NOT_EMPTY);
        }
        for path in paths {
            may_delete(naive, &path)?;
            run_part(
                naive,
                caller,
                &Request::Delete(PathVersion { path: path.into(), version: -1 }),
                events,
            )?;
        }
        return Ok(NaiveAnswer::Empty);
    }
    let outcome = run_part(naive, caller, request, events);
    match (extension, request, outcome) {
        (Extension::CreateIfNotExists, _, Err(ErrorCode::NODE_EXISTS)) => NO_EFFECT,
        (
            Extension::TryRemove,
            _,
            Err(ErrorCode::NO_NODE | ErrorCode::NOT_EMPTY | ErrorCode::BAD_VERSION),
        ) => NO_EFFECT,
        (Extension::CheckNotExists, _, Ok(_)) => Err(ErrorCode::NODE_EXISTS),
        (Extension::CheckNotExists, _, Err(ErrorCode::NO_NODE | ErrorCode::BAD_VERSION)) => NO_EFFECT,
        (Extension::CheckStat(wanted), Request::Check(check), Ok(answer)) => {
            let found = naive.stat(&check.path);
            let differs = *wanted != found && *wanted != Stat { cversion: -1, mzxid: Zxid(-1), ..found };
            if differs { Err(ErrorCode::BAD_VERSION) } else { Ok(answer) }
        }
        (.., outcome) => outcome,
    }
}

fn run(
    naive: &mut NaiveTree,
    caller: &Caller<'_>,
    operations: &[KeeperOperation<'_>],
) -> (NaiveAnswer, Events) {
    let (before, mut answers, mut events) = (naive.clone(), Vec::new(), Vec::new());
    for operation in operations {
        match run_operation(naive, caller, operation, &mut events) {
            Ok(answer) => answers.push(answer),
            Err(error) => {
                *naive = before;
                answers.fill(NaiveAnswer::Error(ErrorCode::OK));
                answers.push(NaiveAnswer::Error(error));
                answers.resize(operations.len(), NaiveAnswer::Error(ErrorCode::RUNTIME_INCONSISTENCY));
                return (NaiveAnswer::Multi(answers), Vec::new());
            }
        }
    }
    (NaiveAnswer::Multi(answers), events)
}

/// For CheckStat, the stat's `version` selects how the node's real stat is changed: see [`wanted_stat`].
fn operation() -> impl Strategy<Value = (Op, Extension)> {
    let acl = prop_oneof![12 => Just(0_usize), 1 => 1_usize..5];
    let create = (path(), data(), acl, prop_oneof![6 => Just(0), 1 => Just(1)])
        .prop_map(|(path, data, acl, flags)| Op::Create {
            op: OpCode::Create,
            path,
            data,
            acl,
            flags,
            ttl_ms: 0,
        })
        .boxed();
    let check = || (path(), version()).prop_map(|(path, version)| Op::Check { path, version });
    let delete = || (path(), version()).prop_map(|(path, version)| Op::Delete { path, version });
    let remove = (path(), prop_oneof![3 => Just(u32::MAX), 1 => 0_u32..5])
        .prop_map(|(path, limit)| (Op::Delete { path, version: -1 }, Extension::RemoveRecursive { limit }));
    prop_oneof![
        16 => (create.clone(), Just(Extension::CreateIfNotExists)),
        1 => (create, Just(Extension::None)),
        1 => (delete(), Just(Extension::None)),
        1 => ((path(), data()).prop_map(|(path, data)| Op::SetData { path, data, version: -1 }), Just(Extension::None)),
        2 => (delete(), Just(Extension::TryRemove)),
        1 => (check(), Just(Extension::CheckNotExists)),
        2 => (check(), (0..4).prop_map(|version| Extension::CheckStat(Stat { version, ..Stat::default() }))),
        3 => remove,
    ]
}

fn wanted_stat(real: Stat, choice: i32) -> Stat {
    match choice {
        0 => real,
        1 => Stat { cversion: -1, mzxid: Zxid(-1), ..real },
        2 => Stat { num_children: real.num_children + 1, ..real },
        _ => Stat { pzxid: Zxid(real.pzxid.0 + 1), ..real },
    }
}

fn header(zxid: i64) -> TxnHeader {
    TxnHeader { session: SessionId(1), cxid: 1, zxid: Zxid(zxid), time_ms: zxid, kind: OpCode::Multi }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    /// Danger: a pending child survives its parent, a failed request leaves a trace, or a learner applies something else.
    #[test]
    fn keeper_writes_match_the_reference_model(
        requests in prop::collection::vec((0_usize..4, prop::collection::vec(operation(), 1..4), 0_usize..4), 1..80),
    ) {
        let mut world = World::new();
        world.apply(&[(1, 0, Op::CreateSession(10))]);
        let mut pending = std::collections::VecDeque::new();
        for (zxid, (who, parts, applied_count)) in (2..).zip(&requests) {
            let operations = parts.iter().map(|(op, extension)| match (op, *extension) {
                (Op::Check { path, .. }, Extension::CheckStat(choice)) if world.naive.nodes.contains_key(path) => {
                    let extension = Extension::CheckStat(wanted_stat(world.naive.stat(path), choice.version));
                    KeeperOperation { request: op.request(), extension }
                }
                (_, extension) => KeeperOperation { request: op.request(), extension },
            });
            let (operations, identities, mut record) = (Vec::from_iter(operations), identities(*who), BytesMut::new());
            world.tree.prepare_keeper(&header(zxid), &operations, &identities, &mut record);
            let caller = Caller { session: SessionId(1), zxid, time_ms: zxid, identities: &identities };
            pending.push_back((record.freeze(), parts, run(&mut world.naive, &caller, &operations)));
            // Three requests of four leave everything pending.
            let is_last = zxid as usize == requests.len() + 1;
            let count = if is_last { usize::MAX } else if *applied_count == 3 { 3 } else { 0 };
            for (record, parts, expected) in pending.drain(..count.min(pending.len())) {
                let applied = apply_as_a_leader(&mut world.tree, &record);
                assert_eq!(format!("{applied:?}"), format!("{:?}", world.plain.apply(&record).unwrap()));
                let answer = applied.answer.for_keeper(parts.iter().map(|(_, extension)| *extension));
                assert_eq!((answer_of(&answer), events_of(&applied)), expected, "{parts:?}");
            }
        }
        world.check_newest();
        assert_eq!(world.tree.pending_count(), 0);
        assert_eq!(world.tree.digest(), world.tree.recounted_digest());
        assert_eq!([world.tree.digest_mismatches(), world.plain.digest_mismatches()], [(0, None); 2]);
    }
}

/// Danger: a record that Apache cannot read stops its followers, and its next start.
#[test]
fn recursive_removes_stay_within_one_record() {
    let mut tree = Tree::new(TreeConfig { record_bytes_max: 2_000, local_sessions: true, ..config() });
    let mut write = |operations: &[KeeperOperation<'_>]| {
        let mut record = BytesMut::new();
        tree.prepare_keeper(&header(tree.last_applied().0 + 1), operations, &[], &mut record);
        assert!(record.len() <= 2_000);
        let answer = apply_as_a_leader(&mut tree, &record.freeze()).answer;
        (
            answer_of(&answer.for_keeper(operations.iter().map(|operation| operation.extension))),
            tree.node_count(),
        )
    };
    for top in ["/a", "/b"] {
        for path in [top.to_owned()].into_iter().chain((0..10).map(|child| format!("{top}/{child:050}"))) {
            write(&[KeeperOperation::create_if_not_exists(&path, b"", vec![Acl::OPEN])]);
        }
    }
    let both = ["/a", "/b"].map(|top| KeeperOperation::remove_recursive(top, u32::MAX));
    let refused = [ErrorCode::OK, ErrorCode::NOT_EMPTY].map(NaiveAnswer::Error);
    assert_eq!(write(&both), (NaiveAnswer::Multi(refused.to_vec()), 5 + 22));
    assert_eq!(write(&both[..1]), (NaiveAnswer::Multi(vec![NaiveAnswer::Empty]), 5 + 11));
}
