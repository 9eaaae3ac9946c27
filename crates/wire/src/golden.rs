//! Tests the codec with frames that were captured between real clients and Apache's server. Each must decode,
//! and encode again to the same bytes. Never record them again to make a test pass.

use crate::{
    ConnectRequest, ConnectResponse, Decoder, OpCode, Reply, ReplyHeader, Request, RequestHeader,
    WatcherEvent, Xid, Zxid, frame, reply, watch,
};

/// About the default of `jute.maxbuffer`.
const FRAME_BYTES_LIMIT: usize = 1 << 20;

/// One line of a file in `golden/`.
struct RecordedFrame {
    from_client: bool,
    /// The request's operation number, `connect` for the handshake, or `event` for a watch notification.
    operation: String,
    /// The bytes, including the length prefix.
    frame: Vec<u8>,
}

/// Parses both files. Their columns are `C` (client) or `S` (server), the program that produced the frame,
/// the operation, and the frame in hexadecimal.
fn recorded_frames() -> Vec<RecordedFrame> {
    let texts = [include_str!("golden/client-3.8.0.txt"), include_str!("golden/client-3.9.5.txt")];
    texts
        .into_iter()
        .flat_map(str::lines)
        .filter(|line| !line.starts_with('#'))
        .map(|line| {
            let columns: Vec<&str> = line.split(' ').collect();
            let [side, _producer, operation, hex] = columns[..] else { panic!("four columns: {line}") };
            let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            RecordedFrame {
                from_client: side == "C",
                operation: operation.into(),
                frame: (0..hex.len()).step_by(2).map(byte).collect(),
            }
        })
        .collect()
}

/// The frame without its length prefix.
fn payload(frame: &[u8]) -> &[u8] {
    let payload = frame::cut(frame, FRAME_BYTES_LIMIT).unwrap().expect("a whole frame");
    assert_eq!(payload.len() + frame::LENGTH_BYTES, frame.len());
    payload
}

/// Decodes a client frame and encodes it again.
fn reencode_client_frame(operation: &str, bytes: &[u8]) -> Vec<u8> {
    let mut decoder = Decoder::new(payload(bytes));
    let mut out = Vec::new();
    if operation == "connect" {
        let request = ConnectRequest::decode(&mut decoder).unwrap();
        frame::write(&mut out, |out| request.encode(out));
    } else {
        let header = RequestHeader::decode(&mut decoder).unwrap();
        assert_eq!(header.op.to_string(), operation);
        let op = OpCode::from_i32(header.op).unwrap();
        let request = Request::decode(op, &mut decoder).unwrap();
        assert_eq!(request.op(), op);
        request.write(header.xid, &mut out);
    }
    assert_eq!(decoder.remaining(), 0, "{operation}");
    out
}

/// Decodes a server frame and encodes it again.
fn reencode_server_frame(operation: &str, bytes: &[u8]) -> Vec<u8> {
    let mut decoder = Decoder::new(payload(bytes));
    let mut out = Vec::new();
    if operation == "connect" {
        let response = ConnectResponse::decode(&mut decoder).unwrap();
        frame::write(&mut out, |out| response.encode(out));
        return out;
    }
    let header = ReplyHeader::decode(&mut decoder).unwrap();
    if operation == "event" {
        // ZooKeeper 3.8 sends the zxid -1 where 3.9 sends the transaction's zxid; for setWatches both send -1
        // (C19).
        assert_eq!(header.xid, Xid::NOTIFICATION);
        assert!(header.zxid == Zxid(-1) || header.zxid > Zxid(0));
        let event = WatcherEvent::decode(&mut decoder).unwrap();
        assert_eq!(event.state, watch::STATE_SYNC_CONNECTED);
        watch::put_notification(&mut out, header.zxid, event.kind, &event.path);
    } else if header.err.is_ok() {
        let op = OpCode::from_i32(operation.parse().unwrap()).unwrap();
        let body = Reply::decode(op, &mut decoder).unwrap();
        reply::write(&mut out, header, |out| body.encode(out));
    } else {
        reply::write(&mut out, header, |_| {});
    }
    assert_eq!(decoder.remaining(), 0, "{operation}");
    out
}

/// The encoder and decoder could share a mistake, so this compares them with Apache's bytes. It covers frames
/// (J7), numbers (J1), buffers, strings, vectors and records (J2-J5), identities and ACLs (J8, J9), stats
/// (J10), both handshakes and headers (C2, C3, C15), and each operation.
#[test]
fn captured_frames_round_trip() {
    let recorded_frames = recorded_frames();
    assert!(recorded_frames.len() > 180);
    for op in OpCode::ALL {
        // Every operation that clients send must have a recorded request and reply. A check occurs only
        // inside a multi, and the other three are internal.
        let is_sent_by_clients =
            !matches!(op, OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession | OpCode::Error);
        let number = op.to_i32().to_string();
        let sides = recorded_frames
            .iter()
            .filter(|recorded| recorded.operation == number)
            .map(|recorded| recorded.from_client);
        assert!(
            !is_sent_by_clients || sides.collect::<std::collections::HashSet<_>>().len() == 2,
            "{op:?} is not recorded"
        );
    }
    for RecordedFrame { from_client, operation, frame } in &recorded_frames {
        let reencoded = if *from_client {
            reencode_client_frame(operation, frame)
        } else {
            reencode_server_frame(operation, frame)
        };
        assert_eq!(reencoded, *frame, "{operation}, from_client {from_client}");
    }
}

/// R14: decoding a truncated or corrupted frame returns a value or an error, and never panics.
#[test]
fn damaged_frames_never_panic() {
    for RecordedFrame { from_client, operation, frame } in &recorded_frames() {
        let op = operation.parse().ok().and_then(OpCode::from_i32);
        let payload = payload(frame);
        let header_bytes =
            if *from_client { RequestHeader::ENCODED_BYTES } else { ReplyHeader::ENCODED_BYTES };
        let mut bytes = payload.to_vec();
        for at in 0..payload.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff] {
                bytes[at] = value;
                for length in [at, payload.len()] {
                    let _ = ConnectRequest::decode(&mut Decoder::new(&bytes[..length]));
                    let _ = ConnectResponse::decode(&mut Decoder::new(&bytes[..length]));
                    let Some(body) = bytes[..length].get(header_bytes..) else { continue };
                    let _ = WatcherEvent::decode(&mut Decoder::new(body));
                    if let Some(op) = op {
                        let _ = Request::decode(op, &mut Decoder::new(body));
                        let _ = Reply::decode(op, &mut Decoder::new(body));
                    }
                }
            }
            bytes[at] = payload[at];
        }
    }
}
