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
    pub(super) zxid_before: Zxid,
}

impl UndoAdvice {
    /// Call this before the first delete.
    pub(super) fn begin(shell: &Shell, root: &str) -> Result<Self, CommandError> {
        // `settled_zxid` syncs, and returns the server's last zxid. That zxid separates the earlier writes of
        // this session from its later ones.
        let zxid_before = settled_zxid(&mut shell.client(), root).at(root)?;
        Ok(Self { root: root.to_owned(), zxid_before })
    }

    /// Call this after the last delete, whatever its outcome.
    pub(super) fn print(self, shell: &mut Shell) {
        let mut client = shell.client();
        let connected = client.wait_connected(RECONNECT_WAIT);
        let zxid_after = connected.and_then(|()| settled_zxid(&mut client, &self.root)).ok();
        let session = client.granted().session;
        let may_run_more_commands = !shell.runs_one_command && !client.state().has_ended();
        drop(client);
        if zxid_after == Some(self.zxid_before) {
            // No transaction was committed, so nothing was deleted.
            return;
        }
        // Without a zxid that ends the range, the undo command selects all deletes of this session after
        // `zxid_before`.
        let is_open_ended = zxid_after.is_none_or(|zxid_after| zxid_after < self.zxid_before);
        if is_open_ended && may_run_more_commands {
            shell.output.note(
                "Warning: the connection was lost, so the undo command also covers this session's later \
                 deletes. Start a new session with 'connect' before you delete more.",
            );
        }
        let root = path::under(&shell.servers.chroot, &self.root);
        let deletion =
            BulkDeletion { root, sessions: vec![session], before: self.zxid_before, after: zxid_after };
        let servers = Vec::from_iter(shell.servers.servers.iter().map(ToString::to_string)).join(",");
        let server = shell_word(&servers);
        let command = format!("{} --server {server}{}", deletion.command(), shell.credential_options);
        let text = format!("To undo this deletion, on a server's host run: {command}");
        shell.output.note_with_json(&text, &JsonLine::UndoAdvice { note: &text, undo: &command });
    }
}
