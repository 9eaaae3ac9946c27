//! Requests to an AdminServer, as raw bytes on a connection of their own.

use crate::{client, script};
use std::{
    io::{Read, Write},
    net::SocketAddr,
};

/// The lines of zoo.cfg for an AdminServer on this port of loopback.
pub fn admin_lines(port: u16) -> String {
    format!("admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={port}")
}

pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub fn text(&self) -> String {
        script::text(&self.body)
    }
}

/// Sends a request, and reads until the server closes the connection. `head` includes the empty line.
pub fn exchange(address: SocketAddr, head: &str, body: &[u8]) -> Response {
    let (mut stream, mut bytes) = (client::dial(address), Vec::new());
    stream.write_all(head.as_bytes()).expect("a request");
    // It may be refused before all of it was sent.
    let _ = stream.write_all(body);
    stream.read_to_end(&mut bytes).expect("a response");
    let end = bytes.windows(4).position(|bytes| bytes == b"\r\n\r\n").expect("HTTP");
    let head = script::text(&bytes[..end]);
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Response { status, head, body: bytes.split_off(end + 4) }
}

pub fn get(address: SocketAddr, host: &str, path: &str) -> Response {
    let response =
        exchange(address, &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"), b"");
    assert!(response.head.starts_with("HTTP/1.1 "), "{}", response.head);
    response
}
