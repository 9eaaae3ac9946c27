//! `cut-ZXID`: a copy of the data that a member discarded at its leader's request, named after the last
//! transaction that it had.
//!
//! Usually these are a few proposals that were never acknowledged to a client. Such a folder has the file
//! `uncommitted`, and is purged with the history. Any other may hold the last copy of acknowledged writes
//! (`zab/PROTOCOL.md`, "What is never discarded"), and is never purged. Nothing reads
//! these folders, and their files have Apache's formats. With `forceSync=no`, such a folder also receives a
//! log that a power cut has left with a hole.

use crate::{
    DataDirs,
    data_dirs::{add_path, copy_file, create_like, link_or_copy, sync_names},
    device::map::FileMap,
    log::{
        log_cursor::{LogCursor, are_unused},
        segment::{LOG_HEADER, log_name},
        tail,
    },
    private,
};
use std::{
    fs,
    io::{self, Read, Seek, SeekFrom, Write},
    path::Path,
};
use zkfast_wire::Zxid;

pub(crate) const PREFIX: &str = "cut-";

const UNCOMMITTED: &str = "uncommitted";

/// The name of the folder for a history that ended with `last`.
pub fn folder(last: Zxid) -> String {
    format!("{PREFIX}{:x}", last.0)
}

/// Durably copies the snapshots and records after `kept`, from a history that ends with `last`. No log may be
/// open.
pub fn save(dirs: &DataDirs, kept: Zxid, last: Zxid) -> io::Result<()> {
    let logs = dirs.logs()?;
    for file in dirs.snapshots()?.iter().chain(&logs).filter(|file| file.zxid > kept) {
        create_in_folder(&file.path, last, |target| link_or_copy(&file.path, target))?;
    }
    let Some(log) = logs.iter().rfind(|log| log.zxid <= kept) else { return Ok(()) };
    let mut cursor = LogCursor::open(log, None).map_err(add_path(&log.path))?;
    // A damaged header must not prevent the copy.
    cursor.seek(LOG_HEADER.len());
    cursor.skip_towards(kept);
    let (mut begin, mut first) = (cursor.offset(), None);
    while let Ok(zxid) = cursor.advance() {
        if zxid <= kept {
            begin = cursor.offset();
        } else {
            first.get_or_insert(zxid);
        }
    }
    cursor.read_error.take().map_or(Ok(()), Err).map_err(add_path(&log.path))?;
    let Some(first) = first else { return Ok(()) };
    create_in_folder(&dirs.logs.join(log_name(first)), last, |target| {
        let mut source = fs::File::open(&log.path)?;
        let mut file = create_like(&source.metadata()?, target)?;
        file.write_all(&LOG_HEADER)?;
        source.seek(SeekFrom::Start(begin as u64))?;
        io::copy(&mut source.take((cursor.offset() - begin) as u64), &mut file)?;
        file.sync_all()
    })
}

/// Lets purges remove the copy that [`save`] has made of a history that ended with `last`.
pub fn mark_uncommitted(dirs: &DataDirs, last: Zxid) {
    for directory in dirs.distinct() {
        // A directory may have no such folder. After any other failure, the folder merely stays longer.
        let _ = fs::write(directory.join(folder(last)).join(UNCOMMITTED), "");
    }
}

pub(crate) fn is_uncommitted(folder: &Path) -> bool {
    folder.join(UNCOMMITTED).exists()
}

/// Whether the damage at `offset` of a log is what a power cut leaves with `forceSync=no`: an unwritten sector in the last log.
pub(crate) fn is_unsynced_tail(dirs: &DataDirs, path: &Path, offset: usize) -> bool {
    let logs = dirs.logs().unwrap_or_default();
    let index = logs.iter().position(|log| log.path == path);
    index.is_some_and(|index| are_unused(&logs[index + 1..]).unwrap_or(false))
        && FileMap::open(path).is_ok_and(|bytes| {
            // A flipped bit in a length can make the bad record reach into the zeros after the log.
            let next = tail::good_record_from(&bytes, offset + 1, Zxid::ZERO);
            tail::has_lost_sector(&bytes, offset, next.map_or(bytes.len(), |record| record.offset))
        })
}

/// Copies a whole log that is about to be cut after `last`, durably.
pub(crate) fn save_log(path: &Path, last: Zxid) -> io::Result<()> {
    create_in_folder(path, last, |target| copy_file(path, target))
}

/// Calls `create` with the path that a copy of `path` has in the `cut-ZXID` folder beside it, and syncs the
/// names.
fn create_in_folder(path: &Path, last: Zxid, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let folder = path.with_file_name(folder(last));
    private::create_dir_all(&folder)?;
    create(&folder.join(path.file_name().unwrap_or_default()))?;
    sync_names(&folder)?;
    sync_names(&path.with_file_name(""))
}
