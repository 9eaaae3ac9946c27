//! A claim is a lock on a run's root: the ephemeral znode `ROOT/running`, held by one session of the run. It
//! keeps a second generator from deleting the znodes that the first one uses.

use crate::{
    connection::client::Client,
    workload::operation::{literal, put_delete},
};
use anyhow::{bail, ensure};
use zkfast_wire::{ErrorCode, OpCode, SessionId};

/// The claim of one run.
#[derive(Clone, Debug)]
pub struct Claim {
    pub(crate) path: String,
    /// The znode's data, which names this process and its host.
    pub(crate) owner: String,
    /// The last session that has tried to create the znode; 0 before the first.
    pub(crate) session: SessionId,
    state: State,
    root: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Requested,
    Held,
    Refused,
}

impl Claim {
    /// A claim on `root` for this process.
    pub fn of(root: &str) -> Self {
        Self {
            path: path(root),
            owner: owner_text(&host(), std::process::id()),
            session: SessionId(0),
            state: State::Requested,
            root: root.to_owned(),
        }
    }

    /// Handles the reply to the create. A claim that was once held is never refused: after an expiry, the
    /// znode may still be that of the run's old session.
    pub(crate) fn answered(&mut self, code: ErrorCode) {
        self.state = match (self.state, code) {
            (State::Requested | State::Refused, ErrorCode::NODE_EXISTS) => State::Refused,
            _ => State::Held,
        };
    }

    /// Fails if another generator has created the znode first.
    pub(crate) fn ensure_not_refused(&self) -> anyhow::Result<()> {
        ensure!(
            self.state != State::Refused,
            "another loadgen has begun to work beneath {}; give each a root of its own with --root",
            self.root
        );
        Ok(())
    }
}

fn path(root: &str) -> String {
    format!("{root}/running")
}

fn owner_text(host: &str, process: u32) -> String {
    format!("loadgen, process {process} on {host}")
}

fn host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The process id in a claim's data, if the process ran on this host.
fn local_process(owner: &str) -> Option<u32> {
    let (process, on) = owner.strip_prefix("loadgen, process ")?.split_once(" on ")?;
    (on == host()).then(|| process.parse().ok()).flatten()
}

/// Fails if another generator is using `root`. Deletes the claim of a dead generator on this host.
pub fn ensure_root_is_free(client: &mut Client, root: &str) -> anyhow::Result<()> {
    let path = path(root);
    let Some((data, _)) = client.get(&path)? else { return Ok(()) };
    let owner = String::from_utf8_lossy(&data);
    let is_other_live_process = |process: u32| {
        process != std::process::id() && std::path::Path::new(&format!("/proc/{process}")).exists()
    };
    if local_process(&owner).is_some_and(|process| !is_other_live_process(process)) {
        client.call(OpCode::Delete, |out| put_delete(out, literal(&path)))?;
        return Ok(());
    }
    bail!(
        "{root} is in use ({owner}); give each loadgen a root of its own with --root. If that one is dead, its session \
         ends within its timeout (30 s unless --session-timeout says otherwise)"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_is_identified_by_its_description() {
        assert_eq!(local_process(&owner_text(&host(), 42)), Some(42));
        assert_eq!(local_process(&owner_text("elsewhere.example", 42)), None);
        assert_eq!(local_process("something else"), None);
    }

    /// A session that expires in the middle of a run must not end the run.
    #[test]
    fn only_the_first_answer_can_refuse() {
        let mut claim = Claim::of("/loadgen");
        assert_eq!(claim.path, "/loadgen/running");
        claim.answered(ErrorCode::OK);
        claim.answered(ErrorCode::NODE_EXISTS);
        assert!(claim.ensure_not_refused().is_ok());
        let mut other = Claim::of("/loadgen");
        other.answered(ErrorCode::NODE_EXISTS);
        assert!(other.ensure_not_refused().unwrap_err().to_string().contains("--root"));
    }
}
