//! The plan of `zkfast undo`: one entry for each znode. The same value is printed and carried out. The
//! *accident* is the set of changes to reverse, and the *source* is the files that recorded them.

use crate::{
    files::{diff, replay::PastState},
    shell::{
        error::CommandResult,
        json::JsonLine,
        sequence,
        state::Shell,
        writer::{
            run::{print_change, print_write},
            target::{NodeChange, TargetNode, difference},
        },
    },
};

/// Why an undo leaves a znode, or a part of it, as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum UndoConflict {
    /// A later change has set these fields.
    Changed {
        data: bool,
        acl: bool,
    },
    /// A later change has deleted the znode.
    Deleted,
    /// The old data was protected, and the current ACL would publish it.
    ExposesOldData,
    /// A later change has set protected data, and the old ACL would publish it.
    ExposesLaterData,
    /// The accident created the znode, and it has other children now.
    Children,
    /// The parent is missing or ephemeral, and the plan does not create it.
    NoParent,
    Unreadable,
}

impl UndoConflict {
    fn reason(self) -> Option<&'static str> {
        match self {
            Self::Changed { data, acl } => difference(data, acl),
            Self::Deleted => Some("deleted"),
            Self::ExposesOldData => Some("readable by anyone now; restore its ACL first"),
            Self::ExposesLaterData => Some("data, which the old ACL would publish"),
            Self::Children => Some("children"),
            Self::NoParent => Some("no parent"),
            Self::Unreadable => Some("unreadable"),
        }
    }
}

/// Everything that an undo does to one znode, and leaves undone.
pub(super) struct UndoEntry<'a> {
    pub(super) write: TargetNode<'a>,
    pub(super) conflict: Option<UndoConflict>,
    /// The write discards a later change, because the operator has named the znode.
    pub(super) overwrites: bool,
    /// The counter that the znode should get, if that is above `--counter-max`.
    pub(super) counter_above_limit: Option<u32>,
    /// The znode in the source, and its target.
    pub(super) states: [&'a PastState; 2],
}

/// How much of a plan is printed. Each level includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PlanDetail {
    Conflicts,
    Writes,
    Values,
}

pub(super) struct UndoPlan<'a> {
    /// Depth first, and siblings by name, so that a consumer receives the items of a queue in order.
    pub(super) entries: Vec<UndoEntry<'a>>,
    /// The number of deleted ephemeral znodes, which do not return.
    pub(super) ephemerals: u64,
}

impl UndoPlan<'_> {
    pub(super) fn writes(&self) -> Vec<&TargetNode<'_>> {
        self.entries.iter().map(|entry| &entry.write).filter(|write| write.has_effect()).collect()
    }

    pub(super) fn conflicts(&self) -> impl Iterator<Item = (&str, UndoConflict)> {
        self.entries.iter().filter_map(|entry| Some((&*entry.write.path, entry.conflict?)))
    }

    /// Conflicts and warnings come last, where a long plan does not push them off the screen.
    pub(super) fn print(&self, shell: &mut Shell, detail: PlanDetail) -> CommandResult {
        for entry in self.entries.iter().filter(|_| detail >= PlanDetail::Writes) {
            print_write(shell, &entry.write)?;
            if detail == PlanDetail::Values && entry.write.change != NodeChange::NONE {
                let mut lines = Vec::new();
                let diff = diff::describe(&entry.write.path, entry.states, &mut lines);
                shell.output.result(&lines.join("\n"), &JsonLine::Diff { diff })?;
            }
        }
        for (path, conflict) in self.conflicts() {
            print_change(shell, "conflict", path, conflict.reason())?;
        }
        for entry in &self.entries {
            let path = &entry.write.path;
            if entry.overwrites {
                shell.output.note(&format!("Warning: the plan overwrites a later change of {path}."));
            }
            if let Some(counter) = entry.counter_above_limit {
                sequence::warn_above_limit(shell, path, counter);
            }
        }
        if let Some(entry) = self.entries.iter().find(|entry| entry.write.may_raise_in_steps) {
            sequence::warn_of_steps(shell, &entry.write.path);
        }
        Ok(())
    }
}
