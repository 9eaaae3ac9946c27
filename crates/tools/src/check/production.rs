//! `check --production`: the items of the checklist in docs/deploy.md that are no fault on a developer's machine.

use super::diagnosis::Diagnosis;
use zkfast_config::{ZooCfg, admin::Https, ensemble::SaslStage, tls::ClientAuth, zoo_cfg::literal};

pub(super) fn examine(cfg: &ZooCfg, is_purged: bool) -> Vec<Diagnosis> {
    let voters = cfg.ensemble.voters().count();
    let hosts: std::collections::BTreeSet<_> =
        cfg.ensemble.voters().map(|voter| &voter.addresses[0].host).collect();
    let is_local =
        |host: &String| host == "localhost" || literal(host).is_some_and(|address| address.is_loopback());
    let is_admin_local = cfg.admin.server.iter().flat_map(|server| &server.host).all(is_local);
    let tls = &cfg.member.tls;
    let has_tls = tls.is_on
        && !tls.is_unified
        && tls.keys_between_servers().is_ok_and(|keys| keys.client_auth == ClientAuth::Need);
    let items = [
        (
            voters >= 3 && hosts.len() == voters,
            "at least 3 voters, each on its own host",
            "Add servers on other hosts.",
        ),
        (is_purged, "old snapshots and logs are purged", "Set autopurge.purgeInterval=1."),
        (
            !cfg.create_database,
            "an empty dataDir counts as lost data",
            "Set db.autocreate=false once the ensemble has formed.",
        ),
        (
            !cfg.is_distributed() || has_tls || cfg.member.sasl.stage == SaslStage::Required,
            "servers authenticate each other",
            "Run zkfast secure, and set sslQuorum=true.",
        ),
        (
            is_admin_local || cfg.admin.needs_certificate && cfg.admin.https == Https::Forced,
            "the AdminServer is local or requires a certificate",
            "See docs/security.md, \"Protect the AdminServer\".",
        ),
    ];
    Vec::from(items.map(|(is_met, what, cure)| match is_met {
        true => Diagnosis::ok("production", what),
        false => Diagnosis::warning("production", format!("not met: {what}"), cure),
    }))
}
