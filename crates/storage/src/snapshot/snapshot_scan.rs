//! Reads a snapshot from front to back without building a tree (rows P19-P26).
//!
//! The znodes are followed by a *seal*: Apache's 13-byte checksum record, which holds the Adler-32 of all
//! earlier bytes and the string "/". Up to two *trailers* may follow, with the digest and the last zxid, and
//! each ends with another seal. So the entries are verified only when the scan returns. *Plain* bytes are
//! uncompressed.
//!
//! [`scan`] holds all ACLs, which can take more memory than the tree does. A server has no room for that, so
//! the other functions hold only one ACL or znode at a time.

use super::compression::{Compression, Unpacker};
use crate::{
    log::log_cursor::DEFERRED_BYTES_MIN,
    snapshot::{
        InvalidSnapshot, SEAL_BYTES, SNAPSHOT_HEADER, SnapshotFile, compare_seal, digest_trailer,
        last_zxid_trailer,
    },
};
use rustix::fs::{Advice, fadvise};
use simd_adler32::Adler32;
use std::{
    collections::HashMap,
    fs::File,
    io::{self, BufRead, BufReader, Read},
    num::NonZeroU64,
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
    time::Instant,
};
use zkfast_tree::{TreeCounts, owned::Owner};
use zkfast_wire::{Acl, DecodeError, Decoder, Id, Perms, SessionId, StatPersisted, Zxid, jute::Reason};

/// The ACL number that stands for `world:anyone` with all permissions. The snapshot's ACL map has no entry
/// for it.
const OPEN_ACL: i64 = -1;

/// An upper bound for the size of both trailers.
const TRAILER_BYTES_MAX: u64 = 1024;

/// The size of one read in [`is_whole_paced`].
const PIECE_BYTES: usize = 256 << 10;

/// An entry of a snapshot, in file order: sessions, then znodes, each after its parent.
pub enum SnapshotEntry<'a> {
    /// An open session.
    Session {
        /// Its ID.
        session: SessionId,
        /// Its negotiated timeout.
        timeout_ms: i32,
    },
    /// A znode.
    Node(StoredNode<'a>),
}

/// An entry as the file has it. The ACLs precede the znodes, which name them by number.
enum RawEntry<'a> {
    /// A session and its timeout in milliseconds.
    Session(SessionId, i32),
    /// An ACL and its number.
    Acl(i64, &'a [Acl<'static>]),
    /// A znode and the number of its ACL. The znode's field `acl` is still empty.
    Node(StoredNode<'a>, i64),
}

/// A znode as a snapshot has it.
pub struct StoredNode<'a> {
    /// The absolute path.
    pub path: &'a str,
    /// `None` for null data, which differs from empty data.
    pub data: Option<&'a [u8]>,
    /// Empty if the snapshot lacks its list (ZOOKEEPER-4846).
    pub acl: Arc<[Acl<'static>]>,
    /// The stored part of the stat.
    pub stat: StatPersisted,
}

/// The summary of a fully read snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct SnapshotFacts {
    /// Plain bytes.
    pub bytes: u64,
    /// The number of sessions.
    pub sessions: u64,
    /// The number of znodes.
    pub znodes: u64,
    /// The highest zxid in its stats and trailers. Apache applies transactions while it writes a snapshot, so
    /// this may be later than the zxid in the file's name.
    pub newest: Zxid,
}

/// Returns a reader of the plain bytes of `file`. Detects the compression from the content.
pub fn plain<R: Read>(file: R) -> io::Result<Unpacker<BufReader<R>>> {
    let mut file = BufReader::new(file);
    Ok(Compression::of_content(file.fill_buf()?).unpacker(file))
}

/// Whether a snapshot file is complete and has a valid checksum. A compressed file is verified as a stream,
/// in little memory.
pub fn is_whole(path: &Path) -> bool {
    match Compression::of(path) {
        Compression::Plain => SnapshotFile::open(path).is_ok(),
        packed => File::open(path).is_ok_and(|file| check(packed.unpacker(BufReader::new(file))).is_ok()),
    }
}

/// Like [`is_whole`], but without readahead and without filling the page cache. Readahead would delay the
/// flushes of a busy log, and fresh pages for the whole file would cost a third of a snapshot's CPU time.
pub(crate) fn is_whole_uncached(path: &Path) -> bool {
    is_whole_paced(path, &mut |_| true)
}

/// Whether a start may leave the checksum of this snapshot to `DeferredCheck`: the file is uncompressed, has
/// at least [`DEFERRED_BYTES_MIN`], and ends with a seal. Reads only the seal.
pub(crate) fn may_defer_check(path: &Path) -> bool {
    let has_seal = || {
        let (file, mut seal) = (File::open(path).ok()?, [0; SEAL_BYTES]);
        let bytes = Some(file.metadata().ok()?.len()).filter(|bytes| *bytes >= DEFERRED_BYTES_MIN)?;
        file.read_exact_at(&mut seal, bytes.checked_sub(SEAL_BYTES as u64)?).ok()?;
        Some(!matches!(compare_seal(&seal, 0), Err(InvalidSnapshot::Seal)))
    };
    Compression::of(path) == Compression::Plain && has_seal() == Some(true)
}

/// Like [`is_whole_uncached`], but calls `pace` with the size of each read. If `pace` returns false, the
/// check ends and returns false.
pub(crate) fn is_whole_paced(path: &Path, pace: &mut dyn FnMut(usize) -> bool) -> bool {
    let mut has_valid_checksum = || {
        let mut file = File::open(path).ok()?;
        let end = file.metadata().ok()?.len().checked_sub(SEAL_BYTES as u64)?;
        let (mut buffer, mut sum) = (vec![0; PIECE_BYTES], Adler32::new());
        // Only hints.
        let _ = fadvise(&file, 0, None, Advice::Random);
        for offset in (0..end).step_by(PIECE_BYTES) {
            let piece = &mut buffer[..PIECE_BYTES.min((end - offset) as usize)];
            file.read_exact(piece).ok().filter(|()| offset > 0 || piece.starts_with(b"ZKSN"))?;
            sum.write(piece);
            pace(piece.len()).then_some(())?;
            let _ = fadvise(&file, offset, NonZeroU64::new(PIECE_BYTES as u64), Advice::DontNeed);
        }
        let seal = &mut buffer[..SEAL_BYTES];
        file.read_exact(seal).ok()?;
        Some(end >= SNAPSHOT_HEADER.len() as u64 && compare_seal(seal, sum.finish()).is_ok())
    };
    if Compression::of(path) == Compression::Plain {
        has_valid_checksum() == Some(true)
    } else {
        is_whole(path)
    }
}

/// The memory that the tree of a snapshot file would take, as [`zkfast_tree::Tree::memory_bytes`] estimates it. `None` if the file
/// cannot be read.
pub fn tree_bytes(path: &Path) -> Option<u64> {
    let (mut counts, mut acl_bytes) = (TreeCounts::default(), 0);
    let scanned = scan_file(path, |entry| {
        if let RawEntry::Acl(_, acl @ [_, ..]) = entry {
            acl_bytes += TreeCounts::acl_bytes(acl);
        }
        if let RawEntry::Node(StoredNode { path, data, stat, .. }, _) = entry {
            let owner = Owner::decode(stat.ephemeral_owner, true);
            // The path of an ephemeral, container or TTL znode counts twice.
            let is_owned = u64::from(owner != Owner::Nobody);
            counts.owned += is_owned;
            counts.ephemerals += u64::from(matches!(owner, Owner::Session(_)));
            counts.content_bytes += (1 + is_owned) * path.len() as u64 + data.map_or(0, <[u8]>::len) as u64;
        }
        Ok(())
    });
    let SnapshotFacts { sessions, znodes, .. } = scanned.ok()?;
    Some(TreeCounts { sessions, znodes, ..counts }.memory_bytes() + acl_bytes)
}

/// Verifies the plain bytes of a snapshot.
pub fn check(plain: impl Read) -> Result<SnapshotFacts, InvalidSnapshot> {
    scan_raw(plain, |_| Ok(()))
}

/// Hands the znode `path` in a snapshot file to `visit`, if it exists. Fails at `deadline`.
pub fn scan_znode(
    file: &Path,
    path: &str,
    deadline: Instant,
    mut visit: impl FnMut(StoredNode<'_>),
) -> Result<SnapshotFacts, InvalidSnapshot> {
    scan_file(file, |entry| {
        if let RawEntry::Node(node, number) = entry
            && node.path == path
        {
            visit(StoredNode { acl: find_acl(file, number)?, ..node });
        }
        if Instant::now() < deadline { Ok(()) } else { Err(InvalidSnapshot::Unfinished) }
    })
}

/// Reads the file up to its first znode. The result is empty if no ACL has this number.
fn find_acl(file: &Path, wanted: i64) -> Result<Arc<[Acl<'static>]>, InvalidSnapshot> {
    let mut found = Arc::default();
    JuteStream::new(plain(File::open(file)?)?).sessions_and_acls::<InvalidSnapshot>(|entry| {
        if let RawEntry::Acl(number, acl) = entry
            && number == wanted
        {
            found = acl.into();
        }
        Ok(())
    })?;
    Ok(found)
}

/// Hands each entry in the plain bytes of a snapshot to `visit`, whose error ends the scan.
pub fn scan<E: From<InvalidSnapshot>>(
    plain: impl Read,
    mut visit: impl FnMut(SnapshotEntry<'_>) -> Result<(), E>,
) -> Result<SnapshotFacts, E> {
    let mut lists = HashMap::new();
    scan_raw(plain, |entry| match entry {
        RawEntry::Session(session, timeout_ms) => visit(SnapshotEntry::Session { session, timeout_ms }),
        RawEntry::Acl(number, acl) => {
            lists.insert(number, Arc::from(acl));
            Ok(())
        }
        RawEntry::Node(node, number) => {
            let acl = lists.get(&number).cloned().unwrap_or_default();
            visit(SnapshotEntry::Node(StoredNode { acl, ..node }))
        }
    })
}

fn scan_file(
    file: &Path,
    visit: impl FnMut(RawEntry<'_>) -> Result<(), InvalidSnapshot>,
) -> Result<SnapshotFacts, InvalidSnapshot> {
    scan_raw(plain(File::open(file)?)?, visit)
}

fn scan_raw<E: From<InvalidSnapshot>>(
    plain: impl Read,
    mut visit: impl FnMut(RawEntry<'_>) -> Result<(), E>,
) -> Result<SnapshotFacts, E> {
    let mut input = JuteStream::new(plain);
    let sessions = input.sessions_and_acls(&mut visit)?;
    let mut facts = SnapshotFacts { sessions, ..SnapshotFacts::default() };
    let (mut path, mut data) = (Vec::new(), Vec::new());
    loop {
        input.buffer("a path", &mut path)?;
        // The path "/" ends the list. The root's path is the empty string.
        if path == b"/" {
            break;
        }
        let path = if path.is_empty() { "/".into() } else { String::from_utf8_lossy(&path) };
        let data = input.buffer("data", &mut data)?;
        let acl_number = i64::from_be_bytes(input.array()?);
        let stat = input.array::<{ StatPersisted::ENCODED_BYTES }>()?;
        let stat = StatPersisted::decode(&mut Decoder::new(&stat)).expect("any 60 bytes are a stat");
        // The mzxid of /zookeeper/config is a version, not a transaction.
        if !path.starts_with("/zookeeper/") {
            facts.newest = facts.newest.max(stat.mzxid).max(stat.pzxid);
        }
        facts.znodes += 1;
        visit(RawEntry::Node(StoredNode { path: &path, data, acl: Arc::default(), stat }, acl_number))?;
    }
    let trailers = input.finish()?;
    let trailer_zxid = digest_trailer(&trailers).map(|(zxid, ..)| zxid).max(last_zxid_trailer(&trailers));
    Ok(SnapshotFacts {
        bytes: input.offset,
        newest: facts.newest.max(trailer_zxid.unwrap_or_default()),
        ..facts
    })
}

/// Jute fields from a stream, and their running checksum.
struct JuteStream<R> {
    bytes: BufReader<R>,
    sum: Adler32,
    offset: u64,
}

fn read_error(error: io::Error) -> InvalidSnapshot {
    if error.kind() == io::ErrorKind::UnexpectedEof { InvalidSnapshot::Unfinished } else { error.into() }
}

impl<R: Read> JuteStream<R> {
    fn new(plain: R) -> Self {
        Self { bytes: BufReader::with_capacity(64 << 10, plain), sum: Adler32::new(), offset: 0 }
    }

    fn add_to_checksum(&mut self, bytes: &[u8]) {
        self.sum.write(bytes);
        self.offset += bytes.len() as u64;
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], InvalidSnapshot> {
        let mut bytes = [0; N];
        self.bytes.read_exact(&mut bytes).map_err(read_error)?;
        self.add_to_checksum(&bytes);
        Ok(bytes)
    }

    /// Reads a length or a count. `None` for -1, which is Jute's null.
    fn length(&mut self, expected: &'static str) -> Result<Option<u64>, InvalidSnapshot> {
        let offset = self.offset as usize;
        match i32::from_be_bytes(self.array()?) {
            -1 => Ok(None),
            length @ 0.. => Ok(Some(length as u64)),
            length => Err(InvalidSnapshot::Content(
                DecodeError { expected, offset, reason: Reason::Length(length) }.into(),
            )),
        }
    }

    /// Reads a Jute buffer into `out`. The length field is not trusted: `out` grows only with the bytes that
    /// arrive.
    fn buffer<'a>(
        &mut self,
        expected: &'static str,
        out: &'a mut Vec<u8>,
    ) -> Result<Option<&'a [u8]>, InvalidSnapshot> {
        out.clear();
        let Some(length) = self.length(expected)? else { return Ok(None) };
        if (self.bytes.by_ref().take(length).read_to_end(out).map_err(read_error)? as u64) < length {
            return Err(InvalidSnapshot::Unfinished);
        }
        self.add_to_checksum(out);
        Ok(Some(out))
    }

    fn text(&mut self, expected: &'static str) -> Result<String, InvalidSnapshot> {
        Ok(String::from_utf8_lossy(self.buffer(expected, &mut Vec::new())?.unwrap_or_default()).into_owned())
    }

    /// Reads all that precedes the znodes. Returns the number of sessions.
    fn sessions_and_acls<E: From<InvalidSnapshot>>(
        &mut self,
        mut visit: impl FnMut(RawEntry<'_>) -> Result<(), E>,
    ) -> Result<u64, E> {
        if !self.array::<{ SNAPSHOT_HEADER.len() }>()?.starts_with(b"ZKSN") {
            return Err(InvalidSnapshot::Magic.into());
        }
        let sessions = self.length("the number of sessions")?.unwrap_or(0);
        for _ in 0..sessions {
            let session = SessionId(i64::from_be_bytes(self.array()?));
            visit(RawEntry::Session(session, i32::from_be_bytes(self.array()?)))?;
        }
        visit(RawEntry::Acl(OPEN_ACL, &[Acl::OPEN]))?;
        for _ in 0..self.length("the number of ACLs")?.unwrap_or(0) {
            let number = i64::from_be_bytes(self.array()?);
            let mut entries = Vec::new();
            for _ in 0..self.length("the length of an ACL")?.unwrap_or(0) {
                let perms = Perms(i32::from_be_bytes(self.array()?));
                let id = Id { scheme: self.text("a scheme")?.into(), id: self.text("an id")?.into() };
                entries.push(Acl { perms, id });
            }
            visit(RawEntry::Acl(number, &entries))?;
        }
        Ok(sessions)
    }

    /// Verifies the checksum after the znodes, and the one at the end of the file. Returns the trailers.
    fn finish(&mut self) -> Result<Vec<u8>, InvalidSnapshot> {
        let computed = self.sum.finish();
        compare_seal(&self.array::<SEAL_BYTES>()?, computed)?;
        let mut trailers = Vec::new();
        self.bytes.by_ref().take(TRAILER_BYTES_MAX).read_to_end(&mut trailers).map_err(read_error)?;
        if !trailers.is_empty() {
            let (covered, last_seal) =
                trailers.split_last_chunk::<SEAL_BYTES>().ok_or(InvalidSnapshot::Unfinished)?;
            self.add_to_checksum(covered);
            compare_seal(last_seal, self.sum.finish())?;
            self.add_to_checksum(last_seal);
        }
        Ok(trailers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_tree::TreeConfig;
    use zkfast_wire::{jute, snapshot::SnapshotExtent};

    /// Danger: a server starts on a snapshot that the tools cannot read, and that a learner would refuse.
    #[test]
    fn all_parsers_agree_on_negative_counts() {
        for (count, is_valid) in [(0, true), (-1, true), (-2, false), (i32::MIN, false)] {
            // The count of sessions, of ACLs, and of the entries in ACL 7.
            for words in [&[count, 0][..], &[0, count], &[0, 1, 0, 7, count]] {
                let mut body: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
                jute::put_text(&mut body, "");
                jute::put_buffer(&mut body, None);
                body.extend(OPEN_ACL.to_be_bytes());
                body.extend(StatPersisted::default().to_bytes());
                jute::put_text(&mut body, "/");
                let is_loaded = zkfast_tree::snapshot::load(TreeConfig::default(), &body).is_ok();
                let is_received = SnapshotExtent::default().scan(&body).is_ok();
                let is_scanned = check(&crate::snapshot::sealed(body)[..]).is_ok();
                assert_eq!([is_loaded, is_received, is_scanned], [is_valid; 3], "{words:?}");
            }
        }
    }

    /// Danger: a purge counts a damaged snapshot among those that it keeps, or never purges beside a large one.
    #[test]
    fn uncached_check_finds_damage_in_any_piece() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let passes = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            is_whole_uncached(file.path())
        };
        for length in [0, PIECE_BYTES - SNAPSHOT_HEADER.len(), 2 * PIECE_BYTES + 1] {
            let whole = crate::snapshot::sealed(vec![7; length]);
            assert!(passes(&whole));
            for at in [0, whole.len() / 2, whole.len() - SEAL_BYTES - 1, whole.len() - 1] {
                let mut damaged = whole.clone();
                damaged[at] ^= 1;
                assert!(!passes(&damaged) && !passes(&whole[..at]), "{length} {at}");
            }
        }
    }
}
