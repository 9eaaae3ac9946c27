//! The mount table of this process, as in proc_pid_mountinfo(5).

use std::{
    ffi::OsString,
    fs, io,
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

/// One line of the table, with its escapes decoded. In the strings, U+FFFD replaces invalid UTF-8.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount {
    /// The directory of the file system that is seen at `point`.
    pub root: PathBuf,
    /// The mount point.
    pub point: PathBuf,
    /// The type of the file system, such as `ext4` or `cgroup2`.
    pub kind: String,
    /// The device, or whatever else the file system names as its source.
    pub source: String,
    /// The options of the file system, such as `memory` or `hidepid=2`, but not those of this mount alone.
    pub options: Vec<String>,
}

impl Mount {
    /// The mounts in `proc/self/mountinfo` below `root`, in the kernel's order. `root` is usually `/`.
    /// Lines that cannot be parsed are left out.
    pub fn read_all(root: &Path) -> io::Result<Vec<Self>> {
        let table = fs::read(root.join("proc/self/mountinfo"))?;
        Ok(table.split(|byte| *byte == b'\n').filter_map(Self::parse).collect())
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let path = |field| PathBuf::from(OsString::from_vec(unescape(field)));
        let text = |field| String::from_utf8_lossy(&unescape(field)).into_owned();
        let mut fields = line.split(|byte| *byte == b' ').skip(3);
        let (root, point) = (path(fields.next()?), path(fields.next()?));
        // Any number of optional fields come before the separator.
        fields.find(|field| *field == b"-")?;
        let (kind, source) = (text(fields.next()?), text(fields.next()?));
        let options = fields.next()?.split(|byte| *byte == b',').map(text).collect();
        Some(Self { root, point, kind, source, options })
    }
}

/// The kernel writes a space, a tab, a newline and a backslash as a backslash and three octal digits.
fn unescape(mut field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(field.len());
    loop {
        let (byte, rest) = match field {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..] => {
                ((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'), rest)
            }
            [byte, rest @ ..] => (*byte, rest),
            [] => return bytes,
        };
        bytes.push(byte);
        field = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;

    /// Danger: a volume or a cgroup with an unusual path is missed, and with it the data or the memory limit.
    #[test]
    fn paths_keep_every_byte() {
        for (escaped, decoded) in [
            (&b"/data"[..], &b"/data"[..]),
            (br"/a\040-\040b\011c\012", b"/a - b\tc\n"),
            (br"/a\134040", br"/a\040"),
            (br"/a\400\08\04", br"/a\400\08\04"),
            (b"/caf\xe9\r", b"/caf\xe9\r"),
        ] {
            let line = [b"2 1 8:1", escaped, escaped, b"rw - ext4 /dev/sda rw"].join(&b' ');
            let mount = Mount::parse(&line).unwrap();
            assert_eq!([mount.root.as_os_str().as_bytes(), mount.point.as_os_str().as_bytes()], [decoded; 2]);
        }
    }

    /// Danger: optional fields or an empty source shift the type and the options.
    #[test]
    fn file_system_is_found_after_any_optional_fields() {
        for optional in ["", " shared:4", " shared:4 master:1"] {
            for (escaped, source) in [("", ""), ("-", "-"), (r"my\040disk", "my disk")] {
                let line = format!(r"36 25 0:31 /a /b ro{optional} - cgroup {escaped} rw,memory,name=c\054d");
                let expected = Mount {
                    root: "/a".into(),
                    point: "/b".into(),
                    kind: "cgroup".to_owned(),
                    source: source.to_owned(),
                    options: ["rw", "memory", "name=c,d"].map(String::from).into(),
                };
                assert_eq!(Mount::parse(line.as_bytes()), Some(expected), "{line}");
            }
        }
        for incomplete in ["", "36 25 0:31 /a /b ro", "36 25 0:31 /a /b ro - cgroup"] {
            assert_eq!(Mount::parse(incomplete.as_bytes()), None);
        }
    }

    /// Danger: the parser handles the samples above, but not the running kernel's table.
    #[test]
    fn own_table_is_read() {
        let mounts = Mount::read_all(Path::new("/")).unwrap();
        assert!(mounts.iter().any(|mount| mount.point == Path::new("/proc") && mount.kind == "proc"));
    }
}
