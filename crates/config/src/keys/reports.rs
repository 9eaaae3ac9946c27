//! The keys of the server log and the audit log (O107).

use super::parse::{boolean, int, non_empty_or};
use super::row::{EITHER, KeyReader, rows};

use std::path::PathBuf;

rows! {
    AUDIT: bool = EITHER "audit.enable", boolean(false), protects_if true, spares_clients;
    // The default is that of Apache's `conf/logback.xml`.
    AUDIT_FILE: PathBuf = EITHER "auditlog.file", non_empty_or("zookeeper_audit.log");
    SLOW_REQUEST_MS: u32 = EITHER "request.warningthresholdms", int(1000, 0), reloads;
    LOG_LEVEL: Option<&'static str> = EITHER "logLevel", log_level(), reloads;
}

/// The settings of the server log and the audit log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReportKeys {
    /// `auditlog.file`, if `audit.enable` is `true`: beside the other logs unless it is absolute.
    pub audit: Option<PathBuf>,
    /// `request.warningthresholdms`: a request that took longer is logged with where its time went; 0 for none.
    pub slow_request_ms: u32,
    /// `logLevel`.
    pub log_level: Option<&'static str>,
}

impl ReportKeys {
    pub(crate) fn read(set: &KeyReader) -> Self {
        Self {
            audit: set.get(AUDIT).then(|| set.get(AUDIT_FILE)),
            slow_request_ms: set.get(SLOW_REQUEST_MS),
            log_level: set.get(LOG_LEVEL),
        }
    }
}

fn log_level(set: &KeyReader, key: &str) -> Option<&'static str> {
    let text = set.non_empty(key)?;
    let level = ["error", "warn", "info", "debug", "trace"]
        .into_iter()
        .find(|level| level.eq_ignore_ascii_case(text));
    if level.is_none() {
        set.warn(
            key,
            format!(
                "{key}={text} is not a log level, and has no effect. Write error, warn, info, debug or trace."
            ),
        );
    }
    level
}

#[cfg(test)]
mod tests {
    use crate::{Config, JavaFlags};
    use std::path::Path;

    /// O107. Danger: an audit log that was asked for is not written.
    #[test]
    fn audit_log_is_enabled_only_when_configured() {
        let keys = |lines: &str| {
            let text = format!("dataDir=/d\nclientPort=1\n{lines}");
            Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("good").reports
        };
        assert_eq!(keys("").audit, None);
        assert_eq!(keys("audit.enable=True").audit.as_deref(), Some(Path::new("zookeeper_audit.log")));
        assert_eq!(keys("audit.enable=true\nauditlog.file=/a/b").audit.as_deref(), Some(Path::new("/a/b")));
        assert_eq!(keys("request.warningthresholdms=20").slow_request_ms, 20);
    }
}
