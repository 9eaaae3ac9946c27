//! Receives a reply that is longer than its caller can hold, and keeps only a part of it.
//!
//! ZooKeeper has no paging. So a caller with little memory asks for the same list several times, and each
//! time keeps the first names in sorted order that it has not had yet.

use zkfast_wire::{DecodeError, Decoder, ErrorCode, ReplyHeader, Stat, jute};

/// The size of a count or a length.
const INT_BYTES: usize = size_of::<i32>();

/// The part of a successful reply that its caller wants.
#[derive(Clone, Debug)]
pub(crate) enum ReplyLimit {
    /// A body of more bytes is dropped, and the reply's code becomes MarshallingError.
    WholeBody(usize),
    /// For getChildren2: the first names that sort after `after`, up to about `bytes_max`. If more names
    /// follow them, the body has one more byte after its stat.
    Page { after: Option<Vec<u8>>, bytes_max: usize },
}

impl ReplyLimit {
    /// Whether a body of this length is passed to the caller unchanged.
    pub(crate) fn allows(&self, body_bytes: usize) -> bool {
        match self {
            Self::WholeBody(bytes_max) | Self::Page { after: None, bytes_max } => body_bytes <= *bytes_max,
            Self::Page { after: Some(_), .. } => false,
        }
    }
}

/// A reply whose body is arriving.
#[derive(Debug)]
pub(crate) struct LongReply {
    header: ReplyHeader,
    left_bytes: usize,
    /// `None` if the body is dropped.
    page: Option<Page>,
}

impl LongReply {
    pub(crate) fn new(header: ReplyHeader, body_bytes: usize, limit: ReplyLimit) -> Self {
        let page = match limit {
            ReplyLimit::WholeBody(_) => None,
            ReplyLimit::Page { after, bytes_max } => Some(Page::new(after, bytes_max.min(2 * body_bytes))),
        };
        Self { header, left_bytes: body_bytes, page }
    }

    /// Takes the complete fields at the start of `input`. Returns their length.
    pub(crate) fn take(&mut self, input: &[u8]) -> Result<usize, DecodeError> {
        let is_last = input.len() >= self.left_bytes;
        let input = &input[..input.len().min(self.left_bytes)];
        let mut taken = input.len();
        if let Some(page) = &mut self.page {
            match page.take(input) {
                // A field is cut, and its rest will come.
                (complete_bytes, Err(_)) if !is_last => taken = complete_bytes,
                (_, outcome) => outcome?,
            }
        }
        self.left_bytes -= taken;
        Ok(taken)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.left_bytes == 0
    }

    /// The header and the body that the caller gets.
    pub(crate) fn finish(self) -> (ReplyHeader, Vec<u8>) {
        match self.page {
            Some(page) => (self.header, page.into_body()),
            None => (ReplyHeader { err: ErrorCode::MARSHALLING_ERROR, ..self.header }, Vec::new()),
        }
    }
}

/// The names that sort between `after` and `before`. Whenever they exceed `bytes_max`, `before` is lowered.
#[derive(Debug)]
struct Page {
    after: Option<Vec<u8>>,
    before: Option<Vec<u8>>,
    bytes_max: usize,
    /// Room for the count, and then each name after its length, in no order.
    body: Vec<u8>,
    count: usize,
    /// The names that have not arrived. `None` until their count has.
    names_left: Option<usize>,
    stat: Option<Stat>,
}

impl Page {
    fn new(after: Option<Vec<u8>>, bytes_max: usize) -> Self {
        // Reserve all space at once, because each growth would copy the buffer.
        let mut body = Vec::with_capacity(bytes_max + bytes_max / 8);
        body.extend([0; INT_BYTES]);
        Self { after, before: None, bytes_max, body, count: 0, names_left: None, stat: None }
    }

    /// Decodes fields from `input`. Returns the length of the complete ones, and the error if the input ends
    /// or is malformed before the end of the stat.
    fn take(&mut self, input: &[u8]) -> (usize, Result<(), DecodeError>) {
        let mut decoder = Decoder::new(input);
        while self.stat.is_none() {
            let complete_bytes = decoder.offset();
            if let Err(error) = self.take_field(&mut decoder) {
                return (complete_bytes, Err(error));
            }
        }
        (decoder.offset(), Ok(()))
    }

    fn take_field(&mut self, decoder: &mut Decoder<'_>) -> Result<(), DecodeError> {
        match self.names_left {
            None => self.names_left = Some(decoder.i32("the number of children")?.max(0) as usize),
            Some(0) => self.stat = Some(Stat::decode(decoder)?),
            Some(names_left) => {
                self.add(decoder.buffer("the name of a child")?.unwrap_or_default());
                self.names_left = Some(names_left - 1);
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &[u8]) {
        let is_on_earlier_page = self.after.as_deref().is_some_and(|after| name <= after);
        let is_on_later_page = self.before.as_deref().is_some_and(|before| name >= before);
        if is_on_earlier_page || is_on_later_page {
            return;
        }
        jute::put_buffer(&mut self.body, Some(name));
        self.count += 1;
        // Sorting needs an offset for each name.
        while self.count > 1 && self.body.len() + self.count * size_of::<u32>() > self.bytes_max {
            self.drop_last_quarter();
        }
    }

    /// Removes the 25 % of the names that sort last, and lowers `before` to the first of them.
    fn drop_last_quarter(&mut self) {
        let mut starts = Vec::with_capacity(self.count);
        let mut start = INT_BYTES;
        for _ in 0..self.count {
            starts.push(start as u32);
            start += INT_BYTES + name_at(&self.body, start as u32).len();
        }
        let (_, first_dropped, _) =
            starts.select_nth_unstable_by_key(self.count * 3 / 4, |start| name_at(&self.body, *start));
        let before = name_at(&self.body, *first_dropped).to_vec();
        let (mut source, mut target) = (INT_BYTES, INT_BYTES);
        for _ in 0..std::mem::take(&mut self.count) {
            let name = name_at(&self.body, source as u32);
            let bytes = INT_BYTES + name.len();
            if name < &before[..] {
                self.body.copy_within(source..source + bytes, target);
                target += bytes;
                self.count += 1;
            }
            source += bytes;
        }
        self.body.truncate(target);
        self.before = Some(before);
    }

    fn into_body(mut self) -> Vec<u8> {
        self.body[..INT_BYTES].copy_from_slice(&(self.count as u32).to_be_bytes());
        self.stat.iter().for_each(|stat| stat.encode(&mut self.body));
        // One extra byte marks a page that more names follow.
        self.body.extend(self.before.map(|_| 1));
        self.body
    }
}

/// The name whose length is at `start`.
pub(crate) fn name_at(encoded: &[u8], start: u32) -> &[u8] {
    jute::leading_buffer(&encoded[start as usize..]).unwrap_or_default()
}
