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
pub mod daemon;
pub mod damage;
pub mod dice;
pub mod http;
pub mod kdc;
pub mod keeper;
pub mod keeper_framing;
pub mod naive_log;
pub mod network;
pub mod process;
pub mod prometheus;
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

use std::{
    fmt::Debug,
    io,
    path::Path,
    process::Command,
    str::FromStr,
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

pub use client::{Client, Handshake, Incoming, Refusal};
pub use container::Container;
pub use daemon::Daemon;
pub use dice::Dice;
pub use process::{Piped, Process};
pub use script::Ran;
pub use server::{Kind, Server, Settings};

/// How long an event that must come may take before the test says that it did not come. Never how long a test takes.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// Polls a condition that no event announces, such as a metric or a file. Panics after [`DEADLINE`].
#[track_caller]
pub fn await_that(what: &str, mut is_so: impl FnMut() -> bool) {
    await_ok(what, || if is_so() { Ok(()) } else { Err(false) });
}

/// The same for an attempt that returns a value. A timeout shows the last error.
#[track_caller]
pub fn await_ok<T, E: Debug>(what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
    await_within(DEADLINE, what, attempt)
}

/// The same with another time limit.
#[track_caller]
pub fn await_within<T, E: Debug>(
    limit: Duration,
    what: &str,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> T {
    let begun = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(begun.elapsed() < limit, "timed out waiting until {what}: {error:?}"),
        }
        cluster::pause_polling(begun);
    }
}

/// Repeats `call` if a signal interrupts it. The kernel does not restart a read on a socket with a timeout,
/// and the SIGCHLD of another test's process can reach any thread.
pub fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Sets a flag when it is dropped, so that threads end after a failure too.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The number in an environment variable, if it is set.
pub fn variable<T: FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is not a number")))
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

/// Such as `target/debug`. Cargo puts a test program into `build/PACKAGE/HASH/out` below it.
fn profile_directory() -> std::path::PathBuf {
    let this = std::env::current_exe().expect("this program");
    this.ancestors().nth(5).expect("this program is where cargo has put it").to_owned()
}

/// The path of the zkfast under test: the one that cargo built with this test program, or `ZKFAST_PROGRAM`.
pub fn program() -> &'static str {
    static PROGRAM: LazyLock<String> = LazyLock::new(|| {
        refuse_operator_variables();
        let path =
            std::env::var_os("ZKFAST_PROGRAM").map_or_else(|| profile_directory().join("zkfast"), Into::into);
        let path = path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        path.to_str().expect("a UTF-8 path").to_owned()
    });
    &PROGRAM
}

/// These variables would direct a test's commands at the developer's own servers, or change their output.
fn refuse_operator_variables() {
    let names = "ZKFAST_SERVER ZKFAST_ADMIN_SERVER ZKFAST_LOGIN ZKFAST_DIGEST ZKFAST_DIGEST_FILE ZKFAST_CA \
                 ZKFAST_CERT ZKFAST_CLIENT_CONFIGURATION ZKFAST_OUTPUT ZOOCFGDIR ZOOCFG ZOOPIDFILE";
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let set = Vec::from_iter(names.split(' ').filter(is_set)).join(" ");
    assert!(set.is_empty(), "the tests would inherit your own settings of zkfast. Run: unset {set}");
}

/// The command that runs [`program`] with these first arguments.
pub fn zkfast(words: &[&str]) -> Command {
    let mut command = Command::new(program());
    command.args(words);
    command
}
