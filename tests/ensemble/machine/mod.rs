//! Servers whose machine fails around them: a connection that breaks and comes back on another core, a disk that hangs, a
//! thread that gets no CPU. What clients were promised holds all the same.
//!
//! With `ZKFAST_UNDER_TEST=apache` the servers are Apache's: a test that fails then asks more than ZooKeeper promises.
//! `ZKFAST_MACHINE_ROUNDS=50` makes the tests that repeat a fault repeat it so often. Those that hang a disk or a thread
//! need root; without it they say so and are skipped.

mod flush_delay;
pub mod hang;
pub mod hung_disks;
mod hung_threads;
mod load;
mod pauses;
mod pinging;
mod resumed;
mod slow_disks;
mod state_page;

use support::variable;

/// How often a test repeats its fault: `few`, unless the environment asks for more.
fn rounds(few: usize) -> usize {
    variable("ZKFAST_MACHINE_ROUNDS").unwrap_or(few)
}
