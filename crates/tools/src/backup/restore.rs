//! `zkfast restore`: creates the data directories of one server or of an ensemble from a backup.
//!
//! The restored state has no sessions, and an epoch above all that clients have seen. It depends on nothing but the backup and the
//! command line, so each host of an ensemble can restore by itself.
//!
//! The membership is not rolled back with the data: hosts that still have their first `zoo.cfg` could elect a
//! second leader. A data directory keeps its own membership. The backup's membership goes into a separate
//! file, which only a server of the same ensemble uses (`known_members` in zkfast-host).

use super::{
    arguments::RestoreArguments,
    salvage::{Salvage, exit_code},
};
use crate::{
    error::ToolError,
    files::{
        backup_span::{self, span_text},
        lenient_tree_config,
        output::Printer,
        place::{self, ToolInput},
        point::{HistoryPoint, TimeCrossings},
    },
    text::json::AsText,
};
use serde::Serialize;
use std::{
    borrow::Cow,
    io::Read,
    path::{Path, PathBuf},
    process::ExitCode,
};
use zkfast_config::{Config, my_id};
use zkfast_history::span::time_text;
use zkfast_host::launch::lost_data::check_working_directory;
use zkfast_host::{installation::scripts, launch::directories::snapshot_options};
use zkfast_storage::{
    DataDirs,
    backup_file::{BackupItem, BackupReader, BackupSpan},
    misnamed::FileKind,
    recovery::plan::digest_finding,
    restore::{RestoreTarget, end_sessions, is_reconfigured},
    snapshot::{InvalidSnapshot, SnapshotFile, SnapshotOptions},
    snapshot_scan,
};
use zkfast_tree::Tree;
use zkfast_wire::{Epoch, ServerId, TxnHeader, Zxid};
use zkfast_zab::{RECOVERY_EPOCH_GAP, new_history_epoch};

/// Where one server's data goes.
struct Destination {
    data_dir: PathBuf,
    dirs: DataDirs,
    /// To be written into `myid`.
    id: Option<ServerId>,
    options: SnapshotOptions,
}

/// The tree at one point of a backup.
pub(super) struct SavedState {
    pub(super) tree: Tree,
    /// The time of that point, if it is known.
    pub(super) time_ms: Option<i64>,
    /// The highest epoch in the backup, also after that state.
    epoch: Epoch,
}

/// A tree that does not match its digests lacks writes or has wrong data, so it requires `--salvage`.
pub(super) fn check_digest(
    tree: &mut Tree,
    source: &Path,
    salvage: &mut Salvage,
    printer: &Printer,
) -> Result<(), ToolError> {
    printer.stage("comparing digests", None);
    tree.settle_digest();
    digest_finding(tree, source).map_or(Ok(()), |finding| salvage.accept_loss(finding, printer))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RestoreJson<'a> {
    restored: AsText<Zxid>,
    time: Option<String>,
    zxid: AsText<Zxid>,
    epoch: i64,
    znodes: usize,
    sessions_closed: usize,
    directories: Vec<Cow<'a, str>>,
    replaced: Vec<Cow<'a, str>>,
}

pub(crate) fn run(arguments: &RestoreArguments) -> Result<ExitCode, ToolError> {
    let until = arguments.before.map(|zxid| HistoryPoint::Zxid(Zxid(zxid.0 - 1))).or(arguments.until);
    let destinations = destinations(arguments)?;
    let path = match until {
        Some(_) => place::file_or_piped(&arguments.backup, &[FileKind::Backup], "a backup")?,
        None => place::file_or_standard_input(&arguments.backup)?,
    };
    let mut printer = Printer::new(arguments.format);
    let mut salvage = Salvage::of_process(arguments.salvage);
    let SavedState { mut tree, time_ms, epoch } = match ToolInput::of(path, None)? {
        ToolInput::File(FileKind::Backup) => load_backup(path, until, &mut salvage, &printer)?,
        ToolInput::File(FileKind::Snapshot) if until.is_none() => load_snapshot(path, &printer)?,
        ToolInput::Directories(_) => {
            return Err(ToolError::Usage(format!(
                "{} is a data directory. Make a backup of it first: zkfast backup --from",
                path.display()
            )));
        }
        other => return Err(other.wrong_kind(path, "a backup")),
    };
    check_digest(&mut tree, path, &mut salvage, &printer)?;

    printer.stage("opening the directories", None);
    let targets = destinations
        .iter()
        .map(|destination| open(destination, arguments.force))
        .collect::<Result<Vec<_>, _>>()?;
    let epoch = choose_epoch(arguments.epoch, epoch, &destinations, &targets)?;
    let (restored, sessions) = (tree.last_applied(), tree.sessions().len());
    // Derive the counter of the new zxid from the state, so that hosts restored from different backups or
    // points get different zxids.
    let counter = crc32fast::hash(&[restored.0, tree.digest()].map(i64::to_be_bytes).concat()) >> 4;
    let members = tree.members().filter(|members| is_reconfigured(members) && !arguments.new_members);
    end_sessions(&mut tree, Zxid::new(epoch, counter + 1)).map_err(ToolError::at(path))?;
    // Clear /zookeeper/config. Each server sets it at its start.
    tree.set_config("", Zxid::ZERO, 0);

    printer.stage("writing", None);
    let (mut replaced, mut has_members) = (Vec::new(), members.is_some());
    for (destination, target) in destinations.iter().zip(&targets) {
        let keeps_members = !arguments.new_members && target.members().is_some();
        has_members |= keeps_members;
        let written = target
            .stage(&mut tree, members.as_ref(), destination.options)
            .and_then(|()| target.commit(destination.id, keeps_members));
        replaced.extend(written.map_err(|error| {
            ToolError::Failed(format!(
                "cannot restore {}: {error}. Start no server before a restore has succeeded",
                destination.data_dir.display()
            ))
        })?);
    }

    let (zxid, znodes, time) = (tree.last_applied(), tree.node_count() - 1, time_ms.map(time_text));
    let when = time.as_ref().map_or(String::new(), |time| format!(" ({time})"));
    let directories: Vec<_> =
        destinations.iter().map(|destination| destination.data_dir.to_string_lossy()).collect();
    let replaced: Vec<_> = replaced.iter().map(|folder| folder.to_string_lossy()).collect();
    let mut lines = vec![
        format!(
            "Restored the state of {restored}{when} into {}: {znodes} znodes; {sessions} sessions were closed.",
            directories.join(", ")
        ),
        format!("Its zxid is {zxid} now. All servers of an ensemble must have the same."),
    ];
    lines.extend(
        (!replaced.is_empty()).then(|| format!("What was there before is in {}.", replaced.join(", "))),
    );
    lines.extend(has_members.then(|| {
        "Servers of a reconfigured ensemble keep its members, even with an older zoo.cfg. To go by zoo.cfg alone, restore with --new-members.".to_owned()
    }));
    let json = RestoreJson {
        restored: AsText(restored),
        time,
        zxid: AsText(zxid),
        epoch: epoch.0,
        znodes,
        sessions_closed: sessions,
        directories,
        replaced,
    };
    printer.result(&lines.join("\n"), &json)?;
    Ok(exit_code(salvage.has_loss))
}

fn destinations(arguments: &RestoreArguments) -> Result<Vec<Destination>, ToolError> {
    let options = SnapshotOptions { has_digest: true, ..SnapshotOptions::default() };
    let plain =
        |data_dir: PathBuf, id| Destination { dirs: DataDirs::new(&data_dir, None), data_dir, id, options };
    let mut all: Vec<Destination> = arguments.data_dir.iter().map(|dir| plain(dir.clone(), None)).collect();
    for (out, id) in arguments.out.iter().flat_map(|out| arguments.servers.iter().map(move |id| (out, id))) {
        all.push(plain(out.join(id.to_string()), Some(ServerId((*id).into()))));
    }
    for file in &arguments.config {
        // The server's Java flags apply too.
        let flags = scripts::server_flags(file);
        let cfg = Config::read(file, &flags, None).map_err(|error| ToolError::Usage(error.to_string()))?;
        check_working_directory(&cfg)?;
        let options = snapshot_options(&cfg.storage);
        let dirs = DataDirs::new(&cfg.data_dir, Some(&cfg.data_log_dir));
        all.push(Destination { data_dir: cfg.data_dir, dirs, id: None, options });
    }
    for (index, Destination { data_dir, id, .. }) in all.iter().enumerate() {
        let refusal = if data_dir.ends_with("version-2") {
            "is what lies in a data directory: name its parent"
        } else if all[..index].iter().any(|other| other.data_dir == *data_dir) {
            "is named twice"
        } else if id.is_some()
            && my_id::read(data_dir).ok().is_none_or(|found| found.is_some() && found != *id)
        {
            "has the myid of another server"
        } else {
            continue;
        };
        return Err(ToolError::Usage(format!("{} {refusal}", data_dir.display())));
    }
    Ok(all)
}

fn open(destination: &Destination, may_replace: bool) -> Result<RestoreTarget, ToolError> {
    let directory = &*destination.data_dir;
    let target = RestoreTarget::open(destination.dirs.clone()).map_err(ToolError::at(directory))?;
    match target.contents().map_err(ToolError::at(directory))?.last() {
        Some(file) if !may_replace => Err(ToolError::Failed(format!(
            "{} has data, such as {}; nothing was restored. Stop its server and add --force, which moves that data into a folder \
             beside the restored state",
            directory.display(),
            file.display()
        ))),
        _ => Ok(target),
    }
}

/// The epoch of the restored state. It must be above every epoch in the backup and in the `targets`, because
/// a server refuses a client that has seen a later zxid than its own.
fn choose_epoch(
    requested: Option<i64>,
    backup_epoch: Epoch,
    destinations: &[Destination],
    targets: &[RestoreTarget],
) -> Result<Epoch, ToolError> {
    // Round up, so that all hosts agree even if `--follow` extends the backup between their restores.
    let round = |epoch: Epoch| Epoch((epoch.0 / RECOVERY_EPOCH_GAP + 1) * RECOVERY_EPOCH_GAP);
    let epoch_above = |epoch| new_history_epoch(round(epoch)).unwrap_or(Epoch::LAST);
    let chosen = requested.map_or(epoch_above(backup_epoch), Epoch);
    let mut seen = backup_epoch;
    for (destination, target) in destinations.iter().zip(targets) {
        seen = seen.max(target.highest_epoch().map_err(ToolError::at(&destination.data_dir))?);
    }
    // An ensemble member cannot raise the epoch by itself, because all hosts must restore the same state.
    let is_alone =
        matches!(destinations, [only] if only.id.is_none() && !only.data_dir.join("myid").exists());
    let chosen = if chosen <= seen && is_alone && requested.is_none() { epoch_above(seen) } else { chosen };
    if chosen <= seen {
        return Err(ToolError::Failed(format!(
            "clients may have seen epoch {}, so a server in epoch {} would refuse them; nothing was restored. Restore every server with \
             --epoch {}",
            seen.0,
            chosen.0,
            epoch_above(seen).0
        )));
    }
    if chosen >= Epoch::LAST {
        return Err(ToolError::Failed(format!(
            "there is no epoch {}: name one just above {} with --epoch",
            chosen.0, seen.0
        )));
    }
    Ok(chosen)
}

pub(super) fn load_snapshot(path: &Path, printer: &Printer) -> Result<SavedState, ToolError> {
    printer.stage("loading", Some(place::file_bytes(path)));
    let load = || -> Result<SavedState, InvalidSnapshot> {
        let mut plain = Vec::new();
        printer.open_snapshot(path)?.read_to_end(&mut plain)?;
        let facts = snapshot_scan::check(&plain[..])?;
        let zxid = place::named_zxid(path).unwrap_or_default().max(facts.newest);
        Ok(SavedState {
            tree: SnapshotFile::of_bytes(plain)?.load(lenient_tree_config(), zxid)?,
            time_ms: None,
            epoch: zxid.epoch(),
        })
    };
    load().map_err(|reason| ToolError::Failed(format!("{} is a damaged snapshot: {reason}", path.display())))
}

pub(super) fn load_backup(
    path: &Path,
    until: Option<HistoryPoint>,
    salvage: &mut Salvage,
    printer: &Printer,
) -> Result<SavedState, ToolError> {
    let mut reader = BackupReader::open(path)?;
    printer.stage("verifying", Some(reader.length()));
    let index = reader.index(|offset| printer.bar.set_position(offset));
    let restorable = index.spans.last().filter(|span| span.last >= span.base.exact_from);
    let last = match (index.damage, restorable) {
        (None, Some(span)) => span.last,
        (Some(damage), Some(span)) => {
            salvage.accept_loss(format_args!("{damage}. All after {} is lost", span.last), printer)?;
            span.last
        }
        (Some(damage), None) => return Err(damage.into()),
        (None, None) => {
            return Err(ToolError::Failed(format!("{} ends inside its snapshot", path.display())));
        }
    };
    if let Some(mut crossings) = until.and_then(TimeCrossings::just_after) {
        let mut reader = BackupReader::open(path)?;
        printer.stage("checking the times", None);
        // Damage was reported above, and a backup that is kept current may have grown since.
        while let Ok(Some(item)) = reader.next_item() {
            if let BackupItem::Transaction(record) = item
                && let Some(time_ms) = TxnHeader::time_of(record.transaction).filter(|_| record.zxid <= last)
            {
                crossings.add(record.zxid, time_ms);
            }
        }
        crossings.require_unambiguous(path)?;
    }
    let span =
        choose_span(&index.spans, until.unwrap_or(HistoryPoint::Zxid(last))).map_err(ToolError::at(path))?;

    let (tree, time_ms) = backup_span::load(path, span, until, u64::MAX, printer)?.expect("no memory limit");
    Ok(SavedState { tree, time_ms: Some(time_ms), epoch: last.epoch() })
}

/// The span that has the state at `point`. A span is a snapshot and the transactions that follow it. There is
/// no fallback to the nearest state, which the operator would mistake for the requested one.
fn choose_span(spans: &[BackupSpan], point: HistoryPoint) -> Result<&BackupSpan, String> {
    let has_point = |span: &&BackupSpan| {
        point.compare(span.base.exact_from, span.base.time_ms).is_ge()
            && point.compare(span.last, span.end_ms).is_le()
    };
    spans.iter().rfind(has_point).ok_or_else(|| {
        let spans = spans.iter().map(span_text).collect::<Vec<_>>().join(", and ");
        format!("this backup does not have the state at {point}. It restores {spans}")
    })
}
