//! Removes, shortens and damages random files of a real server: stopped, killed or running, and standalone or
//! a member. `check` and `verify` must predict its next start. That start and a backup must have every write
//! that the server has acknowledged, unless the loss has left no trace. `ZKFAST_DIRECTORY_SEEDS` sets the
//! number of directories.

use super::forecast::{Prediction, contents, pick, tool};
use crate::busy_machine::LONG_SESSION_MS;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use support::{
    Dice, Kind, Server, Settings,
    cluster::{Cluster, Shape},
    damage::Damage,
    script,
};
use zkfast_storage::{
    data_dirs::{log_zxid, snapshot_zxid},
    records::Records,
};
use zkfast_wire::Zxid;

/// `/`, `/zookeeper` and its two children.
const BUILT_IN_ZNODES: u64 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    Stopped,
    Killed,
    /// The server is paused while the files are damaged and read, and is then killed.
    Running,
}

/// Server 1, whose files are damaged. A cluster of one is a standalone server.
struct Site {
    cluster: Cluster,
    /// The zxids of its acknowledged creates.
    acknowledged: Vec<Zxid>,
}

impl Site {
    /// Writes in up to 3 lives of the server. The other servers are down afterwards.
    fn written(dice: &mut Dice, servers: usize, ending: Ending) -> Self {
        let lines = ["preAllocSize=64", *pick(dice, &["snapCount=20", "snapCount=100000"])];
        let mut cluster = Cluster::new(&vec![Kind::Zkfast; servers], Shape::with(&lines));
        // Server 3 never runs, so server 1 is in the quorum of each write.
        (0..servers.min(2)).for_each(|index| cluster.launch(index));
        let mut acknowledged = Vec::new();
        for life in 0..=dice.below(3) {
            if life > 0 {
                if dice.one_in(2) {
                    cluster.stop(0)
                } else {
                    cluster.kill(0)
                }
                cluster.launch(0);
            }
            support::await_that("server 1 serves", || cluster.mode(0).is_some());
            let mut client = cluster.server(0).client(LONG_SESSION_MS);
            for _ in 0..=dice.below(30) {
                acknowledged.push(client.create("/n", &[7; 500], 2).expect("a znode").1.czxid);
            }
        }
        (1..servers.min(2)).for_each(|index| cluster.kill(index));
        match ending {
            Ending::Stopped => cluster.stop(0),
            Ending::Killed => cluster.kill(0),
            Ending::Running => cluster.server(0).freeze(true),
        }
        Self { cluster, acknowledged }
    }
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("a name")
}

/// Damages a random subset of `files`, and describes that.
fn disturb(dice: &mut Dice, files: &BTreeMap<PathBuf, Vec<u8>>) -> Vec<String> {
    // The data and the markers each have their own odds, so that the loss of all of one kind is common.
    let (data_odds, marker_odds) = (*pick(dice, &[1, 2, 2, 4]), *pick(dice, &[1, 3, 1000, 1000]));
    let all = [Damage::Missing, Damage::Truncated, Damage::FlippedBit, Damage::ZeroedPage];
    let kinds = &all[..*pick(dice, &[1, 4, 4])];
    let mut changes = Vec::new();
    for (path, bytes) in files {
        let is_data = log_zxid(name(path)).or(snapshot_zxid(name(path))).is_some();
        if name(path) != "myid" && dice.one_in(if is_data { data_odds } else { marker_odds }) {
            let used = match log_zxid(name(path)) {
                Some(_) => Records::new(bytes).last().map_or(0, |record| record.end),
                None => bytes.len(),
            };
            let (damage, offset) = (*pick(dice, kinds), dice.below(used.max(1)));
            damage.apply(path, offset as u64);
            changes.push(format!("{damage:?} at {offset} of {}", name(path)));
        }
    }
    changes
}

/// The newest transaction that the damaged files prove to have existed, by the test's own rules. `before` has
/// the files as the server wrote them.
fn newest_trace(before: &BTreeMap<PathBuf, Vec<u8>>, first_write: Zxid) -> Zxid {
    let trace = |(path, old): (&PathBuf, &Vec<u8>)| {
        let new = fs::read(path).ok()?;
        if log_zxid(name(path)).is_some() {
            let is_intact = |from, to| new.get(from..to) == old.get(from..to);
            // A crash leaves whole blocks, so a file that ends elsewhere in a record was shortened.
            let is_cut = |from, to| (from + 12..to).contains(&new.len()) && new.len() % 4096 != 0;
            let is_shown = |from, to| is_intact(from, to) || is_cut(from, to);
            let shown = Records::new(old).filter(|record| is_shown(record.offset, record.end));
            return shown.last().map(|record| record.zxid);
        }
        let stored = || i64::from_str_radix(str::from_utf8(old).ok()?.trim().strip_prefix("0x")?, 16).ok();
        match name(path) {
            "committedZxid" | "neededLog" if new == *old => {
                stored().filter(|zxid| *zxid != i64::MAX).map(Zxid)
            }
            // A snapshot's name shows its state, but an unfinished one may be Apache's.
            name => snapshot_zxid(name).filter(|_| new.len() == old.len()),
        }
    };
    let has_no_data = before
        .keys()
        .all(|path| log_zxid(name(path)).or(snapshot_zxid(name(path))).is_none() || !path.exists());
    let is_marker = |path: &Path| ["committedZxid", "neededLog", "currentEpoch"].contains(&name(path));
    let has_marker =
        before.iter().any(|(path, old)| is_marker(path) && fs::read(path).is_ok_and(|new| new == *old));
    let of_markers = (has_no_data && has_marker).then_some(first_write);
    before.iter().filter_map(trace).chain(of_markers).max().unwrap_or_default()
}

/// The number of znodes and the last zxid in the line with which a server announces its start.
fn started_with(log: &str) -> (u64, Zxid) {
    let (before, after) = log.split_once(" znodes, last zxid 0x").expect(log);
    let count: u64 = before.rsplit(' ').next().and_then(|word| word.parse().ok()).expect(log);
    let zxid = after.split(',').next().and_then(|word| i64::from_str_radix(word, 16).ok()).expect(log);
    // The server counts its root twice.
    (count - 1, Zxid(zxid))
}

/// Restores the backup, if one succeeds, and returns the number of its znodes.
fn backed_up(config: &Path) -> Option<u64> {
    let home = support::directory();
    let file = home.path().join("backup");
    let backup = script::run(support::zkfast(&["backup"]).arg(&file).arg("--from").arg(config));
    (backup.code == 0).then(|| {
        script::run(support::zkfast(&["restore"]).arg(&file).arg("--data-dir").arg(home.path().join("data")))
            .ok();
        let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
        server.await_log(&["log written by"]);
        started_with(&server.log_text()).0
    })
}

/// Returns the outcome of the start, and whether writes were lost without a trace.
fn check_seed(seed: u64) -> (&'static str, bool) {
    let dice = &mut Dice::new(seed);
    let servers = *pick(dice, &[1, 1, 3]);
    let ending = *pick(dice, &[Ending::Stopped, Ending::Killed, Ending::Running]);
    let Site { mut cluster, acknowledged } = Site::written(dice, servers, ending);
    let (config, mut before) = (cluster.zoo_cfg(0), contents(&cluster.data_dir(0)));
    // No start reads the folders in version-2.
    before.retain(|path, _| path.ancestors().nth(2).is_none_or(|folder| !folder.ends_with("version-2")));
    let changes = disturb(dice, &before);
    let story = format!("ZKFAST_SEED={seed}: {servers} servers, {ending:?}, {changes:?}");
    let trace = newest_trace(&before, acknowledged[0]);
    let znodes_through = |last| BUILT_IN_ZNODES + acknowledged.partition_point(|zxid| *zxid <= last) as u64;

    let verify = tool("verify", &config);
    if let Some(znodes) = backed_up(&config) {
        assert!(znodes >= znodes_through(trace), "{story}: a backup has {znodes} znodes, and lacks {trace}");
    }
    if ending == Ending::Running {
        cluster.kill(0);
    }
    // `check` would wait for the reply of a paused server.
    let prediction = Prediction { check: tool("check", &config), verify };
    let (outcome, log) = prediction.assert_start(&config, cluster.address(0).port(), &story);
    if outcome != "succeeds" {
        assert!(!changes.is_empty(), "{story}: intact files are refused\n{log}");
        return (outcome, false);
    }
    let (znodes, last) = started_with(&log);
    assert_eq!(znodes, znodes_through(last), "{story}: the tree has a hole\n{log}");
    assert!(znodes >= znodes_through(trace), "{story}: the files show {trace}\n{log}");
    (outcome, Some(&last) < acknowledged.last())
}

/// Danger: a server serves a part of its data, or a backup succeeds with a part, or a tool passes such files.
#[test]
#[ignore = "slow"]
fn no_start_and_no_backup_lacks_writes_that_have_left_a_trace() {
    let count: u64 = support::variable("ZKFAST_DIRECTORY_SEEDS").unwrap_or(24);
    let mut outcomes = BTreeMap::<_, u64>::new();
    for index in 0..count {
        *outcomes.entry(check_seed(Dice::seed().wrapping_add(index))).or_default() += 1;
    }
    println!("(start, lost without a trace): {outcomes:?}");
    assert!(count < 24 || outcomes.len() > 2, "the directories do not vary: {outcomes:?}");
}
