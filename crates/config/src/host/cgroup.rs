//! Reads how much memory this process may use: the limits of its cgroup and of that cgroup's ancestors, and
//! the machine's memory. "Version 1" and "version 2" are those of the cgroup interface.

use std::{
    io,
    path::{Path, PathBuf},
};
use zkfast_procfs::{Cgroup, Fields, Mount, read_text};

/// Version 1 writes a larger number than this for no limit.
const LIMIT_BYTES_MAX: u64 = 1 << 60;

/// The memory of a cgroup, version 1 or 2, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ContainerMemory {
    pub limit_bytes: u64,
    /// The part of its charge that the kernel cannot reclaim: anonymous memory, tmpfs files and sockets.
    pub used_bytes: u64,
    /// The tmpfs files in `used_bytes`.
    pub tmpfs_bytes: u64,
}

impl ContainerMemory {
    /// Reads the cgroup of this process that has the smallest limit. `None` if the machine has less memory.
    pub fn read() -> Option<Self> {
        ContainerWatch::default().read().ok()?
    }

    /// `None` if the group has no limit. `memory.high` counts as a limit, because the kernel throttles a
    /// process above it severely.
    fn of_group(group: &Group) -> Option<Self> {
        let read = |name: &str| read_text(group.directory.join(name)).ok();
        let names: &[&str] =
            if group.is_version_2 { &["memory.max", "memory.high"] } else { &["memory.limit_in_bytes"] };
        // Version 2 writes "max" for no limit.
        let own_limit = names.iter().filter_map(|name| read(name)?.trim().parse().ok()).min();
        // Version 1 also shows the limits of groups that a container cannot see.
        let may_inherit = group.is_own && !group.is_version_2;
        // Avoid reading `memory.stat`, which the kernel is slow to compute.
        if own_limit.is_none_or(|bytes| bytes > LIMIT_BYTES_MAX) && !may_inherit {
            return None;
        }
        let stat = Fields::read(group.directory.join("memory.stat")).unwrap_or_default();
        let inherited = stat.number("hierarchical_memory_limit");
        let limit_bytes =
            own_limit.into_iter().chain(inherited).min().filter(|bytes| *bytes <= LIMIT_BYTES_MAX)?;
        // The two versions have different names, and only version 2 charges sockets.
        let parts: [&[&str]; 3] = [&["total_rss", "anon"], &["total_shmem", "shmem"], &["sock"]];
        let [anonymous, tmpfs_bytes, sockets] =
            parts.map(|names| names.iter().find_map(|name| stat.number(name)).unwrap_or(0));
        Some(Self { limit_bytes, used_bytes: anonymous + tmpfs_bytes + sockets, tmpfs_bytes })
    }

    /// The anonymous memory of this process, which is a part of `used_bytes`.
    pub fn process_bytes() -> u64 {
        Fields::read("/proc/self/status").unwrap_or_default().bytes("RssAnon").unwrap_or(0)
    }

    const fn free_bytes(self) -> u64 {
        self.limit_bytes.saturating_sub(self.used_bytes)
    }
}

/// The directory of a cgroup.
#[derive(Debug)]
struct Group {
    directory: PathBuf,
    is_version_2: bool,
    /// The process is in this group, not in one below it.
    is_own: bool,
}

/// Polls [`ContainerMemory`]. It searches for the cgroup directories again only when the process has moved to
/// another cgroup.
#[derive(Debug, Default)]
pub struct ContainerWatch {
    /// The text of `/proc/self/cgroup` for which `groups` were found.
    memberships: String,
    groups: Vec<Group>,
}

impl ContainerWatch {
    /// Like [`ContainerMemory::read`], with the cached directories.
    ///
    /// # Errors
    /// If the list of the process's cgroups cannot be read, as without a free file descriptor.
    pub fn read(&mut self) -> io::Result<Option<ContainerMemory>> {
        let root = Path::new("/");
        let memberships = read_text(root.join("proc/self/cgroup"))?;
        if memberships != self.memberships {
            self.groups = find_groups(root, &memberships, &Mount::read_all(root)?);
            self.memberships = memberships;
        }
        let smallest = smallest(self.groups.iter().filter_map(ContainerMemory::of_group));
        Ok(smallest.filter(|group| machine_memory(root).is_none_or(|bytes| group.limit_bytes < bytes)))
    }
}

fn smallest(groups: impl IntoIterator<Item = ContainerMemory>) -> Option<ContainerMemory> {
    groups.into_iter().min_by_key(|group| (group.limit_bytes, group.free_bytes()))
}

/// The smallest memory limit of this process's cgroups, in bytes.
pub(crate) fn memory_limit(root: &Path) -> Option<u64> {
    smallest(limited_groups(root)).map(|group| group.limit_bytes)
}

/// The bytes that are still free, both on the machine and in this process's cgroups. `None` if the system
/// does not report them.
pub fn available_memory() -> Option<u64> {
    let root = Path::new("/");
    let in_groups = limited_groups(root).into_iter().map(ContainerMemory::free_bytes);
    in_groups.chain(meminfo(root, "MemAvailable")).min()
}

/// The memory of this process's cgroups and their ancestors, for those that have a limit.
fn limited_groups(root: &Path) -> Vec<ContainerMemory> {
    let memberships = read_text(root.join("proc/self/cgroup")).unwrap_or_default();
    let mounts = Mount::read_all(root).unwrap_or_default();
    find_groups(root, &memberships, &mounts).iter().filter_map(ContainerMemory::of_group).collect()
}

/// This process's cgroups and those above them. `root` is `/`, except in tests.
fn find_groups(root: &Path, memberships: &str, mounts: &[Mount]) -> Vec<Group> {
    let hierarchies = mounts.iter().filter_map(|mount| {
        let top = root.join(mount.point.strip_prefix("/").ok()?);
        // A container sees a part of the hierarchy, and perhaps a path from outside that part.
        let below = own_group(mount, memberships)?.strip_prefix(&mount.root).unwrap_or(Path::new(""));
        Some(below.ancestors().map(move |group| Group {
            directory: top.join(group),
            is_version_2: mount.kind == "cgroup2",
            is_own: group == below,
        }))
    });
    hierarchies.flatten().collect()
}

pub(crate) fn machine_memory(root: &Path) -> Option<u64> {
    meminfo(root, "MemTotal")
}

fn meminfo(root: &Path, name: &str) -> Option<u64> {
    Fields::read(root.join("proc/meminfo")).ok()?.bytes(name)
}

/// This process's group, from `/proc/self/cgroup`. `None` unless the mount is a hierarchy that may have the
/// memory controller.
fn own_group<'a>(mount: &Mount, memberships: &'a str) -> Option<&'a Path> {
    let is_version_2 = match mount.kind.as_str() {
        "cgroup2" => true,
        "cgroup" if mount.options.iter().any(|option| option == "memory") => false,
        _ => return None,
    };
    let is_wanted =
        |group: &Cgroup<'_>| if is_version_2 { group.is_version_2() } else { group.has("memory") };
    Cgroup::parse_all(memberships).find(is_wanted).map(|group| Path::new(group.path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const V2: &str = "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    fn check(memberships: &str, mounts: &str, files: &[(&str, &str)], expected: Option<u64>) {
        let root = tempfile::tempdir().unwrap();
        let process = [("../../../proc/self/cgroup", memberships), ("../../../proc/self/mountinfo", mounts)];
        for (name, text) in files.iter().chain(&process) {
            let path = root.path().join("sys/fs/cgroup").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        assert_eq!(memory_limit(root.path()), expected, "{memberships} {files:?}");
    }

    /// Danger: the server misses a limit that is set on a slice or pod above its own group, and is killed.
    #[test]
    fn version_2_takes_the_smallest_limit_on_the_way_up() {
        let service = "0::/a.slice/zk.service\n";
        let own = "a.slice/zk.service/memory.max";
        check(service, V2, &[(own, "max\n")], None);
        check(service, V2, &[(own, "500\n"), ("other.slice/memory.max", "1\n")], Some(500));
        check(service, V2, &[(own, "max\n"), ("a.slice/memory.max", "300\n")], Some(300));
        check(service, V2, &[(own, "500\n"), ("a.slice/zk.service/memory.high", "400\n")], Some(400));
        check("0::/\n", V2, &[("memory.max", "256\n")], Some(256));
        check("nonsense", "nonsense", &[("memory.max", "256\n")], None);
    }

    /// Danger: in a container the group's path is not below the mount point, or another controller's path is taken.
    #[test]
    fn version_1_is_found_on_hosts_and_in_containers() {
        let mount = |root: &str| {
            format!(
                "35 25 0:30 {root} /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                 36 25 0:31 {root} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n{V2}"
            )
        };
        let groups = "5:cpu:/other\n4:memory:/docker/a:b\n0::/\n";
        let nested = [
            ("memory/docker/a:b/memory.limit_in_bytes", "900\n"),
            ("memory/docker/memory.limit_in_bytes", "700\n"),
        ];
        check(groups, &mount("/"), &nested, Some(700));
        let top = ("memory/memory.limit_in_bytes", "900\n");
        check(groups, &mount("/docker/a:b"), &[top], Some(900));
        check(groups, &mount("/elsewhere"), &[top], Some(900));
        let stat = ("memory/memory.stat", "cache 1\nhierarchical_memory_limit 600\n");
        check(groups, &mount("/docker/a:b"), &[top, stat], Some(600));
    }

    /// Danger: a tool in a server's container takes the server's memory, or counts the page cache as used.
    #[test]
    fn room_is_the_limit_less_what_cannot_be_reclaimed() {
        for (name, limit, stat, room) in [
            ("memory.max", "1000", "anon 600\nfile 350\nshmem 50\nanon_thp 9", Some(350)),
            ("memory.limit_in_bytes", "1000", "rss 1\nshmem 1\ntotal_rss 600\ntotal_shmem 50", Some(350)),
            ("memory.max", "1000", "anon 600\nsock 300\nsock_throttled 7", Some(100)),
            ("memory.high", "500", "anon 600", Some(0)),
            ("memory.max", "max", "anon 600", None),
        ] {
            let group = tempfile::tempdir().unwrap();
            fs::write(group.path().join(name), limit).unwrap();
            fs::write(group.path().join("memory.stat"), stat).unwrap();
            let is_version_2 = name != "memory.limit_in_bytes";
            let group = Group { directory: group.path().to_owned(), is_version_2, is_own: true };
            assert_eq!(ContainerMemory::of_group(&group).map(ContainerMemory::free_bytes), room, "{name}");
        }
    }
}
