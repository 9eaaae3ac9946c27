//! `zkfast members accept-loss`: lets a server continue without writes that may have been acknowledged.
//!
//! For an ensemble member, the command records the operator's consent in the file `memberState`, which the
//! server reads. For a server without other voters, it writes the remaining data as a snapshot in a new
//! epoch.

use super::{
    arguments::LocalMember,
    recover::{UNCHANGED, begin_new_epoch, highest_epoch, load_data, load_zoo_cfg},
};
use crate::text::table::print;
use std::{fs, io, process::ExitCode};
use zkfast_config::{Config, JavaFlags, StartError};
use zkfast_host::launch::{directories, lost_data};
use zkfast_storage::{
    DataDirs, data_dirs, diverged, log_repair, member_state, needed_log, proven, recovery::Recovered,
    restore::RestoreTarget,
};
use zkfast_wire::Zxid;
use zkfast_zab::{Health, new_history_epoch};

pub(super) fn run(member: &LocalMember) -> Result<ExitCode, StartError> {
    let cfg = load_configuration(member)?;
    let dirs = DataDirs::new(&cfg.data_dir, Some(&cfg.data_log_dir));
    directories::refuse_occupied(&dirs)?;
    let has_lost_data = lost_data::has_lost_data(&cfg, &dirs).map_err(|refusal| {
        let (problem, fix) = refusal.into_parts();
        StartError::new(problem, format!("{UNCHANGED} {fix}"))
    })?;
    if has_lost_data {
        continue_with_remaining(&cfg, dirs)?;
    } else if cfg.is_distributed() {
        store_consent(&cfg)?;
    } else {
        return Err(StartError::new(
            format!("the standalone server with the data in {} has lost no log", dirs.snapshots.display()),
            format!("{UNCHANGED} Check that this command has the server's configuration and volumes."),
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// With only `--data-dir`, the directory of a server without other voters needs no zoo.cfg. Such a server may
/// have none, and the search could find another server's.
fn load_configuration(member: &LocalMember) -> Result<Config, StartError> {
    let is_alone = |dirs: DataDirs| {
        let has_id = dirs.snapshots.with_file_name("myid").exists();
        !has_id || needed_log::find_lost(&dirs).is_some() || proven::read(&dirs.snapshots) == proven::ALL
    };
    match member {
        LocalMember { config: None, config_file: None, data_dir: Some(directory) }
            if is_alone(DataDirs::new(directory, None)) =>
        {
            let mut cfg = Config::standalone(directory, 0, &JavaFlags::default())?;
            cfg.tree.extended_types = true;
            Ok(cfg)
        }
        _ => Ok(load_zoo_cfg(member)?.1),
    }
}

/// Stores the remaining data in a new epoch and without sessions. Step 2 in `recover.rs` has the reasons.
fn continue_with_remaining(cfg: &Config, dirs: DataDirs) -> Result<(), StartError> {
    let directory = dirs.snapshots.clone();
    let failed = |error: io::Error| {
        StartError::new(
            format!("cannot change {}: {error}", directory.display()),
            "Stop the server, check the free space and your permissions, and run this command again.",
        )
    };
    // This creates a missing log directory for the owner of the data.
    drop(RestoreTarget::open(dirs).map_err(failed)?);
    let (dirs, _locks) = directories::claim(cfg)?;
    let newest_log = dirs.logs().map_err(failed)?.pop().map_or(Zxid::ZERO, |log| log.zxid);
    while let Some(path) = lost_data::log_after_gap(cfg, &dirs) {
        let folder = log_repair::set_aside_from(&path).map_err(failed)?;
        print(&format!("The logs after the missing one are now in {}.\n", folder.display()));
    }
    let Recovered { mut tree, last, .. } = load_data(cfg, &dirs)?;
    let committed = Some(proven::read(&directory)).filter(|zxid| *zxid != proven::ALL);
    let seen = last.max(newest_log).max(needed_log::read(&directory)).max(committed.unwrap_or_default());
    let known = highest_epoch(&dirs, seen.epoch())?;
    let epoch = new_history_epoch(known)
        .ok_or_else(|| StartError::new(format!("epoch {} is the last one", known.0), UNCHANGED))?;
    begin_new_epoch(cfg, &dirs, &mut tree, Zxid::new(epoch, 1)).map_err(failed)?;
    let kept = match last {
        Zxid::ZERO => "The tree is empty".to_owned(),
        last => format!("The data through zxid {last} is kept. Later writes are lost"),
    };
    print(&format!("{kept}, and all sessions have expired.\nStart the server.\n"));
    Ok(())
}

fn store_consent(cfg: &Config) -> Result<(), StartError> {
    let dirs = DataDirs::new(&cfg.data_dir, None);
    let directory = &dirs.snapshots;
    if directory.join(diverged::NAME).exists() {
        let problem = format!("this command does not help this server, because {}", diverged::REASON);
        return Err(StartError::new(problem, UNCHANGED));
    }
    let accept = || {
        // A stopped voter may have no `memberState` yet, because it examines its files only when it starts.
        // Create the file, so that it can hold the consent until the voter has joined a leader.
        if cfg.ensemble.voters().any(|voter| Some(voter.id) == cfg.server_id)
            && member_state::read(directory).is_none()
            && let Ok(_locked) = RestoreTarget::open(dirs.clone())
        {
            member_state::write(directory, Some(&Health::INTACT.to_string()))?;
            data_dirs::give_to_owner_of(&fs::metadata(directory)?, &directory.join(member_state::NAME))?;
        }
        member_state::accept_loss(directory)
    };
    accept().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => StartError::new(
            format!("the server with the data in {} is not recovering", directory.display()),
            "Nothing was changed. Run this command on a server that `zkfast status --cluster` names for it.",
        ),
        _ => StartError::new(format!("cannot write to {}: {error}", directory.display()), UNCHANGED),
    })?;
    print(
        "This server votes again within 1 s, or when it starts. Writes that the other running servers lack \
         are lost.\nCheck the result with: zkfast status --cluster\n",
    );
    Ok(())
}
