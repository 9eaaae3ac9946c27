//! `zkfast status`: the state of one server or of all members.

pub(crate) mod cluster_status;
pub(crate) mod named_servers;
pub(crate) mod probe;
