// What the server sends to the page. Numbers of 64 bits come as text.

type Severity = "ok" | "warning" | "critical";

/** `/console/status`. */
interface Status {
  version: string;
  mode: string;
  server_id: number;
  uptime_ms: number;
  last_zxid: string;
  problems: string[];
  severity: Severity;
  /** Null for a standalone server. */
  servers: Member[] | null;
  /** Null without a quorum, or if members that cannot be asked might change it. */
  failure_tolerance: number | null;
  has_quorum: boolean;
  /** Newest first. */
  events: { age_ms: number; text: string; is_bad: boolean }[];
  now: Record<"connections" | "sessions" | "watches" | "znodes" | "ephemerals" | "data_bytes" | "resident_bytes", number> & {
    memory_limit_bytes: number | null;
    disk_free_bytes: number | null;
    disk_total_bytes: number | null;
  };
  samples: Samples;
}

interface Member {
  id: number;
  host: string;
  is_self: boolean;
  /** leader, follower, observer, read-only, looking, down or unknown. */
  state: string;
  /** Why it is down or unknown. */
  problem: string | null;
  version: string | null;
  zxid: string | null;
  behind: number | null;
  clients: number | null;
  resident_bytes: number | null;
  disk_free_bytes: number | null;
}

type Column = "reads" | "writes" | "read_us" | "write_us" | "flush_us" | "outstanding";

/** The growth of one key of a metric during the samples, and the time since it last grew. */
interface ReasonSum {
  reason: string;
  sum: number;
  age_ms: number;
}

/** The columns are oldest first, the reasons largest first. */
type Samples = Record<Column, (number | null)[]> & Record<"write_pause_ms" | "client_disconnects", ReasonSum[]> &
  { every_ms: number; age_ms: number[] };

/** `POST /console/login`. */
interface LoginReply {
  ticket: string | null;
  is_administrator: boolean;
  /** Only in the reply to `verify`, which has no other field. */
  is_verified?: boolean;
}

interface AclEntry {
  scheme: string;
  id: string;
  perms: number;
}

interface SubtreeSize {
  descendants?: number;
  /** The count stopped there. */
  has_more_descendants?: boolean;
  /** The data of the znode and its descendants. */
  subtree_bytes?: number;
  /** `subtree_bytes` lacks znodes that the user may not read. */
  has_unreadable?: boolean;
}

interface Child extends SubtreeSize {
  name: string;
  children?: number;
  bytes?: number;
  kind?: ZnodeKind;
}

type ZnodeKind = "persistent" | "ephemeral" | "container" | "TTL";

type ZnodeStat = Record<"czxid" | "mzxid" | "pzxid" | "ephemeral_owner", string> &
  Record<"ctime" | "mtime" | "version" | "cversion" | "aversion" | "data_length" | "num_children", number> &
  { kind: ZnodeKind; ttl_ms: number | null };

/** `/console/tree`. What the ACL hides is missing. */
interface Znode extends SubtreeSize {
  path: string;
  may_read: boolean;
  is_writable: boolean;
  /** `jute.maxbuffer`. */
  bytes_max: number;
  /** The page sets it for the status 404. */
  is_missing?: boolean;
  is_cut?: boolean;
  found?: string[];
  children?: Child[];
  matching?: number;
  /** The ephemeral znodes in the subtree. */
  ephemerals?: number;
  /** The zxid at which the sizes were counted. */
  counted_at?: string;
  data_tag?: string;
  /** Base64. Missing if the request named this `data_tag` as known. */
  data?: string | null;
  acl?: AclEntry[];
  stat?: ZnodeStat;
}

/** `POST /console/tree?do=deleteall`, also if it fails. */
interface SubtreeDeletion {
  deleted_znodes: number;
  deleted_bytes: number;
  /** `newer`: znodes created after `through`, and their ancestors. `more`: repeat the request. */
  remains: "nothing" | "newer" | "more" | null;
  /** The command that reverses the whole deletion so far. Absent if the request got no session. */
  undo?: string;
  /** For the next request, so that its `undo` covers this one. */
  earlier?: string;
}

/** The parts of a znode that a change has set. */
interface PastZnode {
  /** Replaces the other parts, if an ACL does not let the user read them or is no longer in the logs. */
  hidden?: "denied" | "unknown";
  /** Base64. */
  data?: string | null;
  /** The version of the data; missing for a create. */
  version?: number;
  /** One entry on each line. */
  acl?: string;
}

interface ZnodeChange extends PastZnode {
  zxid: string;
  time: number;
  action: string;
  who: string;
  /** If the user is unknown here: the server that created the session. */
  unknown_at: number | null;
  /** The same multi has changed a znode outside this one's subtree. */
  is_partial: boolean;
  /** A hidden change has no count. */
  undo: { command: string; count?: number } | null;
}

/** `/console/history`. */
interface ZnodeHistory {
  /** Newest first. */
  changes: ZnodeChange[];
  /** The znode before the oldest change, if a snapshot has it. */
  base: PastZnode | null;
  searched_from: { zxid: string; time: number } | null;
  /** The reason why changes may be missing between this page and the next. */
  gap: string | null;
  /** The argument `through` for the next older page. */
  next: string | null;
  history_command: string;
}

type Rates = Record<"reads_per_second" | "writes_per_second", number>;

/** With `is_below`, the ACLs hide the rest of the path. */
type BusyPath = Rates & { path: string; is_below: boolean };

/** `/console/busiest`. */
interface Busiest {
  paths: BusyPath[];
  subtrees: BusyPath[];
  /** This and the following fields are only for those who may list connections. */
  sessions: (Rates & { session: string; address: string })[];
  /** The busiest of those that the filter selects. */
  connections?: Connection[];
  connection_count?: number;
}

interface Connection extends Record<"outstanding" | "received" | "sent", number> {
  address: string;
  session: (Record<"id" | "last_operation", string> & Record<"established_ms" | "timeout_ms" | "mean_latency_ms", number>) | null;
}

/** A row of the command `sessions`. The fields of the connection are null unless the session is connected to this server. */
interface Session {
  session: string;
  address: string | null;
  identities: string[] | null;
  requests_per_second: number | null;
  bytes_per_second: number | null;
  watches: number | null;
  ephemerals: number;
}

type AddressLoad = { address: string } &
  Record<"connections" | "opened_per_second" | "requests_per_second" | "bytes_per_second" | "watches" | "ephemerals", number>;

interface SessionList {
  sessions: Session[];
  addresses: AddressLoad[];
  /** The ids of the ensemble's servers. */
  members: number[];
  is_cut: boolean;
  is_console_writable: boolean;
}
