//! `zkfast members recover`: makes a stopped survivor the only voter of an ensemble that has lost its quorum for good.
//!
//! Each write is atomic, and the command can be repeated after any of them:
//!
//! 1. Back up `zoo.cfg`, and set `standaloneEnabled=false` in it. That does not affect several members.
//! 2. Write the epoch files and a snapshot, in an epoch far above any that the lost members can have used. So
//!    no zxid is reused, and clients that have seen lost writes can connect. The snapshot has no sessions: a
//!    lock's znode may be among the lost writes, and its holder must learn that.
//! 3. Write the new membership to the file `memberLines` in the data directory. With `reconfigEnabled` it
//!    overrides the configuration files, so the recovery is effective from here on.
//! 4. Write the new membership to the configuration files.

use super::arguments::{LocalMember, RecoverArguments};
use crate::{
    connection::ConnectionOptions,
    files::lenient_tree_config,
    installation::{config_text::ConfigText, search},
    spinner::spinner,
    status::cluster_status,
    text::table::print,
};
use std::{
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};
use zkfast_config::{Config, JavaFlags, StartError, ensemble::files::MemberFiles};
use zkfast_host::{
    installation::{known_members, scripts},
    launch::{directories, lost_data},
    status::cluster::{self, Cluster, MemberStatus, State},
    text::printable,
};
use zkfast_storage::{
    DataDirs, data_dirs, diverged,
    epochs::{self, EpochFile},
    member_lines, needed_log, proven,
    recovery::{self, Recovered, RecoveryOptions},
    restore, snapshot,
};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::{Ensemble, Epoch, ServerId, Zxid, ensemble::HostPort};
use zkfast_zab::new_history_epoch;

/// How long a connection to another member's election port may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const UNCHANGED: &str = "Nothing was changed.";

/// The state of the stopped server, read from its files.
struct Survivor {
    me: ServerId,
    /// Every server that any of the survivor's configurations names.
    known: Ensemble,
    /// The configuration that the survivor would start with.
    members: Ensemble,
    last: Zxid,
    committed: Zxid,
    tree: Tree,
    /// The highest epoch that the survivor has seen.
    epoch: Epoch,
}

/// Finds and reads the zoo.cfg of a stopped server.
pub(super) fn load_zoo_cfg(arguments: &LocalMember) -> Result<(PathBuf, Config), StartError> {
    let file = search::find_named_config(arguments.config.as_deref(), arguments.config_file.as_deref())?;
    let flags = scripts::server_flags(&file);
    let mut cfg = Config::load(&file, &flags, arguments.data_dir.as_deref())?;
    cfg.storage.create_data_dir = false;
    lost_data::check_working_directory(&cfg)?;
    Ok((file, cfg))
}

/// Recovers the tree of a stopped server.
pub(super) fn load_data(cfg: &Config, dirs: &DataDirs) -> Result<Recovered, StartError> {
    let _progress = spinner("loading the data");
    let tree = TreeConfig {
        extended_types: cfg.tree.extended_types,
        has_digests: cfg.storage.digest_enabled,
        ..lenient_tree_config()
    };
    let options = RecoveryOptions {
        trusts_empty: cfg.storage.trust_empty_snapshot,
        doubts_empty: true,
        ..RecoveryOptions::default()
    };
    recovery::recover(dirs, &tree, &options).map_err(|error| StartError::new(error.to_string(), UNCHANGED))
}

/// The highest of `known` and the epochs in the epoch files.
pub(super) fn highest_epoch(dirs: &DataDirs, known: Epoch) -> Result<Epoch, StartError> {
    let read = |file| match epochs::read(&dirs.snapshots, file) {
        Ok(stored) => Ok(stored.unwrap_or(known)),
        Err(error) => Err(StartError::new(error.to_string(), UNCHANGED)),
    };
    Ok(known.max(read(EpochFile::Accepted)?).max(read(EpochFile::Current)?))
}

/// Step 2: stores `tree`, without its sessions, as the start of the epoch of `first`.
pub(super) fn begin_new_epoch(cfg: &Config, dirs: &DataDirs, tree: &mut Tree, first: Zxid) -> io::Result<()> {
    let _progress = spinner("writing the snapshot");
    restore::end_sessions(tree, first).map_err(io::Error::other)?;
    let owner = fs::metadata(&dirs.snapshots)?;
    for file in [EpochFile::Accepted, EpochFile::Current] {
        epochs::write(&dirs.snapshots, file, first.epoch()).map_err(io::Error::other)?;
        data_dirs::give_to_owner_of(&owner, &dirs.snapshots.join(file.name()))?;
    }
    let written = snapshot::write(tree.snapshot(), dirs, directories::snapshot_options(&cfg.storage), None);
    data_dirs::give_to_owner_of(&owner, &written.map_err(|error| error.source)?.path)?;
    needed_log::clear(&dirs.snapshots)
}

pub(super) fn run(arguments: &RecoverArguments) -> Result<ExitCode, StartError> {
    let (file, cfg) = load_zoo_cfg(&arguments.member)?;
    let Some(me) = cfg.server_id.filter(|_| cfg.is_distributed()) else {
        return Err(StartError::configuration(
            format!("{} is the configuration of a standalone server", file.display()),
            "Name that of the surviving member, with the server lines that it had.",
        ));
    };
    let (dirs, _locks) =
        directories::claim(&cfg).map_err(|error| StartError::new(error.into_parts().0, UNCHANGED))?;
    let mut survivor = Survivor::read(&cfg, me, &dirs)?;
    let mut others = survivor.known.clone();
    others.retain(|id| id != me);
    let client = ConnectionOptions::default()
        .extend_java_flags(JavaFlags::of_client_variable(&scripts::environment(&file)))?;
    let others = cluster_status::probe(&cfg, &others, &client)?.cluster;
    print(&survivor.describe(&others));

    let divergence = diverged::exists(&dirs.snapshots).then(|| {
        "this server has met a leader whose history differs from its own. See docs/runbooks.md, \"Diverged members\"".to_owned()
    });
    if !arguments.force
        && let Some(objection) =
            survivor.objection(&others).or(divergence).or_else(|| possibly_running(&others))
    {
        return Err(StartError::new(objection, format!("{UNCHANGED} --force goes on all the same.")));
    }
    let alone = survivor.single_member_config()?;
    if arguments.dry_run {
        print("Dry run: nothing was changed.\n");
        return Ok(ExitCode::SUCCESS);
    }
    if !arguments.yes {
        confirm()?;
    }
    write_files(&cfg, &file, &dirs, &mut survivor.tree, &alone)?;
    let enable = if cfg.member.reconfig_enabled { "" } else { " (it needs reconfigEnabled=true)" };
    print(&format!(
        "{}Start this server. Then grow the ensemble with zkfast members add{enable}, from servers with empty data \
         directories.\n",
        cluster_status::configuration_text(&alone),
    ));
    Ok(ExitCode::SUCCESS)
}

impl Survivor {
    fn read(cfg: &Config, me: ServerId, dirs: &DataDirs) -> Result<Self, StartError> {
        let recovered = load_data(cfg, dirs)?;
        if recovered.last == Zxid::ZERO {
            return Err(StartError::new(
                format!("{} has no data", dirs.snapshots.display()),
                "Run this on a member that has, or restore a backup with zkfast restore.",
            ));
        }
        let logged = recovered.tree.members();
        let members = known_members::at_start(cfg, logged.as_ref());
        if members.member(me).is_none() {
            return Err(StartError::new(
                format!("server {me} was removed from the ensemble, so its data is probably old"),
                "Run this on a server that was a member until the end.",
            ));
        }
        let (mut known, mut epoch) = (members.clone(), recovered.last.epoch());
        let stored = member_lines::read(&dirs.snapshots);
        let stored = stored.map(|stored| known_members::with_secure_ports(cfg, &stored, logged.as_ref()));
        for found in [Some(members.clone()), stored, logged].into_iter().flatten() {
            epoch = epoch.max(Zxid(found.version).epoch());
            // Include the members of a reconfig that may have been committed.
            if found.version > members.version && cfg.member.reconfig_enabled {
                for line in found.members {
                    if known.member(line.id).is_none() {
                        known.insert(line);
                    }
                }
            }
        }
        let epoch = highest_epoch(dirs, epoch)?;
        let Recovered { last, tree, .. } = recovered;
        Ok(Self { me, known, members, last, committed: proven::read(&dirs.snapshots).min(last), tree, epoch })
    }

    /// Describes the data that the recovery may lose.
    fn describe(&self, others: &Cluster) -> String {
        let Self { me, last, committed, .. } = self;
        let znodes = self.tree.node_count();
        let mut text = format!("Server {me} has {znodes} znodes. Its last zxid is {last}.\n");
        if committed < last {
            text += &format!(
                "It knows its history to be committed through {committed}. The rest is kept too, though clients may have seen it fail.\n"
            );
        }
        text += &format!(
            "Writes after {last} that only other servers have will be lost, even if they were acknowledged.\n"
        );
        text += "All sessions will expire, and their ephemeral znodes will be deleted.\n";
        for other in &others.members {
            let state = match other.serving() {
                Some(serving) => format!("{}, zxid {:#x}", serving.mode, serving.zxid),
                None => other
                    .problem()
                    .map_or(other.role().to_owned(), |reason| format!("{}: {reason}", other.role())),
            };
            text += &format!(
                "Server {} on {} is dropped ({state}).\n",
                other.target.id,
                printable(&other.target.host)
            );
        }
        if !others.members.is_empty() {
            text += "The dropped servers must not start again with their data: together they could elect a second leader.\n";
        }
        text
    }

    /// Why this server should not be recovered now.
    fn objection(&self, others: &Cluster) -> Option<String> {
        let find = |predicate: &dyn Fn(&MemberStatus) -> bool| {
            others.members.iter().find(|other| predicate(other)).map(|other| other.target.id)
        };
        // `problem` is set only if the server is down or cannot be queried.
        let runs = |other: &MemberStatus| other.problem().is_none();
        if let Some(id) = find(&MemberStatus::is_in_ensemble) {
            return Some(format!(
                "the ensemble still has a leader: server {id} serves. Start this server, or change the members with zkfast members remove"
            ));
        }
        if let Some(id) =
            find(&|other| other.serving().is_some_and(|serving| serving.zxid > self.last.0.cast_unsigned()))
        {
            return Some(format!(
                "server {id} has a later zxid than this one. Stop it, and recover that server"
            ));
        }
        let id = find(&|other| {
            runs(other) || matches!(other.state, State::Unknown(_)) && other.target.address.is_some()
        })?;
        let is_up = |id| id == self.me || others.member(id).is_some_and(runs);
        Some(match cluster::failure_tolerance(&self.members, is_up) {
            Some(_) => "the servers that run would be a quorum with this one. Start it".to_owned(),
            None => format!(
                "server {id} runs, and may have later writes. Stop it, run zkfast members recover --dry-run on each survivor, and \
                 recover the one with the highest zxid"
            ),
        })
    }

    /// The configuration in which the survivor is the only member. Its version has counter 1, because a
    /// version with counter 0 would not count as a reconfig.
    fn single_member_config(&self) -> Result<Ensemble, StartError> {
        let epoch = new_history_epoch(self.epoch).ok_or_else(|| {
            StartError::new(
                format!("epoch {} leaves no epoch for a recovery", self.epoch.0),
                "Copy the znodes to a new ensemble.",
            )
        })?;
        let mut alone = Ensemble::from_iter(self.members.member(self.me).cloned());
        alone.set_observers(&[self.me], false);
        Ok(alone.with_version(Zxid::new(epoch, 1).0))
    }
}

/// An objection unless all other members are known to be stopped. Only a refused connection shows that: from here, a dead host
/// looks like a healthy one behind a network partition. The election ports are tried too, as the client port may be unknown or wrong.
fn possibly_running(others: &Cluster) -> Option<String> {
    let try_port = |address: HostPort| match cluster::connect(&address, Instant::now() + CONNECT_TIMEOUT) {
        Ok(_) => Some(format!("{address} accepts connections")),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => None,
        Err(error) => Some(format!("{address}: {}", cluster::reason(&error))),
    };
    others.ensemble.members.iter().find_map(|member| {
        let reason = match &others.member(member.id)?.state {
            State::Down(reason) if *reason != io::ErrorKind::ConnectionRefused.to_string() => reason.clone(),
            _ => member.addresses.iter().find_map(|peer| try_port(HostPort { host: peer.host.clone(), port: peer.election_port }))?,
        };
        Some(format!(
            "server {} may still be running ({}). If this server is only cut off from the others, a recovery creates a second \
             leader. Make sure that all other servers are stopped for good",
            member.id,
            printable(&reason)
        ))
    })
}

fn confirm() -> Result<(), StartError> {
    if !io::stdin().is_terminal() {
        return Err(StartError::new(
            "this needs a confirmation, and there is no terminal",
            format!("{UNCHANGED} Add --yes."),
        ));
    }
    eprint!("Type 'yes' to make this server the only voter: ");
    let mut answer = String::new();
    match io::stdin().read_line(&mut answer) {
        Ok(_) if answer.trim().eq_ignore_ascii_case("yes") => Ok(()),
        _ => Err(StartError::new("not confirmed", UNCHANGED)),
    }
}

/// Runs steps 1 to 4 of this file's header.
fn write_files(
    cfg: &Config,
    file: &Path,
    dirs: &DataDirs,
    tree: &mut Tree,
    alone: &Ensemble,
) -> Result<(), StartError> {
    let failed = |error: io::Error| {
        StartError::new(
            format!("cannot write {error}"),
            "Run this command again, as a user who may write there, before you start the server.",
        )
    };
    let named = |path: &Path| {
        let path = path.display().to_string();
        move |error: io::Error| failed(io::Error::other(format!("{path}: {error}")))
    };
    let is_dynamic = cfg.member.reconfig_enabled;
    let files = MemberFiles::new(file, alone.members[0].id);
    let original = ConfigText(fs::read(file).map_err(named(file))?);
    let backup = &file.with_added_extension(format!("before-{:x}", alone.version));
    let mut text = original.clone();
    text.set("standaloneEnabled", "false");
    if text.get("peerType").is_some() {
        text.set("peerType", "participant");
    }
    let has_backup = match files.replace(backup, &original.0) {
        Ok(()) => true,
        // As in the server, a read-only configuration directory is acceptable if the data directory can record the whole change.
        Err(_) if is_dynamic && !cfg.standalone_enabled => false,
        Err(error) => return Err(failed(error)),
    };
    if has_backup && text != original {
        files.write_zoo_cfg(&text.0).map_err(failed)?;
    }

    let (directory, first) = (&dirs.snapshots, Zxid(alone.version));
    let mut store = || {
        begin_new_epoch(cfg, dirs, tree, first)?;
        diverged::remove(directory)?;
        member_lines::write(directory, alone)?;
        data_dirs::give_to_owner_of(&fs::metadata(directory)?, &directory.join(member_lines::NAME))
    };
    store().map_err(named(directory))?;

    if !has_backup {
        print(&format!(
            "{} cannot be written, and stays as it is. The server goes by its data directory.\n",
            file.display()
        ));
        return Ok(());
    }
    if is_dynamic {
        files.write_dynamic(alone, None).map_err(failed)?;
    } else {
        text.set_members(alone);
        files.write_zoo_cfg(&text.0).map_err(failed)?;
    }
    print(&format!("The old {} is kept as {}.\n", file.display(), backup.display()));
    Ok(())
}
