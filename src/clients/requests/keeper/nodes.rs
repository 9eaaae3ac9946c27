//! The virtual nodes under `/keeper`, from which a ClickHouse client reads this server's features.
//!
//! They are neither stored nor listed, and only getData and exists find them. A real znode with the same path
//! hides one, unless it is a copy of another server's feature flags, such as after an import. `/keeper`
//! itself is not virtual, so that clients that check for a parent before they create it keep working.

use crate::{
    clients::{
        connection::{Connection, keeper_client::KnownErrors},
        requests::reads::LocalReads,
    },
    metrics::keeper::API_VERSION,
};
use zkfast_tree::NodeRef;
use zkfast_wire::{
    Decoder, ErrorCode, OpCode, Perms, Request, Stat, Xid, keeper::ZOOKEEPER_ERRORS_PATH, reply,
};

/// The start of each virtual node's path.
pub(super) const PREFIX: &str = "/keeper/";

/// The only virtual node that may replace a real one.
pub(in crate::clients) const FLAGS_PATH: &str = "/keeper/feature_flags";

/// Whether `data` has the form of Keeper's flags: a few bytes that begin with flag 0, the highest bit. ASCII text never does.
fn is_bitmap(data: &[u8]) -> bool {
    data.len() <= 8 && data.first().is_some_and(|byte| !byte.is_ascii())
}

/// Answers the request if it reads a virtual node. Returns whether it did.
pub(super) fn answer(
    LocalReads { context, reader, replies, .. }: LocalReads<'_>,
    connection: &mut Connection,
    op: OpCode,
    xid: Xid,
    body: &[u8],
) -> bool {
    let Ok(Request::GetData(read) | Request::Exists(read)) = Request::decode(op, &mut Decoder::new(body))
    else {
        return false;
    };
    if read.path == ZOOKEEPER_ERRORS_PATH {
        connection.keeper.get_or_insert_default().errors = Some(KnownErrors::ZooKeeper);
    }
    let (config, keeper_support) = (&context.config, context.registry().keeper());
    let features = keeper_support.features();
    let (name, stored) = (read.path.strip_prefix(PREFIX), reader.node(&read.path));
    let is_copy = |node: NodeRef<'_>| read.path == FLAGS_PATH && node.data().is_some_and(is_bitmap);
    if !stored.is_none_or(is_copy) {
        return false;
    }
    let (data, shows_flags) = match (name, &keeper_support.availability_zone) {
        (Some("feature_flags"), _) => (features.to_bytes().to_vec(), true),
        (Some("api_version"), _) => (API_VERSION.into(), true),
        (Some("max_request_size"), _) => {
            (config.keeper_request_bytes(context.registry()).to_string().into(), false)
        }
        (Some("availability_zone"), Some(zone)) => (zone.clone().into(), false),
        _ => return false,
    };
    if shows_flags && op == OpCode::GetData {
        let client = connection.keeper.get_or_insert_default();
        client.offered = client.offered.with(features);
        client.errors.get_or_insert(KnownErrors::Keeper);
    }
    // With the extensions off, the virtual nodes do not exist. A stored copy is still replaced, by empty
    // flags.
    if !keeper_support.is_enabled() && stored.is_none() {
        return false;
    }
    let readable =
        stored.filter(|node| config.access.allows(node.acl(), Perms::READ, &connection.identities));
    let stat =
        Stat { data_length: data.len() as i32, ..readable.map(|node| node.stat()).unwrap_or_default() };
    replies.reply(connection, reader.view(), xid, ErrorCode::OK, |out| match op {
        OpCode::GetData => reply::put_data(out, Some(&data), &stat),
        _ => stat.encode(out),
    });
    true
}
