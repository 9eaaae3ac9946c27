//! Sends history to learners: records from memory or files, or a snapshot. [`catch_up`] is the receiving side, and
//! [`divergence`] refuses a conflicting history.
//!
//! [`window`] caches the newest records, [`depth`] measures the size of a DIFF, [`pace`] limits its rate, and
//! [`sources`] encodes it on a helper thread. [`spool`] buffers a snapshot for a slow link, and [`proof`]
//! stores the committed zxid.
//!
//! A long DIFF is sent in several **stretches**, until the learner is near enough for live proposals. The
//! **joint** is the last transaction that both servers share. A zkfast learner gets its timestamp, and so
//! detects a different transaction under the same zxid.

pub(super) mod catch_up;
mod depth;
pub(super) mod divergence;
mod pace;
pub(super) mod proof;
mod sources;
mod spool;
mod window;

use crate::{
    metrics::mutex::locked,
    peers::PeerLinks,
    pipeline::{
        context::TurnContext,
        options::{LogDisk, MemberOptions},
        owners::Owners,
        peers::name_of,
        store::{ReplicatedStore, has_vote},
    },
    runtime::background::BackgroundTasks,
};
use depth::LogDepth;
use pace::{Appended, Pace};
use sources::{HistorySource, SnapshotSource};
use spool::Spool;
use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Instant,
};
use window::Window;
use zkfast_config::limits;
use zkfast_storage::{
    DataDirs,
    history::LogReader,
    purge::{LogHold, PurgeMark},
};
use zkfast_wire::{Packet, TxnHeader, Zxid, extension::PeerExtension, quorum::Proposals};
use zkfast_zab::{Event, LinkId};

/// The number of newest records in a long stretch that are sent from memory. Records that are not durable yet
/// are sent from memory too.
pub(super) const FROM_MEMORY_MAX: usize = 32_768;

/// A learner that lacks at most this many bytes gets live proposals, however slow its link is.
const NEAR_BYTES: u64 = 1 << 20;

/// If its last stretch took less time than this, a learner may lack more: the next one will be quick too.
const NEAR_MS: u64 = 1000;

/// The recent log, from which learners are synchronized.
#[derive(Debug)]
pub(in crate::pipeline) struct History {
    purge_mark: Arc<PurgeMark>,
    snapshot_size_factor: f64,
    window: Window,
    depth: LogDepth,
    appended: Appended,
    /// The zxid above which a DIFF is cheaper than a SNAP, as last passed to `zab`.
    cheap_from: Zxid,
    /// The number of proposals before which a leader has skipped zxids (row Q50).
    gaps: u64,
    /// The purge position, as last passed to `zab`.
    purged: Zxid,
    /// For each synchronizing learner: the hold that protects its logs from a purge, and when its last
    /// transfer began, in milliseconds.
    holds: BTreeMap<LinkId, (LogHold, u64)>,
    /// The last zxid of the newest DIFF that could not be read from the files. Learners that lack it are sent a snapshot.
    unreadable: Arc<AtomicI64>,
    /// The zxid and timestamp of the last transaction before the start.
    recovered: Option<(Zxid, i64)>,
    /// The link of a zkfast learner whose DIFF has just begun, and which needs the joint.
    awaits_joint: Option<LinkId>,
}

impl History {
    pub(super) fn new(options: &MemberOptions) -> Self {
        let last = options.recovered.tail.appended();
        Self {
            purge_mark: Arc::clone(&options.purged),
            snapshot_size_factor: options.snapshot_size_factor,
            window: Window::new(last),
            depth: LogDepth::of_files(&options.log_files, last),
            appended: Appended::default(),
            cheap_from: Zxid(i64::MAX),
            gaps: 0,
            purged: Zxid(i64::MIN),
            holds: BTreeMap::new(),
            unreadable: Arc::new(i64::MIN.into()),
            recovered: options.config.health.last_time_ms.map(|time_ms| (last, time_ms)),
            awaits_joint: None,
        }
    }

    /// Follows the packet DIFF to a zkfast learner. If no records follow, `end` is the joint.
    pub(super) fn begin_diff(&mut self, links: &mut impl PeerLinks, link: LinkId, end: Zxid) {
        self.awaits_joint = Some(link);
        self.send_joint(links, link, end);
    }

    /// Returns false if the transaction's timestamp is not in memory.
    fn send_joint(&self, links: &mut impl PeerLinks, link: LinkId, zxid: Zxid) -> bool {
        self.time_of(zxid)
            .map(|time_ms| links.send(link, &PeerExtension::Joint { zxid, time_ms }.packet()))
            .is_some()
    }

    pub(super) fn append(&mut self, batch: Proposals) {
        self.note_gap_before(batch.first());
        self.depth.append(batch.last(), batch.record_bytes());
        self.appended.add(batch.record_bytes());
        self.window.push(batch);
    }

    /// Logs skipped zxids, as Apache's follower does, whenever the count of gaps reaches a power of two.
    fn note_gap_before(&mut self, zxid: Zxid) {
        let Some(expected) = self.window.gap_before(zxid) else { return };
        self.gaps += 1;
        if self.gaps.is_power_of_two() {
            log::warn!(
                "got zxid {zxid}, expected {expected}: the leader used up the zxids in between, as Apache's does for a malformed \
                 multi, or it omitted transactions ({} times so far). If data is missing, the next digest will not match",
                self.gaps
            );
        }
    }

    /// The time in the transaction's header, if its record is in memory.
    pub(super) fn time_of(&self, zxid: Zxid) -> Option<i64> {
        if zxid <= self.window.base {
            return self.recovered.filter(|(last, _)| *last == zxid).map(|(_, time_ms)| time_ms);
        }
        self.window.range(Zxid(zxid.0 - 1), zxid).next().and_then(|(_, record)| TxnHeader::time_of(&record))
    }

    /// Allows purging the logs of a learner that has disconnected, or whose whole history is queued.
    pub(super) fn release_log(&mut self, link: LinkId) {
        self.holds.remove(&link);
    }

    fn truncate(&mut self, zxid: Zxid) {
        self.recovered.take_if(|(last, _)| *last > zxid);
        self.window.truncate(zxid);
        self.depth.truncate(zxid);
    }

    /// Records that a snapshot of `zxid` has replaced the log.
    fn replace(&mut self, zxid: Zxid) {
        self.recovered = None;
        self.window.replace(zxid);
        self.depth = LogDepth::of_files(&[], zxid);
    }

    /// Trims the cache to `bytes_max`. Only records up to `safe`, which are durable and applied, are dropped.
    pub(in crate::pipeline) fn trim(&mut self, safe: Zxid, bytes_max: usize) {
        self.window.trim(safe, bytes_max);
    }

    /// The zxid after which a DIFF is cheaper than a snapshot of this size, if that zxid has changed.
    pub(in crate::pipeline) fn newly_cheap_from(&mut self, snapshot_bytes: u64) -> Option<Zxid> {
        let floor = self.depth.cheap_from(snapshot_bytes, self.snapshot_size_factor);
        (std::mem::replace(&mut self.cheap_from, floor) != floor).then_some(floor)
    }

    /// If `event` continues a learner's synchronization: the record from which that learner may get live
    /// traffic.
    ///
    /// Otherwise: 1. A learner on a slow link lacks a few large records. 2. Live traffic queues behind them,
    /// until the link is closed. 3. It lacks even more, and its transfer starts again.
    #[inline]
    pub(in crate::pipeline) fn live_traffic_from(
        &self,
        context: &TurnContext,
        event: &Event,
    ) -> Option<Zxid> {
        let link = continued_link(event)?;
        let is_recent =
            self.holds.get(&link).is_some_and(|(_, begun_ms)| context.now_ms < begun_ms + NEAR_MS);
        Some(self.depth.within(if is_recent { context.budget.link_pause_bytes() as u64 } else { NEAR_BYTES }))
    }

    /// How far the log was purged, if that has changed.
    pub(in crate::pipeline) fn newly_purged(&mut self) -> Option<Zxid> {
        let floor = self.purge_mark.floor().max(Zxid(self.unreadable.load(Relaxed)));
        let floor = Some(floor).filter(|floor| *floor > self.purged)?;
        self.purged = floor;
        Some(floor)
    }

    pub(super) fn send_informs(&self, links: &mut impl PeerLinks, link: LinkId, first: Zxid, last: Zxid) {
        for (zxid, record) in self.window.range(Zxid(first.0 - 1), last) {
            links.send(link, &Packet::Inform { zxid, record });
        }
    }

    /// Queues the records above `after` through `through`, those up to `committed` with their COMMIT.
    pub(super) fn send_history<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        links: &mut impl PeerLinks,
        link: LinkId,
        (after, through): (Zxid, Zxid),
        committed: Zxid,
    ) -> io::Result<()> {
        let Owners { context, log, .. } = owners;
        let reads_joint = self.awaits_joint.take() == Some(link) && !self.send_joint(links, link, after);
        let hold = self.purge_mark.hold(after);
        if through == committed {
            // Keep the logs for another stretch. Only the last stretch has uncommitted proposals.
            self.holds.insert(link, (hold.clone(), context.now_ms));
        }
        let window = &self.window;
        let is_in_memory = after >= window.base;
        let fits_one_piece = is_in_memory && {
            // Stops at the first record beyond the limit: the window may hold 100,000 records.
            let mut bytes = window.range(after, through).scan(0, |sum, (_, record)| {
                *sum += record.len();
                Some(*sum)
            });
            bytes.all(|bytes| bytes <= limits::STREAM_PIECE_BYTES)
        };
        if fits_one_piece {
            for (zxid, record) in window.range(after, through) {
                links.send(link, &Packet::Proposal { zxid, record });
                if zxid <= committed {
                    links.send_commits(link, zxid, zxid);
                }
            }
            links.mark_transferred(link, through);
            return Ok(());
        }
        log::info!("sending the records above {after} through {through} to {}", name_of(links, link));
        let dirs = context.options.dirs.clone();
        // The helper thread reads the older records from the files, so that the pipeline copies few.
        let files_end = window.before_last(FROM_MEMORY_MAX, through).min(log.durable()).max(window.base);
        let records = Vec::from_iter(window.range(after.max(files_end), through));
        let files_end = files_end.min(through);
        assert!(files_end <= log.durable(), "what is read from the files is durable");
        let mut needs_files = files_end > after;
        let mut source = HistorySource::new(records, committed);
        let appended = self.appended.clone();
        let mut pace = Pace::new(Instant::now(), appended.get());
        let unreadable = Arc::clone(&self.unreadable);
        let stream = move |out: &mut Vec<u8>| -> io::Result<bool> {
            // The last stretch is still read after NEWLEADER was queued.
            let _ = &hold;
            if std::mem::take(&mut needs_files) {
                // The files are opened here, on the helper thread, because that can block.
                source.begin_with(LogReader::new(&dirs, after, files_end)?);
                if let Some(time_ms) = reads_joint.then(|| logged_time(&dirs, after)).flatten() {
                    PeerExtension::Joint { zxid: after, time_ms }.packet().encode(out);
                }
            }
            let more = source.next_piece(pace.piece_bytes(appended.get()), out).map_err(|error| {
                if unreadable.fetch_max(files_end.0.min(committed.0), Relaxed) < files_end.0 {
                    log::warn!(
                        "cannot send a learner the log after {after}: {error}. It will be sent a snapshot; no data is lost. Run \
                         `zkfast verify` on this server"
                    );
                }
                io::Error::other(error)
            })?;
            let pause = pace.pause(out.len(), Instant::now(), appended.get());
            if more && !pause.is_zero() {
                std::thread::sleep(pause);
            }
            Ok(more)
        };
        links.stream(link, through, Box::new(stream))
    }

    /// Queues SNAP, a snapshot of the tree as it is now, and the signature.
    pub(super) fn send_snapshot<F: LogDisk>(
        &mut self,
        Owners { context, store: ReplicatedStore { state, replication, .. }, .. }: &mut Owners<F>,
        tasks: BackgroundTasks,
        links: &mut impl PeerLinks,
        link: LinkId,
        zxid: Zxid,
    ) -> io::Result<()> {
        let applied = state.last_applied();
        assert!(applied == zxid, "the tree shows {applied}, not {zxid}");
        self.holds.insert(link, (self.purge_mark.hold(zxid), context.now_ms));
        let snapshot = state.snapshot();
        if !links.server_at(link).is_some_and(|server| has_vote(replication, server)) {
            snapshot.make_optional();
        }
        let spool = Arc::new(Mutex::new(Spool::new(SnapshotSource::new(snapshot))));
        if context.budget.limit_bytes().is_some() && context.clock.manual_time().is_none() {
            let (spool, directory) = (Arc::downgrade(&spool), context.options.dirs.snapshots.clone());
            let tree_bytes = state.tree().memory_bytes();
            // Without the thread, writes wait for the link.
            let _ = tasks.start("spool", move || spool::write_when_hurried(&spool, &directory, tree_bytes));
        }
        let stream = Box::new(move |out: &mut Vec<u8>| locked(&spool).next_piece(out));
        let started = links.stream(link, zxid, stream);
        log::info!("sending a snapshot at {zxid} to {}", name_of(links, link));
        started
    }
}

/// The link on which `event` begins or continues a learner's synchronization.
#[inline]
pub(super) fn continued_link(event: &Event) -> Option<LinkId> {
    match event {
        Event::Transferred { link, .. } | Event::Packet { link, packet: Packet::AckEpoch { .. } } => {
            Some(*link)
        }
        Event::Packet { link, packet } if PeerExtension::SnapshotReceipt.is(packet) => Some(*link),
        _ => None,
    }
}

/// The timestamp of a transaction, if the log files have it. Blocks.
pub(crate) fn logged_time(dirs: &DataDirs, zxid: Zxid) -> Option<i64> {
    TxnHeader::time_of(LogReader::new(dirs, Zxid(zxid.0.checked_sub(1)?), zxid).ok()?.next_record().ok()??.1)
}
