//! Changes of the tree from the console, with `admin.console.writable=true`.
//!
//! Each change is made by a short session over a socket pair, with the caller's identities. So ACLs, quotas,
//! the audit log and the ensemble treat it like any client's write, and there is no second way into the tree.

pub(crate) mod parked;
mod subtree;

use super::{
    Inquire, Service, TIMEOUT,
    commands::NOT_SERVING,
    content::{Answer, json},
    guard::{Denial, HttpCall, PROOF_OF_ORIGIN},
    reply::success,
    tree::permit_for_value,
};
use crate::runtime::inquiry::{Inquiry, LocalConnection};
use base64::{Engine, prelude::BASE64_STANDARD};
use http_body_util::{BodyExt, Limited};
use hyper::{
    StatusCode,
    body::{Body, Incoming},
};
use serde_json::Value;
use std::{io, net::SocketAddr, os::unix::net::UnixStream, sync::Arc, time::Duration};
use zkfast_client::{Client, ClientOptions, CreateMode, SessionOptions};
use zkfast_host::admin::local_login;
use zkfast_wire::{
    Acl, ErrorCode, Id, OpCode, Perms, Request,
    request::{PathVersion, SetAclRequest, SetDataRequest},
};

/// The time for receiving a value. The page waits for 30 s.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(20);
/// The xid and the operation, which count towards `jute.maxbuffer`.
const REQUEST_HEADER_BYTES: usize = 8;
/// The timeout of a session over a socket pair. It ends the session if the close request is lost.
pub(crate) const SESSION_MS: i32 = 10_000;

const OUTCOME_UNKNOWN: Denial =
    (StatusCode::SERVICE_UNAVAILABLE, "The server has not answered. Check whether the change was made.");
const NO_PARENT: Denial = (StatusCode::NOT_FOUND, "The parent of this node does not exist.");
const TOO_LARGE: Denial =
    (StatusCode::PAYLOAD_TOO_LARGE, "The value and its path are larger than jute.maxbuffer allows.");
const UNKNOWN_ACTION: Denial =
    (StatusCode::BAD_REQUEST, "Say do=create, or do=set, do=delete or do=acl with the node's version.");
const LOCKS_OUT: Denial = (
    StatusCode::PRECONDITION_REQUIRED,
    "This ACL does not give you the admin permission: you could not change it again.",
);

/// `POST /console/tree?path=/a&do=create|set|delete|acl&version=N`, with the data, or the ACL as JSON, as its body.
/// With `null=true`, the data is null instead.
pub(crate) async fn answer(call: HttpCall<'_>, body: Incoming) -> Result<Answer, Denial> {
    if call.query.get("do") == Some("deleteall") {
        return Ok(subtree::answer(call).await);
    }
    let HttpCall { service, query, .. } = call;
    let identities = editor_identities(call)?;
    let bytes_max = service.request_bytes_max();
    let length = body.size_hint().exact().map_or(bytes_max, |length| length as usize);
    let _permit = permit_for_value(service, length).await?;
    let received = tokio::time::timeout(UPLOAD_TIMEOUT, Limited::new(body, bytes_max).collect()).await;
    let received = received.map_err(|_| (StatusCode::REQUEST_TIMEOUT, "The upload took more than 20 s."))?;
    let bytes = received.map_err(|_| TOO_LARGE)?.to_bytes();
    let path = query.get("path").unwrap_or_default();
    let data = (query.get("null") != Some("true")).then_some(&bytes[..]);
    let change = match (query.get("do"), query.get("version").and_then(|text| text.parse().ok())) {
        (Some("create"), _) => CreateMode::Persistent.request(path, data, &parent_acl(service, path).await?),
        (Some("set"), Some(version)) => Request::SetData(SetDataRequest { path: path.into(), data, version }),
        (Some("delete"), Some(version)) => Request::Delete(PathVersion { path: path.into(), version }),
        (Some("acl"), Some(version)) => {
            let acl = parse_acl(&bytes)?;
            // The user must confirm an ACL that would lock them out, unless the server ignores ACLs.
            if query.get("force") != Some("true")
                && !service.cfg.access.skip_acl
                && locks_out(&acl, &identities)
            {
                return Err(LOCKS_OUT);
            }
            Request::SetAcl(SetAclRequest { path: path.into(), acl: Some(acl), version })
        }
        _ => return Err(UNKNOWN_ACTION),
    };
    let (digest, op, mut body) = (call.digest_login().map(Vec::from), change.op(), Vec::new());
    change.encode(&mut body);
    if REQUEST_HEADER_BYTES + body.len() > bytes_max {
        return Err(TOO_LARGE);
    }
    let socket = connect_as(call)?;
    let code = tokio::task::spawn_blocking(move || exchange(socket, digest.as_deref(), op, &body)).await;
    code_to_result(code.ok().flatten().ok_or(OUTCOME_UNKNOWN)?)?;
    Ok(json(StatusCode::OK, &success("edit")))
}

/// The caller's identities, if it may use the console for changes.
fn editor_identities(call: HttpCall<'_>) -> Result<Vec<Id<'static>>, Denial> {
    if !call.service.cfg.admin.is_writable {
        return Err((
            StatusCode::FORBIDDEN,
            "The console only reads, unless zoo.cfg has admin.console.writable=true.",
        ));
    }
    if !call.headers.contains_key(PROOF_OF_ORIGIN) {
        return Err((StatusCode::FORBIDDEN, "A change needs the header X-Console."));
    }
    call.client_identities()
}

/// A new node gets the ACL of its parent: an open one would be a hole in a protected tree.
async fn parent_acl(service: &Service, path: &str) -> Result<Vec<Acl<'static>>, Denial> {
    let reader = service.reader().await.map_err(|_| (StatusCode::SERVICE_UNAVAILABLE, NOT_SERVING))?;
    let parent = path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty());
    Ok(reader.node(parent.unwrap_or("/")).ok_or(NO_PARENT)?.acl().to_vec())
}

/// A connection with the caller's address and certificate, and its local login, which no client port accepts.
fn connect_as(call: HttpCall<'_>) -> Result<UnixStream, Denial> {
    let HttpCall { service, caller, .. } = call;
    let is_operator = call.identities()?.iter().any(|id| id.scheme == local_login::SCHEME);
    connect(&service.setup.inquire, caller.peer, caller.subject.clone(), is_operator)
        .map_err(|_| OUTCOME_UNKNOWN)
}

/// Passes one end of a socket pair to a client core, and returns the other. It is closed if no core accepts
/// it.
pub(crate) fn connect(
    inquire: &Inquire,
    peer: SocketAddr,
    subject: Option<String>,
    is_operator: bool,
) -> io::Result<UnixStream> {
    let (own, other) = UnixStream::pair()?;
    other.set_nonblocking(true)?;
    let local = LocalConnection { socket: other.into(), peer, subject, is_operator };
    inquire(&Inquiry::Connection(Arc::new(local)));
    Ok(own)
}

/// Reads `[{"scheme": "ip", "id": "10.0.0.1", "perms": 31}]`.
fn parse_acl(body: &[u8]) -> Result<Vec<Acl<'static>>, Denial> {
    let entry = |entry: &Value| {
        let perms = entry["perms"].as_i64().filter(|perms| (0..=i64::from(Perms::ALL.0)).contains(perms))?;
        Some(Acl {
            perms: Perms(perms as _),
            id: Id::new(entry["scheme"].as_str()?, entry["id"].as_str()?).into_owned(),
        })
    };
    let list = serde_json::from_slice::<Value>(body).ok();
    let acl: Option<Vec<_>> = list.and_then(|list| list.as_array()?.iter().map(entry).collect());
    let acl = acl.filter(|acl| !acl.is_empty()).ok_or((
        StatusCode::BAD_REQUEST,
        "An ACL needs one entry at least, each with scheme, id and perms.",
    ))?;
    // Catch a password in place of its hash. The server would store it readably, and no login would match it.
    let is_hashed = |id: &str| {
        id.split_once(':')
            .is_some_and(|(_, hash)| BASE64_STANDARD.decode(hash).is_ok_and(|hash| hash.len() >= 16))
    };
    if acl.iter().any(|entry| entry.id.scheme == "digest" && !is_hashed(&entry.id.id)) {
        return Err((
            StatusCode::BAD_REQUEST,
            "The id of a digest entry is user:hash, not the password. Log in as that user and choose the scheme auth.",
        ));
    }
    Ok(acl)
}

/// Whether a caller with these identities could not change `acl` again. An `auth` entry stands for the caller.
fn locks_out(acl: &[Acl<'_>], identities: &[Id<'_>]) -> bool {
    !zkfast_tree::acl::allowed(acl, Perms::ADMIN, identities)
        && !acl.iter().any(|entry| entry.id.scheme == "auth" && entry.perms.any(Perms::ADMIN))
}

/// A session with the caller's login; `None` if the server does not grant one.
fn open_session(socket: UnixStream, digest: Option<&[u8]>) -> Option<Client> {
    let session = SessionOptions {
        timeout_ms: SESSION_MS,
        connect_timeout: TIMEOUT,
        reply_timeout: Some(TIMEOUT),
        ..SessionOptions::default()
    };
    let mut client = Client::over(socket, "", ClientOptions { session, ..ClientOptions::default() }).ok()?;
    if digest.is_some() {
        client.add_auth("digest", digest).ok()?;
    }
    Some(client)
}

/// Sends one encoded request in a new session. Returns the code of the reply, or `None` if none arrives.
fn exchange(socket: UnixStream, digest: Option<&[u8]>, op: OpCode, body: &[u8]) -> Option<ErrorCode> {
    let mut client = open_session(socket, digest)?;
    let pending = client.submit_raw(op, |out| out.extend_from_slice(body));
    let reply = client.wait(pending);
    client.close();
    reply.ok().map(|reply| reply.code)
}

fn code_to_result(code: ErrorCode) -> Result<(), Denial> {
    Err(match code {
        ErrorCode::OK => return Ok(()),
        ErrorCode::NO_NODE => (StatusCode::NOT_FOUND, "There is no such node."),
        ErrorCode::NO_AUTH => (StatusCode::FORBIDDEN, "The ACL does not let you do this. Log in, perhaps."),
        ErrorCode::BAD_ARGUMENTS => (StatusCode::BAD_REQUEST, "That is no path that can be changed."),
        ErrorCode::INVALID_ACL => (
            StatusCode::BAD_REQUEST,
            "The server refuses this ACL: an id does not fit its scheme, or the scheme is auth and you are not logged in.",
        ),
        ErrorCode::BAD_VERSION => (StatusCode::CONFLICT, "Another client has changed the node meanwhile."),
        ErrorCode::NODE_EXISTS => (StatusCode::CONFLICT, "There is such a node already."),
        ErrorCode::NOT_EMPTY => (StatusCode::CONFLICT, "The node has children. Delete them first."),
        other => (StatusCode::CONFLICT, other.name()),
    })
}
