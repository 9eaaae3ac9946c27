//! The keys for request reporting: the audit log (O107) and slow requests.

use crate::sources::settings::Settings;
use std::path::PathBuf;

/// Apache's name for its audit log (`conf/logback.xml`).
const AUDIT_FILE: &str = "zookeeper_audit.log";

/// The settings for request reporting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReportKeys {
    /// `auditlog.file`, if `audit.enable` is `true`: beside the other logs unless it is absolute.
    pub audit: Option<PathBuf>,
    /// `request.warningthresholdms`: a request that took longer is logged with where its time went; 0 for none.
    pub slow_request_ms: u32,
}

impl ReportKeys {
    pub(crate) fn read(set: &mut Settings) -> Self {
        let is_audited = set.property_switch("audit.enable", false);
        let file = set.non_empty("auditlog.file").unwrap_or(AUDIT_FILE);
        Self {
            audit: is_audited.then(|| file.into()),
            slow_request_ms: set.property_u32("request.warningthresholdms", 1000, 0),
        }
    }
}

/// `logLevel`, if it is set and valid.
pub(crate) fn log_level(set: &mut Settings) -> Option<&'static str> {
    let text = set.non_empty("logLevel")?;
    let level = ["error", "warn", "info", "debug", "trace"]
        .into_iter()
        .find(|level| level.eq_ignore_ascii_case(text));
    if level.is_none() {
        set.warn(format!(
            "logLevel={text} is not a log level, and has no effect. Write error, warn, info, debug or trace."
        ));
    }
    level
}

#[cfg(test)]
mod tests {
    use crate::{JavaFlags, ZooCfg};
    use std::path::Path;

    /// O107. Danger: an audit log that was asked for is not written.
    #[test]
    fn audit_log_is_enabled_only_when_configured() {
        let keys = |lines: &str| {
            let text = format!("dataDir=/d\nclientPort=1\n{lines}");
            ZooCfg::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("good").reports
        };
        assert_eq!(keys("").audit, None);
        assert_eq!(keys("audit.enable=True").audit.as_deref(), Some(Path::new("zookeeper_audit.log")));
        assert_eq!(keys("audit.enable=true\nauditlog.file=/a/b").audit.as_deref(), Some(Path::new("/a/b")));
        assert_eq!(keys("request.warningthresholdms=20").slow_request_ms, 20);
    }
}
