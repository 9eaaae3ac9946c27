//! Maps a Kerberos principal to its name in ACLs (A22, O63: `KerberosName`, `SaslServerCallbackHandler`).

use crate::java_regex;
use fancy_regex::{Captures, Regex};

/// `primary[/host]@REALM`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Principal<'a> {
    /// The user or the service.
    primary: &'a str,
    host: Option<&'a str>,
    realm: &'a str,
}

impl<'a> Principal<'a> {
    /// `None` if the name has no realm, too many components, or a backslash (which escapes `/` and `@`).
    fn parse(name: &'a str) -> Option<Self> {
        let (components, realm) = name.split_once('@')?;
        let (primary, host) =
            components.split_once('/').map_or((components, None), |(primary, host)| (primary, Some(host)));
        let is_plain = |part: &str| !part.contains(['/', '@', '\\']);
        (is_plain(primary) && host.is_none_or(is_plain) && is_plain(realm)).then_some(Self {
            primary,
            host,
            realm,
        })
    }
}

/// How principals are shortened.
#[derive(Clone, Debug)]
pub struct Naming {
    rules: Vec<Rule>,
    /// The realm for which the rule `DEFAULT` holds.
    pub default_realm: Option<String>,
    /// `kerberos.removeHostFromPrincipal`.
    pub removes_host: bool,
    /// `kerberos.removeRealmFromPrincipal`.
    pub removes_realm: bool,
}

#[derive(Clone, Debug)]
enum Rule {
    /// `DEFAULT`: a principal of the default realm becomes its first component.
    Default,
    /// `RULE:[parts:format](filter)s/old/new/g`, for the principals with `parts` components.
    Rewrite { parts: usize, format: String, filter: Option<Box<Regex>>, replace: Option<Box<Replacement>> },
}

#[derive(Clone, Debug)]
struct Replacement {
    old: Regex,
    new: String,
    is_everywhere: bool,
}

impl Naming {
    /// Parses `security.auth_to_local`: any number of `DEFAULT` and `RULE:[parts:format](pattern)s/old/new/g`.
    ///
    /// # Errors
    /// The remaining text, starting at the first invalid rule.
    pub fn new(text: &str) -> Result<Self, &str> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let (rule, after) = Rule::parse(rest).ok_or(rest)?;
            rules.push(rule);
            rest = after.trim_start();
        }
        Ok(Self { rules, default_realm: None, removes_host: false, removes_realm: false })
    }

    /// The identity of a client that authenticated as `name`. If no rule matches, it is the full name: `alice` of another realm
    /// is not the local user. Apache trusts the client's requested authorization id in that case.
    pub fn identity(&self, name: &str) -> String {
        let shortened = Principal::parse(name).and_then(|principal| {
            let mut short =
                self.rules.iter().find_map(|rule| rule.apply(principal, self.default_realm.as_deref()))?;
            if short.contains(['/', '@']) {
                return None;
            }
            short.extend(principal.host.filter(|_| !self.removes_host).map(|host| format!("/{host}")));
            Some(if self.removes_realm { short } else { format!("{short}@{}", principal.realm) })
        });
        shortened.unwrap_or_else(|| name.to_owned())
    }
}

impl Rule {
    fn parse(text: &str) -> Option<(Self, &str)> {
        if let Some(rest) = text.strip_prefix("DEFAULT") {
            return Some((Self::Default, rest));
        }
        let (head, mut rest) = text.strip_prefix("RULE:[")?.split_once(']')?;
        let (parts, format) = head.split_once(':')?;
        let (parts, mut filter, mut replace) = (parts.parse().ok()?, None, None);
        expand_format(format, |index| (index <= parts).then_some(""))?;
        if let Some(inside) = rest.strip_prefix('(') {
            let pattern;
            (pattern, rest) = inside.split_once(')')?;
            filter = Some(java_regex::compile_whole(pattern)?.into());
        }
        if let Some(inside) = rest.strip_prefix("s/") {
            let (old, after) = inside.split_once('/')?;
            let (new, after) = after.split_once('/')?;
            let old = java_regex::compile(old)?;
            java_regex::replacement(new, &old, None)?;
            rest = after.strip_prefix('g').unwrap_or(after);
            replace = Some(Replacement { old, new: new.to_owned(), is_everywhere: rest != after }.into());
        }
        Some((Self::Rewrite { parts, format: format.to_owned(), filter, replace }, rest))
    }

    fn apply(&self, principal: Principal<'_>, default_realm: Option<&str>) -> Option<String> {
        let Self::Rewrite { parts, format, filter, replace } = self else {
            return (default_realm == Some(principal.realm)).then(|| principal.primary.to_owned());
        };
        let values: Vec<_> = [principal.realm, principal.primary].into_iter().chain(principal.host).collect();
        let name = expand_format(format, |index| values.get(index).copied())?;
        if values.len() - 1 != *parts
            || filter.as_ref().is_some_and(|filter| !filter.is_match(&name).unwrap_or(false))
        {
            return None;
        }
        let Some(Replacement { old, new, is_everywhere }) = replace.as_deref() else { return Some(name) };
        let new =
            |groups: &Captures<'_, str>| java_regex::replacement(new, old, Some(groups)).unwrap_or_default();
        // A count of 0 replaces all matches. A pattern that exceeds the backtracking limit matches nothing.
        Some(old.try_replacen(&name, usize::from(!is_everywhere), new).ok()?.into_owned())
    }
}

/// Replaces each `$digit` in `format` by its `value`. A backslash escapes the next character.
fn expand_format<'a>(format: &str, value: impl Fn(usize) -> Option<&'a str>) -> Option<String> {
    let (mut filled, mut letters) = (String::new(), format.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '$' => filled += value(letters.next()?.to_digit(10)? as usize)?,
            '\\' => filled.push(letters.next()?),
            _ => filled.push(letter),
        }
    }
    Some(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// O63. Danger: a user of a foreign realm gets the identity and the znodes of a local user.
    #[test]
    fn principals_are_shortened_only_by_a_rule_that_fits() {
        let foreign = "RULE:[2:$1@$0](.*@FAR)s/@.*// RULE:[1:$1](a.a)s/(a)/$1x/g\nDEFAULT";
        for (rules, removes_host, removes_realm, name, expected) in [
            ("DEFAULT", false, false, "kafka/h@OWN", "kafka/h@OWN"),
            ("DEFAULT", true, false, "kafka/h@OWN", "kafka@OWN"),
            ("DEFAULT", false, true, "kafka/h@OWN", "kafka/h"),
            ("DEFAULT", true, true, "kafka/h@FAR", "kafka/h@FAR"),
            ("DEFAULT", true, true, "kafka/h/i@OWN", "kafka/h/i@OWN"),
            ("DEFAULT", true, true, "kafka/h", "kafka/h"),
            (foreign, true, true, "kafka/h@FAR", "kafka"),
            (foreign, true, true, "kafka@FAR", "kafka@FAR"),
            (foreign, true, true, "kafka/h@FARTHER", "kafka/h@FARTHER"),
            (foreign, true, true, "ada@FAR", "axdax"),
            ("RULE:[1:$1@$0] DEFAULT", true, true, "ada@OWN", "ada@OWN"),
        ] {
            let default_realm = Some("OWN".to_owned());
            let naming = Naming { default_realm, removes_host, removes_realm, ..Naming::new(rules).unwrap() };
            assert_eq!(naming.identity(name), expected, "{rules}");
        }
        assert_eq!(Naming::new("DEFAULT RULE:[1:$2]").unwrap_err(), "RULE:[1:$2]");
    }
}
