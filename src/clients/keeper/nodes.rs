//! The virtual nodes under `/keeper`, from which a client learns what this server offers.
//!
//! They are neither stored nor listed, and only getData and exists find them. A real znode with the same path hides one. `/keeper`
//! itself is not virtual, so that clients that check for a parent before they create it keep working.

use crate::{
    clients::{connection::Connection, context::CoreContext, reply_writer::ReplyWriter},
    metrics::keeper::API_VERSION,
};
use zkfast_tree::Reader;
use zkfast_wire::{Decoder, ErrorCode, OpCode, Request, Stat, Xid, reply};

/// The start of each virtual node's path.
pub(super) const PREFIX: &str = "/keeper/";

/// Answers the request if it reads a virtual node. Returns whether it did.
pub(super) fn answer(
    context: &CoreContext,
    reader: &Reader,
    replies: &mut ReplyWriter,
    connection: &mut Connection,
    op: OpCode,
    xid: Xid,
    body: &[u8],
) -> bool {
    let Ok(Request::GetData(read) | Request::Exists(read)) = Request::decode(op, &mut Decoder::new(body))
    else {
        return false;
    };
    let (config, offer) = (&context.config, context.registry().keeper());
    let features = offer.features();
    if !offer.is_enabled() || reader.node(&read.path).is_some() {
        return false;
    }
    let (data, shows_flags) = match (read.path.strip_prefix(PREFIX), &offer.availability_zone) {
        (Some("feature_flags"), _) => (features.to_bytes().to_vec(), true),
        (Some("api_version"), _) => (API_VERSION.into(), true),
        (Some("max_request_size"), _) => {
            connection.keeper.get_or_insert_default().has_read_size_limit |= op == OpCode::GetData;
            (config.keeper_request_bytes().to_string().into(), false)
        }
        (Some("availability_zone"), Some(zone)) => (zone.clone().into(), false),
        _ => return false,
    };
    if shows_flags && op == OpCode::GetData {
        let client = connection.keeper.get_or_insert_default();
        client.offered = client.offered.with(features);
    }
    let stat = Stat { data_length: data.len() as i32, ..Stat::default() };
    replies.reply(connection, reader.view(), xid, ErrorCode::OK, |out| match op {
        OpCode::GetData => reply::put_data(out, Some(&data), &stat),
        _ => stat.encode(out),
    });
    true
}
