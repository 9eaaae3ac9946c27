//! Ends the process after an error that could otherwise lose data.

use std::fmt;

/// Ends the process, because continuing could acknowledge lost data. The next start logs the state of the files.
pub(super) fn end_process(failure: &str, cause: impl fmt::Display) -> ! {
    if zkfast_mutation::is_simulated() {
        std::panic::resume_unwind(Box::new(format!("{failure}: {cause}")));
    }
    log::error!(
        "{failure}: {cause}. The server stops now, so that it does not vote with a history that it may not have."
    );
    log::logger().flush();
    std::process::exit(1);
}

pub(super) fn or_exit<T, E: fmt::Display>(failure: &str, outcome: Result<T, E>) -> T {
    outcome.unwrap_or_else(|error| end_process(failure, error))
}
