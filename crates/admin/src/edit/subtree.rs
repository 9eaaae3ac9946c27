//! Deletes a subtree, children before their parents, in small multis of the caller's session.
//!
//! One request works for about 2 s, and the page repeats it. The server deletes nothing in between, so the
//! deletion ends when the page is closed. It deletes only znodes that existed at the count that the user
//! has confirmed, so it also ends beside a client that keeps creating znodes.
//!
//! The requests share one session, so that the history shows one deletion with one undo command. If that
//! session is lost, the page sends the earlier sessions in the parameter `earlier`, and the undo command
//! names them all. It does the same after an unfinished deletion of the same znodes, because either undo
//! command alone would restore only a part.
//!
//! Each round finds a few znodes with a new reader, and drops the reader before it deletes them: a reader
//! would keep the deleted znodes in memory.

use super::{
    OUTCOME_UNKNOWN, code_to_result, connect_as, editor_identities, open_session, parked::DeletionKey,
};
use crate::{
    content::{Answer, HttpError, json},
    guard::HttpCall,
    query::{Query, parse_zxid},
    reply::{refusal, success},
    tree::{ReadAccess, Visitor, history::client_address, visitor},
};
use hyper::StatusCode;
use serde::Serialize;
use std::{
    ops::ControlFlow,
    thread,
    time::{Duration, Instant},
};
use zkfast_client::{Client, DeleteBatches, DeleteTarget, path};
use zkfast_history::{
    selection::session_range,
    undo_command::{BulkDeletion, settled_zxid},
};
use zkfast_tree::path::ZOOKEEPER;
use zkfast_wire::{ErrorCode, SessionId, Zxid};

/// No multi begins after this time, except the first. The page waits for 30 s.
const REQUEST_TIME: Duration = Duration::from_secs(2);
/// The znodes of one round, and the bytes of their paths.
const ROUND_ZNODES: usize = 1024;
const ROUND_BYTES: usize = 256 << 10;
/// Deletes in one multi, as in `find -delete`. Other clients wait for a whole multi.
const MULTI_ZNODES: usize = 64;
/// Requests from 16 KiB wait while the memory pool is empty.
const MULTI_BYTES: usize = 15 << 10;
/// The longest pause after a multi.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A znode to delete.
struct Target {
    path: String,
    data_bytes: usize,
}

impl DeleteTarget for Target {
    fn path(&self) -> &str {
        &self.path
    }
}

/// The znodes that one request has deleted.
#[derive(Clone, Copy, Default, Serialize)]
struct Deleted {
    deleted_znodes: u64,
    deleted_bytes: u64,
}

/// The result of a request, which is reported after a failure too.
#[derive(Default)]
struct Report {
    deleted: Deleted,
    /// The deletes of this request and of the earlier ones.
    undo: Option<BulkDeletion>,
}

/// The state of the subtree after a request.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Remains {
    Nothing,
    /// Only znodes that were created after the confirmation, and their ancestors.
    Newer,
    /// The request must be repeated.
    More,
}

/// The `SubtreeDeletion` of `replies.d.ts`.
#[derive(Serialize)]
struct DeletionReply {
    #[serde(skip_serializing_if = "Option::is_none")]
    undo: Option<String>,
    /// `ZXID:SESSION:...`: the zxid before the first request, and the sessions so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    earlier: Option<String>,
    #[serde(flatten)]
    deleted: Deleted,
    remains: Option<Remains>,
}

/// `POST /console/tree?path=/a&do=deleteall&through=0x1f`, where `through` is the `counted_at` of the sizes
/// that the user has confirmed. A repeated request adds the `earlier` of the last reply; several are joined
/// by commas. If they deleted more than `path`, `undo_root` names their top. A refusal also reports what was
/// deleted.
pub(super) async fn answer(call: HttpCall<'_>) -> Answer {
    let mut report = Report::default();
    let (status, reply, remains) = match delete(call, &mut report).await {
        Ok(remains) => (StatusCode::OK, success("edit"), Some(remains)),
        Err(HttpError(status, message)) => (status, refusal("edit", message), None),
    };
    let (dirs, undo) = (&call.service.setup.dirs, report.undo.as_ref());
    let fields = DeletionReply {
        undo: undo.map(|undo| undo.command_on_server(dirs, client_address(call.service))),
        earlier: undo.map(|undo| {
            let sessions = Vec::from_iter(undo.sessions.iter().map(ToString::to_string));
            format!("{}:{}", undo.before, sessions.join(":"))
        }),
        deleted: report.deleted,
        remains,
    };
    json(status, &reply.append(fields))
}

/// The zxid before the first request, and the sessions so far.
fn earlier_requests(query: &Query, now: Zxid) -> Option<(Zxid, Vec<SessionId>)> {
    let (mut before, mut sessions) = (now, Vec::new());
    for earlier in query.get("earlier")?.split(',') {
        let mut parts = earlier.split(':');
        before = before.min(parse_zxid(parts.next()?)?);
        for session in parts {
            sessions.push(*session_range(session).ok()?.start());
        }
    }
    Some((before, sessions))
}

/// The session of the previous request if it still works, or else a new one; and its [`settled_zxid`].
async fn session(call: HttpCall<'_>, key: &DeletionKey) -> Result<(Client, Zxid), HttpError> {
    let settled = |mut client: Client| settled_zxid(&mut client, "/").ok().map(|zxid| (client, zxid));
    if let Some(client) = call.service.parked_sessions.take(key)
        && let Some(resumed) = blocking(move || settled(client)).await?
    {
        return Ok(resumed);
    }
    let (socket, digest) = (connect_as(call)?, call.digest_login().map(Vec::from));
    let opened = blocking(move || open_session(socket, digest.as_deref()).and_then(settled)).await?;
    Ok(opened.ok_or(OUTCOME_UNKNOWN)?)
}

async fn delete(call: HttpCall<'_>, report: &mut Report) -> Result<Remains, HttpError> {
    let HttpCall { service, query, .. } = call;
    let identities = editor_identities(call)?;
    let (top, through) = query.path_and_through(None)?;
    if top == "/" || path::relative(ZOOKEEPER, top).is_some() {
        let message = "The console does not delete / or the znodes of /zookeeper.";
        return Err((StatusCode::BAD_REQUEST, message).into());
    }
    let key = DeletionKey { identities, top: top.to_owned(), through };
    let (client, now) = session(call, &key).await?;
    let (before, mut sessions) = earlier_requests(query, now).unwrap_or((now, Vec::new()));
    let root =
        query.get("undo_root").filter(|root| root.starts_with('/') && path::relative(root, top).is_some());
    let root = root.unwrap_or(top).to_owned();
    let own = client.granted().session;
    sessions.extend((!sessions.contains(&own)).then_some(own));
    let undo = report.undo.insert(BulkDeletion { root, sessions, before, after: None });
    let mut deletion = Deletion {
        client,
        top: top.to_owned(),
        through,
        batches: DeleteBatches {
            nodes_max: MULTI_ZNODES,
            bytes_max: MULTI_BYTES.min(service.request_bytes_max()),
            // The server is on this host, and a pause follows each multi.
            in_flight: 1,
            splits_on: is_race,
        },
        until: Instant::now() + REQUEST_TIME,
        deleted: Deleted::default(),
    };
    let outcome = loop {
        let visitor = match visitor(call).await {
            Ok(visitor) => visitor,
            Err(failure) => break Err(failure),
        };
        let outcome;
        (outcome, deletion) = blocking(move || (deletion.round(visitor), deletion)).await?;
        report.deleted = deletion.deleted;
        if !matches!(outcome, Ok(Remains::More)) || Instant::now() >= deletion.until {
            break outcome;
        }
    };
    let mut client = deletion.client;
    if let Ok(Remains::More) = outcome {
        // The undo command gets no last zxid, so it also covers a later request whose reply is lost.
        service.parked_sessions.park(key, client);
    } else {
        let close = move || {
            let after = settled_zxid(&mut client, "/").ok();
            client.close();
            after
        };
        undo.after = blocking(close).await?;
    }
    outcome
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, HttpError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| HttpError::from(OUTCOME_UNKNOWN))
}

/// One request in progress.
struct Deletion {
    client: Client,
    top: String,
    /// Znodes that were created after this zxid stay.
    through: Zxid,
    batches: DeleteBatches,
    until: Instant,
    deleted: Deleted,
}

impl Deletion {
    fn round(&mut self, mut visitor: Visitor) -> Result<Remains, HttpError> {
        let mut busy_since = Instant::now();
        let targets = self.find_targets(&mut visitor)?;
        if targets.is_empty() {
            return Ok(visitor.reader.node(&self.top).map_or(Remains::Nothing, |_| Remains::Newer));
        }
        drop(visitor);
        let mut rest = &targets[..];
        while !rest.is_empty() {
            self.delete_first(&mut rest)?;
            // Half of the time is left to other clients.
            thread::sleep(busy_since.elapsed().min(PAUSE_MAX));
            busy_since = Instant::now();
            if busy_since >= self.until {
                break;
            }
        }
        Ok(Remains::More)
    }

    /// The first znodes without children, each followed by the ancestors that have no other child.
    fn find_targets(&self, visitor: &mut Visitor) -> Result<Vec<Target>, HttpError> {
        let (mut targets, mut bytes) = (Vec::new(), 0);
        let flow = visitor.walk(&self.top, |node, access| {
            // Like the shell's `deleteall`, the deletion needs the permission to list each znode.
            if access == ReadAccess::Denied {
                let message =
                    format!("The ACL of {} does not let you read it. Log in, perhaps.", node.path());
                return ControlFlow::Break(Some(HttpError(StatusCode::FORBIDDEN, message)));
            }
            let mut next = (node.num_children() == 0 && node.stat().czxid <= self.through).then_some(node);
            while let Some(node) = next {
                targets.push(Target { path: node.path().to_owned(), data_bytes: node.data_bytes() });
                bytes += node.path().len();
                if targets.len() == ROUND_ZNODES || bytes >= ROUND_BYTES {
                    return ControlFlow::Break(None);
                }
                let is_below = node.path().len() > self.top.len();
                next = node.parent().filter(|parent| is_below && parent.num_children() == 1);
            }
            ControlFlow::Continue(())
        });
        flow?.break_value().flatten().map_or(Ok(targets), Err)
    }

    fn delete_first(&mut self, targets: &mut &[Target]) -> Result<(), HttpError> {
        let mut outcome = Ok(());
        for (target, reply) in self.batches.delete_first(&mut self.client, targets) {
            match reply.map_err(|error| error.code()) {
                Ok(()) => {
                    self.deleted.deleted_znodes += 1;
                    self.deleted.deleted_bytes += target.data_bytes as u64;
                }
                Err(Some(code)) if is_race(code) => {}
                Err(Some(code)) => outcome = outcome.and(Err(refused(target, code))),
                Err(None) => return Err(OUTCOME_UNKNOWN.into()),
            }
        }
        outcome
    }
}

/// Whether another client has deleted the znode, or added a child.
fn is_race(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NO_NODE | ErrorCode::NOT_EMPTY)
}

fn refused(target: &Target, code: ErrorCode) -> HttpError {
    let (status, message) = code_to_result(code).err().unwrap_or(OUTCOME_UNKNOWN);
    HttpError(status, format!("Cannot delete {}: {message}", target.path))
}
