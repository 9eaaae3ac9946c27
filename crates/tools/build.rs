//! Does nothing. It exists so that the server's build enables the features of `syn` that loadgen's macros
//! need; see the workspace's Cargo.toml.

use syn as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
