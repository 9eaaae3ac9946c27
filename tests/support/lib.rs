//! What the test programs share: the launcher of a server of either kind ([`Server`]), the builder of ensembles
//! ([`cluster::Cluster`]), a client that speaks raw bytes, and the tools that drive unchanged clients.
//!
//! The tests run against zkfast. With `ZKFAST_UNDER_TEST=apache` in the environment they run against Apache
//! ZooKeeper instead: a test that fails there is wrong about ZooKeeper, not about zkfast.
#![allow(missing_docs, clippy::should_implement_trait, reason = "for tests only")]

pub mod authority;
pub mod client;
pub mod cluster;
mod container;
pub mod damage;
pub mod dice;
pub mod kdc;
pub mod keeper;
pub mod keeper_framing;
pub mod naive_log;
pub mod network;
pub mod proxy;
pub mod script;
pub mod server;
pub mod session;
pub mod skip;
mod sleepers;
pub mod small_disk;
pub mod tools;
pub mod trace;
pub mod tree;
pub mod tunnel;

use std::{path::Path, sync::LazyLock};

pub use client::{Client, Handshake, Incoming, Refusal};
pub use container::Container;
pub use dice::Dice;
pub use server::{Kind, Server, Settings};

/// How long an event that must come may take before the test says that it did not come. Never how long a test takes.
pub const DEADLINE: std::time::Duration = std::time::Duration::from_secs(30);

/// Polls a condition that no event announces, such as a metric or a file. Panics after [`DEADLINE`].
#[track_caller]
pub fn await_that(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = std::time::Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < DEADLINE, "timed out waiting until {what}");
        cluster::pause_polling(begun);
    }
}

/// A fresh directory for one test, removed at its end.
pub fn directory() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("zkfast-test-").tempdir().expect("a temporary directory")
}

/// Whether tests of large loads run at full size: `ZKFAST_SCENES=full`.
pub fn is_full_size() -> bool {
    std::env::var("ZKFAST_SCENES").is_ok_and(|size| size == "full")
}

/// The root of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("tests/support is two levels down")
}

/// The path of the zkfast under test: the one that cargo built with this test program, or `ZKFAST_PROGRAM`.
pub fn program() -> &'static str {
    static PROGRAM: LazyLock<String> = LazyLock::new(|| {
        let path = std::env::var_os("ZKFAST_PROGRAM").map_or_else(
            || std::env::current_exe().expect("this program").with_file_name("../zkfast"),
            Into::into,
        );
        let path = path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        path.to_str().expect("a UTF-8 path").to_owned()
    });
    &PROGRAM
}
