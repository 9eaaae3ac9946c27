//! The size of this process, as in proc_pid_statm(5).

use std::{fs::File, io, os::unix::fs::FileExt};

/// The open file. Each reading is one system call, and needs neither a new descriptor nor an allocation.
#[derive(Debug)]
pub struct Statm(File);

impl Statm {
    /// Fails without `/proc`.
    pub fn open() -> io::Result<Self> {
        File::open("/proc/self/statm").map(Self)
    }

    /// The numbers of pages that are mapped, resident, and resident with a backing file. Zeros after an
    /// error.
    pub fn pages(&self) -> [u64; 3] {
        let mut text = [0; 160];
        let length = self.0.read_at(&mut text, 0).unwrap_or(0);
        let mut fields = str::from_utf8(&text[..length]).unwrap_or_default().split(' ');
        [(); 3].map(|()| fields.next().and_then(|field| field.parse().ok()).unwrap_or(0))
    }
}
