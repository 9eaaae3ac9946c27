//! Writes the rest of a learner's snapshot to an unnamed file, if writes would otherwise wait for its link.
//!
//! The snapshot then retains old versions only for as long as the disk needs, however slow the learner is.
//! Without disk space, the [brake](crate::memory::brake) slows the writes to the pace of the link.

use super::sources::SnapshotSource;
use crate::metrics::mutex::locked;
use rustix::fs::{Advice, Mode, OFlags};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::{Arc, Mutex, Weak},
    thread,
    time::Duration,
};
use zkfast_config::limits;
use zkfast_storage::Space;

/// How often the thread checks whether writes wait.
const POLL: Duration = Duration::from_millis(20);

/// The disk must have room for so many trees: this file, the server's next snapshot, and the logs until then.
const FREE_TREES_MIN: u64 = 3;

/// Written bytes that may wait in the page cache, which a container is charged for.
const SYNC_BYTES: u64 = 4 << 20;

/// A snapshot on its way to a link. Its bytes come from the file, then from `unwritten`, then from the
/// source.
pub(super) struct Spool {
    file: Option<Arc<File>>,
    read_bytes: u64,
    written_bytes: u64,
    /// The piece that the disk has refused, or the source's error.
    unwritten: Option<io::Result<Vec<u8>>>,
    /// `None` after its last piece.
    source: Option<SnapshotSource>,
}

impl Spool {
    pub(super) const fn new(source: SnapshotSource) -> Self {
        Self { file: None, read_bytes: 0, written_bytes: 0, unwritten: None, source: Some(source) }
    }

    /// Appends the next piece for the link, and returns whether more follows.
    pub(super) fn next_piece(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        if let Some(file) = self.file.as_ref().filter(|_| self.read_bytes < self.written_bytes) {
            let start = out.len();
            let bytes = (self.written_bytes - self.read_bytes).min(limits::STREAM_PIECE_BYTES as u64);
            out.resize(start + bytes as usize, 0);
            file.read_exact_at(&mut out[start..], self.read_bytes)?;
            self.read_bytes += bytes;
            return Ok(true);
        }
        match self.unwritten.take() {
            Some(piece) => piece.map(|piece| out.extend(piece)).map(|()| true),
            None => self.take_from_source(out),
        }
    }

    fn take_from_source(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        let outcome = self.source.as_mut().map_or(Ok(false), |source| source.next_piece(out));
        self.source.take_if(|_| !matches!(outcome, Ok(true)));
        outcome
    }

    /// Moves one piece from the source through the buffer `piece` to `file`. Returns whether another may
    /// follow.
    fn write_piece(&mut self, piece: &mut Vec<u8>, file: &Arc<File>) -> bool {
        piece.clear();
        if let Err(error) = self.take_from_source(piece) {
            self.unwritten = Some(Err(error));
            return false;
        }
        if file.write_all_at(piece, self.written_bytes).is_err() {
            self.unwritten = Some(Ok(std::mem::take(piece)));
            return false;
        }
        self.file = Some(Arc::clone(file));
        self.written_bytes += piece.len() as u64;
        self.source.is_some()
    }
}

/// Waits until the snapshot is *hurried*, which means that writes wait for it. Then writes its rest into
/// `directory`. Returns early if the transfer ends.
pub(super) fn write_when_hurried(spool: &Weak<Mutex<Spool>>, directory: &Path, tree_bytes: u64) {
    loop {
        match spool.upgrade().and_then(|spool| locked(&spool).source.as_ref().map(SnapshotSource::is_hurried))
        {
            None => return,
            Some(false) => thread::sleep(POLL),
            Some(true) => break,
        }
    }
    if let Err(error) = write_rest(spool, directory, tree_bytes) {
        log::warn!(
            "cannot store a learner's snapshot in {}: {error}. Writes wait for that learner's link instead. No data \
             is lost",
            directory.display()
        );
    }
}

fn write_rest(spool: &Weak<Mutex<Spool>>, directory: &Path, tree_bytes: u64) -> io::Result<()> {
    let space = Space::of(directory)?;
    if space.total_bytes > 0 && space.free_bytes < FREE_TREES_MIN * tree_bytes {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = Arc::new(File::from(rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)?));
    let (mut piece, mut synced_bytes) = (Vec::new(), 0);
    while let Some(spool) = spool.upgrade()
        && locked(&spool).write_piece(&mut piece, &file)
    {
        let written_bytes = locked(&spool).written_bytes;
        if written_bytes - synced_bytes >= SYNC_BYTES {
            file.sync_data()?;
            // Only a hint.
            let _ = rustix::fs::fadvise(&*file, 0, None, Advice::DontNeed);
            synced_bytes = written_bytes;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::tests::fixture::{author, write_record, zxid};

    /// Danger: writes wait for a stalled link, or the learner gets other bytes from the file.
    #[test]
    fn hurried_snapshot_ends_its_pin_and_keeps_its_bytes() {
        let (mut tree, directory) = (author(), tempfile::tempdir().unwrap());
        for counter in 1..=20 {
            write_record(&mut tree, zxid(counter), &counter.to_string().repeat(50_000));
        }
        let (mut direct, mut expected) = (SnapshotSource::new(tree.snapshot()), Vec::new());
        while direct.next_piece(&mut expected).unwrap() {}
        drop(direct);
        for (tree_bytes, pins) in [(1, 0), (u64::MAX / 4, 1)] {
            let spool = Arc::new(Mutex::new(Spool::new(SnapshotSource::new(tree.snapshot()))));
            let mut sent = Vec::new();
            assert!((0..3).all(|_| locked(&spool).next_piece(&mut sent).unwrap()));
            tree.pins().for_each(zkfast_tree::Pin::hurry);
            write_when_hurried(&Arc::downgrade(&spool), directory.path(), tree_bytes);
            assert_eq!(tree.pins().count(), pins, "only a disk with room takes the rest");
            while locked(&spool).next_piece(&mut sent).unwrap() {}
            assert!(sent == expected);
        }
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
