//! Log lines on standard error, written by a thread of their own.
//!
//! A core must never block on a terminal or a pipe. Lines go into a bounded queue; when it is full they are dropped and counted.
//! A thread that logs an error waits up to 1 s for the write, because the process may be about to exit.
//!
//! The format is Apache's: `2026-11-22 15:47:04,123 [myid:1] - INFO [thread:module] - text` (row O120), or
//! JSON with `ZKFAST_LOG_FORMAT=json`. `logLevel` or `ZKFAST_LOG` sets the least level: error, warn, info
//! (default), debug or trace.
//!
//! If standard error is a file, [`reopen`] opens its path again after a log rotation.
//!
//! The writing thread sums up repeated lines, and rotates the file of `zkfast start`.

mod repeats;
mod rotation;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, TrySendError, bounded};
use log::{Level, LevelFilter, Log, Metadata, Record};

use crate::runtime::memory;
use repeats::{Repeats, Site};
use rotation::{Rotation, STANDARD_ERROR};
use zkfast_config::{StartError, calendar::date_time, limits};
use zkfast_history::span::time_text;

/// How long an error line, or a flush, may wait for standard error.
const TIMEOUT: Duration = Duration::from_secs(1);

enum Message {
    /// A formatted line. If it may be summed up, also its statement and its bare message.
    Line(String, Option<(Site, String)>),
    /// Acknowledged when all earlier lines are written.
    Flush(Sender<()>),
    /// The pending summaries are written now, because the process may be about to exit.
    SumUp,
    /// Later lines go to a new file.
    Reopen,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LogFormat {
    /// Apache's text format.
    Text,
    /// One JSON object for each line.
    Json,
}

struct Logger {
    lines: Sender<Message>,
    dropped: &'static AtomicU64,
    my_id: String,
    format: LogFormat,
}

static DROPPED: AtomicU64 = AtomicU64::new(0);
/// The queue of the writer thread, for [`reopen`].
static LINES: OnceLock<Sender<Message>> = OnceLock::new();

/// Starts the writing thread, and installs the logger of the process. Call it once. Only a detached server
/// rotates its file: any other file belongs to a supervisor or a user.
pub(super) fn start(my_id: Option<i64>, is_detached: bool) -> Result<(), StartError> {
    let failed =
        |error: &dyn std::fmt::Display| StartError::new(format!("cannot start logging: {error}"), "");
    let (lines, queue) = bounded(limits::LOG_LINES);
    let file = output_file();
    let wanted_format = std::env::var("ZKFAST_LOG_FORMAT").ok();
    let format = if wanted_format.as_deref() == Some("json") { LogFormat::Json } else { LogFormat::Text };
    let my_id = my_id.map_or(String::new(), |id| id.to_string());
    let rotation = file.clone().filter(|_| is_detached).map(Rotation::new);
    let writer = LineWriter { file, rotation, ..LineWriter::new(io::stderr(), my_id.clone(), format) };
    thread::Builder::new()
        .name("log-lines".to_owned())
        .spawn(move || {
            memory::stay_small();
            writer.run(&queue);
        })
        .map_err(|error| failed(&error))?;
    let logger = Box::leak(Box::new(Logger { lines: lines.clone(), dropped: &DROPPED, my_id, format }));
    // Set only once, because a process has one logger.
    let _ = LINES.set(lines);
    log::set_logger(logger).map_err(|error| failed(&error))?;
    let wanted = std::env::var("ZKFAST_LOG").ok();
    let level = parse_level(wanted.as_deref());
    set_level(None);
    if let (None, Some(wanted)) = (level, wanted) {
        log::warn!(
            "ZKFAST_LOG={wanted:?} is not a log level; using info. Set it to error, warn, info, debug or trace."
        );
    }
    if let Some(wanted) = wanted_format.filter(|wanted| !["json", "text"].contains(&wanted.as_str())) {
        log::warn!("ZKFAST_LOG_FORMAT={wanted:?} is unknown; lines are text. Write text or json.");
    }
    Ok(())
}

/// Uses the value of `logLevel`, or else `ZKFAST_LOG`.
pub(super) fn set_level(configured: Option<&str>) {
    log::set_max_level(
        parse_level(configured.or(std::env::var("ZKFAST_LOG").ok().as_deref())).unwrap_or(LevelFilter::Info),
    );
}

/// Reopens standard error after a log rotation, if it is a file.
pub(crate) fn reopen() {
    if let Some(lines) = LINES.get() {
        let _ = lines.send_timeout(Message::Reopen, TIMEOUT);
    }
}

/// The path of standard error at the start, if it is a file.
fn output_file() -> Option<PathBuf> {
    let path = fs::read_link(STANDARD_ERROR).ok()?;
    // Pipes, terminals and deleted files have names in /proc too.
    fs::metadata(&path).ok()?.is_file().then_some(path)
}

fn reopen_file(file: Option<&Path>) {
    let Some(file) = file else { return };
    let opened = zkfast_storage::private::append(file);
    let outcome = opened.and_then(|new| Ok(rustix::stdio::dup2_stderr(new)?));
    match outcome {
        Ok(()) => log::info!("reopened the log file on SIGHUP"),
        Err(error) => {
            log::warn!("cannot reopen {}: {error}. Still logging to the old file", file.display())
        }
    }
}

/// Logs output that an operator has requested, regardless of the log level. It is never summed up.
pub(crate) fn log_requested(text: &str) {
    // The `log` macros would filter by level.
    log::logger().log(&own_record(Level::Info, format_args!("{}", text.trim_end())));
}

/// A record of this module that bypasses the `log` macros.
fn own_record(level: Level, message: std::fmt::Arguments<'_>) -> Record<'_> {
    Record::builder().args(message).target(module_path!()).level(level).build()
}

/// Parses a log level; `None` if it is unknown.
fn parse_level(text: Option<&str>) -> Option<LevelFilter> {
    text.map_or(Some(LevelFilter::Info), |text| text.parse().ok())
}

/// The state of the writing thread.
struct LineWriter<W> {
    out: W,
    my_id: String,
    format: LogFormat,
    /// The path of standard error, if it is a file.
    file: Option<PathBuf>,
    rotation: Option<Rotation>,
    repeats: Repeats,
}

impl<W: Write> LineWriter<W> {
    fn new(out: W, my_id: String, format: LogFormat) -> Self {
        Self { out, my_id, format, file: None, rotation: None, repeats: Repeats::default() }
    }

    /// Writes the queued lines until all senders are dropped.
    fn run(mut self, queue: &Receiver<Message>) {
        loop {
            let received = match self.repeats.due() {
                Some(due) => queue.recv_deadline(due),
                None => queue.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            self.write_dropped();
            let now = Instant::now();
            match received {
                Ok(Message::Line(line, origin)) => {
                    let is_allowed =
                        origin.is_none_or(|(site, message)| self.repeats.allows(site, &message, now));
                    if is_allowed {
                        self.write(&line);
                    }
                    self.write_summaries(now, false);
                }
                Ok(Message::SumUp) => self.write_summaries(now, true),
                Ok(Message::Flush(done)) => {
                    let _ = self.out.flush();
                    let _ = done.try_send(());
                }
                Ok(Message::Reopen) => reopen_file(self.file.as_deref()),
                Err(RecvTimeoutError::Timeout) => self.write_summaries(now, false),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn write_dropped(&mut self) {
        let dropped = DROPPED.swap(0, Relaxed);
        if dropped > 0 {
            let notice = format!("... {dropped} log lines were dropped here: standard error is too slow");
            let line = match self.format {
                LogFormat::Text => notice,
                LogFormat::Json => {
                    JsonLogLine { level: "WARN", message: notice, ..JsonLogLine::default() }.text()
                }
            };
            self.write(&format!("{line}\n"));
        }
    }

    fn write_summaries(&mut self, now: Instant, is_flushing: bool) {
        while let Some((level, summary)) = self.repeats.take_summary(now, is_flushing) {
            let message = format_args!("{summary}");
            let line = format_line(SystemTime::now(), &self.my_id, self.format, &own_record(level, message));
            self.write(&line);
        }
    }

    fn write(&mut self, line: &str) {
        if let Some(rotation) = &mut self.rotation {
            rotation.rotate_if_full();
        }
        // A standard error that is closed or full is no reason to stop a server.
        let _ = self.out.write_all(line.as_bytes());
    }
}

/// The statement of a line that may be summed up. At the levels debug and trace, the log is complete.
fn site_of(record: &Record<'_>) -> Option<Site> {
    let site = Site { file: record.file_static()?, line: record.line()?, level: record.level() };
    (log::max_level() < LevelFilter::Debug).then_some(site)
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // Libraries are logged only from WARN up.
        metadata.level() <= Level::Warn || metadata.target().starts_with("zkfast")
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let line = format_line(SystemTime::now(), &self.my_id, self.format, record);
        let line = Message::Line(line, site_of(record).map(|site| (site, record.args().to_string())));
        if record.level() == Level::Error {
            if self.lines.send_timeout(line, TIMEOUT).is_ok() {
                // Not `flush`: each repeated error would get a summary of its own.
                self.await_written();
            }
        } else if let Err(TrySendError::Full(_)) = self.lines.try_send(line) {
            self.dropped.fetch_add(1, Relaxed);
        }
    }

    fn flush(&self) {
        // If the queue is full, the summaries are written when they are due.
        let _ = self.lines.try_send(Message::SumUp);
        self.await_written();
    }
}

impl Logger {
    fn await_written(&self) {
        let (done, finished) = bounded(1);
        if self.lines.send_timeout(Message::Flush(done), TIMEOUT).is_ok() {
            let _ = finished.recv_timeout(TIMEOUT);
        }
    }
}

/// A line of the log in JSON. The notice of dropped lines has only a level and a message.
#[derive(Default, serde::Serialize)]
struct JsonLogLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    level: &'a str,
    #[serde(flatten)]
    origin: Option<LineOrigin<'a>>,
    message: String,
}

#[derive(serde::Serialize)]
struct LineOrigin<'a> {
    myid: &'a str,
    thread: &'a str,
    #[serde(rename = "room")]
    module: &'a str,
}

impl JsonLogLine<'_> {
    fn text(&self) -> String {
        serde_json::to_string(self).expect("a line has only strings")
    }
}

fn format_line(now: SystemTime, my_id: &str, format: LogFormat, record: &Record<'_>) -> String {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let thread = thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    let module = record.target().rsplit("::").next().unwrap_or_default();
    if format == LogFormat::Json {
        let line = JsonLogLine {
            time: Some(time_text(since.as_millis() as i64)),
            level: record.level().as_str(),
            origin: Some(LineOrigin { myid: my_id, thread, module }),
            message: record.args().to_string(),
        };
        return line.text() + "\n";
    }
    format!(
        "{},{:03} [myid:{my_id}] - {:<5} [{}:{module}] - {}\n",
        date_time(since.as_millis() as i64),
        since.subsec_millis(),
        record.level(),
        thread,
        escape_message(&record.args().to_string())
    )
}

/// Escapes a message, so that a client's text cannot forge a log line or control a terminal.
fn escape_message(message: &str) -> String {
    let mut text = String::with_capacity(message.len());
    for char in zkfast_config::error::legible(message).chars() {
        match char {
            '\n' => text.push_str("\n\t"),
            _ if char.is_control() && char != '\t' => text.extend(char.escape_default()),
            _ => text.push(char),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_line(my_id: &str, target: &str, level: Level, format: LogFormat) -> String {
        let time = UNIX_EPOCH + Duration::from_millis(1_795_362_424_007);
        let build = |args| {
            format_line(
                time,
                my_id,
                format,
                &Record::builder().args(args).target(target).level(level).build(),
            )
        };
        build(format_args!("text with \"quotes\"\nand a second line"))
    }

    /// O120.
    #[test]
    fn lines_have_apache_s_shape() {
        let line = record_line("1", "zkfast::clients::handshake", Level::Info, LogFormat::Text);
        let (start, end) = line.split_once('[').expect("brackets");
        assert_eq!(start, "2026-11-22 15:47:04,007 ");
        assert!(end.starts_with("myid:1] - INFO  [") && end.contains(":handshake] - text with"), "{line}");
    }

    /// Danger: a name in a certificate or a login forges a log line, or breaks a log collector's parser.
    #[test]
    fn a_message_forges_no_line() {
        assert_eq!(
            escape_message("CN=a\n2026-01-01 INFO\r\u{1b}[2J"),
            "CN=a\n\t2026-01-01 INFO\\r\\u{1b}[2J"
        );
    }

    #[test]
    fn lines_may_be_json() {
        let line = record_line("1", "zkfast::clients::handshake", Level::Info, LogFormat::Json);
        assert_eq!(line.matches('\n').count(), 1, "{line}");
        let line: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(
            (&line["time"], &line["level"], &line["room"], &line["message"]),
            (
                &"2026-11-22T15:47:04.007Z".into(),
                &"INFO".into(),
                &"handshake".into(),
                &"text with \"quotes\"\nand a second line".into()
            )
        );
    }

    #[test]
    fn a_reader_that_is_too_slow_costs_lines_and_never_a_wait() {
        let (lines, queue) = bounded(2);
        static LOST: AtomicU64 = AtomicU64::new(0);
        let logger = Logger { lines, dropped: &LOST, my_id: String::new(), format: LogFormat::Text };
        for _ in 0..5 {
            logger
                .log(&Record::builder().args(format_args!("x")).target("zkfast").level(Level::Warn).build());
        }
        assert_eq!(LOST.load(Relaxed), 3);
        drop(logger);
        let mut out = Vec::new();
        LineWriter::new(&mut out, String::new(), LogFormat::Text).run(&queue);
        assert_eq!(String::from_utf8(out).expect("text").matches("- x\n").count(), 2);
    }

    #[test]
    fn an_error_line_is_out_before_its_writer_goes_on() {
        let (lines, queue) = bounded(2);
        let written = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
        struct Shared(std::sync::Arc<std::sync::Mutex<Vec<u8>>>);
        impl Write for Shared {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0.lock().expect("lock").extend_from_slice(bytes);
                Ok(bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let out = Shared(std::sync::Arc::clone(&written));
        let writer = thread::spawn(move || LineWriter::new(out, String::new(), LogFormat::Text).run(&queue));
        let logger = Logger { lines, dropped: &DROPPED, my_id: String::new(), format: LogFormat::Text };
        logger.log(
            &Record::builder().args(format_args!("last words")).target("zkfast").level(Level::Error).build(),
        );
        assert!(String::from_utf8_lossy(&written.lock().expect("lock")).contains("last words"));
        drop(logger);
        writer.join().expect("writer");
    }

    /// Danger: a client causes an error repeatedly, and each one is written or gets a summary of its own.
    #[test]
    fn repeated_errors_are_summed_up() {
        let (lines, queue) = bounded(16);
        let writer = thread::spawn(move || {
            let mut out = Vec::new();
            LineWriter::new(&mut out, String::new(), LogFormat::Json).run(&queue);
            String::from_utf8(out).expect("text")
        });
        let logger = Logger { lines, dropped: &DROPPED, my_id: String::new(), format: LogFormat::Json };
        for _ in 0..70 {
            logger.log(
                &Record::builder()
                    .args(format_args!("garbage"))
                    .level(Level::Error)
                    .file_static(Some("a.rs"))
                    .line(Some(1))
                    .build(),
            );
        }
        logger.flush();
        drop(logger);
        let out = writer.join().expect("writer");
        assert_eq!(out.matches("\"ERROR\"").count(), 50, "{out}");
        // One summary, unless this machine stalls.
        assert!((1..10).contains(&out.matches("\"message\":\"Omitted ").count()), "{out}");
    }

    #[test]
    fn the_level_can_be_chosen() {
        assert_eq!(parse_level(None), Some(LevelFilter::Info));
        assert_eq!(parse_level(Some("debug")), Some(LevelFilter::Debug));
        assert_eq!(parse_level(Some("nonsense")), None);
    }
}
