//! Serves ClickHouse Keeper's extensions on a client core: the nodes under `/keeper`, and operations 500 to 507.
//!
//! Keeper and Apache disagree on the form of a multiRead, so a connection gets Keeper's once it has read the feature flags. A request
//! that needs this module is queued with the code [`OpCode::KEEPER`], and its body begins with its real operation number.

mod codes;
mod dispatch;
mod input;
mod nodes;
mod reads;
mod writes;

pub(super) use codes::{code_for, failure_for};
pub(super) use nodes::FLAGS_PATH;
pub(super) use reads::{reply_bytes, time_needed};
pub(super) use writes::{answer_write, work_bytes};

use crate::clients::{connection::Connection, context::CoreContext};
use zkfast_wire::{
    OpCode,
    keeper::{Extension, Features, KeeperOperation, KeeperRequest, OPERATION_NUMBERS, plain_op},
};

/// The longest frame that does not close the connection, bytes. Above `jute.maxbuffer`, only a multiRead is executed.
pub(super) fn frame_bytes_limit(context: &CoreContext, connection: &Connection) -> usize {
    // ClickHouse 25.8 and 26.3 send such frames without reading `/keeper/max_request_size`.
    if connection.keeper_features() == Features::NONE || !connection.needs_keeper_errors() {
        context.config.frame_bytes_limit
    } else {
        context.config.keeper_request_bytes(context.registry())
    }
}

/// Whether a multi, a multiRead or an operation unknown to Apache goes to `Core::take_keeper`. `request` is its frame after the xid.
#[inline]
pub(super) fn handles(context: &CoreContext, connection: &Connection, number: i32, request: &[u8]) -> bool {
    match OpCode::from_i32(number) {
        None => OPERATION_NUMBERS.contains(&number) && context.registry().keeper().is_enabled(),
        _ if connection.keeper_features() == Features::NONE => false,
        Some(OpCode::Multi) => has_extension(request),
        Some(_) => true,
    }
}

fn has_extension(request: &[u8]) -> bool {
    let is_extended = |operation: &KeeperOperation<'_>| operation.extension != Extension::None;
    KeeperRequest::decode(request).is_ok_and(|request| request.operations().iter().any(is_extended))
}

/// A quick test whether a read may be Keeper's: a Keeper operation, or a path below `/keeper`.
#[inline]
pub(super) fn may_be_keeper_read(op: OpCode, body: &[u8]) -> bool {
    op == OpCode::KEEPER
        || body.get(size_of::<i32>()..).is_some_and(|path| path.starts_with(nodes::PREFIX.as_bytes()))
}

/// Whether a request with an operation number that Apache lacks is a write. `request` is its frame after the
/// xid.
pub(super) fn is_write(number: i32, request: &[u8]) -> bool {
    OPERATION_NUMBERS.contains(&number) && counted_as(OpCode::KEEPER, request).0.is_write()
}

/// The operation and body under which a request is counted and logged.
pub(super) fn counted_as(op: OpCode, body: &[u8]) -> (OpCode, &[u8]) {
    let Some((number, rest)) = body.split_first_chunk().filter(|_| op == OpCode::KEEPER) else {
        return (op, body);
    };
    match plain_op(i32::from_be_bytes(*number)) {
        Some(OpCode::Check) | None => (OpCode::Multi, rest),
        Some(op) => (op, rest),
    }
}
