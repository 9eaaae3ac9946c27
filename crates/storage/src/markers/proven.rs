//! `committedZxid`: through which transaction a member of an ensemble knows its history to be committed.
//!
//! It lies beside the epoch files in `dataDir/version-2`, in hexadecimal; Apache's server ignores it. An outdated value is
//! still a valid lower bound, so it is stored only occasionally, and a missing or damaged value counts as none. Its
//! purpose is described in `zkfast_zab::RecoveredHistory::proven`.

use super::{small_file, watched};
use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};
use zkfast_wire::Zxid;

/// The value that a standalone server writes when it starts: all that its directory will hold is committed. The next start as a
/// member of an ensemble puts the last transaction in its place.
pub const ALL: Zxid = Zxid(i64::MAX);

/// The name of the file.
pub const NAME: &str = "committedZxid";

/// Reads the number; 0 if there is none, or what is there is no number.
pub fn read(directory: &Path) -> Zxid {
    let path = directory.join(NAME);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Zxid::ZERO,
        Err(error) => {
            log::warn!("{} cannot be read and is ignored: {error}", path.display());
            return Zxid::ZERO;
        }
    };
    let digits = text.trim().trim_start_matches("0x");
    let Ok(zxid) = i64::from_str_radix(digits, 16) else {
        log::warn!("{} does not hold a zxid and is ignored", path.display());
        return Zxid::ZERO;
    };
    Zxid(zxid.max(0))
}

/// Writes the number; durable on return. All numbers are of one length and in one sector, which is on the medium as a whole
/// or not at all, so an old one is written over: that costs the log beside it no change of a directory.
///
/// # Errors
/// What the system says; the old number, or none, is there then.
pub fn write(directory: &Path, zxid: Zxid) -> io::Result<()> {
    let text = format!("{:#018x}\n", zxid.0);
    watched::change(directory, NAME, Some(&text), || write_text(directory, &text))
}

fn write_text(directory: &Path, text: &str) -> io::Result<()> {
    let path = directory.join(NAME);
    if fs::metadata(&path).is_ok_and(|file| file.len() == text.len() as u64)
        && let Ok(mut file) = File::options().write(true).open(&path)
    {
        file.write_all(text.as_bytes())?;
        return file.sync_data();
    }
    small_file::replace(directory, NAME, text).map_err(|error| error.source)
}

#[cfg(test)]
mod tests {
    use super::*;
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
