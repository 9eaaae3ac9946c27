//! Memory in a server's process that the server can neither explain nor free.
//!
//! It stands for the peaks of a catch-up or of large writes, whose size and time a test cannot choose.

use super::preload::Preload;
use std::fs;

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/ballast.so"));

pub struct Ballast(Preload);

impl Ballast {
    /// It is empty until [`Self::take`].
    pub fn new() -> Self {
        Self(Preload::new(LIBRARY))
    }

    /// Words in front of the command of a server that carries this ballast.
    pub fn launcher(&self) -> Vec<String> {
        self.0.launcher("BALLAST", "size")
    }

    /// Makes the server's process grow by `bytes` soon. It works once.
    pub fn take(&self, bytes: u64) {
        fs::File::create(self.0.path("size")).and_then(|file| file.set_len(bytes)).expect("a file");
    }
}
