//! One member of three has a damaged file: each kind of file, each kind of damage, on a leader or a follower, stopped or running.
//!
//! Every cell must end with all acknowledged writes and equal data on all members, without an operator. Each test is one kind of
//! file, and runs one of its 20 cells. `ZKFAST_DAMAGE_CELLS=all` runs them all, and `ZKFAST_DAMAGE_CELLS="Missing leader"` runs
//! those whose name contains that text.

use crate::LONG_SESSION_MS;
use std::{fs, panic::catch_unwind, path::PathBuf};
use support::{
    Kind, await_that,
    cluster::{Cluster, Shape},
    damage::{Damage, failing_disk},
    small_disk::SmallDisk,
    tree,
};
use zkfast_storage::{DataDirs, records::Records, recovery::recover, snapshot};
use zkfast_tree::TreeConfig;
use zkfast_zab::{Condition, Health};

/// The member that misses most writes. Of the other two, member 2 leads.
const LAGGING: usize = 0;

/// 16 znodes with this value fill several pages of a log or a snapshot.
const VALUE: [u8; 1000] = [b'v'; 1000];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DamagedFile {
    /// The log with so many newer ones. The newest snapshot needs the last two logs.
    Log(usize),
    /// The snapshot with so many newer ones.
    Snapshot(usize),
    OnlySnapshot,
    Small(&'static str),
}

macro_rules! rows {
    ($($(#[$ignore:meta])? $name:ident: $file:expr,)*) => {
        const FILES: &[DamagedFile] = &[$($file),*];
        $(#[test]
        $(#[$ignore])?
        fn $name() {
            run_row($file);
        })*
    };
}

rows! {
    newest_log: DamagedFile::Log(0),
    older_needed_log: DamagedFile::Log(1),
    covered_log: DamagedFile::Log(2),
    newest_snapshot: DamagedFile::Snapshot(0),
    #[ignore = "needs mkfs, namespaces, root"]
    older_snapshot: DamagedFile::Snapshot(1),
    only_snapshot: DamagedFile::OnlySnapshot,
    current_epoch: DamagedFile::Small("currentEpoch"),
    accepted_epoch: DamagedFile::Small("acceptedEpoch"),
    committed_zxid: DamagedFile::Small("committedZxid"),
    #[ignore = "needs mkfs, namespaces, root"]
    member_lines: DamagedFile::Small("memberLines"),
    start_lines: DamagedFile::Small("startLines"),
    member_state: DamagedFile::Small("memberState"),
    origin: DamagedFile::Small("zkfast.origin"),
    lock: DamagedFile::Small("zkfast.lock"),
}

fn run_row(file: DamagedFile) {
    let wanted = std::env::var("ZKFAST_DAMAGE_CELLS").ok();
    let row = FILES.iter().position(|other| *other == file).expect("a row");
    // 5 and 4 have no common factor, so this visits each cell once, and neighbouring rows sample different cells.
    let cells = (row..row + if wanted.is_some() { 20 } else { 1 }).map(|cell| {
        let (damage, leads, runs) = (Damage::ALL[cell % 5], cell % 2 == 0, cell % 4 >= 2);
        let (role, state) =
            (if leads { "leader" } else { "follower" }, if runs { "running" } else { "stopped" });
        (format!("{damage:?} {role} {state}"), move || run_cell(file, damage, leads, runs))
    });
    let is_wanted = |name: &str| wanted.as_ref().is_none_or(|text| text == "all" || name.contains(text));
    let (mut count, mut failed) = (0, Vec::new());
    for (name, run) in cells.filter(|(name, _)| is_wanted(name)) {
        eprintln!("cell: {file:?} {name}");
        count += 1;
        failed.extend(catch_unwind(run).is_err().then_some(name));
    }
    assert!(count > 0 && failed.is_empty(), "{file:?}: of {count} cells these failed: {failed:?}");
}

fn run_cell(file: DamagedFile, damage: Damage, leads: bool, runs: bool) {
    let (victim, healthy) = if leads { (2, 1) } else { (1, 2) };
    let Some(mut ensemble) = DamagedEnsemble::new(file, damage, victim) else { return };
    ensemble.write_history(file);
    if runs {
        let (path, offset) = ensemble.locate(file);
        // Frozen, so that it does not replace the file while the damage is verified.
        ensemble.cluster.server(victim).freeze(true);
        damage.apply(&path, offset);
        ensemble.cluster.server(victim).freeze(false);
        // The lagging member must catch up from the victim, so a follower has to take over.
        if !leads {
            ensemble.cluster.kill(healthy);
        }
        ensemble.start(&[LAGGING]);
        if !leads {
            ensemble.start(&[healthy]);
        }
        ensemble.write();
        ensemble.assert_equal_data();
        ensemble.cluster.kill(victim);
    } else {
        ensemble.start(&[LAGGING]);
        let (path, offset) = ensemble.locate(file);
        ensemble.cluster.kill(victim);
        damage.apply(&path, offset);
    }
    ensemble.start(&[victim]);
    ensemble.write();
    ensemble.assert_equal_data();
}

struct DamagedEnsemble {
    disk: Option<SmallDisk>,
    cluster: Cluster,
    /// The member whose file is damaged, and its directories.
    victim: usize,
    dirs: DataDirs,
    acknowledged: Vec<String>,
}

impl DamagedEnsemble {
    fn new(file: DamagedFile, damage: Damage, victim: usize) -> Option<Self> {
        // With this factor, a lagging member catches up from the logs wherever they reach back far enough.
        let reconfigures = file == DamagedFile::Small("startLines");
        let lines = vec!["snapshotSizeFactor=100000".to_owned(), format!("reconfigEnabled={reconfigures}")];
        let cluster = Cluster::new(&[Kind::Zkfast; 3], Shape { lines, ..Shape::default() });
        let disk =
            if damage == Damage::Unreadable { Some(failing_disk(cluster.home(victim))?) } else { None };
        let dirs = DataDirs::new(&disk.as_ref().map_or(cluster.data_dir(victim), |disk| disk.file("")), None);
        Some(Self { disk, cluster, victim, dirs, acknowledged: Vec::new() })
    }

    fn start(&mut self, members: &[usize]) {
        for &index in members {
            match self.disk.as_ref().filter(|_| index == self.victim) {
                Some(disk) => self.cluster.launch_behind(index, disk.launcher(), &disk.file("myid")),
                None => self.cluster.launch(index),
            }
        }
        self.cluster.await_all();
    }

    fn write(&mut self) {
        let mut client = self.cluster.server(self.victim).client(LONG_SESSION_MS);
        self.acknowledged.extend((0..16).map(|_| client.create("/data/n", &VALUE, 2).expect("a write").0));
        client.close();
    }

    /// Leaves the victim with 4 logs, and with snapshots after the first two. The lagging member is down, and has only the first log.
    fn write_history(&mut self, file: DamagedFile) {
        self.start(&[2, 1]);
        self.cluster.server(2).client(LONG_SESSION_MS).create("/data", b"", 0).expect("a write");
        self.write();
        self.start(&[LAGGING]);
        self.cluster.kill(LAGGING);
        for logs in 1..4 {
            [1, 2].into_iter().for_each(|index| self.cluster.kill(index));
            if logs <= 2 {
                let config = TreeConfig { has_digests: true, ..TreeConfig::default() };
                let mut tree = recover(&self.dirs, &config, &Default::default()).expect("intact files").tree;
                if file == DamagedFile::OnlySnapshot {
                    self.dirs.snapshots().unwrap().iter().for_each(|old| fs::remove_file(&old.path).unwrap());
                }
                let options = snapshot::SnapshotOptions { has_digest: true, ..Default::default() };
                snapshot::write(tree.snapshot(), &self.dirs, options, None).expect("a snapshot");
            }
            self.start(&[2, 1]);
            self.write();
        }
        assert_eq!(self.cluster.leader(), 2);
    }

    /// The victim's file, and the middle of its content.
    fn locate(&self, file: DamagedFile) -> (PathBuf, u64) {
        let (logs, snapshots) = (self.dirs.logs().unwrap(), self.dirs.snapshots().unwrap());
        assert_eq!(logs.iter().filter(|log| log.zxid > snapshots[snapshots.len() - 1].zxid).count(), 2);
        for entry in fs::read_dir(&self.dirs.snapshots).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let has_row =
                FILES.iter().any(|file| matches!(file, DamagedFile::Small(row) if name.starts_with(row)));
            let is_large = ["log.", "snapshot.", "prepared-"].iter().any(|prefix| name.starts_with(prefix));
            assert!(has_row || is_large, "the table has no row for {name}");
        }
        let path = match file {
            DamagedFile::Log(newer) => logs[logs.len() - 1 - newer].path.clone(),
            DamagedFile::Snapshot(newer) => snapshots[snapshots.len() - 1 - newer].path.clone(),
            DamagedFile::OnlySnapshot => snapshots[0].path.clone(),
            DamagedFile::Small(name) => self.dirs.snapshots.join(name),
        };
        if file == DamagedFile::Small("memberState") {
            // Only a member that is not intact has this file.
            fs::write(&path, format!("{}\n", Health::new(Condition::Incomplete, logs[0].zxid))).unwrap();
        }
        await_that("the file is written", || path.exists());
        let bytes = fs::read(&path).unwrap();
        let used = Records::new(&bytes).last().map_or(bytes.len(), |record| record.end);
        (path, used as u64 / 2)
    }

    fn assert_equal_data(&self) {
        let trees = [0, 1, 2].map(|index| {
            let mut client = self.cluster.server(index).client(LONG_SESSION_MS);
            client.sync("/");
            tree::read(&mut client, "/data")
        });
        for path in &self.acknowledged {
            assert!(
                trees[0].get(path).is_some_and(|node| node.data == Some(VALUE.to_vec())),
                "{path} is lost"
            );
        }
        assert_eq!(trees[0].len(), 1 + self.acknowledged.len());
        for (index, tree) in trees.iter().enumerate() {
            tree::assert_equal(&trees[0], tree, &format!("members 1 and {}", index + 1));
            await_that("no alarm is left", || {
                self.cluster.server(index).monitor("zk_data_differs").as_deref() == Some("0")
            });
        }
    }
}
