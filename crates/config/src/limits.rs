//! The limits that matter to several modules or to operators, each with its reason. "When full" describes
//! what happens at the limit.
//!
//! Every queue is bounded. The bound of a module's internal queue is defined in that module. The allowed
//! ranges of some keys of `zoo.cfg` are defined here too. The byte limits of the pipeline and the links are
//! ceilings: under a memory limit they are smaller ([`crate::MemoryBudget`]).

/// The most client cores. A watch mask is a `u64` with one bit for each core (`tree/watch`).
pub const CLIENT_CORES_MAX: usize = 63;

/// The fewest cores. With 1, the pipeline and the only client core share a thread.
pub const CORES_MIN: usize = 1;

/// The submissions in the lane from one client core to the pipeline: twice 64 connections with 64 requests in
/// flight each. At 200 bytes a request, that is below 2 MB. When full, the core stops reading the sockets
/// that send writes.
pub const SUBMIT_LANE_SLOTS: usize = 8192;

/// The commit batches in the lane from the pipeline to one client core, each a shared pointer. A core is
/// woken at once when its lane is 25 % full. When full, the pipeline waits for that core before it commits
/// more.
pub const COMMIT_LANE_SLOTS: usize = 4096;

/// The small submissions that the pipeline takes from the lanes in one turn. A large one counts as several.
/// With this limit no core starves the others, and the first of 1,000 requests are being logged while the
/// last are still prepared (docs/internals/design-decisions.md, "Pipeline").
pub const SUBMITS_PER_TURN: usize = 256;

/// A client core wakes the pipeline in the middle of a turn after this many submissions. With fewer, the
/// pipeline flushes batches that are too small. With more, it sleeps while there is work.
pub const SUBMITS_PER_RING: usize = 128;

/// The applied transactions in one batch for the client cores. The cores answer one batch while the pipeline
/// applies the next.
pub const STEPS_PER_BATCH: usize = 64;

/// The requests whose znodes are prefetched together, before the first is prepared or applied. A CPU can have
/// about this many cache misses in flight.
pub const PREFETCHED: usize = 32;

/// The outstanding requests of one connection, including those whose reply is not yet sent. kazoo and the
/// Java client pipeline hundreds, and Kafka's controller thousands. When full, the socket is not read until a
/// reply is sent.
pub const OUTSTANDING_PER_CONNECTION: usize = 4096;

/// The bytes of one connection's outstanding requests, which other clients' writes may have to wait for. The
/// last request may exceed the limit. When full, the socket is not read until a reply is sent.
pub const OUTSTANDING_BYTES_PER_CONNECTION: usize = 2 << 20;

/// A multi counts against that limit with up to this multiple of its size, because 32 bytes of a multi can
/// change a znode.
pub const MULTI_BYTE_COST: usize = 4;

/// Requests and replies of at least this size wait while memory is low. Smaller ones never wait.
pub const LARGE_MESSAGE_BYTES: usize = 16 << 10;

/// Maximum authenticated identities per connection. Any password creates one, and all are sent with every write; applications use
/// only a few.
pub const IDENTITIES_MAX: usize = 256;

/// The total bytes of one connection's identities.
pub const IDENTITY_BYTES_MAX: usize = 256 * IDENTITIES_MAX;

/// The default of `globalOutstandingLimit`, the outstanding requests of one client core: 256 connections with
/// 64 each. When full, only connections without an outstanding request are read.
pub const OUTSTANDING_PER_CORE: u32 = 16_384;

/// The bytes of one client core's writes that wait for the pipeline; less under a memory limit. When full,
/// large requests stay in their sockets, and small ones are read only from connections with few outstanding
/// bytes.
pub const OUTSTANDING_BYTES_PER_CORE: usize = 64 << 20;

/// Sessions in one submission of touches (row S5).
pub const TOUCHES_PER_SUBMISSION: usize = 1024;

/// The queued submissions of session touches for each client core. When full, the rest is submitted as soon
/// as there is space.
pub const TOUCH_LANE_SLOTS: usize = 64;

/// The connections that are sent only watch events in one turn of a client core. A send costs about 5 us, so
/// an event with 10,000 watchers would delay all other sessions by 50 ms. This limit reduces that to 5 ms.
/// The other watchers follow in later turns, between which the notified clients read the new data.
pub const NOTIFIED_PER_TURN: usize = 1024;

/// The sweeps in each tick. In a **sweep**, a client core reports its active sessions and checks for
/// connections without a session. A delay of a quarter tick is within the rounding of row S4.
pub const SWEEPS_PER_TICK: u32 = 4;

/// If two sweeps are further apart than this, a client core assumes that it was suspended or starved. It then
/// closes no connection for being idle during that time. This is twice the longest sweep interval.
pub const SWEEP_LATE_MS: u64 = 1000;

/// The bytes of replies that one connection may leave unread before its requests wait. Events do not count.
/// Reads that a later write of their session has overtaken are still answered.
pub const OUT_BUFFER_BYTES_PAUSE: usize = 1 << 20;

/// The most bytes of output buffers that all client cores keep for reuse. It also bounds what is allocated in
/// advance for one list of children.
pub const OUTPUT_BYTES: usize = 384 << 20;

/// The bytes of a long output that one connection is sent in a turn (about 0.1 ms), and that its socket may
/// hold unsent (`TCP_NOTSENT_LOWAT`). Otherwise the kernel would buffer 4 MiB for each client that does not
/// read, and charge that to the cgroup.
pub const SEND_BYTES_PER_TURN: usize = 256 << 10;

/// Bytes of events and long outputs that a client core sends in one turn, to all connections together.
pub const BULK_BYTES_PER_TURN: usize = 32 * SEND_BYTES_PER_TURN;

/// After this many nanoseconds of long reads in one turn, further long reads wait until a turn has served the
/// other requests.
pub const LONG_READS_NS_PER_TURN: u64 = 5_000_000;

/// Watches that a client core lists, or removes for closed connections, in one turn: a few milliseconds.
pub const WATCHES_PER_TURN: usize = 16_384;

/// The bytes of the AdminServer's reply to `watches` or `watches_by_path`, about 4 million watches. A longer
/// reply is replaced by an error.
pub const JSON_LISTING_BYTES_MAX: usize = 256 << 20;

/// A client core returns memory to the kernel after it has freed this many bytes of connection buffers. 100
/// clients that do not read may hold 100 times as much, and disconnect together.
pub const FREED_BYTES_KEPT: usize = 16 << 20;

/// The bytes of a multiRead request from ClickHouse; less under a memory limit. It fits ClickHouse's default
/// block of 65,409 rows with paths of 240 bytes. ClickHouse fails a query with a larger request, without
/// sending it.
pub const KEEPER_READ_REQUEST_BYTES: usize = 16 << 20;

/// The bytes of one read from a socket while many connections are waiting, because each of them keeps its
/// last read in memory. A TLS record must fit.
pub const READ_CHUNK_BYTES_SMALL: usize = 20 << 10;

/// Bytes read from one socket at a time: a full frame of the usual sizes, and 512 connections stay within 32 MiB.
pub const READ_CHUNK_BYTES: usize = 64 << 10;

/// The default of `jute.maxbuffer`, the largest request packet in bytes (row R1, 0xfffff in Java). A larger
/// request closes the connection, with a log line that names session, path and size.
pub const FRAME_BYTES_DEFAULT: u32 = 0xf_ffff;

/// Small values of `jute.maxbuffer` are honoured, as in Apache: below 45 no handshake with a password fits, and no client can
/// connect. Negative values are raised to this minimum, with the same effect.
pub(crate) const FRAME_BYTES_MIN: u32 = 0;

/// The largest `jute.maxbuffer`. Above it, one request would hold more memory than a whole log file of the
/// default size.
pub(crate) const FRAME_BYTES_MAX: u32 = 64 << 20;

/// Bytes of one flush, so that a burst does not make the first request of the next batch wait for a huge write.
pub const FLUSH_BYTES_MAX: usize = 1 << 20;

/// `preAllocSize` at most, in KiB: 4 GiB of preparation is already a minute of writing on a slow disk.
pub(crate) const PREALLOC_KIB_MAX: i64 = 4 << 20;

/// `commitLogCount` at most: each entry keeps its transaction in memory.
pub(crate) const COMMIT_LOG_COUNT_MAX: i64 = 10_000_000;

/// `tickTime` at most, in milliseconds: 20 ticks must fit a session timeout of 32 bits.
pub(crate) const TICK_MS_MAX: u32 = 100_000_000;

/// The bytes of a reply to a four-letter command. `cons` and `wchp` of a large server can be longer, and are
/// then truncated with a line that reports it.
pub const FOUR_LETTER_BYTES_MAX: usize = 64 << 20;

/// The log lines queued for standard error. When full, lines are dropped and counted, so no core waits.
pub const LOG_LINES: usize = 4096;

/// The lines queued for the audit log. At 200,000 writes a second, this covers a disk stall of 0.33 s. When
/// full, the producing thread blocks (`runtime/audit`).
pub const AUDIT_LINES: usize = 65_536;

/// How long the audit log waits for the outcome of a disconnected client's write. By then the write was
/// applied, or dropped in a role change.
pub const AUDITED_MS_MAX: u64 = 600_000;

/// Connections accepted before checking again how many the client cores have taken.
pub const ACCEPTS_PER_TURN: usize = 64;

/// The new connections queued for one client core. When full, further ones wait in the kernel's accept queue.
pub const INBOX_SLOTS: usize = 1024;

/// New connections that a client core takes in one turn, so that a connect storm does not delay established sessions.
pub const NEW_CONNECTIONS_PER_TURN: usize = 64;

/// The new connections in one turn of a client core that accepts them itself. Connections that were closed
/// while queued count against `maxClientCnxns` for two turns, and must not use up its default of 60.
pub const OWN_ACCEPTS_PER_TURN: usize = 16;

/// Sessions and ephemeral nodes that expire in one turn (row S4 expires whole buckets): 10,000 simultaneous expiries must not
/// delay the writes of live sessions. A session with more ephemerals still expires in one turn, since it is one transaction.
pub const EXPIRIES_PER_TURN: usize = 256;

/// The file descriptors reserved for the log, snapshots, peers and metrics (row R6). A connection that would
/// need one of them is refused like one above `maxCnxns`.
pub const FILES_RESERVED: u64 = 128;

/// The nanoseconds that one connection's reads may take before other connections are served. 1,000 short
/// reads take half of that. Only a multiRead or a count of very many descendants takes much longer, and those
/// run one at a time.
pub const TIME_PER_CONNECTION_NS: u64 = 1_000_000;

/// Minimum number of children for which a client core caches the encoded list. Shorter lists are as fast to build as to copy
/// (docs/internals/design-decisions.md, "Lists, counts and watches").
pub const LIST_KEPT_MIN: usize = 1_000;
/// Children that a client core encodes in one turn, a millisecond or two. A longer list is made in pieces.
pub const LIST_PIECE_CHILDREN: usize = 16_384;
/// The bytes of such a piece, which bound it if the names are long.
pub const LIST_PIECE_BYTES: usize = 1 << 20;
/// The lists that one client core caches. When full, the oldest is evicted.
pub const LISTS_MAX: usize = 32;
/// The bytes of the lists that one client core caches: 500,000 children with names of 28 bytes. When full,
/// the oldest is evicted. A longer list is not cached.
pub const LISTS_BYTES_MAX: usize = 16 << 20;

/// The further file descriptors reserved for each client core: its listener, epoll instance and eventfd, and
/// a spare one.
pub const FILES_PER_CORE: u64 = 4;

/// `RLIMIT_MEMLOCK` in bytes below which creating the log's io_uring may fail, on kernels that charge rings to that limit.
pub const MEMLOCK_BYTES_MIN: u64 = 512 << 10;

/// The transactions that are proposed and not yet applied: 64 turns of the pipeline. That is far more than
/// one flush holds, and about 3 MB at 200 bytes each. When full, the lanes are not drained until a flush has
/// ended.
pub const PENDING_TRANSACTIONS: usize = 64 * SUBMITS_PER_TURN;

/// The bytes of the newest transactions that a member keeps in memory: 150,000 of 200 bytes. They include the
/// unapplied ones, and are sent to a learner that was briefly disconnected.
pub(crate) const RECENT_RECORD_BYTES: usize = 32 << 20;

/// The bytes of transactions that a learner buffers while its disk is stalled. When full, it stops reading
/// from its leader, and is disconnected within syncLimit.
pub(crate) const UNWRITTEN_BYTES: usize = 64 << 20;

/// Bytes of log before the newest snapshot that a member reads at startup, so that it can send other servers history older than
/// that snapshot. Reading them takes about 0.25 s.
pub const HISTORY_LOG_BYTES: u64 = 256 << 20;

/// The requests that a learner has forwarded to its leader. When full, the lanes are not drained until some
/// are answered.
pub const FORWARDED_REQUESTS: usize = 65_536;

/// The bytes of a learner's forwarded requests, or of a leader's unapplied proposals. When full, the lanes
/// are not drained.
pub(crate) const FORWARDED_BYTES: usize = 8 << 20;

/// The bytes of all learners' requests that a leader has not ordered yet. When full, large requests are
/// refused with THROTTLEDOP. At twice the limit, the link is closed.
pub(crate) const LEARNERS_REQUEST_BYTES: usize = 512 << 20;

/// Connections that the kernel may hold before they are accepted. Java's 50 loses connections in a reconnect storm; the
/// kernel caps this at `net.core.somaxconn`.
pub const LISTEN_BACKLOG: i32 = 4096;

/// Socket readiness events that a client core handles in one turn. The rest stays queued in the kernel, in order, so replies to
/// the first sockets do not wait for the requests of the last.
pub const EVENTS_PER_TURN: usize = 256;

/// The socket events in one turn while more watchers await an event than one turn notifies. Most requests
/// then come from clients that were just notified, and each delays the last watcher by a receive and a send.
pub const EVENTS_WHILE_NOTIFYING: usize = 128;

/// The learner connections of one server: as many as `zab` can lead. Further ones are closed at once.
pub const QUORUM_LINKS_MAX: usize = 1024;

/// The servers with which this one has election connections, including observers without an id. Further ones
/// get no reply.
pub const ELECTION_PEERS_MAX: usize = 1024;

/// The incoming election connections that have not identified themselves yet. When full, the oldest is
/// closed.
pub const ELECTION_CALLERS_MAX: usize = 64;

/// Connections of other servers accepted in one turn.
pub const LINK_ACCEPTS_PER_TURN: usize = 64;

/// The listen backlog of the ports between servers. It fits a whole ensemble that connects at once.
pub const LINK_BACKLOG: i32 = 1024;

/// Bytes read from one socket of another server in one turn: a thousand proposals of the usual size, and 10,000 ACKs.
pub const LINK_READ_BYTES: usize = 256 << 10;

/// Bytes of memory that a learner connection with nothing to send keeps.
pub const LINK_IDLE_BYTES: usize = 16 << 10;

/// The bytes of one packet between servers, unless `jute.maxbuffer` allows more. The reply to a PING has 12
/// bytes for each touched session, and a million sessions must fit.
pub const LINK_PACKET_BYTES: usize = 16 << 20;

/// The bytes of all learners' partly received packets, or 16 times `jute.maxbuffer` if that is more: 8
/// learners with the longest packet each. When full, the link with the most such bytes is closed. A learner
/// that is not served yet gets at most 8 KiB.
pub const LINKS_KEPT_BYTES: usize = 128 << 20;

/// The bytes queued for one learner, apart from those streamed from files: 1 s at 1 Gbit/s. The queues share
/// their records, so a record takes memory only once. When full, the link is closed, and the learner
/// reconnects and synchronizes.
pub const LINK_QUEUE_BYTES: usize = 128 << 20;

/// Bytes per read when a thread streams files to a learner.
pub const STREAM_PIECE_BYTES: usize = 256 << 10;

/// The chunk size for transaction history: roughly 0.1 ms of work for a learner.
pub const HISTORY_PIECE_BYTES: usize = 16 << 10;

/// Bytes of history that a learner is sent in a second while clients write: 1,000,000 transactions of 100 bytes take
/// less than four seconds. docs/internals/design-decisions.md, "Learners that catch up".
pub const HISTORY_BYTES_PER_SECOND: u64 = 72 << 20;

/// The streamed chunks that wait in memory for one learner. When full, the streaming thread waits.
pub const STREAM_PIECES: usize = 2;

/// Servers for which a leader keeps queue and acknowledgement metrics, 8 KiB each; further servers get none. Any number of
/// servers may connect to the quorum port.
pub const LEARNERS_TIMED: usize = 64;

/// The DNS lookups in progress, each on its own thread. When full, the connection attempt fails and is
/// retried.
pub const LOOKUPS_MAX: usize = 64;

/// The addresses that one connection attempt tries.
pub const DIAL_ADDRESSES_MAX: usize = 32;

const _: () = assert!(FRAME_BYTES_MIN < FRAME_BYTES_DEFAULT && FRAME_BYTES_DEFAULT < FRAME_BYTES_MAX);
const _: () = assert!(SUBMITS_PER_TURN <= SUBMIT_LANE_SLOTS);
const _: () = assert!(SUBMIT_LANE_SLOTS.is_power_of_two() && COMMIT_LANE_SLOTS.is_power_of_two());
const _: () = assert!(TICK_MS_MAX < u32::MAX / 20);
