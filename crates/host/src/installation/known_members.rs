//! Determines the ensemble's members for a start or a command. The sources are the configuration files, the
//! file `memberLines` in the data directory, and the last reconfig in the log. The configuration files can be
//! older than the other two. Zab's `Config::settle_members` chooses among them.

use crate::{
    status::cluster::Target,
    text::{absolute_word, printable, shell_word},
};
use rustls::ClientConfig;
use std::{path::Path, sync::Arc, time::Duration};
use zkfast_client::{Client, ClientOptions, ConnectString, ServerAddress, SessionOptions};
use zkfast_config::{Config, EnsembleSettings, StartError, ensemble::files::MemberFiles};
use zkfast_storage::{
    DataDirs,
    epochs::{self, EpochFile},
    member_lines, member_mark, proven,
};
use zkfast_wire::{Ensemble, Epoch, Zxid, ensemble::HostPort};
use zkfast_zab::{ConflictingMembers, MembersOnDisk, share_a_server};

/// How long a server has to accept a session, and to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

const IF_STANDALONE: &str = "If it is to be standalone, and no client of the ensemble can reach it, run:";

/// The members that the server of `cfg` would start with, if its data has others than its configuration
/// files. That happens when it could not write the files, or they were restored. TLS ports are left out.
pub fn stored_if_newer(cfg: &Config) -> Option<Ensemble> {
    let settled = choose_without_log(cfg)?;
    differs_from_files(cfg, &settled).then(|| settled.without_secure_ports())
}

/// The servers whose lines have a plain client port, if other lines have none. Curator's `EnsembleTracker`
/// replaces a client's connect string with these servers, and so the client no longer uses the others.
pub fn servers_of_mixed_lines(ensemble: &Ensemble) -> Option<String> {
    let with_port = ensemble.members.iter().filter(|member| member.client.is_some());
    let names: Vec<_> = with_port.map(|member| format!("server {}", member.id)).collect();
    (1..ensemble.members.len()).contains(&names.len()).then(|| names.join(" and "))
}

/// Whether `settled` has other members than the configuration files, apart from TLS ports.
pub fn differs_from_files(cfg: &Config, settled: &Ensemble) -> bool {
    settled.without_secure_ports().members != cfg.ensemble.without_secure_ports().members
}

/// The members that the server of `cfg` would start with, including their TLS ports. `logged` is the
/// configuration in the tree, if it is known.
pub fn at_start(cfg: &Config, logged: Option<&Ensemble>) -> Ensemble {
    let settled = choose_without_log(cfg);
    let settled = with_secure_ports(cfg, settled.as_ref().unwrap_or(&cfg.ensemble), logged);
    if settled.members == cfg.ensemble.members { cfg.ensemble.clone() } else { settled }
}

/// Restores the TLS ports, which `memberLines` omits. They come from the configuration files, or from
/// `logged`, the configuration in the tree, if that is a newer reconfig.
pub fn with_secure_ports(cfg: &Config, stored: &Ensemble, logged: Option<&Ensemble>) -> Ensemble {
    // A version at the start of an epoch comes from an election, and not from a reconfig.
    let is_newer = |version| version > cfg.ensemble.version && Zxid(version).counter() != 0;
    let reconfig = logged.filter(|logged| cfg.member.reconfig_enabled && is_newer(logged.version));
    stored.with_secure_ports_of(reconfig.into_iter().chain([&cfg.ensemble]))
}

/// The members with which a server starts.
pub struct SettledMembers {
    /// Zab's settings, with those members.
    pub config: zkfast_zab::Config,
    /// The last configuration in the log, if it is newer than those members.
    pub logged: Option<Ensemble>,
}

/// Chooses the members for a start. `logged` is the configuration in the recovered tree. Changes no file.
///
/// # Errors
/// The `server` lines conflict with the data.
pub fn settle_with_log(
    cfg: &Config,
    settings: &EnsembleSettings,
    directory: &Path,
    logged: Option<&Ensemble>,
) -> Result<SettledMembers, StartError> {
    let mut config = zkfast_zab::Config {
        keys: settings.keys.protocol.clone(),
        is_reconfig_enabled: settings.keys.reconfig_enabled,
        ..zkfast_zab::Config::new(settings.me, settings.ensemble.clone())
    };
    let next = cfg.file.as_deref().and_then(|file| MemberFiles::new(file, settings.me).read_next());
    let newer = config.settle_members(MembersOnDisk {
        start_lines: member_lines::read_start(directory),
        stored: restored_members(cfg, directory).or_else(|| member_lines::read(directory)),
        announced: member_lines::read_announced(directory),
        next_file: next.clone(),
        logged: logged.cloned(),
    });
    let newer = newer.map_err(|found| conflict(cfg, &found))?;
    config.ensemble = with_secure_ports(cfg, &config.ensemble, logged);
    if let Some(announced) = &mut config.announced_members {
        let next = next.filter(|next| next.version == announced.version);
        *announced =
            announced.with_secure_ports_of([&config.ensemble].into_iter().chain(&next).chain(&newer));
    }
    Ok(SettledMembers { config, logged: newer })
}

/// Chooses the members as startup does, but without reading the log. `None` for a standalone server, or if
/// the `server` lines conflict with the data.
fn choose_without_log(cfg: &Config) -> Option<Ensemble> {
    let me = cfg.server_id.filter(|_| cfg.is_distributed())?;
    let directory = DataDirs::new(&cfg.data_dir, None).snapshots;
    let disk = MembersOnDisk {
        stored: restored_members(cfg, &directory).or_else(|| member_lines::read(&directory)),
        start_lines: member_lines::read_start(&directory),
        ..MembersOnDisk::default()
    };
    let is_reconfig_enabled = cfg.member.reconfig_enabled;
    let mut config =
        zkfast_zab::Config { is_reconfig_enabled, ..zkfast_zab::Config::new(me, cfg.ensemble.clone()) };
    config.settle_members(disk).is_ok().then_some(config.ensemble)
}

/// The members of a restored backup, if this server belongs to the backup's ensemble and has no newer ones. A server of another
/// ensemble must never contact them.
fn restored_members(cfg: &Config, directory: &Path) -> Option<Ensemble> {
    let restored = member_lines::read_restored(directory).filter(|_| cfg.member.reconfig_enabled)?;
    let stored = member_lines::read(directory);
    let own = || stored.iter().chain([&cfg.ensemble]);
    let is_newer = own().all(|own| own.version < restored.version);
    (is_newer && own().any(|own| share_a_server(own, &restored))).then_some(restored)
}

/// At a member's first start after a restore: stores the backup's members as its own, or drops them.
pub fn finish_restore(cfg: &Config, directory: &Path) -> Result<(), StartError> {
    let Some(of_backup) = member_lines::read_restored(directory) else { return Ok(()) };
    let failed = |error| {
        StartError::new(
            format!("cannot store the restored members in {}: {error}", directory.display()),
            "Check the directory's free space and permissions.",
        )
    };
    match restored_members(cfg, directory) {
        Some(members) => member_lines::write(directory, &members).map_err(failed)?,
        None => {
            log::info!("this server keeps its own members. The restored backup had: {}", one_line(&of_backup))
        }
    }
    member_lines::forget_restored(directory).map_err(failed)
}

fn one_line(members: &Ensemble) -> String {
    printable(&members.without_secure_ports().to_string().replace('\n', ", ")).to_string()
}

fn describe(members: &Ensemble) -> String {
    format!("a reconfig in this server's data has made other members: {}", one_line(members))
}

/// The shell command that deletes `memberLines`.
pub(crate) fn removal_command(cfg: &Config) -> String {
    let file = DataDirs::new(&cfg.data_dir, None).snapshots.join(member_lines::NAME);
    format!("rm -f {}", shell_word(&file.display().to_string()))
}

/// The startup error for `server` lines that conflict with the membership in the data directory.
fn conflict(cfg: &Config, ConflictingMembers(members): &ConflictingMembers) -> StartError {
    StartError::configuration(
        format!("by its server lines this server could elect a second leader, for {}", describe(members)),
        format!(
            "Give it those lines, and reconfigEnabled=true. If the other servers are lost for good, run zkfast members recover. If the \
             data is a copy for another ensemble, start once with reconfigEnabled=false, after: {}",
            removal_command(cfg)
        ),
    )
}

/// Refuses a member's directory under a standalone configuration, such as a package's first `zoo.cfg`. The
/// server would acknowledge writes that its ensemble lacks.
pub fn check_standalone(cfg: &Config) -> Result<(), StartError> {
    let directory = DataDirs::new(&cfg.data_dir, None).snapshots;
    let stored = match member_lines::read(&directory) {
        _ if cfg.is_distributed() => return Ok(()),
        None => return check_apaches_member(cfg, &directory),
        Some(stored) if stored.members.len() <= 1 => return Ok(()),
        Some(stored) => stored,
    };
    let reason = if Zxid(stored.version).counter() != 0 {
        // The members come from a reconfig. This server's own line does not show that standalone is intended,
        // because the line may date from before the ensemble grew.
        describe(&stored)
    } else if member_mark::is_original(&directory) && !share_a_server(&stored, &cfg.ensemble) {
        format!("{} has the data of a member of an ensemble: {}", directory.display(), one_line(&stored))
    } else {
        return Ok(());
    };
    Err(StartError::configuration(
        format!("this server is configured as standalone, but {reason}"),
        format!("Give it those lines. {IF_STANDALONE} {}", removal_command(cfg)),
    ))
}

/// Like [`check_standalone`], for a directory that only Apache has used. Only a member has both `myid` and an
/// epoch.
fn check_apaches_member(cfg: &Config, directory: &Path) -> Result<(), StartError> {
    let has_epoch = epochs::read(directory, EpochFile::Current).is_ok_and(|epoch| epoch > Some(Epoch(0)));
    let my_id = cfg.data_dir.join("myid");
    let is_of_member = has_epoch && my_id.exists() && member_mark::is_original(directory);
    if !is_of_member || !cfg.ensemble.members.is_empty() || directory.join(proven::NAME).exists() {
        return Ok(());
    }
    Err(StartError::configuration(
        format!(
            "this server is configured as standalone, but {} has the data of a member of an ensemble",
            directory.display()
        ),
        format!("Give it that ensemble's server lines. {IF_STANDALONE} rm {}", absolute_word(&my_id)),
    ))
}

/// The configuration that the server at `target` has applied, if an unauthenticated client may read it.
pub fn committed_at(target: &Target, tls: Option<&Arc<ClientConfig>>) -> Option<Ensemble> {
    let HostPort { host, port } = target.address.clone()?;
    let servers = ConnectString { servers: vec![ServerAddress { host, port }], chroot: "/".to_owned() };
    let session = SessionOptions {
        connect_timeout: REPLY_TIMEOUT,
        reply_timeout: Some(REPLY_TIMEOUT),
        ..SessionOptions::default()
    };
    let tls = tls.filter(|_| target.is_tls).cloned();
    let mut client =
        Client::connect(servers, ClientOptions { session, tls, ..ClientOptions::default() }).ok()?;
    let reply = client.config(false);
    client.close();
    Ensemble::parse(str::from_utf8(&reply.ok()?.0?).ok()?).ok().filter(|found| !found.members.is_empty())
}
