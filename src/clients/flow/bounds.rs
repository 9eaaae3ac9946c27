//! The limits of bytes and time within a client core. They are functions, so that a simulator can shrink
//! them.
//!
//! In the server each is a constant. [`zkfast_config::limits`] has the reasons for the values that come from
//! there.

use zkfast_config::limits;
use zkfast_mutation::client_core::Limit;

macro_rules! bounds {
    ($($(#[$doc:meta])* $name:ident: $type:ty = $limit:ident($shipped:expr);)*) => {$(
        $(#[$doc])*
        #[inline(always)]
        pub(crate) fn $name() -> $type {
            Limit::$limit.of($shipped as usize) as $type
        }
    )*};
}

bounds! {
    /// Requests and replies of at least this length wait while memory is low.
    large_message_bytes: usize = LargeMessageBytes(limits::LARGE_MESSAGE_BYTES);
    /// Shorter segments of output are copied together for one send. A longer request or reply counts as long.
    half_send_bytes: usize = GatherBytes(send_bytes() / 2);
    /// The output that one connection is sent in a turn.
    send_bytes: usize = SendBytes(limits::SEND_BYTES_PER_TURN);
    /// The input that is read from a socket at a time.
    read_bytes: usize = ReadBytes(limits::READ_CHUNK_BYTES);
    /// The unread replies at which a connection's requests wait, while memory is free.
    unread_reply_bytes: usize = UnreadReplyBytes(limits::OUT_BUFFER_BYTES_PAUSE);
    /// The bytes of replies that one connection may have unread or reserved when a write passes its reads. A
    /// client that gets and deletes values of 100 kB then shares each log flush among 40 deletes.
    reserved_bytes: usize = ReservedBytes(4 << 20);
    /// The reserved replies of a whole core. One commit can make all of them due, and they take 3 to 20 ms.
    core_reserved_bytes: usize = CoreReservedBytes(8 << 20);
    /// The most input that is stored for one waiting connection. kazoo sends one request for each reply that
    /// it reads, so this covers 250 large gets followed by as many large sets.
    early_input_bytes: usize = EarlyInputBytes(256 << 20);
    /// The unanswered requests of one connection.
    connection_requests: usize = ConnectionRequests(limits::OUTSTANDING_PER_CONNECTION);
    /// The bytes of those requests.
    connection_request_bytes: usize = ConnectionRequestBytes(limits::OUTSTANDING_BYTES_PER_CONNECTION);
    /// The bytes of writes that wait for the pipeline while writes are slowed for a snapshot.
    braked_write_bytes: usize = CoreWriteBytesMin(256 << 10);
    /// The time for the requests of one connection, before the others have their turn.
    connection_ns: u64 = ConnectionNs(limits::TIME_PER_CONNECTION_NS);
    /// The time for the long reads of one turn.
    long_reads_ns: u64 = LongReadsNs(limits::LONG_READS_NS_PER_TURN);
    /// The time that one stage of a turn spends on all connections together.
    stage_ns: u64 = StageNs(10_000_000);
    /// The number of children from which a list is cached and shared.
    long_list_children: usize = LongListChildren(limits::LIST_KEPT_MIN);
    /// The children that are encoded or counted in one turn.
    list_piece_children: usize = ListPieceChildren(limits::LIST_PIECE_CHILDREN);
    /// The same in bytes, for long names.
    list_piece_bytes: usize = ListPieceBytes(limits::LIST_PIECE_BYTES);
    /// The descendants that are counted at once, about 0.1 ms of work.
    short_count_nodes: usize = ShortCountNodes(2048);
    /// The watches that are fired, listed or removed in one turn.
    watches_per_turn: usize = WatchesPerTurn(limits::WATCHES_PER_TURN);
}
