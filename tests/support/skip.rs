//! Tests that this machine does not allow. Cargo counts them as passed, so `tests/run` counts them again.

use std::{fmt::Display, fs::OpenOptions, io::Write};

/// Says why this test is left out, also where its output is captured, and adds that to the file `ZKFAST_SKIPPED`.
pub fn because(why: impl Display) {
    let (thread, why) = (std::thread::current(), why.to_string().replace('\n', " "));
    let line = format!("skipped {}: {why}\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("somebody reads");
    if let Some(path) = std::env::var_os("ZKFAST_SKIPPED") {
        let list = OpenOptions::new().create(true).append(true).open(path);
        list.and_then(|mut list| list.write_all(line.as_bytes())).expect("the list of skipped tests");
    }
}
