//! What the tools print: results on standard output, as text or JSON; warnings and a progress bar on standard error.

use super::EXIT_CODE_WARNINGS;
use crate::{
    error::ToolError,
    text::{format::FormatOption, json::compact},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use serde::Serialize;
use serde_json::{Map, Value};
use std::{
    fmt::Display,
    fs::File,
    io::{self, IsTerminal, Read, StdoutLock, Write},
    path::Path,
    process::ExitCode,
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread::JoinHandle,
    time::Duration,
};
use zkfast_host::text::escaped;
use zkfast_storage::{
    log_scan::Finding,
    snapshot::InvalidSnapshot,
    snapshot_scan::{self, SnapshotFacts},
};

/// The progress bar appears only after this delay.
const BAR_DELAY: Duration = Duration::from_secs(1);

/// Lines are written in pieces of about this size.
const PENDING_BYTES_MAX: usize = 64 << 10;

/// A JSON object whose fields depend on what a file contains. They keep their order.
pub(super) type JsonFields = Map<String, Value>;

/// The output of one command. It also counts findings, for the exit code.
pub(crate) struct Printer {
    out: StdoutLock<'static>,
    /// Whole lines that are not written yet. A part of a line would be erased with the progress bar.
    pending: Vec<u8>,
    pub(super) is_json: bool,
    pub(crate) bar: ProgressBar,
    /// The thread that shows and animates the bar. Dropping the sender ends it.
    timer: Option<(Sender<()>, JoinHandle<()>)>,
    pub(super) has_damage: bool,
    has_warnings: bool,
}

impl Printer {
    pub(crate) fn new(format: FormatOption) -> Self {
        let bar = ProgressBar::hidden().with_finish(ProgressFinish::AndClear);
        let (stop, stopped) = mpsc::channel();
        let shown = bar.clone();
        let show = move || {
            if stopped.recv_timeout(BAR_DELAY) == Err(RecvTimeoutError::Timeout) {
                shown.set_draw_target(ProgressDrawTarget::stderr());
                while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                    shown.tick();
                }
            }
        };
        let timer =
            io::stderr().is_terminal().then(|| std::thread::Builder::new().spawn(show).ok()).flatten();
        let this = Self {
            out: io::stdout().lock(),
            pending: Vec::new(),
            is_json: format.is_json(),
            bar,
            timer: timer.map(|timer| (stop, timer)),
            has_damage: false,
            has_warnings: false,
        };
        this.stage("working", None);
        this
    }

    /// Restarts the progress bar for a new stage. `bytes` is the size of its input, if that is known.
    pub(crate) fn stage(&self, name: &'static str, bytes: Option<u64>) {
        let template = match bytes {
            Some(_) => "{msg} {wide_bar} {bytes}/{total_bytes}, {eta} left",
            None => "{msg} {spinner} {elapsed}",
        };
        self.bar.set_style(ProgressStyle::with_template(template).expect("a constant template"));
        self.bar.set_message(name);
        self.bar.set_length(bytes.unwrap_or(u64::MAX));
        self.bar.reset();
    }

    /// A callback that moves the bar by a number of bytes.
    pub(crate) fn progress_callback(&self) -> impl Fn(u64) + use<> {
        let bar = self.bar.clone();
        move |bytes| bar.inc(bytes)
    }

    /// Opens a snapshot file, and decompresses it if needed. Reading advances the progress bar.
    pub(crate) fn open_snapshot(&self, path: &Path) -> io::Result<impl Read + use<>> {
        snapshot_scan::plain(self.bar.wrap_read(File::open(path)?))
    }

    /// Reads a snapshot file to its end, and verifies it.
    pub(crate) fn check_snapshot(&self, path: &Path) -> Result<SnapshotFacts, InvalidSnapshot> {
        snapshot_scan::check(self.open_snapshot(path)?)
    }

    pub(crate) fn end_bar(&mut self) {
        if let Some((stop, timer)) = self.timer.take() {
            drop(stop);
            let _ = timer.join();
        }
        self.bar.finish_and_clear();
        self.bar.set_draw_target(ProgressDrawTarget::hidden());
    }

    pub(super) fn line(&mut self, line: impl Display) -> Result<(), ToolError> {
        writeln!(self.pending, "{line}").map_err(ToolError::Output)?;
        if self.pending.len() < PENDING_BYTES_MAX { Ok(()) } else { self.flush() }
    }

    pub(super) fn json(&mut self, json: &impl Serialize) -> Result<(), ToolError> {
        self.line(compact(json))
    }

    /// Prints the result of the run in the format that was asked for.
    pub(crate) fn result(&mut self, text: &str, json: &impl Serialize) -> Result<(), ToolError> {
        self.end_bar();
        if self.is_json { self.json(json) } else { self.line(text) }?;
        self.flush()
    }

    pub(super) fn flush(&mut self) -> Result<(), ToolError> {
        let written = self.bar.suspend(|| self.out.write_all(&self.pending).and_then(|()| self.out.flush()));
        self.pending.clear();
        written.map_err(ToolError::Output)
    }

    /// A line on standard error.
    pub(crate) fn note(&self, message: impl Display) {
        // Ignore write errors: a closed standard error must not abort a backup.
        self.bar.suspend(|| drop(writeln!(io::stderr(), "zkfast: {message}")));
    }

    /// Counts a finding towards the exit code.
    pub(super) fn count(&mut self, finding: &Finding) {
        self.has_damage |= finding.is_damage;
        self.has_warnings |= !finding.is_damage;
    }

    /// Prints a finding on standard error, after the lines that came before it.
    pub(super) fn report(&mut self, finding: &Finding) -> Result<(), ToolError> {
        self.count(finding);
        self.flush()?;
        self.note(format_args!("{}: {finding}", severity(finding)));
        Ok(())
    }

    /// The exit code that the findings call for.
    pub(super) fn finish(mut self) -> Result<ExitCode, ToolError> {
        self.end_bar();
        self.flush()?;
        Ok(match (self.has_damage, self.has_warnings) {
            (true, _) => ExitCode::FAILURE,
            (false, true) => ExitCode::from(EXIT_CODE_WARNINGS),
            (false, false) => ExitCode::SUCCESS,
        })
    }
}

impl Drop for Printer {
    fn drop(&mut self) {
        self.end_bar();
        // The command is already failing, or has flushed.
        let _ = self.flush();
    }
}

pub(super) fn severity(finding: &Finding) -> &'static str {
    if finding.is_damage { "damage" } else { "warning" }
}

/// The data if it `is_wanted`, quoted if it is UTF-8 and else in base64. Otherwise its length: `12 bytes`.
pub(super) fn data_text(data: Option<&[u8]>, is_wanted: bool) -> String {
    match data.map(|data| (data, is_wanted.then(|| std::str::from_utf8(data)))) {
        None => "null".to_owned(),
        Some((data, None)) => format!("{} bytes", data.len()),
        Some((_, Some(Ok(text)))) => format!("\"{}\"", escaped(text)),
        Some((data, Some(Err(_)))) => format!("base64:{}", STANDARD.encode(data)),
    }
}

/// Adds `dataLength`, and `data` in base64 if it `is_wanted`.
pub(super) fn put_data(fields: &mut JsonFields, data: Option<&[u8]>, is_wanted: bool) {
    put(fields, "dataLength", data.map_or(0, <[u8]>::len));
    if is_wanted {
        put(fields, "data", data.map(|data| STANDARD.encode(data)));
    }
}

pub(super) fn put(fields: &mut JsonFields, name: &str, value: impl Serialize) {
    fields.insert(name.to_owned(), serde_json::to_value(value).expect("all keys are strings"));
}
