//! Sends the output of the connections that use one of ClickHouse Keeper's framings.

use super::ReplyWriter;
use crate::clients::connection::{Connection, Phase};

/// The next bytes to send, and the phase, which shows whether to close the socket after them.
#[inline(never)]
pub(crate) fn output<'a>(
    replies: &mut ReplyWriter,
    connection: &'a mut Connection,
) -> Option<(&'a [u8], Phase)> {
    let mut translator = connection.translator.take()?;
    translator.encode_replies(replies.next_to_send(connection));
    let phase = match connection.phase() {
        Phase::Finishing if translator.replies.plain_bytes < connection.output.len() => Phase::Serving,
        phase => phase,
    };
    Some((connection.translator.insert(translator).replies.unsent(), phase))
}

/// Records that `count` bytes of [`output`] were sent. Returns how many bytes of the connection's plain
/// output can be dropped.
#[inline(never)]
pub(crate) fn sent(replies: &mut ReplyWriter, connection: &mut Connection, count: usize) -> usize {
    let plain_bytes =
        connection.translator.as_mut().map_or(count, |translator| translator.replies.sent(count));
    // The socket may have room for the next piece.
    if (1..connection.output.len()).contains(&plain_bytes) {
        replies.mark_dirty_lazily(connection);
    }
    plain_bytes
}
