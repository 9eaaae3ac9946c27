//! Files with a name and a value in each line, such as `status`, `meminfo` and a cgroup's `memory.stat`.

use std::{io, path::Path};

/// The text of such a file. The default has no fields.
#[derive(Debug, Default)]
pub struct Fields(String);

impl Fields {
    /// Reads a file such as `/proc/self/status`.
    pub fn read(path: impl AsRef<Path>) -> io::Result<Self> {
        crate::read_text(path).map(Self)
    }

    /// The value of the first field with this name, which is given without a colon.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| {
            let value = line.strip_prefix(name)?.strip_prefix([':', ' ', '\t'])?.trim();
            Some(value.strip_prefix(':').unwrap_or(value).trim_start())
        })
    }

    /// The value as a decimal number, without its unit.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.split_whitespace().next()?.parse().ok()
    }

    /// The value in bytes of a field in `kB`, such as `MemTotal`.
    pub fn bytes(&self, name: &str) -> Option<u64> {
        self.number(name)?.checked_mul(1024)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a field is confused with one that has a longer name, and a memory limit is wrong.
    #[test]
    fn field_is_found_by_its_whole_name() {
        let fields = Fields("anon_thp 1\nanon 2\nVmRSS:\t  3 kB\nmodel name\t: A: B\nUmask:\n".into());
        assert_eq!((fields.number("anon"), fields.bytes("VmRSS")), (Some(2), Some(3072)));
        assert_eq!((fields.text("model name"), fields.text("Vm")), (Some("A: B"), None));
        assert_eq!((fields.text("Umask"), fields.number("Umask")), (Some(""), None));
    }
}
