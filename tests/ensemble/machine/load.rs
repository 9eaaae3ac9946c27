//! Many writes that leave nothing in the tree: one node, set again and again, with a bounded number under way.

use crate::LONG_SESSION_MS;
use std::net::SocketAddr;
use support::{Client, client};
use zkfast_wire::OpCode;

/// Under way at any time: a client's share of what a server takes.
const WINDOW: usize = 500;

/// Sets `path` so many times to values of `bytes` bytes; the last one is in the tree when this returns.
pub fn set_often(address: SocketAddr, path: &str, count: usize, bytes: usize) {
    let mut client = Client::connect(address, LONG_SESSION_MS);
    // There already, if this is called again.
    let _ = client.create(path, b"", 0);
    let value = vec![b'v'; bytes];
    let body = client::set(path, Some(&value), -1);
    let mut replies = std::collections::VecDeque::new();
    for number in 0..count {
        replies.push_back(client.submit(OpCode::SetData, &body));
        if number % (WINDOW / 2) == 0 || number + 1 == count {
            client.flush().expect("an open connection");
            let left = if number + 1 == count { 0 } else { WINDOW / 2 };
            while replies.len() > left {
                let wanted = replies.pop_front().expect("not empty");
                client.reply(wanted).expect("a set");
            }
        }
    }
    client.close();
}
