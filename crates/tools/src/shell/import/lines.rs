//! Reads the lines of an export file. It is read more than once, so a pipe is copied into a temporary file.

use crate::shell::error::CommandError;
use std::{
    env,
    fs::File,
    hint,
    io::{self, BufRead, BufReader, Read, Seek, Write},
    mem,
};

const BUFFER_BYTES: usize = 256 << 10;

/// The memory for a longer line is checked before it is parsed.
const LONG_LINE_BYTES: usize = 1 << 20;
/// The copies of a line's data until it is sent: in the parser, the entry, the writer and the client.
const LINE_COPIES: usize = 4;

pub(super) struct ExportFile<'a> {
    name: &'a str,
    file: File,
    /// Input that can be read only once. The first pass copies it to `file` while it validates it.
    pipe: Option<Box<dyn Read>>,
    has_been_read: bool,
}

impl<'a> ExportFile<'a> {
    /// `-` is standard input.
    pub(super) fn open(name: &'a str) -> Result<Self, CommandError> {
        let shown = if name == "-" { "standard input" } else { name };
        let open = || {
            let pipe: Box<dyn Read> = match name {
                "-" => Box::new(io::stdin()),
                _ => match File::open(name)? {
                    file if file.metadata()?.is_file() => {
                        return Ok(Self { name, file, pipe: None, has_been_read: false });
                    }
                    file => Box::new(file),
                },
            };
            Ok(Self {
                name: shown,
                file: tempfile::tempfile().map_err(copy_failure)?,
                pipe: Some(pipe),
                has_been_read: false,
            })
        };
        open().map_err(|error| CommandError::unreadable(shown, &error))
    }

    /// The lines from the start. The first call's must be read to their end before the second call.
    pub(super) fn lines(&mut self) -> Result<ExportLines<'_>, CommandError> {
        self.file.rewind().map_err(|error| CommandError::unreadable(self.name, &error))?;
        let source: Box<dyn Read> = match self.pipe.take() {
            Some(pipe) => Box::new(CopiedPipe { pipe, copy: &self.file }),
            None => Box::new(&self.file),
        };
        let input = BufReader::with_capacity(BUFFER_BYTES, source);
        let is_repeated = mem::replace(&mut self.has_been_read, true);
        Ok(ExportLines { name: self.name, is_repeated, input, number: 0, line: Vec::new() })
    }
}

fn copy_failure(error: io::Error) -> io::Error {
    io::Error::other(format!("cannot copy it to {} (TMPDIR): {error}", env::temp_dir().display()))
}

struct CopiedPipe<'a> {
    pipe: Box<dyn Read>,
    copy: &'a File,
}

impl Read for CopiedPipe<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.pipe.read(buffer)?;
        self.copy.write_all(&buffer[..count]).map_err(copy_failure)?;
        Ok(count)
    }
}

pub(super) struct ExportLines<'a> {
    pub(super) name: &'a str,
    /// An earlier pass has validated these lines.
    pub(super) is_repeated: bool,
    input: BufReader<Box<dyn Read + 'a>>,
    number: u64,
    /// The current line, without white space at its end.
    pub(super) line: Vec<u8>,
}

impl ExportLines<'_> {
    /// The next bytes, as many as have arrived. Empty at the end.
    pub(super) fn peek(&mut self) -> Result<&[u8], CommandError> {
        self.input.fill_buf().map_err(|error| CommandError::unreadable(self.name, &error))
    }

    /// An error about the current line.
    pub(super) fn error(&self, problem: &str) -> CommandError {
        CommandError::invalid(format!("{}, line {}: {problem}.", self.name, self.number))
    }

    /// Moves to the next line that is not blank. Returns false at the end.
    pub(super) fn advance(&mut self, bytes_max: usize) -> Result<bool, CommandError> {
        while !self.peek()?.is_empty() {
            self.read_line(bytes_max)?;
            self.line.truncate(self.line.trim_ascii_end().len());
            if !self.line.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Without the memory for the line, it still reads on, to report a line that no machine would accept.
    fn read_line(&mut self, bytes_max: usize) -> Result<(), CommandError> {
        self.number += 1;
        self.line.clear();
        let (mut bytes, mut fits, mut is_whole) = (0, true, false);
        while !is_whole {
            let buffer =
                self.input.fill_buf().map_err(|error| CommandError::unreadable(self.name, &error))?;
            let end = memchr::memchr(b'\n', buffer);
            let count = end.map_or(buffer.len(), |end| end + 1);
            (bytes, is_whole) = (bytes + count, end.is_some() || count == 0);
            if bytes > bytes_max {
                return Err(self.error(&format!("the line is longer than {} MiB", bytes_max >> 20)));
            }
            fits = fits && self.line.try_reserve(count).is_ok();
            if fits {
                self.line.extend_from_slice(&buffer[..count])
            } else {
                self.line = Vec::new()
            }
            self.input.consume(count);
        }
        if fits { Ok(()) } else { Err(self.error(&lack_of_memory(bytes))) }
    }
}

/// Fails unless the copies of `line` fit into the memory.
pub(super) fn require_room_to_copy(line: &[u8]) -> Result<(), String> {
    // `black_box` keeps the compiler from removing the unused allocation.
    let fits = line.len() < LONG_LINE_BYTES
        || hint::black_box(&mut Vec::<u8>::new()).try_reserve(LINE_COPIES * line.len()).is_ok();
    if fits { Ok(()) } else { Err(lack_of_memory(line.len())) }
}

fn lack_of_memory(line_bytes: usize) -> String {
    format!("there is not enough memory for this line of {} MiB", line_bytes >> 20)
}
