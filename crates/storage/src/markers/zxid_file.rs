//! A small file that holds one zxid, in hexadecimal.

use super::{small_file, watched};
use std::{fs, io, path::Path};
use zkfast_wire::Zxid;

/// Returns 0 if the file is missing or damaged.
pub(super) fn read(directory: &Path, name: &str) -> Zxid {
    try_read(directory, name).unwrap_or_else(|error| {
        log::warn!("{} is ignored: {error}. Check that disk", directory.join(name).display());
        Zxid::ZERO
    })
}

/// Returns 0 if the file is missing. Fails if it is unreadable or damaged, which a crash never causes.
pub(super) fn try_read(directory: &Path, name: &str) -> io::Result<Zxid> {
    let text = match fs::read_to_string(directory.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Zxid::ZERO),
        text => text?,
    };
    let zxid = i64::from_str_radix(text.trim().trim_start_matches("0x"), 16);
    zxid.map(|zxid| Zxid(zxid.max(0))).map_err(|_| io::Error::other("it does not hold a zxid"))
}

/// Durable on return. All values have the same length, so an old value is overwritten in place.
pub(super) fn write(directory: &Path, name: &str, zxid: Zxid) -> io::Result<()> {
    let text = format!("{:#018x}\n", zxid.0);
    watched::change(directory, name, Some(&text), || small_file::write(directory, name, &text))
        .map_err(|error| error.source)
}
