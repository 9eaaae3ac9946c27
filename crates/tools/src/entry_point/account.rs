//! The user that runs the server in a container. New volumes belong to root, so the container starts as root,
//! changes their owner to that user, and then drops its privileges.
//!
//! By default that user is `zookeeper`, as in the official ZooKeeper image. If the data is in the directory
//! of Bitnami's or Confluent's image, `image_owner` has that image's user and group instead.

use rustix::{
    process::{Gid, Uid, geteuid},
    thread::{set_thread_gid, set_thread_groups, set_thread_uid},
};
use std::{
    env, fs,
    os::unix::fs::{MetadataExt, lchown},
    path::Path,
    process::Command,
};
use zkfast_host::container::{ServerDirectories, Translation};
use zkfast_storage::{DataDirs, lock::await_vacancy};

pub(super) struct ServerAccount {
    user: u32,
    group: u32,
    supplementary_groups: Vec<u32>,
}

impl ServerAccount {
    /// The account to change to, if root is about to run the server.
    pub(super) fn for_program(
        program: &Path,
        directories: &ServerDirectories,
    ) -> Result<Option<Self>, String> {
        // As in the official image, a script that is called by its path keeps running as root.
        let name =
            if directories.image_owner.is_some() { program.file_name() } else { Some(program.as_os_str()) };
        if !geteuid().is_root() || !name.is_some_and(|name| name == "zkServer.sh" || name == "zkfast") {
            return Ok(None);
        }
        let Some(image_owner) = directories.image_owner else {
            return Self::zookeeper_user().map(Some).ok_or("the user zookeeper does not exist.".to_owned());
        };
        // Run as the owner of existing data, so that the replaced image can use the files again.
        let existing = fs::metadata(directories.data.join("version-2")).ok().filter(|dir| dir.uid() != 0);
        let (user, group) = existing.map_or(image_owner, |dir| (dir.uid(), dir.gid()));
        Ok(Some(Self { user, group, supplementary_groups: Vec::new() }))
    }

    fn zookeeper_user() -> Option<Self> {
        let numbers = |option| -> Option<Vec<u32>> {
            let output = Command::new("id").args([option, "zookeeper"]).output().ok()?;
            String::from_utf8(output.stdout)
                .ok()?
                .split_whitespace()
                .map(|number| number.parse().ok())
                .collect()
        };
        let groups = numbers("-G")?;
        Some(Self { user: *numbers("-u")?.first()?, group: *groups.first()?, supplementary_groups: groups })
    }

    /// Makes this user the owner of the server's files, unless Apache still runs on them.
    pub(super) fn chown_files(&self, translation: &Translation, jaas_file: Option<&Path>) {
        let ServerDirectories { data, logs, image_owner, .. } = &translation.directories;
        if await_vacancy(DataDirs::new(data, Some(logs)).distinct()).is_err() {
            return;
        }
        let group = image_owner.map(|_| format!(":{}", self.group)).unwrap_or_default();
        let owner = format!("{}{group}", self.user);
        let mut chown = Command::new("chown");
        chown.args(["-R", &owner, "--"]).args([data, logs]).args(env::var_os("ZOO_LOG_DIR")).args(jaas_file);
        // chown reports its own errors. A read-only mount causes one, although the server may not need to
        // write there. The server checks its directories itself.
        let _ = chown.status();
        if image_owner.is_some() && !translation.file.exists() {
            let _ = Command::new("chown").args([&owner, "--"]).args(translation.file.parent()).status();
        }
    }

    /// Makes the server's user the owner of the private `file`. The command may be a script that runs as root
    /// and starts the server later.
    pub(super) fn give_to_later_server(file: &Path, directories: &ServerDirectories) {
        if let Ok(Some(account)) = Self::for_program(Path::new("zkfast"), directories) {
            // If this fails, that server reports the file.
            let _ = lchown(file, Some(account.user), None);
        }
    }

    /// Changes to this user and its groups. The calls affect one thread, and the entry point has no other.
    pub(super) fn drop_privileges(&self) -> Result<(), String> {
        let groups: Vec<_> = self.supplementary_groups.iter().copied().map(Gid::from_raw).collect();
        set_thread_groups(&groups)
            .and_then(|()| set_thread_gid(Gid::from_raw(self.group)))
            .and_then(|()| set_thread_uid(Uid::from_raw(self.user)))
            .map_err(|error| {
                format!("cannot change to user {}: {error}. Start the container as that user.", self.user)
            })
    }
}
