//! A ZooKeeper client for any server that speaks the protocol.
//!
//! [`ClientSession`] is the protocol without I/O: bytes and the time go in; bytes, replies and events come out. [`Client`] drives
//! it over a socket, plain or TLS, and moves it to another server when the connection is lost. [`Walk`] reads a subtree.
//!
//! The crate starts no thread and reads no file: the caller supplies the TLS configuration and the SASL credentials.
//!
//! ```no_run
//! use std::time::Duration;
//! use zkfast_client::{Client, ClientOptions, CreateMode};
//! use zkfast_wire::Acl;
//!
//! let mut client = Client::connect("127.0.0.1:2181".parse()?, ClientOptions::default())?;
//! client.create("/colour", Some(b"red"), &[Acl::OPEN], CreateMode::Persistent)?;
//!
//! // Read with a watch, then write only if the version is unchanged.
//! let (_data, stat) = client.get("/colour", true)?;
//! client.set("/colour", Some(b"green"), stat.version)?;
//! while let Some(event) = client.next_event(Duration::from_secs(1)) {
//!     println!("{event:?}");
//! }
//! client.close();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Pings are sent only during calls. An idle program must call [`Client::next_event`] or [`Client::keep_alive`] at least every third
//! of the session timeout.

#![forbid(unsafe_code)]

mod blocking;
mod connect_string;
mod error;
mod event;
mod four_letter;
mod keeper;
mod login;
mod operations;
pub mod path;
mod session;
mod stream;
mod walk;
mod watches;

pub use blocking::{Client, ClientOptions};
pub use connect_string::{ConnectString, InvalidConnectString, ServerAddress};
pub use error::{ClientError, ConnectionError};
pub use event::{ClientEvent, ClientState, RemovedWatch};
pub use four_letter::{four_letter_command, four_letter_command_over};
pub use login::SaslLogin;
pub use operations::CreateMode;
pub use session::{ClientSession, PendingReply, Response, SessionOptions};
pub use stream::{ClientStream, READ_BYTES_MIN};
pub use walk::{Visit, Walk, WalkOptions, WalkedNode};
