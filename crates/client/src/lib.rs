//! A blocking ZooKeeper client for tests and tools. It works with any server that speaks the protocol.
//!
//! It has no async interface and no recipes such as locks. It never retries a request or replaces an expired session.
//!
//! The crate is not in a registry. Depend on your clone of zkfast, with `path` as here or with `git` and `rev`:
//!
//! ```toml
//! [dependencies]
//! zkfast-client = { path = "../zkfast/crates/client" }
//! ```
//!
//! ```no_run
//! use std::time::Duration;
//! use zkfast_client::{Acl, ClientOptions, CreateMode, LiveClient, MultiWrite};
//!
//! let mut client = LiveClient::connect("127.0.0.1:2181".parse()?, ClientOptions::default())?;
//! client.create("/colour", Some(b"red"), &[Acl::OPEN], CreateMode::Persistent)?;
//!
//! // Read with a watch, then write two nodes only if the version is unchanged.
//! let (_data, stat) = client.get("/colour", true)?;
//! let change = MultiWrite::new()
//!     .set("/colour", Some(b"green"), stat.version)
//!     .create("/painter", None, &[Acl::OPEN], CreateMode::Ephemeral);
//! client.multi(change)?;
//! while let Some(event) = client.next_event(Duration::from_secs(1)) {
//!     println!("{event:?}");
//! }
//! drop(client); // Closes the session, which deletes /painter.
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | Type | Use | While idle | When dropped |
//! |---|---|---|---|
//! | [`LiveClient`] | Most programs | A thread pings and reconnects. | The session is closed. |
//! | [`Client`] | Programs without threads, and simulated crashes | Nothing is sent. | The session is left to expire. |
//! | [`ClientSession`] | Your own event loop | It does no I/O. | The session is left to expire. |
//!
//! [`Walk`] reads a subtree, and [`SubtreeDeletion`] deletes one.
//! The crate reads no file: the caller supplies the [`rustls`] configuration and the [`sasl`] credentials.
//! For TLS, also depend on rustls 0.23 with one of its crypto providers.

#![forbid(unsafe_code)]

mod addresses;
mod blocking;
mod children;
mod connect_string;
mod deletion;
mod error;
mod event;
mod four_letter;
mod keeper;
mod live;
mod login;
mod long_reply;
mod multi;
mod operations;
pub mod path;
mod session;
mod stream;
mod walk;
mod watches;

pub use addresses::AddressPreference;
pub use blocking::{Client, ClientOptions};
pub use children::ChildNames;
pub use connect_string::{ConnectString, InvalidConnectString, ServerAddress};
pub use deletion::{DeleteBatches, DeleteTarget, DeletionStep, SubtreeDeletion};
pub use error::{ClientError, ConnectionError};
pub use event::{ClientEvent, ClientState, RemovedWatch};
pub use four_letter::four_letter_command_over;
pub use live::LiveClient;
pub use login::SaslLogin;
pub use multi::{MultiError, MultiWrite};
pub use operations::CreateMode;
pub use session::{ClientSession, PendingReply, Response, SessionOptions};
pub use stream::{ClientStream, READ_BYTES_MIN};
pub use walk::{Visit, Walk, WalkOptions, WalkedNode};

// The types of other crates that appear in this crate's signatures.
pub use rustls;
pub use zkfast_sasl::{self as sasl, Initiator};
pub use zkfast_wire::{
    self as wire, Acl, ConnectResponse, DecodeError, ErrorCode, EventKind, Id, MultiResult, OpCode, Perms,
    Reply, Request, SessionId, Stat, Zxid,
    request::ReconfigRequest,
    watch::{AddWatchMode, WatcherKind},
};
