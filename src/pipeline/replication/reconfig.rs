//! Membership changes outside `zab`: the leader's validation of a reconfig (Q61-Q64), and the membership files.

use crate::pipeline::{fatal::end_process, pause::WriteRefusal};
use std::path::Path;
use zkfast_config::ensemble::reconfig::{ReconfigRefusal, ReconfigRules};
use zkfast_storage::member_lines;
use zkfast_wire::{ErrorCode, SessionId, Zxid, request::ReconfigRequest};
use zkfast_zab::{Membership, Node, StoredMembers};

/// Called on the pipeline's thread after the membership is stored, even if it is unchanged.
pub type MembersListener = Box<dyn FnMut(&StoredMembers) + Send>;

#[derive(Default)]
pub(in crate::pipeline) struct Reconfiguration {
    rules: ReconfigRules,
    listener: Option<MembersListener>,
    /// The version of the last committed configuration that was logged.
    reported: Option<i64>,
}

impl Reconfiguration {
    pub(in crate::pipeline) fn new(rules: ReconfigRules, listener: MembersListener) -> Self {
        Self { rules, listener: Some(listener), reported: None }
    }

    /// Validates a reconfig, in the order of Apache's checks. Returns the text of the new configuration with
    /// `zxid` as its version, or the error code.
    #[cold]
    pub(in crate::pipeline) fn decide(
        &self,
        node: &Node,
        members: &Membership,
        (session, request): (SessionId, &ReconfigRequest<'_>),
        zxid: Zxid,
    ) -> Result<String, ErrorCode> {
        let refused = |code, reason: &str| Err(ReconfigRefusal { code, reason: reason.to_owned() });
        let current = members.committed();
        let decided = if members.pending().is_some() {
            refused(WriteRefusal::ReconfigInProgress.code(), "the one before it is not committed yet")
        } else if request.config_id != -1 && request.config_id != current.version {
            refused(
                ErrorCode::BAD_VERSION,
                &format!("the version is {:x}, not {:x}", current.version, request.config_id),
            )
        } else if zxid.0 <= current.version {
            refused(
                ErrorCode::BAD_VERSION,
                &format!("the version in the dynamic file's name, {:x}, is above all zxids", current.version),
            )
        } else {
            self.rules.apply(current, request).and_then(|next| match node.leader().fixed_voter(&next) {
                Some(id) => refused(
                    WriteRefusal::ReconfigDisabled.code(),
                    &format!("server {id} would stop voting: it lacks reconfigEnabled=true"),
                ),
                None if node.leader().has_synced_quorum(&next) => Ok(next.with_version(zxid.0)),
                None => refused(
                    WriteRefusal::ReconfigWithoutQuorum.code(),
                    "too few of the new voters follow this leader and are up to date",
                ),
            })
        };
        decided.map(|next| next.to_string()).map_err(|ReconfigRefusal { code, reason }| {
            log::info!(
                "refusing a reconfig of session {session}: {:.300}",
                reason.replace(char::is_control, " ")
            );
            code
        })
    }

    /// Stores the members in the data directory, and calls the listener. `is_dynamic` is `reconfigEnabled`.
    pub(in crate::pipeline) fn store(&mut self, directory: &Path, stored: &StoredMembers, is_dynamic: bool) {
        let announced = stored.pending.as_ref().filter(|_| !stored.is_logged);
        match member_lines::update(directory, &stored.committed, announced) {
            Ok(()) => {}
            Err(error) if is_dynamic => {
                end_process("the ensemble's members cannot be stored in the data directory", error)
            }
            Err(error) => log::warn!(
                "cannot store this server's membership in {}: {error}. No znode is affected. Check the directory's free space and permissions",
                directory.display()
            ),
        }
        if !is_dynamic {
            return;
        }
        if self.reported.replace(stored.committed.version) != Some(stored.committed.version) {
            log::info!("the members of the ensemble are: {}", in_one_line(&stored.committed));
        }
        if let Some(pending) = stored.pending.as_ref().filter(|_| stored.is_logged) {
            log::info!("these members are proposed, and not known to be committed: {}", in_one_line(pending));
        }
        if let Some(listener) = &mut self.listener {
            listener(stored);
        }
    }
}

pub(in crate::pipeline) fn in_one_line(ensemble: &impl ToString) -> String {
    ensemble.to_string().replace('\n', ", ")
}
