//! Executes the running program again.

use std::{os::unix::process::CommandExt, process::Command};

/// A command that runs this program again. It uses the program's path, so that `ps` shows the same name. If
/// that file was removed meanwhile, it uses `/proc/self/exe`.
pub fn this_program() -> Command {
    let path = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(path.unwrap_or_else(|| "/proc/self/exe".into()));
    command.arg0(std::env::args_os().next().unwrap_or_else(|| "zkfast".into()));
    command
}
