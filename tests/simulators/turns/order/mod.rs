//! The order of a session's requests under tiny limits, with the real turn of the client cores and real
//! sockets.
//!
//! Each seed shrinks the limits of bytes and time to a few requests. Several sessions then pipeline every
//! kind of operation on the same znodes, and read promptly, slowly, or not while they send. `oracle` holds
//! each packet against the transaction log. It knows only what ZooKeeper promises.
//!
//! No client that keeps reading may be disconnected. Memory becomes low in some seeds, but never exhausted.
//!
//! `ZKFAST_TURNS_SEEDS=10000 cargo test -p simulators turns::order` makes a long run, and
//! `ZKFAST_TURNS_SEED=n` repeats one seed.

mod answers;
mod client;
mod oracle;
mod plan;
mod run;
mod script;

use super::{caught, seeds, setting, story};
use plan::{Focus, Plan};
use run::{WaitCounts, run};
use std::time::Instant;

/// The seeds among which a rare wait must be found.
const SEARCHED_SEEDS: u64 = 300;

/// The reasons to wait that a short run need not reach. The clients use no Kerberos and no request above
/// `jute.maxbuffer`, and a test of its own looks for the last reason.
const RARE_WAITS: [&str; 4] = ["earlier_requests", "login", "reply_memory", "resumption"];

/// S18, C18, W16, R9. Danger: a limit changes an answer or its order, loses a request, or disconnects a
/// healthy client.
#[test]
fn sessions_keep_their_order_under_tiny_limits() {
    if setting("ZKFAST_TURNS_SEED").is_some() {
        story::tell();
    }
    let (mut waits, mut failed, begun) = (WaitCounts::new(), Vec::new(), Instant::now());
    for seed in seeds(1) {
        let plan = Plan::new(seed, Focus::None);
        match caught(|| run(&plan)) {
            Ok(counts) => {
                counts.into_iter().for_each(|(name, count)| *waits.entry(name).or_default() += count)
            }
            Err(error) => {
                println!("ZKFAST_TURNS_SEED={seed}: {error}: {plan:?}");
                failed.push(seed);
            }
        }
    }
    let runs = seeds(1).count();
    println!("{runs} runs in {:.1} s, with these waits: {waits:?}", begun.elapsed().as_secs_f64());
    assert_eq!(failed, Vec::<u64>::new(), "seeds that failed");
    waits.retain(|name, count| *count == 0 && !RARE_WAITS.contains(&name.as_str()));
    assert!(runs < 100 || waits.is_empty(), "these limits never acted: {waits:?}");
}

#[test]
fn replies_that_wait_for_memory_keep_their_order() {
    let has_waited = |seed| run(&Plan::new(seed, Focus::LowMemory))["reply_memory"] > 0;
    assert!((0..SEARCHED_SEEDS).any(has_waited), "no reply has waited for memory");
}
