//! Resolves the path that a tool is given: to a server's data directories, or to one log, snapshot or backup.

use crate::{error::ToolError, spinner::spinner};
use std::{
    env,
    fs::{self, File},
    io::{self, IsTerminal, Read, Write},
    os::fd::AsFd,
    path::{Path, PathBuf},
};
use zkfast_config::Config;
use zkfast_history::clients::KnownClients;
use zkfast_host::installation::{lines::Lines, scripts};
use zkfast_storage::{
    DataDirs,
    backup_file::BackupReader,
    compression::Compression,
    data_dirs::{NamedFile, log_zxid, snapshot_zxid},
    misnamed::FileKind,
    recovery,
};
use zkfast_wire::Zxid;

/// A file of this size or more is not tried as a zoo.cfg.
const CONFIG_BYTES_LIMIT: u64 = 1 << 20;

/// The first bytes of a pipe show its kind, and hold the header of a backup.
const HEAD_BYTES: u64 = 64;

/// The same for compressed data, of which a whole block is needed.
const COMPRESSED_HEAD_BYTES: u64 = 256 << 10;

#[derive(Clone)]
pub(crate) enum ToolInput {
    Directories(DataDirs),
    File(FileKind),
}

impl ToolInput {
    /// `path` is a dataDir, its `version-2`, a `zoo.cfg`, or a file of data. `log_dir` takes the place of `dataLogDir`.
    pub(crate) fn of(path: &Path, log_dir: Option<&Path>) -> Result<Self, ToolError> {
        let unusable = |error| ToolError::Usage(format!("cannot read {}: {error}", path.display()));
        let metadata = fs::metadata(path).map_err(unusable)?;
        if metadata.is_dir() {
            return directories(path, log_dir.unwrap_or(path)).map(Self::Directories);
        }
        if !metadata.is_file() {
            return Err(ToolError::Usage(format!(
                "{} is not a regular file. Save it to one first",
                path.display()
            )));
        }
        // Fall back to the file name if the file's first bytes are damaged.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let by_name =
            log_zxid(&name).map(|_| FileKind::Log).or(snapshot_zxid(&name).map(|_| FileKind::Snapshot));
        if let Some(kind) = FileKind::of(path).map_err(unusable)?.or(by_name) {
            return Ok(Self::File(kind));
        }
        let lines = (metadata.len() < CONFIG_BYTES_LIMIT).then(|| Lines::read(path).ok()).flatten();
        let Some((lines, data_dir)) = lines.as_ref().and_then(|lines| Some((lines, lines.get("dataDir")?)))
        else {
            return Err(ToolError::Failed(format!(
                "{} is not a log, a snapshot, a backup or a zoo.cfg; or its first bytes are damaged or missing",
                path.display()
            )));
        };
        let log_dir = log_dir.unwrap_or(lines.get("dataLogDir").unwrap_or(data_dir).as_ref());
        directories(data_dir.as_ref(), log_dir).map(Self::Directories)
    }

    pub(super) fn is_directories(&self) -> bool {
        matches!(self, Self::Directories(_))
    }

    /// The clients in the input's own session log, if it has one, and in the `files` of other servers.
    pub(crate) fn clients(&self, files: &[PathBuf]) -> Result<KnownClients, ToolError> {
        let dirs = if let Self::Directories(dirs) = self { Some(dirs) } else { None };
        KnownClients::read(dirs, files).map_err(ToolError::Failed)
    }

    /// The error for an input of the wrong kind; the tool expects `wanted`.
    pub(crate) fn wrong_kind(&self, path: &Path, wanted: &str) -> ToolError {
        let (kind, fix) = match self {
            Self::Directories(_) => {
                ("names a data directory", "zkfast verify names the files that are damaged")
            }
            Self::File(FileKind::Log) => ("is a transaction log", "zkfast log dump prints it"),
            Self::File(FileKind::Snapshot) => ("is a snapshot", "zkfast snapshot dump prints it"),
            Self::File(FileKind::Backup) => ("is a backup", "zkfast restore makes a data directory of it"),
        };
        ToolError::Usage(format!("{} {kind}, and {wanted} is needed; {fix}", path.display()))
    }
}

/// An unnamed file, so that no data is left behind if the process is killed, and a label for messages.
pub(crate) fn temporary_file() -> Result<(File, PathBuf), ToolError> {
    let label = PathBuf::from(format!("a temporary file in {} (TMPDIR)", env::temp_dir().display()));
    Ok((tempfile::tempfile().map_err(ToolError::at(&label))?, label))
}

/// As [`file_or_piped`], for a command that restores a state.
pub(crate) fn file_or_standard_input(path: &Path) -> Result<&Path, ToolError> {
    file_or_piped(path, &[FileKind::Backup, FileKind::Snapshot], "a backup or a snapshot")
}

/// Returns `path`, unless it is `-`. Then standard input is replaced by a temporary copy of it, which can be
/// read more than once. Its first bytes must show one of `kinds`, which `wanted` names.
pub(crate) fn file_or_piped<'a>(
    path: &'a Path,
    kinds: &[FileKind],
    wanted: &str,
) -> Result<&'a Path, ToolError> {
    if path != Path::new("-") {
        return Ok(path);
    }
    if io::stdin().is_terminal() {
        return Err(ToolError::Usage("standard input is a terminal: redirect it, or name a file".to_owned()));
    }
    let ((mut file, label), copy) = (temporary_file()?, Path::new("/dev/stdin"));
    let failed = |error: io::Error| {
        ToolError::Failed(format!("cannot copy standard input to {}: {error}", label.display()))
    };
    let pipe = File::from(io::stdin().as_fd().try_clone_to_owned().map_err(failed)?);
    let mut head = Vec::new();
    if (&pipe).take(HEAD_BYTES).read_to_end(&mut head).map_err(failed)? == 0 {
        return Err(ToolError::Failed("standard input is empty".to_owned()));
    }
    if Compression::of_content(&head) != Compression::Plain {
        (&pipe).take(COMPRESSED_HEAD_BYTES).read_to_end(&mut head).map_err(failed)?;
    }
    file.write_all(&head).and_then(|()| Ok(rustix::stdio::dup2_stdin(&file)?)).map_err(failed)?;
    match FileKind::of(copy).map_err(failed)? {
        None => {
            let problem = "or its first bytes are damaged or missing";
            return Err(ToolError::Failed(format!("standard input is not {wanted}; {problem}")));
        }
        Some(kind) if !kinds.contains(&kind) => {
            return Err(ToolInput::File(kind).wrong_kind(Path::new("standard input"), wanted));
        }
        Some(FileKind::Backup) => drop(BackupReader::open(copy)?),
        Some(FileKind::Log | FileKind::Snapshot) => {}
    }
    let _spinner = spinner("reading standard input");
    io::copy(&mut &pipe, &mut file).map_err(failed)?;
    Ok(copy)
}

fn directories(data_dir: &Path, log_dir: &Path) -> Result<DataDirs, ToolError> {
    let [snapshots, logs] = [data_dir, log_dir].map(|dir| {
        let below = dir.join("version-2");
        let found = if below.is_dir() { below } else { dir.to_owned() };
        match fs::read_dir(&found) {
            Ok(_) => Ok(found),
            Err(error) => Err(ToolError::Usage(format!("cannot read {}: {error}", found.display()))),
        }
    });
    Ok(DataDirs { snapshots: snapshots?, logs: logs? })
}

/// Fails if the server would refuse `dirs`, which have no snapshot. `source` is the directory or the zoo.cfg that named them.
pub(crate) fn check_without_snapshot(dirs: &DataDirs, source: &Path) -> Result<(), String> {
    if source.is_dir() {
        return recovery::check_without_snapshot(dirs, false).map_err(|error| {
            format!(
                "{error}. This command obeys that key if you name the zoo.cfg. If this is a dataLogDir, name the dataDir and \
                 --data-log-dir"
            )
        });
    }
    // zoo.cfg or a Java flag may set snapshot.trust.empty.
    let flags = scripts::server_flags(source);
    let cfg = Config::read(source, &flags, None)
        .map_err(|error| format!("there is no snapshot, and snapshot.trust.empty cannot be read: {error}"))?;
    recovery::check_without_snapshot(dirs, cfg.storage.trust_empty_snapshot)
        .map_err(|error| error.to_string())
}

/// The snapshots and the logs, oldest first.
pub(crate) fn snapshots_and_logs(dirs: &DataDirs) -> Result<(Vec<NamedFile>, Vec<NamedFile>), ToolError> {
    let snapshots = dirs.snapshots().map_err(ToolError::at(&dirs.snapshots))?;
    Ok((snapshots, dirs.logs().map_err(ToolError::at(&dirs.logs))?))
}

/// Whether there is no log, although the server must have written some. Several snapshots show that, because
/// a new or restored directory has only one.
pub(crate) fn lacks_all_logs(dirs: &DataDirs) -> bool {
    snapshots_and_logs(dirs).is_ok_and(|(snapshots, logs)| snapshots.len() > 1 && logs.is_empty())
}

pub(crate) fn total_bytes<'a>(files: impl IntoIterator<Item = &'a NamedFile>) -> u64 {
    files.into_iter().map(|file| file_bytes(&file.path)).sum()
}

pub(crate) fn file_bytes(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.len())
}

/// The zxid in the name of a snapshot.
pub(crate) fn named_zxid(snapshot: &Path) -> Option<Zxid> {
    snapshot_zxid(snapshot.file_name()?.to_str()?)
}
