//! Writes, verifies and loads snapshot files (rows P3, P5, P19-P29).
//!
//! A helper thread writes a snapshot from a view that is pinned at one zxid, so the pipeline never waits for
//! it. Each chunk is synced before the next, so dirty pages never delay the log's flushes. The file is
//! renamed last, when it is complete and durable. So a `snapshot.*` of zkfast is always complete (RaftKeeper
//! 240: a half-written one was loaded after a kill).
//!
//! A *seal* is Apache's checksum record, which follows the znodes and each optional trailer. *Plain* bytes
//! are uncompressed.
//!
//! ```text
//! file header, 16 bytes: magic "ZKSN", int version 2, long dbid -1
//! snapshot: sessions, ACL map, nodes, "/"
//! seal, 13 bytes: long Adler-32 of everything before, string "/"
//! optional trailers: long zxid, int 2, long digest, seal; long last zxid, seal
//! ```

pub mod compression;
pub mod snapshot_scan;

use crate::{
    data_dirs::{DataDirs, create_anew, sync_names},
    device::{map::FileMap, space::require_snapshot_memory},
    private,
    read_ahead::{Feed, ReadAhead},
};
use compression::{Compression, Packer, Unpacker};
use simd_adler32::Adler32;
use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use zkfast_tree::{
    NodeBatch, SnapshotDecodeError, SnapshotWriter, Tree, TreeConfig, TreeLoader, apply::ZXID_MAX,
};
use zkfast_wire::{DecodeError, Zxid, jute::Reason};

/// First bytes of each snapshot.
pub const SNAPSHOT_HEADER: [u8; 16] = *b"ZKSN\x00\x00\x00\x02\xff\xff\xff\xff\xff\xff\xff\xff";

/// Bytes of a seal: checksum, length 1, '/'.
pub const SEAL_BYTES: usize = 13;

/// The end of a seal: the string "/" with its length.
const SEAL_END: &[u8; 5] = b"\x00\x00\x00\x01/";

/// Prefix of a file that is being written.
const WRITING_PREFIX: &str = "writing-";

/// Written bytes that may wait in the page cache. 4 MiB take a disk of 200 MB/s 20 ms.
const SYNC_BYTES: u64 = 4 << 20;

/// The longest pause of a paced snapshot after a sync.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// How a snapshot is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SnapshotOptions {
    /// `snapshot.compression.method`.
    pub compression: Compression,
    /// Leave the disk to the log half of the time, and drop the written pages from the page cache. Unset
    /// while no clients are served.
    pub is_paced: bool,
    /// Append the digest trailer (P25), as Apache does with its default `digest.enabled=true`.
    pub has_digest: bool,
}

/// A snapshot that is complete and durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotInfo {
    /// Last transaction in it.
    pub zxid: Zxid,
    /// The file's path.
    pub path: PathBuf,
    /// Its uncompressed size.
    pub bytes: u64,
    /// The time to write it or, in a recovery, to read, verify and load it.
    pub elapsed: Duration,
}

/// Why a snapshot could not be written. The log still has everything; the server goes on.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} the snapshot {}: {source}; the log keeps growing until one succeeds", path.display())]
pub struct SnapshotError {
    /// The operation that failed.
    pub action: &'static str,
    /// The file.
    pub path: PathBuf,
    /// The underlying I/O error.
    pub source: io::Error,
}

/// Runs a piece of work at a low priority and waits for it, or does not run it at all.
type InBackground<'a> = &'a dyn Fn(&mut (dyn FnMut() + Send));

/// Writes `snapshot` as `snapshot.<zxid>`. Durable on return. Blocks: call it on a helper thread.
///
/// `in_background` may write at a low priority until client writes have to wait for the snapshot. The calling
/// thread writes the rest, because a thread cannot raise its priority again.
///
/// # Errors
/// [`SnapshotError`], also if the content does not match the running digest (P33). No file of that name
/// appears then.
pub fn write(
    snapshot: SnapshotWriter,
    dirs: &DataDirs,
    options: SnapshotOptions,
    in_background: Option<InBackground<'_>>,
) -> Result<SnapshotInfo, SnapshotError> {
    let started = Instant::now();
    let zxid = snapshot.zxid();
    let name = format!("snapshot.{:x}{}", zxid.0, options.compression.suffix());
    let path = dirs.snapshots.join(&name);
    // Two threads may write the same state at once: one for the pipeline, and one for an HTTP request.
    let thread = rustix::thread::gettid().as_raw_nonzero();
    let temporary = dirs.snapshots.join(format!("{WRITING_PREFIX}{name}.{thread}"));
    let mut action = "write";
    let attempt = || {
        let bytes = write_file(snapshot, &temporary, options, in_background.unwrap_or(&|_| {}))?;
        action = "rename";
        fs::rename(&temporary, &path)?;
        action = "make durable the name of";
        sync_names(&dirs.snapshots)?;
        Ok(bytes)
    };
    match attempt() {
        Ok(bytes) => Ok(SnapshotInfo { zxid, path, bytes, elapsed: started.elapsed() }),
        Err(source) => {
            let _ = fs::remove_file(&temporary);
            Err(SnapshotError { action, path, source })
        }
    }
}

/// Writes and syncs the file. Returns its plain size.
fn write_file(
    mut snapshot: SnapshotWriter,
    path: &Path,
    options: SnapshotOptions,
    in_background: InBackground<'_>,
) -> io::Result<u64> {
    let mut out = SnapshotOutput::create(path, options)?;
    let mut has_more = Ok(true);
    in_background(&mut || has_more = out.put_chunks(&mut snapshot, SnapshotWriter::is_hurried));
    if has_more? {
        out.put_chunks(&mut snapshot, |_| false)?;
    }
    verify_content(&snapshot)?;
    let (zxid, digest) = (snapshot.zxid(), snapshot.digest());
    // Its old versions are freed without waiting for the last flushes.
    drop(snapshot);
    out.seal()?;
    if let Some(digest) = digest.filter(|_| options.has_digest) {
        out.put(&zxid.0.to_be_bytes())?;
        out.put(&SnapshotWriter::DIGEST_VERSION.to_be_bytes())?;
        out.put(&digest.to_be_bytes())?;
        out.seal()?;
    }
    out.finish()
}

/// The error of a reader that the server has cancelled.
pub const CANCELLED: &str = "the server cancelled this read, because the znodes that changed during it took too much memory. \
                             Try again with fewer writes or a faster connection, or raise the server's memory limit";

/// Call this after the last chunk, and before sealing it. Damaged memory must not reach a file, a backup or another server, and a
/// cancelled snapshot is incomplete.
pub fn verify_content(snapshot: &SnapshotWriter) -> io::Result<()> {
    match snapshot.digest_agrees() {
        true => Ok(()),
        false if snapshot.is_cancelled() => Err(io::Error::other(CANCELLED)),
        false => Err(io::Error::other("the znodes in memory do not match the running digest")),
    }
}

struct SnapshotOutput {
    path: PathBuf,
    packer: Packer<File>,
    sum: Adler32,
    bytes: u64,
    unsynced_bytes: u64,
    is_paced: bool,
    /// Client writes are waiting for this snapshot, so it does not pause.
    is_hurried: bool,
}

impl SnapshotOutput {
    /// Creates the file and writes the header.
    fn create(path: &Path, options: SnapshotOptions) -> io::Result<Self> {
        let packer = Packer::new(options.compression, create_anew(path)?)?;
        let mut out = Self {
            path: path.to_owned(),
            packer,
            sum: Adler32::new(),
            bytes: 0,
            unsynced_bytes: 0,
            is_paced: options.is_paced,
            is_hurried: false,
        };
        out.put(&SNAPSHOT_HEADER)?;
        Ok(out)
    }

    /// Writes chunks until the snapshot ends or `stops`. Returns whether it has more.
    fn put_chunks(
        &mut self,
        snapshot: &mut SnapshotWriter,
        stops: fn(&SnapshotWriter) -> bool,
    ) -> io::Result<bool> {
        let (mut chunk, mut has_more) = (Vec::new(), true);
        while has_more && !stops(snapshot) {
            chunk.clear();
            has_more = snapshot.next_chunk(&mut chunk);
            self.is_hurried = snapshot.is_hurried();
            self.put(&chunk)?;
        }
        Ok(has_more)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sum.write(bytes);
        self.packer.write_all(bytes)?;
        self.bytes += bytes.len() as u64;
        self.unsynced_bytes += bytes.len() as u64;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.unsynced_bytes = 0;
            // On a tmpfs, fail before the container runs out of memory.
            require_snapshot_memory(&self.path)?;
            let started = Instant::now();
            self.packer.inner().sync_data()?;
            if self.is_paced {
                // Dropping the cached pages lets the next writes reuse them. In a virtual machine, fresh pages for a whole
                // snapshot cost more than all its other work, and they evict other cached data. Only a hint.
                let _ = rustix::fs::fadvise(self.packer.inner(), 0, None, rustix::fs::Advice::DontNeed);
            }
            if self.is_paced && !self.is_hurried {
                std::thread::sleep(started.elapsed().min(PAUSE_MAX));
            }
        }
        Ok(())
    }

    fn seal(&mut self) -> io::Result<()> {
        self.put(&seal_of(&self.sum))
    }

    /// Syncs the file. Returns its plain size.
    fn finish(self) -> io::Result<u64> {
        self.packer.finish()?.sync_all()?;
        Ok(self.bytes)
    }
}

/// The plain snapshot file, without a digest, that has this body.
pub fn sealed(mut body: Vec<u8>) -> Vec<u8> {
    body.splice(..0, SNAPSHOT_HEADER);
    let mut sum = Adler32::new();
    sum.write(&body);
    body.extend(seal_of(&sum));
    body
}

/// The seal of everything so far (P24).
pub(crate) fn seal_of(sum: &Adler32) -> [u8; SEAL_BYTES] {
    let mut seal = [0; SEAL_BYTES];
    seal[..8].copy_from_slice(&u64::from(sum.finish()).to_be_bytes());
    seal[8..].copy_from_slice(SEAL_END);
    seal
}

/// A snapshot that another server is sending, without header and seal (Q54). It is written as it arrives,
/// under a temporary name. If it is dropped before [`StoredSnapshot::adopt`], its file is removed.
pub struct IncomingSnapshot {
    output: SnapshotOutput,
    temporary: TemporaryFile,
}

/// A received snapshot that is complete and durable under its temporary name.
#[derive(Debug)]
pub struct StoredSnapshot {
    temporary: TemporaryFile,
    /// Plain bytes of the file.
    pub bytes: u64,
}

/// A temporary file, removed on drop unless it was renamed.
#[derive(Debug)]
struct TemporaryFile {
    path: PathBuf,
    zxid: Zxid,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // This fails if the file was renamed. After any other failure, the next start removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

impl IncomingSnapshot {
    /// Begins a file for a snapshot of the state at `zxid`; `attempt` makes its temporary name unique.
    pub fn begin(dirs: &DataDirs, zxid: Zxid, attempt: u64) -> io::Result<Self> {
        let path = dirs.snapshots.join(format!("{WRITING_PREFIX}snapshot.{:x}.{attempt}", zxid.0));
        let output = SnapshotOutput::create(&path, SnapshotOptions::default())?;
        Ok(Self { output, temporary: TemporaryFile { path, zxid } })
    }

    /// Adds the next bytes of the snapshot. After an error, the snapshot is unusable.
    pub fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.output.put(bytes)
    }

    /// Ends the file and makes it durable.
    pub fn finish(mut self) -> io::Result<StoredSnapshot> {
        self.output.seal()?;
        Ok(StoredSnapshot { bytes: self.output.finish()?, temporary: self.temporary })
    }
}

impl StoredSnapshot {
    /// Reads the snapshot back into a tree, its checksum verified.
    pub fn load(&self, config: TreeConfig) -> Result<Tree, InvalidSnapshot> {
        self.open()?.load(config, self.temporary.zxid)
    }

    /// The file under its temporary name.
    pub fn path(&self) -> &Path {
        &self.temporary.path
    }

    /// Maps the file, its checksum verified.
    pub fn open(&self) -> Result<SnapshotFile, InvalidSnapshot> {
        SnapshotFile::open_as(&self.temporary.path, Compression::Plain)
    }

    /// Renames the file to `snapshot.<zxid>`, durably. The log must already be truncated after that zxid
    /// (ZOOKEEPER-2872, 3642).
    pub fn adopt(self, dirs: &DataDirs) -> io::Result<PathBuf> {
        let path = dirs.snapshots.join(format!("snapshot.{:x}", self.temporary.zxid.0));
        fs::rename(&self.temporary.path, &path)?;
        // A compressed snapshot of the same zxid may belong to another history, and recovery would take it
        // first.
        for other in
            dirs.snapshots()?.iter().filter(|other| other.zxid == self.temporary.zxid && other.path != path)
        {
            fs::remove_file(&other.path)?;
        }
        sync_names(&dirs.snapshots)?;
        Ok(path)
    }
}

/// Removes every snapshot of a state above `zxid`, valid or not, durably (ZOOKEEPER-1549). Returns how many.
///
/// # Errors
/// After an error, some snapshots remain, so the truncation must not be reported as done.
pub fn remove_above(dirs: &DataDirs, zxid: Zxid) -> io::Result<usize> {
    let mut removed = 0;
    for snapshot in dirs.snapshots()?.into_iter().rev().filter(|snapshot| snapshot.zxid > zxid) {
        fs::remove_file(&snapshot.path)?;
        removed += 1;
    }
    sync_names(&dirs.snapshots)?;
    Ok(removed)
}

/// Durably removes every log, and every snapshot except the one at `zxid`. A snapshot from another server
/// begins a new history, to which the older files do not belong.
///
/// The worked failure: 1. A learner with 1:1 to 1:5 takes a snapshot of 3:4 and logs 3:5 after it. 2. It
/// snapshots, restarts, and reads its logs from its oldest snapshot on, to find what it can send to learners:
/// 1:1 to 1:5, then 3:5, with no gap within an epoch. 3. It is elected and sends a learner that ends at 1:5
/// the rest, from 3:5. Four transactions are lost there for ever (ZOOKEEPER-3642, 4925).
///
/// # Errors
/// After an error, some files remain, and their history must not be sent to learners.
pub fn remove_superseded(dirs: &DataDirs, zxid: Zxid) -> io::Result<()> {
    supersede(dirs, zxid, |path| fs::remove_file(path))
}

/// The name prefix of a folder of superseded files. The snapshot's zxid follows, in hex. Recovery never reads
/// such a folder.
pub(crate) const SUPERSEDED_PREFIX: &str = "superseded-";

/// Like [`remove_superseded`], but moves the files into a folder beside the new ones. That suits an operator
/// who relies on old files, which Apache keeps.
pub fn set_superseded_aside(dirs: &DataDirs, zxid: Zxid) -> io::Result<()> {
    supersede(dirs, zxid, |path| {
        let folder = path.with_file_name(format!("{SUPERSEDED_PREFIX}{:x}", zxid.0));
        let target = folder.join(path.file_name().unwrap_or_default());
        match private::create_dir_all(&folder).and_then(|()| fs::rename(path, target)) {
            Err(error) if crate::log::preparer::is_full(&error) => {
                log::warn!(
                    "{} is removed: the disk has no free space for {}",
                    path.display(),
                    folder.display()
                );
                fs::remove_file(path)
            }
            outcome => outcome,
        }
    })
}

fn supersede(dirs: &DataDirs, zxid: Zxid, remove: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let remove = |path: &Path| match remove(path) {
        // A purge may have removed the file meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.exists() => Ok(()),
        outcome => outcome,
    };
    // Remove snapshots first: a log with no snapshot before it is never sent to learners.
    for snapshot in dirs.snapshots()?.into_iter().filter(|snapshot| snapshot.zxid != zxid) {
        remove(&snapshot.path)?;
    }
    sync_names(&dirs.snapshots)?;
    for log in dirs.logs()?.into_iter().rev() {
        remove(&log.path)?;
    }
    sync_names(&dirs.logs)
}

/// Removes the temporary snapshot files that a killed process has left.
pub(crate) fn remove_unfinished(dirs: &DataDirs) -> io::Result<()> {
    for entry in fs::read_dir(&dirs.snapshots)? {
        let entry = entry?;
        let is_ours =
            |name: &str| name.strip_prefix(WRITING_PREFIX).is_some_and(|rest| rest.starts_with("snapshot."));
        if entry.file_name().to_str().is_some_and(is_ours) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Reads a snapshot file for a download: its plain bytes, and then a trailer with its last zxid (P26). With
/// that trailer, Apache and zkfast can restore the file under any name.
pub struct Export {
    file: Unpacker<File>,
    sum: Adler32,
    /// The zxid for the trailer. `None` once the trailer has been returned.
    zxid: Option<Zxid>,
    /// The total size of the download.
    pub bytes: u64,
}

impl Export {
    /// Opens a snapshot that this server has written.
    pub fn open(written: &SnapshotInfo) -> io::Result<Self> {
        let file = Compression::of(&written.path).unpacker(File::open(&written.path)?);
        let bytes = written.bytes + (size_of::<Zxid>() + SEAL_BYTES) as u64;
        Ok(Self { file, sum: Adler32::new(), zxid: Some(written.zxid), bytes })
    }

    /// Puts the next bytes into an empty buffer; none at the end. Blocks.
    pub fn fill(&mut self, chunk: &mut Vec<u8>) -> io::Result<()> {
        Read::by_ref(&mut self.file).take(COPY_CHUNK_BYTES as u64).read_to_end(chunk)?;
        if !chunk.is_empty() {
            self.sum.write(chunk);
        } else if let Some(zxid) = self.zxid.take() {
            chunk.extend_from_slice(&zxid.0.to_be_bytes());
            self.sum.write(chunk);
            chunk.extend_from_slice(&seal_of(&self.sum));
        }
        Ok(())
    }
}

/// The bytes of a snapshot file, generated from a view of the tree without touching the disk.
pub struct SnapshotStream {
    /// `None` after the last bytes.
    snapshot: Option<SnapshotWriter>,
    /// The checksum of the bytes so far. `None` before the file header.
    sum: Option<Adler32>,
}

impl SnapshotStream {
    /// Starts at the file header.
    pub fn new(snapshot: SnapshotWriter) -> Self {
        Self { snapshot: Some(snapshot), sum: None }
    }

    /// Puts the next bytes into an empty buffer; none at the end. Fails before the seal if the snapshot is damaged or cancelled.
    pub fn fill(&mut self, chunk: &mut Vec<u8>) -> io::Result<()> {
        let Some(snapshot) = &mut self.snapshot else { return Ok(()) };
        if self.sum.is_none() {
            chunk.extend_from_slice(&SNAPSHOT_HEADER);
        }
        let mut has_more = snapshot.next_chunk(chunk);
        while has_more && chunk.is_empty() {
            has_more = snapshot.next_chunk(chunk);
        }
        let sum = self.sum.get_or_insert_with(Adler32::new);
        sum.write(chunk);
        if !has_more {
            verify_content(snapshot)?;
            chunk.extend_from_slice(&seal_of(sum));
            self.snapshot = None;
        }
        Ok(())
    }
}

/// Bytes that a download or the unpacking of a snapshot copies at a time.
const COPY_CHUNK_BYTES: usize = 256 << 10;

/// Why a file is not a snapshot to start from.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum InvalidSnapshot {
    /// It cannot be read or unpacked.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// It fails Apache's quick test (P27), as a truncated file does.
    #[error("it has no end mark: cut short, or never finished")]
    Unfinished,
    /// It does not begin with a snapshot's header.
    #[error("its first bytes are not ZKSN")]
    Magic,
    /// The checksum `found` in the file differs from the one `computed` from its bytes.
    #[error("its checksum is {found:#x}, its bytes have {computed:#x}")]
    Checksum { found: u64, computed: u64 },
    /// The snapshot does not parse.
    #[error("{0}")]
    Content(#[from] SnapshotDecodeError),
    /// There is something else where the seal belongs.
    #[error("no checksum after the nodes")]
    Seal,
    /// Neither the file name nor a trailer gives the snapshot's zxid.
    #[error("it does not say of which transaction it is")]
    Nameless,
}

/// A whole snapshot file as plain bytes, its checksum verified.
pub struct SnapshotFile {
    plain: PlainBytes,
}

enum PlainBytes {
    Mapped(FileMap),
    Unpacked(Vec<u8>),
}

/// A compressed snapshot with more plain bytes than this is unpacked into a file.
const UNPACKED_BYTES_MAX: u64 = 8 << 20;

impl PlainBytes {
    /// A large snapshot goes into a nameless file beside `path`, whose pages the kernel can drop: in memory it would double what
    /// the tree needs. Where that directory takes no such file, it is unpacked in memory.
    fn unpack(compression: Compression, packed: &[u8], path: &Path) -> io::Result<Self> {
        let (mut unpacker, mut head) = (compression.unpacker(packed), Vec::new());
        if unpacker.by_ref().take(UNPACKED_BYTES_MAX).read_to_end(&mut head)? < UNPACKED_BYTES_MAX as usize {
            return Ok(Self::Unpacked(head));
        }
        let spill = || {
            let file = tempfile::tempfile_in(path.parent().unwrap_or(Path::new("")))?;
            let mut file = io::BufWriter::with_capacity(COPY_CHUNK_BYTES, file);
            io::copy(&mut io::Cursor::new(head).chain(unpacker), &mut file)?;
            FileMap::of(&file.into_inner().map_err(io::IntoInnerError::into_error)?)
        };
        spill().map(Self::Mapped).or_else(|_| compression.unpack(packed).map(Self::Unpacked))
    }
}

/// Maps a snapshot file, unless it fails Apache's quick test (P27).
fn map_if_finished(path: &Path, compression: Compression) -> Result<FileMap, InvalidSnapshot> {
    let file = FileMap::open(path)?;
    if compression.looks_valid(&file) { Ok(file) } else { Err(InvalidSnapshot::Unfinished) }
}

impl SnapshotFile {
    /// Opens, unpacks and verifies a snapshot.
    pub fn open(path: &Path) -> Result<Self, InvalidSnapshot> {
        Self::open_as(path, Compression::of(path))
    }

    /// Like [`Self::open`], but detects the compression from the content instead of the name.
    pub fn open_nameless(path: &Path) -> Result<Self, InvalidSnapshot> {
        Self::open_as(path, Compression::of_content(&FileMap::open(path)?))
    }

    /// As [`open`](Self::open), but takes no disk space. A compressed snapshot of at least `bytes_max` plain
    /// bytes is only verified, and `None` is returned.
    pub(crate) fn open_within(path: &Path, bytes_max: u64) -> Result<Option<Self>, InvalidSnapshot> {
        let compression = Compression::of(path);
        if compression == Compression::Plain {
            return Self::open(path).map(Some);
        }
        let file = map_if_finished(path, compression)?;
        let (mut unpacker, mut head) = (compression.unpacker(&file[..]), Vec::new());
        if (unpacker.by_ref().take(bytes_max).read_to_end(&mut head)? as u64) < bytes_max {
            return Self::of_bytes(head).map(Some);
        }
        snapshot_scan::check(io::Cursor::new(head).chain(unpacker))?;
        Ok(None)
    }

    fn open_as(path: &Path, compression: Compression) -> Result<Self, InvalidSnapshot> {
        let file = map_if_finished(path, compression)?;
        let plain = match compression {
            Compression::Plain => PlainBytes::Mapped(file),
            packed => PlainBytes::unpack(packed, &file, path)?,
        };
        Self::verified(plain)
    }

    /// Verifies plain bytes that are in memory.
    pub fn of_bytes(bytes: Vec<u8>) -> Result<Self, InvalidSnapshot> {
        Self::verified(PlainBytes::Unpacked(bytes))
    }

    fn verified(plain: PlainBytes) -> Result<Self, InvalidSnapshot> {
        let snapshot = Self { plain };
        let bytes = snapshot.bytes();
        // P5: version and dbid are not verified.
        if !bytes.starts_with(b"ZKSN") {
            return Err(InvalidSnapshot::Magic);
        }
        // The last seal covers all bytes before it, the other seals included.
        let seal_at = bytes.len().checked_sub(SEAL_BYTES).filter(|&at| at >= SNAPSHOT_HEADER.len());
        check_seal(bytes, seal_at.ok_or(InvalidSnapshot::Unfinished)?)?;
        Ok(snapshot)
    }

    fn bytes(&self) -> &[u8] {
        match &self.plain {
            PlainBytes::Mapped(map) => map,
            PlainBytes::Unpacked(bytes) => bytes,
        }
    }

    /// The bytes after the header: sessions, ACLs, nodes and seals.
    pub fn body(&self) -> &[u8] {
        &self.bytes()[SNAPSHOT_HEADER.len()..]
    }

    /// Plain bytes.
    pub fn len(&self) -> usize {
        self.bytes().len()
    }

    /// Always false, because a valid snapshot has a header and a root.
    pub fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    /// Builds the tree. `zxid` comes from the file's name.
    pub fn load(&self, config: TreeConfig, zxid: Zxid) -> Result<Tree, InvalidSnapshot> {
        self.load_as(config, Some(zxid))
    }

    /// Builds the tree from a file whose name is lost, taking the zxid from its trailers (P25, P26).
    ///
    /// # Errors
    /// [`InvalidSnapshot::Nameless`] if the file has no trailer.
    pub fn load_nameless(&self, config: TreeConfig) -> Result<Tree, InvalidSnapshot> {
        self.load_as(config, None)
    }

    fn load_as(&self, config: TreeConfig, zxid: Option<Zxid>) -> Result<Tree, InvalidSnapshot> {
        let bytes = self.bytes();
        let (mut tree, consumed) = load_body(config, self.body())?;
        let seal_at = SNAPSHOT_HEADER.len() + consumed;
        // With trailers after it this is an inner seal; without, it was verified already.
        if seal_at + SEAL_BYTES != bytes.len() && !leads_to_last_seal(&bytes[seal_at..]) {
            check_seal(bytes, seal_at)?;
        }
        let trailers = &bytes[seal_at + SEAL_BYTES..];
        let (digest, last) = (digest_trailer(trailers), last_zxid_trailer(trailers));
        let zxid = zxid.or(last).or(digest.map(|(zxid, ..)| zxid)).ok_or(InvalidSnapshot::Nameless)?;
        // The zxid comes from outside: a file name, a trailer, a backup or a leader.
        if !(Zxid::ZERO..=ZXID_MAX).contains(&zxid) {
            let offset = seal_at + SEAL_BYTES;
            let error = DecodeError { expected: "its last zxid", offset, reason: Reason::Value(zxid.0) };
            return Err(InvalidSnapshot::Content(error.into()));
        }
        tree.set_last_applied(zxid);
        match digest {
            Some((zxid, version, digest)) => tree.expect_digest(zxid, version, digest),
            None => tree.expect_fuzzy(),
        }
        Ok(tree)
    }
}

/// [`zkfast_tree::snapshot::load`] on two threads. The checksum is verified first, because a damaged length could exhaust the memory.
fn load_body<'a>(config: TreeConfig, body: &'a [u8]) -> Result<(Tree, usize), SnapshotDecodeError> {
    let (mut loader, mut nodes) = TreeLoader::begin(config, body)?;
    let decode = move |feed: Feed<'_, NodeBatch<'a>>| -> Result<_, SnapshotDecodeError> {
        let mut batch = NodeBatch::default();
        while nodes.fill(&mut batch)?
            && let bytes = batch.bytes()
            && feed(&mut batch, bytes)
        {}
        Ok(nodes)
    };
    let nodes = std::thread::scope(|scope| {
        ReadAhead::start(scope, body.len() as u64, decode).for_each(|batch| loader.add(batch))
    })??;
    loader.finish(&nodes)
}

/// Zxid, version and digest.
const DIGEST_BYTES: usize = 8 + 4 + 8;

/// Parses the digest trailer (P25), if `bytes` begin with one: zxid, version, digest. The position of its
/// seal distinguishes it from a trailer with the last zxid (P26). Version 1 had a string, and is not
/// compared.
pub(crate) fn digest_trailer(bytes: &[u8]) -> Option<(Zxid, i32, i64)> {
    if !bytes.get(DIGEST_BYTES..DIGEST_BYTES + SEAL_BYTES)?.ends_with(SEAL_END) {
        return None;
    }
    let zxid = i64::from_be_bytes(*bytes.first_chunk()?);
    let version = i32::from_be_bytes(*bytes[8..].first_chunk()?);
    Some((Zxid(zxid), version, i64::from_be_bytes(*bytes[12..].first_chunk()?)))
}

/// Parses the trailer with the last zxid (P26), if there is one. `bytes` begin after the znodes' seal.
pub(crate) fn last_zxid_trailer(bytes: &[u8]) -> Option<Zxid> {
    let rest = bytes.get(digest_trailer(bytes).map_or(0, |_| DIGEST_BYTES + SEAL_BYTES)..)?;
    rest.first_chunk().map(|zxid| Zxid(i64::from_be_bytes(*zxid)))
}

/// Whether `bytes` begin with a valid inner seal: its checksum, continued over the remaining bytes, gives the
/// last seal, which is already verified. This saves a second pass over the file.
fn leads_to_last_seal(bytes: &[u8]) -> bool {
    let Some((sealed @ [_, _, _, _, a, b, c, d, ..], last)) = bytes.split_last_chunk() else { return false };
    let mut sum = Adler32::from_checksum(u32::from_be_bytes([*a, *b, *c, *d]));
    let is_seal = sealed.starts_with(&seal_of(&sum));
    sum.write(sealed);
    is_seal && seal_of(&sum) == *last
}

fn check_seal(bytes: &[u8], at: usize) -> Result<(), InvalidSnapshot> {
    let seal = bytes.get(at..at + SEAL_BYTES).ok_or(InvalidSnapshot::Seal)?;
    compare_seal(seal, crate::log::segment::checksum(&bytes[..at]))
}

/// Checks the end mark of a seal, and that it holds the checksum `computed`.
pub(crate) fn compare_seal(seal: &[u8], computed: u32) -> Result<(), InvalidSnapshot> {
    if seal[8..] != *SEAL_END {
        return Err(InvalidSnapshot::Seal);
    }
    let found = u64::from_be_bytes(*seal.first_chunk().expect("13 bytes"));
    let computed = u64::from(computed);
    if found != computed {
        return Err(InvalidSnapshot::Checksum { found, computed });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a restore of a snapshot with such a zxid aborts the server.
    #[test]
    fn impossible_zxid_is_refused() {
        let mut tree = Tree::new(TreeConfig::default());
        let mut writer = tree.snapshot();
        let mut body = Vec::new();
        while writer.next_chunk(&mut body) {}
        let file = SnapshotFile::of_bytes(sealed(body)).expect("a snapshot");
        for (zxid, is_valid) in [(0, true), (ZXID_MAX.0, true), (-1, false), (i64::MAX, false)] {
            assert_eq!(file.load(TreeConfig::default(), Zxid(zxid)).is_ok(), is_valid, "{zxid}");
        }
    }
}
