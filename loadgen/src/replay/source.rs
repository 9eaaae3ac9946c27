//! The recorded history: one snapshot and the transactions after it, from a data directory or a backup.
//!
//! It only reads, through the readers of `zkfast-storage`, and holds one record at a time.

use anyhow::{Context, anyhow, bail, ensure};
use std::{
    cell::Cell,
    collections::VecDeque,
    fs::{self, File},
    io::Read,
    ops::ControlFlow,
    path::{Path, PathBuf},
    time::Duration,
};
use zkfast_storage::{
    DataDirs,
    backup_file::{BackupItem, BackupReader, BackupSpan},
    data_dirs::{NamedFile, first_log_after},
    history,
    log_scan::{self, LogEvent, ScanOptions},
    snapshot::InvalidSnapshot,
    snapshot_scan::{self, SnapshotEntry},
};
use zkfast_wire::{Txn, TxnHeader, Zxid};

/// The start of the busiest period is exact to 1/1000 of its length.
const SLICES: u128 = 1000;

enum Files {
    Directory { dirs: DataDirs, snapshot: PathBuf, logs: Vec<NamedFile> },
    Backup(BackupSpan),
}

/// The newest part of a server's history that has no gap.
pub(super) struct Source {
    pub(super) path: PathBuf,
    files: Files,
    /// The snapshot has every transaction through this one.
    base: Zxid,
    /// The snapshot has no effect of a transaction after this one. It may have effects of those after `base`,
    /// because Apache applies transactions while it writes a snapshot.
    exact_from: Zxid,
}

/// Consecutive transactions. Those that failed are not counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Period {
    pub(super) first: Zxid,
    pub(super) last: Zxid,
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
    pub(super) transactions: u64,
}

impl Period {
    pub(super) fn seconds(&self) -> f64 {
        self.last_ms.saturating_sub(self.first_ms).max(1) as f64 / 1e3
    }

    fn extend(&mut self, later: Self) {
        (self.last, self.last_ms) = (later.last, later.last_ms);
        self.transactions += later.transactions;
    }
}

/// Whether the transaction changed nothing.
pub(super) fn has_failed(txn: &Txn<'_>) -> bool {
    match txn {
        Txn::Multi(parts) => parts.iter().any(has_failed),
        txn => matches!(txn, Txn::Error(_)),
    }
}

impl Source {
    /// `path` is a dataDir, its `version-2` or a backup. `log_dir` is the dataLogDir.
    pub(super) fn open(path: &Path, log_dir: Option<&Path>) -> anyhow::Result<Self> {
        let facts = fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
        if facts.is_dir() {
            return Self::directory(path, log_dir.unwrap_or(path));
        }
        ensure!(facts.is_file(), "{} is not a data directory or a regular file", path.display());
        ensure!(log_dir.is_none(), "--data-log-dir needs a data directory, and {} is a file", path.display());
        let mut reader = BackupReader::open(path)
            .map_err(|error| anyhow!("{error}; name a backup or a data directory"))?;
        let index = reader.index(|_| {});
        index.damage.map_or(Ok(()), Err)?;
        let span = *index.spans.last().context("the backup has no snapshot")?;
        let (base, exact_from) = (span.base.zxid, span.base.exact_from);
        Ok(Self { path: path.to_owned(), files: Files::Backup(span), base, exact_from })
    }

    fn directory(path: &Path, log_dir: &Path) -> anyhow::Result<Self> {
        let [snapshots, logs] = [path, log_dir].map(|dir| {
            let below = dir.join("version-2");
            if below.is_dir() { below } else { dir.to_owned() }
        });
        let dirs = DataDirs { snapshots, logs };
        let snapshots = dirs.snapshots().with_context(|| format!("cannot read {}", path.display()))?;
        let mut logs = dirs.logs().with_context(|| format!("cannot read {}", log_dir.display()))?;
        let check = |file: &NamedFile| {
            snapshot_scan::check(snapshot_scan::plain(File::open(&file.path)?)?).map_err(anyhow::Error::from)
        };
        let mut reason = anyhow!("there is none; name the dataDir, and the dataLogDir with --data-log-dir");
        let newest = snapshots.iter().rev().find(|file| {
            check(file).map_err(|error| reason = error.context(file.path.display().to_string())).is_ok()
        });
        let Some(newest) = newest else { bail!("{} has no usable snapshot: {reason:#}", path.display()) };
        ensure!(
            !logs.is_empty(),
            "{} has no transaction log; name the server's dataLogDir with --data-log-dir",
            log_dir.display()
        );
        let oldest = history::find_older_history(&dirs, newest.zxid, u64::MAX)?.map(|(zxid, _)| zxid);
        let first = snapshots.iter().find(|file| Some(file.zxid) == oldest).unwrap_or(newest);
        let facts = check(first).with_context(|| format!("cannot read {}", first.path.display()))?;
        logs.drain(..first_log_after(&logs, first.zxid));
        let files = Files::Directory { dirs, snapshot: first.path.clone(), logs };
        Ok(Self { path: path.to_owned(), files, base: first.zxid, exact_from: facts.newest.max(first.zxid) })
    }

    /// The directories, unless the source is a backup.
    pub(super) const fn dirs(&self) -> Option<&DataDirs> {
        match &self.files {
            Files::Directory { dirs, .. } => Some(dirs),
            Files::Backup(_) => None,
        }
    }

    /// Visits the sessions and znodes of the snapshot.
    pub(super) fn snapshot(&self, mut visit: impl FnMut(SnapshotEntry<'_>)) -> anyhow::Result<()> {
        let plain: Box<dyn Read> = match &self.files {
            Files::Directory { snapshot, .. } => {
                let plain = File::open(snapshot).and_then(snapshot_scan::plain);
                Box::new(plain.with_context(|| format!("cannot read {}", snapshot.display()))?)
            }
            Files::Backup(span) => Box::new(BackupReader::open(&self.path)?.into_snapshot(span)),
        };
        let scanned = snapshot_scan::scan::<InvalidSnapshot>(plain, |entry| {
            visit(entry);
            Ok(())
        });
        scanned.map(drop).with_context(|| format!("cannot read the snapshot in {}", self.path.display()))
    }

    /// Visits the transactions after the snapshot in order, each with the percentage of the bytes read so
    /// far. Returns a warning for each place where a log may be missing.
    pub(super) fn transactions(
        &self,
        mut visit: impl FnMut(&TxnHeader, &Txn<'_>, u64) -> ControlFlow<()>,
    ) -> anyhow::Result<Vec<String>> {
        let (mut last, mut gaps) = (self.base, Vec::new());
        // `Err(None)` ends the reading without an error.
        let mut take = |zxid: Zxid, record: &[u8], percent: u64| -> Result<(), Option<anyhow::Error>> {
            if zxid <= last {
                return Ok(());
            }
            last = zxid;
            let (header, txn, _) = Txn::decode_record(record)
                .with_context(|| format!("cannot decode transaction {zxid} in {}", self.path.display()))?;
            visit(&header, &txn, percent).continue_value().ok_or(None)
        };
        let ended = match &self.files {
            Files::Directory { logs, .. } => {
                let sizes = logs.iter().filter_map(|log| fs::metadata(&log.path).ok());
                let (bytes, read) = (sizes.map(|facts| facts.len()).sum::<u64>().max(1), Cell::new(0));
                let on_read = |more| read.set(read.get() + more);
                // These options skip the check of a log's end, which would map the whole file into memory.
                log_scan::scan(logs, ScanOptions::after(self.base), &on_read, |event| match event {
                    LogEvent::Record(record, _) => {
                        take(record.zxid, record.transaction, read.get() * 100 / bytes)
                    }
                    LogEvent::Finding(finding) if finding.is_damage => Err(Some(anyhow!("{finding}"))),
                    LogEvent::Finding(finding) => {
                        // A finding without an offset concerns a whole file, so a log may be missing there.
                        gaps.extend(finding.offset.is_none().then(|| format!("{finding}.")));
                        Ok(())
                    }
                })
                .map(drop)
            }
            Files::Backup(span) => {
                let mut reader = BackupReader::open(&self.path)?;
                reader.seek(span);
                loop {
                    let percent = reader.offset() * 100 / reader.length();
                    match reader.next_item()? {
                        Some(BackupItem::Transaction(record)) => {
                            match take(record.zxid, record.transaction, percent) {
                                Ok(()) if record.zxid < span.last => {}
                                ended => break ended,
                            }
                        }
                        Some(_) => {}
                        None => break Ok(()),
                    }
                }
            }
        };
        ended.or_else(|error| error.map_or(Ok(()), Err))?;
        Ok(gaps)
    }

    /// Reads all transactions, and returns them as one period, or the busiest period of the given length.
    /// Also returns the warnings of [`Self::transactions`].
    pub(super) fn survey(
        &self,
        busiest: Option<Duration>,
        mut on_percent: impl FnMut(u64) -> ControlFlow<()>,
    ) -> anyhow::Result<(Period, Vec<String>)> {
        let mut survey = Survey::new(busiest);
        let gaps = self.transactions(|header, txn, percent| {
            if header.zxid > self.exact_from && !has_failed(txn) {
                survey.add(header.zxid, header.time_ms);
            }
            on_percent(percent)
        })?;
        survey.best.map(|period| (period, gaps)).with_context(|| {
            format!(
                "{} has no transactions after its snapshot, so there is nothing to replay. Name a data directory, or a \
                 backup that was written with --history or --follow",
                self.path.display()
            )
        })
    }
}

/// Finds the busiest period with a sliding window over the log, which is kept in at most [`SLICES`] slices.
struct Survey {
    length_ms: i64,
    slice_ms: i64,
    slices: VecDeque<Period>,
    transactions: u64,
    best: Option<Period>,
}

impl Survey {
    fn new(length: Option<Duration>) -> Self {
        let length_ms = length.map_or(u128::MAX, |length| length.as_millis());
        let [length_ms, slice_ms] =
            [length_ms, length_ms.div_ceil(SLICES)].map(|ms| i64::try_from(ms).unwrap_or(i64::MAX).max(1));
        Self { length_ms, slice_ms, slices: VecDeque::new(), transactions: 0, best: None }
    }

    fn add(&mut self, zxid: Zxid, time_ms: i64) {
        // The clock of a new leader may be behind.
        let time_ms = self.slices.back().map_or(time_ms, |slice| time_ms.max(slice.last_ms));
        let one = Period { first: zxid, last: zxid, first_ms: time_ms, last_ms: time_ms, transactions: 1 };
        let age_ms = |slice: &Period| time_ms.saturating_sub(slice.first_ms);
        while let Some(old) = self.slices.pop_front_if(|slice| age_ms(slice) >= self.length_ms) {
            self.transactions -= old.transactions;
        }
        match self.slices.back_mut().filter(|slice| age_ms(slice) < self.slice_ms) {
            Some(slice) => slice.extend(one),
            None => self.slices.push_back(one),
        }
        self.transactions += 1;
        if self.best.is_none_or(|best| self.transactions > best.transactions) {
            let Period { first, first_ms, .. } = self.slices[0];
            self.best = Some(Period { first, first_ms, transactions: self.transactions, ..one });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: "my busiest hour" is a quiet one.
    #[test]
    fn survey_finds_the_period_with_most_transactions() {
        let check = |length: Option<u64>, expected: (i64, i64, u64, f64)| {
            let mut survey = Survey::new(length.map(Duration::from_secs));
            for (zxid, seconds) in (1..).zip([0, 1, 50, 58, 59, 57, 61, 62, 200]) {
                survey.add(Zxid(zxid), seconds * 1000);
            }
            let best = survey.best.unwrap();
            assert_eq!((best.first.0, best.last.0, best.transactions, best.seconds()), expected);
        };
        check(None, (1, 9, 9, 200.0));
        check(Some(10), (4, 8, 5, 4.0));
        check(Some(20), (3, 8, 6, 12.0));
    }
}
