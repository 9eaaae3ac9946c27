//! Every reason for which a client core makes a connection wait.
//!
//! A waiting connection starts no further request. The request that waits is either the oldest in its queue,
//! or the next in its input. Its submitted writes still complete, and its events and earlier replies are
//! still sent. Each reason has a name in the metric `client_waits`, and a text for the slow-request log.
//!
//! The socket of a waiting connection is read only while it is full for sending. Such *early input* stops at
//! a cap (`gate::may_receive`), until the client reads. A client that never does is disconnected at its
//! timeout.
//!
//! The work itself also takes time, which is not listed:
//!
//! - The pipeline answers handshakes, writes, syncs and getEphemerals, and later requests stay in the queue.
//! - A very long list is built over several turns, and a four-letter command collects the rows of all cores.
//! - A busy core leaves some sockets to its next turn (`net/turn/`), or delays a reply by 2 ms
//!   (`net/linger.rs`).
//!
//! ARCHITECTURE.md defines the terms lane, view, backlog and pass.

macro_rules! waits {
    ($($(#[$doc:meta])* $variant:ident = $name:literal, $text:literal;)*) => {
        /// Why a connection waits.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Wait {
            $($(#[$doc])* $variant,)*
        }

        impl Wait {
            /// The names in the metric `client_waits`, in the order of the variants.
            pub(crate) const NAMES: &[&str] = &[$($name),*];

            /// Completes the sentence "it waited for ...".
            pub(crate) const fn text(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }
    };
}

waits! {
    // The client is slow, or has sent much.

    /// The connection has too many unread replies. Events do not count. Ends when the client has read some.
    UnreadReplies = "unread_replies", "its client to read earlier replies";
    /// The connection has 4,096 unanswered requests, or 2 MiB of them. Ends when one is answered. With
    /// Keeper's 64-bit xids, a request counts until its reply is sent.
    OwnRequests = "own_requests", "answers to the many requests that its connection has outstanding";
    /// The client exceeds `maxClientRequestsPerSecond`. Ends at the request's time in the client's schedule.
    RateLimit = "rate_limit", "its turn under maxClientRequestsPerSecond";
    /// Another thread verifies the connection's Kerberos token. Ends with the result.
    Login = "login", "the verification of its Kerberos login";

    // The order of the session's requests.

    /// A write follows a read that it cannot pass: one that waits itself, that takes several turns, or a
    /// getEphemerals. Ends when that read is answered.
    EarlierRead = "earlier_read", "an earlier read of its session";
    /// A write follows reads whose estimated replies cannot be reserved, within the limit of the connection
    /// or of the core. Ends when enough reads are answered.
    ReplyReserve = "reply_reserve", "room for the replies to earlier reads of its session";
    /// A request above `jute.maxbuffer` is handled while it arrives. Ends when all earlier requests are
    /// answered.
    EarlierRequests = "earlier_requests", "all earlier requests of its session, because it is oversized";
    /// A write follows the handshake of a resumed session. Ends when the session's move is committed.
    Resumption = "resumption", "the commit of its session's move to this server";

    // The core's view.

    /// The core has not handled all commits that other clients may have seen, or is between the events of
    /// one. Ends when it has drained its lane.
    Commits = "commits", "this core to catch up with the committed writes";
    /// The core owes the connection events of a large transaction. Ends when the backlog is empty.
    Events = "events", "the watch events of a large transaction";

    // The load of all connections of the core.

    /// The lane to the pipeline is full. Ends when the pipeline has taken submissions.
    Lane = "lane", "the pipeline to take this core's earlier writes";
    /// The core has `globalOutstandingLimit` unanswered requests. Ends when it has fewer, or the connection
    /// has none.
    CoreRequests = "core_requests", "other requests, because globalOutstandingLimit was reached";
    /// Too many bytes of writes await their commit. Small requests are exempt. While writes are slowed for a
    /// snapshot, the limit is also 16 KiB for each connection. Ends when some are committed.
    WriteBytes = "write_bytes", "the commit of other large writes";
    /// Several clients write, and the core has its limit of writes in flight. Ends when some are committed,
    /// or fewer than 16 requests are the connection's.
    FairShare = "fair_share", "its share of the writes in flight";

    // Memory.

    /// There is no memory for the rest of a large request. Ends when other connections free some, or are
    /// closed.
    RequestMemory = "request_memory", "memory for a large request";
    /// There is no memory for a large reply. Ends in the same way.
    ReplyMemory = "reply_memory", "memory for a large reply";

    // The core's time.

    /// The connection has used up its time slice. Ends when the other connections have had theirs.
    TimeSlice = "time_slice", "other connections to have their turn";
    /// The connection has more early input than one turn handles. Ends in the next turn.
    EarlyInput = "early_input", "the requests that its client sent before it";
    /// Long reads have used up their time in this turn. Ends after a turn for short requests.
    LongReads = "long_reads", "the long reads of this core";
    /// The read takes several turns, and another such list or count is being built. Ends when that is
    /// complete.
    LongList = "long_list", "another long list or count of children";
}

impl Wait {
    /// Whether no packet, delivery or timer announces the end of this wait, so that the core must not sleep.
    pub(crate) const fn ends_by_turns(self) -> bool {
        matches!(self, Self::TimeSlice | Self::EarlyInput | Self::LongReads | Self::LongList)
    }
}
