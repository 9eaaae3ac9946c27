//! Whole ensembles: three server processes, clients that never stop writing, and faults.
//!
//! The servers are zkfast, or Apache ZooKeeper 3.9 where a test mixes the two. With `ZKFAST_UNDER_TEST=apache` all of
//! them are Apache's: a test that fails then is wrong about ZooKeeper.
//!
//! Many tests run at once, so any process may stall for 2 s. Timeouts are long unless the test waits for them.
//!
//! `ZKFAST_ENSEMBLE_ROUNDS=50` makes the tests that repeat a fault repeat it so often (docs/internals/testing.md, "Longer
//! runs").

mod beside_apache;
mod harness;
mod leadership;
mod load_generator;
mod machine;
mod membership;
mod overlap;
mod recovery;
mod scenes;
mod sessions;

use std::time::Duration;
use support::{cluster::LONG_SESSION_MS, variable};

/// The timeout of a session whose expiry a test waits for. Its lease, which is half as long, outlasts a stall of 2 s.
const SHORT_SESSION_MS: i32 = 5000;
const SHORT_SESSION: Duration = Duration::from_millis(SHORT_SESSION_MS as u64);

/// A syncLimit or initLimit of 120 s. A test that depends on such a timeout fails at [`support::DEADLINE`].
const UNREACHED_TICKS: u32 = 300;

/// How often a test repeats its fault: `few`, unless the environment asks for more.
fn rounds(few: usize) -> usize {
    variable("ZKFAST_ENSEMBLE_ROUNDS").unwrap_or(few)
}

/// Median and maximum, for the figures that a test prints.
fn summary(times: &[Duration]) -> String {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    match (sorted.get(sorted.len() / 2), sorted.last()) {
        (Some(median), Some(most)) => {
            format!(
                "{} times, median {:.3} s, longest {:.3} s",
                sorted.len(),
                median.as_secs_f64(),
                most.as_secs_f64()
            )
        }
        _ => "never".to_owned(),
    }
}
