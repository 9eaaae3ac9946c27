//! Reports the replies to clients that would change if zkfast replaced the running Apache. zkfast replies
//! like Apache 3.10, apart from the cases in `docs/reference/differences.md`. Apache's own replies have
//! changed since 3.6.0.
//!
//! A difference that affects the existing data is a warning. If it depends on the clients' requests, the
//! check cannot observe it, and reports it as unknown.

use super::{
    diagnosis::Diagnosis,
    switch::{RunningApache, TOPIC},
};
use crate::switch::ApacheVersion;
use crate::text::escaped;
use zkfast_config::{Config, ensemble::SaslStage};
use zkfast_tree::{NodeRef, Tree, acl, owned::Owner, quota};
use zkfast_wire::Perms;

/// A sequence counter above this is close to overflowing. The alert in `monitoring/` has the same threshold.
const COUNTER_HIGH: i32 = i32::MAX / 5 * 4;

/// Apache 3.9.5 can load a tree of this depth, and fails at 7,000 levels.
const LEVELS_MAX: usize = 2000;

/// The versions of Apache that differ from zkfast. A text such as "3.8.4 3.9.2" lists the first release with
/// a change on each branch.
#[derive(Clone, Copy)]
enum Versions {
    All,
    Before(&'static str),
    Since(&'static str),
    /// Since the first change, and before the second.
    Between(&'static str, &'static str),
    /// Any version whose JVM has another default charset than UTF-8.
    WithoutUtf8,
}

/// The condition under which a difference affects clients.
#[derive(Clone, Copy)]
enum Cause {
    /// It depends on the clients' requests. The text is the advice.
    Requests(&'static str),
    /// It depends on the requests, and on the settings that the function tests. The text is the advice.
    Settings(&'static str, fn(&Config) -> bool),
    /// It affects the znodes that the function selects, and that the text describes.
    Znodes(&'static str, fn(&Config, NodeRef<'_>) -> bool),
    /// It depends on the clients' requests, and can lose data.
    RiskyRequests,
}

use {
    Cause::{Requests, RiskyRequests, Settings, Znodes},
    Versions::{All, Before, Between, Since, WithoutUtf8},
};

const PROTECTED: Cause = Znodes("that not everybody may read", is_protected);

/// Each text continues "Apache ZooKeeper 3.8.0 ...".
const DIFFERENCES: &[(Versions, Cause, &str)] = &[
    (
        Before("3.8.4 3.9.2"),
        PROTECTED,
        "answers exists without READ permission, but zkfast returns NoAuth and sets no watch (ZOOKEEPER-2590)",
    ),
    (
        Before("3.8.4 3.9.2"),
        PROTECTED,
        "sends watch events without READ permission, unless it has Debian's backport, but zkfast does not \
         (ZOOKEEPER-4799)",
    ),
    (
        Before("3.8.7 3.9.6"),
        PROTECTED,
        "sends the events that a client missed while disconnected without READ permission, but zkfast withholds them",
    ),
    (
        Before("3.8.8 3.9.7"),
        PROTECTED,
        "can judge a write that follows a pending setACL by the old ACL, but zkfast uses the new one",
    ),
    (
        WithoutUtf8,
        Znodes("with a digest ACL", |_, node| node.acl().iter().any(|entry| entry.id.scheme == "digest")),
        "does not run in a UTF-8 locale, so a password outside ASCII has another digest in zkfast, and its client \
         would get NoAuth",
    ),
    (
        WithoutUtf8,
        Znodes("with a name outside ASCII", |_, node| !node.path().is_ascii()),
        "does not run in a UTF-8 locale, so it reports digest mismatches under a zkfast leader, and after a \
         rollback; -Dfile.encoding=UTF-8 avoids that",
    ),
    (
        Before("3.7.2 3.8.2 3.9.0"),
        RiskyRequests,
        "answers create2 in a multi without a stat, but zkfast with one. As a member or after a rollback, this \
         version loses the znodes that zkfast creates that way (ZOOKEEPER-4026)",
    ),
    (
        Before("3.9.0"),
        Requests("If a client uses addWatch and other watches on one path, test it on zkfast."),
        "keeps one watch of a session on a path, but zkfast keeps its standard, persistent and recursive watches \
         apart, also in removeWatches and checkWatches (ZOOKEEPER-4466, 4471, 4472)",
    ),
    (
        Before("3.9.0"),
        Requests("Act only if a client library requires the zxid -1."),
        "sends watch events with the zxid -1, but zkfast with the write's zxid (ZOOKEEPER-4655)",
    ),
    (
        Before("3.7.0"),
        Requests("Act only if a client calls whoAmI to detect the version."),
        "refuses whoAmI, but zkfast answers it (ZOOKEEPER-3969)",
    ),
    (
        Before("3.9.4"),
        Requests("Put no IPv6 address into an ACL while you may still roll back."),
        "refuses IPv6 addresses in ACLs, but zkfast accepts them (ZOOKEEPER-4240)",
    ),
    (
        All,
        Requests("Act only if a client sends such requests and tests the error code."),
        "may reject invalid requests otherwise than zkfast: a check outside a multi, deleteContainer, unknown \
         create flags in a multi, or a malformed quota",
    ),
    (
        Since("3.8.8 3.9.7"),
        Requests("To keep the limits, set multiRead.maxOps=1000 and multiRead.maxResponseBytes=67108864."),
        "limits a multiRead to 1,000 operations and 64 MiB, but zkfast only with multiRead.maxOps and \
         multiRead.maxResponseBytes",
    ),
    (
        Before("3.8.8 3.9.7"),
        Znodes("with a malformed quota", has_malformed_quota),
        "fails the writes under a malformed quota (from 3.7 on, with enforceQuota), but zkfast ignores \
         that quota",
    ),
    (
        Since("3.7.0"),
        Znodes("with a hard quota", has_hard_quota),
        "lets pipelined writes and the parts of a multi exceed a hard quota, but zkfast counts them all",
    ),
    (
        Before("3.10.0"),
        Znodes("whose version has overflowed", has_negative_version),
        "counts a version from -2 to -1, but zkfast skips -1 (ZOOKEEPER-4743)",
    ),
    (
        Since("3.10.0"),
        Znodes("of the container type", |cfg, node| {
            cfg.tree.container_never_used_ms_max == 0 && node.owner() == Owner::Container
        }),
        "deletes a container that never had a child after 5 minutes, but zkfast only with \
         -Dznode.container.maxNeverUsedIntervalMs=300000 (ZOOKEEPER-4915)",
    ),
    (
        All,
        Znodes("whose sequence counter is nearly used up", |_, node| {
            !(0..COUNTER_HIGH).contains(&node.persisted().cversion)
        }),
        "lets a sequence counter overflow, but zkfast then refuses sequential creates",
    ),
    (
        Before("3.8.8 3.9.7"),
        Znodes("deeper than 2,000 levels", |_, node| {
            node.path().len() > 2 * LEVELS_MAX && node.path().matches('/').count() > LEVELS_MAX
        }),
        "may overflow its stack when it starts again",
    ),
    (
        Before("3.7.2 3.8.3 3.9.1"),
        Settings("Make sure that each member's principal has its host, as in zookeeper/HOST@REALM.", |cfg| {
            cfg.member.sasl.stage != SaslStage::Off && cfg.member.sasl.service_principal.contains("_HOST")
        }),
        "admits a server whose Kerberos principal has no host, unless it has Debian's backport, but zkfast does \
         not (ZOOKEEPER-4753)",
    ),
    (
        Before("3.8.8 3.9.7"),
        Settings("If a client sets an authorization id, name its own identity in the ACLs.", |cfg| {
            cfg.sasl.has_scheme
        }),
        "grants the authorization id that a SASL client requests, but zkfast only the identity that it has proved",
    ),
    (
        Before("3.7.0"),
        Settings("If clients connect during a loss of quorum, set localSessionsEnabled=true.", |cfg| {
            cfg.member.read_only_mode && !cfg.member.local_sessions
        }),
        "opens global sessions in read-only mode, but zkfast needs localSessionsEnabled=true (ZOOKEEPER-3863)",
    ),
    (
        All,
        Settings("Test one client of each kind. A refused handshake is logged with its reason.", |cfg| {
            cfg.tls.is_on()
        }),
        "has other defaults for TLS: zkfast offers TLS 1.2 and 1.3, and no suite with CBC or without ECDHE",
    ),
    (
        Between("3.9.0", "3.9.3"),
        Settings("Set that key only if the port is reached through a proxy alone.", |cfg| {
            cfg.admin.server.is_some()
        }),
        "takes an AdminServer client's address from X-Forwarded-For, but zkfast only with \
         IPAuthenticationProvider.usexforwardedfor=true (ZOOKEEPER-4851)",
    ),
    (
        Before("3.8.4 3.9.2"),
        Settings("Adapt monitoring that reads datadir_size or logdir_size.", |cfg| {
            cfg.data_dir != cfg.data_log_dir
        }),
        "swaps the two sizes in the reply to dirs, but zkfast does not (ZOOKEEPER-4730)",
    ),
    (
        Since("3.10.0"),
        Settings(
            "If your alerts or dashboards use those names, add params: {names: [apache-3.10]} to the scrape job, \
             so that it requests /metrics?names=apache-3.10. Apache ignores that parameter.",
            |cfg| cfg.admin.metrics.is_some() || cfg.admin.secure_metrics.is_some(),
        ),
        "appends _total to the names of its Prometheus counters, but zkfast only on request, so alerts on those \
         names would never fire",
    ),
    (
        All,
        Requests("Make sure that clients sort the children if they need an order."),
        "lists children in the order of their hashes, but zkfast lists the oldest first",
    ),
];

/// The differences between `apache` and a zkfast with `cfg`. `tree` is missing if it could not be built.
pub(super) fn differences(apache: &RunningApache, cfg: &Config, tree: Option<&Tree>) -> Vec<Diagnosis> {
    let Some(version) = apache.version() else {
        let what = "Apache's answers were not compared, because it does not report its version";
        let fix = "Check again while Apache serves, with srvr in its 4lw.commands.whitelist.";
        return vec![Diagnosis::unknown(TOPIC, what, fix)];
    };
    let name = apache.name();
    if !version.is_at_least("3.6.0") {
        let what = format!("the answers of {name} were not compared, and a rollback to it is untested");
        return vec![Diagnosis::warning(TOPIC, what, "Upgrade Apache to 3.6 or later first.")];
    }
    let finding = |(_, cause, text): &(Versions, Cause, &str)| {
        let what = format!("{name} {text}");
        match (*cause, tree.and_then(|tree| tree.node("/"))) {
            (Requests(fix), _) => Some(Diagnosis::unknown(TOPIC, what, fix)),
            (Settings(fix, applies), _) => applies(cfg).then(|| Diagnosis::unknown(TOPIC, what, fix)),
            (Znodes(kind, _), None) => {
                let fix = format!("The data was not loaded, so look for znodes {kind} yourself.");
                Some(Diagnosis::unknown(TOPIC, what, fix))
            }
            (RiskyRequests, _) => Some(Diagnosis::warning(
                TOPIC,
                what,
                "Java's Op.create with CreateOptions and C's zoo_create2_op_init send that request. If your clients \
                     use it, upgrade Apache first.",
            )),
            (Znodes(kind, applies), Some(root)) => {
                let mut found =
                    [root].into_iter().chain(root.descendants()).filter(|node| applies(cfg, *node));
                let (example, count) = (found.next()?, found.count() + 1);
                let path = if example.is_root() { "/" } else { example.path() };
                let path = escaped(&path[..path.floor_char_boundary(200)]);
                let fix = format!(
                    "Make sure that no client relies on that. Znodes {kind}: {count}, such as \"{path}\"."
                );
                Some(Diagnosis::warning(TOPIC, what, fix))
            }
        }
    };
    let has_utf_8 = apache.process().is_none_or(|process| process.has_utf_8);
    DIFFERENCES
        .iter()
        .filter(|(versions, ..)| versions.include(version, has_utf_8))
        .filter_map(finding)
        .collect()
}

impl Versions {
    fn include(self, version: ApacheVersion, has_utf_8: bool) -> bool {
        match self {
            All => true,
            Before(first) => !version.is_at_least(first),
            Since(first) => version.is_at_least(first),
            Between(first, end) => version.is_at_least(first) && !version.is_at_least(end),
            WithoutUtf8 => !has_utf_8,
        }
    }
}

fn is_protected(cfg: &Config, node: NodeRef<'_>) -> bool {
    !cfg.access.skip_acl && !acl::allowed(node.acl(), Perms::READ, &[])
}

/// The versions of the members' znode are always -1.
fn has_negative_version(_: &Config, node: NodeRef<'_>) -> bool {
    (node.version() < 0 || node.aversion() < 0) && node.path() != "/zookeeper/config"
}

fn quota_text<'a>(node: NodeRef<'a>) -> Option<&'a [u8]> {
    let is_quota = node.path().starts_with("/zookeeper/quota/") && node.name() == quota::LIMITS;
    is_quota.then(|| node.data().unwrap_or_default())
}

fn has_hard_quota(cfg: &Config, node: NodeRef<'_>) -> bool {
    let limits = quota_text(node).filter(|_| cfg.tree.enforce_quota).map(quota::Track::parse);
    limits.is_some_and(|limits| limits.count_hard >= 0 || limits.bytes_hard >= 0)
}

/// A quota consists of pairs such as `count=5`. Some end with one more `=`.
fn has_malformed_quota(_: &Config, node: NodeRef<'_>) -> bool {
    let is_pair = |pair: &str| pair.split('=').nth(1).is_some_and(|number| number.parse::<i64>().is_ok());
    quota_text(node).is_some_and(|text| !String::from_utf8_lossy(text).split([',', ';']).all(is_pair))
}
