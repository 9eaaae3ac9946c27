//! Converts the pipeline's answers into replies.

use crate::{
    clients::{
        connection::{
            Connection,
            outstanding::{Outcome, WaitsFor},
        },
        replies::ReplyWriter,
    },
    runtime::delivery::Step,
};
use std::sync::Arc;
use zkfast_tree::{Answer, MultiAnswer, Reader};
use zkfast_wire::{ErrorCode, OpCode, Xid, jute, multi, reply};

/// Answers a reconfig. The reply is that of a getData of the configuration (Q65).
#[cold]
pub(crate) fn answer_reconfig(
    reader: &Reader,
    replies: &mut ReplyWriter,
    connection: &mut Connection,
    xid: Xid,
) {
    let node = reader.node(zkfast_tree::path::CONFIG).expect("it cannot be deleted");
    let body = |out: &mut Vec<u8>| reply::put_data(out, node.data(), &node.stat());
    replies.reply(connection, reader.view(), xid, ErrorCode::OK, body);
}

/// An answer from the pipeline.
pub(crate) enum Completion<'a> {
    /// The answer to a write, with its transaction if there is one.
    Write(&'a Answer, Option<&'a Step>),
    Synced,
    Ephemerals(Arc<[Box<str>]>),
}

impl Completion<'_> {
    pub(crate) const fn is_answer_to(&self, request: &WaitsFor) -> bool {
        match self {
            Self::Write(..) => matches!(request, WaitsFor::Write(_)),
            Self::Synced => matches!(request, WaitsFor::Sync(_)),
            Self::Ephemerals(_) => matches!(request, WaitsFor::Ephemerals),
        }
    }

    /// Combines the answer with its request into an owned value that can wait in the queue.
    pub(crate) fn into_outcome(self, waits_for: WaitsFor) -> Outcome {
        match (self, waits_for) {
            (Self::Write(answer, _), WaitsFor::Write(op)) => Outcome::Write(op, answer.clone()),
            (Self::Synced, WaitsFor::Sync(body)) => Outcome::Synced(body),
            (Self::Ephemerals(paths), WaitsFor::Ephemerals) => Outcome::Ephemerals(paths),
            _ => unreachable!("`find` looked for a request of this kind"),
        }
    }
}

/// Encodes the body of a write's reply (T31, T32).
pub(crate) fn put_answer(out: &mut Vec<u8>, op: OpCode, answer: &Answer) {
    match answer {
        Answer::Error(_) | Answer::Empty | Answer::SessionCreated { .. } | Answer::SessionClosed => {}
        Answer::Created { path, stat } => {
            jute::put_text(out, path);
            if let Some(stat) = stat.as_ref().filter(|_| op != OpCode::Create) {
                stat.encode(out);
            }
        }
        Answer::Stat(stat) => stat.encode(out),
        Answer::Multi(answers) => {
            for answer in answers {
                put_multi_answer(out, answer);
            }
            multi::put_end(out);
        }
    }
}

#[inline]
pub(crate) fn put_multi_answer(out: &mut Vec<u8>, answer: &MultiAnswer) {
    match answer {
        MultiAnswer::Created { path, stat: None } => multi::put_created(out, path),
        MultiAnswer::Created { path, stat: Some(stat) } => multi::put_created_stat(out, path, stat),
        MultiAnswer::Deleted => multi::put_deleted(out),
        MultiAnswer::Stat(stat) => multi::put_data_set(out, stat),
        MultiAnswer::Checked => multi::put_checked(out),
        MultiAnswer::Error(code) => multi::put_error(out, *code),
    }
}
