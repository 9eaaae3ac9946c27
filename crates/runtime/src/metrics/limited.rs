//! Counts how often a limit has delayed, refused or disconnected each client, and names clients in metrics
//! and logs.
//!
//! Clients choose their names, so each thread keeps only the `SERIES_MAX` counters that it used last.

use super::mutex::locked;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Mutex,
};
use zkfast_host::admin::local_login;
use zkfast_wire::Id;

const SERIES_MAX: usize = 32;

/// Longer names are truncated.
const NAME_CHARS_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Limited {
    RequestDelayed,
    WatchRefused,
    EphemeralRefused,
    Disconnected,
}

/// The labels of one counter: the kind of limit, and the client's name.
pub type LimitedSeries = (Limited, String);

/// The identity that names a client: its certificate or SASL name, else its first digest, else its address.
pub fn client_of<'a, 'i>(identities: &'a [Id<'i>]) -> Option<&'a Id<'i>> {
    ["x509", "sasl", "digest", local_login::SCHEME, "ip"]
        .iter()
        .find_map(|scheme| identities.iter().find(|id| id.scheme == *scheme))
}

/// The name of a client in metrics and logs, such as `digest:alice`. It has no secret, white space or control character.
pub(crate) fn client_name(identities: &[Id<'_>]) -> String {
    let Some(Id { scheme, id }) = client_of(identities) else { return "unknown".to_owned() };
    let user = if scheme == "digest" { id.split(':').next().unwrap_or_default() } else { id };
    let printable = |char: char| if char.is_whitespace() || char.is_control() { '_' } else { char };
    scheme.chars().chain([':']).chain(user.chars().take(NAME_CHARS_MAX).map(printable)).collect()
}

/// The names of the client that made a change: its SASL login, its first digest and its certificate, else its
/// address. One name is not enough: users can share a certificate, and anybody can claim a digest user's
/// name.
pub fn author_names(identities: &[Id<'_>]) -> String {
    let logins = ["sasl", "digest", local_login::SCHEME, "x509"]
        .map(|scheme| identities.iter().find(|id| id.scheme == scheme));
    let names = Vec::from_iter(logins.into_iter().flatten().map(|id| client_name(std::slice::from_ref(id))));
    if names.is_empty() { client_name(identities) } else { names.join("+") }
}

/// The counters of one thread, the most recently used first. Only requests that are limited take the lock.
#[derive(Debug, Default)]
pub struct LimitedClients(Mutex<VecDeque<(LimitedSeries, u64)>>);

impl LimitedClients {
    /// Adds `count` for the client with these identities. Returns its name.
    pub fn add(&self, how: Limited, identities: &[Id<'_>], count: u64) -> String {
        let series = (how, client_name(identities));
        let mut counters = locked(&self.0);
        let before =
            counters.iter().position(|(known, _)| *known == series).and_then(|at| counters.remove(at));
        counters.truncate(SERIES_MAX - 1);
        counters.push_front((series.clone(), before.map_or(0, |(_, count)| count) + count));
        series.1
    }

    pub(super) fn add_to(&self, totals: &mut BTreeMap<LimitedSeries, u64>) {
        for (series, count) in locked(&self.0).iter() {
            *totals.entry(series.clone()).or_default() += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a metric shows a password's digest, or a client's text breaks a line of `mntr`.
    #[test]
    fn client_is_named_by_its_strongest_identity() {
        let ids = [Id::new("ip", "::1"), Id::new("digest", "a b\n:secret"), Id::new("x509", "CN=c, O=d")];
        let names = [1, 2, 3].map(|count| client_name(&ids[..count]));
        assert_eq!(names, ["ip:::1", "digest:a_b_", "x509:CN=c,_O=d"]);
    }

    /// Danger: a client with many names creates as many series, or displaces a client that is always limited.
    #[test]
    fn only_recently_limited_clients_are_kept() {
        let (limited, mut totals) = (LimitedClients::default(), BTreeMap::new());
        for number in 0..1000 {
            limited.add(Limited::WatchRefused, &[Id::new("sasl", &number.to_string())], 1);
            limited.add(Limited::WatchRefused, &[Id::new("sasl", "steady")], 1);
        }
        limited.add_to(&mut totals);
        assert_eq!(totals.len(), SERIES_MAX);
        assert_eq!(totals[&(Limited::WatchRefused, "sasl:steady".to_owned())], 1000);
    }
}
