//! The command `handover`: the leader lets another server lead. It is zkfast's own, and takes POST only.

use super::{Service, TIMEOUT, backup::Job, content::HandlerResult, guard::HttpCall};
use crate::runtime::{audit::Audited, handover::HandoverError};
use hyper::StatusCode;
use serde::Serialize;
use tokio::sync::oneshot;
use zkfast_host::{installation::known_members, status::cluster};
use zkfast_wire::ServerId;

#[derive(Serialize)]
struct HandoverFields {
    leader_id: i64,
}

/// Responds when this server follows the new leader. A server that is not the leader responds with 409.
pub(crate) async fn answer(call: HttpCall<'_>) -> HandlerResult {
    let job = Job::admit(call, Audited::Handover, None).await?;
    let Some(requests) = &call.service.setup.handover else {
        return Err(job.fail(StatusCode::NOT_IMPLEMENTED, "this server is standalone"));
    };
    let (reply, outcome) = oneshot::channel();
    // The send fails only if the caller has stopped waiting.
    requests.push(Box::new(move |outcome| _ = reply.send(outcome)));
    let Ok(outcome) = tokio::time::timeout(TIMEOUT, outcome).await else {
        let message =
            format!("no successor within {} s, but the handover may still complete", TIMEOUT.as_secs());
        return Err(job.fail(StatusCode::GATEWAY_TIMEOUT, message));
    };
    match outcome.map_err(|_| job.fail(StatusCode::TOO_MANY_REQUESTS, "too many requests at once"))? {
        Ok(leader) => {
            log::info!("Handed over to server {leader}, as {} asked.", job.caller());
            Ok(job.succeed(HandoverFields { leader_id: leader.0 }))
        }
        // No warning: tools ask each server in turn.
        Err(error @ HandoverError::NotLeader(leader)) => {
            let directions = directions(call.service, leader).unwrap_or_default();
            Err(job.refuse(StatusCode::CONFLICT, format!("{error}{directions}")))
        }
        Err(error @ HandoverError::NoLeader) => Err(job.refuse(StatusCode::CONFLICT, error)),
        Err(error) => Err(job.fail(StatusCode::SERVICE_UNAVAILABLE, error)),
    }
}

/// The leader's host, and the command to run there. By default an AdminServer accepts only local callers.
fn directions(service: &Service, leader: ServerId) -> Option<String> {
    let cfg = &service.cfg;
    let members = known_members::at_start(cfg, None);
    let target = cluster::targets_of(cfg, &members).into_iter().find(|target| target.id == leader)?;
    let address =
        target.address.map_or_else(|| format!("{}:CLIENT_PORT", target.host), |address| address.to_string());
    Some(format!(". On {}, run: zkfast handover --server {address}", target.host))
}
