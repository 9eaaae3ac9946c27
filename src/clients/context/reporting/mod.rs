//! Logs and counts requests: the audit log, the session log, slow requests and traffic.

pub(in crate::clients) mod audit;
pub(in crate::clients) mod log_throttle;
pub(in crate::clients) mod session_log;
pub(in crate::clients) mod slow;
pub(in crate::clients) mod traffic;
