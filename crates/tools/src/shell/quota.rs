//! `setquota`, `listquota` and `delquota`. A quota is a pair of nodes under `/zookeeper/quota`, which the client maintains.

use super::{
    error::{AtPath, CommandError, CommandResult},
    json::JsonLine,
    state::Shell,
    syntax::Invocation,
};
use crate::inherited_acl;
use std::{collections::BTreeMap, fmt};
use zkfast_client::{Walk, WalkOptions, path};
use zkfast_wire::ErrorCode;

const QUOTA_ROOT: &str = "/zookeeper/quota";
const LIMITS: &str = "zookeeper_limits";
const STATS: &str = "zookeeper_stats";

/// The option that sets each limit, and its key.
const KEYS: [(&str, &str); 4] =
    [("n", "count"), ("b", "bytes"), ("N", "countHardLimit"), ("B", "byteHardLimit")];

/// The data of a `zookeeper_limits` or `zookeeper_stats` node (`StatsTrack`). -1 means no limit.
struct Amounts(BTreeMap<String, i64>);

impl Amounts {
    fn read(shell: &Shell, node: &str) -> Result<Self, CommandError> {
        let data = shell.client().get(node, false).at(node)?.0.unwrap_or_default();
        let text = String::from_utf8_lossy(&data);
        let pair = |pair: &str| {
            let mut parts = pair.split('=');
            Some((parts.next()?.to_owned(), parts.next()?.parse().ok()?))
        };
        // Skip malformed entries, as the server does. `setquota` then writes the node back without them.
        Ok(Self(text.split([',', ';']).filter_map(pair).filter(|(key, _)| !key.is_empty()).collect()))
    }

    fn write(&self, shell: &Shell, node: &str) -> CommandResult {
        shell.client().set(node, Some(self.to_string().as_bytes()), -1).at(node).map(drop)
    }

    fn get(&self, key: &str) -> i64 {
        self.0.get(key).copied().unwrap_or(-1)
    }
}

impl fmt::Display for Amounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "count={},bytes={}", self.get("count"), self.get("bytes"))?;
        let others = self.0.iter().filter(|(key, _)| !["count", "bytes"].contains(&key.as_str()));
        // The extra `=` hides the rest from servers before 3.7.
        for (index, (key, value)) in others.enumerate() {
            write!(f, "{};{key}={value}", if index == 0 { "=" } else { "" })?;
        }
        Ok(())
    }
}

fn key_of(option: &str) -> &'static str {
    KEYS.iter().find(|(name, _)| *name == option).expect("the command takes no other option").1
}

fn exists(shell: &Shell, node: &str) -> Result<bool, CommandError> {
    Ok(shell.client().exists(node, false).at(node)?.is_some())
}

fn create_if_missing(shell: &Shell, node: &str, data: Option<&str>) -> CommandResult {
    if exists(shell, node)? {
        return Ok(());
    }
    Ok(inherited_acl::create(&mut shell.client(), node, data.map(str::as_bytes))?)
}

/// `path` and its ancestors but the root, from the top.
fn path_and_ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').skip(1).map(|(end, _)| &path[..end]).chain([path])
}

pub(super) fn list(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let path = invocation.path();
    let [limits, stats] = [LIMITS, STATS].map(|name| format!("{QUOTA_ROOT}{path}/{name}"));
    shell.output.text_note(&format!("absolute path is {limits}"));
    match Amounts::read(shell, &limits).and_then(|limits| Ok((limits, Amounts::read(shell, &stats)?))) {
        Err(error) if error.code() == Some(ErrorCode::NO_NODE) => {
            shell.output.note(&format!("quota for {path} does not exist."));
            shell.output.json(&JsonLine::NoQuota { path, quota: () })
        }
        read => {
            let (limits, stats) = read?;
            let text = format!("Output quota for {path} {limits}\nOutput stat for {path} {stats}");
            shell.output.result(&text, &JsonLine::Quota { path, quota: &limits.0, used: &stats.0 })
        }
    }
}

pub(super) fn set(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let path = invocation.path();
    let option = invocation.only_option()?.ok_or_else(|| {
        CommandError::invalid(
            "Missing required option: [-n num soft quota, -b bytes soft quota, -N num hard quota, -B bytes hard quota]",
        )
    })?;
    if path.starts_with(QUOTA_ROOT) {
        return Err(CommandError::invalid(format!("cannot set a quota under the path: {QUOTA_ROOT}")));
    }
    let limit: i64 = invocation.number(option, "a long")?.unwrap_or_default();
    if matches!(option, "n" | "N") && limit <= 0 {
        return Err(CommandError::invalid("the num quota must be greater than zero"));
    }
    if limit < 0 {
        return Err(CommandError::invalid("the bytes quota must be greater than or equal to zero"));
    }
    if !exists(shell, path)? {
        return Err(CommandError::invalid(format!("{path} does not exist.")));
    }
    let parent = format!("{QUOTA_ROOT}{path}");
    refuse_nesting(shell, path, &parent)?;
    create_if_missing(shell, &parent, None)?;
    let [limits_node, stats_node] = [LIMITS, STATS].map(|name| path::child(&parent, name));
    let is_new = !exists(shell, &limits_node)?;
    let mut limits = match is_new {
        true => Amounts(KEYS.iter().map(|(_, key)| ((*key).to_owned(), -1)).collect()),
        false => Amounts::read(shell, &limits_node)?,
    };
    limits.0.insert(key_of(option).to_owned(), limit);
    if is_new {
        create_if_missing(shell, &limits_node, Some(&limits.to_string()))?;
    } else {
        limits.write(shell, &limits_node)?;
    }
    // The server counts the subtree when this node is created.
    create_if_missing(shell, &stats_node, Some("count=0,bytes=0"))?;
    let stats = Amounts::read(shell, &stats_node)?;
    for (soft, hard) in [("count", "countHardLimit"), ("bytes", "byteHardLimit")] {
        let used = stats.get(soft);
        if [soft, hard].iter().any(|key| (0..used).contains(&limits.get(key))) {
            let warning =
                format!("[Warning]: the {soft} quota you create is less than the existing {soft}:{used}");
            shell.output.result(&warning, &JsonLine::Warning { warning: &warning })?;
        }
    }
    Ok(())
}

/// A server applies one quota to a node, so no quota may lie above or below another.
fn refuse_nesting(shell: &mut Shell, path: &str, quota_node: &str) -> CommandResult {
    let nested = |relation: &str, other: &str| {
        Err(CommandError::invalid(format!("{path} has a {relation} {other} which has a quota")))
    };
    let mut walk = Walk::new(quota_node, WalkOptions::default());
    while let Some(visit) = shell.next_node(&mut walk)? {
        let children = match visit.node.at(&visit.path) {
            Err(error) if error.code() == Some(ErrorCode::NO_NODE) => continue,
            node => node?.children,
        };
        if visit.depth > 0 && children.iter().any(|name| name == LIMITS) {
            return nested("child", &visit.path[QUOTA_ROOT.len()..]);
        }
    }
    for ancestor in path_and_ancestors(path).filter(|ancestor| *ancestor != path) {
        if exists(shell, &format!("{QUOTA_ROOT}{ancestor}/{LIMITS}"))? {
            return nested("parent", ancestor);
        }
    }
    Ok(())
}

pub(super) fn delete(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (path, option) = (invocation.path(), invocation.only_option()?);
    let parent = format!("{QUOTA_ROOT}{path}");
    let limits_node = format!("{parent}/{LIMITS}");
    if !exists(shell, &limits_node)? {
        return shell
            .output
            .result(&format!("Quota does not exist for {path}"), &JsonLine::NoQuota { path, quota: () });
    }
    if let Some(option) = option {
        let mut limits = Amounts::read(shell, &limits_node)?;
        limits.0.insert(key_of(option).to_owned(), -1);
        return limits.write(shell, &limits_node);
    }
    let mut client = shell.client();
    for name in client.children(&parent, false).at(&parent)?.0 {
        let node = path::child(&parent, &name);
        client.delete(&node, -1).at(&node)?;
    }
    let directories: Vec<_> =
        path_and_ancestors(&parent).filter(|node| node.len() > QUOTA_ROOT.len()).collect();
    for node in directories.into_iter().rev() {
        if !client.children(node, false).at(node)?.0.is_empty() {
            break;
        }
        client.delete(node, -1).at(node)?;
    }
    Ok(())
}
