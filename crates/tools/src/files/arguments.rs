//! The command lines of the verbs that work on files.

use super::point::{self, HistoryPoint, TimeCrossings};
use crate::{connection::ConnectionOptions, error::ToolError, text::format::FormatOption};
use clap::{Args, Subcommand};
use std::{ops::RangeInclusive, path::PathBuf};
use zkfast_config::StartError;
use zkfast_history::selection::{KINDS, session_range, zxid_range};
use zkfast_wire::{SessionId, TxnHeader, Zxid};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum LogVerb {
    /// Print the transactions of a log, a data directory or a backup, one on each line.
    Dump(LogDumpArguments),
    /// Make a damaged log readable. The original is kept in a folder beside it.
    Repair(LogRepairArguments),
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum SnapshotVerb {
    /// Print sessions and znodes, one on each line.
    Dump(SnapshotDumpArguments),
    /// Print the znodes in which two snapshots differ. Exit code 1 if there are any.
    Diff(SnapshotDiffArguments),
    /// Print totals, and the subtrees that take the most space.
    Summary(SnapshotSummaryArguments),
}

#[derive(Clone, Debug, Args)]
pub(super) struct SubtreeOption {
    /// Only this znode and those below it.
    #[arg(long, value_name = "ZNODE", default_value = "/", value_parser = znode)]
    pub(super) path: String,
}

impl SubtreeOption {
    pub(super) fn includes(&self, path: &str) -> bool {
        self.path == "/" || zkfast_client::path::relative(&self.path, path).is_some()
    }
}

fn znode(text: &str) -> Result<String, &'static str> {
    match text.trim_end_matches('/') {
        _ if !text.starts_with('/') => Err("the path of a znode begins with /"),
        "" => Ok("/".to_owned()),
        path => Ok(path.to_owned()),
    }
}

#[derive(Clone, Debug, Args)]
pub(crate) struct RangeOptions {
    /// Only from this zxid (0x100000007), time (2026-03-01T14:05:00Z) or age (30m, 1h, 7d) on.
    #[arg(long, value_name = "POINT", value_parser = point::parse_or_age)]
    pub(super) since: Option<HistoryPoint>,
    /// Only up to this zxid, time or age.
    #[arg(long, value_name = "POINT", value_parser = point::parse_or_age)]
    pub(super) until: Option<HistoryPoint>,
}

impl RangeOptions {
    /// Ages count backwards, so `--since 1s --until 1h` is easily typed.
    pub(crate) fn require_order(&self) -> Result<(), ToolError> {
        let is_reversed = match self.since.zip(self.until) {
            Some((HistoryPoint::Zxid(since), HistoryPoint::Zxid(until))) => since > until,
            Some((HistoryPoint::Time(since), HistoryPoint::Time(until))) => since > until,
            _ => false,
        };
        if is_reversed {
            return Err(ToolError::Usage("--since is later than --until. Swap their values".to_owned()));
        }
        Ok(())
    }

    /// A check against backward clock jumps, for each end of the range that is a time.
    pub(super) fn crossings(&self) -> Vec<TimeCrossings> {
        let ends =
            [self.since.and_then(TimeCrossings::just_before), self.until.and_then(TimeCrossings::just_after)];
        ends.into_iter().flatten().collect()
    }

    pub(super) fn includes(&self, &TxnHeader { zxid, time_ms, .. }: &TxnHeader) -> bool {
        self.since.is_none_or(|since| since.compare(zxid, time_ms).is_le())
            && self.until.is_none_or(|until| until.compare(zxid, time_ms).is_ge())
    }
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SelectionOptions {
    /// Select the changes of these sessions, such as 0x1a,0x1c..0x2f.
    #[arg(long, value_name = "SESSIONS", value_delimiter = ',', value_parser = session_range)]
    pub(crate) by: Vec<RangeInclusive<SessionId>>,
    /// Only the transactions of this kind.
    #[arg(long, value_name = "KIND", value_parser = KINDS)]
    pub(crate) only: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct HistoryFiles {
    /// A zoo.cfg, a data directory, a backup or a log. [default: the zoo.cfg that start would use]
    pub(crate) source: Option<PathBuf>,
    /// The configuration file, or the directory that contains zoo.cfg.
    #[arg(long, value_name = "ZOO_CFG", conflicts_with = "source")]
    pub(crate) config: Option<PathBuf>,
    /// dataLogDir, if the logs are not in the data directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_log_dir: Option<PathBuf>,
    /// Another server's zkfast_sessions.log, for the addresses and users of its clients. May be repeated.
    #[arg(long, value_name = "FILE")]
    pub(crate) sessions: Vec<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct HistoryArguments {
    /// The znode. Changes below it are shown too.
    #[arg(value_name = "ZNODE", value_parser = znode)]
    pub(super) path: String,
    #[command(flatten)]
    pub(crate) source: HistoryFiles,
    #[command(flatten)]
    pub(super) range: RangeOptions,
    #[command(flatten)]
    pub(super) selection: SelectionOptions,
    /// Print the old and the new data and ACL of each znode.
    #[arg(long)]
    pub(super) diff: bool,
    /// How many of the newest changes are printed. Recursive deletes are left out last.
    #[arg(long, value_name = "N", default_value_t = 200)]
    pub(super) limit: usize,
    /// The server to name in the undo commands. [default: the one in zoo.cfg]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) server: Option<String>,
    #[command(flatten)]
    pub(super) format: FormatOption,
}

#[derive(Clone, Debug, Args)]
#[command(args_override_self = true)]
pub(crate) struct UndoArguments {
    /// The znode. Changes below it are reversed too.
    #[arg(value_name = "ZNODE", value_parser = znode, default_value = "/")]
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) source: HistoryFiles,
    /// Select the changes that the first zxid's session made in this range.
    #[arg(long, value_name = "FIRST[..LAST]", value_parser = zxid_range)]
    #[arg(conflicts_with_all = ["since", "until"])]
    pub(crate) zxid: Option<RangeInclusive<Zxid>>,
    #[command(flatten)]
    pub(crate) selection: SelectionOptions,
    #[command(flatten)]
    pub(crate) range: RangeOptions,
    /// Discard the later changes of this znode, and of no other. May be repeated.
    #[arg(long, value_name = "ZNODE", value_parser = znode)]
    pub(crate) overwrite: Vec<String>,
    /// Print the plan and change nothing.
    #[arg(short = 'n', long)]
    pub(crate) dry_run: bool,
    /// Add the current and the planned data and ACL to the plan.
    #[arg(long)]
    pub(crate) diff: bool,
    /// Carry out the plan without a confirmation, also at a terminal.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Raise no sequence counter above this value. [default: 10000000 where that takes many transactions]
    #[arg(long, value_name = "N")]
    pub(crate) counter_max: Option<u32>,
    #[command(flatten)]
    pub(crate) format: FormatOption,
    #[command(flatten)]
    pub(crate) connection: ConnectionOptions,
}

impl UndoArguments {
    /// Requires `--zxid` or `--by`, because an undo never guesses which changes to reverse.
    pub(crate) fn require_selection(&self) -> Result<(), StartError> {
        if self.zxid.is_none() && self.selection.by.is_empty() {
            return Err(StartError::configuration(
                "select the changes to reverse with --zxid or --by",
                "'zkfast history ZNODE' lists the changes, each with its undo command.",
            ));
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Args)]
pub(crate) struct LogDumpArguments {
    /// A log, a backup, a data directory, or the zoo.cfg that names one.
    pub(super) source: PathBuf,
    #[command(flatten)]
    pub(super) subtree: SubtreeOption,
    #[command(flatten)]
    pub(super) range: RangeOptions,
    /// Print the data of znodes, not only its length.
    #[arg(long, short)]
    pub(super) data: bool,
    #[command(flatten)]
    pub(super) format: FormatOption,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct LogRepairArguments {
    /// The log. Its server must be stopped.
    pub(super) log: PathBuf,
    /// If transactions are damaged, discard the first damaged one and all later ones.
    #[arg(long, conflicts_with = "skip")]
    pub(super) cut: bool,
    /// Skip damaged transactions and keep the rest. Do not use it on an ensemble member, whose data would then differ.
    #[arg(long)]
    pub(super) skip: bool,
    /// dataDir, if the log is in a separate dataLogDir. Its snapshots determine whether later logs must be discarded too.
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(super) format: FormatOption,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SnapshotDumpArguments {
    /// A snapshot; or a data directory or zoo.cfg, for the newest one.
    pub(super) snapshot: PathBuf,
    #[command(flatten)]
    pub(super) subtree: SubtreeOption,
    /// Print the data of znodes, not only its length.
    #[arg(long, short)]
    pub(super) data: bool,
    #[command(flatten)]
    pub(super) format: FormatOption,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SnapshotDiffArguments {
    /// A snapshot; or a data directory or zoo.cfg, for the newest one.
    pub(super) old: PathBuf,
    /// The snapshot to compare it with.
    pub(super) new: PathBuf,
    #[command(flatten)]
    pub(super) subtree: SubtreeOption,
    /// Compare zxids, times, owners and exact counters too, not only data, ACLs and versions.
    #[arg(long)]
    pub(super) stat: bool,
    #[command(flatten)]
    pub(super) format: FormatOption,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SnapshotSummaryArguments {
    /// A snapshot; or a data directory or zoo.cfg, for the newest one.
    pub(super) snapshot: PathBuf,
    #[command(flatten)]
    pub(super) subtree: SubtreeOption,
    /// How many levels below --path get a row.
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub(super) depth: usize,
    /// How many rows are printed, the largest first; 0 for all.
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(super) top: usize,
    #[command(flatten)]
    pub(super) format: FormatOption,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct VerifyArguments {
    /// A data directory or the zoo.cfg that names one; or a log, a snapshot or a backup; - for standard input.
    pub(super) source: PathBuf,
    /// dataLogDir, if the logs are not in the data directory.
    #[arg(long, value_name = "DIR")]
    pub(super) data_log_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(super) format: FormatOption,
}
