//! The server's lock-free code under loom's interleavings and stale reads: `tests/run --unsafe`.
//!
//! Modules with a `path` are the server's own source files, and `stand_ins` has their imports. `weakening`
//! runs each model again with one ordering weakened at a time, and expects a failure.
//!
//! An ordering whose weakening fails no model must be listed as redundant. The models cover the reader
//! protocol, the path table, the lanes and the watch masks, with 2 threads and at most 3 preemptions. They
//! replace crossbeam's queue, the heap and the znodes, and do not cover full lanes, version chains or child
//! lists.
#![allow(missing_docs)]
#![cfg(loom)]
#![allow(unsafe_code)]

#[allow(dead_code)]
#[path = "../../crates/mvcc/src/cache_lines.rs"]
mod cache_lines;
#[allow(dead_code)]
#[path = "../../crates/runtime/src/runtime/lanes.rs"]
mod lanes;
#[allow(dead_code)]
#[path = "../../crates/tree/src/path.rs"]
mod path;
#[allow(dead_code)]
#[path = "../../crates/mvcc/src/protocol.rs"]
mod protocol;
#[allow(dead_code)]
#[path = "../../crates/mvcc/src/table.rs"]
mod table;
#[allow(dead_code)]
#[path = "../../crates/tree/src/watch.rs"]
mod watch;

mod atomic;
mod readers;
mod stand_ins;
mod table_growth;
mod wake_up;
mod weakening;

use stand_ins::{self as heap, self as records, Change, ChangeKind};

/// Runs two threads on the state that `set_up` returns, and passes their results to `check`.
fn race<S: 'static, A: 'static, B: 'static>(
    set_up: impl Fn() -> S + Copy + Send + Sync + 'static,
    one: impl Fn(&S) -> A + Copy + Send + Sync + 'static,
    other: impl Fn(&S) -> B + Copy + Send + Sync + 'static,
    check: impl Fn(&S, A, B) + Copy + Send + Sync + 'static,
) {
    // loom remembers only the last access to each atomic, so one starting order can miss schedules.
    for is_one_first in [true, false] {
        let mut model = loom::model::Builder::new();
        // `LOOM_MAX_PREEMPTIONS` overrides this.
        model.preemption_bound.get_or_insert(3);
        model.check(move || {
            // loom's threads are coroutines.
            let state = std::rc::Rc::new(set_up());
            let shared = state.clone();
            if is_one_first {
                let thread = loom::thread::spawn(move || other(&shared));
                let result = one(&state);
                check(&state, result, thread.join().unwrap());
            } else {
                let thread = loom::thread::spawn(move || one(&shared));
                let result = other(&state);
                check(&state, thread.join().unwrap(), result);
            }
        });
    }
}
