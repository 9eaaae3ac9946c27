//! Quotas: the usage and the limits of subtrees (rows T39-T43; Java's `Quotas`, `StatsTrack`, `PathTrie`).
//!
//! A quota is two ordinary nodes that clients create. `/zookeeper/quota<path>/zookeeper_limits` holds the
//! limits, and enables the quota. In `.../zookeeper_stats` the server writes the usage, at each applied
//! change below `<path>`. That write changes no version, time or digest, and fires no watch. Among nested
//! quotas, only the innermost counts.
//!
//! With `enforceQuota`, limits are checked when a request is prepared: a hard limit refuses it with -125, and
//! a soft limit is logged. Apache checks only the applied state, so pipelined requests and the parts of a
//! multi can exceed a hard limit. Here, prepared changes count too.

use crate::{
    Reader, Tree, path,
    znodes::{NodeRef, subtree},
};
use hashbrown::{HashMap, HashSet};
use std::collections::{BTreeMap, VecDeque};
use zkfast_wire::{ErrorCode, Zxid};

/// The name of the node that holds a quota's limits.
pub const LIMITS: &str = "zookeeper_limits";
/// The name of the node that holds a quota's usage.
pub(crate) const STATS: &str = "zookeeper_stats";

/// The parsed data of a limits or stats node (Java's `StatsTrack`). -1 means no limit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Track {
    /// `count`: nodes, the quota's own node included.
    pub count: i64,
    /// `bytes` of data.
    pub bytes: i64,
    /// `countHardLimit`.
    pub count_hard: i64,
    /// `byteHardLimit`.
    pub bytes_hard: i64,
    /// Any other `name=number` pairs that a client wrote. They are preserved.
    others: BTreeMap<String, i64>,
}

impl Default for Track {
    fn default() -> Self {
        Self { count: -1, bytes: -1, count_hard: -1, bytes_hard: -1, others: BTreeMap::new() }
    }
}

impl Track {
    /// Reads the text of either node (T40). An invalid number counts as no limit: older servers have committed such
    /// texts, and applying a committed transaction must not fail.
    pub fn parse(text: &[u8]) -> Self {
        let mut track = Self::default();
        for pair in text.split(|byte| matches!(byte, b',' | b';')) {
            let mut words = pair.split(|byte| *byte == b'=');
            let (Some(name), Some(number)) = (words.next(), words.next()) else { continue };
            let Ok(name) = std::str::from_utf8(name) else { continue };
            let number =
                std::str::from_utf8(number).ok().and_then(|number| number.parse().ok()).unwrap_or(-1);
            match name {
                "count" => track.count = number,
                "bytes" => track.bytes = number,
                "countHardLimit" => track.count_hard = number,
                "byteHardLimit" => track.bytes_hard = number,
                "" => {}
                _ => {
                    track.others.insert(name.to_owned(), number);
                }
            }
        }
        track
    }

    /// Formats the node's data (T40): `count` and `bytes`, then the others by name. An `=` between the two
    /// groups keeps the parser of ZooKeeper 3.4 from reading the second.
    pub fn text(&self) -> String {
        let mut others: Vec<(&str, i64)> =
            self.others.iter().map(|(name, number)| (name.as_str(), *number)).collect();
        for (name, number) in [("byteHardLimit", self.bytes_hard), ("countHardLimit", self.count_hard)] {
            if number != -1 {
                others.push((name, number));
            }
        }
        others.sort_unstable();
        let mut text = format!("count={},bytes={}", self.count, self.bytes);
        if !others.is_empty() {
            text.push('=');
        }
        for (name, number) in others {
            text.push_str(&format!(";{name}={number}"));
        }
        text
    }
}

/// A limit that a request would exceed, for the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exceeded {
    /// The quota's path.
    pub path: String,
    /// `count` or `bytes`.
    pub what: &'static str,
    /// The usage after the request.
    pub wanted: i64,
    /// The limit.
    pub limit: i64,
    /// Whether the request was refused.
    pub is_hard: bool,
}

/// The totals of all quotas in one namespace, the first component of a path (`QuotaMetricsUtils`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NamespaceQuota {
    /// The nodes and bytes that are allowed: the sum of each quota's hard limit, or else its soft limit. A
    /// quota with neither adds -1, as in Apache. `None` without a limits node.
    pub limit: Option<(i64, i64)>,
    /// The nodes and bytes in use. `None` without a stats node.
    pub usage: Option<(i64, i64)>,
}

/// The first component of a path.
pub(crate) fn namespace(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}

impl Reader {
    /// All quotas, added up by namespace. Walks the subtree `/zookeeper/quota`.
    pub fn quotas(&self) -> BTreeMap<String, NamespaceQuota> {
        let mut quotas: BTreeMap<String, NamespaceQuota> = BTreeMap::new();
        for node in subtree(self.node(path::QUOTA)) {
            let is_limits = node.name() == LIMITS;
            let Some(text) = node.data().filter(|_| is_limits || node.name() == STATS) else { continue };
            if node.num_children() > 0 {
                continue;
            }
            let track = Track::parse(text);
            let hard_or_soft = |hard: i64, soft: i64| if hard > -1 { hard } else { soft };
            let more = match is_limits {
                true => {
                    (hard_or_soft(track.count_hard, track.count), hard_or_soft(track.bytes_hard, track.bytes))
                }
                false => (track.count, track.bytes),
            };
            let name = namespace(&node.path()[path::QUOTA.len()..]);
            let quota = quotas.entry(name.to_owned()).or_default();
            let sum = if is_limits { &mut quota.limit } else { &mut quota.usage };
            let (count, bytes) = sum.get_or_insert_default();
            (*count, *bytes) = (count.wrapping_add(more.0), bytes.wrapping_add(more.1));
        }
        quotas
    }
}

/// The change in usage; negative for a decrease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct UsageChange {
    pub(crate) count: i64,
    pub(crate) bytes: i64,
}

/// The subtrees that have a quota, and the prepared changes of their usage.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    /// Paths with a limits node.
    paths: HashSet<Box<str>>,
    /// The number of such paths of each length. Only ancestors of these lengths are hashed, because hashing
    /// all would be quadratic in a path's depth.
    lengths: HashMap<usize, usize>,
    /// The sum of the prepared changes for each quota. Used only with `enforceQuota`.
    in_flight: HashMap<Box<str>, UsageChange>,
    /// The same changes one by one, oldest first.
    changes: VecDeque<(Zxid, Box<str>, UsageChange)>,
    exceeded: Option<Exceeded>,
    /// The refusals by namespace, since [`Tree::take_quota_refusals`].
    refused: BTreeMap<String, u64>,
    /// Whether the creation of a stats node was prepared since [`Tree::take_recount`].
    pub(crate) has_recount: bool,
}

impl Quotas {
    /// The innermost quota that covers `path`.
    #[inline]
    fn covering<'p>(&self, path: &'p str) -> Option<&'p str> {
        if self.paths.is_empty() { None } else { self.search_covering(path) }
    }

    fn search_covering<'p>(&self, path: &'p str) -> Option<&'p str> {
        let has_quota =
            |prefix: &&str| self.lengths.contains_key(&prefix.len()) && self.paths.contains(*prefix);
        std::iter::once(path).chain(path::ancestors(path)).find(has_quota)
    }

    fn insert(&mut self, path: &str) {
        if self.paths.insert(path.into()) {
            *self.lengths.entry(path.len()).or_default() += 1;
        }
    }

    fn remove(&mut self, path: &str) {
        if self.paths.remove(path)
            && let Some(count) = self.lengths.remove(&path.len()).filter(|count| *count > 1)
        {
            self.lengths.insert(path.len(), count - 1);
        }
    }

    fn prepare(&mut self, zxid: Zxid, path: &str, difference: UsageChange) {
        self.add_in_flight(path, difference, 1);
        self.changes.push_back((zxid, path.into(), difference));
    }

    fn add_in_flight(&mut self, path: &str, difference: UsageChange, sign: i64) {
        // A missing entry is a sum of 0, which prepared changes may also add up to.
        let sum = self.in_flight.entry(path.into()).or_default();
        sum.count += sign * difference.count;
        sum.bytes += sign * difference.bytes;
        if *sum == UsageChange::default() {
            self.in_flight.remove(path);
        }
    }

    /// Removes the prepared changes up to transaction `zxid`, which the stats nodes now include.
    #[inline]
    pub(crate) fn remove_applied(&mut self, zxid: Zxid) {
        while let Some((_, path, difference)) = self.changes.pop_front_if(|(prepared, ..)| *prepared <= zxid)
        {
            self.add_in_flight(&path, difference, -1);
        }
    }

    /// Removes the prepared changes of the failed multi `zxid`.
    pub(crate) fn roll_back(&mut self, zxid: Zxid) {
        while let Some((_, path, difference)) = self.changes.pop_back_if(|(prepared, ..)| *prepared == zxid) {
            self.add_in_flight(&path, difference, -1);
        }
    }

    pub(crate) fn clear_prepared(&mut self) {
        self.in_flight.clear();
        self.changes.clear();
    }
}

/// Splits `/zookeeper/quota<path>/<name>` into `<path>` and `<name>`.
fn split_quota_node(node: &str) -> Option<(&str, &str)> {
    let (path, name) = node.strip_prefix(path::QUOTA)?.rsplit_once('/')?;
    (!path.is_empty()).then_some((path, name))
}

/// Validates a write to a limits or stats node, as Apache 3.9.7 does (`PrepRequestProcessor.validateQuotaData`). Apache 3.9.3
/// cannot load a directory with an invalid one. Deletes and committed transactions are not validated.
#[inline(always)]
pub(crate) fn is_valid_write(node: &str, data: Option<&[u8]>) -> bool {
    !node.starts_with(path::QUOTA) || is_valid_below_root(&node[path::QUOTA.len()..], data)
}

#[cold]
fn is_valid_below_root(rest: &str, data: Option<&[u8]>) -> bool {
    match rest.rsplit_once('/') {
        Some((quota, LIMITS | STATS)) if rest.starts_with('/') => {
            !quota.is_empty() && data.is_some_and(is_valid_text)
        }
        _ => true,
    }
}

/// Java's `String.split` drops empty parts at the end only, so `count=1,` and `count==1` are valid, unlike `,count=1` and `count=`.
fn is_valid_text(text: &[u8]) -> bool {
    let is_valid_pair = |pair: &str| {
        let mut words = pair.trim_end_matches('=').split('=');
        words.next() != Some("")
            && words.next().is_some_and(|number| number.is_empty() || number.parse::<i64>().is_ok())
    };
    let text = String::from_utf8_lossy(text);
    let text = text.trim_end_matches([',', ';']);
    !text.starts_with([',', ';']) && text.split([',', ';']).all(|pair| pair.is_empty() || is_valid_pair(pair))
}

fn stats_path(path: &str) -> String {
    format!("{}{path}/{STATS}", path::QUOTA)
}

impl Tree {
    pub(crate) fn quota_created(&mut self, zxid: Zxid, path: &str, bytes: usize) {
        if path.starts_with(path::QUOTA) {
            match split_quota_node(path) {
                Some((quota, LIMITS)) => self.quotas.insert(quota),
                Some((quota, STATS)) => self.recount_quota(zxid, quota),
                _ => {}
            }
        }
        self.quota_changed(zxid, path, UsageChange { count: 1, bytes: bytes as i64 });
    }

    pub(crate) fn quota_deleted(&mut self, zxid: Zxid, path: &str, bytes: usize) {
        if path.starts_with(path::QUOTA)
            && let Some((quota, LIMITS)) = split_quota_node(path)
        {
            self.quotas.remove(quota);
        }
        self.quota_changed(zxid, path, UsageChange { count: -1, bytes: -(bytes as i64) });
    }

    /// T41: counts a change into the stats node of the quota that covers `path`.
    #[inline]
    pub(crate) fn quota_changed(&mut self, zxid: Zxid, path: &str, difference: UsageChange) {
        if let Some(quota) = self.quotas.covering(path) {
            self.count_change(zxid, quota, difference);
        }
    }

    fn count_change(&mut self, zxid: Zxid, quota: &str, difference: UsageChange) {
        let stats = stats_path(quota);
        let Some(node) = self.node(&stats) else { return };
        let mut track = Track::parse(node.data().unwrap_or_default());
        // A client can write any number here. Java wraps, too.
        track.count = track.count.wrapping_add(difference.count);
        track.bytes = track.bytes.wrapping_add(difference.bytes);
        self.write_stats(zxid, &stats, &track);
    }

    fn write_stats(&mut self, zxid: Zxid, stats: &str, track: &Track) {
        let key = self.znodes.key(stats);
        if let Some(mut node) = self.znodes.node_mut(key) {
            let text = track.text();
            self.data_bytes = self.data_bytes - node.node().data_bytes() as u64 + text.len() as u64;
            node.rewrite_data(zxid, text.as_bytes());
        }
    }

    /// T39: recomputes a quota's usage by a walk over its subtree.
    fn recount_quota(&mut self, zxid: Zxid, quota: &str) {
        let (mut count, mut bytes) = (0, 0);
        for node in subtree(self.node(quota)) {
            count += 1;
            bytes += node.data_bytes() as i64;
        }
        self.write_stats(zxid, &stats_path(quota), &Track { count, bytes, ..Track::default() });
    }

    /// P32: switches on the quotas of a loaded snapshot and counts their subtrees.
    pub(crate) fn load_quotas(&mut self) {
        let mut quotas = Vec::new();
        for node in subtree(self.node(path::QUOTA)) {
            // As in Java, a limits node with children is ignored.
            if node.name() == LIMITS
                && node.num_children() == 0
                && let Some((quota, _)) = split_quota_node(node.path())
            {
                quotas.push(quota.to_owned());
            }
        }
        for quota in quotas {
            self.recount_quota(self.last_applied, &quota);
            self.quotas.insert(&quota);
        }
    }

    /// T42: fails with -125 if the change would exceed a hard limit of the quota that covers `path`.
    #[inline]
    pub(crate) fn check_quota(&mut self, path: &str, difference: UsageChange) -> Result<(), ErrorCode> {
        let quota = if self.config.enforces_quotas { self.quotas.covering(path) } else { None };
        quota.map_or(Ok(()), |quota| self.check_limits(quota, difference))
    }

    fn check_limits(&mut self, quota: &str, difference: UsageChange) -> Result<(), ErrorCode> {
        let track_of = |node: NodeRef<'_>| Track::parse(node.data().unwrap_or_default());
        let limits = self.node(&format!("{}{quota}/{LIMITS}", path::QUOTA)).map(track_of);
        let stats = self.node(&stats_path(quota)).map(track_of);
        if let (Some(limits), Some(stats)) = (limits, stats) {
            let in_flight = self.quotas.in_flight.get(quota).copied().unwrap_or_default();
            for (what, soft, hard, used, pending, more) in [
                ("count", limits.count, limits.count_hard, stats.count, in_flight.count, difference.count),
                ("bytes", limits.bytes, limits.bytes_hard, stats.bytes, in_flight.bytes, difference.bytes),
            ] {
                let is_hard = hard > -1;
                let limit = if is_hard { hard } else { soft };
                let wanted = used.wrapping_add(pending + more);
                // A change of 0 passes even if the usage is above the limit. -1 is no limit.
                if more == 0 || limit <= -1 || wanted <= limit {
                    continue;
                }
                let exceeded = Exceeded { path: quota.to_owned(), what, wanted, limit, is_hard };
                self.quotas.exceeded = Some(exceeded);
                if is_hard {
                    *self.quotas.refused.entry(namespace(quota).to_owned()).or_default() += 1;
                    return Err(ErrorCode::QUOTA_EXCEEDED);
                }
            }
        }
        Ok(())
    }

    /// Records a prepared change, so that later requests are checked with it.
    #[inline]
    pub(crate) fn prepare_quota(&mut self, zxid: Zxid, path: &str, difference: UsageChange) {
        if self.config.enforces_quotas
            && let Some(quota) = self.quotas.covering(path)
        {
            self.quotas.prepare(zxid, quota, difference);
        }
    }

    /// Whether the creation of a stats node was prepared since the last call. Applying it walks the quota's whole subtree.
    #[inline]
    pub fn take_recount(&mut self) -> bool {
        std::mem::take(&mut self.quotas.has_recount)
    }

    /// The last limit that was exceeded since the previous call, for the log.
    pub fn take_quota_exceeded(&mut self) -> Option<Exceeded> {
        self.quotas.exceeded.take()
    }

    /// The requests that a hard limit has refused since the previous call, by namespace.
    pub fn take_quota_refusals(&mut self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.quotas.refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// T40. Danger: zkCli and older servers parse this text, and misread the limits if one byte differs.
    #[test]
    fn limits_and_counts_are_written_as_java_writes_them() {
        for (text, count, bytes, count_hard, bytes_hard) in [
            ("count=3,bytes=100", 3, 100, -1, -1),
            ("count=-1,bytes=-1=;byteHardLimit=7;countHardLimit=5", -1, -1, 5, 7),
            ("count=-1,bytes=5=;countHardLimit=5", -1, 5, 5, -1),
        ] {
            let track = Track::parse(text.as_bytes());
            assert_eq!(
                (track.count, track.bytes, track.count_hard, track.bytes_hard),
                (count, bytes, count_hard, bytes_hard)
            );
            assert_eq!(track.text(), text);
        }
        for (text, expected) in [
            ("", "count=-1,bytes=-1"),
            ("bytes=4;count=9", "count=9,bytes=4"),
            ("count=x,bytes=,=,;", "count=-1,bytes=-1"),
            ("count=1,bytes=2,zeta=3,alpha=4", "count=1,bytes=2=;alpha=4;zeta=3"),
        ] {
            assert_eq!(Track::parse(text.as_bytes()).text(), expected, "{text}");
        }
        assert_eq!(Track::parse(b"\xff=\xff,count=2").count, 2);
    }

    #[test]
    fn quota_nodes_are_recognised_by_path() {
        assert_eq!(split_quota_node("/zookeeper/quota/a/b/zookeeper_limits"), Some(("/a/b", LIMITS)));
        assert_eq!(split_quota_node("/zookeeper/quota/zookeeper_stats"), None);
        assert_eq!(split_quota_node("/zookeeper/quota"), None);
        assert_eq!(split_quota_node("/zookeeper/config"), None);
    }
}
