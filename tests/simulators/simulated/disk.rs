//! A disk that remembers what was synced and forgets the rest.
//!
//! Files: data written with sync is durable when the write completes; writes complete in any order, and each one in flight may
//! leave any subset of its sectors; other writes, sizes and names are durable after the sync that covers them, or before, as it happens.
//! Changes of names and sizes reach the disk in order (a journal), data sectors in any.

use super::split_mix::SplitMix;
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard},
    time::Instant,
};
use zkfast_storage::{
    LogFailure,
    disk::{Directory, EndedWrite, Flusher, LogWrite},
    segment::{BLOCK_BYTES, LOG_HEADER, is_zero},
};

/// A directory as a power cut leaves it.
pub type Image = BTreeMap<String, Vec<u8>>;

/// Chance, from a seed.
pub struct Random(SplitMix);

impl Random {
    pub fn new(seed: u64) -> Self {
        // Not times the step of the generator: neighbouring seeds would be one sequence, each a step behind the other.
        Self(SplitMix(seed))
    }

    pub fn next(&mut self) -> u64 {
        self.0.next()
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next() % bound }
    }

    /// As [`Self::below`] with other numbers, and without a division.
    #[allow(dead_code, reason = "for who asks at each turn")]
    pub fn pick(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }
}

#[derive(Clone, Default)]
struct FileState {
    durable: Vec<u8>,
    /// Unsynced sectors by offset: zeros, the header. A later durable write of a sector replaces it.
    unsynced: BTreeMap<usize, Vec<u8>>,
}

impl FileState {
    fn write_unsynced(&mut self, at: usize, data: &[u8]) {
        for (index, sector) in data.chunks(512).enumerate() {
            self.unsynced.insert(at + index * 512, sector.to_vec());
        }
    }

    fn write_durable(&mut self, at: usize, data: &[u8]) {
        if !self.unsynced.is_empty() {
            (at..at + data.len()).step_by(512).for_each(|sector| _ = self.unsynced.remove(&sector));
        }
        put(&mut self.durable, at, data);
    }
}

/// A change that the journal carries.
#[derive(Clone)]
enum Change {
    Create(String, usize),
    Rename(String, String),
    Remove(String),
    Size(usize, u64),
}

struct InFlight {
    write: LogWrite<SimulatedFile>,
    /// Writes that were started, with this one.
    count: u64,
    is_complete: bool,
    outcome: Option<Fault>,
}

#[derive(Clone, Copy)]
enum Fault {
    Error,
    Short,
    /// No room: some of it may be on the disk.
    Full,
}

#[derive(Default)]
struct State {
    files: Vec<FileState>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    journal: Vec<Change>,
    flights: Vec<InFlight>,
    writes_started: u64,
    fault: Option<(u64, Fault)>,
    is_full: bool,
    /// What is written needs room of its own, and there is none.
    starves: bool,
    names_fail: bool,
    /// Where somebody moves the time.
    now: Option<Instant>,
    /// What others do meanwhile when somebody waits for a write.
    while_waited_for: Option<Box<dyn FnMut() + Send>>,
}

/// A handle on the disk.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<State>>);

/// An open file.
#[derive(Clone, Debug)]
pub struct SimulatedFile(usize);

pub struct SimulatedFlusher(Disk);
pub struct SimulatedDirectory(Disk);

fn put(bytes: &mut Vec<u8>, at: usize, data: &[u8]) {
    if bytes.len() < at + data.len() {
        // The size of a file follows writes of whole pages by whole pages, whichever of their sectors arrive.
        bytes.resize((at + data.len()).next_multiple_of(BLOCK_BYTES), 0);
    }
    bytes[at..at + data.len()].copy_from_slice(data);
}

fn apply(change: &Change, names: &mut BTreeMap<String, usize>, files: &mut [FileState]) {
    match change {
        Change::Create(name, file) => {
            names.insert(name.clone(), *file);
        }
        Change::Rename(from, to) => {
            let file = names.remove(from).expect("renamed what there is");
            names.insert(to.clone(), file);
        }
        Change::Remove(name) => {
            names.remove(name);
        }
        Change::Size(file, bytes) => files[*file].durable.resize(*bytes as usize, 0),
    }
}

impl State {
    fn under_way(&self) -> impl Iterator<Item = &LogWrite<SimulatedFile>> {
        self.flights.iter().filter(|flight| !flight.is_complete).map(|flight| &flight.write)
    }

    /// This one of the writes under way reaches the medium; false if there is none.
    fn complete(&mut self, index: usize) -> bool {
        let Some(flight) = self.flights.iter_mut().filter(|flight| !flight.is_complete).nth(index) else {
            return false;
        };
        flight.is_complete = true;
        let fault = self.fault.filter(|(count, _)| *count == flight.count).map(|(_, fault)| fault);
        flight.outcome = fault.or(self.starves.then_some(Fault::Full));
        let write = &flight.write;
        // Of a write without room as many sectors as found some: it differs from one to the next.
        let written = match flight.outcome {
            None => write.length,
            Some(Fault::Full) => write.length / 512 * (flight.count as usize % 8) / 8 * 512,
            Some(Fault::Error | Fault::Short) => 0,
        };
        self.files[write.file.0].write_durable(write.offset as usize, &write.bytes()[..written]);
        true
    }

    /// The journal is committed: everything in it is durable.
    fn commit(&mut self) {
        for change in std::mem::take(&mut self.journal) {
            apply(&change, &mut self.durable_names, &mut self.files);
        }
    }
}

impl Disk {
    /// A disk with these files on it.
    pub fn new(image: &Image) -> Self {
        let mut state = State::default();
        for (name, bytes) in image {
            state.names.insert(name.clone(), state.files.len());
            state.files.push(FileState { durable: bytes.clone(), unsynced: BTreeMap::new() });
        }
        state.durable_names = state.names.clone();
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub fn flusher(&self) -> SimulatedFlusher {
        SimulatedFlusher(self.clone())
    }

    pub fn directory(&self) -> SimulatedDirectory {
        SimulatedDirectory(self.clone())
    }

    pub fn remove_prepared(&self) {
        let mut state = self.state();
        state.names.retain(|name, _| !name.starts_with("prepared-"));
        state.durable_names = state.names.clone();
    }

    /// When somebody waits for a write, `work` is done behind it.
    #[allow(dead_code, reason = "not every user of this disk waits for it")]
    pub fn while_waited_for(&self, work: impl FnMut() + Send + 'static) {
        self.state().while_waited_for = Some(Box::new(work));
    }

    pub fn fail_write(&self, count: u64, is_short: bool) {
        self.state().fault = Some((count, if is_short { Fault::Short } else { Fault::Error }));
    }

    pub fn writes_started(&self) -> u64 {
        self.state().writes_started
    }

    pub fn set_full(&self, is_full: bool) {
        self.state().is_full = is_full;
    }

    /// From here on no write finds room, though its file was reserved; or they do again.
    #[allow(dead_code, reason = "not every user of this disk fills it")]
    pub fn starve(&self, starves: bool) {
        self.state().starves = starves;
    }

    /// From here on time stands still between two such calls.
    #[allow(dead_code, reason = "not every user of this disk has a clock")]
    pub fn set_time(&self, now: Instant) {
        self.state().now = Some(now);
    }

    pub fn fail_names(&self) {
        self.state().names_fail = true;
    }

    /// All writes in flight reach the medium.
    pub fn complete(&self) {
        while self.state().complete(0) {}
    }

    /// Any one of them does; how many were under way.
    #[allow(dead_code, reason = "only the crash images use it")]
    pub fn complete_any(&self, random: &mut Random) -> usize {
        let mut state = self.state();
        let count = state.under_way().count();
        state.complete(random.below(count as u64) as usize);
        count
    }

    #[allow(dead_code, reason = "only the crash images use it")]
    pub fn writes_in_flight(&self) -> usize {
        self.state().under_way().count()
    }

    /// The files as whoever reads them now sees them, those without a name left out.
    #[allow(dead_code, reason = "not every user of this disk reads while it is written")]
    pub fn contents(&self) -> Image {
        let state = self.state();
        let seen = |file: usize| {
            let mut bytes = state.files[file].durable.clone();
            for (at, data) in &state.files[file].unsynced {
                put(&mut bytes, *at, data);
            }
            for change in &state.journal {
                if let Change::Size(sized, length) = change
                    && *sized == file
                {
                    bytes.resize(*length as usize, 0);
                }
            }
            bytes
        };
        let named = state.names.iter().filter(|(name, _)| !name.starts_with("prepared-"));
        named.map(|(name, file)| (name.clone(), seen(*file))).collect()
    }

    /// The names of all files, prepared ones included.
    #[allow(dead_code, reason = "not every user of this disk lists it")]
    pub fn names(&self) -> Vec<String> {
        self.state().names.keys().cloned().collect()
    }

    /// Somebody removed this file, durably.
    #[allow(dead_code, reason = "not every user of this disk purges")]
    pub fn forget(&self, name: &str) {
        let mut state = self.state();
        state.commit();
        state.names.remove(name);
        state.durable_names.remove(name);
    }

    /// What a power cut leaves.
    pub fn crash(&self, random: &mut Random) -> Image {
        let state = self.state();
        let mut files = state.files.clone();
        let mut names = state.durable_names.clone();
        // A prefix of the journal; data that was not synced sector by sector.
        for change in &state.journal[..random.below(state.journal.len() as u64 + 1) as usize] {
            apply(change, &mut names, &mut files);
        }
        for file in &mut files {
            for (at, data) in std::mem::take(&mut file.unsynced) {
                scatter(&mut file.durable, at, &data, random);
            }
        }
        for write in state.under_way() {
            scatter(&mut files[write.file.0].durable, write.offset as usize, write.bytes(), random);
        }
        names.into_iter().map(|(name, file)| (name, std::mem::take(&mut files[file].durable))).collect()
    }
}

/// A random subset of the sectors of `data` arrives.
fn scatter(bytes: &mut Vec<u8>, at: usize, data: &[u8], random: &mut Random) {
    // From none to all of them, and often just one missing or a cut in the middle.
    let sectors = data.len().div_ceil(512);
    let style = random.below(7);
    let pivot = random.below(sectors as u64 + 1) as usize;
    for (index, sector) in data.chunks(512).enumerate() {
        let arrives = match style {
            0 => index < pivot,
            1 => index >= pivot,
            2 => index != pivot,
            3 => random.below(8) != 0,
            4 => false,
            5 => true,
            _ => random.below(2) == 0,
        };
        if arrives {
            put(bytes, at + index * 512, sector);
        }
    }
}

impl Flusher for SimulatedFlusher {
    type File = SimulatedFile;

    fn start(&mut self, write: LogWrite<SimulatedFile>) -> Result<(), LogFailure> {
        let mut state = self.0.state();
        assert!(write.offset.is_multiple_of(BLOCK_BYTES as u64) && write.length.is_multiple_of(BLOCK_BYTES));
        assert!(state.under_way().next().is_none(), "the log has one write in flight");
        state.writes_started += 1;
        let count = state.writes_started;
        state.flights.push(InFlight { write, count, is_complete: false, outcome: None });
        Ok(())
    }

    fn finished(&mut self) -> Result<Option<EndedWrite<SimulatedFile>>, LogFailure> {
        let flights = &mut self.0.state().flights;
        let done = flights.iter().rposition(|flight| flight.is_complete).map(|index| flights.remove(index));
        Ok(done.map(|flight| {
            let outcome = match flight.outcome {
                None => Ok(flight.write.length),
                Some(Fault::Short) => Ok(flight.write.length / 2),
                Some(Fault::Error) => Err(io::Error::from_raw_os_error(5)),
                Some(Fault::Full) => Err(io::ErrorKind::StorageFull.into()),
            };
            (flight.write, outcome)
        }))
    }

    fn wake_when_finished(&mut self) {}

    fn now(&self) -> Instant {
        self.0.state().now.unwrap_or_else(Instant::now)
    }

    fn wait(&mut self) -> Result<(), LogFailure> {
        self.0.complete();
        let work = self.0.state().while_waited_for.take();
        if let Some(mut work) = work {
            work();
            self.0.state().while_waited_for = Some(work);
        }
        Ok(())
    }
}

impl Directory for SimulatedDirectory {
    type File = SimulatedFile;

    fn create(&mut self, name: &str) -> io::Result<SimulatedFile> {
        let mut state = self.0.state();
        let file = state.files.len();
        state.files.push(FileState::default());
        assert!(state.names.insert(name.to_owned(), file).is_none());
        state.journal.push(Change::Create(name.to_owned(), file));
        Ok(SimulatedFile(file))
    }

    fn reserve(&mut self, file: &SimulatedFile, bytes: u64) -> io::Result<()> {
        let mut state = self.0.state();
        if state.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.journal.push(Change::Size(file.0, bytes));
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(if self.0.state().is_full { 0 } else { u64::MAX })
    }

    fn overwrites_in_place(&self) -> bool {
        true
    }

    fn write_header(&mut self, file: &SimulatedFile) -> io::Result<()> {
        let mut block = vec![0; BLOCK_BYTES];
        block[..LOG_HEADER.len()].copy_from_slice(&LOG_HEADER);
        self.0.state().files[file.0].write_unsynced(0, &block);
        self.sync(file)
    }

    fn write_zeros(&mut self, file: &SimulatedFile, offset: u64, bytes: u64) -> io::Result<()> {
        let (file, place) = (&mut self.0.state().files[file.0], offset as usize..(offset + bytes) as usize);
        // Zeros over zeros leave the same, whichever of them arrive.
        if !(file.unsynced.is_empty() && file.durable.get(place.clone()).is_some_and(is_zero)) {
            file.write_unsynced(place.start, &vec![0; place.len()]);
        }
        Ok(())
    }

    fn copy(
        &mut self,
        source: &SimulatedFile,
        target: &SimulatedFile,
        range: std::ops::Range<u64>,
    ) -> io::Result<()> {
        let files = &mut self.0.state().files;
        let source = &files[source.0].durable;
        let bytes = source[range.start as usize..source.len().min(range.end as usize)].to_vec();
        files[target.0].write_unsynced(range.start as usize, &bytes);
        Ok(())
    }

    fn sync(&mut self, file: &SimulatedFile) -> io::Result<()> {
        let mut state = self.0.state();
        state.commit();
        let FileState { durable, unsynced } = &mut state.files[file.0];
        for (at, data) in std::mem::take(unsynced) {
            put(durable, at, &data);
        }
        Ok(())
    }

    fn trim(&mut self, file: &SimulatedFile, bytes: u64) -> io::Result<()> {
        self.0.state().journal.push(Change::Size(file.0, bytes));
        // The sync behind it may or may not have run when the power fails: leave it out.
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.0.state();
        assert!(!state.names.contains_key(to), "{to} is taken");
        let file = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), file);
        state.journal.push(Change::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn sync_names(&mut self) -> io::Result<()> {
        let mut state = self.0.state();
        if state.names_fail {
            return Err(io::Error::other("no names today"));
        }
        state.commit();
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let mut state = self.0.state();
        state.names.remove(name).ok_or(io::ErrorKind::NotFound)?;
        state.journal.push(Change::Remove(name.to_owned()));
        Ok(())
    }
}
