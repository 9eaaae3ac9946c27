//! Stores the last committed zxid in the file `committedZxid`: the **proof** that a start uses to detect a
//! shortened log.
//!
//! It is written at each role change, every 5 s if it has advanced, and at shutdown. No request waits for the
//! write, because an outdated value is still a valid lower bound.

use crate::{
    peers::PeerLinks,
    pipeline::{options::LogDisk, owners::Owners, peers::Peers, replication::Replication},
    runtime::{
        background::BackgroundTasks,
        worker::{Worker, WorkerTask},
    },
};
use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use zkfast_storage::proven;
use zkfast_wire::Zxid;

/// The interval between writes while a role is established. After a crash, later transactions are not known to be
/// committed.
const WRITE_EVERY_MS: u64 = 5000;

#[derive(Debug)]
pub(in crate::pipeline::peers) struct Proof {
    stored: Option<Zxid>,
    next_ms: u64,
    /// Whether this server had no role at the last check.
    was_idle: bool,
    /// The worker's last write has failed. It is repeated even if the zxid is the same.
    has_failed: Arc<AtomicBool>,
    worker: Worker,
    /// The last write, and when it began.
    writer: Option<(WorkerTask, u64)>,
}

impl<L: PeerLinks> Peers<L> {
    /// Starts a background write if one is due. Called at each tick of `zab`.
    pub(in crate::pipeline) fn store_proof_if_due<F: LogDisk>(&mut self, owners: &Owners<F>, has_role: bool) {
        let (context, proof) = (&owners.context, &mut self.proof);
        let committed = committed_to_store(&owners.store.replication, owners.log.durable());
        let now_ms = context.clock.now_ms();
        // A role has begun or ended.
        if std::mem::replace(&mut proof.was_idle, !has_role) == has_role {
            proof.next_ms = 0;
        }
        let is_writing = proof.writing_since_ms().is_some();
        let is_stored = proof.stored == Some(committed) && !proof.has_failed();
        if is_stored || committed == Zxid::ZERO || now_ms < proof.next_ms || is_writing {
            return;
        }
        proof.next_ms = now_ms + WRITE_EVERY_MS;
        let (directory, has_failed) = (context.options.dirs.snapshots.clone(), Arc::clone(&proof.has_failed));
        let write = move || {
            let written = proven::write(&directory, committed);
            let had_failed = has_failed.swap(written.is_err(), Relaxed);
            if !had_failed && let Err(error) = written {
                log_failure(&directory, &error);
            }
        };
        match proof.worker.start(write) {
            Ok(writer) => (proof.writer, proof.stored) = (Some((writer, now_ms)), Some(committed)),
            Err(error) => {
                log::warn!(
                    "cannot spawn a thread to write {}: {error}. Retrying; no data is affected. If this repeats, raise ulimit -u or TasksMax",
                    proven::NAME
                )
            }
        }
    }
}

impl Proof {
    pub(in crate::pipeline::peers) fn new(tasks: BackgroundTasks) -> Self {
        let worker = Worker::new("proof", tasks);
        Self { stored: None, next_ms: 0, was_idle: false, has_failed: Arc::default(), worker, writer: None }
    }

    pub(in crate::pipeline::peers) fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed)
    }

    pub(in crate::pipeline::peers) fn writing_since_ms(&self) -> Option<u64> {
        self.writer.as_ref().filter(|(writer, _)| !writer.is_finished()).map(|(_, begun_ms)| *begun_ms)
    }

    pub(in crate::pipeline::peers) fn store_now(&mut self, directory: &Path, committed: Zxid) {
        if let Some((writer, _)) = self.writer.take() {
            writer.wait();
        }
        if self.stored.replace(committed) != Some(committed) || self.has_failed() {
            store_committed(directory, committed);
        }
    }
}

/// The zxid to store for a log that is durable through `durable`, or 0 if none may be stored. A start treats
/// a log that ends before the stored zxid as damaged. A recovering member must keep its old value, which is
/// the evidence of its loss.
pub(in crate::pipeline) fn committed_to_store(replication: &Replication, durable: Zxid) -> Zxid {
    let node = replication.node();
    if node.data().health().condition.has_forgotten() {
        Zxid::ZERO
    } else {
        node.data().known_committed().min(durable)
    }
}

pub(crate) fn store_committed(directory: &Path, zxid: Zxid) {
    if let Err(error) = proven::write(directory, zxid) {
        log_failure(directory, &error);
    }
}

fn log_failure(directory: &Path, error: &io::Error) {
    log::warn!(
        "cannot store the last committed zxid in {}: {error}. Check that directory",
        directory.display()
    );
}
