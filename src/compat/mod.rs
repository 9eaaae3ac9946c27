//! The messages and lanes through which the whole-server simulator drives the server.
#![allow(deprecated, missing_docs)]

pub(crate) mod lanes;
pub(crate) mod messages;
