//! Detects a member's full or hung disks (ZOOKEEPER-2247), and reports them to `zab` and to the operator.
//!
//! `zab` decides what follows for elections, and whether the other servers can do without a leader that asks to
//! step down. Apache's leader exits on a full disk, and keeps leading on a hanging disk.
//!
//! - The *log* hangs if no flush has completed for syncLimit, or if the unwritten records have reached their
//!   memory limit. Until then the followers commit without a leader's disk. A learner serves until that memory
//!   limit. Then it leaves, so that its clients move to other servers.
//! - *`dataDir`* hangs if a write of an epoch, of the membership or of `committedZxid` has lasted for
//!   syncLimit. That ends no role that serves, because only the next role or the next reconfig needs that
//!   disk.

use super::Peers;
use crate::{
    metrics::DiskFault,
    peers::PeerLinks,
    pipeline::{
        context::TurnContext, disk::log_writer::PAUSE_MS_MIN, options::LogDisk, owners::Owners,
        roles::ServingRole,
    },
};
use zkfast_wire::{Zxid, extension::DiskState};
use zkfast_zab::{EndReason, Event, ProtocolKeys};

/// On a leader: how long one flush may take while the unwritten records are at their memory limit.
const BLOCKED_MS_MAX: u64 = 1000;
/// The same on a learner, where only its own clients wait.
const LEARNER_BLOCKED_MS_MAX: u64 = 4000;

/// Times the oldest unfinished write to one disk.
#[derive(Debug, Default)]
struct WriteTimer<T> {
    /// The identity of that write, and for how long this server has been running since it first saw it.
    waiting: Option<(T, u64)>,
    hangs: bool,
}

impl<T: PartialEq> WriteTimer<T> {
    fn waited_ms(&self) -> u64 {
        self.waiting.as_ref().map_or(0, |(_, waited_ms)| *waited_ms)
    }

    /// A write that has reached `limit_ms` hangs until it ends, whatever the later limits are.
    fn note(&mut self, write: Option<T>, elapsed_ms: u64, limit_ms: u64) {
        match &mut self.waiting {
            Some((known, waited_ms)) if Some(&*known) == write.as_ref() => {
                *waited_ms += elapsed_ms;
                self.hangs |= *waited_ms >= limit_ms;
            }
            _ => *self = Self { waiting: write.map(|write| (write, 0)), hangs: false },
        }
    }
}

/// All times are milliseconds of the server's clock.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    sync_limit_ms: u64,
    init_limit_ms: u64,
    checked_ms: u64,
    /// A flush is identified by the last durable record, and a write to `dataDir` by its start.
    log: WriteTimer<Zxid>,
    data: WriteTimer<u64>,
    state: DiskState,
    fault: Option<DiskFault>,
}

impl DiskWatch {
    pub(super) fn new(keys: &ProtocolKeys) -> Self {
        Self {
            sync_limit_ms: keys.tick_ms * keys.sync_limit_ticks,
            init_limit_ms: keys.tick_ms * keys.init_limit_ticks,
            ..Self::default()
        }
    }

    /// The time since the last call, or 0 after a pause of this process, which is not the disks' fault.
    fn take_elapsed_ms(&mut self, now_ms: u64) -> u64 {
        let elapsed_ms = now_ms - std::mem::replace(&mut self.checked_ms, now_ms);
        if elapsed_ms < PAUSE_MS_MIN { elapsed_ms } else { 0 }
    }

    /// When a write to `dataDir` counts as hung, if the last one took `last_write_ms`. With syncLimit
    /// alone, servers whose disks are all slower than that would never establish an epoch.
    fn data_limit_ms(&self, last_write_ms: u64) -> u64 {
        (2 * last_write_ms).min(self.init_limit_ms).max(self.sync_limit_ms)
    }

    fn find_fault(
        &self,
        is_full: bool,
        is_log_held: bool,
        data_fails: bool,
    ) -> (DiskState, Option<DiskFault>) {
        match (is_full, self.log.hangs, self.data.hangs) {
            (false, false, false) => (DiskState::Working, data_fails.then_some(DiskFault::DataFails)),
            (true, false, false) => (DiskState::Full, Some(DiskFault::LogFull)),
            // The log only seems to hang, because its records wait for space.
            (true, true, _) => (DiskState::Hung, Some(DiskFault::LogFull)),
            (false, true, _) if !is_log_held => (DiskState::Hung, Some(DiskFault::LogHangs)),
            (false, true, _) | (_, false, true) => (DiskState::Hung, Some(DiskFault::DataHangs)),
        }
    }
}

impl<L: PeerLinks> Peers<L> {
    /// Queues an event if the state of the disks has changed. Returns the fault for which a role that serves
    /// should end, if any. Called at each tick of `zab`.
    pub(in crate::pipeline) fn watch_disks<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        role: &ServingRole,
    ) -> Option<EndReason> {
        self.report_data_writes(owners, std::time::Duration::ZERO);
        let Owners { context, log, store, .. } = owners;
        let (watch, now_ms) = (&mut self.disk, context.clock.now_ms());
        let elapsed_ms = watch.take_elapsed_ms(now_ms);
        let is_full = log.watch_disk(role.is_learner());

        let is_blocked = log.backlog_bytes() > context.budget.unwritten_bytes();
        let blocked_ms_max = match role.is_leader() {
            true => Some(BLOCKED_MS_MAX),
            false => (role.is_learner() && !is_full).then_some(LEARNER_BLOCKED_MS_MAX),
        };
        let blocked_ms_max = blocked_ms_max.filter(|_| is_blocked);
        let flush = Some(log.durable()).filter(|durable| *durable < store.replication.node().appended());
        watch.log.note(flush, elapsed_ms, watch.sync_limit_ms.min(blocked_ms_max.unwrap_or(u64::MAX)));
        let data_writes = [self.data_dir.writing_since_ms(), self.proof.writing_since_ms()];
        let data_limit_ms = watch.data_limit_ms(self.data_dir.last_write_ms);
        watch.data.note(data_writes.into_iter().flatten().min(), elapsed_ms, data_limit_ms);

        let (state, fault) = watch.find_fault(is_full, log.is_held(), self.proof.has_failed());
        let fault = if log.are_files_lost() { Some(DiskFault::FilesLost) } else { fault };
        if std::mem::replace(&mut watch.state, state) != state {
            store.replication.queue(Event::Disk(state));
        }
        if std::mem::replace(&mut watch.fault, fault) != fault {
            context.registry.set_disk_fault(fault);
            log_fault(context, fault);
        }
        log.set_quorum_full(store.replication.node().leader().lacks_quorum_with_space());
        let is_stuck = match role.is_leader() {
            true => watch.log.hangs,
            false => blocked_ms_max.is_some_and(|limit_ms| watch.log.waited_ms() >= limit_ms),
        };
        if is_stuck { Some(EndReason::DiskHangs) } else { is_full.then_some(EndReason::DiskFull) }
    }
}

#[cold]
fn log_fault(context: &TurnContext, fault: Option<DiskFault>) {
    const ABSTAINS: &str = "It takes no part in elections until that write ends. No data is lost";
    let (me, dirs) = (context.options.server_id, &context.options.dirs);
    let (directory, state, effect) = match fault {
        None => return log::info!("the disks of server {me} work again, so it can lead"),
        // `FileWatch` has logged the cause and the fix.
        Some(DiskFault::FilesLost) => return,
        Some(DiskFault::LogFull) => {
            (&dirs.logs, "has no space", "It lets other servers win elections. No data is lost")
        }
        Some(DiskFault::LogHangs) => (&dirs.logs, "hangs", ABSTAINS),
        Some(DiskFault::DataHangs) => (&dirs.snapshots, "hangs", ABSTAINS),
        // The directory may have been deleted, so this promises nothing about its data.
        Some(DiskFault::DataFails) => {
            (&dirs.snapshots, "cannot be written", "It will exit at the next election")
        }
    };
    log::warn!(
        "server {me} could not lead if it were elected: the disk of {} {state}. {effect}. Check that disk",
        directory.display()
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a slow disk that makes progress counts as hung.
    #[test]
    fn disk_stall_time_resets_on_progress() {
        let mut timer = WriteTimer::default();
        for (durable, elapsed_ms, expected) in [
            (Some(5), 100, (0, false)),
            (Some(5), 700, (700, false)),
            (Some(6), 700, (0, false)),
            (Some(6), 1000, (1000, true)),
            (None, 100, (0, false)),
        ] {
            timer.note(durable, elapsed_ms, 1000);
            assert_eq!((timer.waited_ms(), timer.hangs), expected);
        }
    }

    /// Danger: where each write of an epoch takes longer than syncLimit, every attempt to lead fails. Or a
    /// disk that has hung once gets more time for its next hang.
    #[test]
    fn only_a_slow_last_write_extends_the_limit_of_data_dir() {
        let watch = DiskWatch::new(&ProtocolKeys::default());
        assert_eq!(
            [3, 6_000, 60_000].map(|last_write_ms| watch.data_limit_ms(last_write_ms)),
            [10_000, 12_000, 20_000]
        );
    }
}
