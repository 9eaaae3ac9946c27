//! Replaces the error codes that ClickHouse does not know. On such a code, ClickHouse 25.8 aborts and 26.3
//! hangs.

use crate::clients::connection::Connection;
use zkfast_tree::{Answer, MultiAnswer};
use zkfast_wire::ErrorCode;

/// Keeper's ZOUTOFMEMORY.
const OUT_OF_MEMORY: ErrorCode = ErrorCode(-10);
/// ZOPERATIONTIMEOUT, after which ClickHouse retries.
const OPERATION_TIMEOUT: ErrorCode = ErrorCode(-7);

/// The code to send on this connection in place of `code`.
pub(in crate::clients) fn code_for(connection: &Connection, code: ErrorCode) -> ErrorCode {
    match code {
        _ if !connection.needs_keeper_errors() => code,
        ErrorCode::QUOTA_EXCEEDED => OUT_OF_MEMORY,
        ErrorCode::THROTTLED_OP => OPERATION_TIMEOUT,
        ErrorCode::EPHEMERAL_ON_LOCAL_SESSION
        | ErrorCode::RECONFIG_DISABLED
        | ErrorCode::RECONFIG_IN_PROGRESS
        | ErrorCode::NEW_CONFIG_NO_QUORUM => ErrorCode::BAD_ARGUMENTS,
        _ => code,
    }
}

/// The answer to a failed write, with its codes replaced by [`code_for`]. `None` if the write has succeeded.
#[inline(never)]
pub(in crate::clients) fn failure_for(connection: &Connection, answer: &Answer) -> Option<Box<Answer>> {
    let part = |part: &MultiAnswer| match part {
        MultiAnswer::Error(code) => Some(MultiAnswer::Error(code_for(connection, *code))),
        _ => None,
    };
    Some(Box::new(match answer {
        Answer::Error(code) => Answer::Error(code_for(connection, *code)),
        Answer::Multi(parts) => Answer::Multi(parts.iter().map(part).collect::<Option<_>>()?),
        _ => return None,
    }))
}
