//! Tests that a start can be repeated. The repair of a torn log may remove the only proof that damage at the
//! end of the previous log is harmless.

use super::{
    RecoveryOptions, recover,
    replay::{self, ReplayError, Replayed},
};
use crate::{
    data_dirs::DataDirs,
    log::segment::{BLOCK_BYTES, FlushMark, LOG_HEADER, SECTOR_BYTES, log_name, push_record},
    snapshot::{self, SnapshotOptions},
};
use std::{fs, ops::Range};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::{ErrorCode, OpCode, SessionId, Txn, TxnHeader, Zxid};

/// The transactions in each log. They end in its second sector, and its first sector has 10 whole ones.
const RECORDS: i64 = 15;

/// A log that was written in one flush.
fn log_of(zxids: Range<i64>) -> Vec<u8> {
    let previous = Zxid(zxids.start - 1);
    let mut bytes = LOG_HEADER.to_vec();
    for zxid in zxids.map(Zxid) {
        let header = TxnHeader { session: SessionId(1), cxid: 1, zxid, time_ms: 1, kind: OpCode::Error };
        let mut transaction = Vec::new();
        Txn::Error(ErrorCode::SYSTEM_ERROR).encode_record(&header, &mut transaction);
        push_record(&mut bytes, &transaction);
    }
    let end = bytes.len() as u64;
    bytes.resize(FlushMark::offset(end) as usize, 0);
    bytes.extend(FlushMark { begin: LOG_HEADER.len() as u64, end, previous, zero_portions: 0 }.encode());
    bytes
}

/// The bytes of a sector, without the file header.
fn sector(index: usize) -> Range<usize> {
    (index * SECTOR_BYTES).max(LOG_HEADER.len())..(index + 1) * SECTOR_BYTES
}

/// Writes a snapshot, and one log for each of `faults`: a range of the log, and the byte that fills it.
fn write_files(dirs: &DataDirs, snapshot_at: i64, faults: &[(Range<usize>, u8)]) {
    let mut tree = Tree::new(TreeConfig::default());
    tree.set_last_applied(Zxid(snapshot_at));
    snapshot::write(tree.snapshot(), dirs, SnapshotOptions::default(), None).unwrap();
    for (index, (range, byte)) in faults.iter().enumerate() {
        let first = index as i64 * RECORDS + 1;
        let mut log = log_of(first..first + RECORDS);
        log[range.clone()].fill(*byte);
        fs::write(dirs.logs.join(log_name(Zxid(first))), log).unwrap();
    }
}

/// Interrupts the first start after each of its repairs. All later starts must reach `last`.
fn check(snapshot_at: i64, faults: &[(Range<usize>, u8)], last: i64) {
    for done in 0.. {
        let home = tempfile::tempdir().unwrap();
        let dirs = DataDirs { snapshots: home.path().to_owned(), logs: home.path().to_owned() };
        write_files(&dirs, snapshot_at, faults);
        let (covered, rules) = (replay::Covered::Read, super::ReadRules::START);
        let replayed = replay::replay::<ReplayError>(&dirs, Zxid(snapshot_at), covered, rules, |_| Ok(()));
        let planned = replayed.unwrap().0.repairs;
        assert_eq!(planned.len(), faults.len(), "{planned:?}");
        replay::repair(&dirs, &Replayed { repairs: planned[..done].to_vec(), ..Replayed::default() })
            .unwrap();
        for start in 0..2 {
            let recovered = recover(&dirs, &TreeConfig::default(), &RecoveryOptions::default())
                .unwrap_or_else(|error| panic!("start {start} after {done} of {planned:?}: {error}"));
            assert_eq!(
                (recovered.last, recovered.replayed.records),
                (Zxid(last), (last - snapshot_at) as u64)
            );
            assert!(recovered.replayed.gaps.is_empty());
            assert!(start == 0 || recovered.replayed.repairs.is_empty());
        }
        if done == planned.len() {
            break;
        }
    }
}

/// Danger: damage to mere padding stops the second start.
#[test]
fn start_is_repeatable_after_a_mark_is_cut_off() {
    check(3, &[(sector(2), 0xff), (sector(1), 0)], RECORDS + 10);
    // The repair of the second log removes the proof for the first.
    check(3, &[(sector(2), 0xff), (sector(2), 0xff), (sector(1), 0)], 2 * RECORDS + 10);
}

/// Danger: the server cannot be started again, although its snapshot has every transaction.
#[test]
fn start_is_repeatable_after_a_log_is_removed() {
    for removed in [sector(0), 0..BLOCK_BYTES] {
        check(RECORDS, &[(sector(1), 0xff), (removed.clone(), 0)], RECORDS);
        // The second log has no record left, so the first one is read as well.
        check(2 * RECORDS, &[(sector(1), 0xff), (0..BLOCK_BYTES, 0xff), (removed, 0)], 2 * RECORDS);
    }
}
