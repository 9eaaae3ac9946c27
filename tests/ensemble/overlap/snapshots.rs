//! A second snapshot starts and ends during a slow backup, while clients create and delete subtrees.

use super::{BACKUP, LARGE_BYTES, LARGE_COUNT, check_value, create, delete, finish_backup, request, retry};
use support::{Client, Kind, Server, Settings, client, http, server::free_port, tree};
use zkfast_wire::OpCode;

const SUBTREES: usize = 300;

fn write(client: &mut Client, count: usize, request: impl Fn(usize) -> (OpCode, Vec<u8>)) {
    client.call_all((0..count).map(request));
}

/// Writes drive the server's garbage collection.
fn collect_garbage(client: &mut Client) {
    for _ in 0..6 {
        write(client, 200, |_| (OpCode::SetData, client::set("/", None, -1)));
    }
}

/// Danger: a deleted child is retained longer than its parent, and unlinking it writes into the znode that reused the parent's memory.
#[test]
fn overlapping_snapshots_leave_other_znodes_intact() {
    let (home, port) = (support::directory(), free_port());
    let settings = Settings { cores: 1, tick_ms: 3000, ..Settings::with(&[&http::admin_lines(port)]) };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let client = &mut server.client(60_000);
    write(client, LARGE_COUNT, |number| create(&format!("/large{number}"), LARGE_BYTES));

    let slow = retry("the first backup", || request(port, BACKUP));
    write(client, SUBTREES, |number| create(&format!("/p{number}"), 0));
    write(client, SUBTREES, |number| create(&format!("/p{number}/c"), 0));
    let second = retry("the second backup", || request(port, BACKUP));
    write(client, SUBTREES, |number| delete(&format!("/p{number}/c")));
    collect_garbage(client);
    let second_count = finish_backup(second).expect("a complete backup");
    collect_garbage(client);
    write(client, SUBTREES, |number| delete(&format!("/p{number}")));
    collect_garbage(client);
    // These values take blocks of the same size as the freed parents.
    write(client, 4 * SUBTREES, |number| create(&format!("/untouched-by-any-later-write{number}"), 60));
    assert_eq!(finish_backup(slow), Some(second_count - 2 * SUBTREES));
    collect_garbage(client);

    let nodes = tree::read(client, "/");
    assert_eq!(nodes.len(), 1 + second_count + 2 * SUBTREES);
    nodes.iter().for_each(|(path, node)| check_value(path, node.data.as_deref()));
}
