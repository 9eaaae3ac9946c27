//! `zkServer-initialize.sh`: creates the data directories of a new server.

use super::daemon::Daemon;
use crate::{arguments::InitializeArguments, installation::search::find_named_config};
use std::{fs, io, path::Path, process::ExitCode};
use zkfast_config::StartError;
use zkfast_host::{
    installation::{lines::Lines, scripts},
    launch::directories::refuse_occupied,
};
use zkfast_storage::{DataDirs, lock::DirectoryLock, private};

/// Fails if a directory exists and `--force` is not given. It differs from Apache's script in three ways. It
/// never deletes the data of a running server. It keeps `myid` unless `--myid` is given. It puts the file
/// `initialize` into `dataLogDir`, where servers look for it.
pub(crate) fn run(arguments: &InitializeArguments) -> Result<ExitCode, StartError> {
    let config = find_named_config(arguments.configfile.as_deref(), None)?;
    let lines = Lines::read(&config)?;
    let data_dir = lines.get("dataDir").map(Path::new).ok_or_else(|| {
        StartError::new(
            format!("{}: dataDir is not set", config.display()),
            "Add a line such as dataDir=/var/lib/zookeeper.",
        )
    })?;
    let dirs = DataDirs::new(data_dir, lines.get("dataLogDir").map(Path::new));
    let all: Vec<_> = dirs.distinct().collect();
    let existing: Vec<_> = all.iter().filter(|dir| dir.exists()).collect();
    if let (Some(dir), false) = (existing.first(), arguments.force) {
        return Err(StartError::new(
            format!("{} already exists", dir.display()),
            "Add --force to delete its data.",
        ));
    }
    let in_use = |reason: String| StartError::new(reason, "Nothing was deleted. Stop the server first.");
    // Check both the PID and the locks: a starting server has no lock yet, and a server in another container
    // has no PID here.
    let daemon =
        Daemon::new(config.clone(), Vec::new(), data_dir.to_owned(), None, &scripts::environment(&config));
    if let Some(pid) = daemon.running_pid() {
        return Err(in_use(format!("the server runs as process {pid}")));
    }
    refuse_occupied(&dirs)?;
    let locks: Result<Vec<_>, _> = existing.iter().map(|dir| DirectoryLock::take(dir)).collect();
    let _locks = locks.map_err(|error| in_use(error.to_string()))?;
    for dir in existing {
        fs::remove_dir_all(dir).map_err(failed(dir))?;
        println!("Deleted the data in {}", dir.display());
    }
    for dir in all {
        private::create_dir_all(dir).map_err(failed(dir))?;
    }
    let (my_id, marker) = (data_dir.join("myid"), dirs.initialize_file());
    if let Some(id) = arguments.myid {
        fs::write(&my_id, format!("{id}\n")).map_err(failed(&my_id))?;
        println!("Using myid of {id}");
    } else if !my_id.exists() {
        println!("A member of an ensemble also needs its id in {}", my_id.display());
    }
    fs::write(&marker, "").map_err(failed(&marker))?;
    Ok(ExitCode::SUCCESS)
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> StartError {
    move |error| {
        StartError::new(format!("cannot write {}: {error}", path.display()), "Run this as the server's user.")
    }
}
