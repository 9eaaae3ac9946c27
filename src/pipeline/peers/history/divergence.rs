//! The divergence rule. A member never follows a leader whose history contradicts what the member knows to be committed, and
//! records on disk that it met one. From then on it joins only a leader whose snapshot proves that it has the member's newest write.
//!
//! `zab` applies the rule to zxids. This file applies it to snapshots, and maintains the file `diverged`.

use crate::pipeline::{
    context::TurnContext, options::LogDisk, owners::Owners, replication::Replication, store::ReplicatedStore,
};
use zkfast_mutation::Mutation;
use zkfast_storage::diverged;
use zkfast_tree::{Contradiction, SnapshotIndex, Tree};
use zkfast_wire::{ServerId, Zxid};
use zkfast_zab::{Condition, Event, Repair};

/// Why a leader's snapshot is not installed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Objection {
    #[error("its snapshot cannot be a later state of this server's data: {0}")]
    Contradicts(Contradiction),
    #[error(
        "this server has met a diverged leader before, and this one's snapshot does not show this server's newest write"
    )]
    Unproven,
    #[error("its snapshot shows no transaction that this server lacks")]
    NoGap,
    #[error("that server has another transaction under the zxid {0}")]
    OtherTransaction(Zxid),
}

/// Whether this server has diverged from a leader, and why.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct Divergence {
    is_recorded: bool,
    /// The last snapshot that was not installed.
    rejected: Option<(Zxid, Objection)>,
}

/// A leader's snapshot, as it is compared with this server's tree.
pub(super) enum Candidate<'a> {
    Loaded(&'a Tree),
    /// An index of the snapshot's file, if the memory limit has no space for two trees.
    Indexed(SnapshotIndex<'a>),
}

impl Candidate<'_> {
    pub(super) fn contradiction_of(&self, own: &Tree, through: Zxid) -> Option<Contradiction> {
        match self {
            Self::Loaded(tree) => own.contradiction_in(tree, through),
            Self::Indexed(index) => index.contradiction_of(own, through),
        }
    }

    /// Whether this server's log has missed transactions between its consecutive records `before` and
    /// `after`. Within an epoch the zxids prove that. They do not show where an epoch ended, so at the start
    /// of an epoch the snapshot must contain such a transaction.
    fn proves_gap(&self, before: Zxid, after: Zxid) -> bool {
        after.counter() > 1
            || match self {
                Self::Loaded(tree) => tree.shows_write_between(before, after),
                Self::Indexed(index) => index.shows_write_between(before, after),
            }
    }

    fn shows_newest_write_of(&self, own: &Tree) -> bool {
        match self {
            Self::Loaded(tree) => own.newest_write_is_in(tree),
            Self::Indexed(index) => index.shows_newest_write_of(own),
        }
    }
}

fn objection(own: &Tree, snapshot: &Candidate<'_>, committed: Zxid, has_diverged: bool) -> Option<Objection> {
    if let Some(contradiction) = snapshot.contradiction_of(own, committed) {
        return Some(Objection::Contradicts(contradiction));
    }
    (has_diverged && !snapshot.shows_newest_write_of(own)).then_some(Objection::Unproven)
}

impl Divergence {
    /// Reads the record of a divergence, at the start of a member.
    pub(in crate::pipeline) fn restore(&mut self, context: &TurnContext, replication: &mut Replication) {
        if diverged::exists(&context.options.dirs.snapshots) {
            log::warn!(
                "{} records that this server's data has diverged from a leader's. It does not vote, and joins only a leader that has its newest write. The file says what to do",
                context.options.dirs.snapshots.join(diverged::NAME).display()
            );
            self.is_recorded = true;
            replication.queue(Event::Diverged);
        }
    }

    /// Whether the leader's snapshot may replace this server's state.
    pub(super) fn accepts_snapshot(
        &mut self,
        store: &ReplicatedStore,
        snapshot: &Candidate<'_>,
        zxid: Zxid,
    ) -> bool {
        let node = store.replication.node();
        let check =
            |committed| objection(store.state.tree(), snapshot, committed, node.data().has_diverged());
        let objection = match node.data().pending_repair() {
            _ if matches!(node.data().health().condition, Condition::Wrong | Condition::Lost) => None,
            Some(Repair::Suspected { trusted, next }) if snapshot.proves_gap(trusted, next) => {
                check(trusted.min(node.data().proven()))
            }
            Some(Repair::Suspected { .. }) => Some(Objection::NoGap),
            Some(Repair::Outvoted) | None => check(node.data().proven()),
        };
        if let Some(objection) = objection.as_ref().filter(|_| node.data().pending_repair().is_some()) {
            log::error!(
                "Not repairing this server from the leader: {objection}. The leader may have lost data: compare the members"
            );
        }
        let is_accepted = objection.is_none() || Mutation::ForeignSnapshotAccepted.is_on();
        self.rejected = objection.map(|objection| (zxid, objection));
        is_accepted
    }

    pub(in crate::pipeline::peers) fn note_other_transaction(&mut self, zxid: Zxid) {
        self.rejected = Some((zxid, Objection::OtherTransaction(zxid)));
    }

    /// Removes the record, because this server leads or has accepted a leader's history.
    pub(in crate::pipeline::peers) fn clear(&mut self, context: &TurnContext) {
        if !std::mem::take(&mut self.is_recorded) {
            return;
        }
        let directory = &context.options.dirs.snapshots;
        match diverged::remove(directory) {
            Ok(()) => log::info!("The ensemble has this server's data again; the divergence is over"),
            Err(error) => log::warn!(
                "Cannot remove {}: {error}. The divergence is over; remove the file before the next start, or this server may stay out",
                directory.join(diverged::NAME).display()
            ),
        }
    }

    /// Logs why a leader was refused, and the fix. Records a divergence on disk.
    pub(in crate::pipeline::peers) fn record<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        leader: ServerId,
        (theirs, committed): (Zxid, Zxid),
    ) {
        let is_new = owners.store.replication.node().data().has_diverged()
            && !std::mem::replace(&mut self.is_recorded, true);
        let reason = match self.rejected.take().filter(|(zxid, _)| *zxid == theirs) {
            Some((_, objection)) => objection.to_string(),
            None => format!(
                "this server's transactions are committed through {committed}, and that server has them only through {theirs}"
            ),
        };
        let dirs = &owners.context.options.dirs;
        // The logs must be moved too, because a server cannot start from them without their snapshot.
        let logs = if dirs.is_one() { String::new() } else { format!(" and {}", dirs.logs.display()) };
        let text = format!(
            "not following server {leader}: {reason}. This server keeps its data, serves no clients and retries now and then. \
             Either the others lost their data or were restored from a backup, or this server's data is from another \
             installation. To tell which side is right: this server has {} znodes at zxid {}; compare that with `srvr` on server \
             {leader}, and look there for the znodes that your applications wrote last. If that side is right: stop this server, \
             move {}{logs} aside, and start it again. If this server is right: stop all servers, move the version-2 directories \
             of the others aside, remove the file `diverged` here, start this server, then the others. Keep what you moved until the \
             applications work",
            owners.store.state.tree().node_count(),
            owners.store.state.tree().last_applied(),
            dirs.snapshots.display()
        );
        if is_new && let Err(error) = diverged::write(&dirs.snapshots, &text) {
            log::error!(
                "Cannot record the divergence in {}: {error}. Back this directory up before you restart the server",
                dirs.snapshots.display()
            );
        }
        log::error!("{text}");
    }
}
