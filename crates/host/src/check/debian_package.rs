//! Whether a purge of Debian's `zookeeper` package would delete the data. Operators purge that package once
//! zkfast has replaced it, and its script runs `rm -rf` on the package's directories, whoever uses them.

use super::{diagnosis::Diagnosis, disk, service::is_below};
use crate::text::absolute_word;
use std::path::Path;
use zkfast_config::ZooCfg;

/// dpkg keeps the script until the package is purged, also after `apt remove`.
const PURGE_SCRIPT: &str = "/var/lib/dpkg/info/zookeeper.postrm";

/// The directories that the script deletes.
const PURGED: [&str; 2] = ["/var/lib/zookeeper", "/var/log/zookeeper"];

/// An error for each directory of `cfg` that the package would delete.
pub(super) fn examine(cfg: &ZooCfg) -> Vec<Diagnosis> {
    let is_exposed = |(_, dir): &(&str, &Path)| Path::new(PURGE_SCRIPT).exists() && is_below(dir, PURGED);
    let finding = |(key, dir): (&str, &Path)| {
        let what = format!(
            "{key} {} belongs to Debian's package zookeeper, so dpkg --purge zookeeper would delete the data",
            dir.display()
        );
        let cure = format!("Stop the server, and then as root, run: {}", move_command(cfg, key, dir));
        Diagnosis::error("directories", what, cure)
    };
    disk::directories(cfg).into_iter().filter(is_exposed).map(finding).collect()
}

/// Moves the data beside the package's directory. A link stays behind, so that a server with another copy of
/// `zoo.cfg` does not start empty. `myid` is copied, because the package's is a link to one of its files.
fn move_command(cfg: &ZooCfg, key: &str, dir: &Path) -> String {
    let new = if key == "dataDir" { "/var/lib/zookeeper-data" } else { "/var/lib/zookeeper-log" };
    let (old, inner) = (absolute_word(dir), dir.join("version-2"));
    let mut steps = vec![format!("mkdir -p {new}")];
    if dir.exists() {
        steps.push(format!("chown --reference={old} {new} && chmod --reference={old} {new}"));
    }
    if dir.join("myid").exists() {
        steps.push(format!("cp -pL {old}/myid {new}"));
    }
    let is_moved = inner.canonicalize().is_ok_and(|real| real.starts_with(new));
    if inner.exists() && !is_moved {
        steps.push(format!("mv -T {old}/version-2 {new}/version-2 && ln -s {new}/version-2 {old}"));
    }
    let keys = if cfg.data_dir == cfg.data_log_dir { "data(Log)?Dir" } else { key };
    let edit =
        |file| format!(r"sed -Ei --follow-symlinks 's,^\s*({keys})\b.*,\1={new},' {}", absolute_word(file));
    steps.extend(cfg.file.as_deref().map(edit));
    steps.join(" && ")
}
