//! Public names of earlier releases that have moved or were renamed, and released views of private types. The
//! server uses none of them. The simulators drive it through `lanes`.
//!
//! The crate root exports the public modules. A released path that is still a module of the server has a
//! `pub use crate::compat::...` there.
#![allow(deprecated, missing_docs, unused_qualifications)]

mod adapters;
mod aliases;
pub(crate) mod lanes;
pub(crate) mod messages;

pub use aliases::lapse;

pub mod command {
    pub use crate::startup::{checks, logger, run, serve};
    pub use zkfast_config::{StartError, start_error};
    pub use zkfast_tools::{
        arguments::{self, Arguments, CommandLine},
        launch::options::{self, ServeOptions},
    };
}

pub mod config {
    pub use zkfast_config::*;

    pub mod keys {
        pub use crate::compat::aliases::keys::*;
        pub use zkfast_config::keys::*;
    }
}

pub mod cores {
    pub use super::aliases::{asker, chore, loan, pulse, trail};
    pub use crate::runtime::*;

    pub mod clock {
        pub use crate::compat::aliases::clock::*;
        pub use crate::runtime::clock::*;
        pub use zkfast_config::calendar::wall_ms;
    }

    pub mod messages {
        pub use crate::compat::aliases::asker::Asker;
        pub use crate::runtime::messages::*;
    }

    pub mod placement {
        pub use crate::runtime::placement::*;
        pub use zkfast_config::cpus::{Pinning, allowed_cpus, usable_cpus};
    }
}

pub mod edge {
    pub use super::aliases::edge::*;
    pub use crate::clients::*;
    pub use zkfast_config::access::Logins;
}

pub mod identity {
    pub use zkfast_tls::identity::*;
}

pub mod links {
    pub use super::aliases::links::*;
    pub use crate::peers::*;
    pub use zkfast_config::start_error::EXIT_CODE_OF_PORTS;
    pub use zkfast_tls::quorum::security::LinkSecurity;
}

pub mod ops {
    pub use crate::admin::{self, audit, purge, restore};
}

pub mod status {
    pub use super::aliases::{board, gather, picture, status::*};
    pub use crate::metrics::{catalog as metrics, *};
    pub use zkfast_config::version;

    pub mod calendar {
        pub use crate::compat::aliases::calendar::*;
        pub use zkfast_config::calendar::*;
    }

    pub mod links {
        pub use crate::compat::aliases::link_metrics::*;
        pub use crate::metrics::links::*;
    }
}

pub mod storage {
    pub use zkfast_storage::*;

    pub mod preparer {
        pub use crate::compat::aliases::preparer::*;
        pub use zkfast_storage::preparer::*;
    }

    pub mod ring {
        pub use crate::compat::aliases::ring::*;
    }

    pub mod snapshot {
        pub use crate::compat::aliases::snapshot::*;
        pub use zkfast_storage::snapshot::*;
    }

    pub mod txnlog {
        pub use crate::compat::aliases::txnlog::*;
        pub use zkfast_storage::txnlog::*;
    }
}

pub mod transport {
    pub use zkfast_tls::*;
}
