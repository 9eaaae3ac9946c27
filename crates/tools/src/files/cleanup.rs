//! `zkfast cleanup`, our `zkCleanup.sh`: removes old snapshots and logs, also while a zkfast server runs.

use super::output::Printer;
use crate::{
    arguments::CleanupArguments,
    installation::search::find_named_config,
    text::{json::compact, local_time},
};
use serde::Serialize;
use std::{
    collections::HashMap,
    fs,
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::ExitCode,
};
use zkfast_config::StartError;
use zkfast_host::{installation::lines::Lines, launch::directories::refuse_occupied};
use zkfast_storage::{
    data_dirs::DataDirs,
    purge::{PurgeMark, purge},
};

#[derive(Serialize)]
struct RemovedFile<'a> {
    removed: &'a str,
}

/// Keeps the `--count` newest valid snapshots of a server, and the logs that continue them.
pub(crate) fn run(arguments: &CleanupArguments) -> Result<ExitCode, StartError> {
    // Apache's script accepts a data directory in place of the file. It must be the dataDir of the zoo.cfg.
    let named = arguments.config_file.as_deref();
    let named_dir = named.filter(|path| path.is_dir());
    let config = &find_named_config(arguments.config.as_deref(), named.filter(|_| named_dir.is_none()))?;
    let is_json = arguments.format.is_json();
    let lines = Lines::read(config)?;
    let Some(data_dir) = lines.get("dataDir").map(Path::new) else {
        let what = format!("{}: dataDir is not set", config.display());
        return Err(StartError::configuration(what, "Name the configuration file of the server."));
    };
    if let Some(named) = named_dir.filter(|named| named.canonicalize().ok() != data_dir.canonicalize().ok()) {
        let what = format!("{} is not the dataDir of {}", named.display(), config.display());
        return Err(StartError::new(
            what,
            "Name the configuration file of the server whose files are to go.",
        ));
    }
    let dirs = DataDirs::new(data_dir, lines.get("dataLogDir").map(Path::new));
    let printer = Printer::new(arguments.format);
    printer.stage("checking and removing files", None);
    refuse_occupied(&dirs).map_err(|refusal| {
        StartError::new(
            refusal.into_parts().0,
            "Nothing was removed. Beside Apache, use Apache's own zkCleanup.sh.",
        )
    })?;
    let hint = "Check dataDir and dataLogDir, and that this user may change them.";
    let entries = [&dirs.snapshots, &dirs.logs].into_iter().flat_map(fs::read_dir).flatten().flatten();
    let modified: HashMap<PathBuf, i64> =
        entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?.mtime()))).collect();
    let purged = purge(&dirs, arguments.count as usize, &PurgeMark::default())
        .map_err(|error| StartError::new(error.to_string(), hint))?;
    drop(printer);
    for path in &purged.invalid {
        eprintln!("zkfast: {} is damaged and does not count among the snapshots to keep.", path.display());
    }
    let mut out = io::stdout().lock();
    for path in &purged.removed {
        let date = local_time::medium_date(modified.get(path).copied().unwrap_or_default());
        // Ignore output errors: the files are already deleted.
        let _ = match is_json {
            true => writeln!(out, "{}", compact(&RemovedFile { removed: &path.to_string_lossy() })),
            false => writeln!(out, "Removing file: {date}\t{}", path.display()),
        };
    }
    Ok(ExitCode::SUCCESS)
}
