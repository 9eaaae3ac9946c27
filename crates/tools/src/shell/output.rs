//! Standard output and standard error of the shell, as text or as lines of JSON.

use super::{
    error::{CommandError, CommandResult},
    json::JsonLine,
    progress::WalkProgress,
};
use crate::text::{
    json::{AsText, compact},
    local_time::java_date,
};
use std::{
    borrow::Cow,
    io::{self, BufWriter, IsTerminal, Stdout, Write},
};
use zkfast_client::{ClientEvent, ClientState, RemovedWatch};
use zkfast_wire::{ErrorCode, EventKind, Stat, Zxid};

pub(super) struct ShellOutput {
    pub(super) is_json: bool,
    /// The text has zkCli's banner and all its events, because scripts for zkCli skip a fixed number of
    /// lines.
    pub(super) mimics_zk_cli: bool,
    is_terminal: bool,
    out: BufWriter<Stdout>,
    pub(super) progress: WalkProgress,
}

impl ShellOutput {
    pub(super) fn new(is_json: bool, is_zk_cli: bool) -> Self {
        let mimics_zk_cli = is_zk_cli && !is_json;
        Self {
            is_json,
            mimics_zk_cli,
            is_terminal: io::stdout().is_terminal(),
            out: BufWriter::new(io::stdout()),
            progress: WalkProgress::new(!is_json && !is_zk_cli),
        }
    }

    /// Counts a step of a walk, and shows the count on a terminal if the walk takes long.
    pub(super) fn count_node(&mut self) -> CommandResult {
        self.show_count(self.progress.nodes() + 1, "read")
    }

    /// The same with the total so far, and with what was done to those nodes.
    pub(super) fn show_count(&mut self, nodes: u64, action: &'static str) -> CommandResult {
        if self.progress.set(nodes, action) {
            self.flush()?;
            self.progress.show();
        }
        Ok(())
    }

    /// A line on standard output in text format; nothing in JSON format.
    pub(super) fn text(&mut self, text: &str) -> CommandResult {
        if self.is_json { Ok(()) } else { self.line(text) }
    }

    /// A line on standard output in JSON format; nothing in text format.
    pub(super) fn json(&mut self, json: &JsonLine<'_>) -> CommandResult {
        if self.is_json { self.line(&compact(json)) } else { Ok(()) }
    }

    /// A result in whichever format was asked for.
    pub(super) fn result(&mut self, text: &str, json: &JsonLine<'_>) -> CommandResult {
        self.text(text)?;
        self.json(json)
    }

    /// A line on standard output, whatever the format.
    pub(super) fn line(&mut self, text: &str) -> CommandResult {
        self.partial_line(text)?;
        writeln!(self.out).map_err(CommandError::Output)
    }

    /// As [`Self::line`], without the line break.
    pub(super) fn partial_line(&mut self, text: &str) -> CommandResult {
        if self.is_terminal {
            self.progress.hide();
        }
        let text = if self.is_terminal { printable(text) } else { text.into() };
        self.out.write_all(text.as_bytes()).map_err(CommandError::Output)
    }

    /// Exactly these bytes, unless standard output is a terminal.
    pub(super) fn raw(&mut self, bytes: &[u8]) -> CommandResult {
        if self.is_terminal {
            return self.line(&String::from_utf8_lossy(bytes));
        }
        self.out.write_all(bytes).map_err(CommandError::Output)
    }

    /// The lines of a stat if `is_wanted`, in text format.
    pub(super) fn stat(&mut self, stat: &Stat, is_wanted: bool) -> CommandResult {
        if is_wanted { self.text(&stat_text(stat)) } else { Ok(()) }
    }

    /// A match of `find`.
    pub(super) fn print_match(&mut self, path: &str, stat: Option<&Stat>) -> CommandResult {
        self.result(path, &JsonLine::Stat { path, stat: stat.map(Into::into) })
    }

    /// A result that is only a stat. JSON format always has it.
    pub(super) fn node_stat(&mut self, path: &str, stat: &Stat, is_wanted: bool) -> CommandResult {
        self.json(&JsonLine::Stat { path, stat: Some(stat.into()) })?;
        self.stat(stat, is_wanted)
    }

    /// A remark on standard error, after all output so far.
    pub(super) fn note(&mut self, text: &str) {
        self.note_with_json(text, &JsonLine::Note { note: text });
    }

    /// A note that JSON output leaves out.
    pub(super) fn text_note(&mut self, text: &str) {
        if !self.is_json {
            self.note(text);
        }
    }

    pub(super) fn error(&mut self, error: &CommandError) {
        let (code, path) = match error {
            CommandError::Request(error, path) => (error.code().map(ErrorCode::name), path.as_str()),
            _ => (None, ""),
        };
        let text = error.to_string();
        self.note_with_json(&text, &JsonLine::Error { error: &text, code, path });
    }

    /// A note with its own object in JSON format.
    pub(super) fn note_with_json(&mut self, text: &str, json: &JsonLine<'_>) {
        self.progress.hide();
        // Ignore an error here. The flush at the end of the command reports it.
        let _ = self.out.flush();
        let text = if self.is_json { compact(json).into() } else { printable(text) };
        let _ = io::stderr().write_all(format!("{text}\n").as_bytes());
    }

    pub(super) fn flush(&mut self) -> CommandResult {
        self.out.flush().map_err(CommandError::Output)
    }

    /// The text or JSON of an event, without the last line break.
    pub(super) fn event(&self, event: &ClientEvent) -> String {
        let (state, kind, path, zxid) = match event {
            ClientEvent::State(state) => (state_name(*state), "None", None, Zxid(-1)),
            ClientEvent::LoggedIn => ("SaslAuthenticated", "None", None, Zxid(-1)),
            ClientEvent::Node { kind, path, zxid } => {
                ("SyncConnected", event_name(*kind), Some(path.as_str()), *zxid)
            }
            ClientEvent::WatchRemoved(watch, path) => {
                let kind = match watch {
                    RemovedWatch::Data => "DataWatchRemoved",
                    RemovedWatch::Children => "ChildWatchRemoved",
                    RemovedWatch::Persistent => "PersistentWatchRemoved",
                };
                ("SyncConnected", kind, Some(path.as_str()), Zxid(-1))
            }
            ClientEvent::Dropped(count) if self.is_json => {
                return compact(&JsonLine::DroppedEvents { dropped_events: *count });
            }
            ClientEvent::Dropped(count) => {
                return format!("{count} watch events came too fast and were dropped.");
            }
        };
        if self.is_json {
            let zxid = (zxid.0 >= 0).then_some(AsText(zxid));
            return compact(&JsonLine::Event { event: kind, state, path, zxid });
        }
        let path = printable(path.unwrap_or("null"));
        format!("\nWATCHER::\n\nWatchedEvent state:{state} type:{kind} path:{path} zxid: {}", zxid.0)
    }
}

pub(super) fn event_name(kind: EventKind) -> &'static str {
    match kind {
        EventKind::NodeCreated => "NodeCreated",
        EventKind::NodeDeleted => "NodeDeleted",
        EventKind::NodeDataChanged => "NodeDataChanged",
        EventKind::NodeChildrenChanged => "NodeChildrenChanged",
    }
}

fn state_name(state: ClientState) -> &'static str {
    match state {
        ClientState::Disconnected => "Disconnected",
        ClientState::Connected => "SyncConnected",
        ClientState::ConnectedReadOnly => "ConnectedReadOnly",
        ClientState::Expired => "Expired",
        ClientState::AuthFailed => "AuthFailed",
        ClientState::Closed => "Closed",
    }
}

/// Escapes control characters, so that a node's data cannot send commands to the terminal.
fn printable(text: &str) -> Cow<'_, str> {
    let is_unsafe = |char: char| char.is_control() && !matches!(char, '\n' | '\t');
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let escape = |char| if is_unsafe(char) { format!("\\x{:02x}", u32::from(char)) } else { char.into() };
    text.replace("\r\n", "\n").chars().map(escape).collect::<String>().into()
}

/// A stat as zkCli prints it (row O119).
fn stat_text(stat: &Stat) -> String {
    let Stat {
        czxid,
        mzxid,
        pzxid,
        cversion,
        version,
        aversion,
        ephemeral_owner,
        data_length,
        num_children,
        ..
    } = stat;
    let (ctime, mtime) = (java_date(stat.ctime_ms), java_date(stat.mtime_ms));
    format!(
        "cZxid = {czxid}\nctime = {ctime}\nmZxid = {mzxid}\nmtime = {mtime}\npZxid = {pzxid}\ncversion = {cversion}\n\
         dataVersion = {version}\naclVersion = {aversion}\nephemeralOwner = {ephemeral_owner}\ndataLength = {data_length}\n\
         numChildren = {num_children}"
    )
}

/// The table that `get -x` prints (Netty's `ByteBufUtil.prettyHexDump`).
pub(super) fn hex_dump(data: &[u8]) -> String {
    if data.is_empty() {
        return String::new();
    }
    let rule = format!("+{:-<8}+{:-<49}+{:-<16}+", "", "", "");
    let columns: String = (0..16).map(|column| format!("{column:3x}")).collect();
    let mut text = format!("{:9}+{:-<49}+\n{:9}|{columns} |\n{rule}\n", "", "", "");
    for (row, bytes) in data.chunks(16).enumerate() {
        let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let shown = |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' };
        let letters: String = bytes.iter().map(shown).collect();
        text += &format!("|{:08x}|{hex:48} |{letters:16}|\n", row * 16);
    }
    text + &rule
}

/// `1 node`, `2 nodes`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
