//! Classifies a setting by its effect on members, data or access. The class depends on the key and its value,
//! and not on the container variable or flag that sets it. The comparison with a running Apache uses the same
//! classes.

use zkfast_config::{
    Whitelist,
    ensemble::is_member_key,
    keys::{self, Treatment},
};

pub(crate) const WHITELIST: &str = "4lw.commands.whitelist";

/// The four-letter commands that change nothing, and reveal no session or znode.
pub(super) const MONITORING: [&str; 6] = ["srvr", "mntr", "ruok", "stat", "isro", "conf"];

/// Parts of the names of keys and variables that concern access, in lower case.
const ACCESS_WORDS: [&str; 9] =
    ["auth", "sasl", "ssl", "tls", "secure", "kerberos", "portaddress", "serveraddress", "enableserver"];

/// The keys that can lift a protection, each with the value that keeps it, if there is one. That value is the
/// default of all three images. A name matches the end of a key.
const WEAKENING: &[(&str, Option<&str>)] = &[
    ("skipACL", Some("no")),
    ("forceSync", Some("yes")),
    ("superUser", None),
    ("superDigest", None),
    ("superPassword", None),
    ("letAnySaslUserDoX", None),
    ("allowSaslFailedClients", Some("false")),
    ("security.auth_to_local", Some("DEFAULT")),
    ("FromPrincipal", Some("false")),
    ("usexforwardedfor", Some("false")),
    ("portUnification", Some("false")),
    (".clientAuth", Some("need")),
    ("need.client.auth", Some("true")),
    ("hostnameVerification", Some("true")),
    ("clientHostnameVerification", Some("true")),
    ("readonlymode.enabled", Some("false")),
    ("admin.allowedHosts", None),
    ("admin.console.writable", Some("false")),
    ("admin.trustRootAcl", Some("false")),
];

/// What a setting affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Concern {
    /// Neither members, data nor access.
    Tuning,
    Members,
    /// The location of the data.
    Data,
    /// The setting restricts access.
    Restriction,
    /// The key concerns access, but this value restricts nothing beyond the default.
    Neutral,
    /// The setting lifts a protection.
    Weakening,
}

pub(crate) fn concern(key: &str, value: &str) -> Concern {
    if is_member_key(key) || key == "dynamicConfigFile" {
        return Concern::Members;
    }
    if matches!(key, "dataDir" | "dataLogDir") {
        return Concern::Data;
    }
    // An unknown key, or one that only tunes a part of Apache.
    if matches!(keys::in_file(key), None | Some((Treatment::Moot, _))) {
        return Concern::Tuning;
    }
    let family = if key.starts_with("superUser.") { "superUser" } else { key };
    if let Some((_, safe)) = WEAKENING.iter().find(|(name, _)| family.ends_with(name)) {
        let is_safe = safe.is_some_and(|safe| safe.eq_ignore_ascii_case(value));
        return if is_safe { Concern::Neutral } else { Concern::Weakening };
    }
    let is_admin_feature =
        ["admin.enableServer", "admin.snapshot.enabled", "admin.restore.enabled"].contains(&key);
    let is_protection =
        suggests_access(key) || keys::guard::protecting_switches().any(|switch| switch == key);
    if !is_admin_feature && !is_protection {
        return Concern::Tuning;
    }
    let open_values: &[&str] = if is_admin_feature { &["true"] } else { &["false", "0.0.0.0"] };
    let is_open = open_values.iter().any(|open| open.eq_ignore_ascii_case(value));
    if is_open { Concern::Neutral } else { Concern::Restriction }
}

/// Whether the name of a key or variable suggests that it concerns access.
pub(crate) fn suggests_access(name: &str) -> bool {
    let letters = name.to_ascii_lowercase().replace('_', "");
    ACCESS_WORDS.iter().any(|word| letters.contains(word))
}

/// The monitoring commands that `whitelist` allows.
pub(super) fn monitoring_part(whitelist: &str) -> String {
    let whitelist = Whitelist::parse(Some(whitelist), false);
    let words: Vec<_> = MONITORING.into_iter().filter(|word| whitelist.allows(word)).collect();
    words.join(",")
}
