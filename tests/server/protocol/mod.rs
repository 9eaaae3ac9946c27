//! What each operation of the client protocol answers, asked one by one: the rows of `tests/project/rows` that a random stream
//! meets too, here as examples to read.

mod first_bytes;
mod keeper;
mod operations;
mod pitfalls;
mod refusals;
mod watching;

use support::{Client, Server};

/// A server with TTL nodes allowed, and a session.
fn start() -> (Server, Client) {
    let server = Server::under_test(&["extendedTypesEnabled=true"]);
    let client = server.client(10_000);
    (server, client)
}
