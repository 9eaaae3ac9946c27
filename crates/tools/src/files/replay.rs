//! Reads all of a source's history, for `history` and `undo`. To follow selected znodes, it gives one
//! snapshot and the logs after it to `zkfast_history::past_node`.

use super::{
    coverage::LogExtent,
    log::{self, DecodedRecord, ReadStart},
    output::Printer,
    place::{self, ToolInput},
    point::HistoryPoint,
};
use crate::error::ToolError;
use std::{io::Read, path::Path};
pub(crate) use zkfast_history::past_node::{FollowedNodes, PastNode, PastState, restorable_mode};
use zkfast_history::{
    logged_change::LoggedChange,
    missing::{self, MissingPeriod},
    past_node::NodeFollower,
};
use zkfast_storage::{backup_file::BackupReader, misnamed::FileKind, snapshot::InvalidSnapshot};
use zkfast_wire::Zxid;

/// A part of a server's history that has no gap. A member begins a new part when it receives a leader's
/// snapshot, and sets the files of the previous part aside.
pub(super) struct HistoryPart<'a> {
    pub(super) source: &'a Path,
    pub(super) input: ToolInput,
    /// The zxid of its oldest snapshot.
    pub(super) oldest: Option<Zxid>,
}

impl<'a> HistoryPart<'a> {
    /// The parts that have logs, oldest first.
    pub(super) fn all(source: &'a Path, input: &ToolInput) -> Result<Vec<Self>, ToolError> {
        let ToolInput::Directories(dirs) = input else {
            let oldest = matches!(input, ToolInput::File(FileKind::Backup)).then_some(Zxid::ZERO);
            return Ok(vec![Self { source, input: input.clone(), oldest }]);
        };
        let mut parts = Vec::new();
        for part in dirs.superseded().into_iter().map(|(_, folders)| folders).chain([dirs.clone()]) {
            if part.logs.exists() && !place::snapshots_and_logs(&part)?.1.is_empty() {
                let oldest = place::snapshots_and_logs(&part)?.0.first().map(|oldest| oldest.zxid);
                parts.push(Self { source, input: ToolInput::Directories(part), oldest });
            }
        }
        Ok(parts)
    }

    /// Sets `nodes` to their states in the newest snapshot that has no part of transaction `first` or a later
    /// one. Returns the zxid of that snapshot.
    pub(super) fn load<T>(
        &self,
        nodes: &mut FollowedNodes<T>,
        first: Zxid,
        printer: &Printer,
    ) -> Result<Zxid, ToolError> {
        let mut scan = |plain: &mut dyn Read| {
            nodes.values_mut().for_each(|(state, _)| *state = None);
            nodes.load(plain)
        };
        if let ToolInput::Directories(dirs) = &self.input {
            for file in place::snapshots_and_logs(dirs)?.0.iter().rev().filter(|file| file.zxid < first) {
                printer.stage("reading a snapshot", Some(place::total_bytes([file])));
                let plain = printer.open_snapshot(&file.path).map_err(InvalidSnapshot::Io);
                match plain.and_then(|mut plain| scan(&mut plain)) {
                    Ok(facts) if facts.newest < first => return Ok(file.zxid),
                    Ok(_) => {}
                    Err(reason) => {
                        printer.note(format_args!("warning: skipping {}: {reason}", file.path.display()))
                    }
                }
            }
        } else {
            let mut reader = BackupReader::open(self.source)?;
            printer.stage("reading a snapshot", None);
            if let Some(span) = reader.index(|_| {}).spans.iter().rfind(|span| span.base.exact_from < first) {
                scan(&mut reader.into_snapshot(span)).map_err(ToolError::at(self.source))?;
                return Ok(span.base.zxid);
            }
        }
        Err(ToolError::Failed(format!(
            "{} has no usable snapshot from before {first}",
            self.source.display()
        )))
    }

    /// Applies the transactions after `base` to `nodes`, and visits each change with the old and the new
    /// state. Returns the last zxid, and the missing periods after `base`.
    pub(super) fn follow<T>(
        &self,
        nodes: &mut FollowedNodes<T>,
        base: Zxid,
        printer: &mut Printer,
        mut visit: impl FnMut(&LoggedChange<'_>, [&PastState; 2], &mut T),
    ) -> Result<(Zxid, Vec<MissingPeriod>), ToolError> {
        let start = ReadStart::After(base);
        let mut extent = log::read(&self.input, self.source, start, printer, |_, (header, txn, _)| {
            nodes.apply(&header, &txn, |nodes, change, states| {
                nodes.get_mut(change.path).into_iter().for_each(|(_, notes)| visit(change, states, notes));
            });
            Ok(())
        })?;
        extent.missing.retain(|period| period.through.is_none_or(|(through, _)| through > base));
        Ok((extent.span.map_or(base, |span| span.last.0), extent.missing))
    }
}

/// Reads `parts`, which are all of `input`, without the logs that end before `since`. `visit` receives the
/// index of the part too. Returns the extent of the whole, and that of each part.
pub(super) fn read_parts(
    input: &ToolInput,
    parts: &[HistoryPart<'_>],
    since: Option<HistoryPoint>,
    printer: &mut Printer,
    mut visit: impl FnMut(usize, DecodedRecord<'_>),
) -> Result<(LogExtent, Vec<LogExtent>), ToolError> {
    // List the snapshots first: a running server may write a newer one while the logs are read.
    let snapshots = match input {
        ToolInput::Directories(dirs) => place::snapshots_and_logs(dirs)?.0,
        ToolInput::File(_) => Vec::new(),
    };
    let begins_earlier = |part: &HistoryPart<'_>| match &part.input {
        ToolInput::Directories(dirs) => {
            dirs.logs().is_ok_and(|logs| log::first_needed(&logs, since).is_some())
        }
        ToolInput::File(_) => false,
    };
    let first = parts.iter().rposition(begins_earlier).unwrap_or(0);
    let (mut whole, mut each) = (LogExtent::default(), Vec::new());
    each.resize_with(first, LogExtent::default);
    for (index, part) in parts.iter().enumerate().skip(first) {
        let extent = log::read(&part.input, part.source, ReadStart::Since(since), printer, |_, decoded| {
            visit(index, decoded);
            Ok(())
        })?;
        whole.append(&extent);
        each.push(extent);
    }
    // The server may have logged nothing since it received a snapshot, or since it was restored.
    let logged = whole.end.map_or(Zxid::ZERO, |(zxid, _)| zxid);
    missing::only_in_snapshot(&snapshots, logged, Zxid(i64::MAX)).into_iter().for_each(|end| whole.skip(end));
    Ok((whole, each))
}
