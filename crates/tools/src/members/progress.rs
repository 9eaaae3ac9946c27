//! The progress of `zkfast members`, whose steps have no known length.

use crate::{files::output::Printer, text::format::FormatOption};

/// Shows `stage` and the elapsed time at a terminal, until the result is dropped.
pub(super) fn spinner(stage: &'static str) -> Printer {
    let printer = Printer::new(FormatOption::default());
    printer.stage(stage, None);
    printer
}
