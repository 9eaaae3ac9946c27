//! Reads a request above `jute.maxbuffer` piece by piece, so that it is never in memory as a whole.

use zkfast_wire::{Decoder, ErrorCode, OpCode, Xid, Zxid, frame, request::SetWatchesRequest};

/// The paths of a setWatches that are handled between two checks of the time slice.
const PIECE_PATHS_MAX: usize = 256;

/// The next field of the request. Lists are numbered in their order on the wire.
#[derive(Clone, Copy, Debug)]
enum NextField {
    RelativeZxid,
    Count {
        list: usize,
    },
    Path {
        list: usize,
        paths_left: i32,
    },
    /// The rest is discarded, and the reply has this code.
    Ignored(ErrorCode),
}

/// A request whose header has been read.
#[derive(Debug)]
pub(crate) struct OversizedRequest {
    pub(crate) xid: Xid,
    op: OpCode,
    bytes_left: usize,
    relative_zxid: Zxid,
    next: NextField,
}

impl OversizedRequest {
    /// A setWatches is carried out. Any other request fails with BadArguments.
    pub(crate) const fn new(xid: Xid, op: OpCode, body_bytes: usize) -> Self {
        let next = match op {
            OpCode::SetWatches | OpCode::SetWatches2 => NextField::RelativeZxid,
            _ => NextField::Ignored(ErrorCode::BAD_ARGUMENTS),
        };
        Self { xid, op, bytes_left: body_bytes, relative_zxid: Zxid::ZERO, next }
    }

    /// The code of the reply, once the last byte is read. The Java client fails on an earlier reply.
    pub(crate) const fn reply_code(&self) -> Option<ErrorCode> {
        match self.next {
            _ if self.bytes_left > 0 => None,
            NextField::Ignored(code) => Some(code),
            _ => Some(ErrorCode::MARSHALLING_ERROR),
        }
    }

    /// Reads from the start of `input`. Returns the watches in that piece, and its length in bytes, which is
    /// 0 if more input is needed.
    pub(crate) fn read_piece<'a>(
        &mut self,
        input: &'a [u8],
        path_bytes_max: usize,
    ) -> (SetWatchesRequest<'a>, usize) {
        let mut rest = &input[..input.len().min(self.bytes_left)];
        let (bytes_before, mut lists) = (self.bytes_left, [const { Vec::new() }; 5]);
        for _ in 0..PIECE_PATHS_MAX {
            let Some(field_bytes) = self.field_bytes(rest, path_bytes_max) else {
                self.next = NextField::Ignored(ErrorCode::MARSHALLING_ERROR);
                continue;
            };
            let Some(field) = rest.split_off(..field_bytes) else { break };
            self.bytes_left -= field_bytes;
            let mut decoder = Decoder::new(field);
            self.next = match self.next {
                NextField::RelativeZxid => {
                    self.relative_zxid = Zxid(decoder.i64("relativeZxid").expect("a whole field"));
                    NextField::Count { list: 0 }
                }
                NextField::Count { list } => {
                    self.next_in_list(list, decoder.i32("count").expect("a whole field"))
                }
                NextField::Path { list, paths_left } => {
                    lists[list].push(decoder.text("path").expect("a whole field"));
                    self.next_in_list(list, paths_left - 1)
                }
                NextField::Ignored(_) => break,
            };
        }
        let [data, exist, child, persistent, persistent_recursive] = lists;
        let watches = SetWatchesRequest {
            relative_zxid: self.relative_zxid,
            data,
            exist,
            child,
            persistent,
            persistent_recursive,
            is_cut: false,
        };
        (watches, bytes_before - self.bytes_left)
    }

    /// The length of the next field, as far as `rest` shows it. `None` if the field is malformed.
    fn field_bytes(&self, rest: &[u8], path_bytes_max: usize) -> Option<usize> {
        let bytes = match self.next {
            NextField::RelativeZxid => size_of::<i64>(),
            NextField::Count { .. } => size_of::<i32>(),
            NextField::Path { .. } => {
                let length = usize::try_from(frame::length(rest).unwrap_or(0)).ok();
                size_of::<i32>() + length.filter(|length| *length <= path_bytes_max)?
            }
            NextField::Ignored(_) => rest.len(),
        };
        (bytes <= self.bytes_left).then_some(bytes)
    }

    /// The next field, given how many paths of a list are unread.
    fn next_in_list(&self, list: usize, paths_left: i32) -> NextField {
        let list_count = if self.op == OpCode::SetWatches { 3 } else { 5 };
        if paths_left > 0 {
            NextField::Path { list, paths_left }
        } else if list + 1 < list_count {
            NextField::Count { list: list + 1 }
        } else {
            NextField::Ignored(ErrorCode::OK)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::{Request, jute};

    type Lists = [Vec<String>; 5];

    fn append(all: &mut Lists, piece: SetWatchesRequest<'_>) {
        let lists = [piece.data, piece.exist, piece.child, piece.persistent, piece.persistent_recursive];
        for (all, list) in all.iter_mut().zip(lists) {
            all.extend(list.iter().map(|path| format!("{path} since {}", piece.relative_zxid)));
        }
    }

    /// The body arrives `step` bytes at a time, and another request follows it.
    fn read(op: OpCode, body: &[u8], step: usize) -> (Lists, ErrorCode) {
        let input = [body, &vec![1; step]].concat();
        let mut request = OversizedRequest::new(Xid(-8), op, body.len());
        let (mut lists, mut taken, mut arrived) = (Lists::default(), 0, 0);
        while request.reply_code().is_none() {
            let (piece, bytes) = request.read_piece(&input[taken..arrived], 100);
            append(&mut lists, piece);
            taken += bytes;
            if bytes == 0 {
                assert!(arrived < body.len(), "the reader waits for bytes beyond its request");
                arrived += step;
            }
        }
        assert_eq!(taken, body.len());
        (lists, request.reply_code().unwrap())
    }

    fn encode(counts: &[usize]) -> Vec<u8> {
        let mut body = 77_i64.to_be_bytes().to_vec();
        for (list, count) in counts.iter().enumerate() {
            jute::put_count(&mut body, *count);
            (0..*count).for_each(|number| jute::put_text(&mut body, &format!("/é{list}/{number}")));
        }
        body
    }

    /// Danger: a watch is lost or changes its kind where the input is split.
    #[test]
    fn pieces_add_up_to_the_whole_request() {
        for (op, counts) in
            [(OpCode::SetWatches, &[600, 0, 3][..]), (OpCode::SetWatches2, &[0, 253, 1, 2, 9])]
        {
            let (body, mut expected) = (encode(counts), Lists::default());
            let Ok(Request::SetWatches(whole)) = Request::decode(op, &mut Decoder::new(&body)) else {
                panic!("a valid request");
            };
            append(&mut expected, whole);
            for step in [1, 3, 7, 1000, 100_000] {
                assert_eq!(read(op, &body, step), (expected.clone(), ErrorCode::OK), "{op:?} by {step}");
            }
        }
    }

    /// Danger: a malformed request panics, hangs, or consumes the next one.
    #[test]
    fn malformed_request_ends_at_its_last_byte() {
        let body = encode(&[2, 1, 0, 1, 2]);
        for index in 0..body.len() {
            assert_eq!(read(OpCode::SetWatches2, &body[..index], 5).1, ErrorCode::MARSHALLING_ERROR);
            for byte in [0, 0x7f, 0xff] {
                let mut damaged = body.clone();
                damaged[index] = byte;
                let [slow, fast] = [1, 1000].map(|step| read(OpCode::SetWatches2, &damaged, step));
                assert_eq!(slow, fast);
            }
        }
    }
}
