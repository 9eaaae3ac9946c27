//! Encodes and decodes ZooKeeper's records: the client protocol ([`Request`], [`Reply`]), the protocols between servers ([`Packet`],
//! [`Notification`]) and transactions ([`Txn`]).
//!
//! The crate does no I/O, and decoded values borrow from the input. Decoders never panic, and never trust a length field when they
//! allocate.
//!
//! ```
//! use zkfast_wire::{Decoder, OpCode, Request, RequestHeader, Xid, frame, request::PathWatch};
//!
//! let request = Request::GetData(PathWatch { path: "/colour".into(), watch: true });
//! let mut bytes = Vec::new();
//! frame::write(&mut bytes, |out| {
//!     RequestHeader { xid: Xid(1), op: OpCode::GetData as i32 }.encode(out);
//!     request.encode(out);
//! });
//!
//! let payload = frame::cut(&bytes, 1 << 20)?.expect("the frame is complete");
//! let mut decoder = Decoder::new(payload);
//! assert_eq!(RequestHeader::decode(&mut decoder)?.xid, Xid(1));
//! assert_eq!(Request::decode(OpCode::GetData, &mut decoder)?, request);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![forbid(unsafe_code)]

pub mod acl;
pub mod ensemble;
pub mod error;
pub mod extension;
pub mod frame;
#[cfg(test)]
mod golden;
pub mod handshake;
mod ids;
pub mod jute;
pub mod keeper;
pub mod login;
pub mod multi;
pub mod op;
pub mod quorum;
pub mod reply;
pub mod request;
pub mod restoring;
pub mod snapshot;
mod stat;
pub mod txn;
pub mod vote;
pub mod watch;

pub use acl::{Acl, Id, Perms};
pub use ensemble::Ensemble;
pub use error::ErrorCode;
pub use handshake::{ConnectRequest, ConnectResponse};
pub use ids::{Epoch, ServerId, SessionId, Xid, Zxid};
pub use jute::{DecodeError, Decoder};
pub use multi::MultiResult;
pub use op::OpCode;
pub use quorum::Packet;
pub use reply::{Reply, ReplyHeader};
pub use request::{Request, RequestHeader};
pub use snapshot::SnapshotExtent;
pub use stat::{Stat, StatPersisted};
pub use txn::{Txn, TxnHeader};
pub use vote::Notification;
pub use watch::{EventKind, WatcherEvent};
