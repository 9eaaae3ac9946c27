//! Requests to an AdminServer, as raw bytes on a connection of their own.

use crate::{client, script};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::{
    ffi::OsString,
    fs,
    io::{Read, Write},
    net::SocketAddr,
    os::unix::ffi::OsStringExt,
    path::Path,
};

/// The line of zoo.cfg for the super user `super:test`.
pub const SUPER_USER: &str = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// The lines of zoo.cfg for an AdminServer on this port of loopback.
pub fn admin_lines(port: u16) -> String {
    format!("admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={port}")
}

/// The header with the local login of the AdminServer at `address`, with its line end. It is found as the
/// tools find it.
pub fn local_login(address: SocketAddr) -> String {
    let response = get(address, "localhost", "/livez");
    let directory = response.header("zkfast-data-dir").expect("a server on this host names its dataDir");
    let directory = OsString::from_vec(URL_SAFE_NO_PAD.decode(directory).expect("Base64"));
    let text = fs::read_to_string(Path::new(&directory).join("zkfast.login")).expect("the local login");
    format!("{}\r\n", text.lines().next().expect("a line"))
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
