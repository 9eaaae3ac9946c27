//! Reads a file that a setting names, which may be a pipe or huge by mistake.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

/// No file of options, logins or keys is larger.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The contents of a regular file of at most 4 MiB. A pipe is not opened, because that could block.
pub fn read_small_file(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("it is not a regular file of at most 4 MiB"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}
