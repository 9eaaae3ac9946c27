//! HTTP clients that close their sending side after the request, as `printf ... | nc` does.

use super::fresh;
use std::{
    io::{Read, Write},
    net::{Shutdown, TcpStream},
};
use support::DEADLINE;

#[test]
fn half_closed_request_gets_its_response() {
    let (_server, address) = fresh(&[]);
    for path in ["/metrics", "/readyz", "/commands/mntr", "/commands/cons"].repeat(5) {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("the server closes the connection");
        assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response:?}");
    }
}
