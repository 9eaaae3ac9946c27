//! The history of a znode for the console. It reads the logs and names users, so it needs an administrator
//! and is audited like a backup. Values and ACLs are shown only to a visitor who may read them.

use super::access::{Visitor, visitor};
use crate::{
    Service, TIMEOUT,
    backup::Job,
    content::{Answer, HandlerResult, HttpError, body_holding, json_bytes, json_content, json_error},
    guard::HttpCall,
    metrics::four_letter::Word,
    reply::success,
    runtime::{
        audit::{AuditResult, Audited},
        memory,
        read_handle::{ReadHandle, ReadHandleKind},
    },
};
use hyper::StatusCode;
use std::sync::Arc;
use zkfast_config::{ensemble::HostPort, zoo_cfg::is_wildcard};
use zkfast_history::{HistoryVisitor, ZnodeSearch};
use zkfast_wire::{Acl, Perms, Zxid};

/// `/console/history?path=/a&through=0x1f` returns one page of changes, from the zxid `through` backwards.
/// Without `through`, the page begins at the newest change.
pub(crate) async fn answer(call: HttpCall<'_>) -> HandlerResult {
    let job = Job::admit(call, Audited::Snapshot, None).await?;
    if !call.service.cfg.admin.may_snapshot {
        let message = "History is off, like backups, because admin.snapshot.enabled is false.";
        return Err(job.refuse(StatusCode::NOT_IMPLEMENTED, message));
    }
    search(call, &job).await.map_err(|error| json_error("history", error).into())
}

async fn search(call: HttpCall<'_>, job: &Job) -> Result<Answer, HttpError> {
    let HttpCall { service, query, .. } = call;
    let (path, through) = query.path_and_through(Some(Zxid(i64::MAX)))?;
    let permit = tokio::time::timeout(TIMEOUT, Arc::clone(&service.history_permit).acquire_owned()).await;
    let busy = (StatusCode::TOO_MANY_REQUESTS, "Another search is under way. Try again in a moment.");
    let permit = permit.map_err(|_| busy)?;
    let committed = match service.read_handle(ReadHandleKind::CommittedLog).await {
        Ok(ReadHandle::CommittedLog { through, .. }) => through,
        Ok(_) => unreachable!("the log was requested"),
        Err(error) => return Err(HttpError(StatusCode::SERVICE_UNAVAILABLE, error)),
    };
    // The tree is read after `committed`, so the search finds no value that a newer ACL protects.
    let mut visitor = visitor(call).await?;
    visitor.keep_reader_active()?;
    let may_read_today = visitor.may_read_at(path);
    let current_stat = visitor.reader.node(path).map(|node| node.stat());
    // The search may be long, and a reader would keep old versions of the tree in memory.
    let Visitor { reader, rights } = visitor;
    drop(reader);
    let search = ZnodeSearch {
        dirs: service.setup.dirs.clone(),
        path: path.to_owned(),
        through: committed.min(through),
        committed,
        server: client_address(service),
    };
    job.audit(AuditResult::Success);
    // The thread holds the permit, so a caller that disconnects cannot start a second search.
    let searched = tokio::task::spawn_blocking(move || {
        let may_read = |acl: &[Acl<'_>]| rights.allow(acl, Perms::READ);
        let page = search.run(&HistoryVisitor { may_read: &may_read, may_read_today, current_stat });
        let json = page.map(|page| json_bytes(&success("history").prepend(page)));
        memory::give_back();
        json.map(|json| json_content(body_holding(json, permit)))
    });
    let answer = searched.await.unwrap_or_else(|error| Err(error.into()));
    let unreadable = |error| format!("The logs cannot be read: {error}.");
    answer.map_err(|error| HttpError(StatusCode::INTERNAL_SERVER_ERROR, unreadable(error)))
}

/// The address at which a command on this host reaches the server.
pub(crate) fn client_address(service: &Service) -> Option<String> {
    let settings = service.setup.registry.status(Word::Srvr).settings;
    let ports = [settings.client_port, settings.secure_port];
    ports.into_iter().zip([&service.cfg.listen.host, &service.cfg.tls.host]).find_map(|(port, host)| {
        let host = host.clone().filter(|host| !is_wildcard(host)).unwrap_or("localhost".to_owned());
        Some(HostPort { host, port: port.try_into().ok()? }.to_string())
    })
}
