//! The ways in which a test damages a file, including blocks that the disk really cannot read.

use crate::{
    script,
    small_disk::{Medium, SmallDisk},
};
use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
};

pub const PAGE_BYTES: u64 = 4096;

/// Allocates nearly all of the disk `$0`, keeps the highest block as the file `bad-block`, and ends the device before that block.
const SHORTEN_DEVICE: &str = r#"set -e
cd "$0"
fallocate -l $((($(stat -f -c %a .) - 256) * 4096)) filler
set -- "$1" $(filefrag -v filler | tr ':.' '  ' | awk '$1 ~ /^[0-9]+$/ { print $5, $3 }' | sort -n | tail -n 1)
dd if=/dev/zero of=filler bs=4096 seek="$3" count=1 conv=notrunc,fsync
truncate -s $((($3 + 1) * 4096)) filler
fallocate --collapse-range -l $(($3 * 4096)) filler
mv filler bad-block
sync -f .
truncate -s $(($2 * 4096)) "$1"
losetup --set-capacity "$(findmnt -n -o SOURCE --mountpoint "$0")"
"#;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Damage {
    FlippedBit,
    ZeroedPage,
    Truncated,
    Missing,
    /// Reads of one block fail with EIO. Needs a [`failing_disk`].
    Unreadable,
}

/// Mounts XFS over `home/data`, with one block beyond the end of its loop device. A reflink puts that block into any file.
pub fn failing_disk(home: &Path) -> Option<SmallDisk> {
    let disk = SmallDisk::mount(home, Medium::Xfs, 1024, "rw")?;
    let launcher = disk.launcher();
    let mut shell = crate::tools::command(&launcher[0]);
    shell.args(&launcher[1..]).args(["/bin/sh", "-c", SHORTEN_DEVICE]);
    script::transcript(shell.arg(home.join("data")).arg(home.join("image")));
    Some(disk)
}

impl Damage {
    pub const ALL: [Self; 5] =
        [Self::FlippedBit, Self::ZeroedPage, Self::Truncated, Self::Missing, Self::Unreadable];

    /// Damages a file in `data/version-2` in place, at byte `offset`.
    pub fn apply(self, path: &Path, offset: u64) {
        let file = File::options().read(true).write(true).open(path);
        let file = file.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let (mut page, mut byte) = (offset / PAGE_BYTES * PAGE_BYTES, [0]);
        match self {
            Self::FlippedBit => {
                file.read_at(&mut byte, offset).expect("a read");
                file.write_all_at(&[byte[0] ^ 1], offset).expect("a write");
            }
            Self::ZeroedPage => {
                let bytes = PAGE_BYTES.min(file.metadata().expect("a length").len() - page);
                file.write_all_at(&vec![0; bytes as usize], page).expect("a write");
            }
            Self::Truncated => file.set_len(offset).expect("a truncation"),
            Self::Missing => fs::remove_file(path).expect("a removal"),
            Self::Unreadable => {
                let block = File::open(path.with_file_name("../bad-block")).expect("a failing disk");
                let read = || file.read_at(&mut [0], offset).map_err(|error| error.raw_os_error());
                let evict =
                    || rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).expect("advice");
                rustix::fs::copy_file_range(&block, None, &file, Some(&mut page), PAGE_BYTES as usize)
                    .expect("a reflink");
                file.sync_all().expect("a sync");
                evict();
                assert_eq!(read(), Err(Some(rustix::io::Errno::IO.raw_os_error())));
                evict();
            }
        }
    }
}
