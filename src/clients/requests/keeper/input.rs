//! Reads the connections that use one of ClickHouse Keeper's framings: the handshake, and the limits on their buffers.
//!
//! The `input` of such a connection holds only complete plain frames. Its translator holds the rest, and is counted as a
//! partly read large request (row R9).

use crate::clients::{
    connection::{
        Connection, Phase,
        framing::{FramingError, KeeperHandshake, Translator},
    },
    core::Core,
    requests::keeper,
};
use zkfast_config::limits;

impl Core {
    /// Handles a ConnectRequest, plain or Keeper's. Returns the bytes consumed, 0 if it is incomplete.
    pub(crate) fn read_handshake(&mut self, connection: &mut Connection, bytes: &[u8]) -> usize {
        let (framing, request, rest) = match KeeperHandshake::parse(bytes) {
            KeeperHandshake::Other => return self.session_opener().read_connect_request(connection, bytes),
            KeeperHandshake::Incomplete => return 0,
            KeeperHandshake::Complete { framing, request, rest } => (framing, request, rest),
        };
        let mut translator = Translator::new(framing, self.context.config.frame_bytes_limit);
        translator.requests.push(rest);
        connection.translator = Some(Box::new(translator));
        self.session_opener().read_connect_request(connection, &request);
        bytes.len()
    }

    /// Adds `bytes` to the input of a connection that has a translator, and handles as many requests as the limits allow.
    #[inline(never)]
    pub(crate) fn consume_translated(&mut self, connection: &mut Connection, bytes: &[u8]) {
        let Some(mut translator) = connection.translator.take() else { return };
        translator.requests.push(bytes);
        if let Err(error) = self.translate(connection, &mut translator) {
            if matches!(error, FramingError::TooLong(_)) {
                self.context.counters.large_requests_rejected.increment();
            }
            self.context.counters.connections_dropped.increment();
            log::warn!(
                "Closing {}: {error}. The request was not executed. Check that ClickHouse client and its network.",
                connection.name()
            );
            connection.kill();
        }
        connection.translator = Some(translator);
    }

    fn translate(
        &mut self,
        connection: &mut Connection,
        translator: &mut Translator,
    ) -> Result<(), FramingError> {
        let until_ns = self.context.clock.now_ns() + limits::TIME_PER_CONNECTION_NS;
        while connection.phase == Phase::Serving {
            if connection.input.is_empty() {
                translator
                    .requests
                    .set_frame_bytes_limit(keeper::frame_bytes_limit(&self.context, connection));
                translator.take_requests(&mut connection.input)?;
            }
            if !connection.input.is_empty() {
                let mut input = std::mem::take(&mut connection.input);
                let taken = self.consume(connection, &input);
                if taken < input.len() && !connection.is_ending() {
                    input.drain(..taken);
                    connection.input = input;
                    break;
                }
                if !translator.requests.holds_unpacked_block() {
                    self.backpressure.end_large_frame(&mut connection.hold);
                }
                continue;
            }
            if translator.awaits_replies()
                || !self.reserve(connection, translator.requests.bytes_to_reserve())
            {
                self.hold(connection);
                break;
            }
            if !translator.requests.unpack_block()? {
                break;
            }
            // A few bytes of input can take long to unpack.
            self.context.clock.refresh();
            if self.context.clock.now_ns() > until_ns {
                self.preempt(connection);
                break;
            }
        }
        Ok(())
    }

    /// Counts `bytes` for the connection's translator. Returns false if it must wait for memory.
    fn reserve(&mut self, connection: &mut Connection, bytes: Option<usize>) -> bool {
        let reserved = connection.hold.large_frame_bytes();
        if bytes == reserved {
            return true;
        }
        if let (None, Some(bytes)) = (reserved, bytes)
            && !self.backpressure.is_nearly_empty()
            && !self.context.memory.reserve(connection, bytes)
        {
            return false;
        }
        self.backpressure.end_large_frame(&mut connection.hold);
        if let Some(bytes) = bytes {
            self.backpressure.begin_large_frame(&mut connection.hold, bytes);
        }
        true
    }
}
