//! Handles the first bytes of a connection: detects the protocol, and opens or resumes a session (rows C2-C14, S10, S14).

use crate::{
    clients::{
        connection::{Connection, Connections, Phase, Resumed, close::Disconnect},
        context::{CoreContext, mode::ServingMode},
        lanes::uplink::Uplink,
        replies::ReplyWriter,
    },
    metrics::mutex::locked,
    runtime::{reply_address::ConnectionId, submission::Submission},
};
use zkfast_config::admin_location;
use zkfast_tree::{Reader, session};
use zkfast_wire::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, SessionId, Xid, Zxid, frame,
    handshake::PASSWORD_BYTES,
};

/// The client's protocol, detected from the first four bytes. In ZooKeeper's protocol they are a length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    ZooKeeper,
    FourLetterCommand([u8; 4]),
    Http,
    Tls,
}

impl Protocol {
    pub(crate) fn of(first: [u8; 4]) -> Self {
        match &first {
            b"GET " | b"POST" | b"HEAD" | b"PUT " | b"OPTI" | b"DELE" | b"PATC" | b"CONN" | b"PRI "
            | b"TRAC" => Self::Http,
            // A TLS record of type handshake, version 3.x.
            [0x16, 0x03, ..] => Self::Tls,
            word if word.iter().all(u8::is_ascii_lowercase) => Self::FourLetterCommand(first),
            _ => Self::ZooKeeper,
        }
    }
}

/// Answers an HTTP request with an explanation and the AdminServer's location, and closes.
pub(crate) fn refuse_http(context: &CoreContext, connection: &mut Connection, bytes: &[u8]) {
    let location = admin_location::header_line(context.registry().admin_server().get(), connection.peer);
    let text = "This is the client port of a ZooKeeper server (zkfast). It does not speak HTTP.\n";
    let out = &mut connection.output.tail;
    out.extend_from_slice(b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n");
    out.extend_from_slice(format!("{location}Content-Length: {}\r\n\r\n{text}", text.len()).as_bytes());
    let reason =
        if admin_location::is_request(bytes) { Disconnect::CommandAnswered } else { Disconnect::Http };
    context.finish(connection, reason);
}

/// The parts of a client core that open or resume a session.
pub(crate) struct SessionOpener<'a> {
    pub(crate) context: &'a CoreContext,
    pub(crate) mode: ServingMode,
    pub(crate) reader: &'a Reader,
    pub(crate) uplink: &'a mut Uplink,
    pub(crate) connections: &'a mut Connections,
    pub(crate) replies: &'a mut ReplyWriter,
}

impl SessionOpener<'_> {
    /// Handles the ConnectRequest at the start of `bytes`. Returns the bytes consumed, 0 if it is incomplete.
    pub(crate) fn read_connect_request(&mut self, connection: &mut Connection, bytes: &[u8]) -> usize {
        // The usual frame limit applies (R1): a password may have any length, and bytes after the read-only flag are ignored
        // (J5).
        let payload = match frame::cut(bytes, self.context.config.frame_bytes_limit) {
            Ok(None) => return 0,
            Ok(Some(payload)) => payload,
            Err(error) => {
                let problem = &format_args!("does not begin as a ZooKeeper client does ({error})");
                self.context.close(connection, Disconnect::UnknownProtocol { problem });
                return bytes.len();
            }
        };
        self.context.counters.packets_received.increment();
        connection.stats.received += 1;
        match ConnectRequest::decode(&mut Decoder::new(payload)) {
            Ok(request) => {
                self.request_session(connection, &request);
                frame::LENGTH_BYTES + payload.len()
            }
            Err(error) => {
                let problem = &format_args!("sent an unreadable ConnectRequest ({error})");
                self.context.close(connection, Disconnect::UnknownProtocol { problem });
                bytes.len()
            }
        }
    }

    fn request_session(&mut self, connection: &mut Connection, request: &ConnectRequest<'_>) {
        if !self.mode.is_serving() {
            return self.context.close(connection, Disconnect::NotServing);
        }
        // C7: the client must find a server that accepts writes.
        if self.mode == ServingMode::ReadOnly && request.read_only != Some(true) {
            return self.context.close(connection, Disconnect::NeedsWrites);
        }
        let timeouts = &self.context.config.timeouts;
        let timeout_ms = request.timeout_ms.clamp(timeouts.session_ms_min, timeouts.session_ms_max);
        // C6: the client has seen a newer zxid than this server, so it must find another server.
        let (seen, newest) = (request.last_zxid_seen, self.newest_zxid());
        let is_ahead = seen > newest;
        if is_ahead {
            if !self.context.config.expires_ahead || !self.is_stranded(request, timeout_ms) {
                return self.context.close(connection, Disconnect::ClientAhead { seen, newest });
            }
            // The client is refused in any case. The pipeline decides whether it is told that its session has
            // expired.
            self.context.counters.connections_rejected.increment();
            log::info!(
                "Checking the session of {}: it has seen zxid {seen}, this server has only seen {newest}.",
                connection.peer
            );
        }
        // R7: a throttled client retries, here or on another server.
        let is_new = request.session == SessionId(0);
        if !self.context.shared.admission.admits(is_new, self.context.clock.now_ms()) {
            return self.context.close(connection, Disconnect::Throttled);
        }
        // The answer shows whether this server is read-only, and only to a client that knows the field (C3).
        let read_only = request.read_only.map(|_| self.mode == ServingMode::ReadOnly);
        connection.enter(Phase::Opening { read_only });
        if is_new {
            self.context.counters.connection_requests.increment();
            return self.uplink.send(Submission::OpenSession { connection: connection.id, timeout_ms });
        }
        self.context.counters.session_renewals.increment();
        connection.resumed = Some(Box::new(Resumed { seen, pings_pass_until_ns: u64::MAX }));
        let Ok(password) = <[u8; PASSWORD_BYTES]>::try_from(request.password) else {
            return self.refuse_session(connection);
        };
        let (connection, session) = (connection.id, request.session);
        self.uplink.send(match is_ahead {
            true => Submission::CheckStranded { connection, session, password },
            false => Submission::ResumeSession { connection, session, password, timeout_ms },
        });
    }

    /// The newest zxid that a client of this server may have seen. The start of an epoch is later than all of
    /// the history before it, and an Apache leader replies with that zxid until its first transaction.
    fn newest_zxid(&self) -> Zxid {
        self.reader.view().max(Zxid::new(self.context.lease().epoch(), 0))
    }

    /// Records the refusal of a client that is ahead. Returns whether the history that the client has seen is
    /// gone, so that the client may be sent "expired". (Deviation: Apache refuses it for ever.)
    fn is_stranded(&self, request: &ConnectRequest<'_>, timeout_ms: i32) -> bool {
        let (session, seen) = (request.session, request.last_zxid_seen);
        let is_standalone = self.context.config.serves_from_start;
        // A standalone server may be a member that has lost its `server.N` lines, while the client's ensemble
        // waits for a quorum.
        let is_from_ensemble = is_standalone && seen.epoch() > self.reader.view().epoch();
        if session == SessionId(0) || is_from_ensemble || self.mode != ServingMode::ReadWrite {
            return false;
        }
        let now_ms = self.context.clock.now_ms();
        let session_ms = u64::from(timeout_ms.unsigned_abs());
        let is_overdue = locked(&self.context.shared.ahead).record(session, seen, session_ms, now_ms);
        // A valid lease is newer than the first refusal, so a server that merely lagged has caught up by now.
        is_overdue && !self.context.lease().is_over(now_ms, timeout_ms)
    }

    /// Refuses to resume a session. The client reports that as an expired session (C10).
    fn refuse_session(&mut self, connection: &mut Connection) {
        // A client that has its ConnectResponse already gets the refusal at its next attempt.
        let Phase::Opening { read_only } = connection.phase() else {
            return self.context.close(connection, Disconnect::UnknownSession);
        };
        self.put_response(connection, &ConnectResponse::refused(read_only));
        self.context.finish(connection, Disconnect::UnknownSession);
    }

    pub(crate) fn refuse_resume(&mut self, id: ConnectionId) {
        let Some(mut connection) = self.connections.borrow(id) else { return };
        self.refuse_session(&mut connection);
        self.replies.put_back(self.connections, connection);
    }

    /// S16: refuses a session with a bare reply header, as Apache's `ReadOnlyRequestProcessor` does.
    pub(crate) fn refuse_read_only(&mut self, id: ConnectionId) {
        let Some(mut connection) = self.connections.borrow(id) else { return };
        if matches!(connection.phase(), Phase::Opening { .. }) {
            self.replies.reply_code(&mut connection, self.reader.view(), Xid(0), ErrorCode::NOT_READ_ONLY);
            self.context.finish(&mut connection, Disconnect::ReadOnlyCreate);
        }
        self.replies.put_back(self.connections, connection);
    }

    /// Binds a new or resumed session and writes the ConnectResponse. Returns false if the connection is closing.
    pub(crate) fn establish(
        &mut self,
        connection: &mut Connection,
        session: SessionId,
        timeout_ms: i32,
    ) -> bool {
        let Phase::Opening { read_only } = connection.phase() else { return false };
        connection.enter(Phase::Serving);
        connection.session = session;
        connection.timeout_ms = timeout_ms;
        self.connections.by_session.insert(session, connection.id);
        let password = session::password(session);
        self.put_response(connection, &ConnectResponse { timeout_ms, session, password, read_only });
        log::debug!("Established session {session} with {}, timeout {timeout_ms} ms.", connection.peer);
        true
    }

    fn put_response(&mut self, connection: &mut Connection, response: &ConnectResponse) {
        self.replies.write_packet(connection, |out| frame::write(out, |out| response.encode(out)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a browser or a TLS client is taken for a frame of a gigabyte, or a real length for a command.
    #[test]
    fn protocols_are_recognised_by_four_bytes() {
        for (first, sender) in [
            (*b"GET ", Protocol::Http),
            (*b"POST", Protocol::Http),
            (*b"PRI ", Protocol::Http),
            ([0x16, 3, 1, 2], Protocol::Tls),
            (*b"ruok", Protocol::FourLetterCommand(*b"ruok")),
            (45i32.to_be_bytes(), Protocol::ZooKeeper),
            (28i32.to_be_bytes(), Protocol::ZooKeeper),
            ([0xff, 0xf4, 0xff, 0xfd], Protocol::ZooKeeper),
        ] {
            assert_eq!(Protocol::of(first), sender, "{first:?}");
        }
    }
}
