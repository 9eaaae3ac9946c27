//! Renamed items and methods. The parent module exports each group under its released path.

use crate::runtime::{background::BACKGROUND_NICE, lease::Lease, placement::Everywhere};
use std::{io, thread::JoinHandle};

pub mod asker {
    pub use crate::runtime::reply_address::*;
    #[deprecated = "use `runtime::reply_address::ReplyAddress`"]
    pub type Asker = crate::runtime::reply_address::ReplyAddress;
}

pub mod board {
    pub use crate::metrics::registry::*;
    #[deprecated = "use `metrics::registry::MetricsRegistry`"]
    pub type Board = crate::metrics::registry::MetricsRegistry;
}

pub mod calendar {
    use std::fmt;
    use time::OffsetDateTime;

    #[deprecated = "use `zkfast_config::calendar::date_time`"]
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Civil {
        pub days: i64,
        pub year: i64,
        pub month: u8,
        pub day: u8,
        pub hour: u8,
        pub minute: u8,
        pub second: u8,
    }

    impl Civil {
        pub const fn of(seconds: i64) -> Self {
            // The calendar repeats after 400 years, and `time` knows only years of four digits.
            const ERA_SECONDS: i64 = 146_097 * 86_400;
            let Ok(moment) = OffsetDateTime::from_unix_timestamp(seconds.rem_euclid(ERA_SECONDS)) else {
                panic!("the years 1970 to 2370 are in range")
            };
            Self {
                days: seconds.div_euclid(86_400),
                year: moment.year() as i64 + 400 * seconds.div_euclid(ERA_SECONDS),
                month: moment.month() as u8,
                day: moment.day(),
                hour: moment.hour(),
                minute: moment.minute(),
                second: moment.second(),
            }
        }
    }

    impl fmt::Display for Civil {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            let Self { year, month, day, hour, minute, second, .. } = self;
            write!(f, "{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}")
        }
    }
}

pub mod chore {
    #[deprecated = "use `runtime::background::BackgroundTask`"]
    pub type Chore = crate::runtime::background::BackgroundTask;
    #[deprecated = "use `runtime::background::BackgroundTasks`"]
    pub type Chores = crate::runtime::background::BackgroundTasks;
}

pub mod clock {
    #[deprecated = "use `runtime::clock::Clock`"]
    pub fn machine_monotonic_ms() -> i64 {
        crate::runtime::clock::system_monotonic_ms()
    }
}

pub mod edge {
    use crate::{
        clients::{
            AccessRules, BufferLimits, ClientCoreParts, ClientTimeouts, ConnectionLimits, EdgeConfig,
            EdgeShared, LogThrottle, Phase, Refused, RequestReporting, core::Core,
        },
        metrics::CoreCounters,
        runtime::{
            audit::AuditSender,
            clock::Clock,
            lanes::{BellEnd, LaneReceiver, LaneSender},
            messages::{Delivery, Submission, Touched},
            stage_times::StageTimes,
        },
    };
    use std::{net::IpAddr, sync::Arc, time::Duration};
    use zkfast_config::{MemoryBudget, Whitelist, ZooCfg, access::Logins, protection::Protection};
    use zkfast_tree::Reader;

    #[deprecated = "use `clients::ClientInbox`"]
    pub type Arrivals = crate::clients::ClientInbox;
    #[deprecated = "use `clients::ClientAcceptor`"]
    pub type Door = crate::clients::ClientAcceptor;
    #[deprecated = "use `clients::ClientPort`"]
    pub type Entrance = crate::clients::ClientPort;
    #[deprecated = "use `clients::AcceptThread`"]
    pub type Reception = crate::clients::AcceptThread;

    pub mod census {
        #[deprecated = "use `clients::EdgeShared`"]
        pub type EdgeShared = crate::clients::EdgeShared;
        #[deprecated = "use `clients::LogThrottle`"]
        pub type RareLine = crate::clients::LogThrottle;
        #[deprecated = "use `clients::Refused`"]
        pub type Refused = crate::clients::Refused;
    }

    #[deprecated = "use `EdgeConfig`"]
    #[derive(Clone, Debug)]
    pub struct EdgeOptions {
        pub client_cores: usize,
        pub serves_from_start: bool,
        pub looks_out: bool,
        pub clock: Clock,
        pub tick_ms: u32,
        pub frame_bytes_limit: usize,
        pub session_timeout_ms_min: i32,
        pub session_timeout_ms_max: i32,
        pub connections_per_host_limit: u32,
        pub connections_limit: u32,
        pub connections_by_files: u32,
        pub sessionless_timeout_ms: u64,
        pub outstanding_limit: usize,
        pub whitelist: Whitelist,
        pub skip_acl: bool,
        pub super_digest: Option<String>,
        pub super_subject: Option<String>,
        pub logins: Option<Logins>,
        pub sasl_anybody: Option<String>,
        pub detection_timeout: Duration,
        pub protection: Protection,
        pub audit: Option<AuditSender>,
        pub slow_request_ns: u64,
        pub trail: Option<Arc<StageTimes>>,
    }

    impl EdgeOptions {
        pub fn new(cfg: &ZooCfg, client_cores: usize, looks_out: bool, clock: Clock) -> Self {
            let new = EdgeConfig::new(cfg, client_cores, looks_out, clock);
            Self {
                client_cores: new.client_cores,
                serves_from_start: new.serves_from_start,
                looks_out: new.busy_polls,
                clock: new.clock,
                tick_ms: new.tick_ms,
                frame_bytes_limit: new.frame_bytes_limit,
                outstanding_limit: new.outstanding_limit,
                whitelist: new.whitelist,
                protection: new.protection,
                session_timeout_ms_min: new.timeouts.session_ms_min,
                session_timeout_ms_max: new.timeouts.session_ms_max,
                sessionless_timeout_ms: new.timeouts.sessionless_ms,
                detection_timeout: new.timeouts.tls_detection,
                connections_per_host_limit: new.connection_limits.per_host,
                connections_limit: new.connection_limits.total,
                connections_by_files: new.connection_limits.by_files,
                skip_acl: new.access.skip_acl,
                super_digest: new.access.super_digest,
                super_subject: new.access.super_subject,
                logins: new.access.logins,
                sasl_anybody: new.access.any_sasl_user,
                audit: new.reporting.audit,
                slow_request_ns: new.reporting.slow_request_ns,
                trail: new.reporting.stage_times,
            }
        }
    }

    impl From<Arc<EdgeOptions>> for EdgeConfig {
        fn from(old: Arc<EdgeOptions>) -> Self {
            let old = Arc::unwrap_or_clone(old);
            Self {
                multi_read: Default::default(),
                answers_oversized: false,
                expires_ahead: false,
                client_cores: old.client_cores,
                serves_from_start: old.serves_from_start,
                busy_polls: old.looks_out,
                clock: old.clock,
                tick_ms: old.tick_ms,
                frame_bytes_limit: old.frame_bytes_limit,
                outstanding_limit: old.outstanding_limit,
                buffers: BufferLimits::new(MemoryBudget::UNLIMITED, old.client_cores),
                whitelist: old.whitelist,
                protection: old.protection,
                timeouts: ClientTimeouts {
                    session_ms_min: old.session_timeout_ms_min,
                    session_ms_max: old.session_timeout_ms_max,
                    sessionless_ms: old.sessionless_timeout_ms,
                    tls_detection: old.detection_timeout,
                },
                connection_limits: ConnectionLimits {
                    per_host: old.connections_per_host_limit,
                    total: old.connections_limit,
                    by_files: old.connections_by_files,
                },
                access: AccessRules {
                    skip_acl: old.skip_acl,
                    super_digest: old.super_digest,
                    super_subject: old.super_subject,
                    logins: old.logins,
                    any_sasl_user: old.sasl_anybody,
                },
                reporting: RequestReporting {
                    audit: old.audit,
                    slow_request_ns: old.slow_request_ns,
                    stage_times: old.trail,
                    sessions: None,
                },
            }
        }
    }

    #[deprecated = "use `ClientCoreParts`"]
    pub struct EdgeCore {
        pub index: u16,
        pub options: Arc<EdgeOptions>,
        pub arrivals: Arrivals,
        pub reader: Reader,
        pub submissions: LaneSender<Submission>,
        pub touches: LaneSender<Vec<Touched>>,
        pub deliveries: LaneReceiver<Delivery>,
        pub bell: BellEnd,
        pub counters: Arc<CoreCounters>,
        pub shared: Arc<EdgeShared>,
    }

    impl From<EdgeCore> for ClientCoreParts {
        fn from(old: EdgeCore) -> Self {
            Self {
                index: old.index,
                config: old.options.into(),
                inbox: old.arrivals,
                reader: old.reader,
                submissions: old.submissions,
                touches: old.touches,
                deliveries: old.deliveries,
                bell: old.bell,
                counters: old.counters,
                shared: old.shared,
            }
        }
    }

    #[doc(hidden)]
    impl EdgeShared {
        #[deprecated = "`ClientAcceptor` counts connections"]
        pub fn enter(&self, host: IpAddr, options: &EdgeOptions) -> Result<(), Refused> {
            self.add_connection(host, EdgeConfig::from(Arc::new(options.clone())).connection_limits)
        }

        #[deprecated = "`ClientCore` counts connections out"]
        pub fn leave(&self, host: IpAddr) {
            self.remove_connection(host);
        }

        #[deprecated = "`AcceptThread` assigns connections to cores"]
        pub fn seat(&self, cores: usize, may: impl Fn(usize) -> bool) -> usize {
            self.assign_core(cores, may)
        }

        #[deprecated = "`ClientCore` counts connections out"]
        pub fn unseat(&self, core: usize) {
            self.release_core(core);
        }
    }

    #[doc(hidden)]
    impl LogThrottle {
        #[deprecated = "use `allow`"]
        pub fn may_say(&mut self, now_ms: u64) -> Option<u64> {
            self.allow(now_ms)
        }
    }

    #[doc(hidden)]
    impl Core {
        #[deprecated = "use `idle`"]
        pub fn rest(&mut self) {
            self.idle();
        }

        #[deprecated = "use `activate`"]
        pub fn rouse(&mut self) {
            self.activate();
        }

        #[deprecated = "`activate` does this"]
        pub fn forsaken(&mut self) {
            self.start_over_evicted();
        }
    }

    #[doc(hidden)]
    impl Phase {
        #[deprecated = "use `Phase::Collecting`"]
        #[expect(non_upper_case_globals, reason = "it was a variant")]
        pub const Gathering: Self = Self::Collecting;
    }

    /// Danger: a caller's literal no longer compiles, or one of its values does not reach the core.
    #[test]
    fn flat_options_convert() {
        let cfg = ZooCfg::standalone(std::path::Path::new("/nowhere"), 0, &Default::default()).unwrap();
        let mut config = EdgeConfig::new(&cfg, 3, true, Clock::start());
        let defaults = EdgeOptions::new(&cfg, 3, true, config.clock);
        let flat = Arc::new(EdgeOptions { tick_ms: 7, session_timeout_ms_min: 9, ..defaults });
        (config.tick_ms, config.timeouts.session_ms_min) = (7, 9);
        config.buffers = BufferLimits::new(MemoryBudget::UNLIMITED, 3);
        assert_eq!(format!("{:?}", EdgeConfig::from(flat)), format!("{config:?}"));
    }
}

pub mod gather {
    #[deprecated = "use `runtime::gather::Gather`"]
    pub type Gather = crate::runtime::gather::Gather;
    #[deprecated = "use `runtime::gather::Rows`"]
    pub type Rows = crate::runtime::gather::Rows;
}

pub mod keys {
    use zkfast_config::keys::{Treatment, Way, in_file};

    #[deprecated = "the keys that it listed are obeyed"]
    pub const REFUSED_WHEN_TRUE: &[&str] = &[];

    #[deprecated = "use `Treatment` and `Way`"]
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Standing {
        Obeyed,
        Moot,
        Absent { harmless: &'static str, feature: &'static str },
        JavaFlagOnly,
    }

    #[deprecated = "use `in_file`"]
    pub fn standing(key: &str) -> Option<Standing> {
        Some(match in_file(key)? {
            (_, Way::Flag) => Standing::JavaFlagOnly,
            (Treatment::Obeyed, _) => Standing::Obeyed,
            (Treatment::Moot, _) => Standing::Moot,
            (Treatment::Absent { harmless, feature }, _) => Standing::Absent { harmless, feature },
        })
    }
}

pub mod lapse {
    #[deprecated = "use `zkfast_mutation::Mutation`"]
    pub type Lapse = zkfast_mutation::Mutation;
}

pub mod link_metrics {
    #[deprecated = "use `metrics::links::LinkMetrics`"]
    pub type LinkFigures = crate::metrics::links::LinkMetrics;
    #[deprecated = "use `metrics::links::LinksMetrics`"]
    pub type LinksFigures = crate::metrics::links::LinksMetrics;
    #[deprecated = "use `metrics::links::PeerMetrics`"]
    pub type PeerFigures = crate::metrics::links::PeerMetrics;
}

pub mod links {
    #[deprecated = "use `peers::SnapshotEnd`"]
    pub type ImageEnd = crate::peers::SnapshotEnd;
    #[deprecated = "use `peers::SnapshotReader`"]
    pub type ImageReader = crate::peers::SnapshotReader;
}

pub mod loan {
    #[deprecated = "use `runtime::read_handle::ReadHandle`"]
    pub type Eyes = crate::runtime::read_handle::ReadHandle;
    #[deprecated = "use `runtime::read_handle::ReadHandleKind`"]
    pub type EyesWanted = crate::runtime::read_handle::ReadHandleKind;
    #[deprecated = "use `runtime::read_handle::ReadHandleRequest`"]
    pub type Loan = crate::runtime::read_handle::ReadHandleRequest;
}

pub mod picture {
    pub use crate::metrics::snapshot::*;
    #[deprecated = "use `metrics::snapshot::StatusSnapshot`"]
    pub type Picture = crate::metrics::snapshot::StatusSnapshot;
    #[deprecated = "use `metrics::snapshot::ConfStatus`"]
    pub type Settings = crate::metrics::snapshot::ConfStatus;
    #[deprecated = "use `metrics::snapshot::ConfStatus`"]
    pub type ConfPicture = crate::metrics::snapshot::ConfStatus;
    #[deprecated = "use `metrics::snapshot::ConnectionStatus`"]
    pub type ConnectionPicture = crate::metrics::snapshot::ConnectionStatus;
    #[deprecated = "use `metrics::snapshot::CoreStatus`"]
    pub type CorePicture = crate::metrics::snapshot::CoreStatus;
    #[deprecated = "use `metrics::snapshot::LeaderStatus`"]
    pub type LeaderPicture = crate::metrics::snapshot::LeaderStatus;
    #[deprecated = "use `metrics::snapshot::LearnerStatus`"]
    pub type LearnerPicture = crate::metrics::snapshot::LearnerStatus;
    #[deprecated = "use `metrics::snapshot::QuorumStatus`"]
    pub type QuorumPicture = crate::metrics::snapshot::QuorumStatus;
    #[deprecated = "use `metrics::snapshot::QuotaStatus`"]
    pub type QuotaPicture = crate::metrics::snapshot::QuotaStatus;
    #[deprecated = "use `metrics::snapshot::SessionStatus`"]
    pub type SessionPicture = crate::metrics::snapshot::SessionStatus;
    #[deprecated = "use `metrics::snapshot::StartStatus`"]
    pub type StartPicture = crate::metrics::snapshot::StartStatus;
}

pub mod preparer {
    #[deprecated = "use `zkfast_storage::disk::PREPARED_PREFIX`"]
    pub const PREPARED_PREFIX: &str = zkfast_storage::disk::PREPARED_PREFIX;
}

pub mod pulse {
    #[deprecated = "use `runtime::lease::Lease`"]
    pub type Pulse = crate::runtime::lease::Lease;
}

pub mod ring {
    #[deprecated = "use `zkfast_storage::LogDevice`"]
    pub type Ring = zkfast_storage::ReleasedRing;
    #[deprecated = "use `zkfast_storage::device::IN_PLACE_BYTES_MAX`"]
    pub const IN_PLACE_BYTES_MAX: usize = zkfast_storage::device::IN_PLACE_BYTES_MAX;
}

pub mod snapshot {
    #[deprecated = "use `zkfast_storage::snapshot::IncomingSnapshot`"]
    pub type ForeignImage = zkfast_storage::snapshot::IncomingSnapshot;
    #[deprecated = "use `zkfast_storage::snapshot::StoredSnapshot`"]
    pub type StoredImage = zkfast_storage::snapshot::StoredSnapshot;
}

pub mod status {
    pub use super::{
        board::Board,
        link_metrics::{LinkFigures, LinksFigures},
        picture::Picture,
    };
}

pub mod trail {
    pub use crate::runtime::stage_times::*;
    #[deprecated = "use `runtime::stage_times::StageTimes`"]
    pub type Trail = crate::runtime::stage_times::StageTimes;
}

pub mod txnlog {
    #[deprecated = "use `zkfast_storage::LogConfig`"]
    pub type LogConfig = zkfast_storage::LogConfig;
}

#[doc(hidden)]
impl Everywhere {
    #[deprecated = "use `runtime::background::BackgroundTasks::start_in_background`"]
    pub fn spawn_in_background<T: Send + 'static>(
        self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<JoinHandle<T>> {
        self.spawn(name, move || {
            let _ = rustix::process::nice(BACKGROUND_NICE);
            work()
        })
    }
}

#[doc(hidden)]
impl Lease {
    #[deprecated = "use `renew`"]
    pub fn beat(&self, now_ms: u64) {
        self.renew(Some(now_ms));
    }
}

#[doc(hidden)]
impl crate::metrics::MetricsRegistry {
    #[deprecated = "use `status`"]
    pub fn picture(&self, word: crate::metrics::four_letter::Word) -> crate::metrics::StatusSnapshot {
        self.status(word)
    }
}

/// Methods of `Links` that moved to the trait `PeerLinks`. They hide the trait's methods, so they have no `#[deprecated]`: it
/// would warn callers that import the trait, too. The crate's own tests call the trait.
#[cfg(not(test))]
mod link_methods {
    use crate::{
        metrics::snapshot::LearnerStatus,
        peers::{LinkError, Links, PeerLinks, SnapshotEnd, SnapshotReader, Source, Waker},
    };
    use bytes::Bytes;
    use std::{io, time::Duration};
    use zkfast_wire::{Notification, Packet, ServerId, Zxid};
    use zkfast_zab::{Event, LinkId};

    macro_rules! forward {
        ($($name:ident($this:ident: $receiver:ty $(, $argument:ident: $type:ty)*) $(-> $result:ty)?;)*) => {
            #[doc(hidden)]
            impl Links {
                $(#[inline]
                pub fn $name($this: $receiver $(, $argument: $type)*) $(-> $result)? {
                    PeerLinks::$name($this $(, $argument)*)
                })*
            }
        };
    }

    forward! {
        sleep(self: &mut Self, limit: Duration) -> Result<(), LinkError>;
        receive(self: &mut Self, events: &mut Vec<Event>) -> Result<(), LinkError>;
        dial(self: &mut Self, leader: ServerId);
        close(self: &mut Self, link: LinkId);
        notify(self: &mut Self, to: ServerId, notification: Notification);
        send(self: &mut Self, link: LinkId, packet: &Packet);
        send_proposal(self: &mut Self, link: LinkId, zxid: Zxid, record: &Bytes);
        send_inform(self: &mut Self, link: LinkId, zxid: Zxid, record: &Bytes);
        send_acks(self: &mut Self, link: LinkId, first: Zxid, last: Zxid);
        send_commits(self: &mut Self, link: LinkId, first: Zxid, last: Zxid);
        stream(self: &mut Self, link: LinkId, through: Zxid, source: Source) -> io::Result<()>;
        mark_transferred(self: &mut Self, link: LinkId, through: Zxid);
        take_image(self: &mut Self, link: LinkId) -> Option<SnapshotReader>;
        resume(self: &mut Self, end: SnapshotEnd);
        flush(self: &mut Self);
        waker(self: &Self) -> Waker;
        server_at(self: &Self, link: LinkId) -> Option<ServerId>;
        learner_queues(self: &Self) -> Vec<LearnerStatus>;
    }
}
