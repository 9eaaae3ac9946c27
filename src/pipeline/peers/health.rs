//! Keeps a member's health on disk, and tells the operator for whom an election waits. `zab` owns the health itself.

use crate::{
    metrics::MetricsRegistry,
    pipeline::{context::TurnContext, replication::Replication},
};
use std::io;
use zkfast_storage::member_state;
use zkfast_wire::ServerId;
use zkfast_zab::{Condition, ElectionWait, Health, Role};

/// Between two checks of a waiting election. A wait is reported when two checks find the same.
const CHECK_MS: u64 = 500;

/// What a member has found in its files at the start.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StartHealth {
    pub health: Health,
    /// The time of the last transaction, if the log has its record.
    pub last_time_ms: Option<i64>,
    /// With `db.autocreate=false`, it had the file `initialize`.
    pub is_declared_new: bool,
}

#[derive(Debug, Default)]
pub(in crate::pipeline) struct HealthWatch {
    stored: Option<Health>,
    next_check_ms: u64,
    wait: Option<ElectionWait>,
    is_reported: bool,
}

impl HealthWatch {
    /// Writes the health to disk if it has changed.
    pub(super) fn store(&mut self, context: &TurnContext, health: Health) -> io::Result<()> {
        if self.stored != Some(health) {
            let line = (health.condition != Condition::Intact).then(|| health.to_string());
            member_state::write(&context.options.dirs.snapshots, line.as_deref())?;
            self.stored = Some(health);
        }
        Ok(())
    }

    /// Called with each tick of `zab`. Returns whether an operator has accepted this member's loss.
    pub(super) fn check(
        &mut self,
        context: &TurnContext,
        replication: &Replication,
        registry: &MetricsRegistry,
    ) -> bool {
        let node = replication.node();
        // A failure is retried, and ends the process when the next epoch depends on it.
        let _ = self.store(context, node.health());
        if context.now_ms < self.next_check_ms {
            return false;
        }
        self.next_check_ms = context.now_ms + CHECK_MS;
        let wait = node.election_wait();
        let is_steady = std::mem::replace(&mut self.wait, wait) == self.wait;
        let text = self.wait.as_ref().filter(|_| is_steady).map(explain);
        if let (Some(text), false) = (&text, std::mem::replace(&mut self.is_reported, is_steady)) {
            log::warn!("No leader can be elected: {text}");
        }
        registry.set_notice(
            text.or_else(|| node.has_diverged().then(|| zkfast_storage::diverged::REASON.to_owned())),
        );
        node.role() == Role::Looking
            && !node.health().condition.is_intact()
            && member_state::is_loss_accepted(&context.options.dirs.snapshots)
    }
}

fn explain(wait: &ElectionWait) -> String {
    let list = |servers: &[ServerId]| {
        servers.iter().map(|id| format!("server {id}")).collect::<Vec<_>>().join(" and ")
    };
    let (recovering, absent) = (list(&wait.recovering), list(&wait.absent));
    let remedy = match wait.absent.is_empty() {
        true => "No intact server has all writes that may have been acknowledged. Repair the files or restore a backup"
            .to_owned(),
        false => format!(
            "Waiting for {absent}, which may have acknowledged writes that the others lack. Start {absent}"
        ),
    };
    format!(
        "the data of {recovering} is empty, incomplete or damaged. {remedy}, or run `zkfast members accept-loss` on {recovering} \
         to continue without those writes"
    )
}
