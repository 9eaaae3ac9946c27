//! Finds the user and the address of a session id in the servers' session logs (`zkfast_sessions.log`).

use super::span::LogSpan;
use std::{
    collections::{BTreeMap, HashMap},
    path::PathBuf,
};
use zkfast_host::text::escaped;
use zkfast_storage::{
    DataDirs,
    session_log::{self, SessionClient},
};
use zkfast_wire::{SessionId, Zxid};

/// The clients of each session, by the zxid at which they were logged.
pub struct KnownClients(BTreeMap<(SessionId, Zxid), SessionClient>);

/// The id of the server that created the session (row S1).
pub fn server_of(session: SessionId) -> u8 {
    session.0.to_be_bytes()[0]
}

impl KnownClients {
    /// Reads the session log beside `dirs`, and the `files` of other servers.
    pub fn read(dirs: Option<&DataDirs>, files: &[PathBuf]) -> Result<Self, String> {
        let mut clients = Vec::new();
        for file in files {
            clients.extend(
                session_log::read(file, &|_| true).map_err(|error| format!("{}: {error}", file.display()))?,
            );
        }
        if let Some(dirs) = dirs {
            clients.extend(Self::of(dirs, |_| true).0.into_values());
        }
        Ok(Self::index(clients))
    }

    /// The wanted sessions in the session log beside `dirs`.
    pub(crate) fn of(dirs: &DataDirs, is_wanted: impl Fn(SessionId) -> bool) -> Self {
        let path = dirs.snapshots.join("..").join(session_log::NAME);
        Self::index(session_log::read(&path, &is_wanted).unwrap_or_default())
    }

    fn index(clients: Vec<SessionClient>) -> Self {
        Self(clients.into_iter().map(|client| ((client.session, client.zxid), client)).collect())
    }

    /// The user and the host of each session.
    pub fn authors(&self) -> HashMap<SessionId, String> {
        let author = |client: &SessionClient| {
            let host = client.address.trim_end_matches(char::is_numeric);
            (client.session, format!("{} {host}", client.user))
        };
        self.0.values().map(author).collect()
    }

    /// The session's client at the start of `span`, or else its first client within it.
    pub fn during(&self, session: SessionId, span: LogSpan) -> Option<&SessionClient> {
        let known = self.0.range((session, Zxid(i64::MIN))..(session, span.last.0));
        known.map(|(_, client)| client).reduce(|old, new| if new.zxid < span.first.0 { new } else { old })
    }

    /// Names the author of the changes by `session` and by `more` sessions after it.
    pub fn describe(client: Option<&SessionClient>, session: SessionId, more: usize) -> String {
        let sessions = match more {
            0 => format!("session {session}"),
            _ => format!("session {session} and {more} more"),
        };
        match client {
            Some(client) => {
                format!("{} from {}, {sessions}", escaped(&client.user), escaped(&client.address))
            }
            None if session == SessionId(0) => "the leader".to_owned(),
            None => format!("{sessions} of server {}", server_of(session)),
        }
    }
}
