//! Builds the replies to ClickHouse Keeper's writes. Each is logged as an ordinary multi, whose parts may
//! differ from the request's. So the reply is built from the stored request.

use super::counted_as;
use crate::clients::{
    connection::{Connection, outstanding::work_bytes_of_parts},
    replies::ReplyWriter,
    requests::answers,
};
use zkfast_config::limits;
use zkfast_tree::{Answer, MultiAnswer};
use zkfast_wire::{
    ErrorCode, OpCode, Request, Xid, Zxid, jute,
    keeper::{Extension, KeeperOperation, KeeperRequest},
    multi,
    request::MultiHeader,
};

/// The bytes of a usual delete in a multi.
const DELETE_BYTES: usize = 64;

/// The weight of a write against its connection's limit: that of the longest multi that it may become.
pub(in crate::clients) fn work_bytes(request: &[u8]) -> usize {
    let delete_bytes = |operation: &KeeperOperation<'_>| match operation.extension {
        Extension::RemoveRecursive { limit } => limit as usize * DELETE_BYTES,
        _ => 0,
    };
    let (parts, deletes) = KeeperRequest::decode(request).map_or((0, 0), |request| {
        (request.operations().len(), request.operations().iter().map(delete_bytes).sum::<usize>())
    });
    work_bytes_of_parts(request.len(), parts).saturating_add(deletes.saturating_mul(limits::MULTI_BYTE_COST))
}

/// Writes the reply to the connection's oldest Keeper write. Returns the operation under which it is counted.
#[cold]
pub(in crate::clients) fn answer_write(
    replies: &mut ReplyWriter,
    connection: &mut Connection,
    view: Zxid,
    xid: Xid,
    answer: &Answer,
) -> OpCode {
    let bytes = connection.keeper.as_mut().and_then(|client| client.writes.pop_front());
    let bytes = bytes.expect("kept when the write was submitted");
    let request = KeeperRequest::decode(&bytes).expect("decoded before it was submitted");
    let answer = answer.for_keeper(request.operations().iter().map(|operation| operation.extension));
    let results = if let Answer::Multi(results) = &answer { &results[..] } else { &[] };
    match (&request, &answer, results) {
        (_, Answer::Error(code), _) | (KeeperRequest::Alone(_), _, [MultiAnswer::Error(code)]) => {
            replies.reply_code(connection, view, xid, *code);
        }
        (KeeperRequest::Alone(operation), ..) => {
            replies.reply(connection, view, xid, ErrorCode::OK, |out| put_result(out, operation));
        }
        (request, ..) => replies.reply(connection, view, xid, ErrorCode::OK, |out| {
            for (operation, result) in request.operations().iter().zip(results) {
                if operation.extension == Extension::None || matches!(result, MultiAnswer::Error(_)) {
                    answers::put_multi_answer(out, result);
                } else {
                    MultiHeader { kind: operation.number(), done: false, err: 0 }.encode(out);
                    put_result(out, operation);
                }
            }
            multi::put_end(out);
        }),
    }
    counted_as(OpCode::KEEPER, &bytes).0
}

/// The result of an extension that succeeded, with or without effect. Only CreateIfNotExists has one.
fn put_result(out: &mut Vec<u8>, operation: &KeeperOperation<'_>) {
    if let Request::Create(_, create) = &operation.request {
        jute::put_text(out, &create.path);
    }
}
