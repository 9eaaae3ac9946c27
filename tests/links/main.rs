//! The sockets between servers: with each other, with peers that misbehave, and with Apache ZooKeeper.

#[path = "../peers/mod.rs"]
mod peers;

mod apache;
mod authentication;
#[allow(dead_code, reason = "the tests of clients make more kinds of certificates")]
#[path = "../tls/authority.rs"]
mod authority;
mod fixture;
mod learners;
mod member;
mod names;
mod snapshots;
mod votes;
