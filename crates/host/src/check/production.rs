//! `zkfast check --production`: the items of the checklist in docs/deploy.md. They are optional, because a
//! developer's machine need not meet them.

use super::{RESOLVER_TIMEOUT, admin_callers, diagnosis::Diagnosis, network::Hosts};
use crate::installation::known_members;
use zkfast_config::{Config, admin::Https, ensemble::SaslStage, tls::ClientAuth};
use zkfast_tls::quorum::security::LinkSecurity;

pub(super) const TOPIC: &str = "production";

/// A finding for each item. `is_purged` is whether old snapshots and logs are deleted.
pub(super) fn examine(cfg: &Config, security: &LinkSecurity, is_purged: bool) -> Vec<Diagnosis> {
    let ensemble = known_members::stored_if_newer(cfg).unwrap_or_else(|| cfg.ensemble.clone());
    let cfg = &Config { ensemble, ..cfg.clone() };
    let voters =
        cfg.ensemble.voters().filter(|voter| cfg.ensemble.weights.get(&voter.id) != Some(&0)).count();
    let keys = security.credentials().map(|credentials| credentials.keys());
    let has_tls = !cfg.member.tls.is_unified && keys.is_some_and(|keys| keys.client_auth == ClientAuth::Need);
    let host_names = keys.map(|_| {
        (
            has_tls && security.verifies_hosts(),
            "servers verify each other's host names",
            "See docs/reference/security.md, \"Host names\".",
        )
    });
    let items = [
        (
            voters >= 3 && Hosts::resolve(cfg, RESOLVER_TIMEOUT).are_voters_apart(cfg),
            "at least 3 voters, each on its own host",
            "Add servers on other hosts.",
        ),
        (
            is_purged,
            "old snapshots and logs are purged",
            "Set autopurge.purgeInterval=1 and historyRetention=24h.",
        ),
        (
            !cfg.storage.create_database,
            "an empty dataDir counts as lost data",
            "Set db.autocreate=false once the ensemble has formed.",
        ),
        (
            !cfg.is_distributed() || has_tls || cfg.member.sasl.stage == SaslStage::Required,
            "servers authenticate each other",
            "Run zkfast secure, and set sslQuorum=true.",
        ),
        (
            admin_callers::is_local(cfg) || cfg.admin.https == Https::Forced,
            "the AdminServer is local or requires HTTPS",
            "See docs/security.md, \"Administer from another host\".",
        ),
    ];
    let finding = |(is_met, what, fix)| match is_met {
        true => Diagnosis::ok(TOPIC, what),
        false => Diagnosis::warning(TOPIC, format!("not met: {what}"), fix),
    };
    items.into_iter().chain(host_names).map(finding).collect()
}
