//! Reads `myid`, the file with this server's id in the ensemble (row Q2).

use std::{fs, io::ErrorKind, path::Path};

use zkfast_wire::ServerId;

use crate::error::ConfigError;
use zkfast_text::encoding;

/// The number on the first line of `myid` in `data_dir`, `None` if there is no such file.
pub fn read(data_dir: &Path) -> Result<Option<ServerId>, ConfigError> {
    let path = data_dir.join("myid");
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => {
            let fix = match error.kind() {
                ErrorKind::PermissionDenied => "Give it to the user that runs the server (chown).",
                _ => "It must be a file with this server's number.",
            };
            return Err(ConfigError::new(format!("cannot read {}: {error}", path.display()), fix));
        }
    };
    let text = encoding::text(&bytes);
    let first = text.lines().next().unwrap_or_default();
    first.trim().parse().map(|id| Some(ServerId(id))).map_err(|_| {
        ConfigError::new(
            format!("'{first}' is not a server id"),
            "The first line must be this server's number and nothing else.",
        )
        .at(Some(&path), Some(1))
    })
}
