//! ZooKeeper's SASL logins, for the client and the server. Both sides exchange tokens until the login yields
//! a user name or a [`Refusal`] (rows A20, A22, A27).
//!
//! No mechanism is negotiated. A [`Section`] of a [`Jaas`] file decides: Kerberos if it names `Krb5LoginModule`, else DIGEST-MD5.
//! A login authenticates the peer but does not protect later traffic.
//!
//! This crate handles no sockets. DIGEST-MD5 does no I/O. Kerberos uses the system's library, which is loaded at first use, reads
//! files and contacts the KDC: do not run its steps on a thread that serves requests.
#![deny(unsafe_code)]

mod acceptor;
mod digest;
mod directives;
#[allow(unsafe_code)]
mod gss;
pub mod hosts;
mod initiator;
mod jaas;
mod java_regex;
mod kerberos;
mod naming;
mod properties;
mod terms;

pub use acceptor::{Accepting, Acceptor, UserChange};
pub use hosts::canonical_host;
pub use initiator::{Initiating, Initiator};
pub use jaas::{Jaas, JaasError, Section};
pub use kerberos::default_realm;
pub use naming::Naming;
pub use properties::java_property;
pub use terms::{Audience, LoginStep, Refusal, TOKEN_BYTES_MAX, UnfitSection};
