//! The command `handover`: the leader lets another server lead. It is zkfast's own, and takes POST only.

use super::{Service, TIMEOUT, backup::Job, content::Answer, guard::HttpCall};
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

/// Answers when this server serves under its successor. A server that does not lead answers with 409.
pub(crate) async fn answer(call: HttpCall<'_>) -> Answer {
    let job = match Job::admit(call, Audited::Handover, None).await {
        Ok(job) => job,
        Err(answer) => return *answer,
    };
    let Some(requests) = &call.service.setup.handover else {
        return job.fail(StatusCode::NOT_IMPLEMENTED, "this server is standalone".to_owned());
    };
    let (reply, outcome) = oneshot::channel();
    // The send fails only if the caller has stopped waiting.
    requests.push(Box::new(move |outcome| _ = reply.send(outcome)));
    match tokio::time::timeout(TIMEOUT, outcome).await {
        Ok(Ok(Ok(leader))) => {
            log::info!("Handed over to server {leader}, as {} asked.", job.caller());
            job.succeed(HandoverFields { leader_id: leader.0 })
        }
        // No warning: tools ask each server in turn.
        Ok(Ok(Err(error @ HandoverError::NotLeader(leader)))) => job.refuse(
            StatusCode::CONFLICT,
            format!("{error}{}", directions(call.service, leader).unwrap_or_default()),
        ),
        Ok(Ok(Err(error @ HandoverError::NoLeader))) => job.refuse(StatusCode::CONFLICT, error.to_string()),
        Ok(Ok(Err(error))) => job.fail(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        Ok(Err(_)) => job.fail(StatusCode::TOO_MANY_REQUESTS, "too many requests at once".to_owned()),
        Err(_) => job.fail(
            StatusCode::GATEWAY_TIMEOUT,
            format!("no successor within {} s, but the handover may still complete", TIMEOUT.as_secs()),
        ),
    }
}

/// Where the leader is, and the command to run there. By default only its own host reaches its AdminServer.
fn directions(service: &Service, leader: ServerId) -> Option<String> {
    let cfg = service.setup.member.as_ref()?;
    let members = known_members::at_start(cfg, None);
    let target = cluster::targets_of(cfg, &members).into_iter().find(|target| target.id == leader)?;
    let address =
        target.address.map_or_else(|| format!("{}:CLIENT_PORT", target.host), |address| address.to_string());
    Some(format!(". On {}, run: zkfast handover --server {address}", target.host))
}
