//! Reads the connections that use one of ClickHouse Keeper's framings: the handshake, and the limits on their buffers.
//!
//! The `input` of such a connection holds only complete plain frames. Its translator holds the rest, and is counted as a
//! partly read large request (row R9).

use crate::clients::{
    connection::{
        Connection, Phase,
        close::Disconnect,
        framing::{FramingError, KeeperHandshake, Translator},
    },
    core::Core,
    flow::{bounds, wait::Wait},
    requests::keeper,
};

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
    pub(crate) fn consume_translated(
        &mut self,
        connection: &mut Connection,
        bytes: &[u8],
    ) -> Result<(), Wait> {
        let Some(mut translator) = connection.translator.take() else { return Ok(()) };
        translator.requests.push(bytes);
        let outcome = self.translate(connection, &mut translator).unwrap_or_else(|error| {
            let reason = match error {
                FramingError::TooLong(_) => Disconnect::KeeperOversized { error: &error },
                _ => Disconnect::KeeperFraming { error: &error },
            };
            self.context.close(connection, reason);
            Ok(())
        });
        connection.translator = Some(translator);
        outcome
    }

    /// Unpacks, translates and handles requests until the input ends or one must wait, which is the inner
    /// error.
    fn translate(
        &mut self,
        connection: &mut Connection,
        translator: &mut Translator,
    ) -> Result<Result<(), Wait>, FramingError> {
        let until_ns = self.context.clock.now_ns() + bounds::connection_ns();
        while connection.phase() == Phase::Serving {
            if connection.input.is_empty() {
                translator.requests.frame_bytes_limit = keeper::frame_bytes_limit(&self.context, connection);
                translator.take_requests(&mut connection.input)?;
            }
            if !connection.input.is_empty() {
                let mut input = std::mem::take(&mut connection.input);
                let (taken, outcome) = self.consume(connection, &input);
                if taken < input.len() && !connection.is_ending() {
                    input.drain(..taken);
                    connection.input = input;
                    return Ok(outcome);
                }
                if !translator.requests.holds_unpacked_block() {
                    self.load.end_large_frame(&mut connection.hold);
                }
                if outcome.is_err() {
                    return Ok(outcome);
                }
                continue;
            }
            // A long xid is kept until its reply is sent.
            if translator.awaits_replies() {
                return Ok(Err(Wait::OwnRequests));
            }
            if let Err(wait) = self.reserve(connection, translator.requests.bytes_to_reserve()) {
                return Ok(Err(wait));
            }
            if !translator.requests.unpack_block()? {
                break;
            }
            // A few bytes of input can take long to unpack.
            self.context.clock.refresh();
            if self.context.clock.now_ns() > until_ns {
                return Ok(Err(Wait::TimeSlice));
            }
        }
        Ok(Ok(()))
    }

    /// Changes the memory that is reserved for the connection's translator to `bytes`.
    fn reserve(&mut self, connection: &mut Connection, bytes: Option<usize>) -> Result<(), Wait> {
        let reserved = connection.hold.large_frame_bytes();
        if bytes == reserved {
            return Ok(());
        }
        if let (None, Some(bytes)) = (reserved, bytes)
            && !self.load.is_nearly_empty(bytes)
        {
            self.context.memory.reserve_input(connection, bytes)?;
        }
        self.load.end_large_frame(&mut connection.hold);
        if let Some(bytes) = bytes {
            self.load.begin_large_frame(&mut connection.hold, bytes);
        }
        Ok(())
    }
}
