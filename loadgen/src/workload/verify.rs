//! `--verify`: checks that every acknowledged operation has taken effect, and stays in effect.
//!
//! Each sending thread has a [`Witness`], which records the acknowledged writes and checks each reply. After
//! the run, the witnesses are merged, and [`Witness::read_back`] reads every written znode. A write without a
//! reply is *in doubt*: it may or may not have been applied. The checks are:
//! - zxids never go back within a session, and the reply to a set has the zxid of the set;
//! - a session never reads an older version of a node than it has read or written before, and versions grow with mzxids;
//! - each value that is read is one that was written, and belongs to the set with the same mzxid and version;
//! - a list of children that the load does not change is the same each time;
//! - the versions of a node grow by one from set to set;
//! - names and numbers of sequential nodes are unique, and the numbers grow with the zxids;
//! - an ephemeral node is there while its session lives, is owned by it, and is gone with it;
//! - a changed value is never read ahead of the watch event that announces it, and no event is missing;
//! - each acknowledged set, create and delete is there afterwards, with its value to the last byte, and nothing is there
//!   that nobody has written.

use crate::{
    connection::{client::Client, reply::data_and_stat},
    workload::{
        keys::KeySpace,
        operation::{literal, put_path, put_read},
        paths::{put_created_path, put_sequence_path},
        stamp::{Expectation, Stamp},
    },
};
mod reading;

use reading::List;
use serde::{Deserialize, Serialize};
use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap, HashSet},
};
use zkfast_wire::{ErrorCode, OpCode, SessionId, Stat, Zxid};

/// The most pairs of a connection and a znode whose last version one thread remembers. Further pairs are not
/// checked.
const SEEN_LIMIT: usize = 4_000_000;
const EXAMPLES_PER_KIND_MAX: usize = 5;

/// The acknowledged sets of a key.
#[derive(Clone, Copy, Debug, Default)]
struct Sets {
    /// The mzxid, version and stamp of the newest set.
    mzxid: Zxid,
    version: i32,
    stamp: Stamp,
    /// The version after the oldest set.
    first_version: i32,
    count: u32,
    /// Sets that were sent and whose answer never came.
    in_doubt: u32,
}

impl Sets {
    fn add(&mut self, other: Self) {
        if other.count > 0 && (self.count == 0 || other.first_version < self.first_version) {
            self.first_version = other.first_version;
        }
        self.count += other.count;
        self.in_doubt += other.in_doubt;
        // Two parts of one multi may set one key.
        if (other.mzxid, other.version) > (self.mzxid, self.version) {
            (self.mzxid, self.version, self.stamp) = (other.mzxid, other.version, other.stamp);
        }
    }
}

/// The last acknowledged operation on a znode that a connection creates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// A create or delete was sent, and its answer never came.
    Unknown,
    /// With this value, by this transaction.
    Created(Stamp, Zxid),
    Deleted,
}

#[derive(Clone, Copy, Debug)]
struct SequentialNode {
    number: u64,
    stamp: Stamp,
    zxid: Zxid,
}

/// The number of checks, and the violations that they found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Findings {
    /// The number of checks.
    pub checks: u64,
    /// Violations by kind, with how many and some examples.
    pub violations: BTreeMap<Cow<'static, str>, (u64, Vec<String>)>,
}

impl Findings {
    pub(crate) fn add_violation(&mut self, kind: &'static str, example: impl FnOnce() -> String) {
        let (count, examples) = self.violations.entry(kind.into()).or_default();
        *count += 1;
        if examples.len() < EXAMPLES_PER_KIND_MAX {
            examples.push(example());
        }
    }

    /// Counts a check and notes a violation where it does not hold.
    pub fn check(&mut self, holds: bool, kind: &'static str, example: impl FnOnce() -> String) {
        self.checks += 1;
        if !holds {
            self.add_violation(kind, example);
        }
    }

    pub fn violation_count(&self) -> u64 {
        self.violations.values().map(|(count, _)| count).sum()
    }

    fn add(&mut self, other: Self) {
        self.checks += other.checks;
        for (kind, (count, examples)) in other.violations {
            let own = self.violations.entry(kind).or_default();
            own.0 += count;
            own.1.extend(examples);
            own.1.truncate(EXAMPLES_PER_KIND_MAX);
        }
    }
}

/// Records the acknowledged operations of one sending thread, or of all after they are merged.
#[derive(Debug, Default)]
pub struct Witness {
    pub findings: Findings,
    sets: HashMap<u64, Sets>,
    /// For each link and key: the highest mzxid and version seen, and the operation that saw them.
    seen: HashMap<(u64, u64), (Zxid, i32, &'static str)>,
    /// Sequential nodes that were acknowledged, and those whose answer never came.
    sequences: Vec<SequentialNode>,
    sequences_in_doubt: HashSet<Stamp>,
    /// By link number, then by the number of the node.
    created: HashMap<u64, Vec<Fate>>,
    /// Sessions, and whether their end was acknowledged.
    sessions: HashMap<SessionId, bool>,
    /// Reconstructs the written values from their stamps.
    values: Expectation,
    /// The children of the list, as they were first seen.
    list: Option<List>,
}

impl Witness {
    /// Checks that a reply's zxid is not below `before`, the previous one of its session.
    pub fn check_zxid(&mut self, link: u64, before: Zxid, after: Zxid) {
        self.findings.check(after >= before, "zxid went back within a session", || {
            format!("connection {link}: {after} after {before}")
        });
    }

    /// A set of `key` with `stamp` was acknowledged with `stat`, in a reply whose header says `zxid`.
    pub fn record_set(
        &mut self,
        link: u64,
        key: u64,
        stamp: Stamp,
        stat: &Stat,
        zxid: Zxid,
        by: &'static str,
    ) {
        self.check_stat(link, key, stat, by);
        self.findings.check(stat.mzxid == zxid, "the answer to a set is not of that set", || {
            format!("connection {link}, key {key}: mzxid {} in an answer of zxid {zxid}", stat.mzxid)
        });
        let Stat { mzxid, version, .. } = *stat;
        let set = Sets { mzxid, version, stamp, first_version: version, count: 1, in_doubt: 0 };
        self.sets.entry(key).or_default().add(set);
    }

    /// A set was sent and its answer never came.
    pub(crate) fn set_in_doubt(&mut self, key: u64) {
        self.sets.entry(key).or_default().in_doubt += 1;
    }

    /// Checks the stat of `key` against the last one that this link has seen. `by` is the operation's name.
    pub fn check_stat(&mut self, link: u64, key: u64, stat: &Stat, by: &'static str) {
        let room = self.seen.len() < SEEN_LIMIT;
        let (mzxid, version) = (stat.mzxid, stat.version);
        match self.seen.get_mut(&(link, key)) {
            Some(seen) => {
                let (before, version_before, seen_by) = *seen;
                if mzxid >= before {
                    *seen = (mzxid, version, by);
                }
                let show = || {
                    format!(
                        "connection {link}, key {key}: {by} has mzxid {mzxid} and version {version} after {seen_by} \
                         had {before} and {version_before}"
                    )
                };
                self.findings.check(mzxid >= before, "a session read an older version than before", show);
                let grows = match mzxid.cmp(&before) {
                    std::cmp::Ordering::Greater => version > version_before,
                    std::cmp::Ordering::Equal => version >= version_before,
                    std::cmp::Ordering::Less => true,
                };
                self.findings.check(grows, "a version does not grow with its mzxid", show);
            }
            None if room => {
                self.seen.insert((link, key), (mzxid, version, by));
            }
            None => {}
        }
    }

    /// Records a sequential znode, and checks that its `path` is `prefix` with ten digits.
    pub(crate) fn record_sequential(&mut self, path: &str, prefix: &[u8], stamp: Stamp, zxid: Zxid) {
        let digits = path.as_bytes().strip_prefix(prefix).and_then(|digits| std::str::from_utf8(digits).ok());
        match digits.filter(|digits| digits.len() == 10).and_then(|digits| digits.parse().ok()) {
            Some(number) => self.sequences.push(SequentialNode { number, stamp, zxid }),
            None => {
                self.findings.add_violation("a sequential node has another name than was asked for", || {
                    format!("{path}: expected {} and ten digits", String::from_utf8_lossy(prefix))
                })
            }
        }
    }

    /// A sequential create was sent and its answer never came.
    pub(crate) fn sequence_in_doubt(&mut self, stamp: Stamp) {
        self.sequences_in_doubt.insert(stamp);
    }

    /// Records the outcome of a create or delete of node `number` of `link`.
    pub(crate) fn set_fate(&mut self, link: u64, number: u64, fate: Fate) {
        let fates = self.created.entry(link).or_default();
        let index = usize::try_from(number).expect("numbers count nodes in memory");
        if fates.len() <= index {
            fates.resize(index + 1, Fate::Unknown);
        }
        fates[index] = fate;
    }

    pub fn session_opened(&mut self, id: SessionId) {
        self.sessions.entry(id).or_default();
    }

    pub fn session_close_acknowledged(&mut self, id: SessionId) {
        self.sessions.insert(id, true);
    }

    /// Checks a session's read of its own ephemeral znode. `owner` is `None` if the znode is missing.
    /// `must_exist` is set if its delete was not sent yet.
    pub(crate) fn check_ephemeral(
        &mut self,
        link: u64,
        number: u64,
        must_exist: bool,
        session: SessionId,
        owner: Option<SessionId>,
    ) {
        match owner {
            Some(owner) => {
                self.findings.check(owner == session, "an ephemeral node has another owner", || {
                    format!("node {number} of connection {link}: expected {session}, found {owner}")
                });
            }
            None => self.findings.check(!must_exist, "an ephemeral node is gone before its session", || {
                format!("node {number} of connection {link}: expected one of {session}, found none")
            }),
        }
    }

    /// Merges the witness of another thread into this one.
    pub fn add(&mut self, other: Self) {
        self.findings.add(other.findings);
        for (key, theirs) in other.sets {
            self.sets.entry(key).or_default().add(theirs);
        }
        self.sequences.extend(other.sequences);
        self.sequences_in_doubt.extend(other.sequences_in_doubt);
        self.created.extend(other.created);
        self.sessions.extend(other.sessions);
    }

    /// Reads back all that was acknowledged by a run beneath `root`. Returns the findings of the whole run.
    pub(crate) fn read_back(
        mut self,
        client: &mut Client,
        root: &str,
        keys: &KeySpace,
    ) -> anyhow::Result<Findings> {
        // The writes may have been acknowledged by other servers than this client's.
        client.call(OpCode::Sync, |out| put_path(out, literal(root)))?;
        client.pipeline(
            &self.sets,
            OpCode::GetData,
            |(key, _), out| put_read(out, |out| keys.put(*key, out), false),
            |(key, sets), code, body| {
                compare_sets(&mut self.findings, &keys.path(*key), *sets, &self.values, code, body);
            },
        )?;
        self.read_created(client, root)?;
        self.read_sequences(client, root)?;
        self.look_for_ephemerals(client, root)?;
        Ok(self.findings)
    }

    fn read_created(&mut self, client: &mut Client, root: &str) -> anyhow::Result<()> {
        let path = |link, number| {
            let mut out = Vec::new();
            put_created_path(root, link, number, &mut out);
            String::from_utf8_lossy_owned(out)
        };
        let nodes = self
            .created
            .iter()
            .flat_map(|(link, fates)| (0..).zip(fates).map(move |(number, fate)| (*link, number, *fate)));
        let (findings, values) = (&mut self.findings, &self.values);
        client.pipeline(
            nodes.clone(),
            OpCode::GetData,
            |(link, number, _), out| put_read(out, |out| put_created_path(root, link, number, out), false),
            |(link, number, fate), code, body| match fate {
                Fate::Created(stamp, zxid) => {
                    compare_created(findings, || path(link, number), stamp, zxid, values, code, body);
                }
                Fate::Deleted => {
                    let show = || format!("{}: expected no node, found {}", path(link, number), found(code));
                    findings.check(code == ErrorCode::NO_NODE, "an acknowledged delete is undone", show);
                }
                Fate::Unknown => {}
            },
        )?;
        let known: HashSet<String> = nodes.map(|(link, number, _)| path(link, number)).collect();
        let parent = format!("{root}/created");
        for name in client.children(&parent)?.unwrap_or_default() {
            let path = format!("{parent}/{name}");
            self.findings.check(known.contains(&path), "a node that nobody has created", || {
                format!("{path}: expected no node, found one")
            });
        }
        Ok(())
    }

    fn read_sequences(&mut self, client: &mut Client, root: &str) -> anyhow::Result<()> {
        let mut prefix = Vec::new();
        put_sequence_path(root, &mut prefix);
        let prefix = String::from_utf8_lossy_owned(prefix);
        let path = |number: u64| format!("{prefix}{number:010}");
        let sequences = &mut self.sequences;
        sequences.sort_unstable_by_key(|node| (node.number, node.zxid));
        let (findings, values) = (&mut self.findings, &self.values);
        for [one, two] in sequences.array_windows() {
            let describe = |node: &SequentialNode| format!("{} of zxid {}", path(node.number), node.zxid);
            let show = || format!("{} and {}", describe(one), describe(two));
            findings.check(one.number != two.number, "a sequence number came twice", show);
            findings.check(one.zxid < two.zxid, "sequence numbers are not in the order of their zxids", show);
        }
        client.pipeline(
            sequences.iter(),
            OpCode::GetData,
            |node, out| put_read(out, literal(&path(node.number)), false),
            |node, code, body| {
                compare_created(findings, || path(node.number), node.stamp, node.zxid, values, code, body);
            },
        )?;
        let known: HashSet<String> = sequences.iter().map(|node| path(node.number)).collect();
        let Some(parent) = prefix.rfind('/').map(|at| &prefix[..at]) else { return Ok(()) };
        for name in client.children(parent)?.unwrap_or_default() {
            let path = format!("{parent}/{name}");
            if known.contains(&path) {
                continue;
            }
            // A create that is in doubt is recognised by its stamp, unless the value is too short for one.
            let data = client.get(&path)?.map(|(data, _)| data).unwrap_or_default();
            let in_doubt = match Stamp::read(&data) {
                Some(stamp) => self.sequences_in_doubt.contains(&stamp),
                None => !self.sequences_in_doubt.is_empty(),
            };
            self.findings.check(in_doubt, "a node that nobody has created", || {
                format!("{path}: expected no node, found one with {} bytes", data.len())
            });
        }
        Ok(())
    }

    /// Checks the ephemeral znodes that remain after the run.
    fn look_for_ephemerals(&mut self, client: &mut Client, root: &str) -> anyhow::Result<()> {
        let parent = format!("{root}/ephemeral");
        for name in client.children(&parent)?.unwrap_or_default() {
            let path = format!("{parent}/{name}");
            let Some((_, stat)) = client.get(&path)? else { continue };
            self.check_leftover(&path, stat.ephemeral_owner);
        }
        Ok(())
    }

    /// An ephemeral znode may remain only if its session was lost instead of closed.
    fn check_leftover(&mut self, path: &str, owner: SessionId) {
        let show = |owner_kind: &str| format!("{path}: expected no node, found one of {owner_kind} {owner}");
        match self.sessions.get(&owner) {
            Some(false) => {}
            Some(true) => self
                .findings
                .check(false, "an ephemeral node outlives its session", || show("the ended session")),
            None => self.findings.check(false, "an ephemeral node is nobody's", || show("the owner")),
        }
    }
}

fn found(code: ErrorCode) -> String {
    if code.is_ok() { "a node".to_owned() } else { code.to_string() }
}

fn describe_value(value: &[u8]) -> String {
    let begin: String = value.iter().take(12).map(|byte| format!("{byte:02x}")).collect();
    format!("{} bytes {begin}", value.len())
}

fn compare_created(
    findings: &mut Findings,
    path: impl Fn() -> String,
    stamp: Stamp,
    zxid: Zxid,
    values: &Expectation,
    code: ErrorCode,
    body: &[u8],
) {
    let Some((data, stat)) = data_and_stat(code, body) else {
        return findings.check(false, "an acknowledged create is lost", || {
            format!("{}: expected the node of zxid {zxid}, found {}", path(), found(code))
        });
    };
    let Stat { czxid, mzxid, version, .. } = stat;
    findings.check(
        (czxid, mzxid, version) == (zxid, zxid, 0),
        "a created node is not the one acknowledged",
        || {
            let found = format!("czxid {czxid}, mzxid {mzxid} and version {version}");
            format!("{}: expected zxid {zxid} and version 0, found {found}", path())
        },
    );
    compare_value(findings, path, stamp, values, data);
}

fn compare_value(
    findings: &mut Findings,
    path: impl Fn() -> String,
    stamp: Stamp,
    values: &Expectation,
    data: &[u8],
) {
    let expected = values.value(stamp).unwrap_or_default();
    findings.check(data == expected, "a value is not the one acknowledged", || {
        format!("{}: expected {}, found {}", path(), describe_value(&expected), describe_value(data))
    });
}

fn compare_sets(
    findings: &mut Findings,
    path: &str,
    sets: Sets,
    values: &Expectation,
    code: ErrorCode,
    body: &[u8],
) {
    if sets.count == 0 {
        return;
    }
    let Some((data, stat)) = data_and_stat(code, body) else {
        return findings.check(false, "an acknowledged set is lost", || {
            format!("{path}: expected mzxid {}, found {}", sets.mzxid, found(code))
        });
    };
    let show = || {
        format!(
            "{path}: expected mzxid {} and version {}, found {} and {}",
            sets.mzxid, sets.version, stat.mzxid, stat.version
        )
    };
    findings.check(stat.mzxid >= sets.mzxid, "an acknowledged set is lost", show);
    if stat.mzxid == sets.mzxid {
        findings.check(stat.version == sets.version, "a version changed without a set", show);
        compare_value(findings, || path.to_owned(), sets.stamp, values, data);
    } else if stat.mzxid > sets.mzxid && sets.in_doubt == 0 {
        findings.check(false, "a value was set by nobody here", show);
    }
    let grown = i64::from(sets.version) - i64::from(sets.first_version) + 1;
    let (count, in_doubt) = (i64::from(sets.count), i64::from(sets.in_doubt));
    findings.check(
        (count..=count + in_doubt).contains(&grown),
        "versions do not grow by one from set to set",
        || {
            format!(
                "{path}: expected {count} sets (and {in_doubt} unanswered) to make versions {} to {}, found {}",
                sets.first_version,
                i64::from(sets.first_version) + count - 1,
                sets.version
            )
        },
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::jute::put_buffer;

    fn stat(mzxid: i64, version: i32) -> Stat {
        Stat { mzxid: Zxid(mzxid), czxid: Zxid(mzxid), version, ..Stat::default() }
    }

    fn values() -> Expectation {
        Expectation::new(3, 1, 100)
    }

    fn body(value: &[u8], stat: Stat) -> Vec<u8> {
        let mut out = Vec::new();
        put_buffer(&mut out, Some(value));
        stat.encode(&mut out);
        out
    }

    fn kinds(findings: &Findings) -> Vec<&str> {
        findings.violations.keys().map(|kind| &**kind).collect()
    }

    /// Danger: a wrong result goes unnoticed, or is reported without its path.
    #[test]
    fn wrong_set_results_are_detected() {
        let stamp = Stamp::new(0, 7, 20);
        let value = values().value(stamp).unwrap();
        let mut other = value.clone();
        other[19] ^= 1;
        let mut witness = Witness::default();
        witness.record_set(1, 3, Stamp::new(0, 6, 20), &stat(9, 4), Zxid(9), "set");
        witness.record_set(1, 3, stamp, &stat(10, 5), Zxid(10), "set");
        let sets = witness.sets[&3];
        for (sets, code, bytes, kind) in [
            (sets, ErrorCode::OK, body(&value, stat(9, 5)), "an acknowledged set is lost"),
            (sets, ErrorCode::OK, body(&other, stat(10, 5)), "a value is not the one acknowledged"),
            (sets, ErrorCode::OK, body(&value[..19], stat(10, 5)), "a value is not the one acknowledged"),
            (sets, ErrorCode::OK, body(&value, stat(10, 6)), "a version changed without a set"),
            (sets, ErrorCode::OK, body(&value, stat(11, 6)), "a value was set by nobody here"),
            (sets, ErrorCode::NO_NODE, Vec::new(), "an acknowledged set is lost"),
            (
                Sets { count: 1, ..sets },
                ErrorCode::OK,
                body(&value, stat(10, 5)),
                "versions do not grow by one from set to set",
            ),
            (
                Sets { count: 3, ..sets },
                ErrorCode::OK,
                body(&value, stat(10, 5)),
                "versions do not grow by one from set to set",
            ),
        ] {
            let mut findings = Findings::default();
            compare_sets(&mut findings, "/k", sets, &values(), code, &bytes);
            assert_eq!(kinds(&findings), [kind]);
            let (_, examples) = &findings.violations[kind];
            assert!(examples[0].starts_with("/k: expected") && examples[0].contains("found"), "{examples:?}");
        }
        for sets in [sets, Sets { count: 1, in_doubt: 1, ..sets }] {
            let mut findings = Findings::default();
            compare_sets(&mut findings, "/k", sets, &values(), ErrorCode::OK, &body(&value, stat(10, 5)));
            assert_eq!((findings.violation_count(), findings.checks), (0, 4));
        }
    }

    #[test]
    fn wrong_create_results_are_detected() {
        let stamp = Stamp::new(0, 7, 20);
        let value = values().value(stamp).unwrap();
        for (code, bytes, kind) in [
            (ErrorCode::NO_NODE, Vec::new(), "an acknowledged create is lost"),
            (ErrorCode::OK, body(b"", stat(10, 0)), "a value is not the one acknowledged"),
            (ErrorCode::OK, body(&value, stat(10, 1)), "a created node is not the one acknowledged"),
            (ErrorCode::OK, body(&value, stat(11, 0)), "a created node is not the one acknowledged"),
        ] {
            let mut findings = Findings::default();
            compare_created(&mut findings, || "/c".into(), stamp, Zxid(10), &values(), code, &bytes);
            assert_eq!(kinds(&findings), [kind]);
        }
        let mut findings = Findings::default();
        let honest = body(&value, stat(10, 0));
        compare_created(&mut findings, || "/c".into(), stamp, Zxid(10), &values(), ErrorCode::OK, &honest);
        assert_eq!((findings.violation_count(), findings.checks), (0, 2));
    }

    #[test]
    fn inconsistencies_within_a_session_are_detected() {
        let mut witness = Witness::default();
        witness.check_zxid(1, Zxid(7), Zxid(6));
        witness.record_set(1, 3, Stamp(9), &stat(10, 5), Zxid(10), "set");
        witness.check_stat(1, 3, &stat(9, 4), "get");
        witness.check_stat(1, 3, &stat(11, 5), "get");
        witness.record_set(2, 4, Stamp(9), &stat(12, 1), Zxid(13), "set");
        assert_eq!(
            kinds(&witness.findings),
            [
                "a session read an older version than before",
                "a version does not grow with its mzxid",
                "the answer to a set is not of that set",
                "zxid went back within a session",
            ]
        );
    }

    #[test]
    fn wrong_ephemeral_node_state_is_detected() {
        let (own, others) = (SessionId(5), SessionId(6));
        let mut witness = Witness::default();
        witness.check_ephemeral(1, 1, true, own, Some(own));
        witness.check_ephemeral(1, 2, false, own, None);
        witness.session_opened(own);
        witness.check_leftover("/e", own);
        assert_eq!(witness.findings.violation_count(), 0, "{:?}", witness.findings);
        witness.check_ephemeral(1, 3, true, own, Some(others));
        witness.check_ephemeral(1, 4, true, own, None);
        witness.session_close_acknowledged(own);
        witness.check_leftover("/e", own);
        witness.check_leftover("/f", others);
        assert_eq!(
            kinds(&witness.findings),
            [
                "an ephemeral node has another owner",
                "an ephemeral node is gone before its session",
                "an ephemeral node is nobody's",
                "an ephemeral node outlives its session",
            ]
        );
    }

    #[test]
    fn the_newest_set_of_all_cores_is_expected() {
        let (mut one, mut two) = (Witness::default(), Witness::default());
        one.record_set(1, 3, Stamp(11), &stat(5, 7), Zxid(5), "set");
        two.record_set(2, 3, Stamp(22), &stat(8, 8), Zxid(8), "set");
        two.set_in_doubt(3);
        one.add(two);
        let sets = one.sets[&3];
        assert_eq!((sets.stamp, sets.in_doubt, sets.first_version, sets.count), (Stamp(22), 1, 7, 2));
        // Two parts of one multi: one zxid, the later version.
        one.record_set(1, 3, Stamp(33), &stat(9, 9), Zxid(9), "multi");
        one.record_set(1, 3, Stamp(34), &stat(9, 10), Zxid(9), "multi");
        assert_eq!(one.sets[&3].stamp, Stamp(34));
    }

    #[test]
    fn a_sequential_name_is_what_was_asked_for_and_a_number() {
        let mut witness = Witness::default();
        witness.record_sequential("/q/s-0000000042", b"/q/s-", Stamp(1), Zxid(1));
        for wrong in ["/q/s-42", "/r/s-0000000042", "/q/s-00000000x2"] {
            witness.record_sequential(wrong, b"/q/s-", Stamp(1), Zxid(1));
        }
        assert_eq!((witness.sequences.len(), witness.findings.violation_count()), (1, 3));
    }
}
