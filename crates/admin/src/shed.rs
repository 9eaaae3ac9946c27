//! Apache's command `shed_connections` (`Commands.ShedConnectionsCommand`): closes a share of this server's client connections, so
//! that the clients spread over the ensemble. Their sessions stay.

use super::{
    TIMEOUT,
    backup::{Job, detach},
    content::HandlerResult,
    guard::HttpCall,
};
use crate::runtime::{audit::Audited, session_scan::OperatorTask};
use http_body_util::{BodyExt, Limited};
use hyper::{StatusCode, body::Incoming};
use serde::Serialize;
use serde_json::Value;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// The command's name, then its alias.
pub(crate) const NAMES: [&str; 2] = [Audited::ShedConnections.name(), "shed"];

const BODY_BYTES_MAX: usize = 4096;

#[derive(Serialize)]
struct ShedFields {
    connections_shed: usize,
    percentage_requested: u8,
}

/// `POST /commands/shed_connections` with the body `{"percentage": 25}`.
pub(crate) async fn answer(call: HttpCall<'_>, body: Incoming) -> HandlerResult {
    let job = Job::admit(call, Audited::ShedConnections, None).await?;
    let percentage = match tokio::time::timeout(TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => parse_percentage(&body.to_bytes()),
        Ok(Err(error)) => Err(unreadable(error)),
        Err(error) => Err(unreadable(error)),
    };
    let percentage = percentage.map_err(|message| job.fail(StatusCode::BAD_REQUEST, message))?;
    let service = Arc::clone(call.service);
    detach(NAMES[0], async move {
        let count = Arc::new(AtomicUsize::new(0));
        let shed = service.run_task(OperatorTask::Shed { percentage, count: Arc::clone(&count) }).await;
        shed.map_err(|message| job.fail(StatusCode::SERVICE_UNAVAILABLE, message))?;
        let count = count.load(Relaxed);
        log::info!("Shed {count} connections ({percentage}%), as {} asked.", job.caller());
        Ok(job.succeed(ShedFields { connections_shed: count, percentage_requested: percentage }))
    })
    .await
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("Invalid JSON or failed to read request body: {error}")
}

/// The messages are Apache's. Like Apache, this accepts a number in quotes and drops a fraction. Apache takes any other text for 0.
fn parse_percentage(body: &[u8]) -> Result<u8, String> {
    let fields =
        if body.is_empty() { Value::Null } else { serde_json::from_slice(body).map_err(unreadable)? };
    let value = fields.get("percentage").ok_or("Missing required field: percentage")?;
    let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok()).map(f64::trunc);
    let number = number.filter(|number| (0.0..=100.0).contains(number));
    Ok(number.ok_or("Percentage must be between 0 and 100")? as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentage_is_a_number_from_0_to_100() {
        let parse = |value: &str| parse_percentage(format!("{{\"percentage\": {value}}}").as_bytes());
        assert_eq!(["0", "100", "25.9", "\"7\""].map(parse), [Ok(0), Ok(100), Ok(25), Ok(7)]);
        for value in ["-1", "101", "356", "1e99", "\"half\"", "\"NaN\"", "null"] {
            assert_eq!(parse(value), Err("Percentage must be between 0 and 100".to_owned()), "{value}");
        }
        assert!(parse("").is_err_and(|message| message.starts_with("Invalid JSON")));
        for body in ["", "{}", "[25]"] {
            assert_eq!(
                parse_percentage(body.as_bytes()),
                Err("Missing required field: percentage".to_owned())
            );
        }
    }
}
