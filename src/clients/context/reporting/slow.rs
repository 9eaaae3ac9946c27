//! Logs requests slower than `request.warningthresholdms`, and records the stage latencies of sampled writes.
//!
//! A fast request costs one comparison. Each core logs at most one line per second, but counts every slow request.

use super::log_throttle::LogThrottle;
use crate::{
    clients::{connection::Connection, context::CoreContext, flow::wait::Wait},
    metrics::counters::STAGES,
    runtime::{
        delivery::Step,
        stage_times::{Milestone, StageTimes},
    },
};
use zkfast_wire::{Decoder, OpCode, Zxid};

const PATH_CHARS_MAX: usize = 256;

/// Where each of the [`STAGES`] ends; the last one ends with the answer.
const STAGE_ENDS: [Milestone; STAGES.len() - 1] = [
    Milestone::Taken,
    Milestone::Ordered,
    Milestone::Proposed,
    Milestone::Durable,
    Milestone::Committed,
    Milestone::Applied,
];

/// Records the stage latencies of a sampled write. Timestamps are whole milliseconds, so a stage of 0.1 ms counts as 1 ms
/// for 10 % of the writes, and the mean is still accurate.
#[cold]
pub(crate) fn count_stages(context: &CoreContext, read_at_ns: u64, step: Option<&Step>) {
    let (Some(stage_times), Some(step)) = (&context.config.reporting.stage_times, step) else { return };
    // The pipeline's timestamps may be newer than the cached clock.
    let now_ns = context.config.clock.now_ns();
    let latency_ms = (now_ns / 1_000_000).saturating_sub(read_at_ns / 1_000_000);
    let stages = stages_ms(stage_times, step.zxid, latency_ms, now_ns / 1_000_000 + 1);
    for (stage, ms) in context.counters.stages.iter().zip(stages) {
        ms.into_iter().for_each(|ms| stage.record(ms));
    }
}

/// Logs a slow write. `step` is its transaction, if that has just been answered.
#[cold]
pub(crate) fn log_write(
    context: &CoreContext,
    throttle: &mut LogThrottle,
    connection: &Connection,
    op: OpCode,
    latency_ns: u64,
    step: Option<&Step>,
) {
    let path = step.and_then(|step| step.changes.iter().next()).map(|change| path_text(&change.path));
    let explanation = match step {
        Some(step) => context.config.reporting.stage_times.as_ref().map_or_else(String::new, |stage_times| {
            stages_text(stage_times, step.zxid, latency_ns / 1_000_000, context.clock.now_ms())
        }),
        None => "it waited for an earlier request of its session".to_owned(),
    };
    log_slow(context, throttle, connection, op, &path.unwrap_or_default(), latency_ns, &explanation);
}

#[cold]
pub(crate) fn log_read(
    context: &CoreContext,
    throttle: &mut LogThrottle,
    connection: &Connection,
    op: OpCode,
    latency_ns: u64,
    body: &[u8],
) {
    let reason = connection.hold.main_reason();
    let cause = reason.map_or("an earlier write or sync of its session, or for this core", Wait::text);
    let explanation = format!("it waited for {cause}");
    log_slow(context, throttle, connection, op, &path_text_of(body), latency_ns, &explanation);
}

/// Logs a request if it has waited long in its connection's input. That time is no part of its latency.
#[inline(never)]
pub(crate) fn log_input_wait(
    context: &CoreContext,
    throttle: &mut LogThrottle,
    connection: &Connection,
    op: Option<OpCode>,
    body: &[u8],
) {
    let Some((reason, waited_ns)) = connection.hold.input_wait(context.clock.now_ns()) else { return };
    if waited_ns >= context.config.reporting.slow_request_ns {
        // ClickHouse Keeper's operations have no `OpCode` of their own.
        let op = op.unwrap_or(OpCode::Multi);
        let explanation = format!("before it could start, it waited for {}", reason.text());
        log_slow(context, throttle, connection, op, &path_text_of(body), waited_ns, &explanation);
    }
}

/// ` of "/path"` for a log line. The quotes keep a line break in the path from starting a line of its own.
fn path_text(path: &str) -> String {
    format!(" of {:?}", path.chars().take(PATH_CHARS_MAX).collect::<String>())
}

/// [`path_text`] for the path with which a request's body begins. Empty if it has none.
pub(crate) fn path_text_of(body: &[u8]) -> String {
    let path = Decoder::new(body).text("path").ok().filter(|path| path.starts_with('/'));
    path.map_or_else(String::new, |path| path_text(&path))
}

fn log_slow(
    context: &CoreContext,
    throttle: &mut LogThrottle,
    connection: &Connection,
    op: OpCode,
    path: &str,
    latency_ns: u64,
    explanation: &str,
) {
    context.counters.slow_requests.increment();
    let Some(suppressed) = throttle.allow(context.clock.now_ms()) else { return };
    let others = if suppressed > 0 {
        format!(" ({suppressed} others were as slow since the last such line)")
    } else {
        String::new()
    };
    log::warn!(
        "slow request: {op:?}{path} by {} took {} ms: {explanation}{others}",
        connection.name(),
        latency_ns / 1_000_000
    );
}

/// The time of each stage, such as `queue 2, prepare 0, disk 1203, quorum 4, apply 0, reply 1 ms`.
fn stages_text(stage_times: &StageTimes, zxid: Zxid, latency_ms: u64, now_ms: u64) -> String {
    let stages = STAGES.iter().zip(stages_ms(stage_times, zxid, latency_ms, now_ms));
    stages.filter_map(|(name, ms)| Some(format!("{name} {}", ms?))).collect::<Vec<_>>().join(", ") + " ms"
}

/// How long a transaction waited for each of the [`STAGES`] that it is known to have gone through.
fn stages_ms(
    stage_times: &StageTimes,
    zxid: Zxid,
    latency_ms: u64,
    now_ms: u64,
) -> [Option<u64>; STAGES.len()] {
    // The time since the previous milestone.
    let mut age_ms = latency_ms;
    let committed_ms = stage_times.age_ms(Milestone::Committed, zxid, now_ms);
    let mut stages = [None; STAGES.len()];
    for (milestone, stage) in STAGE_ENDS.into_iter().zip(&mut stages) {
        let Some(mut next_ms) = stage_times.age_ms(milestone, zxid, now_ms) else { continue };
        // If a quorum committed before the local flush, the request did not wait for this disk.
        if milestone == Milestone::Durable {
            next_ms = next_ms.max(committed_ms.unwrap_or(0));
        }
        let next_ms = next_ms.min(age_ms);
        *stage = Some(age_ms - next_ms);
        age_ms = next_ms;
    }
    stages[STAGE_ENDS.len()] = Some(age_ms);
    stages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::stage_times::Milestone::{Applied, Committed, Durable, Ordered, Proposed, Taken};

    #[test]
    fn latency_is_split_into_stages() {
        const NOW_MS: u64 = 10_000;
        // Milestones with how long ago they were.
        let check = |latency_ms, milestones: &[(Milestone, u64)], expected| {
            let stage_times = StageTimes::default();
            for (milestone, age_ms) in milestones {
                stage_times.note(*milestone, Zxid(7), NOW_MS - age_ms);
            }
            assert_eq!(stages_text(&stage_times, Zxid(7), latency_ms, NOW_MS), expected);
        };
        let all = [(Taken, 90), (Ordered, 89), (Durable, 40), (Committed, 10), (Applied, 9)];
        check(100, &all, "queue 10, prepare 1, disk 49, quorum 30, apply 1, reply 9 ms");
        // A follower, whose disk was slower than a quorum of the others.
        check(
            100,
            &[(Proposed, 80), (Durable, 2), (Committed, 50), (Applied, 50)],
            "leader 20, disk 30, quorum 0, apply 0, reply 50 ms",
        );
        // Nothing is known any more.
        check(100, &[], "reply 100 ms");
    }
}
