//! Pipelined reads whose replies add up to many megabytes keep their place between the writes of their
//! session.

use super::open_create;
use crate::busy_machine::{LONG_SESSION_MS, long_sessions};
use std::{sync::Barrier, thread};
use support::{Client, Kind, Server, Settings, client};
use zkfast_wire::OpCode;

const ITEM_BYTES: usize = 100_000;

fn start(lines: &[&str]) -> Server {
    Server::fresh(Kind::under_test(), &long_sessions(Settings::with(lines)))
}

/// Whether the next reply is that of the getData `xid`, and has `value`.
fn returns(client: &mut Client, xid: i32, value: &[u8]) -> bool {
    client.reply(xid).is_ok_and(|body| client::data_and_stat(&body).0.as_deref() == Some(value))
}

/// Danger: a delete overtakes the get before it, so the consumer of a queue deletes items that it never
/// received (S18).
#[test]
fn pipelined_get_and_delete_return_every_item_of_a_queue() {
    const ITEMS: usize = 1_000;
    let server = start(&[]);
    let mut client = server.client(LONG_SESSION_MS);
    let (path, value) = (|item| format!("/item-{item}"), |item| vec![item as u8; ITEM_BYTES]);
    for first in (0..ITEMS).step_by(50) {
        let items = first..first + 50;
        client.call_all(items.map(|item| (OpCode::Create, open_create(&path(item), &value(item)))));
    }
    let xids = Vec::from_iter((0..ITEMS).map(|item| {
        let get = client.submit(OpCode::GetData, &client::path_watch(&path(item), false));
        (get, client.submit(OpCode::Delete, &client::path_version(&path(item), -1)))
    }));
    client.flush().expect("an open connection");
    let mut lost = 0;
    for (item, (get, delete)) in xids.into_iter().enumerate() {
        lost += usize::from(!returns(&mut client, get, &value(item)));
        client.reply(delete).expect("a delete");
    }
    assert_eq!(lost, 0, "items that were deleted before their get");
    client.close();
}

/// Danger: closeSession ends the connection while earlier requests are still unanswered (C24).
#[test]
fn close_session_is_answered_after_all_earlier_requests() {
    let server = start(&[]);
    let mut client = server.client(LONG_SESSION_MS);
    client.create("/item", &vec![0; ITEM_BYTES], 0).expect("a node");
    let value = vec![1; ITEM_BYTES];
    let set = client.submit(OpCode::SetData, &client::set("/item", Some(&value), -1));
    let gets = [(); 300].map(|()| client.submit(OpCode::GetData, &client::path_watch("/item", false)));
    let create = client.submit(OpCode::Create, &open_create("/done", b""));
    let close = client.submit(OpCode::CloseSession, &[]);
    client.flush().expect("an open connection");
    client.reply(set).expect("a set");
    for get in gets {
        assert!(returns(&mut client, get, &value), "get {get} does not return the value of the set");
    }
    client.reply(create).expect("a create");
    client.reply(close).expect("closeSession");
    assert_eq!(client.next(), None, "the connection ends after the last reply");
}

/// Danger: clients that read promptly are disconnected, because their replies together exceed the server's
/// memory.
#[test]
fn prompt_readers_get_replies_that_together_exceed_the_memory_limit() {
    const CLIENTS: usize = 40;
    const GETS: usize = 1_000;
    const NODES: usize = 200;
    let server = start(&["memoryLimit=256M"]);
    let path = |node: usize| format!("/node-{node}");
    let [old, new] = [0, 1].map(|byte| vec![byte; 10_000]);
    let creates = (0..NODES).map(|node| (OpCode::Create, open_create(&path(node), &old)));
    server.client(LONG_SESSION_MS).call_all(creates);
    let all_connected = Barrier::new(CLIENTS);
    let run = |own: usize, mut client: Client| {
        // Each client writes a znode of its own, and reads that one last. No client writes the others.
        let first = client.submit(OpCode::SetData, &client::set(&path(own), Some(&new), -1));
        let others = (CLIENTS..NODES).cycle().take(GETS - 1).map(|node| (node, &old));
        let gets = Vec::from_iter(others.chain([(own, &new)]).map(|(node, value)| {
            (client.submit(OpCode::GetData, &client::path_watch(&path(node), false)), value)
        }));
        let last = client.submit(OpCode::SetData, &client::set(&path(own), Some(&old), -1));
        all_connected.wait();
        client.flush().expect("an open connection");
        client.reply(first).expect("a set");
        for (get, value) in gets {
            assert!(returns(&mut client, get, value), "get {get} of client {own} returns a wrong value");
        }
        client.reply(last).expect("a set");
        client.close();
    };
    let clients = [(); CLIENTS].map(|()| server.client(LONG_SESSION_MS));
    thread::scope(|scope| {
        for (own, client) in clients.into_iter().enumerate() {
            scope.spawn(move || run(own, client));
        }
    });
}
