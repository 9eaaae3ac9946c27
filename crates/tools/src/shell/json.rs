//! Every object that the shell prints in JSON format (docs/reference/shell.md), except the lines of an export.

use crate::{files::diff::FieldDiff, text::json::AsText};
use serde::Serialize;
use std::collections::BTreeMap;
use zkfast_host::admin::export_format::AclJson;
use zkfast_wire::{SessionId, Stat, Zxid};

/// A line of output. The name of the variant is not printed, and its fields are printed in their order.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub(super) enum JsonLine<'a> {
    /// `create`, `sync` and `ls -R`.
    Path { path: &'a str },
    /// `stat`, `set` and `find`.
    Stat { path: &'a str, stat: Option<StatJson> },
    /// `get`, if the data is UTF-8 or null.
    Data { path: &'a str, data: Option<&'a str>, stat: StatJson },
    /// `get -b`, and `get` of other data.
    Base64Data { path: &'a str, data_base64: String, stat: StatJson },
    /// `ls`, which inserts the names as they arrive.
    Children { path: &'a str, children: [(); 0], stat: StatJson },
    /// `getAllChildrenNumber`.
    Descendants { path: &'a str, descendants: i32 },
    /// `getEphemerals`.
    Ephemerals { ephemerals: &'a [String] },
    /// `tree`.
    TreeNode { path: &'a str, depth: usize, stat: Option<StatJson> },
    /// `du`.
    Usage { path: &'a str, bytes: u64, nodes: u64 },
    /// `getAcl`.
    Acl { path: &'a str, acl: Vec<AclJson<'a>>, stat: StatJson },
    /// `whoami`.
    Identities { identities: Vec<IdentityJson<'a>> },
    /// `listquota`.
    Quota { path: &'a str, quota: &'a BTreeMap<String, i64>, used: &'a BTreeMap<String, i64> },
    /// `listquota` and `delquota` of a node without a quota. `quota` is null.
    NoQuota { path: &'a str, quota: () },
    /// `setquota`.
    Warning { warning: &'a str },
    /// `config`.
    Config { config: &'a str, version: &'a str, client_addresses: &'a [String], stat: StatJson },
    /// `reconfig`.
    NewConfig { config: &'a str, stat: StatJson },
    /// `export` to a file.
    Exported { path: &'a str, nodes: u64, ephemerals: u64 },
    /// `import`.
    Imported { path: &'a str, nodes: u64 },
    /// A write or a conflict in the plan of `restore` or `undo`.
    Change { change: &'a str, path: &'a str, detail: Option<&'a str> },
    /// The values of a write, for `undo --diff`.
    Diff { diff: Vec<FieldDiff> },
    /// A session whose changes `undo` reverses.
    Author {
        session: AsText<SessionId>,
        count: u64,
        user: Option<&'a str>,
        address: Option<&'a str>,
        first_time: String,
        last_time: String,
    },
    /// The summary of `restore` or `undo`.
    Restored {
        path: &'a str,
        zxid: AsText<Zxid>,
        time: Option<String>,
        preview: bool,
        #[serde(flatten)]
        totals: &'a WriteTotals,
    },
    /// `help`.
    Help { help: &'a str },
    /// `history`.
    History { number: usize, command: &'a str },
    /// `printwatches`.
    PrintWatches { printwatches: bool },
    /// `version`.
    Version { version: &'a str },
    /// A watch event, or a change of the session's state.
    Event { event: &'a str, state: &'a str, path: Option<&'a str>, zxid: Option<AsText<Zxid>> },
    /// Watch events that came too fast.
    DroppedEvents { dropped_events: u64 },
    /// A remark on standard error.
    Note { note: &'a str },
    /// The remark after a bulk deletion.
    UndoAdvice { note: &'a str, undo: &'a str },
    /// A failed command, on standard error.
    Error {
        error: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        code: Option<&'a str>,
        #[serde(skip_serializing_if = "str::is_empty")]
        path: &'a str,
    },
}

/// The numbers of nodes in the summary of `restore` or `undo`.
#[derive(Default, Serialize)]
pub(super) struct WriteTotals {
    pub(super) created: usize,
    pub(super) changed: usize,
    pub(super) deleted: usize,
    pub(super) kept: usize,
    pub(super) ephemerals: u64,
    pub(super) unreadable: usize,
    pub(super) conflicts: usize,
}

#[derive(Serialize)]
pub(super) struct IdentityJson<'a> {
    pub(super) scheme: &'a str,
    pub(super) user: &'a str,
}

/// A stat with zkCli's names. Times are milliseconds since 1970.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StatJson {
    c_zxid: AsText<Zxid>,
    ctime: i64,
    m_zxid: AsText<Zxid>,
    mtime: i64,
    p_zxid: AsText<Zxid>,
    cversion: i32,
    data_version: i32,
    acl_version: i32,
    ephemeral_owner: AsText<SessionId>,
    data_length: i32,
    num_children: i32,
}

impl From<&Stat> for StatJson {
    fn from(stat: &Stat) -> Self {
        Self {
            c_zxid: AsText(stat.czxid),
            ctime: stat.ctime_ms,
            m_zxid: AsText(stat.mzxid),
            mtime: stat.mtime_ms,
            p_zxid: AsText(stat.pzxid),
            cversion: stat.cversion,
            data_version: stat.version,
            acl_version: stat.aversion,
            ephemeral_owner: AsText(stat.ephemeral_owner),
            data_length: stat.data_length,
            num_children: stat.num_children,
        }
    }
}
