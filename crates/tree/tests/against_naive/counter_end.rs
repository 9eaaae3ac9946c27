//! The end of a sequence counter (T7): on both write paths, in multis and Keeper's writes, and on top of
//! pending creates.

use super::*;
use zkfast_wire::keeper::{Extension, KeeperOperation};

fn create(path: &str, acl: usize, flags: i32) -> Op {
    let op = if flags == 6 { OpCode::CreateTtl } else { OpCode::Create2 };
    Op::Create { op, path: path.to_owned(), data: None, acl, flags, ttl_ms: 50 }
}

/// Session 1, and `/q` with the child `first` and three numbers left.
fn near_the_end() -> World {
    let mut world = World::new();
    let ops = [Op::CreateSession(10), create("/q", 0, 0), create("/q/first", NEAR_THE_END, 0)];
    world.apply(&ops.map(|op| (1, 0, op)));
    world
}

/// The paths that an answer reports as created.
fn created(answer: &NaiveAnswer) -> Vec<&str> {
    match answer {
        NaiveAnswer::Created(path, _) => vec![path.as_str()],
        NaiveAnswer::Multi(parts) => parts.iter().flat_map(created).collect(),
        _ => Vec::new(),
    }
}

fn part() -> impl Strategy<Value = Op> {
    let path = |names: [&'static str; 2]| prop::sample::select(names.to_vec());
    prop_oneof![
        3 => (path(["/q/a-", "/q/b-"]), prop::sample::select(vec![2, 3, 6]))
            .prop_map(|(path, flags)| create(path, 0, flags)),
        1 => path(["/q/x", "/q/y"]).prop_map(|path| create(path, 0, 0)),
        1 => path(["/q/x", "/q/a-2147483646"]).prop_map(|path| Op::Delete { path: path.into(), version: -1 }),
    ]
}

fn write() -> impl Strategy<Value = (i64, usize, Op)> {
    let op = prop_oneof![2 => part(), 1 => prop::collection::vec(part(), 1..5).prop_map(Op::Multi)];
    op.prop_map(|op| (1, 0, op))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    /// Danger: two contenders for a lock get one number, or a later one gets a lower number.
    #[test]
    fn sequence_numbers_only_rise(batches in prop::collection::vec(prop::collection::vec(write(), 1..6), 1..5)) {
        let mut world = near_the_end();
        let mut replica = Tree::new(config());
        for batch in &batches {
            world.apply(batch);
            world.check_newest();
        }
        let mut last = 0;
        for record in &world.records {
            let answer = answer_of(&replica.apply(record).unwrap().answer);
            for (_, digits) in created(&answer).into_iter().filter_map(|path| path.split_once('-')) {
                let number: i32 = digits.parse().unwrap();
                assert!(number > last, "{number} after {last}");
                last = number;
            }
        }
    }
}

/// Danger: Keeper's writes get past the end, or a refused one uses up the numbers of its earlier parts.
#[test]
fn keeper_writes_stop_at_the_last_number() {
    let mut world = near_the_end();
    let sequential = create("/q/n-", 0, 2);
    let mut write = |count: usize| {
        let mut operations = vec![KeeperOperation::create_if_not_exists("/q/first", b"", vec![Acl::OPEN])];
        operations.extend((0..count).map(|_| KeeperOperation::from(sequential.request())));
        let zxid = Zxid(world.tree.last_applied().0 + 1);
        let header = TxnHeader { session: SessionId(1), cxid: 1, zxid, time_ms: 1, kind: OpCode::Multi };
        let mut record = BytesMut::new();
        world.tree.prepare_keeper(&header, &operations, &[], &mut record);
        let answer = apply_as_a_leader(&mut world.tree, &record.freeze()).answer;
        answer_of(&answer.for_keeper(std::iter::repeat_n(Extension::None, count + 1)))
    };
    let refused_after = |parts: usize| {
        let mut answers = vec![NaiveAnswer::Error(ErrorCode::OK); parts];
        answers.push(NaiveAnswer::Error(ErrorCode::BAD_ARGUMENTS));
        NaiveAnswer::Multi(answers)
    };
    assert_eq!(write(4), refused_after(4));
    assert_eq!(created(&write(3)), ["/q/n-2147483644", "/q/n-2147483645", "/q/n-2147483646"]);
    assert_eq!(write(1), refused_after(1));
}
