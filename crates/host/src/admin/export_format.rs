//! The lines of JSON in which the shell and the console export a subtree (docs/reference/shell.md, "Export and import").

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Serialize;
use zkfast_wire::Acl;

pub const FORMAT: &str = "zkfast-export";
pub const VERSION: u64 = 1;

/// A line of an export. The path of a node is relative to the root.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum ExportLine<'a> {
    /// The first line.
    Header { format: &'static str, version: u64, root: &'a str },
    /// A node whose data is UTF-8 or null.
    Text {
        path: &'a str,
        data: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        counter: Option<u32>,
        acl: Vec<AclJson<'a>>,
    },
    /// A node with other data.
    Binary {
        path: &'a str,
        data_base64: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        counter: Option<u32>,
        acl: Vec<AclJson<'a>>,
    },
    /// The last line, by which an import knows that the file is complete.
    Trailer { nodes: u64, ephemerals: u64 },
}

impl<'a> ExportLine<'a> {
    pub fn header(root: &'a str) -> Self {
        Self::Header { format: FORMAT, version: VERSION, root }
    }

    /// The line of a znode. Data that is not UTF-8 is encoded in Base64. `counter` is the number of its next
    /// sequential child, and is left out if it is 0.
    pub fn node(path: &'a str, data: Option<&'a [u8]>, counter: u32, acl: &'a [Acl<'_>]) -> Self {
        let (counter, acl) = ((counter > 0).then_some(counter), acl_json(acl));
        match data.map(str::from_utf8).transpose() {
            Ok(data) => Self::Text { path, data, counter, acl },
            Err(_) => Self::Binary {
                path,
                data_base64: BASE64_STANDARD.encode(data.unwrap_or_default()),
                counter,
                acl,
            },
        }
    }
}

/// An entry of an ACL, with its permissions as letters.
#[derive(Serialize)]
pub struct AclJson<'a> {
    scheme: &'a str,
    id: &'a str,
    perms: String,
}

pub fn acl_json<'a>(acl: &'a [Acl<'_>]) -> Vec<AclJson<'a>> {
    let entries = acl.iter();
    entries
        .map(|entry| AclJson { scheme: &entry.id.scheme, id: &entry.id.id, perms: entry.perms.letters() })
        .collect()
}
