//! Apache's server and zkfast are given the same operations, at random but from a seed, and everything that their
//! sessions see is compared: replies, error codes, Stats, watch events and where they stand among the replies.
//!
//! An application must not be able to tell the two apart. What differs on purpose is named in `exceptions`.
//!
//! The same streams are played for two ensembles of three servers: sessions are spread over the servers and move between
//! them, and each server's tree is compared.
//!
//! ```text
//! tests/run differential::    # 20 streams, and 8 for ensembles, part of every test run
//! ZKFAST_STREAMS=400 ZKFAST_STREAM_OPERATIONS=500 tests/run differential::streams
//! ZKFAST_ENSEMBLE_STREAMS=100 ZKFAST_STREAM_OPERATIONS=300 tests/run differential::an_ensemble
//! ZKFAST_SEED=7 ZKFAST_STREAMS=1 tests/run differential::streams    # the stream of one seed again
//! ```
//!
//! A failure prints the seed, the difference, and the shortest stream found that still shows it.
//! `ZKFAST_APACHE_CLASS_PATH` names the jars of another version of Apache's server than the installed one.
//!
//! Each stream has a theme, by its seed: anything, access, quotas, or sessions that come again. The 20 streams of a default
//! run notice three of four small breaks of the tree, the client cores and the codec: in the order of checks, in permissions
//! and the fix-up of lists, in what quotas count, in watches, in setWatches by one zxid, in Stats, in multis and in
//! handshakes. The others have tests of their own, or nothing that a client could tell them by.

mod answer;
mod duel;
mod exceptions;
mod guess;
mod ledger;
mod maker;
mod operation;
mod pipelined;
mod shrink;
mod side;
mod stream;

use duel::{Difference, Duel};
use operation::Operation;
use stream::{Action, Avoid, Step, Stream};
use support::variable;

/// Seed of the first stream of a run that asks for none.
const FIRST_SEED: u64 = 1;
/// Streams of a run that asks for no number, and requests in each.
const STREAMS: usize = 20;
const STREAM_OPERATIONS: usize = 250;
/// The same for ensembles, which take longer for each.
const ENSEMBLE_STREAMS: usize = 8;
const ENSEMBLE_STREAM_OPERATIONS: usize = 150;
/// Differing streams after which a run ends.
const REPORTS_MAX: usize = 8;
/// Streams that are played to shorten a failing one.
const SHRINK_TRIES: usize = 150;

fn number(name: &str, default: u64) -> u64 {
    variable(name).unwrap_or(default)
}

/// Danger: an application that worked with Apache's server behaves otherwise with zkfast. Every operation that clients
/// have is asked, every error that a server alone sends is met, and all rules about paths, counters, lists, watches and
/// quotas are those of Apache's code. No row is cited for it: each has an example of its own elsewhere.
#[test]
#[ignore = "needs java"]
fn streams_of_operations_are_answered_as_apache_answers_them() {
    let streams = number("ZKFAST_STREAMS", STREAMS as u64);
    let operations = number("ZKFAST_STREAM_OPERATIONS", STREAM_OPERATIONS as u64) as usize;
    play(1, streams, operations);
}

/// Danger: what one server gets right, several get wrong: a session's requests and its watches on a server that is told of
/// transactions, sessions that move between servers, and who is told when.
#[test]
#[ignore = "needs java"]
fn an_ensemble_answers_as_apaches_ensemble_does() {
    let streams = number("ZKFAST_ENSEMBLE_STREAMS", ENSEMBLE_STREAMS as u64);
    let operations = number("ZKFAST_STREAM_OPERATIONS", ENSEMBLE_STREAM_OPERATIONS as u64) as usize;
    play(3, streams, operations);
}

/// Plays streams with so many servers on each side.
fn play(servers: usize, streams: u64, operations: usize) {
    let first = number("ZKFAST_SEED", FIRST_SEED);
    let mut duel = Duel::start(servers);
    let mut reports = Vec::new();
    for seed in first..first + streams {
        let avoid = Avoid {
            watch_modes: exceptions::is_avoided("watch-modes", duel.version()),
            check_alone: exceptions::is_avoided("check-alone", duel.version()),
            null_watch: exceptions::is_avoided("null-watch", duel.version()),
            multi_remains: exceptions::is_avoided("multi-remains", duel.version()),
            pending_acl: exceptions::is_avoided("pending-acl", duel.version()),
            invalid_quota: exceptions::is_avoided("invalid-quota", duel.version()),
            multi_read_limit: exceptions::is_avoided("multi-read-limit", duel.version()),
            ip6: exceptions::is_avoided("ip6", duel.version()),
            unread_write: servers > 1 && duel.version() >= exceptions::UNREAD_SINCE,
            null_in_multi: servers > 1 && exceptions::is_avoided("null-in-multi", duel.version()),
        };
        let stream = Stream::of(seed, operations, servers, avoid);
        if let Err(difference) = duel.play(&stream) {
            eprintln!("seed {seed} differs at step {}: {}", difference.step, difference.words);
            reports.push(report(&stream, servers, &difference));
            if reports.len() == REPORTS_MAX {
                break;
            }
            // The two are no longer in the same state.
            let tally = std::mem::take(&mut duel.tally);
            duel = Duel::start(servers);
            duel.tally = tally;
        }
    }
    assert!(reports.is_empty(), "{}", reports.join("\n\n"));
    let tally = &duel.tally;
    println!(
        "{servers} of Apache {:?}: {} streams from seed {first}, {} operations, {} of them refused, {} events; sessions came \
         again {} times, {} times while still connected, {} times to another server, and {} expired; Apache's woken {} times; excused: {:?}",
        duel.version(),
        tally.streams,
        tally.operations,
        tally.errors,
        tally.events,
        tally.reconnects,
        tally.moves,
        tally.shifts,
        tally.expiries,
        tally.woken,
        tally.excused
    );
    for row in exceptions::EXCEPTIONS {
        let how = if row.avoided { "avoided" } else { "excused" };
        println!("{how} {:16} {}: {}", row.id, row.ticket, row.what);
    }
    assert!(tally.events * 10 >= tally.operations, "hardly any event: the streams do not test watches");
    assert!(
        tally.errors * 20 > tally.operations && tally.errors * 2 < tally.operations,
        "hardly any refusal, or hardly anything else"
    );
}

/// Danger: Apache's server queues the end of a refused connection behind the refusal, and answers what comes in between:
/// a comparison that asks on is one that fails once in a thousand times.
#[test]
#[ignore = "needs java"]
fn no_request_follows_an_error_that_closes_the_connection() {
    const REFUSALS: usize = 150;
    let refused = |code| Operation { code, fields: vec![], cut: 0, xid: None };
    let steps = [-1, 0, 99].into_iter().cycle().take(REFUSALS);
    let steps = steps.map(|code| Step { slot: 0, action: Action::Ask(vec![refused(code)]) }).collect();
    let mut duel = Duel::start(1);
    duel.play(&Stream { seed: 0, steps }).unwrap_or_else(|difference| panic!("{}", difference.words));
    assert_eq!(duel.tally.errors, REFUSALS, "each is refused");
}

/// Shortens a failing stream and shows it.
fn report(stream: &Stream, servers: usize, difference: &Difference) -> String {
    let mut shortest = (stream.clone(), difference.clone());
    let mut duel = Duel::start(servers);
    // What comes behind the difference has nothing to do with it.
    let steps = &stream.steps[..stream.steps.len().min(difference.step + 1)];
    let tries = SHRINK_TRIES / servers.pow(2);
    let steps = shrink::shrink(steps, tries, |steps| {
        let candidate = Stream { seed: stream.seed, steps: steps.to_vec() };
        match duel.play(&candidate) {
            Ok(()) => false,
            Err(difference) => {
                duel = Duel::start(servers);
                shortest = (candidate, difference);
                true
            }
        }
    });
    let (stream, difference) = shortest;
    let lines: Vec<String> =
        steps.iter().enumerate().map(|(index, step)| format!("{index:3} {step}")).collect();
    format!(
        "seed {}: step {} of {}: {}\nThe stream (~ is its root):\n{}",
        stream.seed,
        difference.step,
        stream.steps.len(),
        difference.words,
        lines.join("\n")
    )
}
