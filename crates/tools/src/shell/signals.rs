//! Defers SIGINT, SIGTERM and SIGHUP while a command has temporary ACL entries on the server, or an undo
//! command to print.

use super::{
    error::{CommandError, CommandResult},
    state::Shell,
};
use crate::ignored_signals::IgnoredSignals;
use signal_hook::{
    SigId,
    consts::{SIGHUP, SIGINT, SIGTERM},
    flag, low_level,
};
use std::{
    io,
    sync::{
        Arc, LazyLock, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

/// Whether the handlers emulate the default action, which ends the process. They are never removed, because
/// that would not restore the default action.
static IS_FATAL: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
/// The deferred signal, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);
/// The handlers of [`exit_at_second_interrupt`].
static EXIT_HANDLERS: Mutex<Vec<SigId>> = Mutex::new(Vec::new());

/// Sets whether the second Ctrl-C from now on ends the process.
pub(super) fn exit_at_second_interrupt(is_wanted: bool) -> io::Result<()> {
    let mut handlers = EXIT_HANDLERS.lock().unwrap_or_else(PoisonError::into_inner);
    for handler in handlers.drain(..) {
        low_level::unregister(handler);
    }
    if is_wanted {
        let has_had_first = Arc::default();
        handlers.push(flag::register_conditional_shutdown(SIGINT, 128 + SIGINT, Arc::clone(&has_had_first))?);
        handlers.push(flag::register(SIGINT, has_had_first)?);
    }
    Ok(())
}

/// Runs `write`. A signal interrupts it, and ends the process only after it has returned.
pub(super) fn deferred(shell: &mut Shell, write: impl FnOnce(&mut Shell) -> CommandResult) -> CommandResult {
    // Only the first call finds the flag unset.
    let is_registered = IS_FATAL.swap(false, Ordering::SeqCst);
    let failed = |error| CommandError::invalid(format!("Cannot handle signals: {error}"));
    exit_at_second_interrupt(false).map_err(failed)?;
    if !is_registered {
        let survives_hangup = IgnoredSignals::read().unwrap_or_default().contains(SIGHUP);
        let optional = [(!shell.has_editor).then_some(SIGINT), (!survives_hangup).then_some(SIGHUP)];
        for signal in optional.into_iter().flatten().chain([SIGTERM]) {
            flag::register_conditional_default(signal, Arc::clone(&IS_FATAL))
                .and_then(|_| flag::register_usize(signal, Arc::clone(&RECEIVED), signal as usize))
                .and_then(|_| flag::register(signal, Arc::clone(&shell.interrupt)))
                .map_err(failed)?;
        }
    }
    let outcome = write(shell);
    IS_FATAL.store(true, Ordering::SeqCst);
    if let signal @ 1.. = RECEIVED.load(Ordering::SeqCst) {
        let _ = low_level::emulate_default_handler(signal as i32);
    }
    outcome
}
