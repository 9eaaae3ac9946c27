//! Copies that are interrupted, and copies that fault.

use super::*;
use crate::{
    device::{
        disk::{Directory, Durability, LogDirectory},
        write_map,
    },
    log::{
        records,
        segment::{BLOCK_BYTES, LOG_HEADER},
        tail::{Verdict, judge},
        window::Half,
    },
};
use zkfast_wire::Zxid;

const FILE_BYTES: usize = 4 * BLOCK_BYTES;

/// A whole file with records of these lengths, the length of its write, and the mark of its last flush. That
/// flush has the records from the index `first` on.
fn file_of(lengths: &[usize], first: usize) -> (Half, usize, FlushMark) {
    let (mut half, mut begin) = (Half::new(FILE_BYTES).unwrap(), 0);
    half.begin_file();
    for (index, length) in lengths.iter().enumerate() {
        if index == first {
            begin = half.filled_bytes();
        }
        half.append(&vec![index as u8 + 1; *length]);
    }
    let length = half.seal(0, begin as u64, Zxid::ZERO);
    let mark = FlushMark::decode(half.memory()[..length].last_chunk().unwrap(), length as u64).unwrap();
    (half, length, mark)
}

/// The number of records that recovery finds, and its verdict on the rest.
fn recovered(file: &[u8]) -> (usize, Verdict) {
    let (mut count, mut at, mut last) = (0, LOG_HEADER.len(), Zxid::ZERO);
    loop {
        match records::read(file, at) {
            Ok(record) => (count, at, last) = (count + 1, record.end, record.zxid),
            Err(ending) => return (count, judge(file, at, ending, last)),
        }
    }
}

/// Copies `batch` after a record of `first` bytes, and runs recovery after every `stride` bytes of a store.
/// `arrange` chooses the order of a store's bytes.
fn check_interruptions(first: usize, batch: &[usize], stride: usize, mut arrange: impl FnMut(&mut [usize])) {
    let (after, _, mark) = file_of(&[&[first], batch].concat(), 1);
    let mut file = file_of(&[first], 0).0.memory().to_vec();
    for store in stores(mark, 0) {
        let mut positions = Vec::from_iter(store.range());
        arrange(&mut positions);
        let is_one_instruction = !matches!(store, CopyStep::Bytes(_));
        for piece in positions.chunks(if is_one_instruction { usize::MAX } else { stride }) {
            piece.iter().for_each(|at| file[*at] = after.memory()[*at]);
            let (count, verdict) = recovered(&file);
            assert!(count >= 1 && verdict != Verdict::Damage, "{first}, {batch:?}, {store:?}, {piece:?}");
            assert!(is_one_instruction || file[mark.begin as usize..][LENGTH_FIELD] == [0; 4]);
        }
    }
    assert!(file == after.memory(), "{first}, {batch:?}");
}

/// Lengths of the first record with which a batch begins at each byte around the end of a block.
const NEAR_BLOCK_END: Range<usize> = 3900..4100;
const SHORT_BATCHES: [&[usize]; 2] = [&[40], &[50, 60]];
const LONG_BATCHES: [&[usize]; 2] = [&[4000], &[300, 5000, 50]];

/// Danger: a server that was killed during a copy refuses to start, or Apache finds a wrong checksum.
#[test]
fn copy_may_be_interrupted_at_any_byte() {
    let mut random = fastrand::Rng::with_seed(1);
    let short = NEAR_BLOCK_END.chain([100]).flat_map(|first| SHORT_BATCHES.map(|batch| (first, batch)));
    let long = [100, 4000, 4050].into_iter().flat_map(|first| LONG_BATCHES.map(|batch| (first, batch)));
    for (first, batch) in short.chain(long) {
        check_interruptions(first, batch, 1, |_| {});
        check_interruptions(first, batch, 1, |positions| random.shuffle(positions));
    }
}

/// Danger: the same, but only if a long batch begins or ends at a certain place in its block. Every byte at
/// every place would take 2 million recoveries.
#[test]
fn long_copy_may_be_interrupted_wherever_it_begins() {
    let mut random = fastrand::Rng::with_seed(1);
    for first in NEAR_BLOCK_END {
        for batch in LONG_BATCHES {
            check_interruptions(first, batch, 200, |positions| random.shuffle(positions));
        }
    }
}

/// Danger: a page that the kernel cannot provide ends the process, or its batch counts as written.
#[test]
fn plain_write_replaces_a_copy_that_faults() {
    write_map::enable().unwrap();
    let home = tempfile::tempdir().unwrap();
    let mut directory = LogDirectory::open(home.path(), Durability::Fsync).unwrap();
    let file = directory.create("log").unwrap();
    directory.reserve(&file, FILE_BYTES as u64).unwrap();
    let mut copier = Copier::new(AfterCopy::Flush);
    let mut is_copied = |lengths: &[usize]| {
        let (half, length, _) = file_of(lengths, lengths.len() - 1);
        let write = LogWrite { file: Arc::clone(&file), offset: 0, half, length };
        assert_eq!(copier.write(&write).unwrap(), length);
        assert!(std::fs::read(home.path().join("log")).unwrap().starts_with(write.bytes()), "{lengths:?}");
        copier.segment.as_ref().unwrap().mapping.is_some()
    };
    assert!(!is_copied(&[100]), "the file has no mark yet");
    assert!(is_copied(&[100, 5000]));
    // A page beyond the end of the file raises SIGBUS too. This one has the old mark.
    directory.trim(&file, 0).unwrap();
    assert!(!is_copied(&[100, 5000, 100]));
    assert!(is_copied(&[100, 5000, 100, 100]));
    if rustix::param::page_size() == BLOCK_BYTES {
        assert!(!is_copied(&[100, 5000, 100, 100, 5000]), "the batch's second page is missing");
    }
}

/// Appends batches of one record to a new log in a temporary directory, through the mapping.
struct MappedLog {
    home: tempfile::TempDir,
    file: Arc<SegmentFile>,
    copier: Copier,
    /// The last batch, and its offset.
    half: Half,
    offset: u64,
}

impl MappedLog {
    fn new() -> Self {
        write_map::enable().unwrap();
        let (home, mut half) = (tempfile::tempdir().unwrap(), Half::new(FILE_BYTES).unwrap());
        let mut directory = LogDirectory::open(home.path(), Durability::Fsync).unwrap();
        let file = directory.create("log").unwrap();
        directory.reserve(&file, 16 << 20).unwrap();
        half.begin_file();
        Self { home, file, copier: Copier::new(AfterCopy::Flush), half, offset: 0 }
    }

    fn append(&mut self, bytes: usize) {
        let mut half = Half::new(Half::bytes_for(bytes)).unwrap();
        half.begin_behind(&self.half);
        let begin = self.offset + self.half.filled_bytes() as u64;
        self.offset = begin - half.filled_bytes() as u64;
        half.append(&vec![1; bytes]);
        let (length, file) = (half.seal(self.offset, begin, Zxid::ZERO), Arc::clone(&self.file));
        let write = LogWrite { file, offset: self.offset, half, length };
        assert_eq!(self.copier.write(&write).unwrap(), length);
        self.half = write.half;
    }
}

/// Danger: mmap(2) waits for a hung disk to update the access time, and blocks every thread that maps memory.
#[test]
fn mapping_leaves_the_access_time() {
    let mut log = MappedLog::new();
    let long_ago =
        log.file.batches.metadata().unwrap().modified().unwrap() - std::time::Duration::from_secs(60);
    log.file.batches.set_times(std::fs::FileTimes::new().set_accessed(long_ago)).unwrap();
    log.append(100);
    log.append(100);
    assert!(log.copier.segment.as_ref().unwrap().mapping.is_some());
    assert_eq!(log.file.batches.metadata().unwrap().accessed().unwrap(), long_ago);
}

/// Danger: after a backup has read the log into large folios, each small write flushes up to 2 MiB.
#[test]
fn small_batch_dirties_one_page_after_another_reader() {
    let dirtied_bytes = || -> usize {
        let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counts.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse().unwrap()
    };
    let mut log = MappedLog::new();
    log.append(100);
    log.append(100);
    let mut reader = std::fs::File::open(log.home.path().join("log")).unwrap();
    io::copy(&mut reader, &mut io::sink()).unwrap();
    for _ in 0..24 {
        log.append(500_000);
        let before = dirtied_bytes();
        log.append(100);
        // The inode's block may count too.
        let bytes = dirtied_bytes() - before;
        assert!(bytes <= 4 * rustix::param::page_size(), "{bytes} bytes at offset {}", log.offset);
    }
}
