//! Limits that matter to several modules or to operators, each with its reason and the behaviour when it is reached.
//!
//! Every queue is bounded; the bound of a module's internal queue is defined in that module. Operators set
//! some limits in `zoo.cfg` (see [`crate::Config`]); their allowed ranges are defined here too. The byte
//! limits of the pipeline and the links are ceilings: under a memory limit they are smaller
//! ([`crate::MemoryBudget`]).

/// Client cores at most: watch masks are one bit per core in a `u64` (`tree/watch`).
pub const CLIENT_CORES_MAX: usize = 63;

/// One client core sits beside the pipeline core unless both share one thread.
pub const CORES_MIN: usize = 1;

/// Submissions that wait between one client core and the pipeline. 64 connections with 64 requests in flight each
/// fit twice; at 200 bytes a request that is below 2 MB a core. Full: the core stops reading the sockets that write.
pub const SUBMIT_LANE_SLOTS: usize = 8192;

/// Commit batches that wait between the pipeline and one client core. A slot is one shared pointer to a batch. Full:
/// the pipeline waits for that core before it commits more; a core that is a quarter full is woken at once.
pub const COMMIT_LANE_SLOTS: usize = 4096;

/// Small submissions that the pipeline takes from the lanes in one turn (a long one counts as several), so that no core starves the others, and so that the
/// first of a thousand requests are on their way to the disk while the last are still prepared
/// (docs/internals/design-decisions.md, "Pipeline").
pub const SUBMITS_PER_TURN: usize = 256;

/// Submissions after which a client core wakes the pipeline in the middle of its turn. With fewer the pipeline writes
/// batches that are not worth a flush; with more it sleeps while there is work.
pub const SUBMITS_PER_RING: usize = 128;

/// Applied transactions that go to the client cores as one batch, so that they answer the first while the last are still
/// applied.
pub const STEPS_PER_BATCH: usize = 64;

/// Requests whose znodes are fetched into the caches together, before the first of them is prepared or applied: about
/// as many cache misses as a core can have under way.
pub const PREFETCHED: usize = 32;

/// Requests of one connection that are in the server at once, answered or not. kazoo and the Java client pipeline
/// hundreds, Kafka's controller thousands. Full: its socket is not read until an answer leaves.
pub const OUTSTANDING_PER_CONNECTION: usize = 4096;

/// Bytes of one connection's requests that are in the server at once: what other clients' writes may have to wait for. The last
/// request may exceed it. Full: as above.
pub const OUTSTANDING_BYTES_PER_CONNECTION: usize = 2 << 20;

/// The most that each byte of a multi weighs against that limit: 32 bytes are enough to change a znode.
pub const MULTI_BYTE_COST: usize = 4;

/// Requests and replies from this length on wait while memory is low; shorter ones never do.
pub const LARGE_MESSAGE_BYTES: usize = 16 << 10;

/// Maximum authenticated identities per connection. Any password creates one, and all are sent with every write; applications use
/// only a few.
pub const IDENTITIES_MAX: usize = 256;

/// Bytes of their names together.
pub const IDENTITY_BYTES_MAX: usize = 256 * IDENTITIES_MAX;

/// Requests of all connections of one client core that are in the server at once, if `globalOutstandingLimit` does not
/// say otherwise: 256 connections with 64 in flight each. Full: only connections that wait for nothing are read.
pub const OUTSTANDING_PER_CORE: u32 = 16_384;

/// Bytes of writes of one client core that wait for the pipeline, or less under a memory limit. Full: large
/// requests stay in their sockets, and small ones are read only from connections that wait for little.
pub const OUTSTANDING_BYTES_PER_CORE: usize = 64 << 20;

/// Sessions in one submission of touches (row S5).
pub const TOUCHES_PER_SUBMISSION: usize = 1024;

/// Queued submissions of session touches per client core. Full: the rest is submitted as soon as there is space.
pub const TOUCH_LANE_SLOTS: usize = 64;

/// Connections that are sent only watch events in one turn of a client core. A send costs about 5 us, so an event with 10,000
/// watchers would delay all other sessions by 50 ms; this limit reduces that to 5 ms. The rest follows in later turns, between
/// which the notified clients read the new data.
pub const TOLD_PER_TURN: usize = 1024;

/// How often per tick a client core reports active sessions and checks for connections without a session. A delay of a quarter
/// tick is within the rounding of row S4.
pub const SWEEPS_PER_TICK: u32 = 4;

/// Milliseconds between two sweeps above which a client core assumes that it was suspended or starved, and closes no connection
/// for being idle during that time. Twice the longest sweep interval.
pub const SWEEP_LATE_MS: u64 = 1000;

/// Bytes of replies that one connection may leave unread before its requests wait. Events do not count. Reads
/// that a write of their session has passed are still answered.
pub const OUT_BUFFER_BYTES_PAUSE: usize = 1 << 20;

/// Bytes of output that all client cores keep for reuse at most, and the most that is allocated in advance for one list.
pub const OUTPUT_BYTES: usize = 384 << 20;

/// Bytes of a long output that one connection is sent in a turn, some 0.1 ms, and that its socket may hold unsent
/// (`TCP_NOTSENT_LOWAT`). The kernel would take 4 MiB for each client that does not read, and charge them to the cgroup.
pub const SEND_BYTES_PER_TURN: usize = 256 << 10;

/// Bytes of events and long outputs that a client core sends in one turn, to all connections together.
pub const BULK_BYTES_PER_TURN: usize = 32 * SEND_BYTES_PER_TURN;

/// Nanoseconds of long reads in one turn after which the next ones wait until a turn has served the other requests.
pub const LONG_READS_NS_PER_TURN: u64 = 5_000_000;

/// Watches that a client core lists, or removes for closed connections, in one turn: a few milliseconds.
pub const WATCHES_PER_TURN: usize = 16_384;

/// Bytes of the AdminServer's `watches` or `watches_by_path`, about four million watches. More: an error that says so.
pub const JSON_LISTING_BYTES_MAX: usize = 256 << 20;

/// Bytes of connections' buffers that a client core frees before it gives them back to the kernel. A
/// hundred clients that do not read may hold a hundred times as much, and leave at once.
pub const FREED_BYTES_KEPT: usize = 16 << 20;

/// Bytes of a multiRead request from ClickHouse, or less under a memory limit: its default block of 65,409 rows, with paths of 240
/// bytes. More: ClickHouse fails the query without sending the request.
pub const KEEPER_READ_REQUEST_BYTES: usize = 16 << 20;

/// Bytes read from one socket at a time while many connections are held back, each of which keeps what was read last. A record
/// of TLS must fit.
pub const READ_CHUNK_BYTES_SMALL: usize = 20 << 10;

/// Bytes read from one socket at a time: a full frame of the usual sizes, and 512 connections stay within 32 MiB.
pub const READ_CHUNK_BYTES: usize = 64 << 10;

/// `jute.maxbuffer` unless set: largest request packet in bytes (row R1, 0xfffff in Java). Larger: the connection is
/// closed with a log line that names session, path and size.
pub const FRAME_BYTES_DEFAULT: u32 = 0xf_ffff;

/// Small values of `jute.maxbuffer` are honoured, as in Apache: below 45 no handshake with a password fits, and no client can
/// connect. Negative values are raised to this minimum, with the same effect.
pub(crate) const FRAME_BYTES_MIN: u32 = 0;

/// Above this one request would hold more memory than a whole log segment of the default size.
pub(crate) const FRAME_BYTES_MAX: u32 = 64 << 20;

/// Bytes of one flush, so that a burst does not make the first request of the next batch wait for a huge write.
pub const FLUSH_BYTES_MAX: usize = 1 << 20;

/// `preAllocSize` at most, in KiB: 4 GiB of preparation is already a minute of writing on a slow disk.
pub(crate) const PREALLOC_KIB_MAX: i64 = 4 << 20;

/// `commitLogCount` at most: each entry keeps its transaction in memory.
pub(crate) const COMMIT_LOG_COUNT_MAX: i64 = 10_000_000;

/// `tickTime` at most, in milliseconds: 20 ticks must fit a session timeout of 32 bits.
pub(crate) const TICK_MS_MAX: u32 = 100_000_000;

/// Bytes of a whole answer to a four-letter word. `cons` and `wchp` of a large server can be long; beyond this the
/// text ends with a line that says so.
pub const FOUR_LETTER_BYTES_MAX: usize = 64 << 20;

/// Log lines that wait for standard error. Full: lines are dropped and counted, no core waits.
pub const LOG_LINES: usize = 4096;

/// Lines queued for the audit log, if enabled. At 200,000 writes a second this covers a disk stall of 0.33 s. Full: the producing
/// thread blocks (`runtime/audit`).
pub const AUDIT_LINES: usize = 65_536;

/// Maximum milliseconds that a write of a disconnected client can stay in flight: by then it was applied, or dropped in a role
/// change.
pub const AUDITED_MS_MAX: u64 = 600_000;

/// Connections accepted before checking again how many the client cores have taken.
pub const ACCEPTS_PER_TURN: usize = 64;

/// New connections that wait for one client core. What comes on top waits in the kernel's queue.
pub const INBOX_SLOTS: usize = 1024;

/// New connections that a client core takes in one turn, so that a connect storm does not delay established sessions.
pub const GREETINGS_PER_TURN: usize = 64;

/// The same where the core accepts them itself. Those that were closed while they waited count against `maxClientCnxns` for two
/// turns, and must not use up its default of 60.
pub const OWN_ACCEPTS_PER_TURN: usize = 16;

/// Sessions and ephemeral nodes that expire in one turn (row S4 expires whole buckets): 10,000 simultaneous expiries must not
/// delay the writes of live sessions. A session with more ephemerals still expires in one turn, since it is one transaction.
pub const EXPIRIES_PER_TURN: usize = 256;

/// File descriptors kept free of client connections, for log, snapshots, peers and metrics (row R6). A connection for
/// which none is left besides these is refused as one above `maxCnxns` is.
pub const FILES_RESERVED: u64 = 128;

/// Nanoseconds that the reads of one connection may take before the others have their turn. A thousand short reads take
/// half of it; only counts of very many descendants and multiReads take much longer, one of them at a time.
pub const TIME_PER_CONNECTION_NS: u64 = 1_000_000;

/// Minimum number of children for which a client core caches the encoded list. Shorter lists are as fast to build as to copy
/// (docs/internals/design-decisions.md, "Lists, counts and watches").
pub const LIST_KEPT_MIN: usize = 1_000;
/// Children that a client core encodes in one turn, a millisecond or two. A longer list is made in pieces.
pub const LIST_PIECE_CHILDREN: usize = 16_384;
/// The same in bytes, for long names.
pub const LIST_PIECE_BYTES: usize = 1 << 20;
/// Lists that one client core keeps. Full: the oldest one goes.
pub const LISTS_MAX: usize = 32;
/// Bytes of the lists that one client core keeps: those of 500,000 children with names of 28 bytes. Full: as above, and
/// a longer list is not kept.
pub const LISTS_BYTES_MAX: usize = 16 << 20;

/// File descriptors of a client core itself, kept free as well: its listener, epoll instance and bell, and one to spare.
pub const FILES_PER_CORE: u64 = 4;

/// `RLIMIT_MEMLOCK` in bytes below which creating the log's io_uring may fail, on kernels that charge rings to that limit.
pub const MEMLOCK_BYTES_MIN: u64 = 512 << 10;

/// Transactions proposed and not yet applied. Sixty-four turns of the pipeline: far more than one flush can hold, and at
/// 200 bytes each some 3 MB. Full: the lanes are not drained until a flush has ended.
pub const PENDING_TRANSACTIONS: usize = 64 * SUBMITS_PER_TURN;

/// Bytes of the newest transactions that a member of an ensemble keeps in memory: what a learner that was away for a
/// moment is sent, and what is not applied yet. 150,000 transactions of 200 bytes.
pub(crate) const RECENT_RECORD_BYTES: usize = 32 << 20;

/// Bytes of transactions that a learner buffers while its disk is stalled. Full: it stops reading from its leader, and is
/// disconnected within syncLimit.
pub(crate) const UNWRITTEN_BYTES: usize = 64 << 20;

/// Bytes of log before the newest snapshot that a member reads at startup, so that it can send other servers history older than
/// that snapshot. Reading them takes about 0.25 s.
pub const TOLD_LOG_BYTES: u64 = 256 << 20;

/// Requests of a learner's clients that are on their way to the leader. Full: the lanes are not drained until some of
/// them are answered.
pub const FORWARDED_REQUESTS: usize = 65_536;

/// Their bytes, and those of the transactions that a leader has proposed and not applied. Full: as above.
pub(crate) const FORWARDED_BYTES: usize = 8 << 20;

/// Bytes of the requests of all learners that a leader has not ordered yet. Full: long ones are refused with THROTTLEDOP, and at twice as much the link is closed.
pub(crate) const LEARNERS_REQUEST_BYTES: usize = 512 << 20;

/// Connections that the kernel may hold before they are accepted. Java's 50 loses connections in a reconnect storm; the
/// kernel caps this at `net.core.somaxconn`.
pub const LISTEN_BACKLOG: i32 = 4096;

/// Socket readiness events that a client core handles in one turn. The rest stays queued in the kernel, in order, so replies to
/// the first sockets do not wait for the requests of the last.
pub const EVENTS_PER_TURN: usize = 256;

/// The same limit while more watchers await an event than one turn notifies. Most requests then come from clients that were just
/// notified, and each delays the last watcher by a receive and a send.
pub const EVENTS_WHILE_TELLING: usize = 128;

/// Learner connections of one server: as many as `zab` leads at once. More: closed as they come.
pub const QUORUM_LINKS_MAX: usize = 1024;

/// Servers with which this one has election connections, observers without a number included. More: not answered.
pub const ELECTION_PEERS_MAX: usize = 1024;

/// Incoming election connections that have not identified themselves yet. More: the oldest is closed.
pub const ELECTION_CALLERS_MAX: usize = 64;

/// Connections of other servers accepted in one turn.
pub const LINK_ACCEPTS_PER_TURN: usize = 64;

/// Connections of other servers that the kernel holds before they are accepted: a whole ensemble that comes at once.
pub const LINK_BACKLOG: i32 = 1024;

/// Bytes read from one socket of another server in one turn: a thousand proposals of the usual size, and 10,000 ACKs.
pub const LINK_READ_BYTES: usize = 256 << 10;

/// Bytes of memory that a learner connection with nothing to send keeps.
pub const LINK_IDLE_BYTES: usize = 16 << 10;

/// Bytes of data of one packet between servers, if `jute.maxbuffer` does not allow more: a PING's answer has 12 for each
/// session that was heard of, and a million of them must fit.
pub const LINK_PACKET_BYTES: usize = 16 << 20;

/// Bytes of packets that have begun and are not whole yet, of all learners together, or 16 times `jute.maxbuffer` where
/// that is more: eight learners with the longest packet each. Full: the link with most of them is closed. A learner that is
/// not served yet has 8 KiB of it at most.
pub const LINKS_KEPT_BYTES: usize = 128 << 20;

/// Bytes that may wait for one learner besides what is read from files for it: a second of full network at 1 Gbit/s.
/// Records are shared, so they count once in memory however many learners are behind. Full: the link is closed, and the
/// learner comes back for what it missed.
pub const LINK_QUEUE_BYTES: usize = 128 << 20;

/// Bytes per read when a thread streams files to a learner.
pub const STREAM_PIECE_BYTES: usize = 256 << 10;

/// The chunk size for transaction history: roughly 0.1 ms of work for a learner.
pub const HISTORY_PIECE_BYTES: usize = 16 << 10;

/// Bytes of history that a learner is sent in a second while clients write: 1,000,000 transactions of 100 bytes take
/// less than four seconds. docs/internals/design-decisions.md, "Learners that catch up".
pub const HISTORY_BYTES_PER_SECOND: u64 = 72 << 20;

/// Such pieces that wait in memory for one learner. Full: its thread waits.
pub const STREAM_PIECES: usize = 2;

/// Servers for which a leader keeps queue and acknowledgement metrics, 8 KiB each; further servers get none. Any number of
/// servers may connect to the quorum port.
pub const LEARNERS_TIMED: usize = 64;

/// Lookups of names that may hang at once, each on a thread of its own. More: the dial fails and is tried again.
pub const LOOKUPS_MAX: usize = 64;

/// Addresses that are tried in one dial.
pub const DIAL_ADDRESSES_MAX: usize = 32;

const _: () = assert!(FRAME_BYTES_MIN < FRAME_BYTES_DEFAULT && FRAME_BYTES_DEFAULT < FRAME_BYTES_MAX);
const _: () = assert!(SUBMITS_PER_TURN <= SUBMIT_LANE_SLOTS);
const _: () = assert!(SUBMIT_LANE_SLOTS.is_power_of_two() && COMMIT_LANE_SLOTS.is_power_of_two());
const _: () = assert!(TICK_MS_MAX < u32::MAX / 20);
