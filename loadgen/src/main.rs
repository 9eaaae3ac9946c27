//! The command `loadgen`.

use clap::Parser;
use loadgen::{args::Invocation, command, output::live::print_note};
use std::process::ExitCode;

fn main() -> ExitCode {
    let line = Invocation::parse();
    match command::invoke(line) {
        Ok(code) => code,
        Err(error) => {
            print_note(&format!("loadgen: {error:#}"));
            ExitCode::from(2)
        }
    }
}
