//! Tests of which replies may linger.

use super::*;
use crate::clients::net::linger::CROWD_REQUESTS;

fn write_many(story: &mut Story, id: ConnectionId, count: usize) {
    (0..count).for_each(|xid| story.ask(id, 100 + xid as i32, &set("/other", b"")));
}

fn may_linger(story: &mut Story, id: ConnectionId) -> bool {
    crate::clients::net::linger::may_linger(&mut story.core.connections, &story.core.load, id)
}

/// Danger: a client waits though the core has time for it, for an answer that nothing will follow, or because of its own requests.
#[test]
fn replies_linger_only_on_busy_core_with_more_outstanding() {
    let check = |others: usize, own: usize, data_bytes: usize, expected: bool| {
        let mut story = Story::with_lane(4 * CROWD_REQUESTS, |_| {});
        let (id, crowd) = (story.client(), story.client());
        story.ask(id, 1, &create("/a"));
        story.ask(id, 2, &set("/a", &vec![7; data_bytes]));
        story.commit();
        story.take_bytes(id);
        write_many(&mut story, crowd, others);
        story.ask(id, 3, &get("/a", false));
        write_many(&mut story, id, own);
        assert_eq!(may_linger(&mut story, id), expected, "{others} and {own} writes, {data_bytes} bytes");
    };
    check(CROWD_REQUESTS, 1, 100, true);
    check(CROWD_REQUESTS - 1, 1, 100, false);
    check(CROWD_REQUESTS + 1, 0, 100, false);
    check(0, 2 * CROWD_REQUESTS, 100, false);
    check(CROWD_REQUESTS, 1, 10_000, false);
}

/// Danger: the next in line for a lock is notified late, because it has a write under way.
#[test]
fn event_flushes_lingering_replies() {
    let mut story = Story::with_lane(4 * CROWD_REQUESTS, |_| {});
    let (id, crowd) = (story.client(), story.client());
    story.ask(id, 1, &exists("/a", true));
    story.ask(crowd, 1, &create("/a"));
    story.commit();
    for (xid, expected) in [(2, false), (3, true)] {
        write_many(&mut story, crowd, CROWD_REQUESTS);
        story.ask(id, xid, &exists("/a", false));
        write_many(&mut story, id, 1);
        assert_eq!(may_linger(&mut story, id), expected);
        story.commit();
        story.take_bytes(id);
    }
}
