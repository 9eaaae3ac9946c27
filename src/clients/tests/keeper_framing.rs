//! Tests of ClickHouse Keeper's framings on a client core.

use super::*;
use support::keeper_framing::{BLOCK_BYTES, Options, Packet, block};

fn client(story: &mut Story, options: Options) -> ConnectionId {
    let id = story.core.accepted("127.0.0.1:4000".parse().unwrap());
    story.core.received(id, &options.handshake());
    story.commit();
    assert!(options.after_handshake(&story.take_bytes(id)).is_empty());
    id
}

fn encode(options: Options, xid: i64, request: &Request<'_>) -> Vec<u8> {
    let mut body = Vec::new();
    request.encode(&mut body);
    options.request(xid, request.op().to_i32(), &body)
}

fn packed(options: Options, xid: i64, request: &Request<'_>) -> Vec<u8> {
    options.pack(&encode(options, xid, request), BLOCK_BYTES)
}

/// Runs turns until the core has taken all of `input` and has sent all replies. The socket moves `most` bytes at a time.
fn exchange(story: &mut Story, id: ConnectionId, mut input: &[u8], most: usize) -> Vec<u8> {
    let mut output = Vec::new();
    for _ in 0..100_000 {
        if story.core.wants_input(id) && !input.is_empty() {
            story.core.received(id, input.split_off(..most.min(input.len())).unwrap());
        }
        story.commit();
        story.core.take_dirty(&mut Vec::new());
        let is_idle = !story.core.has_retries_due() && story.core.load.requests() == 0;
        if story.take_piece(id, most, &mut output) == 0 && input.is_empty() && is_idle {
            return output;
        }
    }
    panic!("the core makes no progress");
}

fn outcomes(packets: &[Packet]) -> Vec<(i64, i32)> {
    packets.iter().map(|packet| (packet.xid, packet.err)).collect()
}

fn reserved_bytes(story: &mut Story, id: ConnectionId) -> Option<usize> {
    story.core.connections.get(id).unwrap().hold.large_frame_bytes()
}

/// Danger: a field is cut by the end of a read, of a block or of a send, or input right after the handshake is lost.
#[test]
fn every_framing_works_wherever_bytes_are_cut() {
    let mut random = fastrand::Rng::with_seed(1);
    for options in Options::all() {
        for (value_bytes, most, block_bytes) in
            [(200, 1, 7), (200, 4096, BLOCK_BYTES), (300_000, 20_011, 90_001)]
        {
            let mut value = vec![7; value_bytes];
            random.fill(&mut value[..value_bytes / 2]);
            let requests = [
                (1, create("/a")),
                (2, exists("/a", true)),
                (3, set("/a", &value)),
                (-2, Request::Ping),
                (4, get("/missing", false)),
                (5, get("/a", false)),
            ];
            let stream: Vec<u8> =
                requests.iter().flat_map(|(xid, request)| encode(options, *xid, request)).collect();
            let input = [options.handshake(), options.pack(&stream, block_bytes)].concat();
            let mut story = Story::new();
            let id = story.core.accepted("127.0.0.1:4000".parse().unwrap());
            let packets = options.packets(options.after_handshake(&exchange(&mut story, id, &input, most)));
            let expected = [(1, 0), (2, 0), (-1, 0), (3, 0), (-2, 0), (4, -101), (5, 0)];
            assert_eq!(outcomes(&packets), expected, "{options:?}, {most}");
            assert!(packets[6].body[4..].starts_with(&value), "{options:?}, {most}");
            assert_eq!((reserved_bytes(&mut story, id), story.core.replies.blocks().used_bytes()), (None, 0));
        }
    }
}

/// Danger: a request is taken for an event, a ping, authentication or setWatches, or gets the xid of another request.
#[test]
fn long_xids_come_back_whole() {
    let (mut story, options) = (Story::new(), Options::LONG_XIDS);
    let id = client(&mut story, options);
    let halves = [-1, -2, -4, -8, 0, 1, i32::MIN, i32::MAX].map(|half: i32| i64::from(half.cast_unsigned()));
    let xids: Vec<i64> = [0, 5 << 32].iter().flat_map(|upper| halves.map(|half| upper | half)).collect();
    for xid in &xids {
        story
            .core
            .received(id, &[set("/", b""), get("/", false)].map(|one| encode(options, *xid, &one)).concat());
    }
    let auth = Request::Auth(AuthRequest { scheme: "digest".into(), auth: Some(b"u:p") });
    for (xid, request) in
        [(-4, &auth), (9 << 32, &auth), (77, &Request::Ping), (i64::MAX, &Request::CloseSession)]
    {
        story.core.received(id, &encode(options, xid, request));
    }
    story.commit();
    let in_order = xids.iter().flat_map(|xid| [*xid; 2]);
    let expected: Vec<_> =
        [-4, 9 << 32].into_iter().chain(in_order).chain([-2, i64::MAX]).map(|xid| (xid, 0)).collect();
    assert_eq!(outcomes(&options.packets(&story.take_bytes(id))), expected);
    assert_eq!(story.phase(id), Phase::Finishing);
}

/// Danger: the socket is closed, or never flushed again, after the first piece of a long output.
#[test]
fn long_output_is_sent_completely_before_the_close() {
    let (mut story, options) = (Story::new(), Options::COMPRESSED);
    let id = client(&mut story, options);
    for request in [set("/", &[7; 200_000]), get("/", false), Request::CloseSession] {
        exchange_one(&mut story, id, &packed(options, 1, &request));
    }
    let (mut output, mut dirty) = (Vec::new(), Vec::new());
    loop {
        story.core.take_dirty(&mut dirty);
        assert_eq!(dirty.pop(), Some(id));
        let phase = story.phase(id);
        story.take_piece(id, usize::MAX, &mut output);
        if phase == Phase::Finishing {
            break;
        }
    }
    assert_eq!(options.packets(&output).len(), 3);
    assert!(output.len() < 2000, "replies are compressed");
}

/// Danger: the translator closes a connection for a frame that `/keeper/max_request_size` allows.
#[test]
fn advertised_request_size_holds_in_every_framing() {
    let (path, value) = (format!("/{}", "k".repeat(100)), vec![7; 60_000]);
    for options in Options::all() {
        let mut story = Story::with(|config| config.frame_bytes_limit = 50_000);
        let id = client(&mut story, options);
        for (request, code) in [
            (get("/keeper/feature_flags", false), 0),
            (get("/keeper/max_request_size", false), 0),
            (set("/", &value), -8),
            (Request::MultiRead(vec![get(&path, false); 600]), 0),
        ] {
            let output = exchange(&mut story, id, &packed(options, 1, &request), 20_011);
            assert_eq!(outcomes(&options.packets(&output)), [(1, code)], "{options:?}");
        }
        assert_eq!(reserved_bytes(&mut story, id), None);
    }
}

/// Passes `input` to the core, and runs turns until it is handled. Sends nothing.
fn exchange_one(story: &mut Story, id: ConnectionId, input: &[u8]) {
    story.core.received(id, input);
    // Unpacking may use up a time slice.
    (0..4).for_each(|_| story.commit());
}

/// Danger: malformed input panics, is executed, or affects another client.
#[test]
fn malformed_input_closes_only_its_connection() {
    let (compressed, long) = (Options::COMPRESSED, Options::LONG_XIDS);
    let traced = Options { tracing: true, ..long };
    let request = encode(compressed, 1, &create("/bad"));
    let (length, lz4) = (request.len() as u32, lz4_flex::block::compress(&request));
    let changed = |at: usize, new: &[u8]| {
        let mut bytes = block(0x02, &request, length);
        bytes[at..at + new.len()].copy_from_slice(new);
        bytes
    };
    let mut story = Story::new();
    let other = client(&mut story, compressed);
    for (what, options, input) in [
        ("checksum", compressed, changed(40, b"c")),
        ("method", compressed, block(0x90, &lz4, length)),
        ("huge packed size", compressed, changed(17, &[0xff; 4])[..25].to_vec()),
        ("tiny packed size", compressed, changed(17, &[8, 0, 0, 0])),
        ("huge unpacked size", compressed, block(0x82, &lz4, u32::MAX)[..25].to_vec()),
        ("LZ4 is shorter", compressed, block(0x82, &lz4, length + 1)),
        ("LZ4 is longer", compressed, block(0x82, &lz4, length - 1)),
        ("not LZ4", compressed, block(0x82, &[0xff; 20], length)),
        ("stored is longer", compressed, block(0x02, &request, length - 1)),
        ("huge frame", compressed, compressed.pack(&[0x7f; 4], 4)),
        ("negative length", long, vec![0xff; 4]),
        ("no header", long, [&[0, 0, 0, 11][..], &[0; 11]].concat()),
        ("trace flag", traced, [encode(long, -2, &Request::Ping), vec![2]].concat()),
    ] {
        let id = client(&mut story, options);
        exchange_one(&mut story, id, &input);
        assert_eq!(story.phase(id), Phase::Dead, "{what}");
        story.core.closed(id);
        let output = exchange(&mut story, other, &packed(compressed, 1, &exists("/bad", false)), usize::MAX);
        assert_eq!(outcomes(&compressed.packets(&output)), [(1, -101)], "{what}");
    }
}

/// R9. Danger: blocks are unpacked without regard to the memory for requests, a small request waits with them, or a stalled
/// sender keeps the memory.
#[test]
fn large_input_waits_for_memory_and_stalled_senders_are_closed() {
    for options in [Options::COMPRESSED, Options::LONG_XIDS] {
        let mut story = Story::with_free_memory(if options.compression { 4_000_000 } else { 1_200_000 });
        let [stalled, waiting, small] = [(); 3].map(|()| client(&mut story, options));
        let request = encode(options, 1, &set("/", &[7; 900_000]));
        let (first, rest) = request.split_at(60_000);
        for id in [stalled, waiting] {
            exchange_one(&mut story, id, &options.pack(first, BLOCK_BYTES));
        }
        assert!(reserved_bytes(&mut story, stalled) >= Some(request.len()));
        assert_eq!((reserved_bytes(&mut story, waiting), story.core.wants_input(waiting)), (None, false));
        exchange_one(&mut story, small, &packed(options, 1, &get("/", false)));
        assert_eq!(outcomes(&options.packets(&story.take_bytes(small))), [(1, 0)]);
        assert_eq!(story.review_after(20_000), [stalled]);
        let output =
            exchange(&mut story, waiting, &options.pack(rest, BLOCK_BYTES), limits::READ_CHUNK_BYTES);
        assert_eq!(outcomes(&options.packets(&output)), [(1, 0)]);
        assert_eq!(reserved_bytes(&mut story, waiting), None);
    }
}

/// R9. Danger: a client that does not read has a megabyte of requests in each small block, and nothing counts them.
#[test]
fn unpacked_requests_stay_counted_until_they_are_answered() {
    const REQUESTS: usize = 60_000;
    for options in [Options::COMPRESSED, Options { compression: true, ..Options::LONG_XIDS }] {
        let mut story = Story::new();
        let id = client(&mut story, options);
        let input = options.pack(&encode(options, 7, &exists("/", false)).repeat(REQUESTS), BLOCK_BYTES);
        assert!(input.len() < limits::LARGE_MESSAGE_BYTES);
        exchange_one(&mut story, id, &input);
        assert!(!story.core.wants_input(id) && reserved_bytes(&mut story, id) > Some(BLOCK_BYTES));
        let packets = options.packets(&exchange(&mut story, id, &[], usize::MAX));
        assert!(outcomes(&packets) == [(7, 0); REQUESTS]);
        assert_eq!(reserved_bytes(&mut story, id), None);
    }
}
