//! Audit events (O107) and their queue from the cores to the audit log.
//!
//! A core sends a compact event; one thread formats each as a line (`admin/audit`). Where `audit.enable` is not set, there is
//! no [`AuditSender`], and a core gets `None`.
//!
//! An ordinary log line may be dropped, but an audit line is not: a thread that finds the queue full waits
//! for room. If the disk of the audit log hangs, one core waits for `TIMEOUT`, and its line is counted as
//! lost. No other thread waits until the writer makes progress. The log then reports how many lines are
//! missing, and where.

use crossbeam::channel::{Receiver, Sender, bounded};
use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use zkfast_wire::{Id, SessionId};

/// How long a core waits for space in the queue: less than any `tickTime` in practical use.
const TIMEOUT: Duration = Duration::from_millis(500);

/// An audited operation. The names in the log are Apache's (`AuditConstants`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audited {
    /// This process began to serve, or failed to.
    ServerStart,
    /// The server was requested to stop.
    ServerStop,
    Create,
    Delete,
    SetData,
    SetAcl,
    /// A failed multi: none of its operations was applied.
    Multi,
    Reconfig,
    /// An ephemeral node was deleted because its session ended.
    EphemeralGone,
    /// This and the following variants are commands of the AdminServer. Apache does not audit `snapshot`.
    Snapshot,
    Restore,
    Handover,
    CloseSession,
    ShedConnections,
}

impl Audited {
    pub const fn name(self) -> &'static str {
        match self {
            Self::ServerStart => "serverStart",
            Self::ServerStop => "serverStop",
            Self::Create => "create",
            Self::Delete => "delete",
            Self::SetData => "setData",
            Self::SetAcl => "setAcl",
            Self::Multi => "multiOperation",
            Self::Reconfig => "reconfig",
            Self::EphemeralGone => "ephemeralZNodeDeletionOnSessionCloseOrExpire",
            Self::Snapshot => "snapshot",
            Self::Restore => "restore",
            Self::Handover => "handover",
            Self::CloseSession => "close_session",
            Self::ShedConnections => "shed_connections",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditResult {
    Success,
    Failure,
    /// The operation was requested, and its result is not known yet.
    Invoked,
}

/// A client, as the log names it.
#[derive(Clone, Debug)]
pub struct AuditedClient {
    pub identities: Arc<[Id<'static>]>,
    pub address: IpAddr,
}

/// One line of the audit log.
#[derive(Clone, Debug)]
pub struct AuditEvent {
    pub session: Option<SessionId>,
    /// The client that performed the operation; `None` for this server by itself.
    pub client: Option<AuditedClient>,
    pub operation: Audited,
    pub znode: Option<String>,
    /// The create mode, as the client sent it (OP34).
    pub create_flags: Option<i32>,
    /// The new ACL, as Apache writes it.
    pub acl: Option<String>,
    pub result: AuditResult,
}

impl AuditEvent {
    /// An event that no client has caused.
    pub const fn of_server(operation: Audited, result: AuditResult) -> Self {
        Self { session: None, client: None, operation, znode: None, create_flags: None, acl: None, result }
    }
}

/// A command for the writer thread.
#[derive(Debug)]
pub enum AuditOrder {
    Line(AuditEvent),
    /// Open a new file, because the old one was moved away.
    Reopen,
    /// Write the queued lines, then end the thread.
    Stop,
}

#[derive(Clone, Debug)]
pub struct AuditSender {
    orders: Sender<AuditOrder>,
    timeout: Duration,
    lost_lines: Arc<AtomicU64>,
}

#[derive(Debug)]
pub struct AuditReceiver {
    pub orders: Receiver<AuditOrder>,
    lost_lines: Arc<AtomicU64>,
}

/// Creates an audit queue with a capacity of `lines`.
pub fn audit_lane(lines: usize) -> (AuditSender, AuditReceiver) {
    let (sender, orders) = bounded(lines);
    let lost_lines = Arc::new(AtomicU64::new(0));
    (
        AuditSender { orders: sender, timeout: TIMEOUT, lost_lines: Arc::clone(&lost_lines) },
        AuditReceiver { orders, lost_lines },
    )
}

impl AuditSender {
    /// Queues an event. If the queue is full, waits for room, unless the writer has unreported lost lines.
    #[inline]
    pub fn record(&self, event: AuditEvent) {
        let Err(refused) = self.orders.try_send(AuditOrder::Line(event)) else { return };
        let order = refused.into_inner();
        if self.lost_lines.load(Relaxed) > 0 || self.orders.send_timeout(order, self.timeout).is_err() {
            self.lost_lines.fetch_add(1, Relaxed);
        }
    }

    /// Queues a control command; returns false if the writer makes no progress.
    #[inline]
    pub fn order(&self, order: AuditOrder) -> bool {
        self.orders.send_timeout(order, self.timeout).is_ok()
    }
}

impl AuditReceiver {
    /// How many lines were lost since the last call.
    pub fn take_lost(&self) -> u64 {
        self.lost_lines.swap(0, Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    fn start() -> AuditEvent {
        AuditEvent::of_server(Audited::ServerStart, AuditResult::Success)
    }

    /// Danger: a line that could have been written is dropped, as ordinary log lines are.
    #[test]
    fn a_slow_writer_is_waited_for() {
        let (mut sender, receiver) = audit_lane(2);
        // A stall of this thread must not count as a hung writer.
        sender.timeout = Duration::from_secs(60);
        let cores: Vec<_> = (0..3)
            .map(|_| {
                let sender = sender.clone();
                std::thread::spawn(move || (0..1000).for_each(|_| sender.record(start())))
            })
            .collect();
        drop(sender);
        assert_eq!(receiver.orders.iter().count(), 3000);
        cores.into_iter().for_each(|core| core.join().expect("a core"));
        assert_eq!(receiver.take_lost(), 0);
    }

    /// Danger: a disk that hangs under the audit log stops the server.
    #[test]
    fn a_writer_that_hangs_is_waited_for_once() {
        let (sender, receiver) = audit_lane(1);
        let begun = Instant::now();
        for _ in 0..1000 {
            sender.record(start());
            assert!(begun.elapsed() < 60 * TIMEOUT, "each line waits for the writer");
        }
        assert_eq!(receiver.take_lost(), 999);
        assert!(receiver.orders.try_recv().is_ok());
        sender.record(start());
        assert_eq!((receiver.orders.len(), receiver.take_lost()), (1, 0));
    }
}
