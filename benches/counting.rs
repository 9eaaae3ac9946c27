//! What counting costs a request: `cargo bench --bench counting`.
//!
//! Two servers that differ by less than a percent cannot be told apart on a shared machine. So this does for many requests what a
//! client core does to its counters for one, and nothing else. The fastest of many rounds is the one that nobody disturbed. Set it
//! against the CPU time of an operation that `versus` prints. Not in it: looks at the clock, which the turns need anyway, and
//! cache misses.

use std::{hint::black_box, time::Instant};
use zkfast_runtime::{
    metrics::{CoreCounters, PipelineCounters},
    runtime::stage_times::{Milestone, StageTimes},
};
use zkfast_wire::{OpCode, SessionId, Zxid, jute};

const REQUESTS: u32 = 100_000;
const ROUNDS: usize = 200;
const MILESTONES: [Milestone; 5] =
    [Milestone::Taken, Milestone::Ordered, Milestone::Durable, Milestone::Committed, Milestone::Applied];

/// Nanoseconds of one `request`, which is given a latency.
fn fastest_ns(request: impl Fn(u64)) -> f64 {
    let round = |_| {
        let begun = Instant::now();
        (0..REQUESTS).for_each(|index| request(black_box(u64::from(index % 64) * 100 + 200)));
        begun.elapsed().as_secs_f64() * 1e9 / f64::from(REQUESTS)
    };
    (0..ROUNDS).map(round).fold(f64::MAX, f64::min)
}

fn main() {
    let (core, pipeline, stage_times) =
        (CoreCounters::default(), PipelineCounters::default(), StageTimes::default());
    let (core, pipeline) = black_box((&core, &pipeline));
    for ms in 1..=100 {
        MILESTONES.iter().for_each(|milestone| stage_times.note(*milestone, Zxid(ms), ms.cast_unsigned()));
    }
    let mut body = Vec::new();
    jute::put_text(&mut body, "/loadgen/keys/k000000123");
    let any = |op, latency_ns| {
        core.packets_received.increment();
        if core.request_picker.picks() {
            core.picked.keep(SessionId(1), ([127, 0, 0, 1], 1).into(), Some(op), &body);
        }
        core.packets_sent.increment();
        core.response_bytes.note(black_box(188));
        core.latencies.record(black_box(op), latency_ns);
    };
    let write = |latency_ns| {
        core.outstanding.increment();
        pipeline.appended.increment();
        pipeline.record_bytes.note(black_box(180));
        pipeline.committed.increment();
        core.outstanding.decrement();
        any(OpCode::SetData, latency_ns);
        if core.write_picker.picks() {
            for (stage, milestone) in core.stages.iter().zip(MILESTONES) {
                stage.record(stage_times.age_ms(milestone, Zxid(95), 100).unwrap_or(0));
            }
        }
    };
    for (name, ns) in
        [("read", fastest_ns(|latency_ns| any(OpCode::GetData, latency_ns))), ("write", fastest_ns(write))]
    {
        println!("counting a {name}: {ns:.1} ns, which is 1 % of {:.2} us", ns / 10.0);
    }
}
