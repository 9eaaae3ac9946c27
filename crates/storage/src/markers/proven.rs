//! `committedZxid`: the last transaction in a member's history that is known to be committed.
//!
//! It lies beside the epoch files in `dataDir/version-2`, in hexadecimal; Apache's server ignores it. An
//! outdated value is still a valid lower bound, so it is stored only occasionally, and a missing value counts
//! as none. With it, a member detects files that have lost committed transactions, and a leader whose history
//! lacks them (`zkfast_zab::RecoveredHistory::proven`).

use super::zxid_file;
use std::{io, path::Path};
use zkfast_wire::Zxid;

/// A standalone server writes this value at startup, because every transaction that it logs is committed. The
/// next start as an ensemble member replaces it by the last zxid.
pub const ALL: Zxid = Zxid(i64::MAX);

/// The name of the file.
pub const NAME: &str = "committedZxid";

/// Reads the zxid. Returns 0 if the file is missing or damaged.
pub fn read(directory: &Path) -> Zxid {
    zxid_file::read(directory, NAME)
}

/// Whether the file exists but is damaged. A shortened log could then go unnoticed.
pub fn is_damaged(directory: &Path) -> bool {
    zxid_file::try_read(directory, NAME).is_err_and(|error| error.kind() != io::ErrorKind::PermissionDenied)
}

/// Whether files that end at `last` lack transactions, although the number `committed` was stored with them.
pub fn is_beyond(committed: Zxid, last: Zxid) -> bool {
    // With counter 0 a zxid names the start of an epoch, and no transaction.
    committed > last && committed != ALL && committed.counter() != 0
}

/// Writes the number; durable on return.
///
/// # Errors
/// After an error, the file holds the old zxid or is missing.
pub fn write(directory: &Path, zxid: Zxid) -> io::Result<()> {
    zxid_file::write(directory, NAME, zxid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use zkfast_wire::Epoch;

    /// Danger: an unreadable file prevents startup, or is read as too high a zxid.
    #[test]
    fn proven_zxid_round_trips_and_invalid_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert_eq!(read(path), Zxid::ZERO);
        for zxid in [ALL, Zxid::new(Epoch(3), 0x32), Zxid::new(Epoch(1), 7), Zxid::new(Epoch::LAST, u32::MAX)]
        {
            write(path, zxid).unwrap();
            assert_eq!(read(path), zxid);
        }
        write(path, Zxid::new(Epoch(3), 0x32)).unwrap();
        assert_eq!(fs::read(path.join(NAME)).unwrap(), b"0x0000000300000032\n");
        for wrong in ["", "three", "0x", "0x1ffffffffffffffff"] {
            fs::write(path.join(NAME), wrong).unwrap();
            assert_eq!(read(path), Zxid::ZERO, "{wrong:?}");
        }
    }
}
