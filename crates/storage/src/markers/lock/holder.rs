//! The text of the lock file, which names the process that took the lock last.
//!
//! Where `flock` works, the text is only for messages and tools. Where it fails, as on NFS without a lock
//! daemon, the text decides: the directory is in use while its holder lives. Such a holder adds a second
//! line, because `flock` may work again for the next process, and because the next process may run on another
//! host.
//!
//! ```text
//! zkfast, process 4711
//! without flock, in inode 815 on zk1.example.org
//! ```

use super::{
    LOCK_NAME,
    open_files::{leads_to, own_process},
};
use std::{
    fs::{self, File},
    io::{self, Seek, Write},
    os::unix::fs::MetadataExt,
    path::Path,
};
use zkfast_procfs::{ProcessStat, descriptors};

const FIRST_LINE: &str = "zkfast, process ";
const SECOND_LINE: &str = "without flock, in inode ";

/// The process that the lock file names. It may have ended long ago, and its PID may be reused.
pub(super) struct Holder {
    pub(super) process: i32,
    /// If it has no `flock`: the inode of its lock file, and its host.
    inode_and_host: Option<(u64, String)>,
}

impl Holder {
    pub(super) fn read(directory: &Path) -> Option<Self> {
        let text = fs::read_to_string(directory.join(LOCK_NAME)).ok()?;
        let mut lines = text.lines();
        let process = lines.next()?.strip_prefix(FIRST_LINE)?.parse().ok()?;
        let inode_and_host = lines.next().and_then(|line| line.strip_prefix(SECOND_LINE)?.split_once(" on "));
        let inode_and_host =
            inode_and_host.and_then(|(inode, host)| Some((inode.parse().ok()?, host.to_owned())));
        Some(Self { process, inode_and_host })
    }

    /// Names this process in the lock file.
    pub(super) fn write(mut file: &File, has_flock: bool) -> io::Result<()> {
        let mut text = format!("{}\n", Self::name(own_process()));
        if !has_flock {
            text += &format!("{SECOND_LINE}{} on {}\n", file.metadata()?.ino(), own_host());
        }
        file.set_len(0)?;
        file.rewind()?;
        file.write_all(text.as_bytes())?;
        // Another host must see it.
        if has_flock { Ok(()) } else { file.sync_data() }
    }

    pub(super) fn name(process: i32) -> String {
        format!("{FIRST_LINE}{process}")
    }

    pub(super) const fn has_flock(&self) -> bool {
        self.inode_and_host.is_none()
    }

    /// The holder's host, if it is not this one. `None` for a copied lock file, whose inode differs.
    pub(super) fn other_host(&self, directory: &Path) -> Option<&str> {
        let ((inode, host), file) =
            (self.inode_and_host.as_ref()?, directory.join(LOCK_NAME).metadata().ok()?);
        (*host != own_host() && file.ino() == *inode).then_some(host)
    }

    /// Whether the holder runs on this host, and holds `directory`. The caller has opened the lock file once,
    /// and in a container it often has the PID of its predecessor.
    pub(super) fn is_alive(&self, directory: &Path) -> bool {
        match count_descriptors(directory, self.process) {
            Ok(count) => count > usize::from(self.process == own_process()),
            // Another user's process shows only its name.
            Err(_) => ProcessStat::read(format!("/proc/{}", self.process))
                .is_some_and(|process| process.name.starts_with("zk") && process.state != 'Z'),
        }
    }
}

fn own_host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// How often `process` has the lock file of `directory` open.
fn count_descriptors(directory: &Path, process: i32) -> io::Result<usize> {
    let path = directory.join(LOCK_NAME);
    Ok(descriptors(process)?.filter(|descriptor| leads_to(descriptor, &path)).count())
}

/// The PID in the lock file of `directory`. That process may have ended long ago, and its PID may be reused:
/// check with [`is_held_by`].
pub fn last_holder(directory: &Path) -> Option<i32> {
    Holder::read(directory).map(|holder| holder.process)
}

/// Whether `process` has the lock file of `directory` open. False also if `/proc` does not show that.
pub fn is_held_by(directory: &Path, process: i32) -> bool {
    count_descriptors(directory, process).is_ok_and(|count| count > 0)
}
