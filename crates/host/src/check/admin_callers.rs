//! Reports what the AdminServer refuses its callers. `crates/admin/src/guard.rs` and `origin.rs` have the
//! rules.
//!
//! The check cannot see the callers. If only this host can reach the AdminServer, the local login serves
//! them, so a finding is ok. If other hosts can, it is unknown, and has the setting that admits them.

use super::diagnosis::Diagnosis;
use crate::{
    admin::{local_login, routes::GUARDED_WORDS},
    launch::{address, options::ServeOptions},
};
use std::net::SocketAddr;
use zkfast_config::{Config, admin::Https, tls::ClientAuth};
use zkfast_tree::Tree;
use zkfast_wire::Perms;

const TOPIC: &str = "AdminServer";

/// Whether the ACL of `/` names an identity that Apache would let administer.
pub(super) fn root_names_administrator(tree: &Tree) -> bool {
    let root = tree.node("/").expect("there is always a root");
    root.acl().iter().any(|entry| entry.id.scheme != "world" && entry.perms.any(Perms::ADMIN))
}

pub(super) fn examine(options: &ServeOptions, root_names_administrator: bool) -> Vec<Diagnosis> {
    let cfg = &options.cfg;
    if cfg.admin.server.is_none() {
        return Vec::new();
    }
    let is_local = is_local(cfg);
    let mut findings = vec![administrators(cfg, is_local, root_names_administrator)];
    findings.extend(other_callers(options, is_local));
    // Over HTTPS, the certificate proves the name.
    if !is_local && cfg.admin.allowed_hosts.is_empty() && cfg.admin.https != Https::Forced {
        findings.push(Diagnosis::unknown(
            TOPIC,
            "over plain HTTP, a browser must call it by an IP address, this machine's name or a host in zoo.cfg",
            "If browsers use another name, such as that of a proxy, add it to admin.allowedHosts.",
        ));
    }
    findings
}

/// Whether no other host can reach the AdminServer.
pub(super) fn is_local(cfg: &Config) -> bool {
    let is_loopback =
        |wanted| address::of_http(&cfg.listen, wanted).is_ok_and(|bound| bound.ip().is_loopback());
    cfg.admin.server.iter().all(is_loopback)
}

fn administrators(cfg: &Config, is_local: bool, root_names_administrator: bool) -> Diagnosis {
    let trusts_root = cfg.admin.trusts_root_acl && root_names_administrator;
    let has_super_user = cfg.access.super_digest.is_some() || cfg.tls.super_user.is_some();
    let names = |list: &[(bool, &str)]| {
        Vec::from_iter(list.iter().filter(|(applies, _)| *applies).map(|(_, name)| *name)).join(" or ")
    };
    let administrators = names(&[
        (true, &format!("the local login in {}", local_login::NAME)),
        (has_super_user, "a super user"),
        (trusts_root, "an identity in the ACL of /"),
    ]);
    // An operator may take these for a way to admit administrators.
    let insufficient = names(&[
        (root_names_administrator && !trusts_root, "the ACL of /"),
        (cfg.access.skip_acl, "skipACL"),
        (cfg.admin.needs_certificate, "a trusted certificate alone"),
    ]);
    let mut what =
        format!("backups, restores, history, handovers and the commands on sessions need {administrators}");
    let mut fix =
        "If they run on another host or as another user, see docs/security.md, \"Administer from another \
                   host\"."
            .to_owned();
    if !insufficient.is_empty() {
        what += &format!("; nobody is an administrator through {insufficient}");
    }
    if root_names_administrator && !trusts_root {
        fix += " If the ACL of / names your administrators, set admin.trustRootAcl=true.";
    }
    let lacks_remote_login = !is_local && !has_super_user && !trusts_root;
    match (lacks_remote_login, insufficient.is_empty()) {
        (false, true) => Diagnosis::ok(TOPIC, what),
        (true, true) | (false, false) => Diagnosis::unknown(TOPIC, what, fix),
        (true, false) => Diagnosis::warning(TOPIC, what, fix),
    }
}

/// The finding for what a caller without an administrator's login lacks.
fn other_callers(options: &ServeOptions, is_local: bool) -> Option<Diagnosis> {
    let cfg = &options.cfg;
    let without_certificate = options.secure_address.filter(|_| cfg.tls.keys.client_auth != ClientAuth::Need);
    let is_reached = |port: SocketAddr| is_local || !port.ip().is_loopback();
    if !options.client_address.into_iter().chain(without_certificate).any(is_reached) {
        return Some(Diagnosis::unknown(
            TOPIC,
            format!(
                "the client ports require a certificate or listen on loopback, so callers that they do not admit \
                 see no znodes in the console, and cannot run the commands {}",
                GUARDED_WORDS.join(", ")
            ),
            "Such callers must present a client certificate, or log in as an administrator.",
        ));
    }
    let closed =
        Vec::from_iter(GUARDED_WORDS.into_iter().filter(|word| !cfg.whitelist.allows(word))).join(", ");
    let what =
        format!("its commands {closed} need an administrator, because 4lw.commands.whitelist lacks them");
    let fix =
        "If scripts call them, also by long names such as connections, add them to the whitelist or log in.";
    (!closed.is_empty()).then(|| match is_local {
        true => Diagnosis::ok(TOPIC, what),
        false => Diagnosis::unknown(TOPIC, what, fix),
    })
}
