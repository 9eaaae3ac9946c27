//! The spinner that a terminal shows while a command waits for a server or a host.

use crate::{files::output::Printer, text::format::FormatOption};

/// Runs `work`. If that takes long, a terminal shows `activity` and the elapsed time until it ends. `work`
/// must not print to standard output, which is locked meanwhile.
pub(crate) fn with_spinner<T>(activity: &'static str, work: impl FnOnce() -> T) -> T {
    let printer = Printer::new(FormatOption::default());
    printer.stage(activity, None);
    work()
}
