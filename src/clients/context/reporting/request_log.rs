//! A client core's request logging: the audit log and slow requests.

use super::{audit::AuditNotes, log_throttle::LogThrottle};
use crate::runtime::audit::AuditSender;

/// The state of those logs.
#[derive(Debug)]
pub(crate) struct RequestLog {
    audit: Option<AuditNotes>,
    slow: LogThrottle,
}

impl RequestLog {
    pub(crate) fn new(audit: Option<AuditSender>) -> Self {
        let audit = audit.map(AuditNotes::new);
        Self { audit, slow: LogThrottle::default() }
    }

    /// `None` without an audit log.
    pub(crate) fn audit(&mut self) -> Option<&mut AuditNotes> {
        self.audit.as_mut()
    }

    /// As [`LogThrottle::allow`], for the line of a slow request.
    pub(crate) fn allow_slow(&mut self, now_ms: u64) -> Option<u64> {
        self.slow.allow(now_ms)
    }
}
