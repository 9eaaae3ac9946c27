//! Zab, ZooKeeper's atomic broadcast protocol, as a pure state machine.
//!
//! [`Node::step`] takes an [`Event`] and returns the [`Effect`]s that its caller, the *driver*, must carry out. The crate uses no
//! socket, file, clock, thread or random number, so the simulators run the production code. Transactions are opaque bytes, except
//! for reconfigs. A transaction is acknowledged only after [`Event::Durable`] has reported it.
#![doc(hidden)]
#![forbid(unsafe_code)]

mod compat;
pub mod config;
mod deadlines;
pub mod effect;
pub mod election;
pub mod event;
mod extensions;
mod leader;
mod learner;
mod masters;
mod member;
mod membership;
pub mod node;
mod sync;
pub mod tail;
mod trust;

#[doc(hidden)]
pub use compat::{mutation, mutation::Mutation};
pub use config::{Config, ProtocolKeys, RecoveredHistory};
pub use effect::{Effect, EpochFile, Service, StoredMembers, Trouble};
pub use event::{Event, LinkId};
#[doc(hidden)]
pub use extensions::silence::OUTAGE_MS;
pub use extensions::{Extensions, LEADER_TIMEOUT_MS_MIN, SUSPENSION_MS_MAX};
pub use leader::{PingRound, tally};
pub use masters::ObserverMasters;
pub use membership::{ConflictingMembers, MembersOnDisk, Membership, counts_alike, quorum};
#[doc(hidden)]
pub use membership::{RECOVERY_EPOCH_GAP, share_a_server};
pub use node::{Node, ROLLOVER_MARGIN, Role};
pub use quorum::{Quorum, QuorumError};
pub use sync::{learner_links::Learners, sync_plan};
pub use tail::Tail;
#[doc(hidden)]
pub use {
    effect::{MembersNotice, ReportedLines},
    node::{ElectionWait, IntegrityEvent},
    trust::health::{Condition, Health},
    trust::{findings::FileFindings, new_history_epoch, repair::Repair},
};
