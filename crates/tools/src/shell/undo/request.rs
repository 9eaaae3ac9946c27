//! Converts the arguments of `zkfast undo`, or the options of the shell's `restore -undo`, to an
//! [`UndoRequest`]. Its *accident* is the set of changes to reverse.

use super::plan::PlanDetail;
use crate::{
    error::ToolError,
    files::{
        arguments::UndoArguments,
        place::ToolInput,
        undo::{self, OverwrittenNodes},
    },
    shell::{error::CommandError, sequence, syntax::Invocation},
};
use std::{
    io::{self, IsTerminal},
    path::Path,
};
use zkfast_client::path;
use zkfast_history::{
    clients::KnownClients,
    selection::{Accident, KINDS, session_range, zxid_range},
};
use zkfast_wire::Zxid;

/// The step that follows the printed plan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UndoMode {
    Preview,
    Confirm,
    Write,
}

pub(crate) struct UndoRequest<'a> {
    /// The root of the accident's subtree, without the shell's chroot.
    pub(super) root: &'a str,
    pub(super) accident: Accident<'a>,
    pub(super) source: &'a Path,
    pub(super) log_dir: Option<&'a Path>,
    pub(super) overwrites: OverwrittenNodes,
    pub(super) counter_max: Option<u32>,
    /// The addresses and users of sessions. If set, the output first names who made the changes.
    pub(super) clients: Option<KnownClients>,
    pub(super) detail: PlanDetail,
    pub(super) mode: UndoMode,
}

impl<'a> UndoRequest<'a> {
    pub(crate) fn of_arguments(arguments: &'a UndoArguments, source: &'a Path) -> Result<Self, ToolError> {
        let log_dir = arguments.source.data_log_dir.as_deref();
        let mut accident = Accident {
            root: &arguments.path,
            zxids: arguments.zxid.clone().unwrap_or(Zxid::ZERO..=Zxid(i64::MAX)),
            sessions: arguments.selection.by.clone(),
            kind: arguments.selection.only.as_deref(),
            only_deletes: false,
            is_open_ended: false,
        };
        if arguments.zxid.is_none() {
            undo::limit_to_range(&mut accident, &arguments.range, source, log_dir)?;
        }
        let mode = match (arguments.dry_run, io::stdin().is_terminal() && !arguments.yes) {
            (true, _) => UndoMode::Preview,
            (false, true) => UndoMode::Confirm,
            (false, false) => UndoMode::Write,
        };
        let input = ToolInput::of(source, log_dir)?;
        Ok(Self {
            root: &arguments.path,
            accident,
            source,
            log_dir,
            overwrites: OverwrittenNodes::Named(arguments.overwrite.iter().cloned().collect()),
            counter_max: arguments.counter_max,
            clients: Some(input.clients(&arguments.source.sessions)?),
            detail: if arguments.diff { PlanDetail::Values } else { PlanDetail::Writes },
            mode,
        })
    }

    /// `None` without `-undo`. `saved_root` includes the `chroot`.
    pub(crate) fn of_invocation(
        invocation: &'a Invocation,
        saved_root: &'a str,
        chroot: &str,
        source: &'a Path,
    ) -> Result<Option<Self>, CommandError> {
        let Some(zxids) = invocation.value("undo") else {
            if ["overwrite", "only", "by", "force"].iter().any(|name| invocation.has(name)) {
                return Err(CommandError::invalid("-overwrite, -only, -by and -force need -undo."));
            }
            return Ok(None);
        };
        let kind = invocation.value("only");
        if kind.is_some_and(|kind| !KINDS.contains(&kind)) {
            return Err(CommandError::invalid(format!("-only takes one of: {}.", KINDS.join(", "))));
        }
        let sessions = invocation.values("by").flat_map(|list| list.split(',')).map(session_range);
        let accident = Accident {
            root: saved_root,
            zxids: zxid_range(zxids).map_err(CommandError::Invalid)?,
            sessions: sessions.collect::<Result<_, _>>().map_err(CommandError::Invalid)?,
            kind,
            only_deletes: invocation.has("missing"),
            is_open_ended: false,
        };
        let named = invocation.values("overwrite").map(|named| path::under(chroot, named));
        let is_preview = invocation.has("n");
        Ok(Some(Self {
            root: invocation.path(),
            accident,
            source,
            log_dir: invocation.value("data-log-dir").map(Path::new),
            overwrites: match invocation.has("force") {
                true => OverwrittenNodes::All,
                false => OverwrittenNodes::Named(named.collect()),
            },
            counter_max: sequence::counter_max_option(invocation)?,
            clients: None,
            detail: if is_preview { PlanDetail::Writes } else { PlanDetail::Conflicts },
            mode: if is_preview { UndoMode::Preview } else { UndoMode::Write },
        }))
    }
}
