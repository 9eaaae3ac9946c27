//! A large multiRead takes free memory. It must hurt neither other clients nor the growth of the tree.

use crate::busy_machine::{LONG_SESSION_MS, anonymous_peak_kib, long_sessions};
use crate::memory::{SHORTAGE, create_when_there_is_room};
use support::{Client, Kind, Server, Settings, client};
use zkfast_wire::{ErrorCode, OpCode};

const VALUE_BYTES: usize = 1_000_000;

fn start(cores: u32) -> (Server, Client) {
    let settings = Settings { cores, ..Settings::with(&["memoryLimit=256m"]) };
    let server = Server::fresh(Kind::Zkfast, &long_sessions(settings));
    let mut client = server.client(LONG_SESSION_MS);
    client.create("/value", &vec![7; VALUE_BYTES], 0).expect("a znode");
    (server, client)
}

fn batch(values: usize) -> Vec<u8> {
    client::multi(&vec![(OpCode::GetData, client::path_watch("/value", false)); values])
}

/// A client whose reply is built, and which reads none of it.
fn slow_reader(server: &Server, values: usize) -> (Client, i32) {
    let mut reader = server.client(LONG_SESSION_MS);
    let xid = reader.submit(OpCode::MultiRead, &batch(values));
    reader.flush().expect("an open connection");
    support::uninterrupted(|| reader.stream().peek(&mut [0])).expect("the start of the reply");
    (reader, xid)
}

#[test]
fn unread_batches_do_not_affect_other_clients() {
    let (server, mut other) = start(2);
    let readers = [40, 40].map(|values| slow_reader(&server, values));
    let (set, get) = (client::set("/", None, -1), client::path_watch("/value", false));
    let xids = [(); 4].map(|()| [other.submit(OpCode::SetData, &set), other.submit(OpCode::GetData, &get)]);
    other.flush().expect("an open connection");
    for xid in xids.concat() {
        other.reply(xid).expect("a reply");
    }
    for (mut reader, xid) in readers {
        assert!(reader.reply(xid).expect("the batch").len() > 40 * VALUE_BYTES);
    }
}

#[test]
fn batch_waits_for_memory_that_another_core_holds() {
    let (server, mut other) = start(8);
    let (mut reader, first) = slow_reader(&server, 120);
    assert_eq!(
        other.call(OpCode::MultiRead, &batch(300)).err(),
        Some(ErrorCode::MARSHALLING_ERROR.0),
        "it can never fit"
    );
    let second = other.submit(OpCode::MultiRead, &batch(120));
    other.flush().expect("an open connection");
    server.await_log(&["Delaying large requests"]);
    assert!(reader.reply(first).expect("the first batch").len() > 120 * VALUE_BYTES);
    assert!(other.reply(second).expect("the second batch").len() > 120 * VALUE_BYTES);
    assert!(anonymous_peak_kib(&server) < 200 << 10, "{} KiB", anonymous_peak_kib(&server));
}

#[test]
fn overdue_batch_displaces_a_stalled_client() {
    let (server, mut bystander) = start(8);
    let (stalled, _) = slow_reader(&server, 150);
    assert!(
        server.client(9000).call(OpCode::MultiRead, &batch(60)).expect("a batch").len() > 60 * VALUE_BYTES
    );
    server.await_log(&[SHORTAGE, &stalled.session.to_string()]);
    bystander.ping();
}

/// A refusal in between is right, because the reader has been stalled for less than 10 s, and may only be
/// pausing. A refused write can be repeated, but a closed connection loses its unanswered requests.
#[test]
fn growing_tree_takes_its_memory_back() {
    let (server, mut writer) = start(2);
    let (mut reader, _) = slow_reader(&server, 180);
    let (value, session) = (vec![7; VALUE_BYTES], reader.session.to_string());
    let created = (0..100).take_while(|_| writer.create("/filler-", &value, 2).is_ok()).count();
    assert!(created >= 10, "{created} znodes fit beside the reply");
    writer.create("/lock", b"", 1).expect("a lock");
    writer.get("/value", false).expect("a read");

    server.await_log(&[SHORTAGE, &session]);
    assert!(reader.next().is_none(), "the connection is closed");
    create_when_there_is_room(&mut writer, "/filler-", &value);
    for _ in created + 1..100 {
        writer.create("/filler-", &value, 2).expect("no refusal once the memory is back");
    }
    assert!(anonymous_peak_kib(&server) < 256 << 10, "{} KiB", anonymous_peak_kib(&server));
}
