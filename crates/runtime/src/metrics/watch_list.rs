//! The watches that `wchs`, `wchc` and `wchp` list (row W25), stored compactly because there may be millions.
//! A *row* is one watch. `wchs` needs only counts.

use hashbrown::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use zkfast_wire::SessionId;

/// A path, and a session that watches it.
pub type WatchRow<'a> = (&'a str, SessionId);

/// The watches of one or more cores. A core collects them in pieces, so that no turn takes long.
#[derive(Debug, Default)]
pub struct WatchListing {
    pieces: Vec<WatchPiece>,
    /// The counts of each core. `wchs` collects these instead of the pieces.
    counts: Vec<WatchCounts>,
}

#[derive(Debug)]
pub struct WatchCounts {
    sessions: HashSet<SessionId>,
    watches: usize,
    /// With one core, the number of watched paths.
    paths: usize,
    /// With several cores, a hash of each path: a path that is watched on two of them counts once.
    hashes: Option<Vec<u64>>,
}

impl WatchCounts {
    /// Counts a path, unless it has no watchers.
    pub fn add(&mut self, path: &str, sessions: impl Iterator<Item = SessionId>) {
        let before = self.watches;
        for session in sessions {
            self.sessions.insert(session);
            self.watches += 1;
        }
        if self.watches > before {
            match &mut self.hashes {
                Some(hashes) => hashes.push(BuildHasherDefault::<DefaultHasher>::new().hash_one(path)),
                None => self.paths += 1,
            }
        }
    }

    fn hashes(&self) -> &[u64] {
        self.hashes.as_deref().unwrap_or_default()
    }
}

/// Some paths with their watchers.
#[derive(Debug, Default)]
pub struct WatchPiece {
    paths: String,
    /// Each row is a session, and the start and the end of its path in `paths`.
    rows: Vec<(SessionId, u32, u32)>,
}

impl WatchPiece {
    /// Adds a path, unless it has no watchers.
    pub fn push(&mut self, path: &str, sessions: impl Iterator<Item = SessionId>) {
        let offset = |bytes| u32::try_from(bytes).expect("a piece is a few megabytes");
        let (start, end, before) =
            (offset(self.paths.len()), offset(self.paths.len() + path.len()), self.rows.len());
        self.rows.extend(sessions.map(|session| (session, start, end)));
        if self.rows.len() > before {
            self.paths.push_str(path);
        }
    }

    pub fn bytes(&self) -> usize {
        self.paths.len() + size_of_val(&self.rows[..])
    }
}

impl WatchListing {
    pub fn push(&mut self, mut piece: WatchPiece) {
        piece.paths.shrink_to_fit();
        piece.rows.shrink_to_fit();
        self.pieces.push(piece);
    }

    /// The counts of the calling core. `cores` is the number of client cores.
    pub fn counts(&mut self, cores: usize) -> &mut WatchCounts {
        if self.counts.is_empty() {
            let hashes = (cores > 1).then(Vec::new);
            self.counts.push(WatchCounts { sessions: HashSet::new(), watches: 0, paths: 0, hashes });
        }
        &mut self.counts[0]
    }

    fn hash_count(&self) -> usize {
        self.counts.iter().map(|core| core.hashes().len()).sum()
    }

    /// The sum of the cores' counts, for `wchs`. No session counts twice, because it is on only one core.
    pub fn summary(&self) -> WatchSummary {
        let mut hashes = self.counts.iter().map(WatchCounts::hashes).collect::<Vec<_>>().concat();
        hashes.sort_unstable();
        hashes.dedup();
        let sum = |count: fn(&WatchCounts) -> usize| self.counts.iter().map(count).sum::<usize>();
        WatchSummary {
            connections: sum(|core| core.sessions.len()),
            paths: hashes.len() + sum(|core| core.paths),
            watches: sum(|core| core.watches),
        }
    }

    pub fn append(&mut self, mut other: Self) {
        self.counts.append(&mut other.counts);
        self.pieces.append(&mut other.pieces);
    }

    pub fn bytes(&self) -> usize {
        self.pieces.iter().map(WatchPiece::bytes).sum::<usize>() + self.hash_count() * size_of::<u64>()
    }

    /// The number of rows or hashes to sort.
    pub fn sort_count(&self) -> usize {
        self.pieces.iter().map(|piece| piece.rows.len()).sum::<usize>() + self.hash_count()
    }

    /// The rows, unsorted. A watch that was set again during the collection may appear twice.
    pub fn rows(&self) -> WatchRows<'_> {
        let mut rows = Vec::with_capacity(self.sort_count());
        for piece in &self.pieces {
            let path = |start: u32, end: u32| &piece.paths[start as usize..end as usize];
            rows.extend(piece.rows.iter().map(|(session, start, end)| (path(*start, *end), *session)));
        }
        WatchRows(rows)
    }
}

/// Data and persistent watches that are about to be printed. Apache leaves child watches out of its listings
/// too (`DataTree.dumpWatches`).
pub struct WatchRows<'a>(Vec<WatchRow<'a>>);

/// The counts that `wchs` reports.
pub struct WatchSummary {
    pub connections: usize,
    pub paths: usize,
    pub watches: usize,
}

impl<'a> WatchRows<'a> {
    /// Bytes of the paths of all rows, with `row_bytes` more for each.
    pub fn text_bytes(&self, row_bytes: usize) -> usize {
        self.0.iter().map(|(path, _)| path.len() + row_bytes).sum()
    }

    /// The rows of each path, sorted.
    pub fn by_path(&mut self) -> impl Iterator<Item = &[WatchRow<'a>]> {
        self.0.sort_unstable();
        self.0.dedup();
        self.0.chunk_by(|one, other| one.0 == other.0)
    }

    /// The rows of each session, sorted.
    pub fn by_session(&mut self) -> impl Iterator<Item = &[WatchRow<'a>]> {
        self.0.sort_unstable_by_key(|(path, session)| (*session, *path));
        self.0.dedup();
        self.0.chunk_by(|one, other| one.1 == other.1)
    }
}
