//! The `zkfast undo` and `zkfast history` commands that are printed for a change or a bulk deletion.

use super::{
    changes::HistoryLine,
    selection::{Accident, KINDS, range_text},
};
use std::path::PathBuf;
use zkfast_client::{Client, ClientError};
use zkfast_host::text::{absolute_word, shell_word};
use zkfast_storage::DataDirs;
use zkfast_wire::{SessionId, Zxid};

/// A zxid that separates the earlier writes of the client's session from its later ones. It is at least the
/// zxid of each earlier write.
pub fn settled_zxid(client: &mut Client, path: &str) -> Result<Zxid, ClientError> {
    // The sync is needed because a follower may lag. Only the reply to a read is sure to have the server's
    // zxid, and an error reply has it too.
    let unless_refused = |error| if let ClientError::Refused(_) = error { Ok(()) } else { Err(error) };
    client.sync(path).or_else(unless_refused)?;
    client.exists(path, false).map(drop).or_else(unless_refused)?;
    Ok(client.last_zxid())
}

/// The deletes that one command or one confirmation has caused.
pub struct BulkDeletion {
    /// The path on the server.
    pub root: String,
    /// The deleting sessions. The command lists each, because a range would include other clients' sessions.
    pub sessions: Vec<SessionId>,
    /// The [`settled_zxid`] before the first delete.
    pub before: Zxid,
    /// The [`settled_zxid`] after the last delete, if it is known.
    pub after: Option<Zxid>,
}

impl BulkDeletion {
    /// The end of the range. Without one, the command covers all later deletes of the sessions.
    pub fn last(&self) -> Option<Zxid> {
        self.after.filter(|after| *after > self.before)
    }

    /// The undo command for the files of a running server.
    pub fn command_on_server(&self, dirs: &DataDirs, server: Option<String>) -> String {
        let undo = Undo::of_server(dirs, server, Zxid::ZERO..Zxid::ZERO);
        let start = format!("zkfast undo {} {}", shell_word(&self.root), absolute_word(&undo.source));
        undo.with_options(vec![start, self.selection(), "--only delete".to_owned()])
    }

    /// The options that select all changes of the sessions in the range, whatever their kind.
    pub fn selection(&self) -> String {
        let first = Zxid(self.before.0 + 1);
        let range = match self.last() {
            // The start of an epoch is not a transaction, and `--zxid` requires that its last zxid is in the
            // logs.
            Some(last) if last.counter() == 0 => format!("--since {first} --until {last}"),
            Some(last) => format!("--zxid {}", range_text(&(first..=last))),
            None => format!("--since {first}"),
        };
        let sessions = Vec::from_iter(self.sessions.iter().map(ToString::to_string)).join(",");
        format!("{range} --by {sessions}")
    }
}

/// Builds the undo commands for one `source` of logs and snapshots.
pub struct Undo {
    pub source: PathBuf,
    /// This field and the next two become the options `--data-log-dir`, `--server` and `--sessions`.
    pub log_dir: Option<PathBuf>,
    pub server: Option<String>,
    pub session_logs: Vec<PathBuf>,
    /// The zxids whose state each part of the source can restore. A member begins a new part when it receives
    /// a leader's snapshot.
    pub states: Vec<std::ops::Range<Zxid>>,
}

impl Undo {
    /// For the files of a running server, which have these `states`.
    pub(crate) fn of_server(dirs: &DataDirs, server: Option<String>, states: std::ops::Range<Zxid>) -> Self {
        Self {
            source: dirs.snapshots.with_file_name(""),
            log_dir: (dirs.logs != dirs.snapshots).then(|| dirs.logs.with_file_name("")),
            server,
            session_logs: Vec::new(),
            states: vec![states],
        }
    }

    /// The command that lists the changes to the subtree at `path`.
    pub(crate) fn history_command(&self, path: &str) -> String {
        let command = format!("zkfast history {} {}", shell_word(path), absolute_word(&self.source));
        self.with_options(vec![command])
    }

    /// The index of the part that has the state before `line`.
    pub fn part_of(&self, line: &HistoryLine) -> Option<usize> {
        self.states.iter().rposition(|states| states.contains(&Zxid(line.first.0.0 - 1)))
    }

    /// The command that reverses `line`; `None` if its kind cannot be undone, its znodes are ephemeral or
    /// under `/zookeeper`, or no single part of the source covers it.
    pub fn command(&self, line: &HistoryLine, accident: &Accident<'_>) -> Option<String> {
        if line.kind.is_some_and(|kind| !KINDS.contains(&kind))
            || line.is_ephemeral
            || zkfast_client::path::relative("/zookeeper", &line.path).is_some()
            || self.states[self.part_of(line)?].end < line.last.0
        {
            return None;
        }
        let (root, zxids) = (shell_word(&line.path), range_text(&accident.zxids));
        let mut words = vec![format!("zkfast undo {root} {} --zxid {zxids}", absolute_word(&self.source))];
        words.extend(line.kind.filter(|_| line.first != line.last).map(|kind| format!("--only {kind}")));
        let sessions = Vec::from_iter(accident.sessions.iter().map(range_text));
        words.extend((line.sessions.len() > 1).then(|| format!("--by {}", sessions.join(","))));
        Some(self.with_options(words))
    }

    fn with_options(&self, mut words: Vec<String>) -> String {
        words.extend(self.log_dir.iter().map(|dir| format!("--data-log-dir {}", absolute_word(dir))));
        words.extend(self.session_logs.iter().map(|file| format!("--sessions {}", absolute_word(file))));
        words.extend(self.server.iter().map(|server| format!("--server {}", shell_word(server))));
        words.join(" ")
    }
}
