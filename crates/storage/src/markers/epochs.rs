//! `currentEpoch` and `acceptedEpoch` (row Q71; ZooKeeper's `QuorumPeer`).
//!
//! Each is a file in `dataDir/version-2` with a decimal number. After a crash it holds the old number or the
//! new one (ZOOKEEPER-1653, 2307: half-written epochs kept servers from starting). A write blocks.
//! `zkfast_zab` handles epochs that contradict one another or the log.

use super::{small_file, watched};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use zkfast_wire::Epoch;

/// One of the two epoch files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EpochFile {
    /// Epoch whose history this server has taken over (persisted before it acknowledges NEWLEADER).
    Current,
    /// Highest epoch that this server promised to a leader.
    Accepted,
}

impl EpochFile {
    /// Its name in `version-2`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Current => "currentEpoch",
            Self::Accepted => "acceptedEpoch",
        }
    }

    /// A hint on the value to write into a damaged file. An accepted epoch is a promise to a leader, so it
    /// may be too high but never too low. That leader has accepted the same epoch, so the highest value in
    /// the ensemble is safe.
    const fn repair_hint(self) -> &'static str {
        match self {
            Self::Current => "write the epoch of the newest zxid into it",
            Self::Accepted => {
                "write the highest number into it that the acceptedEpoch or currentEpoch of any server of the ensemble \
                 holds (look at all of them; one that is too low can cost committed transactions)"
            }
        }
    }
}

/// Why the epochs are unusable.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum EpochError {
    /// The file holds no decimal number, or one that does not fit into a zxid. `found` is the start of its
    /// first line.
    #[error("{} does not hold an epoch but {found:?}: {}; or check with `zkfast status` that the other servers have a leader and that your data is there, then move this server's version-2 directory aside and let it copy their state", path.display(), file.repair_hint())]
    NotANumber { file: EpochFile, path: PathBuf, found: String },
    /// A file operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

/// Reads one number; `None` if there is no such file.
pub fn read(directory: &Path, file: EpochFile) -> Result<Option<Epoch>, EpochError> {
    let path = directory.join(file.name());
    let text = match fs::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(EpochError::Io { action: "read", path, source }),
    };
    let line = text.lines().next().unwrap_or_default();
    match line.trim().parse() {
        Ok(number) if number <= Epoch::LAST.0 => Ok(Some(Epoch(number))),
        // Such an epoch does not fit into a zxid, and no leader could start a later one.
        Ok(_) | Err(_) => Err(EpochError::NotANumber { file, path, found: line.chars().take(64).collect() }),
    }
}

/// Writes one number; durable on return. An existing file may be overwritten in place, so its name must
/// already be durable.
///
/// # Errors
/// [`EpochError::Io`]: the file holds the old number or the new one.
pub fn write(directory: &Path, file: EpochFile, epoch: Epoch) -> Result<(), EpochError> {
    let (path, text) = (directory.join(file.name()), epoch.0.to_string());
    // A crash may have left the temporary file, and Apache would read it at its next start.
    let _ = fs::remove_file(path.with_added_extension("tmp"));
    watched::change(directory, file.name(), Some(&text), || small_file::write(directory, file.name(), &text))
        .map_err(|error| EpochError::Io { action: error.action, path, source: error.source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn epochs_are_plain_decimal_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert_eq!(read(path, EpochFile::Current).unwrap(), None);
        write(path, EpochFile::Current, Epoch(12)).unwrap();
        write(path, EpochFile::Accepted, Epoch(13)).unwrap();
        assert_eq!(fs::read(path.join("currentEpoch")).unwrap(), b"12");
        assert_eq!(read(path, EpochFile::Accepted).unwrap(), Some(Epoch(13)));
        fs::write(path.join("currentEpoch"), b"7\nand a second line").unwrap();
        assert_eq!(read(path, EpochFile::Current).unwrap(), Some(Epoch(7)));
        for wrong in ["", "seven", "2147483648", "99999999999999999999"] {
            fs::write(path.join("currentEpoch"), wrong).unwrap();
            let read = read(path, EpochFile::Current);
            assert!(matches!(read, Err(EpochError::NotANumber { .. })), "{wrong}: {read:?}");
        }
    }

    /// Danger: an operator who follows the hint revokes the server's promise to a leader: the newest zxid may be of an older
    /// epoch.
    #[test]
    fn hint_for_damaged_accepted_epoch_never_lowers_it() {
        let directory = tempfile::tempdir().unwrap();
        let advice = |file: EpochFile| {
            fs::write(directory.path().join(file.name()), "seven").unwrap();
            read(directory.path(), file).unwrap_err().to_string()
        };
        let current = advice(EpochFile::Current);
        assert!(
            current.contains("currentEpoch does not") && current.contains("the newest zxid"),
            "{current}"
        );
        let accepted = advice(EpochFile::Accepted);
        assert!(accepted.contains("the highest number") && accepted.contains("any server"), "{accepted}");
        assert!(!accepted.contains("zxid"), "{accepted}");
    }

    /// Danger: an election waits for two flushes of each file; or a crash leaves half of a longer number; or
    /// a backup of hard links changes with the original.
    #[test]
    fn epoch_of_equal_length_is_overwritten_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let (path, backup) = (directory.path(), directory.path().join("backup"));
        let keeps_file = |epoch| {
            let before = fs::File::open(path.join("acceptedEpoch")).unwrap();
            write(path, EpochFile::Accepted, Epoch(epoch)).unwrap();
            assert_eq!(read(path, EpochFile::Accepted).unwrap(), Some(Epoch(epoch)));
            before.metadata().unwrap().ino() == fs::metadata(path.join("acceptedEpoch")).unwrap().ino()
        };
        write(path, EpochFile::Accepted, Epoch(98)).unwrap();
        fs::write(path.join("acceptedEpoch.tmp"), b"").unwrap();
        assert!(keeps_file(99));
        assert!(!path.join("acceptedEpoch.tmp").exists());
        assert!(!keeps_file(100));
        fs::hard_link(path.join("acceptedEpoch"), &backup).unwrap();
        assert!(!keeps_file(101));
        assert_eq!(fs::read(backup).unwrap(), b"100");
    }
}
