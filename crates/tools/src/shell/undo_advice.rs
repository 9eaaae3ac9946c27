//! Prints the `zkfast undo` command that reverses a `deleteall` or a `find -delete`.
//!
//! The session writes nothing else while a command runs. So the session, and a zxid on each side of the
//! command, select exactly its deletes, also those whose replies were lost.

use super::{
    error::{AtPath, CommandError},
    json::JsonLine,
    state::{RECONNECT_WAIT, Shell},
};
use zkfast_client::path;
use zkfast_host::{
    history::undo_command::{BulkDeletion, settled_zxid},
    text::shell_word,
};
use zkfast_wire::Zxid;

pub(super) struct UndoAdvice {
    /// The root of the deletion, without the chroot.
    root: String,
    /// The last transaction before the command.
    pub(super) before: Zxid,
}

impl UndoAdvice {
    /// Call this before the first delete.
    pub(super) fn begin(shell: &Shell, root: &str) -> Result<Self, CommandError> {
        Ok(Self { root: root.to_owned(), before: settled_zxid(&mut shell.client(), root).at(root)? })
    }

    /// Call this after the last delete, whatever its outcome.
    pub(super) fn print(self, shell: &mut Shell) {
        let mut client = shell.client();
        let connected = client.wait_connected(RECONNECT_WAIT);
        let deletion = BulkDeletion {
            root: path::under(&shell.servers.chroot, &self.root).to_string(),
            sessions: vec![client.granted().session],
            before: self.before,
            after: connected.and_then(|()| settled_zxid(&mut client, &self.root)).ok(),
        };
        let may_write_again = !shell.has_free_stdin && !client.state().has_ended();
        drop(client);
        if deletion.after == Some(self.before) {
            return;
        }
        if deletion.last().is_none() && may_write_again {
            shell.output.note(
                "Warning: the connection was lost, so the undo command also covers this session's later \
                 deletes. Start a new session with 'connect' before you delete more.",
            );
        }
        let servers = Vec::from_iter(shell.servers.servers.iter().map(ToString::to_string)).join(",");
        let server = shell_word(&servers);
        let command = format!("{} --server {server}{}", deletion.command(), shell.credential_options);
        let text = format!("To undo this deletion, on a server's host run: {command}");
        shell.output.remark(&text, &JsonLine::UndoAdvice { note: &text, undo: &command });
    }
}
