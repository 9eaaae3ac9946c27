//! Public names of earlier releases that have moved or were renamed. New code uses none of them.

pub(crate) mod admin {
    pub use zkfast_host::admin::{routes, session_list};
}

pub(crate) mod check {
    pub use zkfast_host::check::{running, warn_at_start, warn_of_certificate};
}

pub(crate) mod daemon {
    pub use zkfast_host::launch::detached::{announce, detach};
}

pub(crate) mod installation {
    pub use zkfast_host::installation::{known_members, scripts};
}

pub(crate) mod launch {
    pub use zkfast_host::launch::{address, directories, kerberos, options, prerequisites, program};
}

pub(crate) mod reload {
    pub use zkfast_host::launch::reload::is_trusted;
}

pub(crate) mod root {
    pub use zkfast_host::{admin::export_format, history::ZnodeSearch};
}

pub mod cluster {
    pub use zkfast_host::status::cluster::*;
}
