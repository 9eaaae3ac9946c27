//! Leaders that are deposed while their clients write.

use super::{
    left_out,
    plan::{Fault, Plan},
    seeds, setting, tell, try_run,
};

/// Servers stand still or are cut off for up to twice `leaderTimeout`, which no lease here notices.
pub fn with_silent_leaders(plan: Plan) -> Plan {
    Plan {
        faults: vec![Fault::StoppedProcess, Fault::StalledPipeline, Fault::Partition],
        is_calm: false,
        timeout_ms: 10_000,
        moves_one_in: 200,
        fault_every_ms: 1500,
        fault_ms_max: 2500,
        active_ms: 8000,
        round_ms_max: 20,
        ..plan.with_leader_changes()
    }
}

/// Danger: a deposed leader that keeps its clients loses a write without closing its connection, or applies a later one without it.
#[test]
fn clients_see_consistent_results_when_leaders_are_deposed() {
    for seed in seeds(10) {
        let plan = Plan { left_out: left_out(), ..with_silent_leaders(Plan::from_seed(seed)) };
        if let Err(trouble) = try_run(&plan) {
            if setting("ZKFAST_TURNS_SEED").is_some() {
                tell(plan.clone(), &trouble);
            }
            panic!("ZKFAST_TURNS_SEED={seed}: {trouble}: {plan:?}");
        }
    }
}
