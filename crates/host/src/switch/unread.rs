//! Rates what a server loses if its flags are in a variable that zkfast does not read, such as `JAVA_OPTS`.
//! Losing a flag that weakens the server, such as `forceSync=no`, is no risk.

use super::comparison::{SwitchRisk, risk_of_losing};
use crate::container::access::{Concern, concern, suggests_access};
use zkfast_config::JavaFlags;

/// The risk and a message for each such variable. No message contains a value.
pub fn unread_variables(flags: &JavaFlags) -> Vec<(SwitchRisk, String)> {
    let rate = |(names_and_fix, lost_flags): &(String, Vec<String>)| {
        let loss = lost_flags.iter().map(|flag| FlagLoss::of(flag)).max().unwrap_or(FlagLoss::Tuning);
        let risk = if loss == FlagLoss::Tuning { SwitchRisk::Behaviour } else { SwitchRisk::AccessOrData };
        let consequence = match loss {
            FlagLoss::Authentication => {
                "Without these flags, the authentication or TLS that they require is off."
            }
            FlagLoss::AccessOrData => "These flags decide on access or data.",
            FlagLoss::Tuning => "These flags affect neither access nor data.",
        };
        (risk, format!("{names_and_fix} {consequence}"))
    };
    flags.unread().iter().map(rate).collect()
}

/// What a server loses without a flag, the least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FlagLoss {
    Tuning,
    AccessOrData,
    Authentication,
}

impl FlagLoss {
    /// `flag` is `-Dname=value`.
    fn of(flag: &str) -> Self {
        let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
        let key = name.trim_start_matches("-D").trim_start_matches("zookeeper.");
        match concern(key, value) {
            // The flag only spells out the default.
            Concern::Neutral => Self::Tuning,
            // The name speaks of logins or TLS. That includes unknown keys, which `concern` calls tuning. The
            // AdminServer's keys do not decide on the logins of clients.
            Concern::Restriction | Concern::Tuning if suggests_access(key) && !key.starts_with("admin.") => {
                Self::Authentication
            }
            _ if risk_of_losing(key, value) == SwitchRisk::AccessOrData => Self::AccessOrData,
            _ => Self::Tuning,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_config::Environment;

    /// Danger: a tuning flag is called a loss of authentication, and operators learn to ignore that message.
    #[test]
    fn unread_variable_is_an_error_only_for_access_or_data() {
        for (value, is_error, words) in [
            ("-Dzookeeper.snapCount=5", false, ": -Dzookeeper.snapCount. Add"),
            ("-Dzookeeper.skipACL=no -Dzookeeper.admin.enableServer=true", false, "neither access nor data"),
            ("-Dzookeeper.forceSync=no", false, "neither access nor data"),
            ("-Dzookeeper.4lw.commands.whitelist=*", true, "decide on access or data"),
            ("-Dzookeeper.admin.enableServer=false", true, "decide on access or data"),
            ("-Dzookeeper.snapCount=5 -Djute.maxbuffer=5", true, "decide on access or data"),
            ("-Djute.maxbuffer=5 -Dzookeeper.enforce.auth.enabled=true", true, "authentication or TLS"),
            ("-Djava.security.auth.login.config=/j", true, "authentication or TLS"),
            ("-Dzookeeper.laterAuthKey=true", true, "authentication or TLS"),
        ] {
            let found = unread_variables(&JavaFlags::of(&Environment::of(&[("JAVA_OPTS", value)])));
            let [(risk, text)] = &found[..] else { panic!("{value}: {found:?}") };
            assert!(
                (*risk == SwitchRisk::AccessOrData) == is_error && text.contains(words),
                "{value}: {text}"
            );
        }
    }
}
