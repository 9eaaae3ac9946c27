//! Removes a large file without stalling the log.
//!
//! On ext4 mounted with `discard`, freeing a file occupies the disk for about 0.7 ms per MB, and flushes wait. So the file is
//! unlinked and then shortened in steps. That would destroy it for a backup job that still reads it or has a hard link to it; such
//! a file is only unlinked.

use crate::{data_dirs::sync_names, device::map::is_only_descriptor};
use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    time::Instant,
};

/// A flush waits for at most one step.
const STEP_BYTES: u64 = 2 << 20;

/// Like [`fs::remove_file`], but frees a large file on ext4 in steps.
pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    // Overlay and network file systems do not know all users of a file.
    let is_paced = fs::symlink_metadata(path)?.len() > 2 * STEP_BYTES
        && rustix::fs::statfs(path).is_ok_and(|found| found.f_type == libc::EXT4_SUPER_MAGIC);
    let file = is_paced.then(|| File::options().write(true).open(path));
    fs::remove_file(path)?;
    if let (Some(Ok(file)), Some(directory)) = (file, path.parent()) {
        // A crash must not bring the name back with half of the content. After an error, closing the file frees the rest.
        let _ = sync_names(directory).and_then(|()| shorten(&file));
    }
    Ok(())
}

fn shorten(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() == 0 && is_only_descriptor(file) {
        for step in (0..metadata.len().div_ceil(STEP_BYTES)).rev() {
            let started = Instant::now();
            file.set_len(step * STEP_BYTES)?;
            std::thread::sleep(started.elapsed());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::map::FileMap;

    /// Danger: a purge empties a file that a backup has linked, opened or mapped.
    #[test]
    fn other_users_keep_the_whole_file() {
        let home = tempfile::tempdir().unwrap();
        let (path, link, content) =
            (home.path().join("log.1"), home.path().join("link"), "7".repeat(3 * STEP_BYTES as usize));
        let written = || fs::write(&path, &content).map(|()| &path).unwrap();
        fs::hard_link(written(), &link).unwrap();
        remove_file(&path).unwrap();
        assert!(!path.exists() && fs::read_to_string(link).unwrap() == content);
        let reader = File::open(written()).unwrap();
        remove_file(&path).unwrap();
        assert!(io::read_to_string(reader).unwrap() == content);
        let map = FileMap::open(written()).unwrap();
        remove_file(&path).unwrap();
        assert!(*map == *content.as_bytes());
    }

    #[test]
    fn unused_file_is_shortened() {
        let file = tempfile::NamedTempFile::new().unwrap().into_file();
        file.set_len(3 * STEP_BYTES + 1).unwrap();
        shorten(&file).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 0);
    }
}
