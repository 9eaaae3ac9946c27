//! `memberState`: why this member's data is not trusted. A directory without the file is intact.
//!
//! The file lies beside the epoch files, where Apache's server ignores it. Its first line is a `zkfast_zab::Health`, and
//! `zkfast members accept-loss` adds a second one, which the server then merges into the first.

use super::{proven, small_file};
use crate::{DataDirs, data_dirs::sync_names, device::map::FileMap, log::tail};
use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
};
use zkfast_wire::Zxid;

/// The name of the file.
pub const NAME: &str = "memberState";

const CONSENT_LINE: &str = "loss accepted\n";

/// `None` if there is no file. A file that cannot be read has an empty text.
pub fn read(directory: &Path) -> Option<String> {
    match fs::read_to_string(directory.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        text => Some(text.unwrap_or_default()),
    }
}

/// Replaces the file's content by `line`, or removes the file if that is `None`; durable on return.
pub fn write(directory: &Path, line: Option<&str>) -> io::Result<()> {
    match (read(directory), line) {
        (None, None) => Ok(()),
        (Some(_), None) => fs::remove_file(directory.join(NAME)).and_then(|()| sync_names(directory)),
        (Some(stored), Some(_)) if stored.strip_suffix('\n') == line => Ok(()),
        (_, Some(line)) => {
            small_file::replace(directory, NAME, &format!("{line}\n")).map_err(|error| error.source)
        }
    }
}

/// Appends the line with which the operator accepts a loss of data. Fails with `NotFound` if there is no
/// file.
pub fn accept_loss(directory: &Path) -> io::Result<()> {
    let mut file = File::options().append(true).open(directory.join(NAME))?;
    file.write_all(CONSENT_LINE.as_bytes()).and_then(|()| file.sync_all())
}

pub(crate) fn is_loss_accepted(directory: &Path) -> bool {
    read(directory).is_some_and(|text| text.ends_with(CONSENT_LINE))
}

/// When `accept-loss` added its line, in milliseconds since 1970.
pub fn consent_ms(directory: &Path) -> Option<i64> {
    is_loss_accepted(directory).then(|| modified_ms(&directory.join(NAME)).unwrap_or(0))
}

/// When the member last wrote `committedZxid`, in milliseconds since 1970.
pub fn idle_since_ms(directory: &Path) -> Option<i64> {
    modified_ms(&directory.join(proven::NAME))
}

fn modified_ms(path: &Path) -> Option<i64> {
    path.metadata()
        .ok()
        .map(|file| file.mtime().saturating_mul(1000).saturating_add(file.mtime_nsec() / 1_000_000))
}

/// The highest zxid that is still visible in damaged files: in a snapshot's name, or in an intact log record.
pub fn last_trace(dirs: &DataDirs) -> Zxid {
    let snapshots = dirs.snapshots().unwrap_or_default().into_iter().map(|file| file.zxid);
    // A snapshot that is named after the start of an epoch does not show its last transaction.
    let mut last = snapshots.filter(|zxid| zxid.counter() != 0).max().unwrap_or_default();
    // The newest log may have no record yet, so the one before it is searched too.
    for log in dirs.logs().iter().flatten().rev().take(2) {
        let Ok((bytes, _)) = File::open(&log.path).and_then(|file| FileMap::with_gaps(&file, 0..usize::MAX))
        else {
            continue;
        };
        last = tail::good_records(&bytes, 0, Zxid::ZERO).map(|record| record.zxid).fold(last, Zxid::max);
    }
    last
}
