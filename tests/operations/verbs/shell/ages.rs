//! Deleting by age with the runbook's commands, and restoring to a time.

use super::{
    Bench,
    past::{PastLog, runbook_steps, undo_command},
    restore::tool,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};
use support::{Client, Dice, SetOnDrop, tree};
use zkfast_config::calendar::wall_ms;
use zkfast_wire::ErrorCode;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const SESSION_MS: i32 = 600_000;
const QUEUE: &str = "/app/queue";
const EPHEMERAL_SEQUENTIAL: i32 = 3;

fn log_with_queue(time_ms: i64) -> PastLog {
    let mut log = PastLog::default();
    log.time_ms = time_ms;
    log.create("/app", None);
    log.create(QUEUE, None);
    log
}

/// What has really happened to a znode.
#[derive(Default)]
struct Usage {
    is_recent: bool,
    has_had_children: bool,
    version: i32,
}

/// Random writes from 30 to 8 days ago, and then within the last 6 days.
fn random_past(dice: &mut Dice) -> (PastLog, BTreeMap<String, Usage>) {
    let now_ms = wall_ms();
    let mut log = log_with_queue(now_ms - 31 * DAY_MS);
    let mut znodes = BTreeMap::from([(QUEUE.to_owned(), Usage::default())]);
    for step in 0..800 {
        let is_recent = step >= 660;
        let hours_ago = if is_recent { 801 - step } else { 30 * 24 - step * 22 * 24 / 660 };
        log.time_ms = now_ms - hours_ago * HOUR_MS;
        let path = znodes.keys().nth(dice.below(znodes.len())).expect("a znode").clone();
        let usage = znodes.get_mut(&path).expect("a znode");
        usage.is_recent |= is_recent;
        match dice.below(4) {
            0 => {
                usage.version += 1;
                log.set(&path, step.to_string().as_bytes(), usage.version);
            }
            1 => {
                usage.has_had_children = true;
                log.use_lock(&path);
            }
            _ => {
                usage.has_had_children = true;
                let child = format!("{path}/{step}");
                log.create(&child, [None, Some(&b""[..]), Some(b"job")][dice.below(3)]);
                znodes.insert(child, Usage { is_recent, ..Usage::default() });
            }
        }
    }
    (log, znodes)
}

/// The data of each znode.
fn contents(client: &mut Client) -> BTreeMap<String, Option<Vec<u8>>> {
    tree::read(client, QUEUE).into_iter().map(|(path, node)| (path, node.data)).collect()
}

fn follow_runbook_on_random_tree(seed: u64) {
    let dice = &mut Dice::new(seed);
    let (log, mut znodes) = random_past(dice);
    let bench = log.start();
    let live = Vec::from_iter(znodes.keys().filter(|_| dice.one_in(20)).cloned());
    live.iter().for_each(|path| znodes.get_mut(path).expect("a znode").is_recent = true);
    let use_znodes = |app: &mut Client| {
        for (index, path) in live.iter().enumerate() {
            let lost = format!("seed {seed}: {path} is in use");
            match index % 3 {
                0 => _ = app.set(path, b"live", -1).expect(&lost),
                // A lock, or a job that its consumer finishes.
                kind => {
                    let flags = if kind == 1 { EPHEMERAL_SEQUENTIAL } else { 2 };
                    let (child, _) = app.create(&format!("{path}/x-"), b"", flags).expect(&lost);
                    app.delete(&child, -1).expect(&lost);
                }
            }
        }
    };
    let mut app = bench.server.client(SESSION_MS);
    use_znodes(&mut app);
    let before = contents(&mut app);

    let is_over = AtomicBool::new(false);
    let [_, preview, deletion] = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                assert!(app.is_silent_for(Duration::from_millis(100)));
                use_znodes(&mut app);
            }
        });
        let _end = SetOnDrop(&is_over);
        runbook_steps().map(|step| bench.on_host(&step).expect(0, &[]))
    });
    assert!(preview.out.starts_with(QUEUE), "seed {seed}: {preview:?}");
    let after = contents(&mut app);
    let gone =
        BTreeSet::from_iter(before.keys().filter(|path| !after.contains_key(*path)).map(String::as_str));
    assert_eq!(BTreeSet::from_iter(deletion.out.lines()), gone, "seed {seed}");
    for (path, usage) in &znodes {
        let is_gone = gone.contains(path.as_str());
        assert!(!(is_gone && usage.is_recent), "seed {seed}: {path} was used within the age");
        assert!(is_gone || usage.is_recent || usage.has_had_children, "seed {seed}: {path} has leaked");
    }
    let with_data = gone.iter().filter(|path| before[**path].as_ref().is_some_and(|data| !data.is_empty()));
    assert!(
        deletion.err.contains(&format!(". {} of them held data.", with_data.count())),
        "{}",
        deletion.err
    );

    bench.on_host(undo_command(&deletion.err)).ok();
    assert!(contents(&mut app) == before, "seed {seed}: the undo is not exact");
}

/// Danger: the runbook deletes a znode whose data or children are in use, or its undo restores other znodes.
#[test]
fn runbook_deletes_only_unused_znodes_and_its_undo_restores_exactly_those() {
    let seed = Dice::seed();
    thread::scope(|scope| {
        for round in 0..if support::is_full_size() { 16 } else { 3 } {
            scope.spawn(move || follow_runbook_on_random_tree(seed.wrapping_add(round)));
        }
    });
}

/// Danger: the caution about locks leaves the parents that have leaked, or spares none that is used rarely.
#[test]
fn runbook_deletes_all_leaked_lock_parents_but_the_newest() {
    const LEAKED: usize = 70_000;
    let mut log = log_with_queue(wall_ms() - 30 * DAY_MS);
    log.create("/app/queue/daily", None);
    for number in 0..LEAKED {
        let parent = format!("{QUEUE}/lock-{number}");
        log.create(&parent, None);
        log.use_lock(&parent);
    }
    log.time_ms += 29 * DAY_MS;
    log.use_lock("/app/queue/daily");
    let bench = log.start();
    let [_, _, deletion] = runbook_steps();
    assert_eq!(bench.on_host(&deletion).ok().lines().count(), LEAKED - 1);
    assert_eq!(bench.run("ls /app/queue").ok(), "[daily, lock-69999]\n");
}

/// Danger: the command's own deletes make an old parent look used, or a wrong clock makes a used one look
/// old.
#[test]
fn parents_are_judged_by_their_past_despite_a_clock_that_went_back() {
    let old_ms = wall_ms() - 30 * DAY_MS;
    let mut log = log_with_queue(old_ms);
    log.create("/app/a-lock", None);
    (0..200).for_each(|number| log.create(&format!("{QUEUE}/{number}"), None));
    log.time_ms += 29 * DAY_MS;
    log.create("/app/z-young", None);
    log.use_lock("/app/a-lock");
    log.time_ms = old_ms;
    log.create("/app/b-misdated", None);
    let bench = log.start();
    bench.run("find / -mtime +6 ! -name b-* -delete").expect(0, &["Deleted 201 nodes"]);
    assert_eq!(bench.run("ls /app").ok(), "[a-lock, b-misdated, z-young]\n");
}

/// Writes `old.cfg`, its data directory and `old.backup`.
fn back_up(bench: &Bench, log: PastLog) {
    log.write(&bench.home.path().join("old"));
    let config = "dataDir=old/data\nclientPort=1\nsnapshot.trust.empty=true\n";
    std::fs::write(bench.home.path().join("old.cfg"), config).expect("a file");
    tool(bench, "backup old.backup --from old.cfg --history --whole-log").ok();
}

/// Danger: one write under a wrong clock makes a time stand for another state, and the command succeeds.
#[test]
fn time_that_the_log_passes_twice_is_refused_with_the_zxids() {
    const NOON_MS: i64 = 1_772_366_400_000;
    let bench = PastLog::default().start();
    let mut log = PastLog::default();
    for (hour, path) in
        [(0, "/app"), (1, "/app/a"), (9, "/app/ahead"), (2, "/app/b"), (4, "/app/c"), (11, "/end")]
    {
        log.time_ms = NOON_MS + hour * HOUR_MS;
        log.create(path, None);
    }
    back_up(&bench, log);
    let server = bench.server.address;
    for command in [
        "restore old.backup --data-dir new --until".to_owned(),
        format!("cli -server {server} restore /app old.backup -until"),
        format!("cli -server {server} restore /app old.cfg -whole-log -until"),
        format!("undo /app old.backup --server {server} --by 0x1 --until"),
        format!("undo /app old.backup --server {server} --by 0x1 --since"),
    ] {
        let places = [
            "go back across 2026-03-01T15:00:00.000Z",
            "0x2 (2026-03-01T13:00:00.000Z) is followed by 0x3 (2026-03-01T21:00:00.000Z)",
            "0x4 (2026-03-01T14:00:00.000Z) is followed by 0x5 (2026-03-01T16:00:00.000Z)",
        ];
        tool(&bench, &format!("{command} 2026-03-01T15:00:00Z")).expect(1, &places);
    }
    assert_eq!(bench.server.client(SESSION_MS).exists("/app", false).err(), Some(ErrorCode::NO_NODE.0));
    for (point, zxid) in [("0x4", "0x4"), ("2026-03-01T13:30:00Z", "0x2"), ("2026-03-01T22:00:00Z", "0x5")] {
        let state = [&format!("state of {zxid} ")[..]];
        tool(&bench, &format!("restore old.backup --data-dir {zxid} --until {point}")).expect(0, &state);
        let words = format!("restore -n /app old.cfg -whole-log -until {point}");
        bench.run(&words).expect(0, &[&format!("as of {zxid} ")]);
    }
}

/// Danger: one write under a clock that was ahead hides that a backup has stalled.
#[test]
fn backup_is_not_current_through_the_time_of_a_misdated_write() {
    const YEAR_2100_MS: i64 = 4_102_444_800_000;
    let bench = PastLog::default().start();
    let mut log = log_with_queue(wall_ms() - DAY_MS);
    for (time_ms, path) in [(YEAR_2100_MS, "/app/ahead"), (wall_ms() - HOUR_MS, "/app/last")] {
        log.time_ms = time_ms;
        log.create(path, None);
    }
    back_up(&bench, log);
    let report = tool(&bench, "verify old.backup").text();
    assert!(report.contains("to 0x4 (") && !report.contains("(2100-"), "{report}");
}

/// Danger: a printed undo is refused, because a new leader has skipped the zxid at which its range begins.
#[test]
fn undo_of_named_sessions_may_begin_at_a_skipped_zxid() {
    let bench = PastLog::default().start();
    let mut log = log_with_queue(1);
    log.last = 1 << 32;
    log.create("/app/new", None);
    back_up(&bench, log);
    let undo = format!("undo /app old.backup -n --server {} --zxid 0x3..0x100000001", bench.server.address);
    tool(&bench, &undo).fails(1, "does not have transaction 0x3");
    let ran = tool(&bench, &format!("{undo} --by 0x1"));
    assert!(ran.out.contains("Reversing 1 change"), "{ran:?}");
}
