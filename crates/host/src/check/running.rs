//! The findings of the running server. Its environment, its limits and the files that it started with may differ from those that
//! `check` sees, so it runs these checks itself, and sends the results over a local socket.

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

/// Begins a finding that only the running server has, and that a restart may therefore correct.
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

/// The server's reply. The first three arguments are from its start, and the others from its last reload.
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

/// Leaves a finding on these topics "ok" only if the running server confirms it. Without a server, the resource limits are those
/// that a start from here would have.
pub(super) fn confirm(findings: &mut Vec<Diagnosis>, data_dir: &Path) {
    let is_claim = |finding: &Diagnosis| finding.severity == Severity::Ok && TOPICS.contains(&finding.topic);
    let wants_checklist = findings.iter().any(|finding| finding.topic == production::TOPIC);
    let Ok(ServiceReply::Done(reply)) = reload::ask::<Vec<ReceivedDiagnosis>>(data_dir, SERVICE) else {
        for finding in
            findings.iter_mut().filter(|finding| is_claim(finding) && finding.topic == production::TOPIC)
        {
            finding.severity = Severity::Unknown;
            finding.what += " (as configured; no running server confirms it)";
            "Check again while zkfast runs.".clone_into(&mut finding.fix);
        }
        return;
    };
    findings.retain(|finding| !is_claim(finding));
    for ReceivedDiagnosis { severity, topic, what, fix } in reply {
        let Some(topic) = TOPICS.into_iter().find(|known| *known == topic) else { continue };
        // The files have the same problem, or will have one after a restart.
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
