//! Writes a tree into a data directory, in place of the existing data.
//!
//! The new files are written into `version-2/restoring`, and moved up after the old ones were moved aside. A
//! server does not start while that folder exists (`recovery/misnamed.rs`), so an interrupted restore is
//! never mistaken for an empty or an older state. `version-2` itself stays: it may be a mount point or a
//! link.

use crate::{
    data_dirs::{DataDirs, RESTORING, create_aside, give_to_owner_of, link_or_copy, sync_names},
    markers::{
        epochs::{self, EpochFile},
        lock::{DirectoryLock, LOCK_NAME, await_vacancy},
        member_lines, origin, proven,
    },
    private,
    snapshot::{self, SnapshotOptions},
};
use bytes::Bytes;
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use zkfast_tree::Tree;
use zkfast_wire::{Ensemble, Epoch, OpCode, ServerId, SessionId, Txn, TxnHeader, Zxid};

/// The name prefix of the folders that keep the files that a restore has replaced.
const REPLACED: &str = "before-restore";

/// Whether this membership results from a reconfig. The configuration files may then be outdated.
pub fn is_reconfigured(members: &Ensemble) -> bool {
    Zxid(members.version).counter() != 0
}

/// Advances a restored tree to the zxid `first` and closes all its sessions, so that no restored lock has a
/// holder.
///
/// The outcome depends on the arguments alone: each server of an ensemble may do this by itself.
///
/// # Errors
/// The epoch of `first` has fewer zxids left than there are sessions.
pub fn end_sessions(tree: &mut Tree, first: Zxid) -> Result<(), String> {
    tree.set_last_applied(first);
    // A reconfigured membership in the tree would also apply to a server of another ensemble.
    if tree.members().is_some_and(|members| is_reconfigured(&members)) {
        tree.set_config("", Zxid::ZERO, 0);
    }
    let mut sessions: Vec<SessionId> = tree.sessions().iter().map(|(session, _)| session).collect();
    sessions.sort_unstable();
    for session in sessions {
        let zxid = tree.last_applied().next().ok_or("too many sessions")?;
        // The time of a closeSession is not stored in the tree.
        let header = TxnHeader { session, cxid: 0, zxid, time_ms: 0, kind: OpCode::CloseSession };
        let mut record = Vec::new();
        Txn::CloseSession { paths: None }.encode_record(&header, &mut record);
        tree.apply(&Bytes::from(record)).map_err(|error| error.to_string())?;
    }
    tree.remove_dead_ephemerals().map(drop).map_err(|error| error.to_string())
}

/// The directories of one server, locked.
pub struct RestoreTarget {
    dirs: DataDirs,
    /// The metadata of the nearest directory that already existed. New files belong to its owner.
    owner: fs::Metadata,
    _locks: Vec<DirectoryLock>,
}

impl RestoreTarget {
    /// Creates the directories if they are missing, and locks them against servers.
    pub fn open(dirs: DataDirs) -> io::Result<Self> {
        await_vacancy(dirs.distinct()).map_err(io::Error::other)?;
        let absolute = [std::path::absolute(&dirs.snapshots)?, std::path::absolute(&dirs.logs)?];
        let missing = absolute.iter().flat_map(|path| path.ancestors().take_while(|path| !path.exists()));
        let missing: Vec<&Path> = missing.collect();
        let owner = absolute[0]
            .ancestors()
            .find_map(|path| fs::metadata(path).ok())
            .ok_or(io::ErrorKind::NotFound)?;
        absolute.iter().try_for_each(|path| private::create_dir_all(path))?;
        for path in missing {
            give_to_owner_of(&owner, path)?;
            sync_names(&path.with_file_name(""))?;
        }
        let lock = |directory| DirectoryLock::take(directory).map_err(io::Error::other);
        let locks = dirs.distinct().map(lock).collect::<io::Result<_>>()?;
        Ok(Self { dirs, owner, _locks: locks })
    }

    /// The existing files and folders, which a restore would move aside.
    pub fn contents(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for directory in self.dirs.distinct() {
            paths.extend(contents(directory)?);
        }
        paths.sort();
        Ok(paths)
    }

    /// The highest epoch that clients of these directories may have seen, also before earlier restores.
    pub fn highest_epoch(&self) -> io::Result<Epoch> {
        let mut highest = Epoch(0);
        for directory in self.dirs.distinct() {
            let aside = fs::read_dir(directory)?
                .flatten()
                .filter(|entry| entry.file_name().to_string_lossy().starts_with(REPLACED));
            for folder in
                aside.map(|entry| entry.path()).chain([directory.to_owned()]).filter(|path| path.is_dir())
            {
                let files = DataDirs { snapshots: folder.clone(), logs: folder.clone() };
                let named = files.snapshots()?.into_iter().chain(files.logs()?).map(|file| file.zxid.epoch());
                // A damaged epoch file may be the reason for the restore.
                let promised = [EpochFile::Accepted, EpochFile::Current]
                    .map(|file| epochs::read(&folder, file).ok().flatten());
                highest = named.chain(promised.into_iter().flatten()).fold(highest, Epoch::max);
            }
        }
        Ok(highest)
    }

    /// The members of the last reconfig that this server has stored, if it last ran with `reconfigEnabled`.
    pub fn members(&self) -> Option<Ensemble> {
        member_lines::read_start(&self.dirs.snapshots)?;
        member_lines::read(&self.dirs.snapshots).filter(is_reconfigured)
    }

    /// Writes the new files beside the old ones; `members` are the backup's. After a failure the directories are as they were.
    pub fn stage(
        &self,
        tree: &mut Tree,
        members: Option<&Ensemble>,
        options: SnapshotOptions,
    ) -> io::Result<()> {
        let folder = self.dirs.snapshots.join(RESTORING);
        // The folder of an interrupted restore must stay, because the old files may be partly moved.
        let was_there = folder.exists();
        let mut write = || {
            private::create_dir_all(&folder)?;
            sync_names(&self.dirs.snapshots)?;
            contents(&folder)?.iter().try_for_each(fs::remove_file)?;
            let (staged, last) =
                (DataDirs { snapshots: folder.clone(), logs: folder.clone() }, tree.last_applied());
            snapshot::write(tree.snapshot(), &staged, options, None).map_err(|error| error.source)?;
            for file in [EpochFile::Accepted, EpochFile::Current] {
                epochs::write(&folder, file, last.epoch()).map_err(io::Error::other)?;
            }
            if let Some(members) = members {
                member_lines::write_restored(&folder, members)?;
            }
            proven::write(&folder, last)
        };
        write().inspect_err(|_| {
            if !was_there {
                let _ = fs::remove_dir_all(&folder);
            }
        })
    }

    /// Puts the staged files in place. Returns the folders that hold the previous files.
    ///
    /// With `keeps_members` the files of the [members](Self::members) stay in place, so that an interrupted restore cannot lose them.
    pub fn commit(&self, id: Option<ServerId>, keeps_members: bool) -> io::Result<Vec<PathBuf>> {
        let mut folders = Vec::new();
        for directory in self.dirs.distinct() {
            let old = contents(directory)?;
            if !old.is_empty() {
                let folder = create_aside(directory, REPLACED)?;
                for path in old {
                    let name = path.file_name().unwrap_or_default();
                    let aside = folder.join(name);
                    if keeps_members && (name == member_lines::NAME || name == member_lines::START_NAME) {
                        // A hard link is safe, because these files are replaced by a rename and never
                        // rewritten.
                        link_or_copy(&path, &aside)?;
                    } else {
                        fs::rename(&path, aside)?;
                    }
                }
                give_to_owner_of(&self.owner, &folder)?;
                sync_names(&folder)?;
                folders.push(folder);
            }
            // From now on, zkfast has written every file here, so default purging applies.
            origin::write(directory)?;
        }
        let staged = self.dirs.snapshots.join(RESTORING);
        for path in contents(&staged)? {
            fs::rename(&path, self.dirs.snapshots.join(path.file_name().unwrap_or_default()))?;
        }
        let mut created = self.contents()?;
        if let Some(id) = id {
            let path = self.dirs.snapshots.with_file_name("myid");
            fs::write(&path, format!("{id}\n"))?;
            fs::File::open(&path)?.sync_all()?;
            sync_names(&std::path::absolute(&path)?.with_file_name(""))?;
            created.push(path);
        }
        created.iter().try_for_each(|path| give_to_owner_of(&self.owner, path))?;
        sync_names(&self.dirs.snapshots)?;
        fs::remove_dir(staged)?;
        sync_names(&self.dirs.snapshots)?;
        Ok(folders)
    }
}

/// The entries of a directory, except its lock and the folders of restores and of the file system.
fn contents(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if ![LOCK_NAME, RESTORING, "lost+found"].contains(&&*name) && !name.starts_with(REPLACED) {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: the members of the ensemble that made a backup take over the one that is restored from it.
    #[test]
    fn a_restore_forgets_the_members_that_a_reconfig_has_made() {
        for (version, is_kept) in [(0x1_0000_0000, true), (0x1_0000_0007, false)] {
            let mut tree = Tree::new(Default::default());
            tree.set_last_applied(Zxid(0x1_0000_0009));
            tree.set_config(&format!("server.1=a:1:2:participant\nversion={version:x}"), Zxid(version), 0);
            end_sessions(&mut tree, Zxid(0x2_0000_0000)).unwrap();
            assert_eq!(tree.members().is_some(), is_kept, "version {version:x}");
        }
    }
}
