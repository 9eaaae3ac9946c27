//! Prints the `zkfast undo` command that reverses a `deleteall`, a `find -delete`, or the writes of
//! `restore`, `import -f` or `undo --overwrite`.
//!
//! The session writes nothing else while a command runs. So the session, and a zxid on each side of the
//! command, select exactly its writes, also those whose replies were lost.

use super::{
    error::{AtPath, CommandError, CommandResult},
    json::JsonLine,
    signals,
    state::{RECONNECT_WAIT, Shell},
};
use crate::files::local_server;
use std::time::Duration;
use zkfast_client::path;
use zkfast_history::undo_command::{BulkDeletion, settled_zxid};
use zkfast_host::text::{absolute_word, shell_word};
use zkfast_wire::Zxid;

/// Runs `write` with signals deferred. With `undo_root`, it then prints the command that reverses the writes
/// below that path, whatever their outcome.
pub(super) fn follow_writes(
    shell: &mut Shell,
    undo_root: Option<&str>,
    write: impl FnOnce(&mut Shell) -> CommandResult,
) -> CommandResult {
    signals::deferred(shell, |shell| {
        let advice = undo_root.map(|root| UndoAdvice::begin(shell, root)).transpose()?;
        let outcome = write(shell);
        if let Some(advice) = advice {
            advice.print_command(shell, "these writes", "", Duration::ZERO);
        }
        outcome
    })
}

pub(super) struct UndoAdvice {
    /// The root of the changes, without the chroot.
    root: String,
    /// The last transaction before the command.
    pub(super) zxid_before: Zxid,
}

impl UndoAdvice {
    /// Call this before the first write.
    pub(super) fn begin(shell: &Shell, root: &str) -> Result<Self, CommandError> {
        // `settled_zxid` syncs, and returns the server's last zxid. That zxid separates the earlier writes of
        // this session from its later ones.
        let zxid_before = settled_zxid(&mut shell.client(), root).at(root)?;
        Ok(Self { root: root.to_owned(), zxid_before })
    }

    /// Call this after the last delete, whatever its outcome.
    pub(super) fn print(self, shell: &mut Shell) {
        self.print_command(shell, "this deletion", " --only delete", RECONNECT_WAIT);
    }

    fn print_command(self, shell: &mut Shell, subject: &str, only: &str, reconnect_wait: Duration) {
        let mut client = shell.client();
        let connected = client.wait_connected(reconnect_wait);
        let zxid_after = connected.and_then(|()| settled_zxid(&mut client, &self.root)).ok();
        let session = client.granted().session;
        let may_run_more_commands = !shell.runs_one_command && !client.state().has_ended();
        drop(client);
        if zxid_after == Some(self.zxid_before) {
            // No transaction was committed, so nothing was changed.
            return;
        }
        // Without a zxid that ends the range, the undo command selects all changes of this session after
        // `zxid_before`.
        let is_open_ended = zxid_after.is_none_or(|zxid_after| zxid_after < self.zxid_before);
        if is_open_ended && may_run_more_commands {
            shell.output.note(
                "Warning: the connection was lost, so the undo command also covers this session's later \
                 changes. Start a new session with 'connect' before you write more.",
            );
        }
        let root = path::under(&shell.servers.chroot, &self.root);
        let changes =
            BulkDeletion { root, sessions: vec![session], before: self.zxid_before, after: zxid_after };
        let servers = Vec::from_iter(shell.servers.servers.iter().map(ToString::to_string)).join(",");
        let command = format!(
            "zkfast undo {}{} {}{only} --server {}{}",
            shell_word(&changes.root),
            source_words(shell),
            changes.selection(),
            shell_word(&servers),
            shell.credential_options
        );
        let text = format!("To undo {subject}, on a server's host run: {command}");
        shell.output.note_with_json(&text, &JsonLine::UndoAdvice { note: &text, undo: &command });
    }
}

/// The files of a server on this host, with a space before each word. Without them `zkfast undo` searches
/// for a `zoo.cfg`, and would find none for a member of `zkfast ensemble`.
fn source_words(shell: &Shell) -> String {
    let Some(dirs) = local_server::directories(&shell.servers.servers) else { return String::new() };
    let [data, logs] = [&dirs.snapshots, &dirs.logs].map(|dir| absolute_word(dir.parent().unwrap_or(dir)));
    if logs == data { format!(" {data}") } else { format!(" {data} --data-log-dir {logs}") }
}
