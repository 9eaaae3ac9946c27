//! Builds the library with which the tests slow snapshots down.

use std::{env, path::Path, process::Command};

const SOURCE: &str = "ensemble/scenes/snapshot_disk.c";

fn main() {
    println!("cargo::rerun-if-changed={SOURCE}");
    let library = Path::new(&env::var_os("OUT_DIR").expect("Cargo sets it")).join("snapshot_disk.so");
    let status =
        Command::new("cc").args(["-std=gnu23", "-shared", "-fPIC", SOURCE, "-o"]).arg(library).status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "cc cannot compile {SOURCE}: {status:?}");
}
