//! Makes `cargo test --test server` rebuild the zkfast binary. See the root's Cargo.toml.

fn main() {}
