//! A small file that holds one zxid, in hexadecimal.

use super::{small_file, watched};
use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};
use zkfast_wire::Zxid;

/// Returns 0 if the file is missing or damaged.
pub(super) fn read(directory: &Path, name: &str) -> Zxid {
    let path = directory.join(name);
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

/// Durable on return. All values have the same length and lie in one sector, which is written atomically. So
/// an old value is overwritten in place, which needs no free space and no change of the directory.
pub(super) fn write(directory: &Path, name: &str, zxid: Zxid) -> io::Result<()> {
    let text = format!("{:#018x}\n", zxid.0);
    watched::change(directory, name, Some(&text), || write_text(directory, name, &text))
}

fn write_text(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let path = directory.join(name);
    if fs::metadata(&path).is_ok_and(|file| file.len() == text.len() as u64)
        && let Ok(mut file) = File::options().write(true).open(&path)
    {
        file.write_all(text.as_bytes())?;
        return file.sync_data();
    }
    small_file::replace(directory, name, text).map_err(|error| error.source)
}
