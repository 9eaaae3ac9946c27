//! A client core's request logging: the audit log, slow requests and refused clients.

use super::{audit::AuditNotes, log_throttle::LogThrottle};
use crate::runtime::audit::AuditSender;

/// The state of those logs.
#[derive(Debug)]
pub(crate) struct RequestLog {
    audit: Option<AuditNotes>,
    slow: LogThrottle,
    refusals: LogThrottle,
}

impl RequestLog {
    pub(crate) fn new(audit: Option<AuditSender>) -> Self {
        let audit = audit.map(AuditNotes::new);
        Self { audit, slow: LogThrottle::default(), refusals: LogThrottle::default() }
    }

    /// `None` without an audit log.
    pub(crate) fn audit(&mut self) -> Option<&mut AuditNotes> {
        self.audit.as_mut()
    }

    /// As [`LogThrottle::allow`], for the line of a slow request.
    pub(crate) fn allow_slow(&mut self, now_ms: u64) -> Option<u64> {
        self.slow.allow(now_ms)
    }

    /// A warning that any client can cause: one a second.
    pub(crate) fn warn_refused(&mut self, now_ms: u64, line: std::fmt::Arguments<'_>) {
        match self.refusals.allow(now_ms) {
            None => {}
            Some(0) => log::warn!("{line}"),
            Some(more) => log::warn!("{line} {more} more were turned away since the last such line."),
        }
    }
}
