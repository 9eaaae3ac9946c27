//! Loads a server before it is measured, until its rate is flat and Java's JIT compiler is nearly idle.

use crate::{
    group::Group,
    rows::{Lengths, grows_tree, load, settings_of},
    servers::Product,
    table::{Sample, Spread},
};
use loadgen::{
    run::Settings,
    workload::{
        mix::{self, Pace},
        operation::Operation,
    },
};
use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

/// The length of one round of the warm-up. Each round opens and closes its own sessions, as a measurement
/// does, so that the JIT compiler sees that code too.
pub const ROUND: Duration = Duration::from_secs(1);
/// The uncounted load at the start of a round.
const RAMP: Duration = Duration::from_millis(100);
/// The fewest rounds in each of the two windows that are compared.
const WINDOW_MIN: usize = 3;
/// The largest relative difference between the median rates of the two windows.
const TOLERANCE: f64 = 0.05;
/// The largest share of a warm server's CPU time that goes to the JIT compiler.
const COMPILER_SHARE_MAX: f64 = 0.05;
/// Requests in flight on each connection when a closed loop replaces an open one.
const IN_FLIGHT: usize = 16;

#[derive(Clone, Copy, Debug)]
struct WarmupRound {
    rate: f64,
    compiler_share: f64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum WarmupEnd {
    /// The rate was flat after this time.
    Flat(Duration),
    /// The warm-up reached its upper bound.
    Limit(Duration),
}

impl fmt::Display for WarmupEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flat(time) => write!(f, "flat after {} s", time.as_secs()),
            Self::Limit(time) => write!(f, "**NOT FLAT** after {} s (raise --max-warmup)", time.as_secs()),
        }
    }
}

/// Warms one side, which must be running.
pub fn warm(group: &Group, arguments: &str, lengths: Lengths) -> anyhow::Result<WarmupEnd> {
    let settings = warmup_settings(arguments)?;
    warm_by(group, lengths, || load(&settings, group, 0, RAMP, ROUND))
}

/// As [`warm`], with any load that takes about a [`ROUND`].
pub fn warm_by(
    group: &Group,
    mut lengths: Lengths,
    round: impl Fn() -> anyhow::Result<Sample>,
) -> anyhow::Result<WarmupEnd> {
    if !matches!(group.product, Product::Apache { .. }) {
        // Only Java needs a minimum: its rate can be flat for a while before the JIT compiler raises it
        // again.
        lengths.warmup_min = Duration::ZERO;
    }
    let (began, mut rounds) = (Instant::now(), Vec::new());
    let cpu = || group.cpu().map(|all| [group.compiler_cpu(), all]);
    loop {
        let before = cpu()?;
        let rate = round()?.rate;
        let after = cpu()?;
        let [compiler, all] = [0, 1].map(|at| after[at].saturating_sub(before[at]) as f64);
        rounds.push(WarmupRound { rate, compiler_share: compiler / all.max(1.0) });
        if let Some(end) = end_of(&rounds, began.elapsed(), lengths) {
            return Ok(end);
        }
    }
}

/// The settings of a warm-up: those of the load, with two exceptions. An open loop is closed, because a fixed
/// rate is flat on a cold server too. Creates get deletes, because otherwise the size of the measured tree
/// would depend on the length of the warm-up.
fn warmup_settings(arguments: &str) -> anyhow::Result<Settings> {
    let mut settings = settings_of(arguments)?;
    let pace = &mut Arc::make_mut(&mut settings.plan).pace;
    if let Pace::Open { streams, .. } = pace {
        *pace = Pace::Closed { mix: streams[0].mix.clone(), in_flight: IN_FLIGHT };
    }
    if grows_tree(pace)
        && let Pace::Closed { mix, .. } = pace
        && let Some((_, weight)) = mix.parts().iter().find(|(operation, _)| *operation == Operation::Create)
    {
        *mix = mix::mix(&format!("{},delete={weight}", mix.show())).map_err(anyhow::Error::msg)?;
    }
    Ok(settings)
}

/// `None` while the warm-up must continue.
fn end_of(rounds: &[WarmupRound], elapsed: Duration, lengths: Lengths) -> Option<WarmupEnd> {
    if elapsed < lengths.warmup_min {
        None
    } else if is_flat(rounds) {
        Some(WarmupEnd::Flat(elapsed))
    } else {
        (elapsed >= lengths.warmup_max).then_some(WarmupEnd::Limit(elapsed))
    }
}

/// Compares the last two windows of rounds. A window is 1/6 of all rounds, so that a long, slow rise is detected too.
fn is_flat(rounds: &[WarmupRound]) -> bool {
    let mut windows = rounds.rchunks_exact(WINDOW_MIN.max(rounds.len() / 6));
    let (Some(last), Some(previous)) = (windows.next(), windows.next()) else { return false };
    let rate = |window: &[WarmupRound]| Spread::of(window.iter().map(|round| round.rate)).median;
    (rate(last) - rate(previous)).abs() < TOLERANCE * rate(previous)
        && Spread::of(last.iter().map(|round| round.compiler_share)).median <= COMPILER_SHARE_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{ROWS, RowLoad};

    fn rounds(rates: impl IntoIterator<Item = u32>, compiler_share: f64) -> Vec<WarmupRound> {
        rates.into_iter().map(|rate| WarmupRound { rate: rate.into(), compiler_share }).collect()
    }

    #[test]
    fn steady_rate_is_flat_despite_one_stall() {
        assert!(is_flat(&rounds([10, 50, 100, 103, 98, 101, 20, 104], 0.01)));
    }

    #[test]
    fn changing_rate_is_not_flat() {
        assert!(!is_flat(&rounds([100, 100, 100, 106, 106, 106], 0.0)));
        assert!(!is_flat(&rounds([100, 100, 100, 94, 94, 94], 0.0)));
        assert!(!is_flat(&rounds(100..160, 0.0)), "less than 1 % a round");
    }

    #[test]
    fn short_or_stalled_load_is_not_flat() {
        assert!(!is_flat(&rounds([100; 5], 0.0)));
        assert!(!is_flat(&rounds([0; 6], 0.0)));
    }

    #[test]
    fn plateau_with_a_busy_compiler_is_not_flat() {
        assert!(!is_flat(&rounds([100; 12], 0.2)));
    }

    #[test]
    fn warmup_ends_between_its_bounds() {
        let [early, warmup_min, warmup_max] = [9, 10, 60].map(Duration::from_secs);
        let lengths = Lengths { pairs: 1, measure: ROUND, warmup_min, warmup_max };
        let (flat, rising) = (rounds([100; 6], 0.0), rounds(1..7, 0.0));
        assert_eq!(end_of(&flat, early, lengths), None);
        assert_eq!(end_of(&flat, warmup_min, lengths), Some(WarmupEnd::Flat(warmup_min)));
        assert_eq!(end_of(&rising, warmup_min, lengths), None);
        assert_eq!(end_of(&rising, warmup_max, lengths), Some(WarmupEnd::Limit(warmup_max)));
        assert_eq!(end_of(&rising, early, Lengths { warmup_max: ROUND, ..lengths }), None);
    }

    #[test]
    fn every_warmup_is_a_closed_loop_that_does_not_grow_the_tree() {
        for row in ROWS.iter().filter(|row| !matches!(row.load, RowLoad::Replay(_))) {
            let plan =
                row.load.arguments().and_then(|arguments| warmup_settings(&arguments)).expect(row.id).plan;
            assert!(matches!(plan.pace, Pace::Closed { .. }) && !grows_tree(&plan.pace), "{}", row.id);
        }
    }
}
