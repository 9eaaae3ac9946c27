//! HTTP responses, and their bodies: complete in memory, or streamed in pieces.

use crate::reply::refusal;
use http_body_util::Full;
use hyper::{
    Response, StatusCode,
    body::{Body, Bytes, Frame, SizeHint},
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue},
};
use serde::Serialize;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{sync::mpsc::Receiver, task::spawn_blocking};

/// The longest piece of a body that waits for its socket.
const PIECE_BYTES: usize = 64 << 10;

/// Reads a long body on the blocking threads, in constant memory. No thread waits for the client.
///
/// All reads use one buffer, and the pieces are copied from it on the thread that frees them. The allocator is slow to reuse a large
/// buffer that another thread has freed.
pub(crate) struct BodyReader<F> {
    /// Fills an empty buffer, and leaves it empty at the end.
    source: Option<F>,
    buffer: Vec<u8>,
    sent_bytes: usize,
}

impl<F: FnMut(&mut Vec<u8>) -> io::Result<()> + Send + 'static> BodyReader<F> {
    pub(crate) const fn new(source: F) -> Self {
        Self { source: Some(source), buffer: Vec::new(), sent_bytes: 0 }
    }

    /// The next piece. `None` after the end or an error.
    pub(crate) async fn next(&mut self) -> Option<io::Result<Frame<Bytes>>> {
        if self.sent_bytes == self.buffer.len() {
            let (mut source, mut buffer) = (self.source.take()?, std::mem::take(&mut self.buffer));
            self.sent_bytes = 0;
            buffer.clear();
            let read = move || {
                // A long body keeps the blocking threads alive, with the memory of their earlier tasks.
                crate::runtime::memory::give_back_if_requested();
                source(&mut buffer).map(|()| (source, buffer))
            };
            match spawn_blocking(read).await {
                Ok(Ok((_, buffer))) if buffer.is_empty() => return None,
                Ok(Ok((source, buffer))) => (self.source, self.buffer) = (Some(source), buffer),
                Ok(Err(error)) => return Some(Err(error)),
                Err(error) => return Some(Err(error.into())),
            }
        }
        let piece = &self.buffer[self.sent_bytes..self.buffer.len().min(self.sent_bytes + PIECE_BYTES)];
        self.sent_bytes += piece.len();
        Some(Ok(Frame::data(Bytes::copy_from_slice(piece))))
    }
}

/// A body that holds `permit` until it is sent, so that clients that do not read cannot pile up such bodies.
pub(crate) fn body_holding<P: Send + 'static>(bytes: Vec<u8>, permit: P) -> Content {
    struct Held<P> {
        bytes: Vec<u8>,
        _permit: P,
    }
    impl<P> AsRef<[u8]> for Held<P> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Content::Whole(Full::new(Bytes::from_owner(Held { bytes, _permit: permit })))
}

/// An HTTP response.
pub type Answer = Response<Content>;

/// A handler's response to a request that it has carried out, or to one that it has refused.
pub(crate) type HandlerResult = Result<Answer, Box<Answer>>;

/// The status code and the message of a failed request.
pub(crate) struct HttpError(pub(crate) StatusCode, pub(crate) String);

impl<M: Into<String>> From<(StatusCode, M)> for HttpError {
    fn from((status, message): (StatusCode, M)) -> Self {
        Self(status, message.into())
    }
}

/// The body of a response.
pub enum Content {
    /// A body that is complete in memory.
    Whole(Full<Bytes>),
    /// A body that is sent while it is read. An error closes the connection. Trailers may end a body of
    /// unknown length.
    Streamed { frames: Receiver<io::Result<Frame<Bytes>>>, unsent_bytes: Option<u64> },
}

impl Body for Content {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match &mut *self {
            Self::Whole(whole) => Pin::new(whole).poll_frame(cx).map_err(|never| match never {}),
            Self::Streamed { frames, unsent_bytes } => frames.poll_recv(cx).map_ok(|frame| {
                let length = frame.data_ref().map_or(0, Bytes::len);
                *unsent_bytes = unsent_bytes.map(|bytes| bytes.saturating_sub(length as u64));
                frame
            }),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(whole) => whole.is_end_stream(),
            Self::Streamed { unsent_bytes, .. } => *unsent_bytes == Some(0),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(whole) => whole.size_hint(),
            Self::Streamed { unsent_bytes, .. } => unsent_bytes.map_or_default(SizeHint::with_exact),
        }
    }
}

/// Builds every response. No cache may store a response, because it has users' data, or is valid only for
/// this caller at this moment. Browsers would otherwise keep a 410 for ever, whatever login the next request
/// has.
fn answer(status: StatusCode, kind: &'static str, content: Content) -> Answer {
    let mut answer = Response::new(content);
    *answer.status_mut() = status;
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

/// A response with a text of the content type `kind`.
pub fn text(status: StatusCode, kind: &'static str, body: String) -> Answer {
    answer(status, kind, Content::Whole(Full::from(body)))
}

pub(crate) fn plain_text(status: StatusCode, body: &str) -> Answer {
    text(status, "text/plain", body.to_owned())
}

/// JSON as Apache writes it: indented, and with a final newline.
pub(crate) fn json_bytes(reply: &impl Serialize) -> Vec<u8> {
    let mut bytes = serde_json::to_vec_pretty(reply).expect("all keys are strings");
    bytes.push(b'\n');
    bytes
}

pub(crate) fn json(status: StatusCode, reply: &impl Serialize) -> Answer {
    answer(status, "application/json", Content::Whole(Full::new(json_bytes(reply).into())))
}

/// The JSON response of a `command` that has failed.
pub(crate) fn json_error(command: &str, error: impl Into<HttpError>) -> Answer {
    let HttpError(status, message) = error.into();
    json(status, &refusal(command, message))
}

/// A successful response whose body is JSON text.
pub(crate) fn json_content(content: Content) -> Answer {
    answer(StatusCode::OK, "application/json", content)
}

/// A successful response whose body is a binary download.
pub fn stream(content: Content) -> Answer {
    answer(StatusCode::OK, "application/octet-stream", content)
}
