//! The `cgroup` file of a process, as in cgroups(7).

/// The group of a process in one hierarchy.
#[derive(Clone, Copy, Debug)]
pub struct Cgroup<'a> {
    controllers: &'a str,
    /// The path from the root of the hierarchy, which begins with a slash.
    pub path: &'a str,
}

impl<'a> Cgroup<'a> {
    /// The groups in the text of the file. Lines that cannot be parsed are left out.
    pub fn parse_all(text: &'a str) -> impl Iterator<Item = Self> {
        text.lines().filter_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            Some(Self { controllers, path })
        })
    }

    /// Whether this is the single hierarchy of version 2.
    pub fn is_version_2(self) -> bool {
        self.controllers.is_empty()
    }

    /// Whether this is a hierarchy of version 1 with a controller such as `memory` or `name=systemd`.
    pub fn has(self, controller: &str) -> bool {
        self.controllers.split(',').any(|name| name == controller)
    }
}
