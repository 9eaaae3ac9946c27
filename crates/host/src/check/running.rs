//! Lets `zkfast check` get findings from the running server, over a local socket. The server's environment,
//! limits and original files may differ from those that `check` sees, so the server runs these checks itself.

use super::{
    diagnosis::{Diagnosis, Severity},
    disk, production, resources,
};
use crate::launch::{
    options::ServeOptions,
    reload::{self, ServiceReply},
};
use crate::switch::{self, SwitchRisk};
use serde::Deserialize;
use std::path::Path;
use zkfast_config::{Config, JavaFlags, MemoryLimit};
use zkfast_tls::quorum::security::LinkSecurity;

/// The name of the socket.
pub const SERVICE: &str = "check";

/// The start of a finding that only the running server has. A restart may correct it.
pub const PREFIX: &str = "in the running server, ";

/// The topics that depend on the process.
const TOPICS: [&str; 6] = [production::TOPIC, "environment", "durability", "open files", "CPU", "memory"];

/// A [`Diagnosis`] of the running server, which may be another release.
#[derive(Deserialize)]
struct ReceivedDiagnosis {
    severity: String,
    topic: String,
    #[serde(rename = "message")]
    what: String,
    #[serde(rename = "cure")]
    fix: String,
}

/// Runs in the server, and returns its findings. `options`, `flags` and `security` are from its start.
/// `memory_limit` and `is_purged` are from its last reload.
pub fn reply(
    options: &ServeOptions,
    flags: &JavaFlags,
    security: &LinkSecurity,
    memory_limit: MemoryLimit,
    is_purged: bool,
) -> Vec<Diagnosis> {
    let cfg = &Config { memory_limit, ..options.cfg.clone() };
    let checklist = production::examine(cfg, security, is_purged);
    let resources = resources::examine(cfg, options.cores, options.pinning);
    [unread_variables(flags), disk::examine(cfg, false), resources, checklist].concat()
}

pub(super) fn unread_variables(flags: &JavaFlags) -> Vec<Diagnosis> {
    let finding = |(risk, what): (SwitchRisk, String)| match risk {
        SwitchRisk::AccessOrData => Diagnosis::error("environment", what, ""),
        SwitchRisk::Behaviour | SwitchRisk::Usual => Diagnosis::warning("environment", what, ""),
    };
    switch::unread_variables(flags).into_iter().map(finding).collect()
}

/// Runs in `check`, and replaces its "ok" findings on the [`TOPICS`] by those of the running server. Without
/// a server, the items of the production checklist become "unknown". The other findings stay, because a start
/// from this shell would have the same limits.
pub(super) fn merge_server_findings(findings: &mut Vec<Diagnosis>, data_dir: &Path) {
    let wants_checklist = findings.iter().any(|finding| finding.topic == production::TOPIC);
    let Ok(ServiceReply::Done(reply)) = reload::ask::<Vec<ReceivedDiagnosis>>(data_dir, SERVICE) else {
        let checklist = findings.iter_mut().filter(|finding| finding.topic == production::TOPIC);
        for finding in checklist.filter(|finding| finding.severity == Severity::Ok) {
            finding.severity = Severity::Unknown;
            finding.what += " (as configured; no running server confirms it)";
            "Check again while zkfast runs.".clone_into(&mut finding.fix);
        }
        return;
    };
    findings.retain(|finding| finding.severity != Severity::Ok || !TOPICS.contains(&finding.topic));
    for ReceivedDiagnosis { severity, topic, what, fix } in reply {
        let Some(topic) = TOPICS.into_iter().find(|known| *known == topic) else { continue };
        // `check` may have found the same problem in the files.
        let is_reported = findings.iter().any(|own| own.what.ends_with(&what));
        if !is_reported && (wants_checklist || topic != production::TOPIC) {
            findings.push(match severity.as_str() {
                name if name == Severity::Ok.name() => Diagnosis::ok(topic, what),
                name if name == Severity::Error.name() => {
                    Diagnosis::error(topic, format!("{PREFIX}{what}"), fix)
                }
                _ => Diagnosis::warning(topic, format!("{PREFIX}{what}"), fix),
            });
        }
    }
}
