//! The command `close_session`: ends a client's session, and so deletes its ephemerals. It is zkfast's own.
//!
//! The server resumes the session over a socket pair and closes it, as the session's client could. So any
//! member can do it under any leader, Apache's too, and the pipeline needs no second way to end a session.

use super::{
    TIMEOUT,
    backup::{Job, detach},
    content::HandlerResult,
    edit,
    guard::HttpCall,
};
use crate::runtime::{
    audit::Audited,
    session_scan::{OperatorTask, SessionReservation},
};
use hyper::StatusCode;
use serde::Serialize;
use std::{
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    sync::Arc,
    time::{Duration, Instant},
};
use zkfast_host::admin::{routes::CLOSE_SESSION, session_list::parse_session};
use zkfast_wire::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, ReplyHeader, Request, SessionId, Xid, Zxid, frame,
};

/// The pause before another attempt. An attempt fails if the leader changes, or another operator is closing the session.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The longest reply that is read. Both replies have under 50 bytes.
const REPLY_BYTES_MAX: u64 = 256;

/// How an attempt ended.
enum CloseAttempt {
    /// The session does not exist.
    Unknown,
    /// The session was resumed, and the close has no reply.
    Unanswered,
    /// The reply to the close.
    Replied(ErrorCode),
}

#[derive(Serialize)]
struct CloseFields {
    session: String,
}

/// `POST /commands/close_session?session=0x100000a`. Answers when the close is committed, and applied on this server.
pub(crate) async fn answer(call: HttpCall<'_>) -> HandlerResult {
    let HttpCall { service, caller, query, .. } = call;
    let session = parse_session(query.get("session").unwrap_or_default());
    let job = Job::admit(call, Audited::CloseSession, session.as_ref().ok().copied()).await?;
    let session = session
        .map_err(|message| job.fail(StatusCode::BAD_REQUEST, format!("the parameter session: {message}")))?;
    let (service, peer) = (Arc::clone(service), caller.peer);
    detach(CLOSE_SESSION, async move {
        let password = fastrand::u128(..).to_le_bytes();
        let reservation = Arc::new(SessionReservation { session, password });
        let reserved = service.run_task(OperatorTask::Reserve(Arc::downgrade(&reservation))).await;
        reserved.map_err(|message| job.fail(StatusCode::SERVICE_UNAVAILABLE, message))?;
        let (deadline, mut was_sent) = (Instant::now() + TIMEOUT, false);
        while Instant::now() < deadline {
            let socket = edit::connect(&service.setup.inquire, peer, None, true);
            let attempt = tokio::task::spawn_blocking(move || resume_and_close(socket?, session, password)).await;
            // If an earlier attempt has sent the close, an unknown session means that it has succeeded.
            match (attempt.ok().and_then(Result::ok), was_sent) {
                (Some(CloseAttempt::Replied(ErrorCode::OK)), _) | (Some(CloseAttempt::Unknown), true) => {
                    log::info!("Closed session {session} and deleted its ephemerals, as {} asked.", job.caller());
                    return Ok(job.succeed(CloseFields { session: session.to_string() }));
                }
                (Some(CloseAttempt::Replied(code)), _) => {
                    let message = format!("the leader refused to close session {session}: {}", code.name());
                    return Err(job.fail(StatusCode::SERVICE_UNAVAILABLE, message));
                }
                // No warning: the command line asks each member in turn, because only one has a local session.
                (Some(CloseAttempt::Unknown), false) => {
                    return Err(job.refuse(StatusCode::NOT_FOUND, format!("there is no session {session}")));
                }
                (Some(CloseAttempt::Unanswered), _) => was_sent = true,
                (None, _) => {}
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
        let message = format!(
            "the close of session {session} was not confirmed within {} s, but may still complete. Check that this server has a \
             leader",
            TIMEOUT.as_secs()
        );
        Err(job.fail(StatusCode::GATEWAY_TIMEOUT, message))
    })
    .await
}

/// Sends the handshake that resumes the session together with the close request, and reads both replies.
fn resume_and_close(
    mut socket: UnixStream,
    session: SessionId,
    password: [u8; 16],
) -> io::Result<CloseAttempt> {
    let resume = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: edit::SESSION_MS,
        session,
        password: &password,
        read_only: Some(true),
    };
    let mut requests = Vec::new();
    frame::write(&mut requests, |out| resume.encode(out));
    Request::CloseSession.write(Xid(1), &mut requests);
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.write_all(&requests)?;
    // The server closes the connection after its last reply. After an error, the replies that have arrived still count.
    let mut replies = Vec::new();
    let _ = socket.take(REPLY_BYTES_MAX).read_to_end(&mut replies);
    let resumed = frame::cut(&replies, replies.len()).ok().flatten().ok_or(io::ErrorKind::UnexpectedEof)?;
    if ConnectResponse::decode(&mut Decoder::new(resumed)).map_err(io::Error::other)?.session != session {
        return Ok(CloseAttempt::Unknown);
    }
    let closed = frame::cut(&replies[frame::LENGTH_BYTES + resumed.len()..], replies.len()).ok().flatten();
    let header = closed.and_then(|reply| ReplyHeader::decode(&mut Decoder::new(reply)).ok());
    Ok(header.map_or(CloseAttempt::Unanswered, |header| CloseAttempt::Replied(header.err)))
}
