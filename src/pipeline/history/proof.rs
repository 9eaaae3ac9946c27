//! What a member knows to be committed, on its disk: when a role has come to stand and when it ends, now and then in between if
//! it moved, and when the server stops. No request waits for it; a number that is late only says less (`storage/proven.rs`).

use crate::{
    cores::chore::Chore,
    pipeline::{LogDisk, Pipeline},
    storage::proven,
};
use zkfast_wire::Zxid;

/// Between two writes while a role stands: what is known to be committed in between is lost with the process.
const WRITE_EVERY_MS: u64 = 5000;

/// What was written last.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct Proof {
    stored: Option<Zxid>,
    next_ms: u64,
    was_idle: bool,
    writer: Option<Chore>,
}

impl<F: LogDisk> Pipeline<F> {
    /// With each tick of the node.
    pub(in crate::pipeline) fn keep_proof(&mut self) {
        let (now_ms, proven) = (self.clock.now_ms(), self.node.proven());
        let is_idle = !self.duty.has_role();
        let directory = &self.options.dirs.snapshots;
        let peers = self.peers.as_mut().expect("a member");
        let proof = &mut peers.proof;
        if std::mem::replace(&mut proof.was_idle, is_idle) != is_idle {
            proof.next_ms = 0;
        }
        let is_writing = proof.writer.as_ref().is_some_and(|writer| !writer.is_finished());
        if proof.stored == Some(proven) || proven == Zxid::ZERO || now_ms < proof.next_ms || is_writing {
            return;
        }
        proof.next_ms = now_ms + WRITE_EVERY_MS;
        let directory = directory.clone();
        let write = move || store(&directory, proven);
        match peers.chores.start("proof", write) {
            Ok(writer) => (proof.writer, proof.stored) = (Some(writer), Some(proven)),
            Err(error) => log::warn!("no thread can be had to store what is committed: {error}"),
        }
    }

    /// The server stops.
    pub(in crate::pipeline) fn store_proof(&mut self) {
        // Whether a role stands or not: where a whole ensemble stops, the last server has none. And a server alone may have to
        // know it as a member of an ensemble.
        let proven = self.node.proven();
        let proof = self.peers.as_mut().map(|peers| &mut peers.proof);
        let is_stored = proof.as_ref().is_some_and(|proof| proof.stored == Some(proven));
        if let Some(writer) = proof.and_then(|proof| proof.writer.take()) {
            let _ = writer.join();
        }
        if !is_stored && proven > Zxid::ZERO {
            store(&self.options.dirs.snapshots, proven);
        }
    }
}

fn store(directory: &std::path::Path, zxid: Zxid) {
    if let Err(error) = proven::write(directory, zxid) {
        log::warn!("cannot store in {} what is committed: {error}", directory.display());
    }
}
