//! The format of a backup: one file with a snapshot and the committed transactions after it.
//!
//! ```text
//! header, 36 bytes: "zkfast backup\n", short version, long length, long time, int CRC-32 of these
//! frame*: byte kind, int bytes of the payload, int CRC-32 of the payload,
//!         int CRC-32 of the frame's offset and these three, payload (raw snappy)
//!
//! D        a description in JSON, once
//! (S+ B T*)+   a span: pieces of a snapshot file, what state it is (`BackupBase`), log records
//! ```
//!
//! A *span* is one snapshot and the transactions that follow it without a gap. A new span begins where no
//! server had the transactions that continue the previous one.
//!
//! The header holds the number of valid bytes, and is rewritten only after those bytes are durable. It lies
//! in one sector, so that write is atomic. A shorter file was truncated. Length 0 marks a backup that never
//! finished. Bytes beyond the length are an append in progress, which readers ignore.

use crate::{
    data_dirs::sync_names,
    log::{
        records::{self, Record},
        segment::{checksum, push_record},
    },
    snapshot::{
        InvalidSnapshot,
        compression::Compression,
        snapshot_scan::{self, SnapshotFacts},
    },
};
use bytes::{Buf, BufMut};
use std::{
    collections::VecDeque,
    fs::{self, File, TryLockError},
    io::{self, Read},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};
use zkfast_wire::{TxnHeader, Zxid};

/// The first bytes of each backup.
pub(crate) const MAGIC: &[u8; 14] = b"zkfast backup\n";
const VERSION: u16 = 1;
const HEADER_BYTES: usize = MAGIC.len() + 2 + 8 + 8 + 4;
const FRAME_HEADER_BYTES: usize = 1 + 4 + 4 + 4;

/// A frame ends after the record or piece that makes it this long.
const FRAME_BYTES: usize = 1 << 20;

const DESCRIPTION: u8 = b'D';
const SNAPSHOT_PIECE: u8 = b'S';
const BASE: u8 = b'B';
const TRANSACTIONS: u8 = b'T';

/// Why a backup cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{} {fault}", path.display())]
pub struct BackupError {
    /// The backup file.
    pub path: PathBuf,
    /// The cause.
    pub fault: BackupFault,
}

/// The cause of a [`BackupError`].
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum BackupFault {
    #[error("is not a zkfast backup")]
    Foreign,
    #[error("is compressed with gzip: unpack it first")]
    Gzipped,
    #[error("is a backup of format {0}, and this zkfast reads format {VERSION}: use a newer one")]
    Version(u16),
    #[error("is an interrupted backup: it was never finished")]
    Interrupted,
    #[error("is a truncated backup: it has {found} of its {expected} bytes")]
    Truncated { found: u64, expected: u64 },
    #[error("is a damaged backup: {what} at byte {offset}")]
    Damaged { offset: u64, what: &'static str },
    #[error("is being written by another zkfast backup")]
    Busy,
    #[error("was deleted or overwritten while it was being written. The backup has ended: start a new one")]
    Lost,
    #[error("cannot be read: {0}")]
    Read(io::Error),
    #[error("cannot be written: {0}")]
    Write(io::Error),
}

impl BackupFault {
    fn at_path(self, path: &Path) -> BackupError {
        BackupError { path: path.to_owned(), fault: self }
    }
}

/// The state that a span begins with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BackupBase {
    /// The snapshot has every transaction through this one.
    pub zxid: Zxid,
    /// The first state that can be restored. Later than `zxid` for a snapshot of Apache's that has parts of later transactions.
    pub exact_from: Zxid,
    /// When the server had that state, milliseconds since 1970.
    pub time_ms: i64,
    /// The number of znodes in the snapshot.
    pub znodes: u64,
}

/// A snapshot and the transactions that follow it without a hole.
#[derive(Clone, Copy, Debug)]
pub struct BackupSpan {
    /// The file offset of the first frame of its snapshot.
    offset: u64,
    /// The state in the snapshot.
    pub base: BackupBase,
    /// The number of transactions after the snapshot.
    pub transactions: u64,
    /// The zxid at which the span ends.
    pub last: Zxid,
    /// Adler-32 of the last transaction, if there is any.
    pub last_checksum: Option<u32>,
    /// The time until which the span is known to be complete, in milliseconds since 1970.
    pub end_ms: i64,
}

/// An index of the intact part of a backup.
#[derive(Debug, Default)]
pub struct BackupIndex {
    /// The text of the description frame.
    pub description: String,
    /// The spans, in file order.
    pub spans: Vec<BackupSpan>,
    /// The error that ended the reading early. Without it there is at least one span.
    pub damage: Option<BackupError>,
}

/// An item returned by a [`BackupReader`].
pub enum BackupItem<'a> {
    /// The payload of the description frame.
    Description(&'a [u8]),
    /// The next bytes of a snapshot file.
    SnapshotPiece(&'a [u8]),
    /// The snapshot is complete. The span before was current until `previous_end_ms`.
    Base {
        /// The state in the snapshot.
        base: BackupBase,
        /// Milliseconds since 1970.
        previous_end_ms: i64,
    },
    /// A transaction of the current span.
    Transaction(Record<'a>),
}

fn header(length: u64, time_ms: i64) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.put_u16(VERSION);
    bytes.put_u64(length);
    bytes.put_i64(time_ms);
    bytes.put_u32(crc32fast::hash(&bytes));
    bytes
}

/// The checksum covers the frame's offset, so a frame in the wrong place fails its check.
fn frame_checksum(offset: u64, fields: &[u8]) -> u32 {
    crc32fast::hash(&[&offset.to_be_bytes(), fields].concat())
}

/// Reads a backup, also one that is being appended to.
pub struct BackupReader {
    path: PathBuf,
    file: File,
    /// The number of committed bytes.
    length: u64,
    /// The time in the header, until which the backup is complete, in milliseconds since 1970.
    time_ms: i64,
    /// The file offset of the next frame.
    offset: u64,
    /// The kind and the payload of the frame that was read last. The kind is 0 before the first frame.
    kind: u8,
    payload: Vec<u8>,
    /// The offset of the next record in `payload`.
    record_offset: usize,
}

impl BackupReader {
    /// Opens a backup and validates its header.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let file = File::open(path).map_err(|error| BackupFault::Read(error).at_path(path))?;
        // A read can overlap with the writer's update of the header, so a failed read is repeated once.
        let (length, time_ms) =
            read_header(&file).or_else(|_| read_header(&file)).map_err(|fault| fault.at_path(path))?;
        let (path, offset) = (path.to_owned(), HEADER_BYTES as u64);
        Ok(Self { path, file, length, time_ms, offset, kind: 0, payload: Vec::new(), record_offset: 0 })
    }

    /// The number of valid bytes, according to the header.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The time until which the backup has all transactions, in milliseconds since 1970; 0 if it is unknown.
    pub fn complete_ms(&self) -> i64 {
        self.time_ms
    }

    /// The file offset of the next frame.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Continues reading at the snapshot of `span`.
    pub fn seek(&mut self, span: &BackupSpan) {
        (self.offset, self.kind) = (span.offset, 0);
    }

    /// The uncompressed bytes of the snapshot of `span`.
    pub fn into_snapshot(mut self, span: &BackupSpan) -> impl Read + use<> {
        self.seek(span);
        SnapshotPieces { reader: Some(self), unread: VecDeque::new() }
    }

    fn damaged(&self, what: &'static str) -> BackupError {
        BackupFault::Damaged { offset: self.offset, what }.at_path(&self.path)
    }

    /// The next item in file order; `None` at the end.
    pub fn next_item(&mut self) -> Result<Option<BackupItem<'_>>, BackupError> {
        if self.kind != TRANSACTIONS || self.record_offset == self.payload.len() {
            if self.offset == self.length {
                return Ok(None);
            }
            self.read_frame()?;
        }
        let mut payload = &self.payload[..];
        Ok(Some(match self.kind {
            DESCRIPTION => BackupItem::Description(payload),
            SNAPSHOT_PIECE => BackupItem::SnapshotPiece(payload),
            BASE if payload.len() == 5 * 8 => {
                let (zxid, exact_from) = (Zxid(payload.get_i64()), Zxid(payload.get_i64()));
                let base =
                    BackupBase { zxid, exact_from, time_ms: payload.get_i64(), znodes: payload.get_u64() };
                BackupItem::Base { base, previous_end_ms: payload.get_i64() }
            }
            TRANSACTIONS => {
                let record = records::read(payload, self.record_offset)
                    .map_err(|_| self.damaged("a bad record ends"))?;
                self.record_offset = record.end;
                BackupItem::Transaction(record)
            }
            _ => return Err(self.damaged("an unknown frame ends")),
        }))
    }

    fn read_frame(&mut self) -> Result<(), BackupError> {
        let mut head = [0; FRAME_HEADER_BYTES];
        self.read_at(&mut head, self.offset)?;
        let mut fields = &head[..];
        let (kind, bytes, sum) = (fields.get_u8(), fields.get_u32(), fields.get_u32());
        let end = self.offset + FRAME_HEADER_BYTES as u64 + u64::from(bytes);
        if fields.get_u32() != frame_checksum(self.offset, &head[..FRAME_HEADER_BYTES - 4])
            || end > self.length
        {
            return Err(self.damaged("a frame with a wrong checksum begins"));
        }
        // Checksums do not prove a length: it is checked against the file before anything is allocated for it.
        if let Some(found) =
            self.file.metadata().ok().map(|metadata| metadata.len()).filter(|found| *found < end)
        {
            return Err(BackupFault::Truncated { found, expected: self.length }.at_path(&self.path));
        }
        let mut packed = vec![0; bytes as usize];
        self.read_at(&mut packed, self.offset + FRAME_HEADER_BYTES as u64)?;
        if crc32fast::hash(&packed) != sum {
            return Err(self.damaged("a frame with a wrong checksum begins"));
        }
        // Snappy compresses by a factor of 21 at most.
        if !snap::raw::decompress_len(&packed).is_ok_and(|plain| plain <= 24 * packed.len()) {
            return Err(self.damaged("a frame that claims an impossible length begins"));
        }
        let unpacked = snap::raw::Decoder::new().decompress_vec(&packed);
        let payload = unpacked.map_err(|_| self.damaged("a frame that cannot be unpacked begins"))?;
        (self.offset, self.kind, self.payload, self.record_offset) = (end, kind, payload, 0);
        Ok(())
    }

    fn read_at(&self, out: &mut [u8], offset: u64) -> Result<(), BackupError> {
        self.file.read_exact_at(out, offset).map_err(|error| {
            let fault = match (error.kind(), self.file.metadata()) {
                (io::ErrorKind::UnexpectedEof, Ok(metadata)) => {
                    BackupFault::Truncated { found: metadata.len(), expected: self.length }
                }
                _ => BackupFault::Read(error),
            };
            fault.at_path(&self.path)
        })
    }

    /// Reads and verifies all of a backup that was just opened. `on_offset` receives the offset after each
    /// frame.
    pub fn index(&mut self, on_offset: impl Fn(u64)) -> BackupIndex {
        let mut index = BackupIndex::default();
        index.damage = self.fill_index(&mut index, on_offset).err();
        if let (None, Some(span)) = (&index.damage, index.spans.last_mut()) {
            span.end_ms = span.end_ms.max(self.time_ms);
        }
        index
    }

    fn fill_index(&mut self, index: &mut BackupIndex, on_offset: impl Fn(u64)) -> Result<(), BackupError> {
        // The offset of the snapshot that is being read, until its base frame.
        let mut snapshot = None;
        loop {
            let offset = self.offset;
            match (self.next_item()?, snapshot, index.spans.last_mut()) {
                (None, None, Some(_)) => return Ok(()),
                (Some(BackupItem::Description(text)), None, None) => {
                    index.description = String::from_utf8_lossy(text).into_owned();
                }
                (Some(BackupItem::SnapshotPiece(_)), ..) => snapshot = snapshot.or(Some(offset)),
                (Some(BackupItem::Base { base, previous_end_ms }), Some(offset), before) => {
                    if let Some(before) = before {
                        before.end_ms = before.end_ms.max(previous_end_ms);
                    }
                    let (last, end_ms) = (base.zxid, base.time_ms);
                    index.spans.push(BackupSpan {
                        offset,
                        base,
                        transactions: 0,
                        last,
                        last_checksum: None,
                        end_ms,
                    });
                    snapshot = None;
                }
                (Some(BackupItem::Transaction(record)), None, Some(span)) if record.zxid > span.last => {
                    span.transactions += 1;
                    (span.last, span.last_checksum) = (record.zxid, Some(checksum(record.transaction)));
                    // Not the greatest time: a clock that was once ahead would hide a stalled backup.
                    span.end_ms = TxnHeader::time_of(record.transaction).unwrap_or(span.end_ms);
                }
                _ => return Err(self.damaged("its parts are out of order")),
            }
            if self.offset != offset {
                on_offset(self.offset);
            }
        }
    }
}

/// Reads the snapshot at the position of a backup's reader.
struct SnapshotPieces {
    /// `None` after the last piece.
    reader: Option<BackupReader>,
    unread: VecDeque<u8>,
}

impl Read for SnapshotPieces {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if let Some(reader) = self.reader.as_mut().filter(|_| self.unread.is_empty()) {
            match reader.next_item().map_err(io::Error::other)? {
                Some(BackupItem::SnapshotPiece(piece)) => self.unread.extend(piece),
                _ => self.reader = None,
            }
        }
        self.unread.read(out)
    }
}

/// The length and the time that the header has.
fn read_header(file: &File) -> Result<(u64, i64), BackupFault> {
    let mut bytes = [0; HEADER_BYTES];
    let read = file.read_at(&mut bytes, 0).map_err(BackupFault::Read)?;
    if Compression::Gzip.looks_valid(&bytes) {
        return Err(BackupFault::Gzipped);
    }
    if read < HEADER_BYTES {
        let is_begun = MAGIC.starts_with(&bytes[..read.min(MAGIC.len())]);
        return Err(if is_begun { BackupFault::Interrupted } else { BackupFault::Foreign });
    }
    let mut fields = bytes.strip_prefix(MAGIC).ok_or(BackupFault::Foreign)?;
    let (version, length, time_ms) = (fields.get_u16(), fields.get_u64(), fields.get_i64());
    if fields.get_u32() != crc32fast::hash(&bytes[..HEADER_BYTES - 4]) {
        return Err(BackupFault::Damaged { offset: 0, what: "a header with a wrong checksum begins" });
    }
    match (version, length) {
        (VERSION, 0) => Err(BackupFault::Interrupted),
        (VERSION, _) => Ok((length, time_ms)),
        _ => Err(BackupFault::Version(version)),
    }
}

/// Writes a backup. Readers ignore new data until [`commit`](Self::commit).
pub struct BackupWriter {
    path: PathBuf,
    file: File,
    /// The file never had a name, so its link count of 0 does not mean that it was deleted.
    is_unnamed: bool,
    /// The number of committed bytes, and the time in the header.
    committed: (u64, i64),
    /// The header that was written last.
    header: Vec<u8>,
    /// The number of bytes written, committed or not.
    length: u64,
    /// The kind and the payload of the next frame.
    kind: u8,
    payload: Vec<u8>,
}

impl BackupWriter {
    /// Begins a backup at `path`, in place of whatever an interrupted one left there. Only its owner may read it.
    pub fn create(path: &Path, description: &str) -> Result<Self, BackupError> {
        // A leftover is never reused, because it would keep its owner, its mode, its links and its readers.
        if let Ok(leftover) = fs::symlink_metadata(path) {
            // Fails if another backup is still writing the file.
            let _lock = leftover.is_file().then(|| Self::lock(path, false)).transpose()?;
            fs::remove_file(path).map_err(|error| BackupFault::Write(error).at_path(path))?;
        }
        Self::lock(path, true)?.start(description)
    }

    /// Begins a backup in an empty file that has no name. Errors call it `label`.
    pub fn create_unnamed(file: File, label: &Path, description: &str) -> Result<Self, BackupError> {
        Self { is_unnamed: true, ..Self::new(file, label) }.start(description)
    }

    fn new(file: File, path: &Path) -> Self {
        let (path, header, length) = (path.to_owned(), header(0, 0), HEADER_BYTES as u64);
        Self {
            path,
            file,
            is_unnamed: false,
            committed: (0, 0),
            header,
            length,
            kind: 0,
            payload: Vec::new(),
        }
    }

    fn start(mut self, description: &str) -> Result<Self, BackupError> {
        self.file.write_all_at(&self.header, 0).map_err(|error| self.failed(error))?;
        self.put(DESCRIPTION, description.as_bytes())?;
        self.write_frame().map_err(|error| self.failed(error))?;
        self.committed.0 = self.length;
        Ok(self)
    }

    /// Verifies the backup at `path`, and opens it for appending. Returns its last span, too.
    pub fn resume(path: &Path, on_offset: impl Fn(u64)) -> Result<(Self, BackupSpan), BackupError> {
        let mut writer = Self::lock(path, false)?;
        let mut reader = BackupReader::open(path)?;
        let mut index = reader.index(on_offset);
        index.damage.map_or(Ok(()), Err)?;
        writer.committed = (reader.length, reader.time_ms);
        writer.header = header(reader.length, reader.time_ms);
        writer.roll_back()?;
        Ok((writer, index.spans.pop().expect("a whole backup has a span")))
    }

    fn lock(path: &Path, is_new: bool) -> Result<Self, BackupError> {
        let opened = File::options().read(true).write(true).create_new(is_new).mode(0o600).open(path);
        let file = opened.map_err(|error| BackupFault::Write(error).at_path(path))?;
        // If the file system does not support locks, continue without one.
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(BackupFault::Busy.at_path(path));
        }
        Ok(Self::new(file, path))
    }

    /// Locks writers out of the file at `path`, if it exists, until the result is dropped. Call it before
    /// replacing the file: its writer would otherwise continue in an unlinked file.
    pub fn exclude_writers(path: &Path) -> Result<Option<File>, BackupError> {
        match File::open(path) {
            Ok(file) if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) => {
                Err(BackupFault::Busy.at_path(path))
            }
            opened => Ok(opened.ok()),
        }
    }

    /// Whether another program has deleted, truncated or overwritten the file. A renamed file is still a
    /// backup.
    fn is_lost(&self) -> io::Result<bool> {
        let own = self.file.metadata()?;
        // Some file systems count no links.
        let is_named = || fs::metadata(&self.path).is_ok_and(|named| named.ino() == own.ino());
        if (own.nlink() == 0 && !self.is_unnamed && !is_named()) || own.len() < self.length {
            return Ok(true);
        }
        let mut found = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut found, 0)?;
        Ok(found[..] != self.header)
    }

    fn failed(&self, error: io::Error) -> BackupError {
        BackupFault::Write(error).at_path(&self.path)
    }

    /// The number of committed bytes.
    pub fn length(&self) -> u64 {
        self.committed.0
    }

    /// Copies the plain bytes of a snapshot, and verifies them on the way. [`put_base`](Self::put_base) completes it.
    ///
    /// # Errors
    /// The outer error concerns the backup file. The inner error means that the snapshot is invalid.
    pub fn put_snapshot(
        &mut self,
        plain: impl Read,
    ) -> Result<Result<SnapshotFacts, InvalidSnapshot>, BackupError> {
        let mut tee = Tee { input: plain, out: self, failure: None };
        let facts = snapshot_scan::check(&mut tee);
        tee.failure.map_or(Ok(facts), Err)
    }

    /// Completes a snapshot, which begins a new span.
    pub fn put_base(&mut self, base: BackupBase) -> Result<(), BackupError> {
        let fields = [base.zxid.0, base.exact_from.0, base.time_ms, base.znodes as i64, self.committed.1];
        self.put(BASE, &fields.map(i64::to_be_bytes).concat())
    }

    /// Appends a transaction to the current span.
    pub fn put_transaction(&mut self, transaction: &[u8]) -> Result<(), BackupError> {
        self.begin(TRANSACTIONS)?;
        push_record(&mut self.payload, transaction);
        Ok(())
    }

    fn put(&mut self, kind: u8, bytes: &[u8]) -> Result<(), BackupError> {
        self.begin(kind)?;
        self.payload.extend_from_slice(bytes);
        Ok(())
    }

    /// Starts a new frame, unless the current one is of this `kind` and has space left.
    fn begin(&mut self, kind: u8) -> Result<(), BackupError> {
        if kind != self.kind || self.payload.len() >= FRAME_BYTES {
            self.write_frame().map_err(|error| self.failed(error))?;
        }
        self.kind = kind;
        Ok(())
    }

    fn write_frame(&mut self) -> io::Result<()> {
        if self.payload.is_empty() {
            return Ok(());
        }
        let packed = snap::raw::Encoder::new().compress_vec(&self.payload).map_err(io::Error::other)?;
        let mut frame = vec![self.kind];
        frame.put_u32(u32::try_from(packed.len()).map_err(io::Error::other)?);
        frame.put_u32(crc32fast::hash(&packed));
        frame.put_u32(frame_checksum(self.length, &frame));
        frame.extend_from_slice(&packed);
        self.file.write_all_at(&frame, self.length)?;
        self.length += frame.len() as u64;
        self.payload.clear();
        Ok(())
    }

    /// Durably commits all data written so far. If `current_ms` is given, the backup holds every transaction committed by that
    /// time.
    pub fn commit(&mut self, current_ms: Option<i64>) -> Result<(), BackupError> {
        if self.is_lost().map_err(|error| self.failed(error))? {
            return Err(BackupFault::Lost.at_path(&self.path));
        }
        let time_ms = current_ms.unwrap_or(self.committed.1);
        let mut commit = || {
            self.write_frame()?;
            // A later time alone is not worth a sync.
            let has_grown = self.length != self.committed.0;
            let sync = || if has_grown { self.file.sync_data() } else { Ok(()) };
            sync()?;
            self.header = header(self.length, time_ms);
            self.file.write_all_at(&self.header, 0)?;
            sync()
        };
        commit().map_err(|error| self.failed(error))?;
        self.committed = (self.length, time_ms);
        Ok(())
    }

    /// Discards the data written since the last commit, or since the description.
    pub fn roll_back(&mut self) -> Result<(), BackupError> {
        self.payload.clear();
        self.length = self.committed.0;
        self.file.set_len(self.length).map_err(|error| self.failed(error))
    }

    /// Gives the file its final name, durably.
    pub fn rename(&mut self, path: &Path) -> Result<(), BackupError> {
        let renamed = fs::rename(&self.path, path)
            .and_then(|()| sync_names(&std::path::absolute(path)?.with_file_name("")));
        renamed.map_err(|error| self.failed(error))?;
        self.path = path.to_owned();
        Ok(())
    }

    /// Removes the file of a backup that failed.
    pub fn discard(self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// A reader that also copies its bytes into a backup.
struct Tee<'a, R> {
    input: R,
    out: &'a mut BackupWriter,
    failure: Option<BackupError>,
}

impl<R: Read> Read for Tee<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        if let Err(error) = self.out.put(SNAPSHOT_PIECE, &buffer[..read]) {
            self.failure = Some(error);
            return Err(io::ErrorKind::Other.into());
        }
        Ok(read)
    }
}
