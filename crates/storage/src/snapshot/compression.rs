//! The compression formats of a snapshot file: none, gzip, and snappy in xerial framing (rows P27, P28).
//!
//! The file's extension selects the format, as in Apache. The checksum in the file covers the uncompressed
//! (*plain*) bytes.
//!
//! Xerial framing (Java's `SnappyOutputStream`): 8 bytes 82 'SNAPPY' 00, int version 1, int compatible 1, then blocks of
//! int length and that many bytes of raw snappy, 32 KiB plain each. The header may come again between blocks.

use flate2::{Compression as Level, read::MultiGzDecoder, write::GzEncoder};
use std::{
    io::{self, Cursor, Read, Write},
    path::Path,
};
use zkfast_config::log_writes::SnapshotMethod;

/// The compression of a snapshot file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Compression {
    /// No compression.
    #[default]
    Plain,
    /// `.gz`
    Gzip,
    /// `.snappy`
    Snappy,
}

const XERIAL_HEADER: [u8; 16] = *b"\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01";
const XERIAL_MAGIC: [u8; 8] = *b"\x82SNAPPY\x00";
/// Plain bytes of a block; Java's default.
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// Plain bytes that a foreign block may claim. Java's writers use 32 KiB unless told otherwise.
const XERIAL_BLOCK_BYTES_MAX: usize = 64 << 20;

impl Compression {
    /// Detects the compression from the file name's extension.
    pub fn of(path: &Path) -> Self {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("gz") => Self::Gzip,
            Some("snappy") => Self::Snappy,
            _ => Self::Plain,
        }
    }

    /// The file name suffix.
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Gzip => ".gz",
            Self::Snappy => ".snappy",
        }
    }

    /// Apache's quick test of a file before it is read (P27).
    pub(crate) fn looks_valid(self, file: &[u8]) -> bool {
        match self {
            Self::Plain => file.len() >= 10 && file.ends_with(b"\x00\x00\x00\x01/"),
            Self::Gzip => file.starts_with(b"\x1f\x8b"),
            Self::Snappy => file.starts_with(&XERIAL_MAGIC),
        }
    }

    /// Unpacks a whole file that is not plain.
    ///
    /// # Errors
    /// `InvalidData` or `UnexpectedEof` if the file is damaged or cut.
    pub fn unpack(self, file: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        self.unpacker(file).read_to_end(&mut plain)?;
        Ok(plain)
    }

    /// Detects the compression from the first bytes of a file, whatever its name is.
    pub fn of_content(head: &[u8]) -> Self {
        [Self::Gzip, Self::Snappy].into_iter().find(|method| method.looks_valid(head)).unwrap_or_default()
    }

    /// The plain bytes of `file`, one block at a time.
    pub(crate) fn unpacker<R: Read>(self, file: R) -> Unpacker<R> {
        match self {
            Self::Plain => Unpacker::Plain(file),
            Self::Gzip => Unpacker::Gzip(Box::new(MultiGzDecoder::new(file))),
            Self::Snappy => {
                Unpacker::Snappy(XerialReader { file, has_header: false, block: Cursor::default() })
            }
        }
    }
}

impl From<SnapshotMethod> for Compression {
    fn from(method: SnapshotMethod) -> Self {
        match method {
            SnapshotMethod::Plain => Self::Plain,
            SnapshotMethod::Gzip => Self::Gzip,
            SnapshotMethod::Snappy => Self::Snappy,
        }
    }
}

/// A reader that decompresses its input.
#[expect(missing_docs, reason = "the variants are those of `Compression`")]
pub enum Unpacker<R> {
    Plain(R),
    Gzip(Box<MultiGzDecoder<R>>),
    Snappy(XerialReader<R>),
}

impl<R: Read> Read for Unpacker<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(file) => file.read(out),
            Self::Gzip(file) => file.read(out),
            Self::Snappy(file) => {
                while file.block.position() == file.block.get_ref().len() as u64 && file.next_block()? {}
                file.block.read(out)
            }
        }
    }
}

/// Reads snappy in xerial framing.
pub struct XerialReader<R> {
    file: R,
    has_header: bool,
    block: Cursor<Vec<u8>>,
}

impl<R: Read> XerialReader<R> {
    /// Reads a header or a block; false at the end of the file.
    fn next_block(&mut self) -> io::Result<bool> {
        let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
        let mut header = [0; XERIAL_HEADER.len()];
        if self.has_header && self.file.read(&mut header[..1])? == 0 {
            return Ok(false);
        }
        self.file.read_exact(&mut header[usize::from(self.has_header)..4])?;
        let Ok(length) = usize::try_from(i32::from_be_bytes(*header.first_chunk().expect("16 bytes"))) else {
            // The magic begins like a negative length.
            self.file.read_exact(&mut header[4..])?;
            self.has_header = header.starts_with(&XERIAL_MAGIC);
            return if self.has_header { Ok(true) } else { Err(invalid("a negative block length")) };
        };
        if !self.has_header {
            return Err(invalid("no snappy header"));
        }
        if length > snap::raw::max_compress_len(XERIAL_BLOCK_BYTES_MAX) {
            return Err(invalid("an impossible block length"));
        }
        let mut packed = Vec::with_capacity(length.min(2 * XERIAL_BLOCK_BYTES));
        if self.file.by_ref().take(length as u64).read_to_end(&mut packed)? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let plain_bytes = snap::raw::decompress_len(&packed).map_err(io::Error::other)?;
        // Snappy compresses by a factor of 21 at most, so a block that claims more is invalid.
        if plain_bytes > XERIAL_BLOCK_BYTES_MAX || plain_bytes > length.saturating_mul(24) + 64 {
            return Err(invalid("an impossible block length"));
        }
        self.block =
            Cursor::new(snap::raw::Decoder::new().decompress_vec(&packed).map_err(io::Error::other)?);
        Ok(true)
    }
}

/// A writer that compresses its output.
#[expect(missing_docs, reason = "the variants are those of `Compression`")]
pub enum Packer<W: Write> {
    Plain(W),
    Gzip(Box<GzEncoder<W>>),
    Snappy(Box<XerialWriter<W>>),
}

impl<W: Write> Packer<W> {
    /// Starts a file.
    pub fn new(compression: Compression, mut out: W) -> io::Result<Self> {
        Ok(match compression {
            Compression::Plain => Self::Plain(out),
            Compression::Gzip => Self::Gzip(Box::new(GzEncoder::new(out, Level::default()))),
            Compression::Snappy => {
                out.write_all(&XERIAL_HEADER)?;
                let (encoder, block) = (snap::raw::Encoder::new(), Vec::with_capacity(XERIAL_BLOCK_BYTES));
                Self::Snappy(Box::new(XerialWriter { out, encoder, block }))
            }
        })
    }

    /// Appends plain bytes.
    pub fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(out) => out.write_all(bytes),
            Self::Gzip(out) => out.write_all(bytes),
            Self::Snappy(out) => out.write_all(bytes),
        }
    }

    /// Writes the buffered bytes, and returns the underlying writer.
    pub fn finish(self) -> io::Result<W> {
        match self {
            Self::Plain(out) => Ok(out),
            Self::Gzip(out) => out.finish(),
            Self::Snappy(mut out) => {
                out.put_block()?;
                Ok(out.out)
            }
        }
    }

    /// The underlying writer.
    pub fn inner(&self) -> &W {
        match self {
            Self::Plain(out) => out,
            Self::Gzip(out) => out.get_ref(),
            Self::Snappy(out) => &out.out,
        }
    }
}

/// Writes snappy in xerial framing.
pub struct XerialWriter<W: Write> {
    out: W,
    encoder: snap::raw::Encoder,
    block: Vec<u8>,
}

impl<W: Write> XerialWriter<W> {
    fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let taken = bytes.len().min(XERIAL_BLOCK_BYTES - self.block.len());
            self.block.extend_from_slice(&bytes[..taken]);
            bytes = &bytes[taken..];
            if self.block.len() == XERIAL_BLOCK_BYTES {
                self.put_block()?;
            }
        }
        Ok(())
    }

    fn put_block(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }
        let packed = self.encoder.compress_vec(&self.block).map_err(io::Error::other)?;
        let length = i32::try_from(packed.len()).expect("32 KiB stay far below 2 GiB");
        self.out.write_all(&length.to_be_bytes())?;
        self.out.write_all(&packed)?;
        self.block.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_round_trips() {
        let plain: Vec<u8> = (0..200_000u32).map(|i| (i / 7 % 251) as u8).collect();
        for compression in [Compression::Plain, Compression::Gzip, Compression::Snappy] {
            let mut packer = Packer::new(compression, Vec::new()).unwrap();
            for chunk in plain.chunks(9973) {
                packer.write_all(chunk).unwrap();
            }
            let packed = packer.finish().unwrap();
            assert!(compression == Compression::Plain || packed.len() < plain.len() / 4);
            assert!(compression.unpack(&packed).unwrap() == plain, "{compression:?}");
            if compression != Compression::Plain {
                assert!(compression.looks_valid(&packed));
                for cut in [0, 5, 17, 21, packed.len() / 2, packed.len() - 1] {
                    let unpacked = compression.unpack(&packed[..cut]);
                    assert!(
                        unpacked.is_err() || unpacked.unwrap().len() < plain.len(),
                        "{compression:?} {cut}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_claimed_block_length_is_never_trusted() {
        let mut file = XERIAL_HEADER.to_vec();
        file.extend_from_slice(&[0x7f, 0xff, 0xff, 0xff]);
        assert!(Compression::Snappy.unpack(&file).is_err());
        let mut file = XERIAL_HEADER.to_vec();
        // A block of 6 bytes that claims 4 GiB - 1 of plain bytes.
        file.extend_from_slice(&[0, 0, 0, 6, 0xff, 0xff, 0xff, 0xff, 0x0f, 0]);
        assert!(Compression::Snappy.unpack(&file).is_err());
    }
}
