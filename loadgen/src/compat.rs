//! Public names of earlier releases that have moved or were renamed. New code uses none of them.
//!
//! Each module here is re-exported where its names used to be.
#![allow(deprecated, missing_docs)]

use crate::connection::engine::Loss;
use std::borrow::Cow;

/// Modules that were at the top of the crate.
pub mod moved {
    pub mod access {
        pub use crate::connection::access::*;
    }
    pub mod chart {
        pub use crate::output::chart::*;
    }
    pub mod claim {
        pub use crate::workload::claim::*;
    }
    pub mod client {
        pub use crate::connection::client::*;
    }
    pub mod clock {
        pub use crate::measure::clock::*;
    }
    pub mod compare {
        pub use crate::output::compare::*;
    }
    pub mod engine {
        pub use crate::connection::engine::*;
    }
    pub mod facts {
        pub use crate::measure::facts::*;
    }
    pub mod fan_out {
        pub use crate::scenario::fan_out::*;
    }
    pub mod gathering {
        pub use crate::connection::startup::*;
        #[deprecated = "use `connection::startup::Startup`"]
        pub type Gathering = Startup;
    }
    pub mod hdr_log {
        pub use crate::output::hdr_log::*;
    }
    pub mod hosts {
        pub use crate::connection::hosts::*;
    }
    pub mod keys {
        pub use crate::workload::keys::*;
    }
    pub mod layout {
        pub use crate::workload::layout::*;
    }
    pub mod link {
        pub use crate::connection::link::*;
    }
    pub mod live {
        pub use crate::output::live::*;
    }
    pub mod missing {
        pub use crate::workload::missing::*;
        #[deprecated = "use `workload::missing::EVENT_TIMEOUT`"]
        pub const EVENT_PATIENCE: crate::measure::clock::Nanos = EVENT_TIMEOUT;
    }
    pub mod mix {
        pub use crate::workload::mix::*;
    }
    pub mod operation {
        pub use crate::workload::operation::*;
    }
    pub mod page {
        pub use crate::output::page::*;
    }
    pub mod paths {
        pub use crate::workload::paths::*;
    }
    pub mod presence {
        pub use crate::connection::presence::*;
    }
    pub mod process {
        pub use crate::measure::process::*;
    }
    pub mod recipe {
        pub use crate::scenario::recipe::*;
    }
    pub mod record {
        pub use crate::measure::record::*;
    }
    pub mod reply {
        pub use crate::compat::reply::*;
        pub use crate::connection::reply::*;
    }
    pub mod report {
        pub use crate::output::report::*;
    }
    pub mod stamp {
        pub use crate::workload::stamp::*;
    }
    pub mod storm {
        pub use crate::scenario::storm::*;
    }
    pub mod timeline {
        pub use crate::measure::timeline::*;
    }
    pub mod traffic {
        pub use crate::compat::traffic::*;
        pub use crate::workload::traffic::*;
    }
    pub mod verify {
        pub use crate::workload::verify::*;
    }
}

pub mod reply {
    #[deprecated = "use `RawReply`"]
    pub type Reply<'a> = crate::connection::reply::RawReply<'a>;
}

pub mod run {
    #[deprecated = "use `measure::timeline::Second`"]
    pub type Second = crate::measure::timeline::Second;
}

pub mod scenario {
    #[deprecated = "use `ScenarioOutcome`"]
    pub type Outcome = crate::scenario::ScenarioOutcome;
}

pub mod traffic {
    use crate::workload::paths;

    #[deprecated = "use `workload::paths::put_created_path`"]
    pub fn put_created_path(root: &str, link: u64, number: u64, out: &mut Vec<u8>) {
        paths::put_created_path(root, link, number, out);
    }

    #[deprecated = "use `workload::paths::put_ephemeral_directory`"]
    pub fn put_ephemeral_directory(root: &str, out: &mut Vec<u8>) {
        paths::put_ephemeral_directory(root, out);
    }

    #[deprecated = "use `workload::paths::put_sequence_path`"]
    pub fn put_sequence_path(root: &str, out: &mut Vec<u8>) {
        paths::put_sequence_path(root, out);
    }

    #[deprecated = "use `workload::paths::put_watched_path`"]
    pub fn put_watched_path(root: &str, link: u64, place: u64, out: &mut Vec<u8>) {
        paths::put_watched_path(root, link, place, out);
    }
}

#[doc(hidden)]
impl Loss {
    #[deprecated = "use `description`"]
    pub fn told(&self) -> Cow<'static, str> {
        self.description()
    }
}
