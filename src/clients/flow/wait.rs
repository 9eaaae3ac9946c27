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
//! The doc comment of each reason is its row in docs/reference/metrics.md, with the operator's action after
//! "Fix:". `tests/project/docs/reasons.rs` generates the table.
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

    /// Its client has not read earlier replies. Fix: Check the client and its network.
    // Events do not count. Ends when the client has read some replies.
    UnreadReplies = "unread_replies", "its client to read earlier replies";
    /// It has 4,096 unanswered requests, or 2 MiB of them.
    // Ends when one is answered. With Keeper's 64-bit xids, a request counts until its reply is sent.
    OwnRequests = "own_requests", "answers to the many requests that its connection has outstanding";
    /// Its client exceeds `maxClientRequestsPerSecond`. Fix: Raise that key, or slow the client down.
    // Ends at the request's time in the client's schedule.
    RateLimit = "rate_limit", "its turn under maxClientRequestsPerSecond";
    /// Another thread verifies its Kerberos token. Fix: Check the CPU.
    Login = "login", "the verification of its Kerberos login";

    // The order of the session's requests.

    /// A write follows a read that waits itself, a very long list or count, or a `getEphemerals`.
    // Ends when that read is answered.
    EarlierRead = "earlier_read", "an earlier read of its session";
    /// A write follows reads with large replies.
    // Their estimated size exceeds the limit of the connection or the core. Ends when enough are answered.
    ReplyReserve = "reply_reserve", "room for the replies to earlier reads of its session";
    /// An [oversized request](docs/reference/limits.md#oversized-requests) waits for all earlier requests.
    // Such a request is handled while it arrives.
    EarlierRequests = "earlier_requests", "all earlier requests of its session, because it is oversized";
    /// A write of a reconnected client waits until its session's move is committed.
    /// Fix: Check the flush times.
    Resumption = "resumption", "the commit of its session's move to this server";

    // The core's view.

    /// Its client core is behind with committed writes or their events. Fix: Add cores.
    // Other clients may have seen those commits. Ends when the core has drained its lane.
    Commits = "commits", "this core to catch up with the committed writes";
    /// The events of a [large transaction](docs/reference/limits.md#long-transactions) come first.
    // Ends when the backlog is empty.
    Events = "events", "the watch events of a large transaction";

    // The load of all connections of the core.

    /// The pipeline has not taken its client core's earlier writes.
    /// Fix: Check the [stages of writes](docs/reference/metrics.md#stages-of-a-write).
    Lane = "lane", "the pipeline to take this core's earlier writes";
    /// Its client core has too many unanswered requests.
    /// Fix: Raise `globalOutstandingLimit`. Below 2 GiB, raise the memory limit too.
    // Ends when the core has fewer, or the connection has none.
    CoreRequests = "core_requests", "other requests, because globalOutstandingLimit was reached";
    /// Too many bytes of writes await their commit, or a
    /// [snapshot slows them](docs/reference/limits.md#slow-snapshots).
    /// Fix: Check the [stages of writes](docs/reference/metrics.md#stages-of-a-write).
    // Small requests are exempt. During such a snapshot, each connection may have 16 KiB.
    WriteBytes = "write_bytes", "the commit of other large writes";
    /// Other clients write too, so [fairness](docs/reference/limits.md#rate-limits-and-fairness) limits its
    /// writes in flight.
    /// Fix: Over a WAN, raise `globalOutstandingLimit`.
    // Ends when some of the core's writes are committed, or fewer than 16 requests are the connection's.
    FairShare = "fair_share", "its share of the writes in flight";

    // Memory.

    /// There is no [memory](docs/reference/limits.md#memory) for a large request. Fix: Raise `memoryLimit`.
    // Ends when other connections free some, or are closed.
    RequestMemory = "request_memory", "memory for a large request";
    /// There is no memory for a large reply. Fix: Raise `memoryLimit`.
    ReplyMemory = "reply_memory", "memory for a large reply";

    // The core's time.

    /// It has used up its share of its client core's time. Fix: If other clients are slow, add cores.
    TimeSlice = "time_slice", "other connections to have their turn";
    /// It has more stored requests than one turn handles.
    EarlyInput = "early_input", "the requests that its client sent before it";
    /// Long lists or counts have used up their time in this turn.
    /// Fix: Look for a [noisy session](docs/clients.md#find-a-noisy-session).
    // Ends after a turn for short requests.
    LongReads = "long_reads", "the long reads of this core";
    /// Its list or count takes several turns, and another is being built. Fix: Look for a noisy session.
    LongList = "long_list", "another long list or count of children";
}

impl Wait {
    /// Whether no packet, delivery or timer announces the end of this wait, so that the core must not sleep.
    pub(crate) const fn needs_only_later_turn(self) -> bool {
        matches!(self, Self::TimeSlice | Self::EarlyInput | Self::LongReads | Self::LongList)
    }
}
