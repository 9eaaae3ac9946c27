//! Handles requests above `jute.maxbuffer` (R1). A Keeper client is one that uses ClickHouse Keeper's
//! extensions. The first row that applies decides.
//!
//! | request | result |
//! |---|---|
//! | a setWatches within the memory for connections | is carried out while it arrives |
//! | of a Keeper client, up to `max_request_size` | a multiRead is carried out; BadArguments otherwise |
//! | with `answerOversizedRequests` | is discarded while it arrives; BadArguments |
//! | any other | the connection is closed, as by Apache |

use super::{input::Consumed, keeper};
use crate::clients::{
    connection::{Connection, close::Disconnect, oversized::OversizedRequest},
    context::{intake, reporting::slow},
    core::Core,
    flow::{bounds, gate, wait::Wait},
    session::auth,
};
use bytes::Bytes;
use zkfast_wire::{
    Decoder, OpCode, RequestHeader, Xid,
    frame::{self, FrameTooLong},
};

/// The longest setWatches. It holds millions of watches, yet is less than any ASCII text that is misread as a
/// length.
const SET_WATCHES_BYTES_MAX: usize = 256 << 20;

const BODY_OFFSET: usize = frame::LENGTH_BYTES + RequestHeader::ENCODED_BYTES;

impl Core {
    /// Handles the frame at the start of `bytes`. Consumes nothing if more bytes are needed.
    #[cold]
    pub(super) fn take_long_frame(
        &mut self,
        connection: &mut Connection,
        bytes: &[u8],
        error: FrameTooLong,
    ) -> Consumed {
        let Ok(length @ RequestHeader::ENCODED_BYTES..) = usize::try_from(error.length) else {
            return self.refuse_frame(connection, bytes, error);
        };
        let fits_memory = length <= SET_WATCHES_BYTES_MAX && self.context.memory.can_hold_watches(length);
        let is_keeper_frame = length <= keeper::frame_bytes_limit(&self.context, connection);
        let is_answered = self.context.config.answers_oversized;
        let payload = &bytes[frame::LENGTH_BYTES..];
        let Ok(header) = RequestHeader::decode(&mut Decoder::new(payload)) else {
            // Apache closes after the length alone. Only a resumed session has watches to restore.
            let may_be_taken =
                is_keeper_frame || is_answered || fits_memory && !connection.has_created_session;
            return if may_be_taken { (0, Ok(())) } else { self.refuse_frame(connection, bytes, error) };
        };
        let op = OpCode::from_i32(header.op).filter(|op| auth::permits(&self.context, connection, Some(*op)));
        let op = match op {
            Some(op @ (OpCode::SetWatches | OpCode::SetWatches2)) if fits_memory => op,
            // Clients ignore the reply's code, and would wait for events that never come.
            Some(OpCode::SetWatches | OpCode::SetWatches2) => {
                return self.refuse_frame(connection, bytes, error);
            }
            _ if is_keeper_frame => return self.take_keeper_frame(connection, bytes),
            Some(op) if is_answered && !matches!(op, OpCode::Auth | OpCode::Sasl) => {
                if let Err(wait) = self.limit_rate(connection, payload) {
                    return (0, Err(wait));
                }
                self.report_oversized(connection, payload, error);
                op
            }
            _ => return self.refuse_frame(connection, bytes, error),
        };
        self.context.counters.packets_received.increment();
        connection.stats.received += 1;
        let body_bytes = length - RequestHeader::ENCODED_BYTES;
        connection.oversized = Some(Box::new(OversizedRequest::new(header.xid, op, body_bytes)));
        let (taken, outcome) = self.continue_oversized(connection, &bytes[BODY_OFFSET..]);
        (BODY_OFFSET + taken, outcome)
    }

    /// Reads more of the connection's oversized request, and answers it at its end.
    ///
    /// Unsent events do not pause it, because a client may read nothing until it has sent the whole request.
    #[cold]
    pub(super) fn continue_oversized(&mut self, connection: &mut Connection, bytes: &[u8]) -> Consumed {
        if connection.is_ending() {
            return (bytes.len(), Ok(()));
        }
        let (is_lagging, is_behind) = (self.downlink.is_lagging, self.watches.is_behind(connection.id));
        if let Err(wait) = gate::may_stream(connection.outstanding.len(), is_lagging, is_behind) {
            return (0, Err(wait));
        }
        let mut request = connection.oversized.take().expect("checked by the caller");
        let until_ns = self.context.clock.now_ns() + bounds::connection_ns();
        let mut taken = 0;
        let outcome = loop {
            let (watches, piece_bytes) =
                request.read_piece(&bytes[taken..], self.context.config.frame_bytes_limit);
            self.local_reads().restore_watches(connection, &watches);
            taken += piece_bytes;
            if let Some(code) = request.reply_code() {
                self.replies.reply_code(connection, self.reader.view(), request.xid, code);
                return (taken, Ok(()));
            }
            if piece_bytes == 0 {
                break Ok(());
            }
            self.context.clock.refresh();
            if self.context.clock.now_ns() > until_ns {
                break Err(Wait::TimeSlice);
            }
        };
        connection.oversized = Some(request);
        (taken, outcome)
    }

    fn report_oversized(&mut self, connection: &Connection, payload: &[u8], error: FrameTooLong) {
        self.context.counters.large_requests_rejected.increment();
        log::warn!(
            "Refusing a request of {}: {error}{}. It was not executed. The limit is jute.maxbuffer, to be \
             raised here and in the client.",
            connection.name(),
            describe(payload)
        );
    }

    /// Buffers and handles a long frame of a Keeper client. Consumes nothing if more bytes are needed.
    fn take_keeper_frame(&mut self, connection: &mut Connection, bytes: &[u8]) -> Consumed {
        let Ok(Some(payload)) = frame::cut(bytes, usize::MAX) else {
            return (0, intake::reserve_frame(&self.context, &mut self.load, connection, bytes));
        };
        if let Err(wait) = self.limit_rate(connection, payload) {
            return (0, Err(wait));
        }
        let is_large = self.context.config.protection.is_large(payload.len());
        // This repeats a part of `take_frame`, because a second caller would keep that from being inlined.
        // Authentication was checked when the client read Keeper's feature flags.
        self.context.counters.packets_received.increment();
        connection.stats.received += 1;
        let header =
            RequestHeader::decode(&mut Decoder::new(payload)).expect("longer than the request for the flags");
        let outcome = if header.op != OpCode::MultiRead.to_i32() {
            self.refuse_long_keeper_request(connection, header, payload.len())
        } else if is_large && !intake::has_room_for_large(&self.context, payload.len()) {
            self.context.close(connection, Disconnect::LargeRequests { bytes: payload.len() });
            Ok(())
        } else {
            self.take_keeper(connection, header, Bytes::copy_from_slice(&payload[size_of::<Xid>()..]))
        };
        (frame::LENGTH_BYTES + payload.len(), outcome)
    }

    /// R1: closes without a reply, as Apache does, but logs the client and the request. Consumes all `bytes`.
    fn refuse_frame(&mut self, connection: &mut Connection, bytes: &[u8], error: FrameTooLong) -> Consumed {
        let request = format!("{error}{}", describe(&bytes[frame::LENGTH_BYTES..]));
        let reason = match error.length {
            ..0 => Disconnect::Malformed { problem: &request },
            0.. => Disconnect::Oversized { request: &request },
        };
        self.context.close(connection, reason);
        (bytes.len(), Ok(()))
    }
}

/// The operation and path of a truncated request, for a log line.
fn describe(payload: &[u8]) -> String {
    let mut decoder = Decoder::new(payload);
    let Ok(header) = RequestHeader::decode(&mut decoder) else { return String::new() };
    let Some(op) = OpCode::from_i32(header.op) else { return String::new() };
    if op == OpCode::Multi {
        // Skip to the path of the first part.
        let _ = zkfast_wire::request::MultiHeader::decode(&mut decoder);
    }
    format!(", {op:?}{}", slow::path_text_of(decoder.rest()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::Request;

    #[test]
    fn truncated_frame_is_described_by_operation_and_path() {
        let mut out = Vec::new();
        let request =
            zkfast_wire::request::SetDataRequest { path: "/a/b".into(), data: Some(&[7; 100]), version: -1 };
        Request::SetData(request).write(Xid(1), &mut out);
        assert_eq!(describe(&out[4..40]), ", SetData of \"/a/b\"");
        assert_eq!(describe(&out[4..12]), ", SetData");
        assert_eq!(describe(b"\0\0\0\x01zzzz"), "");
        assert_eq!(describe(b""), "");
    }
}
