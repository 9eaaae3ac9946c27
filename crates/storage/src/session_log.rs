//! `dataDir/zkfast_sessions.log`: the address and user of each session that writes through this server. The
//! transaction log, in Apache's format, has only session ids.
//!
//! A line has five fields with tabs between them: time, session, zxid, address, user. A full file is renamed to `.1`.

use crate::private;
use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Write},
    path::Path,
};
use zkfast_wire::{SessionId, Zxid};

/// The file's name in `dataDir`.
pub const NAME: &str = "zkfast_sessions.log";

/// The limit for each of the two files: about 80,000 lines.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// The client that sent a session's writes after `zxid`.
#[derive(Debug)]
pub struct SessionClient {
    /// The session.
    pub session: SessionId,
    /// The line applies to the transactions after this one.
    pub zxid: Zxid,
    /// The client's network address.
    pub address: String,
    /// The client's user name, without white space.
    pub user: String,
}

/// Appends a line for each client. Does not sync the file, so a power failure can lose the last lines.
pub fn append(path: &Path, time: &str, clients: impl Iterator<Item = SessionClient>) -> io::Result<()> {
    let line = |SessionClient { session, zxid, address, user }| {
        format!("{time}\t{session}\t{zxid}\t{address}\t{user}\n")
    };
    let lines: String = clients.map(line).collect();
    if path.metadata().is_ok_and(|file| file.len() + lines.len() as u64 > FILE_BYTES_MAX) {
        fs::rename(path, path.with_added_extension("1"))?;
    }
    private::append(path)?.write_all(lines.as_bytes())
}

/// Reads the lines of the wanted sessions from both files, and skips malformed lines.
pub fn read(path: &Path, is_wanted: &dyn Fn(SessionId) -> bool) -> io::Result<Vec<SessionClient>> {
    let files = File::open(path.with_added_extension("1")).into_iter().chain([File::open(path)?]);
    let number = |text: &str| Some(u64::from_str_radix(text.strip_prefix("0x")?, 16).ok()?.cast_signed());
    let parse = |line: &str| {
        // A line that was cut short is joined to the next one.
        let [.., session, zxid, address, user] = line.split('\t').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (session, zxid) = (SessionId(number(session)?), Zxid(number(zxid)?));
        is_wanted(session).then(|| SessionClient {
            session,
            zxid,
            address: address.to_owned(),
            user: user.to_owned(),
        })
    };
    let mut clients = Vec::new();
    for line in files.flat_map(|file| BufReader::new(file).split(b'\n')) {
        clients.extend(parse(String::from_utf8_lossy(&line?).trim_end_matches('\r')));
    }
    Ok(clients)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: clients that reconnect in a loop fill the disk, or a rotation loses recent lines.
    #[test]
    fn only_the_two_newest_files_are_kept() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join(NAME);
        for number in 1..=7 {
            let (address, user) = ("[::1]:7".to_owned(), "u".repeat(3 << 20));
            let client = SessionClient { session: SessionId(-number), zxid: Zxid(number), address, user };
            append(&path, "now", [client].into_iter()).unwrap();
        }
        assert_eq!(
            Vec::from_iter(read(&path, &|_| true).unwrap().iter().map(|client| client.session.0)),
            [-5, -6, -7]
        );
    }
}
