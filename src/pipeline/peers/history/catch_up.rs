//! Truncating the log, and installing a leader's snapshot: the two ways in which a learner drops history (rows Q53, P14;
//! ZOOKEEPER-2872, 3642, 1549, 3701).
//!
//! A crash at any point leaves the old state or a prefix of it, never a mixture. The order ensures this: remove the
//! snapshots after the truncation point, truncate the log, rename the new snapshot into place, and then remove the
//! older files.

use super::{divergence::Candidate, proof::committed_to_store};
use crate::{
    memory::Mark,
    peers::{PeerLinks, SnapshotEnd, SnapshotReader},
    pipeline::{
        context::TurnContext,
        disk::log_writer::LogWriter,
        fatal::{end_process, or_exit},
        options::LogDisk,
        owners::Owners,
        peers::{Peers, SpaceShortage, back_off, capacity::installed_bytes_max, name_of},
        roles::ServingRole,
        sessions::{fanout::Fanout, served_clients::send_readers},
        store::{ReplicatedStore, state::StateMachine},
    },
    runtime::{delivery::Delivery, memory},
};
use std::{
    io::Read,
    sync::mpsc::{Receiver, Sender, channel},
    time::{Duration, Instant},
};
use zkfast_storage::{
    DataDirs, Space, cut_off, rebuild, recovery, replay,
    snapshot::{self, IncomingSnapshot, SnapshotFile, StoredSnapshot},
    snapshot_scan,
};
use zkfast_tree::{SnapshotIndex, Tree, TreeConfig};
use zkfast_wire::Zxid;
use zkfast_zab::{Condition, Event, Health, LinkId, Node};

const READ_BYTES: usize = 256 << 10;

/// The highest ratio of a tree's memory to its snapshot's size. Ephemerals without data have it.
const TREE_BYTES_FACTOR: u64 = 4;

/// How long to wait for the readers of the old tree, before the new tree is built in its memory.
const READERS_TIMEOUT: Duration = Duration::from_secs(2);

/// A snapshot that is being read.
#[derive(Debug)]
struct Transfer {
    link: LinkId,
    zxid: Zxid,
    begun: Instant,
}

/// The result of a thread that reads a snapshot.
struct Report {
    link: LinkId,
    outcome: Result<(StoredSnapshot, Contents, SnapshotEnd), Failure>,
}

/// Why a snapshot cannot be used.
enum Failure {
    /// The connection broke or timed out.
    Link(String),
    /// This server cannot store or load it. `_link` keeps the link up, so that the pause begins before the
    /// role ends. `free_bytes` is the space in `dataDir`, if the snapshot could not be written there.
    Local { error: String, free_bytes: Option<u64>, _link: Box<dyn Send> },
}

impl Failure {
    fn local(error: String, link: impl Send + 'static) -> Self {
        Self::Local { error, free_bytes: None, _link: Box::new(link) }
    }
}

enum Contents {
    Loaded(Box<Tree>),
    /// The file is loaded after this server's tree is freed.
    Mapped(SnapshotFile),
}

/// The snapshot that is being received, and the reports of the threads that read snapshots.
pub(in crate::pipeline) struct SnapshotReceiver {
    transfer: Option<Transfer>,
    reports: (Sender<Report>, Receiver<Report>),
}

impl SnapshotReceiver {
    pub(in crate::pipeline::peers) fn new() -> Self {
        Self { transfer: None, reports: channel() }
    }

    /// Forgets the transfer of a closed link, so that its snapshot is dropped (ZOOKEEPER-2872).
    pub(in crate::pipeline::peers) fn forget(&mut self, link: LinkId) {
        self.transfer.take_if(|transfer| transfer.link == link);
    }
}

/// The outcome of a snapshot transfer. `Rejected` and `Installed` queue an event for `zab`.
pub(in crate::pipeline) enum ReceivedSnapshot {
    /// Its link is gone, or it could not be read.
    Dropped,
    /// The snapshot fails the divergence rule.
    Rejected(SnapshotEnd),
    /// The snapshot has replaced the tree. Call [`PeerLinks::resume`] next.
    Installed(SnapshotEnd),
}

/// Saves a copy of the transactions after `kept`, which are about to be truncated. A failure is only logged,
/// so that a full disk does not keep the server out of its ensemble. Without `force_sync`, the leader may
/// also lack acknowledged transactions.
fn save_copy_after<F: LogDisk>(
    context: &TurnContext,
    log: &LogWriter<F>,
    node: &Node,
    kept: Zxid,
    force_sync: bool,
) {
    let (dirs, last) = (&context.options.dirs, log.appended());
    if kept >= last {
        return;
    }
    let folder = dirs.logs.join(cut_off::folder(last));
    match cut_off::save(dirs, kept, last) {
        Ok(()) if force_sync && node.data().discards_only_proposals() => {
            cut_off::mark_uncommitted(dirs, last);
            log::info!(
                "discarding the uncommitted transactions after {kept}. A copy stays in {} until it is purged",
                folder.display()
            );
        }
        Ok(()) => log::warn!(
            "the leader lacks this server's transactions after {kept}, which may have been acknowledged. A \
             copy is kept in {}; remove it when you have checked your applications' data",
            folder.display()
        ),
        Err(error) => log::warn!(
            "the leader lacks this server's transactions after {kept}, which were not known to be committed. They are dropped without a \
             copy, since {} cannot be written: {error}. This is harmless unless other servers lost their disks. Check this disk",
            folder.display()
        ),
    }
}

/// Keeps the files that a repair replaces. A disk without space for them must not prevent the repair.
fn keep_wrong_files(dirs: &DataDirs, last: Zxid) {
    let folder = dirs.snapshots.join(format!("{}{:x}", rebuild::COPY_PREFIX, last.0));
    match rebuild::keep_copy(dirs, last) {
        Ok(()) => log::warn!(
            "The files from before the repair are kept in {}. Remove it when you have found the cause",
            folder.display()
        ),
        Err(error) => log::warn!(
            "Cannot keep the files from before the repair in {}: {error}. The repair continues",
            folder.display()
        ),
    }
}

/// Closes the log and waits for a snapshot in progress, which may contain transactions that will be truncated.
fn shut_files<F: LogDisk>(log: &mut LogWriter<F>, state: &mut StateMachine) {
    log.shut();
    state.snapshots.await_threads();
}

/// Replaces the tree. No client is served, so the client cores only change their readers.
fn replace_tree(state: &mut StateMachine, fanout: &mut Fanout, tree: Tree) {
    state.truncate_pending(Zxid(i64::MIN));
    state.replace(tree);
    send_readers(state, fanout, Delivery::Tree);
}

/// Bytes that a second tree may take beside this server's own. A small tree is not worth freeing first.
fn space_for_second_tree(context: &TurnContext, state: &StateMachine) -> u64 {
    let (own, most) = (state.tree().memory_bytes(), context.budget.tree_bytes());
    let limit_bytes = context.budget.limit_bytes().unwrap_or(u64::MAX);
    let unused = Mark::Borrow.of(limit_bytes).saturating_sub(context.memory.taken_bytes());
    if own < most / 16 { u64::MAX } else { most.saturating_sub(own).min(unused) }
}

/// Frees the tree before the next one is built. No client is served, and nothing may happen before [`replace_tree`].
pub(in crate::pipeline) fn free_tree(state: &mut StateMachine, fanout: &mut Fanout, config: TreeConfig) {
    let mut old = state.replace(Tree::new(config));
    send_readers(state, fanout, Delivery::Tree);
    fanout.wake();
    // Wait for the readers. Otherwise the last one would free the tree at some later time.
    let begun = Instant::now();
    while old.reader_count() > 0 && begun.elapsed() < READERS_TIMEOUT {
        std::thread::sleep(Duration::from_millis(1));
        old.reclaim(0);
    }
    drop(old);
    memory::give_back_everywhere();
}

impl<L: PeerLinks> Peers<L> {
    /// Truncates the log after `zxid`, and rebuilds the tree if it contains later transactions.
    pub(in crate::pipeline) fn truncate<F: LogDisk>(&mut self, owners: &mut Owners<F>, zxid: Zxid) {
        let Owners { context, log, store, clients } = owners;
        log::info!(
            "truncating the log after {zxid}, as the leader asks; it ended at {}",
            store.replication.node().appended()
        );
        shut_files(log, &mut store.state);
        let dirs = context.options.dirs.clone();
        save_copy_after(context, log, store.replication.node(), zxid, self.options.log.force_sync);
        // With `forceSync=no`, commits may be truncated. The next start must not report them as lost.
        if committed_to_store(&store.replication, log.appended()) > zxid {
            self.proof.store_now(&dirs.snapshots, zxid);
        }
        or_exit("a snapshot that must go cannot be removed", snapshot::remove_above(&dirs, zxid));
        let mut truncate_and_rebuild = || -> Result<(), Box<dyn std::error::Error>> {
            replay::truncate(&dirs, zxid)?;
            store.state.truncate_pending(zxid);
            if store.state.last_applied() > zxid {
                if store.state.tree().memory_bytes() > space_for_second_tree(context, &store.state) {
                    free_tree(&mut store.state, &mut clients.fanout, self.options.tree.clone());
                }
                let recovered = recovery::recover(&dirs, &self.options.tree, &self.options.recovery)?;
                if recovered.last != zxid {
                    return Err(
                        format!("the log in {} ends at {}", dirs.logs.display(), recovered.last).into()
                    );
                }
                replace_tree(&mut store.state, &mut clients.fanout, recovered.tree);
            }
            Ok(())
        };
        if let Err(error) = truncate_and_rebuild() {
            log::error!(
                "This server is recovering: its log cannot be truncated, so it fetches the leader's snapshot, which needs no action. \
                 Check this disk. The error was: {error}"
            );
            store.replication.deliver(context, Event::TruncateFailed);
            return self.reopen_log(log, log.appended());
        }
        self.history.truncate(zxid);
        self.reopen_log(log, zxid);
        store.replication.queue_first(Event::Truncated { zxid });
    }

    fn reopen_log<F: LogDisk>(&mut self, log: &mut LogWriter<F>, last: Zxid) {
        self.latency.forget_appended();
        log.reopen(self.options.log.clone(), last, self.doorbell.wake_fd());
    }

    /// Begins to read the snapshot that follows SNAP, on a thread of its own.
    pub(in crate::pipeline) fn receive_snapshot<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        link: LinkId,
        zxid: Zxid,
    ) {
        let Owners { context, store, .. } = owners;
        let Some(reader) = self.links.take_snapshot_reader(link) else {
            // The link's Down event will follow.
            return log::info!(
                "the link to the leader, {}, went down before its snapshot began",
                name_of(&self.links, link)
            );
        };
        log::info!("receiving a snapshot at {zxid} from {}", name_of(&self.links, link));
        self.snapshot_receiver.transfer = Some(Transfer { link, zxid, begun: Instant::now() });
        let reports = self.snapshot_receiver.reports.0.clone();
        let (dirs, config) = (context.options.dirs.clone(), self.options.tree.clone());
        let space = space_for_second_tree(context, &store.state);
        let bytes_max = installed_bytes_max(context, &store.replication);
        let waker = self.links.waker();
        let started = self.tasks.start("image", move || {
            let outcome = store_snapshot(reader, &dirs, zxid).and_then(|(stored, end)| {
                match check_size(&stored, bytes_max).and_then(|()| open_snapshot(&stored, config, space)) {
                    Ok(contents) => Ok((stored, contents, end)),
                    Err(error) => Err(Failure::local(error, end)),
                }
            });
            // The receiver is gone only if the server stops.
            let _ = reports.send(Report { link, outcome });
            waker.wake();
        });
        if let Err(error) = started {
            end_process("cannot spawn a thread to receive a snapshot", error);
        }
    }

    /// Installs or rejects a snapshot that is completely received, if there is one.
    pub(in crate::pipeline) fn finish_transfer<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        role: &ServingRole,
    ) -> Option<ReceivedSnapshot> {
        let Report { link, outcome } = self.snapshot_receiver.reports.1.try_recv().ok()?;
        let Some(transfer) = self.snapshot_receiver.transfer.take_if(|transfer| transfer.link == link) else {
            log::info!("dropping a snapshot that was received: the link to its leader is gone");
            return Some(ReceivedSnapshot::Dropped);
        };
        let zxid = transfer.zxid;
        let installed = outcome.and_then(|(stored, contents, end)| {
            let kept = match self.check_divergence(&owners.store, &contents, zxid) {
                Ok(Some(kept)) => kept,
                Ok(None) => {
                    owners.store.replication.queue_first(Event::Foreign { zxid });
                    return Ok(ReceivedSnapshot::Rejected(end));
                }
                Err(error) => return Err(Failure::local(error, end)),
            };
            assert!(!role.is_established(), "clients must not see their state replaced");
            self.install(owners, &transfer, stored, contents, kept);
            if let Some(members) = owners.store.state.tree().members() {
                owners.store.replication.queue_first(Event::Members { text: members.to_string().into() });
            }
            owners.store.replication.queue_first(Event::Installed { zxid });
            Ok(ReceivedSnapshot::Installed(end))
        });
        // A failed read closes the link, and a Down event follows.
        Some(installed.unwrap_or_else(|failure| {
            let snapshot = format!("the snapshot at {zxid} from {}", name_of(&self.links, link));
            match &failure {
                Failure::Link(error) => {
                    log::warn!("{snapshot} was cut off: {error}. This server keeps its data and tries again")
                }
                Failure::Local { error, free_bytes, .. } => {
                    self.space_shortage =
                        free_bytes.map(|bytes| SpaceShortage::new(bytes, owners.context.now_ms));
                    let error = format!("{snapshot} cannot be used: {error}");
                    back_off(&owners.context, &mut owners.store.replication, error, transfer.begun.elapsed());
                }
            }
            ReceivedSnapshot::Dropped
        }))
    }

    /// Checks the snapshot against the [divergence](super::divergence) rule, and returns `None` if it fails.
    /// Otherwise returns the zxid after which this server's own transactions must be saved in a copy.
    fn check_divergence(
        &mut self,
        store: &ReplicatedStore,
        contents: &Contents,
        zxid: Zxid,
    ) -> Result<Option<Zxid>, String> {
        let ReplicatedStore { state, replication, .. } = store;
        let own = state.tree();
        let candidate = match contents {
            Contents::Loaded(tree) => Candidate::Loaded(tree),
            Contents::Mapped(file) => Candidate::Indexed(
                SnapshotIndex::new(file.body(), zxid, own).map_err(|error| error.to_string())?,
            ),
        };
        if !self.divergence.accepts_snapshot(store, &candidate, zxid) {
            return Ok(None);
        }
        // The snapshot accounts for all that is known to be committed. Later writes may have been acknowledged too.
        let (committed, applied) = (replication.node().data().proven(), own.last_applied());
        let drops_writes = committed < applied && candidate.contradiction_of(own, applied).is_some();
        Ok(Some(if drops_writes { committed.min(zxid) } else { zxid }))
    }

    /// Replaces the files and the tree by the snapshot. Transactions after `kept` are saved in a copy.
    fn install<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        transfer: &Transfer,
        stored: StoredSnapshot,
        contents: Contents,
        kept: Zxid,
    ) {
        let Owners { context, log, store, clients } = owners;
        let zxid = transfer.zxid;
        shut_files(log, &mut store.state);
        let dirs = context.options.dirs.clone();
        let tree = match contents {
            Contents::Loaded(tree) => *tree,
            Contents::Mapped(file) => {
                log::info!(
                    "freeing this server's tree before the snapshot is loaded: its memory limit does not hold both"
                );
                free_tree(&mut store.state, &mut clients.fanout, self.options.tree.clone());
                or_exit("the leader's snapshot cannot be loaded", file.load(self.options.tree.clone(), zxid))
            }
        };
        let node = store.replication.node();
        let last = log.appended().max(node.data().health().last);
        if node.data().awaits_repair() {
            keep_wrong_files(&dirs, last);
            context.counters.data_repairs.increment();
        }
        save_copy_after(context, log, node, kept, self.options.log.force_sync);
        self.divergence.clear(context);
        if node.data().health().condition.is_recovering() || replay::truncate(&dirs, zxid).is_err() {
            // Damaged logs cannot be truncated, so all are removed. The stored health ensures that a crash
            // before the snapshot's rename leaves a recovering member.
            let lost = Health::new(Condition::Lost, last);
            or_exit("this member's state cannot be stored", self.health.store(context, lost));
            or_exit("the log cannot be removed", replay::truncate(&dirs, Zxid(i64::MIN)));
        }
        self.proof.store_now(&dirs.snapshots, node.data().proven().min(zxid));
        let bytes = stored.bytes;
        or_exit("the leader's snapshot cannot be installed", stored.adopt(&dirs));
        or_exit(
            "the files that the leader's snapshot replaces cannot be removed",
            match context.options.snapshots.purges.as_ref().and_then(|mark| mark.default_purging()) {
                Some(history) if history.is_zero() => snapshot::remove_superseded(&dirs, zxid),
                _ => snapshot::set_superseded_aside(&dirs, zxid),
            },
        );
        self.history.replace(zxid);
        replace_tree(&mut store.state, &mut clients.fanout, tree);
        self.reopen_log(log, zxid);
        store.state.snapshots.note_installed(zxid, bytes);
        log::info!(
            "installed the leader's snapshot: {} znodes at {zxid}, {bytes} bytes, in {} ms",
            store.state.tree().node_count(),
            transfer.begun.elapsed().as_millis()
        );
    }
}

/// Reads a snapshot from a link into a temporary file, and makes it durable.
fn store_snapshot(
    mut reader: SnapshotReader,
    dirs: &DataDirs,
    zxid: Zxid,
) -> Result<(StoredSnapshot, SnapshotEnd), Failure> {
    match copy_snapshot(&mut reader, dirs, zxid) {
        Ok(stored) => Ok((stored, reader.finish().map_err(|error| Failure::Link(error.to_string()))?)),
        Err(error) if reader.has_link_failed() => Err(Failure::Link(error)),
        Err(error) => {
            // The partial file is gone by now.
            let free_bytes = Space::of(&dirs.snapshots).ok().map(|space| space.free_bytes);
            Err(Failure::Local { error, free_bytes, _link: Box::new(reader) })
        }
    }
}

fn copy_snapshot(reader: &mut SnapshotReader, dirs: &DataDirs, zxid: Zxid) -> Result<StoredSnapshot, String> {
    let unwritable = |error| format!("it cannot be written to {}: {error}", dirs.snapshots.display());
    let mut snapshot = IncomingSnapshot::begin(dirs, zxid, reader.link().0).map_err(unwritable)?;
    let mut piece = vec![0; READ_BYTES];
    loop {
        match reader.read(&mut piece).map_err(|error| error.to_string())? {
            0 => return snapshot.finish().map_err(unwritable),
            bytes => snapshot.put(&piece[..bytes]).map_err(unwritable)?,
        }
    }
}

/// Fails if the snapshot's tree would take more than `bytes_max`. Damage is found later.
fn check_size(stored: &StoredSnapshot, bytes_max: u64) -> Result<(), String> {
    let may_be_too_large = stored.bytes.saturating_mul(TREE_BYTES_FACTOR) > bytes_max;
    match may_be_too_large.then(|| snapshot_scan::tree_bytes(stored.path())).flatten() {
        Some(bytes) if bytes > bytes_max => Err(format!(
            "its tree takes {} MiB, and this server can hold {} MiB. Raise its memory limit, or delete znodes",
            bytes >> 20,
            bytes_max >> 20
        )),
        Some(_) | None => Ok(()),
    }
}

/// Builds the snapshot's tree if that surely fits into `space` bytes.
fn open_snapshot(stored: &StoredSnapshot, config: TreeConfig, space: u64) -> Result<Contents, String> {
    let contents = match stored.bytes.saturating_mul(TREE_BYTES_FACTOR) <= space {
        true => stored.load(config).map(|tree| Contents::Loaded(Box::new(tree))),
        false => stored.open().map(Contents::Mapped),
    };
    contents.map_err(|error| error.to_string())
}

#[cfg(test)]
impl SnapshotReceiver {
    /// Waits until the thread that reads a snapshot has reported.
    pub(in crate::pipeline) fn await_snapshot(&self, limit: Duration) {
        let (sender, receiver) = &self.reports;
        sender
            .send(receiver.recv_timeout(limit).expect("the snapshot is read"))
            .expect("its receiver is there");
    }
}
