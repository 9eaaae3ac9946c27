//! Public names of earlier releases that have moved or were renamed. New code uses none of them.
//!
//! Each module here is re-exported where its names used to be. `tests/project/tidy/released.txt` lists the released names.
#![allow(deprecated, missing_docs)]

use crate::engine::Loss;
use std::borrow::Cow;

pub mod reply {
    #[deprecated = "use `RawReply`"]
    pub type Reply<'a> = crate::reply::RawReply<'a>;
}

pub mod run {
    #[deprecated = "use `timeline::Second`"]
    pub type Second = crate::timeline::Second;
}

pub mod scenario {
    #[deprecated = "use `ScenarioOutcome`"]
    pub type Outcome = crate::scenario::ScenarioOutcome;
}

pub mod traffic {
    use crate::paths;

    #[deprecated = "use `paths::put_created_path`"]
    pub fn put_created_path(root: &str, link: u64, number: u64, out: &mut Vec<u8>) {
        paths::put_created_path(root, link, number, out);
    }

    #[deprecated = "use `paths::put_ephemeral_directory`"]
    pub fn put_ephemeral_directory(root: &str, out: &mut Vec<u8>) {
        paths::put_ephemeral_directory(root, out);
    }

    #[deprecated = "use `paths::put_sequence_path`"]
    pub fn put_sequence_path(root: &str, out: &mut Vec<u8>) {
        paths::put_sequence_path(root, out);
    }

    #[deprecated = "use `paths::put_watched_path`"]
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
