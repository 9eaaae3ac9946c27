//! The progress of a run: a bar with one changing line on a terminal, and otherwise a line for each second.

use crate::{
    measure::timeline::Second,
    run::Watcher,
    units::{show_count, show_nanos},
};
use indicatif::{ProgressBar, ProgressStyle};
use std::io::{IsTerminal, Write};

/// Shows a run on standard error.
#[derive(Debug)]
pub enum Live {
    /// No output.
    Quiet,
    /// One line a second.
    Lines,
    /// A progress bar that is redrawn in place.
    Bar(ProgressBar),
}

impl Live {
    /// Chooses the display that suits standard error. `seconds` is the length of the run, or 0 if that is
    /// unknown.
    pub fn new(quiet: bool, seconds: u64) -> Self {
        if quiet {
            return Self::Quiet;
        }
        if !std::io::stderr().is_terminal() || seconds == 0 {
            return Self::Lines;
        }
        let style =
            ProgressStyle::with_template("{bar:24} {pos:>3}/{len} s  {msg}").expect("a constant template");
        Self::Bar(ProgressBar::new(seconds).with_style(style))
    }

    pub(crate) fn clear_bar(&self) {
        if let Self::Bar(bar) = self {
            bar.finish_and_clear();
        }
    }
}

/// Prints a line on standard error. A closed standard error does not end the run.
pub fn print_note(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

impl Watcher for Live {
    fn second(&mut self, second: &Second) {
        let quantile = |q| show_nanos(second.response.value_at_quantile(q));
        let text = format!(
            "{:>9} ops/s  p50 {:>8}  p99 {:>8}  p99.9 {:>8}  errors {}  in flight {}{}",
            show_count(second.succeeded),
            quantile(0.5),
            quantile(0.99),
            quantile(0.999),
            show_count(second.failed),
            show_count(second.in_flight),
            if second.warmup { "  (warm-up)" } else { "" },
        );
        match self {
            Self::Quiet => {}
            Self::Lines => print_note(&format!("{:>4} s  {text}", second.index + 1)),
            Self::Bar(bar) => {
                bar.set_position(second.index + 1);
                bar.set_message(text);
            }
        }
    }

    fn step(&mut self, text: &str) {
        match self {
            Self::Quiet => {}
            Self::Lines => print_note(text),
            Self::Bar(bar) => bar.set_message(text.to_owned()),
        }
    }
}
