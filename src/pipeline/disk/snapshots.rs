//! Schedules snapshots. A helper thread writes the tree as of one zxid, while transactions continue (P13, P16).

use super::log_writer::LogWriter;
use crate::{
    metrics::PipelineCounters,
    metrics::mutex::locked,
    pipeline::options::{LogDisk, SnapshotPolicy},
    runtime::{
        background::{BackgroundTask, BackgroundTasks},
        clock::Clock,
        worker::{Worker, WorkerTask},
    },
};
use std::sync::{Arc, Mutex, OnceLock};
use zkfast_mutation::Mutation;
use zkfast_storage::{
    DataDirs,
    compression::Compression,
    preparer::lacks_descriptors,
    purge::Purger,
    snapshot::{self, SnapshotError, SnapshotOptions, Written},
};
use zkfast_tree::{SnapshotWriter, Tree};
use zkfast_wire::Zxid;

/// The most transactions that a restart with a small tree replays, unless `snapCount` is set. Two busy CPUs replay about 500,000 sets of
/// 100 bytes a second.
pub const REPLAYED_TRANSACTIONS: u64 = 2_000_000;

/// The most bytes of log that a restart with a small tree replays, unless `snapSizeLimitInKb` is set.
pub const REPLAYED_BYTES: u64 = 1 << 30;

/// The size of a log file beside a large tree, in percent of the last snapshot.
const LOG_FILE_PERCENT: std::ops::Range<u64> = 150..250;

/// A small snapshot counts so many times: a longer log costs it little replay time, and saves snapshots.
const SMALL_TREE_FACTOR: u64 = 32;

/// It counts at most as much as so many transactions. They are at least so large, so a log has 64 MiB.
const SMALL_TREE_TRANSACTIONS: u64 = 1 << 18;
const TRANSACTION_BYTES_MIN: u64 = 256;

/// A large tree is written again at the latest when the log is this many times as large.
const LOG_PER_SNAPSHOT_MAX: u64 = 3;

/// A snapshot does not wait for the end of a shorter log. The next file could take longer to prepare than
/// such a log takes to write, so snapshots would be rarer than `snapCount` says.
const AWAITED_LOG_BYTES_MIN: u64 = 256 << 10;

/// Pause before a failed snapshot is retried, if it was interrupted or replaces a missing file.
const RETRY_MS: u64 = 5000;

/// Pause before a snapshot that can wait: after a failure, or where `zoo.cfg` sets its own schedule.
const LONG_PAUSE_MS: u64 = 60_000;

/// Age at which the newest snapshot is written again, even without a transaction. That also recomputes the tree's digest.
const AGE_MS_MAX: u64 = 24 * 3600 * 1000;

/// A snapshot that can wait follows a pause of so many times the duration of the last one: they take at most 10 % of the time.
const PAUSE_FACTOR: u64 = 9;

/// A znode's record in a snapshot, without its path and data: two lengths, the ACL's number and the stat.
const ZNODE_RECORD_BYTES: u64 = 4 + 4 + 8 + 60;

/// Why a snapshot is wanted before the policy's thresholds are reached.
#[derive(Clone, Copy, Debug)]
pub(in crate::pipeline) enum SnapshotReason {
    /// A file that a recovery needs is gone.
    Missing,
    /// The newest snapshot is a day old.
    Age,
    /// The newest snapshot needs more than the newest log.
    NewLog,
    /// The disk is full, and logs can be purged only after another snapshot.
    FullDisk,
}

/// How an attempt ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Written {
        zxid: Zxid,
        bytes: u64,
        ended_ms: u64,
    },
    /// It found no file descriptor (R6), or was cancelled.
    Interrupted,
    Failed,
}

/// A snapshot that waits for the end of a log. If it started earlier, it would need that log too.
#[derive(Clone, Copy, Debug)]
struct Request {
    /// A transaction of that log.
    zxid: Zxid,
    /// False after a short log, and once another snapshot has become due.
    may_wait: bool,
}

/// Counts transactions and runs one snapshot at a time.
#[derive(Debug)]
pub(in crate::pipeline) struct Snapshots {
    policy: SnapshotPolicy,
    dirs: DataDirs,
    transactions: u64,
    log_bytes: u64,
    /// The same two sums for the last round.
    earlier: (u64, u64),
    /// Thresholds of this round: half plus a random part, so that the servers of an ensemble do not all snapshot at once.
    transactions_due: u64,
    log_bytes_due: u64,
    /// The size of a log file in this round, in percent of the last snapshot.
    log_file_percent: u64,
    requested: Option<Request>,
    /// How far the log may outgrow the last snapshot. No log can be purged until the next snapshot is on the disk, too.
    room_bytes: u64,
    random: fastrand::Rng,
    /// The newest complete snapshot on disk; `None` if it was deleted.
    newest: Option<Zxid>,
    /// When it is too old. Times are milliseconds of `clock`.
    stale_ms: u64,
    /// Size of the last snapshot, bytes; 0 if there is none.
    last_bytes: u64,
    /// When the last attempt began and ended.
    begun_ms: u64,
    ended_ms: u64,
    /// The outcome of the last attempt, set by its thread.
    outcome: Arc<OnceLock<Outcome>>,
    clock: Clock,
    counters: Arc<PipelineCounters>,
    purger: Option<Arc<Mutex<Purger>>>,
    tasks: BackgroundTasks,
    running: Option<BackgroundTask>,
    /// The check of the free disk space.
    making_room: Option<WorkerTask>,
    space_checker: Worker,
    /// A leader's snapshot has turned this server's files into history, which may be too large.
    is_purge_due: bool,
}

impl Snapshots {
    pub(in crate::pipeline) fn new(
        policy: SnapshotPolicy,
        dirs: DataDirs,
        last: Zxid,
        counters: Arc<PipelineCounters>,
        clock: Clock,
    ) -> Self {
        let purger = policy.purges.clone().map(|mark| Purger::new(dirs.clone(), mark));
        let (now_ms, age_ms) = (clock.now_ms(), age_ms(&dirs, policy.loaded_zxid).unwrap_or(0));
        let mut this = Self {
            purger: purger.map(|purger| Arc::new(Mutex::new(purger))),
            dirs,
            transactions: 0,
            log_bytes: 0,
            earlier: (0, 0),
            transactions_due: 0,
            log_bytes_due: 0,
            log_file_percent: 0,
            requested: None,
            room_bytes: 0,
            random: fastrand::Rng::with_seed(clock.seed()),
            newest: Some(policy.loaded_zxid.min(last)),
            stale_ms: now_ms + AGE_MS_MAX.saturating_sub(age_ms),
            last_bytes: policy.loaded_bytes,
            policy,
            begun_ms: now_ms,
            ended_ms: now_ms,
            outcome: Arc::default(),
            clock,
            counters,
            tasks: BackgroundTasks::new(clock),
            running: None,
            making_room: None,
            space_checker: Worker::new("space-check", BackgroundTasks::new(clock)),
            is_purge_due: false,
        };
        this.draw();
        this.transactions = this.policy.replayed;
        this
    }

    /// Draws the thresholds of the next round.
    fn draw(&mut self) {
        self.log_file_percent = self.random.u64(LOG_FILE_PERCENT);
        let half = (self.policy.transactions / 2).max(1);
        self.transactions_due = half + self.random.u64(..half);
        self.log_bytes_due = match self.policy.log_bytes / 2 {
            0 => u64::MAX,
            half => half + self.random.u64(..half),
        };
        self.earlier = (std::mem::take(&mut self.transactions), std::mem::take(&mut self.log_bytes));
    }

    /// Counts transactions that were appended to the log.
    pub(in crate::pipeline) fn count(&mut self, transactions: usize, bytes: usize) {
        self.transactions += transactions as u64;
        self.log_bytes += bytes as u64;
    }

    /// Whether the log should roll and a snapshot begin.
    ///
    /// Either limit bounds the replay of a restart. On a large tree under heavy load they alone would have the server write the
    /// whole tree every few seconds; so where nobody has set them a snapshot also waits until the log has outgrown
    /// the last one. Usually a full log file starts a snapshot before that: see [`Self::log_file_bytes`].
    pub(in crate::pipeline) fn is_due(&self) -> bool {
        if self.transactions <= self.transactions_due && self.log_bytes <= self.log_bytes_due {
            return false;
        }
        let least = self.log_file_bytes().min(self.last_bytes());
        // 250 to 300 %. Otherwise members that once took a snapshot together would always do so.
        let percent = 100 * LOG_PER_SNAPSHOT_MAX - (LOG_FILE_PERCENT.end - self.log_file_percent) / 2;
        let due_bytes = (least.saturating_mul(percent) / 100).min(least.saturating_add(self.room_bytes));
        self.running.as_ref().is_none_or(BackgroundTask::is_finished) && self.log_bytes >= due_bytes
    }

    /// Notes how far the disk lets one log file grow.
    pub(in crate::pipeline) const fn note_spare_bytes(&mut self, bytes: u64) {
        self.room_bytes = bytes.saturating_mul(LOG_PER_SNAPSHOT_MAX - 1);
    }

    /// Rolls the log and requests a snapshot, because one [is due](Self::is_due).
    #[cold]
    pub(in crate::pipeline) fn request<F: LogDisk>(&mut self, log: &mut LogWriter<F>) {
        let may_wait = self.log_bytes >= AWAITED_LOG_BYTES_MIN;
        log.roll();
        self.draw();
        match &mut self.requested {
            Some(request) => request.may_wait = false,
            None => self.requested = Some(Request { zxid: log.appended(), may_wait }),
        }
    }

    /// Whether a requested snapshot can start from a tree that is at `applied`.
    #[inline]
    pub(in crate::pipeline) fn is_ready<F: LogDisk>(&self, log: &mut LogWriter<F>, applied: Zxid) -> bool {
        let Some(Request { zxid, may_wait }) = self.requested else { return false };
        zxid <= applied && (!may_wait || log.end_of_file(zxid).is_some_and(|last| last <= applied))
    }

    /// Whether a full log may end: its snapshot can start at once, and is smaller than that log.
    pub(in crate::pipeline) fn allows_new_log(&self) -> bool {
        self.log_bytes >= self.last_bytes().saturating_mul(LOG_FILE_PERCENT.start) / 100
            && self.may_start(SnapshotReason::NewLog)
    }

    /// The size to which log files may grow. A snapshot follows every file, so with a fixed size the cost of a write would
    /// grow with the tree. The size is random, so that the members do not all write a snapshot at once.
    pub(in crate::pipeline) fn log_file_bytes(&self) -> u64 {
        if !self.policy.awaits_growth {
            return 0;
        }
        let drawn = |bytes: u64| bytes.saturating_mul(self.log_file_percent) / 100;
        let transaction_bytes =
            (self.earlier.1 + self.log_bytes) / (self.earlier.0 + self.transactions).max(1);
        let weighted_max = transaction_bytes.max(TRANSACTION_BYTES_MIN) * SMALL_TREE_TRANSACTIONS;
        let weighted = self.last_bytes().saturating_mul(SMALL_TREE_FACTOR).min(weighted_max);
        drawn(weighted).min(self.policy.log_bytes).max(drawn(self.last_bytes()))
    }

    /// Whether a purge follows each snapshot.
    pub(in crate::pipeline) fn has_default_purging(&self) -> bool {
        self.policy.purges.iter().any(|mark| mark.default_purging().is_some())
    }

    /// The estimated size of the next snapshot of `tree`.
    pub(in crate::pipeline) fn expected_bytes(&self, tree: &Tree) -> u64 {
        match self.policy.snapshot.compression {
            Compression::Plain => {
                tree.approximate_data_size() + tree.node_count() as u64 * ZNODE_RECORD_BYTES
            }
            _ => self.last_bytes(),
        }
    }

    /// The disk space that the log must leave for the next snapshot: from the least that is of use, to all.
    ///
    /// Otherwise: 1. Clients fill the disk with logs while a snapshot is late. 2. The snapshot does not fit.
    /// 3. No log can be purged without it, so writes are refused for good.
    pub(in crate::pipeline) fn kept_free_bytes(&self, tree: &Tree) -> std::ops::Range<u64> {
        // If snapshots free nothing, the space is of more use to the log. A failed one is tried again.
        if !self.has_default_purging() {
            return 0..0;
        }
        let expected = self.expected_bytes(tree);
        // A running snapshot has taken a part of its space.
        let useful = if self.running.is_some() { 0 } else { expected };
        // The margin is for sessions, ACLs and growth.
        useful..expected + expected / 8
    }

    /// Whether to make up for one that was interrupted.
    pub(in crate::pipeline) fn is_due_again(&self) -> bool {
        self.outcome.get() == Some(&Outcome::Interrupted) && self.clock.now_ms() >= self.begun_ms + RETRY_MS
    }

    /// Whether the last attempt failed.
    pub(in crate::pipeline) fn has_failed(&self) -> bool {
        matches!(self.outcome.get(), Some(Outcome::Interrupted | Outcome::Failed))
    }

    /// Whether a snapshot may start now for this reason.
    pub(in crate::pipeline) fn may_start(&self, reason: SnapshotReason) -> bool {
        let has_failed = self.has_failed();
        let paced_ms = self.ended_ms.saturating_sub(self.begun_ms) * PAUSE_FACTOR;
        let long_ms = paced_ms.max(LONG_PAUSE_MS);
        let from_ms = match reason {
            SnapshotReason::Missing if has_failed => self.ended_ms + RETRY_MS,
            SnapshotReason::Missing => 0,
            SnapshotReason::Age if has_failed => self.stale_ms.max(self.ended_ms + long_ms),
            SnapshotReason::Age => self.stale_ms,
            SnapshotReason::FullDisk if has_failed => self.ended_ms + long_ms,
            SnapshotReason::FullDisk => 0,
            SnapshotReason::NewLog if has_failed || !self.policy.awaits_growth => self.ended_ms + long_ms,
            // Small logs fill at the same moment on all members, so the pause is random too.
            SnapshotReason::NewLog => {
                self.ended_ms + paced_ms * self.log_file_percent / LOG_FILE_PERCENT.start
            }
        };
        self.running.is_none() && self.clock.now_ms() >= from_ms
    }

    /// The newest complete snapshot, as of the last [`collect`](Self::collect); `None` if it was deleted.
    pub(in crate::pipeline) const fn newest(&self) -> Option<Zxid> {
        self.newest
    }

    /// A check of the directory has found this snapshot, or none, in the place of [`newest`](Self::newest).
    pub(in crate::pipeline) const fn note_on_disk(&mut self, found: Option<Zxid>) {
        self.newest = found;
    }

    /// Starts a snapshot of the tree as it is now, unless the previous one still runs.
    pub(in crate::pipeline) fn take(&mut self, tree: &mut Tree) {
        self.start(tree, true);
    }

    fn start(&mut self, tree: &mut Tree, is_paced: bool) {
        if self.requested.take().is_none() {
            self.draw();
        }
        if self.running.as_ref().is_some_and(|running| !running.is_finished()) {
            log::info!("the previous snapshot is still being written: skipping this one");
            return;
        }
        self.join();
        self.begun_ms = self.clock.now_ms();
        self.outcome = Arc::default();
        let (outcome, clock) = (Arc::clone(&self.outcome), self.clock);
        let snapshot = tree.snapshot();
        let pinned = Mutation::SnapshotPins.is_on().then(|| tree.reader());
        let dirs = self.dirs.clone();
        let counters = Arc::clone(&self.counters);
        let (purger, tasks) = (self.purger.clone(), self.tasks);
        let options = SnapshotOptions { is_paced, ..self.policy.snapshot };
        let work = move || {
            let _pinned = pinned;
            purger.as_deref().into_iter().for_each(make_room);
            match write(snapshot, &dirs, options, tasks) {
                Ok(written) => {
                    outcome.get_or_init(|| Outcome::Written {
                        zxid: written.zxid,
                        bytes: written.bytes,
                        ended_ms: clock.now_ms(),
                    });
                    counters.snapshot_latency.record(written.elapsed.as_nanos() as u64);
                    log::info!(
                        "wrote {}: {} bytes in {} ms",
                        written.path.display(),
                        written.bytes,
                        written.elapsed.as_millis()
                    );
                    if let Some(purger) = purger {
                        purge(&purger);
                        make_room(&purger);
                    }
                }
                // The log still holds everything, so nothing is lost; but an operator must know.
                Err(error) => {
                    counters.snapshot_errors.increment();
                    if lacks_descriptors(&error.source) {
                        outcome.get_or_init(|| Outcome::Interrupted);
                        log::error!(
                            "{error}. It is tried again. Raise the limit on open files (ulimit -n, or LimitNOFILE= of \
                             its service)."
                        );
                    } else {
                        if error.source.to_string() == snapshot::CANCELLED {
                            outcome.get_or_init(|| Outcome::Interrupted);
                        }
                        log::error!("{error}");
                    }
                }
            }
        };
        match tasks.start("snapshot", work) {
            Ok(running) => self.running = Some(running),
            Err(error) => {
                log::error!("cannot start a thread for a snapshot: {error}");
                self.end_attempt();
            }
        }
    }

    /// A snapshot on an orderly stop, if there is anything that none holds yet: the next start then replays nothing.
    pub(in crate::pipeline) fn take_last(&mut self, tree: &mut Tree) {
        self.join();
        if self.newest < Some(tree.last_applied()) {
            self.start(tree, false);
            self.join();
        }
    }

    /// Size of the last snapshot, bytes; 0 if there is none.
    pub(in crate::pipeline) fn last_bytes(&self) -> u64 {
        match self.outcome.get() {
            Some(Outcome::Written { bytes, .. }) => *bytes,
            Some(Outcome::Interrupted | Outcome::Failed) | None => self.last_bytes,
        }
    }

    /// Another server's snapshot of `bytes` bytes is the newest snapshot now.
    pub(in crate::pipeline) fn adopted(&mut self, zxid: Zxid, bytes: u64) {
        self.is_purge_due = true;
        self.draw();
        self.outcome = Arc::default();
        self.note_written(zxid, bytes);
    }

    fn note_written(&mut self, zxid: Zxid, bytes: u64) {
        (self.newest, self.last_bytes) = (Some(zxid), bytes);
        self.stale_ms = self.clock.now_ms() + AGE_MS_MAX;
    }

    /// Has a test's thread take the place of one that writes a snapshot.
    #[cfg(test)]
    pub(in crate::pipeline) fn begin_with(&mut self, work: impl FnOnce() + Send + 'static) {
        self.running = Some(BackgroundTasks::new(Clock::start()).start("snapshot", work).expect("a thread"));
    }

    /// Waits for the snapshot that is being written, if there is one.
    pub(in crate::pipeline) fn join(&mut self) {
        let Some(running) = self.running.take() else { return };
        if running.join().is_err() {
            log::error!("the snapshot thread panicked");
        }
        self.end_attempt();
    }

    /// With default purging, has a thread remove old history if the disk is nearly full.
    pub(in crate::pipeline) fn check_space(&mut self) {
        if let Some(purger) = self.purger.clone()
            && self.has_default_purging()
            && self.making_room.as_ref().is_none_or(WorkerTask::is_finished)
        {
            let work = if std::mem::take(&mut self.is_purge_due) { purge } else { make_room };
            // Without a thread this check is skipped.
            self.making_room = self.space_checker.start(move || work(&purger)).ok();
        }
    }

    /// Waits for that thread. It could take a leader's snapshot for an old one while that replaces the files.
    pub(in crate::pipeline) fn await_space_check(&mut self) {
        if let Some(task) = self.making_room.take() {
            task.wait();
        }
    }

    /// Takes note of a snapshot that has ended. Does not wait.
    pub(in crate::pipeline) fn collect(&mut self) {
        if self.running.as_ref().is_some_and(BackgroundTask::is_finished) {
            self.join();
        }
    }

    fn end_attempt(&mut self) {
        self.ended_ms = self.clock.now_ms();
        if let Outcome::Written { zxid, bytes, ended_ms } = *self.outcome.get_or_init(|| Outcome::Failed) {
            self.ended_ms = ended_ms;
            self.note_written(zxid, bytes);
        }
    }
}

/// A paced snapshot has a low priority unless writes wait for it. So has the purge that follows on this
/// thread.
fn write(
    snapshot: SnapshotWriter,
    dirs: &DataDirs,
    options: SnapshotOptions,
    tasks: BackgroundTasks,
) -> Result<Written, SnapshotError> {
    if !options.is_paced {
        return snapshot::write(snapshot, dirs, options);
    }
    let outcome = snapshot::write_with(snapshot, dirs, options, &|work| tasks.try_in_background(work));
    tasks.lower_priority();
    outcome
}

/// The age of the snapshot at `zxid`, by the time of its file.
fn age_ms(dirs: &DataDirs, zxid: Zxid) -> Option<u64> {
    let file = dirs.snapshots().ok()?.into_iter().rfind(|file| file.zxid == zxid)?;
    file.path.metadata().ok()?.modified().ok()?.elapsed().ok()?.as_millis().try_into().ok()
}

/// Purges the files that the new snapshot supersedes. A failure only costs disk space until the next purge.
fn purge(purger: &Mutex<Purger>) {
    match locked(purger).purge() {
        Ok(purged) => log::debug!("purge: removed {:?}", purged.removed),
        Err(error) => log::error!("purge: {error}. It is tried again after the next snapshot."),
    }
}

fn make_room(purger: &Mutex<Purger>) {
    match locked(purger).make_room() {
        Ok(removed) if removed.is_empty() => {}
        Ok(removed) => log::warn!(
            "purge: the disk is nearly full, so old history was removed early: {removed:?}. The current data is not affected. \
             Free space there, or use a larger disk"
        ),
        Err(error) => log::error!("purge: {error}. The disk is nearly full; free space there"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P13. Danger: the log grows without an end, or all servers of an ensemble write a snapshot at the same moment.
    #[test]
    fn a_snapshot_is_due_between_half_and_all_of_either_limit() {
        let data = tempfile::tempdir().unwrap();
        let mut thresholds = Vec::new();
        for (transactions, log_bytes) in [(1000, 0), (1_000_000, 100_000)] {
            let policy = SnapshotPolicy { transactions, log_bytes, ..SnapshotPolicy::default() };
            let dirs = DataDirs::new(data.path(), None);
            let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), Clock::start());
            for _ in 0..200 {
                let mut count = 0;
                while !snapshots.is_due() {
                    count += 1;
                    snapshots.count(1, 100);
                }
                thresholds.push(count);
                snapshots.draw();
            }
        }
        // Above a threshold drawn from the upper half: 500 to 999 transactions, 50,000 to 99,999 bytes.
        assert!(thresholds[..200].iter().all(|count| (501..=1000).contains(count)), "{thresholds:?}");
        assert!(thresholds[200..].iter().all(|count| (501..=1000).contains(count)), "{thresholds:?}");
        for drawn in thresholds.chunks(200) {
            let (least, most) = (drawn.iter().min().unwrap(), drawn.iter().max().unwrap());
            assert!(most - least > 250, "not spread: {drawn:?}");
        }
    }

    /// Danger: a snapshot that failed counts as recent, or is retried without a pause.
    #[test]
    fn daily_snapshot_is_retried_until_it_is_written() {
        let (data, time) = (tempfile::tempdir().unwrap(), crate::runtime::clock::ManualTime::begin());
        let (dirs, mut tree) = (DataDirs::new(data.path(), None), Tree::new(Default::default()));
        let mut snapshots = Snapshots::new(
            SnapshotPolicy::default(),
            dirs.clone(),
            Zxid::ZERO,
            Arc::default(),
            Clock::manual(time),
        );
        snapshots.note_on_disk(None);
        // The first attempt finds no directory.
        for (wait_ms, newest) in
            [(AGE_MS_MAX, None), (LONG_PAUSE_MS, Some(Zxid::ZERO)), (AGE_MS_MAX, Some(Zxid::ZERO))]
        {
            for (ms, is_due) in [(wait_ms - 1, false), (1, true)] {
                time.pass(std::time::Duration::from_millis(ms));
                assert_eq!(snapshots.may_start(SnapshotReason::Age), is_due);
            }
            snapshots.take(&mut tree);
            snapshots.collect();
            assert_eq!(snapshots.newest(), newest);
            dirs.prepare(true).unwrap();
        }
    }

    /// Danger: snapshots write more bytes than logs, take most of the time, or run on all members at once.
    #[test]
    fn new_log_waits_for_its_size_and_a_random_pause() {
        let (data, time) = (tempfile::tempdir().unwrap(), crate::runtime::clock::ManualTime::begin());
        let policy = SnapshotPolicy { awaits_growth: true, loaded_bytes: 1000, ..SnapshotPolicy::default() };
        let (dirs, clock) = (DataDirs::new(data.path(), None), Clock::manual(time));
        let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), clock);
        snapshots.ended_ms += 1000;
        for (pass_ms, bytes, expected) in
            [(9999, 1500, 0..=0), (3000, 1500, 350..=650), (3000, 1500, 1000..=1000), (0, 1499, 0..=0)]
        {
            time.pass(std::time::Duration::from_millis(pass_ms));
            let allowed = (0..1000).filter(|_| {
                snapshots.draw();
                snapshots.count(1, bytes);
                snapshots.allows_new_log()
            });
            assert!(expected.contains(&allowed.count()), "{expected:?}");
        }
    }

    /// Danger: under sustained writes, all members write each snapshot at the same zxid.
    #[test]
    fn latest_start_of_a_snapshot_is_random() {
        let data = tempfile::tempdir().unwrap();
        let policy = SnapshotPolicy {
            transactions: 10,
            awaits_growth: true,
            loaded_bytes: 1000,
            ..SnapshotPolicy::default()
        };
        let dirs = DataDirs::new(data.path(), None);
        let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), Clock::start());
        snapshots.note_spare_bytes(u64::MAX);
        for (log_bytes, expected) in [(2499, 0..=0), (2750, 350..=650), (3000, 1000..=1000)] {
            let due = (0..1000).filter(|_| {
                snapshots.draw();
                snapshots.count(100, log_bytes);
                snapshots.is_due()
            });
            assert!(expected.contains(&due.count()), "{log_bytes}");
        }
    }

    /// Danger: a server that is killed now and then replays more with each start, for ever.
    #[test]
    fn replayed_transactions_count_towards_next_snapshot() {
        let data = tempfile::tempdir().unwrap();
        let policy = SnapshotPolicy { transactions: 1000, replayed: 990, ..SnapshotPolicy::default() };
        let dirs = DataDirs::new(data.path(), None);
        let mut snapshots = Snapshots::new(policy, dirs, Zxid(990), Arc::default(), Clock::start());
        (0..10).for_each(|_| snapshots.count(1, 100));
        assert!(snapshots.is_due());
    }

    /// Danger: the first snapshot after a restart writes a large tree again for the sake of a short log. Or the log
    /// takes the disk space that the next snapshot needs.
    #[test]
    fn next_snapshot_waits_for_log_to_outgrow_loaded_snapshot() {
        let data = tempfile::tempdir().unwrap();
        let check = |loaded_bytes, transactions, spare_bytes, is_due| {
            let policy = SnapshotPolicy {
                transactions: 1000,
                awaits_growth: true,
                loaded_bytes,
                ..SnapshotPolicy::default()
            };
            let dirs = DataDirs::new(data.path(), None);
            let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), Clock::start());
            snapshots.note_spare_bytes(spare_bytes);
            (0..transactions).for_each(|_| snapshots.count(1, 200));
            assert_eq!(snapshots.is_due(), is_due, "{loaded_bytes} {transactions} {spare_bytes}");
        };
        check(0, 1000, u64::MAX, true);
        check(0, 400, u64::MAX, false);
        check(100_000, 1000, u64::MAX, false);
        check(100_000, 1500, u64::MAX, true);
        check(u64::MAX, 5000, u64::MAX, false);
        check(100_000, 1000, 50_000, true);
        check(200_000, 1000, 0, true);
        check(300_000, 1000, 0, false);
    }

    /// Danger: a log of large values ends long before the documented threshold. Or a log of small ones, which
    /// takes longer to replay, grows with it; or the bound for a small disk is lost.
    #[test]
    fn log_files_of_large_values_reach_the_threshold() {
        const MIB: u64 = 1 << 20;
        let data = tempfile::tempdir().unwrap();
        for (tree_mib, transaction_bytes, limit_mib, expected_mib) in [
            (64, 64 << 10, 1024, 1024..=1024),
            (64, 64 << 10, 256, 256..=256),
            (64, 200, 1024, 96..=160),
            (1, 64 << 10, 1024, 48..=80),
            (1000, 200, 1024, 1500..=2500),
        ] {
            let (loaded_bytes, log_bytes) = (tree_mib * MIB, limit_mib * MIB);
            let policy =
                SnapshotPolicy { awaits_growth: true, loaded_bytes, log_bytes, ..Default::default() };
            let dirs = DataDirs::new(data.path(), None);
            let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), Clock::start());
            snapshots.count(100, 100 * transaction_bytes);
            for _ in 0..2 {
                let file_mib = snapshots.log_file_bytes() / MIB;
                assert!(expected_mib.contains(&file_mib), "{tree_mib} {transaction_bytes}: {file_mib}");
                snapshots.draw();
            }
        }
    }
}
