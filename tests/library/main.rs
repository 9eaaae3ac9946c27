//! The server as a Rust library: embedding, and the links between servers.
//!
//! These tests link the server's code. The system tests only start its binary.

mod embedding;
mod links;
