//! The spinner that a terminal shows during a step of unknown length.

use crate::{files::output::Printer, text::format::FormatOption};

/// Runs `work`. If that takes long, a terminal shows `activity` and the elapsed time until it ends. `work`
/// must not print to standard output, which is locked meanwhile.
pub(crate) fn with_spinner<T>(activity: &'static str, work: impl FnOnce() -> T) -> T {
    let _spinner = spinner(activity);
    work()
}

/// The same until the result is dropped.
pub(crate) fn spinner(activity: &'static str) -> Printer {
    let printer = Printer::new(FormatOption::default());
    printer.stage(activity, None);
    printer
}
