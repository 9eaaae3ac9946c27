//! A client core's request logging: the audit log and slow requests.

use super::{audit::AuditNotes, log_throttle::LogThrottle};
use crate::runtime::audit::AuditSender;

/// The state of those logs.
#[derive(Debug)]
pub(crate) struct RequestLog {
    /// `None` without an audit log.
    pub(crate) audit: Option<AuditNotes>,
    /// Limits the warnings about slow requests.
    pub(super) slow: LogThrottle,
}

impl RequestLog {
    pub(crate) fn new(audit: Option<AuditSender>) -> Self {
        Self { audit: audit.map(AuditNotes::new), slow: LogThrottle::default() }
    }
}
