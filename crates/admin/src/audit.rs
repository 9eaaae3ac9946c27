//! The audit log (O107): one line for each change and its author, in Apache's format (`Slf4jAuditLogger`).
//!
//! A dedicated thread formats and writes the events that the cores send ([`crate::runtime::audit`]). A failed write is retried,
//! and pending lines are written then; the queue determines how the cores behave meanwhile.

use crate::{
    metrics::environment::user_name,
    runtime::{
        audit::{AuditEvent, AuditOrder, AuditReceiver, AuditResult, AuditSender, Audited, audit_lane},
        memory,
    },
};
use std::{
    fs::File,
    io::{self, Write},
    path::PathBuf,
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Duration,
};
use zkfast_config::{
    calendar::{self, date_time},
    limits,
};
use zkfast_storage::private;
use zkfast_wire::{Id, acl::address_text};

/// The delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long the end of the process waits for the last lines.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// Lines are collected for this time before they are written. A client core pays a system call to wake the
/// idle audit thread, and this delay limits the wake-ups to 200 a second.
const BATCH_WINDOW: Duration = Duration::from_millis(5);
/// Lines are written together up to so many bytes.
const CHUNK_BYTES: usize = 64 * 1024;

/// The audit log of this process. Dropping it writes the pending lines. If no successful start was reported by then, the start
/// counts as failed.
#[derive(Debug)]
pub struct AuditLog {
    sender: AuditSender,
    has_started: bool,
    /// Disconnects when the audit thread ends.
    ended: Receiver<()>,
}

impl AuditLog {
    /// Starts the audit thread, which appends to the file at `path`.
    pub fn start(path: PathBuf) -> io::Result<Self> {
        let file = private::append(&path)?;
        let (sender, receiver) = audit_lane(limits::AUDIT_LINES);
        let (end, ended) = mpsc::channel::<()>();
        let mut writer =
            AuditWriter { path, file, text: Vec::new(), date: String::new(), server_user: user_name() };
        thread::Builder::new().name("audit".to_owned()).spawn(move || {
            memory::stay_small();
            writer.run(&receiver);
            drop(end);
        })?;
        Ok(Self { sender, has_started: false, ended })
    }

    /// A sender for a thread that produces audit events.
    pub fn sender(&self) -> AuditSender {
        self.sender.clone()
    }

    /// Logs that the server has started.
    pub fn started(&mut self) {
        self.has_started = true;
        self.sender.record(AuditEvent::of_server(Audited::ServerStart, AuditResult::Success));
    }

    /// Logs that the server was asked to stop.
    pub fn stops(&self) {
        self.sender.record(AuditEvent::of_server(Audited::ServerStop, AuditResult::Invoked));
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        if !self.has_started {
            self.sender.record(AuditEvent::of_server(Audited::ServerStart, AuditResult::Failure));
        }
        let is_over = self.sender.order(AuditOrder::Stop)
            && self.ended.recv_timeout(END_TIMEOUT) == Err(RecvTimeoutError::Disconnected);
        if !is_over {
            log::error!("the audit log is blocked: its last lines are lost. Check its disk");
        }
    }
}

struct AuditWriter {
    path: PathBuf,
    file: File,
    /// Lines that are not written yet.
    text: Vec<u8>,
    /// The formatted timestamp of the current batch of lines.
    date: String,
    /// The account of this process, which Apache logs for the server's own actions.
    server_user: String,
}

impl AuditWriter {
    fn run(&mut self, receiver: &AuditReceiver) {
        while let Ok(first) = receiver.orders.recv() {
            thread::sleep(BATCH_WINDOW);
            self.date = date(calendar::wall_ms());
            let mut next = Some(first);
            while let Some(order) = next {
                self.report_lost(receiver.take_lost());
                match order {
                    AuditOrder::Line(event) => {
                        put_line(&mut self.text, &self.date, &event, &self.server_user)
                    }
                    AuditOrder::Reopen => {
                        self.write();
                        self.reopen();
                    }
                    AuditOrder::Stop => return self.write(),
                }
                if self.text.len() >= CHUNK_BYTES {
                    self.write();
                    self.date = date(calendar::wall_ms());
                }
                next = receiver.orders.try_recv().ok();
            }
            self.write();
        }
    }

    fn report_lost(&mut self, lost: u64) {
        if lost > 0 {
            let message = format!(
                "{lost} lines of the audit log are missing, because it could not be written fast enough"
            );
            log::error!("{}: {message}", self.path.display());
            // Use the format of the other lines, so that log parsers find this one.
            let _ = writeln!(self.text, "{} ERROR {LOGGER}: {message}", self.date);
        }
    }

    /// Writes the pending lines, and retries until the disk accepts them.
    fn write(&mut self) {
        let mut written = 0;
        let mut is_reported = false;
        while written < self.text.len() {
            match self.file.write(&self.text[written..]) {
                Ok(count) if count > 0 => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                outcome => {
                    if !std::mem::replace(&mut is_reported, true) {
                        let why =
                            outcome.map_or_else(|error| error.to_string(), |_| "it takes nothing".to_owned());
                        log::error!(
                            "cannot write the audit log {}: {why}. Retrying; audit lines may be dropped meanwhile. Check that disk",
                            self.path.display()
                        );
                    }
                    thread::sleep(RETRY_DELAY);
                    // An operator may free space by moving the file away. An open descriptor would keep that
                    // space.
                    if let Ok(file) = private::append(&self.path) {
                        self.file = file;
                    }
                }
            }
        }
        self.text.clear();
    }

    fn reopen(&mut self) {
        match private::append(&self.path) {
            Ok(file) => self.file = file,
            Err(error) => {
                log::error!("cannot reopen {}: {error}. Still logging to the old file", self.path.display());
            }
        }
    }
}

/// The name of the logger in Apache's audit lines.
const LOGGER: &str = "audit.Slf4jAuditLogger";

fn date(now_ms: i64) -> String {
    format!("{},{:03}", date_time(now_ms), now_ms.rem_euclid(1000))
}

/// Appends the line of an event. Fields without a value are left out, as in Apache (`AuditEvent`). This runs
/// for every write, so it appends directly to `out`.
fn put_line(out: &mut Vec<u8>, date: &str, event: &AuditEvent, server_user: &str) {
    let (level, result) = match event.result {
        AuditResult::Success => ("INFO", "success"),
        AuditResult::Failure => ("ERROR", "failure"),
        AuditResult::Invoked => ("INFO", "invoked"),
    };
    // Writing to a Vec cannot fail.
    let _ = write!(out, "{date} {level} {LOGGER}: ");
    if let Some(session) = event.session {
        let _ = write!(out, "session={session}\t");
    }
    if let Some(client) = &event.client {
        put_users(out, &client.identities);
        put_field(out, "ip", &address_text(client.address));
    } else {
        put_field(out, "user", server_user);
    }
    put_field(out, "operation", event.operation.name());
    let more = [
        ("znode", event.znode.as_deref()),
        ("znode_type", event.create_flags.and_then(create_mode)),
        ("acl", event.acl.as_deref()),
    ];
    for (name, value) in more {
        if let Some(value) = value {
            put_field(out, name, value);
        }
    }
    let _ = writeln!(out, "result={result}");
}

fn put_field(out: &mut Vec<u8>, name: &str, value: &str) {
    out.extend_from_slice(name.as_bytes());
    out.push(b'=');
    put_clean(out, value);
    out.push(b'\t');
}

/// Prevents a value from injecting fields or lines. Apache's latest code removes the same characters.
fn put_clean(out: &mut Vec<u8>, value: &str) {
    if value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return out.extend_from_slice(value.as_bytes());
    }
    let mut bytes = [0; 4];
    for char in value.chars().filter(|char| !char.is_control()) {
        out.extend_from_slice(char.encode_utf8(&mut bytes).as_bytes());
    }
}

/// Appends the client's authenticated identities, comma-separated (`AuthUtil.getUsers`): the user name of a digest, the whole
/// id otherwise.
fn put_users(out: &mut Vec<u8>, identities: &[Id<'_>]) {
    let name_length = |id: &Id<'_>| match &*id.scheme {
        "digest" => id.id.find(':').unwrap_or(id.id.len()),
        // These are not authentication schemes.
        "super" | "world" | "auth" => 0,
        _ => id.id.len(),
    };
    let mut is_first = true;
    for id in identities {
        let name = &id.id[..name_length(id)];
        if name.trim().is_empty() {
            continue;
        }
        let before = if std::mem::take(&mut is_first) { "user=" } else { "," };
        out.extend_from_slice(before.as_bytes());
        put_clean(out, name);
    }
    if !is_first {
        out.push(b'\t');
    }
}

/// `CreateMode`'s names (OP34).
const fn create_mode(flags: i32) -> Option<&'static str> {
    Some(match flags {
        0 => "persistent",
        1 => "ephemeral",
        2 => "persistent_sequential",
        3 => "ephemeral_sequential",
        4 => "container",
        5 => "persistent_with_ttl",
        6 => "persistent_sequential_with_ttl",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::audit::AuditedClient;
    use zkfast_wire::SessionId;

    fn create(path: &str) -> AuditEvent {
        let identities = [Id::new("ip", "::1"), Id::new("digest", "ann:x="), Id::new("super", "")];
        AuditEvent {
            session: Some(SessionId(0x1f)),
            client: Some(AuditedClient {
                identities: identities.into(),
                address: "127.0.0.1".parse().expect("an address"),
            }),
            znode: Some(path.to_owned()),
            create_flags: Some(3),
            ..AuditEvent::of_server(Audited::Create, AuditResult::Success)
        }
    }

    fn line(event: &AuditEvent) -> String {
        let mut out = Vec::new();
        put_line(&mut out, &date(7), event, "zookeeper");
        String::from_utf8(out).expect("text")
    }

    /// O107. Danger: a znode's name forges an audit line.
    #[test]
    fn a_line_has_apache_s_fields_and_is_one_line() {
        let text = line(&create("/a\n\tresult=x"));
        let (begin, fields) = text.split_once(": ").expect("a logger");
        assert!(begin.ends_with(",007 INFO audit.Slf4jAuditLogger"), "{begin}");
        assert_eq!(
            fields,
            "session=0x1f\tuser=::1,ann\tip=127.0.0.1\toperation=create\tznode=/aresult=x\t\
             znode_type=ephemeral_sequential\tresult=success\n"
        );
        let stop = line(&AuditEvent::of_server(Audited::ServerStop, AuditResult::Invoked));
        assert!(stop.ends_with(": user=zookeeper\toperation=serverStop\tresult=invoked\n"), "{stop}");
    }

    /// Danger: after a rotation, lines still go to the old file, or are lost between the two files.
    #[test]
    fn audit_log_is_reopened_after_rotation() {
        let home = tempfile::tempdir().expect("temporary directory");
        let (path, old) = (home.path().join("audit"), home.path().join("audit.1"));
        let mut audit = AuditLog::start(path.clone()).expect("a log");
        audit.started();
        std::fs::rename(&path, &old).expect("moved");
        audit.sender.record(create("/a"));
        assert!(audit.sender.order(AuditOrder::Reopen));
        audit.sender.record(create("/b"));
        drop(audit);
        let texts = [old, path].map(|path| std::fs::read_to_string(path).expect("text"));
        assert!(texts[0].contains("znode=/a\t") && texts[1].contains("znode=/b\t"), "{texts:?}");
        assert_eq!(texts.map(|text| text.lines().count()), [2, 1]);
    }
}
