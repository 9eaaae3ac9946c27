//! Whether a purge of Debian's `zookeeper` package would delete the data. Operators purge that package once
//! zkfast has replaced it, and its script runs `rm -rf` on the package's directories, even while in use.

use super::{
    diagnosis::Diagnosis,
    disk,
    service::{is_below, resolved},
};
use crate::text::{absolute_word, shell_word};
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use zkfast_config::Config;

/// dpkg keeps the script until the package is purged, also after `apt remove`.
const PURGE_SCRIPT: &str = "/var/lib/dpkg/info/zookeeper.postrm";

/// The directories that the script deletes.
const PURGED: [&str; 2] = ["/var/lib/zookeeper", "/var/log/zookeeper"];

/// An error for each directory of `cfg` that the package would delete.
pub(super) fn examine(cfg: &Config) -> Vec<Diagnosis> {
    let is_exposed = |(_, dir): &(&str, &Path)| Path::new(PURGE_SCRIPT).exists() && is_below(dir, PURGED);
    let finding = |(key, dir): (&str, &Path)| {
        let what = format!(
            "{key} {} belongs to Debian's package zookeeper, so dpkg --purge zookeeper would delete the data",
            dir.display()
        );
        Diagnosis::error("directories", what, fix(cfg, key, dir))
    };
    disk::directories(cfg).into_iter().filter(is_exposed).map(finding).collect()
}

/// The advice that moves `dir` out of the package's directories, and leaves the data on its volume.
fn fix(cfg: &Config, key: &str, dir: &Path) -> String {
    let new = if key == "dataDir" { "/var/lib/zookeeper-data" } else { "/var/lib/zookeeper-log" };
    let canonical = resolved(dir);
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let (mut steps, new) = if !is_below(&canonical, PURGED) {
        // The purge removes only a link.
        (Vec::new(), canonical)
    } else if device(dir).is_some_and(|own| Some(own) != device(Path::new("/var/lib"))) {
        return format!("Stop the server, mount that volume at {new}, and set {key} to its new path.");
    } else {
        (move_steps(dir, new), PathBuf::from(new))
    };
    let keys = if cfg.data_dir == cfg.data_log_dir { "data(Log)?Dir" } else { key };
    let new = new.to_string_lossy().replace('\\', r"\\").replace('&', r"\&").replace(',', r"\,");
    let script = shell_word(&format!(r"s,^\s*({keys})\b.*,\1={new},"));
    let edit = |file| format!("sed -Ei --follow-symlinks {script} {}", absolute_word(file));
    steps.extend(cfg.file.as_deref().map(edit));
    if steps.is_empty() {
        return "Stop the server, and start it with the path that the link leads to.".to_owned();
    }
    format!("Stop the server, and then as root, run: {}", steps.join(" && "))
}

/// Moves the data to `new`. A link stays behind, so that a server with another copy of `zoo.cfg` does not
/// start empty. `myid` is copied, because the package's is a link to one of its files.
///
/// The operator may run the steps long after they were printed, so they test for each file themselves.
fn move_steps(dir: &Path, new: &str) -> Vec<String> {
    let old = absolute_word(dir);
    let if_exists = |name: &str, action: &str| format!("if [ -e {old}{name} ]; then {action}; fi");
    let copy = |name: &str| if_exists(name, &format!("cp -pL {old}{name} {new}"));
    let mut steps = vec![
        format!("mkdir -p {new}"),
        if_exists("", &format!("chown --reference={old} {new} && chmod --reference={old} {new}")),
        copy("/myid"),
        copy("/zkfast_sessions.log"),
    ];
    if !dir.join("version-2").canonicalize().is_ok_and(|canonical| canonical.starts_with(new)) {
        let action = format!("mv -T {old}/version-2 {new}/version-2 && ln -s {new}/version-2 {old}");
        steps.push(if_exists("/version-2", &action));
    }
    steps
}
