//! A library that a server loads with `LD_PRELOAD`, and a directory through whose files a test controls it.
//!
//! The libraries are built with the tests, because the virtual machine for cgroup v2 has no compiler.

use std::{fs, path::PathBuf};

const LIBRARY: &str = "library.so";

pub struct Preload(tempfile::TempDir);

impl Preload {
    pub fn new(library: &[u8]) -> Self {
        let this = Self(support::directory());
        fs::write(this.path(LIBRARY), library).expect("a file");
        this
    }

    /// A file in the directory, or with `""` the directory itself.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Words in front of the server's command. The library finds the path of `name` in `variable`.
    pub fn launcher(&self, variable: &str, name: &str) -> Vec<String> {
        let setting = |variable, name| format!("{variable}={}", self.path(name).display());
        vec!["env".to_owned(), setting("LD_PRELOAD", LIBRARY), setting(variable, name)]
    }
}
