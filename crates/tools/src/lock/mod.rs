//! `zkfast lock`: runs a command while a session holds a lock (docs/locks.md).
//!
//! A process cannot clean up after its own SIGKILL, so there are three, each the parent of the next:
//! 1. The *front* is the process that the user started. It passes on signals and the exit code.
//! 2. The *guard* owns the session, and ends the command before that session can expire.
//! 3. The command stays in the front's process group, so terminals and job control work as without a lock.
//!
//! The front and the guard are subreapers. If either dies, the other kills every process of the command.
//! Only the guard can tell the command's daemons from its work, and spares them.
//! The front has one more child, the *witness*, which only observes signals.

pub(crate) mod arguments;
mod contender;
mod daemons;
mod deadline;
mod descendants;
mod guard;
mod outcome;
mod processes;
mod queue;
mod recent_pids;
mod witness;

use arguments::LockArguments;
use contender::LockRequest;
use descendants::Descendants;
use nix::sys::signal::SigSet;
use outcome::{CANNOT_RUN, FAILED, NOT_FOUND, report};
use processes::{KILL_INTERVAL, SignalInbox};
use rustix::process::{
    DumpableBehavior, Pid, Signal, kill_process, set_dumpable_behavior, set_parent_process_death_signal,
};
use std::{
    env, io,
    os::unix::process::CommandExt,
    process::{self, Command, ExitCode},
};
use witness::SignalWitness;
use zkfast_config::StartError;
use zkfast_host::launch::program::this_program;

/// Runs the front, the guard, the witness or the command, as the hidden options select. Only invalid
/// connection options return an error.
pub(crate) fn run(arguments: &LockArguments) -> Result<ExitCode, StartError> {
    let outcome = match (arguments.command_of, arguments.guard_of) {
        (Some(guard), _) => become_command(arguments, guard),
        (None, Some(front)) => guard::run(arguments, LockRequest::new(arguments)?, front),
        (None, None) if arguments.witness => witness::run(),
        (None, None) => run_front(),
    };
    Ok(ExitCode::from(outcome.unwrap_or_else(|error| {
        report(format!("cannot supervise the command of the lock {}: {error}", arguments.path));
        FAILED
    })))
}

fn run_front() -> io::Result<u8> {
    let mut descendants = Descendants::adopt_orphans()?;
    let mut words: Vec<_> = env::args_os().skip(1).collect();
    let options = words.iter().take_while(|word| *word != "--").count();
    words.insert(options, format!("--guard-of={}", process::id()).into());
    let inbox = SignalInbox::open()?;
    let guard = Pid::from_child(&this_program().arg0(guard::NAME).args(words).spawn()?);
    let mut witness = SignalWitness::start()?;
    let mut signals = Vec::new();
    let status = loop {
        for received in inbox.wait(descendants.update_recent_pids()) {
            if !signals.contains(&received.signal) {
                signals.push(received.signal);
            }
            if witness.has_received(received.signal) {
                // The whole job was signalled, so only children in other process groups lack the signal.
                processes::signal_children_in_other_groups(guard, received.signal);
            } else {
                let _ = kill_process(guard, received.signal);
            }
        }
        if let Some(status) = processes::reap(guard).status {
            break status;
        }
    };
    drop(witness);
    if let Some(signal) = status.terminating_signal() {
        while descendants.signal(Signal::KILL).contains(&Ok(())) {
            inbox.wait(KILL_INTERVAL);
            processes::reap(guard);
        }
        return Err(io::Error::other(format!(
            "signal {signal} has killed the process {}. The command was ended, and the lock stays held until \
             its session expires",
            guard::NAME
        )));
    }
    let code = outcome::code_of_status(status);
    if let Some(signal) = signals.into_iter().find(|signal| code == outcome::code_of_signal(signal.as_raw()))
    {
        // The command has died of a forwarded signal, so die of it too. Only then does a shell leave its loop
        // after Ctrl-C, and systemd count a stop as clean. A core dump of this process would be useless.
        set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
        SigSet::empty().thread_set_mask()?;
        kill_process(rustix::process::getpid(), signal)?;
    }
    Ok(code)
}

/// Sets the parent death signal and the signal mask, and executes the command. In the guard, doing that
/// between fork and exec would need `unsafe`. Returns only on a failure.
fn become_command(arguments: &LockArguments, guard: i32) -> io::Result<u8> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if !processes::is_child_of(guard) {
        return Ok(FAILED);
    }
    SigSet::empty().thread_set_mask()?;
    let program = &arguments.command[0];
    let error = Command::new(program).args(&arguments.command[1..]).exec();
    report(format!("cannot run {}: {error}", program.display()));
    Ok(if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN })
}
