//! The command `loadgen`.

use clap::Parser;
use loadgen::{args::Invocation, command, output::live::print_note};
use std::process::ExitCode;

fn main() -> ExitCode {
    command::invoke(Invocation::parse()).unwrap_or_else(|error| {
        print_note(&format!("loadgen: {error:#}"));
        ExitCode::from(2)
    })
}
