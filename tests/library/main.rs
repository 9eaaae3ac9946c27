//! The server as a Rust library: embedding, and the links between servers.
//!
//! These tests link the server's code. The programs of `tests/Cargo.toml` only start its binary.

mod embedding;
mod links;
