//! The keys of the server log and the audit log (O107). `row.rs` explains the syntax of `rows!`.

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

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReportKeys {
    /// `auditlog.file`, if `audit.enable` is `true`. A relative path is in the directory of the other logs.
    pub audit: Option<PathBuf>,
    /// `request.warningthresholdms`: a slower request is logged with the time of each stage; 0 turns that
    /// off.
    pub slow_request_ms: u32,
    pub log_level: Option<&'static str>,
}

impl ReportKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        Self {
            audit: reader.get(AUDIT).then(|| reader.get(AUDIT_FILE)),
            slow_request_ms: reader.get(SLOW_REQUEST_MS),
            log_level: reader.get(LOG_LEVEL),
        }
    }
}

fn log_level(reader: &KeyReader, key: &str) -> Option<&'static str> {
    let text = reader.non_empty(key)?;
    let levels = ["error", "warn", "info", "debug", "trace"];
    let level = levels.into_iter().find(|level| level.eq_ignore_ascii_case(text));
    if level.is_none() {
        let fix = "Write error, warn, info, debug or trace.";
        reader.warn(key, format!("{key}={text} is not a log level, and has no effect. {fix}"));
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
