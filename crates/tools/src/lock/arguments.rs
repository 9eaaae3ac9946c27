//! The arguments of `zkfast lock`.

use crate::connection::ConnectionOptions;
use clap::Args;
use std::{ffi::OsString, time::Duration};

const AFTER_HELP: &str = "\
The command finds its fencing token in ZKFAST_LOCK_TOKEN, and the path of its znode in ZKFAST_LOCK_NODE.

The exit code is the command's, or: 123 the lock was lost, 124 the lock stayed busy, 125 another failure,
126 the command cannot be run, 127 the command was not found, 128+N signal N.";

#[derive(Clone, Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct LockArguments {
    /// The znode of the lock. It is created if it is missing.
    #[arg(value_name = "PATH", value_parser = znode)]
    pub(super) path: String,

    /// The program and its arguments. No shell interprets them.
    #[arg(value_name = "COMMAND", last = true, required = true)]
    pub(super) command: Vec<OsString>,

    /// How long to wait for the lock; 0 tries once. [default: no limit]
    #[arg(short = 'w', long, value_name = "SECONDS", value_parser = seconds)]
    pub(super) timeout: Option<Duration>,

    /// The same as --timeout 0.
    #[arg(short = 'n', long, conflicts_with = "timeout")]
    pub(super) nonblock: bool,

    /// The exit code if another client still holds the lock after --timeout.
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = 124)]
    pub(super) conflict_exit_code: u8,

    /// The session timeout to request. The lock of a crashed host is released after this time.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=3600))]
    pub(super) session_timeout: u16,

    /// Set by `lock`: act as the guard of this parent process.
    #[arg(long, hide = true)]
    pub(super) guard_of: Option<i32>,

    /// Set by the guard: become the command, and die with this parent process.
    #[arg(long, hide = true)]
    pub(super) command_of: Option<i32>,

    /// Set by `lock`: report the signals that the whole job receives.
    #[arg(long, hide = true)]
    pub(super) witness: bool,

    #[command(flatten)]
    pub(super) connection: ConnectionOptions,
}

fn znode(text: &str) -> Result<String, zkfast_client::ClientError> {
    zkfast_client::path::validate(text).map(|()| text.to_owned())
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let duration = text.parse().ok().and_then(|number| Duration::try_from_secs_f64(number).ok());
    duration.ok_or("write a number of seconds, such as 10 or 0.5")
}
