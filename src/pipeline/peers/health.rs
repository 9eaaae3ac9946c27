//! Keeps a member's health on disk, and reports why an election cannot finish. `zab` owns the health itself.
//!
//! The **health** says whether the member's files are intact, or it is recovering lost data. An operator's
//! **consent** to a loss of data is a line that `zkfast members accept-loss` appends to the same file.

use crate::pipeline::{context::TurnContext, replication::Replication};
use std::{io, path::Path};
use zkfast_storage::member_state;
use zkfast_wire::ServerId;
use zkfast_zab::{ElectionWait, Event, Health};

/// The time between two checks of a blocked election. A cause is reported once two checks have found it.
const CHECK_MS: u64 = 500;

#[derive(Debug, Default)]
pub(in crate::pipeline) struct HealthWatch {
    stored: Option<Health>,
    /// Whether the file is written even for an intact member, so that `accept-loss` can append to it.
    invites_consent: bool,
    logged_consent_ms: Option<i64>,
    next_check_ms: u64,
    /// Why the election was blocked at the last check.
    wait: Option<ElectionWait>,
    is_reported: bool,
}

/// Writes the health file, or removes it if there is nothing to record.
pub(crate) fn store_health(directory: &Path, health: Health) -> io::Result<()> {
    member_state::write(directory, (!health.is_plain()).then(|| health.to_string()).as_deref())
}

impl HealthWatch {
    pub(super) fn store(&mut self, context: &TurnContext, health: Health) -> io::Result<()> {
        if self.stored == Some(health) {
            return Ok(());
        }
        let directory = &context.options.dirs.snapshots;
        if self.invites_consent {
            member_state::write(directory, Some(&health.to_string()))?;
        } else {
            store_health(directory, health)?;
        }
        self.stored = Some(health);
        if health.consent_ms.is_some()
            && std::mem::replace(&mut self.logged_consent_ms, health.consent_ms) != health.consent_ms
        {
            log::warn!(
                "An operator has accepted the loss of data, so recovering servers vote again. The next leader may lack acknowledged \
                 writes; check your applications' data"
            );
        }
        Ok(())
    }

    pub(super) fn is_recovering_on_disk(&self) -> bool {
        self.stored.is_some_and(|health| health.condition.is_recovering())
    }

    /// Reads an operator's consent, stores the health, and reports a blocked election. Called at each tick of
    /// `zab`. The caller carries out the effects.
    pub(super) fn check(&mut self, context: &TurnContext, replication: &mut Replication) {
        let is_due = context.now_ms >= self.next_check_ms;
        if is_due
            && (self.invites_consent || !replication.node().data().health().is_plain())
            && let Some(consent_ms) = member_state::consent_ms(&context.options.dirs.snapshots)
        {
            replication.deliver(context, Event::LossAccepted { consent_ms });
            self.stored = None;
        }
        let node = replication.node();
        if self.invites_consent != node.data().refuses_candidates() {
            self.invites_consent = node.data().refuses_candidates();
            self.stored = None;
        }
        // A failure is retried, and ends the process when the next epoch depends on it.
        let _ = self.store(context, node.data().health());
        if !is_due {
            return;
        }
        self.next_check_ms = context.now_ms + CHECK_MS;
        let wait = node.data().election_wait();
        let is_steady = std::mem::replace(&mut self.wait, wait) == self.wait;
        let text = self.wait.as_ref().filter(|_| is_steady).map(explain);
        if let (Some(text), false) = (&text, std::mem::replace(&mut self.is_reported, is_steady)) {
            let me = context.options.server_id;
            let is_named = self.wait.as_ref().is_some_and(|wait| wait.may_accept_loss.contains(&me));
            match context.registry.accept_loss_command().get().filter(|_| is_named) {
                Some(command) => log::warn!("No leader can be elected: {text}. On this host, run: {command}"),
                None => log::warn!("No leader can be elected: {text}"),
            }
        }
        context.registry.set_notice(
            text.or_else(|| node.data().has_diverged().then(|| zkfast_storage::diverged::REASON.to_owned())),
        );
    }
}

/// Describes for the operator why the election waits, and how to continue.
fn explain(wait: &ElectionWait) -> String {
    // A sentence about these servers, if there are any.
    let sentence = |servers: &[ServerId], conjunction, text: &str| {
        let names: Vec<_> = servers.iter().map(|id| format!("server {id}")).collect();
        (!names.is_empty()).then(|| text.replace("{}", &names.join(conjunction)))
    };
    let running: Vec<_> = wait.absent.iter().copied().filter(|id| !wait.down.contains(id)).collect();
    let is_lost = wait.absent.is_empty() && wait.refused.is_empty();
    let offer = match wait.would_lose_all {
        _ if !wait.refused.is_empty() => {
            "To choose the data that stays, see docs/runbooks.md, \"Diverged members\". To give up this server's data"
        }
        true => "No connected server has usable data. To continue with an EMPTY tree",
        false => "To continue without those writes",
    };
    let sentences = [
        sentence(&wait.refused, " and ", "the data of {} lacks writes that this server has committed")
            .or(sentence(&wait.recovering, " and ", "the data of {} is empty, incomplete or damaged")),
        sentence(&wait.absent, " and ", "Waiting for {}, which may have acknowledged writes that the others lack"),
        sentence(&wait.down, " and ", "Start {}"),
        sentence(&running, " and ", "Check the log of {} (connected, but not voting)"),
        is_lost.then(|| "No intact server has all writes that may have been acknowledged. Repair the files or restore a backup".to_owned()),
        wait.needs_tree.then(|| format!("{offer}, stop this server, move its version-2 directories aside, and start it")),
        sentence(&wait.may_accept_loss, " or ", &format!("{offer}, run `zkfast members accept-loss` on {{}}")),
    ];
    sentences.into_iter().flatten().collect::<Vec<_>>().join(". ")
}
