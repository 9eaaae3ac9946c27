//! Paths and headers that the AdminServer and its clients share.

/// The paths from which `zkfast backup` downloads a snapshot and the transaction log.
pub const SNAPSHOT_PATH: &str = "/backup/snapshot";
pub const LOG_PATH: &str = "/backup/log";

/// The zxid of the snapshot, or the last committed one; in hex.
pub const ZXID_HEADER: &str = "zkfast-zxid";

/// The time at which that zxid was current, in milliseconds since 1970.
pub const TIME_HEADER: &str = "zkfast-time";

/// The file offset of the response's last record. The client sends it as the `offset` of its next request.
pub const OFFSET_HEADER: &str = "zkfast-offset";

/// Why a snapshot has ended early.
pub const ERROR_TRAILER: &str = "zkfast-error";

/// The command that makes a leader hand over.
pub const HANDOVER: &str = "handover";

/// The same, to the server in the parameter `id`. It has its own name, because release 0.7.0 would ignore a
/// parameter of [`HANDOVER`], and hand over to any server.
pub const HANDOVER_TO: &str = "handover_to";

/// The four-letter commands that show znodes or sessions, or change the server. Their equivalents on the
/// AdminServer need an administrator, or a whitelist entry.
pub const GUARDED_WORDS: [&str; 7] = ["cons", "crst", "dump", "srst", "stmk", "wchc", "wchp"];

pub const SESSIONS: &str = "sessions";

pub const CLOSE_SESSION: &str = "close_session";
