//! The user that runs the server. New volumes belong to root, so a container starts as root, hands them to
//! that user, and gives up root.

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
    further_groups: Vec<u32>,
}

impl ServerAccount {
    /// The account to change to, if root is about to run the server.
    pub(super) fn for_program(
        program: &Path,
        directories: &ServerDirectories,
    ) -> Result<Option<Self>, String> {
        // The official image runs a script as root if the command has its path.
        let name =
            if directories.image_owner.is_some() { program.file_name() } else { Some(program.as_os_str()) };
        if !geteuid().is_root() || !name.is_some_and(|name| name == "zkServer.sh" || name == "zkfast") {
            return Ok(None);
        }
        let Some(image_owner) = directories.image_owner else {
            return Self::of_image().map(Some).ok_or("the user zookeeper does not exist.".to_owned());
        };
        // The files keep their owner, so that the other image can use them again.
        let existing = fs::metadata(directories.data.join("version-2")).ok().filter(|dir| dir.uid() != 0);
        let (user, group) = existing.map_or(image_owner, |dir| (dir.uid(), dir.gid()));
        Ok(Some(Self { user, group, further_groups: Vec::new() }))
    }

    fn of_image() -> Option<Self> {
        let numbers = |option| -> Option<Vec<u32>> {
            let output = Command::new("id").args([option, "zookeeper"]).output().ok()?;
            String::from_utf8(output.stdout)
                .ok()?
                .split_whitespace()
                .map(|number| number.parse().ok())
                .collect()
        };
        let groups = numbers("-G")?;
        Some(Self { user: *numbers("-u")?.first()?, group: *groups.first()?, further_groups: groups })
    }

    /// Makes this user the owner of the server's files, unless Apache still runs on them.
    pub(super) fn take_files(&self, translation: &Translation, jaas_file: Option<&Path>) {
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

    /// A script that runs as root may start the server later, which must then read the private `file`.
    pub(super) fn give_to_later_server(file: &Path, directories: &ServerDirectories) {
        if let Ok(Some(account)) = Self::for_program(Path::new("zkfast"), directories) {
            // If this fails, that server reports the file.
            let _ = lchown(file, Some(account.user), None);
        }
    }

    /// Gives up root. The calls affect one thread, and the entry point has no other.
    pub(super) fn assume(&self) -> Result<(), String> {
        let groups: Vec<_> = self.further_groups.iter().copied().map(Gid::from_raw).collect();
        set_thread_groups(&groups)
            .and_then(|()| set_thread_gid(Gid::from_raw(self.group)))
            .and_then(|()| set_thread_uid(Uid::from_raw(self.user)))
            .map_err(|error| {
                format!("cannot change to user {}: {error}. Start the container as that user.", self.user)
            })
    }
}
